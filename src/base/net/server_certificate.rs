//! Verifies TLS server certificates against the trusted certificates.

use std::sync::Arc;

use muster_text::pem;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::prelude::{ASN1Time, X509Certificate, parse_x509_certificate};

/// Accepts certificates issued by a trusted certificate, and the trusted certificates themselves.
///
/// `openssl req -x509` marks a self-signed server certificate as a CA certificate. rustls rejects
/// these for servers; Go and OpenSSL accept them if they are trusted.
#[derive(Debug)]
pub struct ServerVerifier {
    webpki: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
    /// If set, only this certificate is accepted.
    pinned: Option<CertificateDer<'static>>,
}

impl ServerVerifier {
    /// Trusts the certificate authorities `roots`. A server may also present one of the
    /// certificates `given`, which are part of `roots`.
    pub fn new(
        roots: Arc<RootCertStore>,
        given: Vec<CertificateDer<'static>>,
    ) -> Result<ServerVerifier, String> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let issued = WebPkiServerVerifier::builder_with_provider(roots, provider).build();
        let webpki = issued.map_err(|error| error.to_string())?;
        Ok(ServerVerifier { webpki, trusted: given, pinned: None })
    }

    /// Uses the machine's trust store.
    pub fn from_system() -> Result<ServerVerifier, String> {
        let given = rustls_native_certs::load_native_certs().certs;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(given.iter().cloned());
        if roots.is_empty() {
            return Err(
                "the trust store of this machine is empty: install ca-certificates".to_owned()
            );
        }
        ServerVerifier::new(Arc::new(roots), given)
    }

    /// Trusts only the certificates of a PEM file.
    pub fn from_pem(text: &str) -> Result<ServerVerifier, String> {
        let given = pem::certificates(text).map_err(|error| error.to_string())?;
        let mut roots = RootCertStore::empty();
        for certificate in &given {
            roots.add(certificate.clone()).map_err(|error| error.to_string())?;
        }
        ServerVerifier::new(Arc::new(roots), given)
    }

    /// Accepts only the first certificate of a PEM file, whatever its names, issuer and validity
    /// are. The handshake proves that the server has its key.
    pub fn pinned(text: &str) -> Result<ServerVerifier, String> {
        let verifier = ServerVerifier::from_pem(text)?;
        Ok(ServerVerifier { pinned: verifier.trusted.first().cloned(), ..verifier })
    }
}

/// For a self-signed certificate, rustls reports only that it is a CA certificate, not that its
/// issuer is unknown.
fn is_self_signed(certificate: &CertificateDer<'_>) -> bool {
    parse_x509_certificate(certificate)
        .is_ok_and(|(_, parsed)| parsed.is_ca() && parsed.subject() == parsed.issuer())
}

/// The checks that rustls makes for issued certificates: validity period, key usage and host name.
fn check_trusted(
    certificate: &CertificateDer<'_>,
    name: &ServerName<'_>,
    now: UnixTime,
) -> Result<(), Error> {
    let (_, parsed): (_, X509Certificate<'_>) =
        parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let now = i64::try_from(now.as_secs()).ok().and_then(|now| ASN1Time::from_timestamp(now).ok());
    let now = now.ok_or(CertificateError::Expired)?;
    if now < parsed.validity().not_before {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > parsed.validity().not_after {
        return Err(CertificateError::Expired.into());
    }
    let usage = parsed.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    if usage.is_some_and(|usage| !usage.value.server_auth && !usage.value.any) {
        return Err(CertificateError::InvalidPurpose.into());
    }
    verify_server_name(&ParsedCertificate::try_from(certificate)?, name)
}

/// Whether the first certificate in `pem` is valid for other hosts only. False if it cannot be read.
pub fn lacks_host(pem: &str, host: &str) -> bool {
    let chain = pem::certificates(pem).unwrap_or_default();
    let Some(Ok(certificate)) = chain.first().map(ParsedCertificate::try_from) else {
        return false;
    };
    ServerName::try_from(host).is_ok_and(|name| verify_server_name(&certificate, &name).is_err())
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(pinned) = &self.pinned {
            if pinned != end_entity {
                return Err(CertificateError::UnknownIssuer.into());
            }
            return Ok(ServerCertVerified::assertion());
        }
        if self.trusted.iter().any(|given| given == end_entity) {
            return check_trusted(end_entity, server_name, now)
                .map(|()| ServerCertVerified::assertion());
        }

        self.webpki
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
            .map_err(|error| {
                if is_self_signed(end_entity) {
                    CertificateError::UnknownIssuer.into()
                } else {
                    error
                }
            })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair};

    use super::*;

    /// Like the output of `openssl req -x509`.
    fn self_signed(change: impl Fn(&mut CertificateParams)) -> String {
        let mut params = CertificateParams::new(vec!["es.example".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
    }

    fn verify(trusted: &str, shown: &str, name: &'static str, at: u64) -> Result<(), Error> {
        let shown = pem::certificates(shown).unwrap();
        let name = ServerName::try_from(name).unwrap();
        let at = UnixTime::since_unix_epoch(Duration::from_secs(at));
        let verifier = ServerVerifier::from_pem(trusted).unwrap();
        verifier.verify_server_cert(&shown[0], &[], &name, &[], at).map(drop)
    }

    #[test]
    fn self_signed_ca_certificates_are_accepted_only_if_trusted() {
        const NOW: u64 = 1_800_000_000;
        let (own, other) = (self_signed(|_| {}), self_signed(|_| {}));
        verify(&own, &own, "es.example", NOW).unwrap();
        verify(&(other.clone() + &own), &own, "es.example", NOW).unwrap();
        let unknown = Error::from(CertificateError::UnknownIssuer);
        assert_eq!(verify(&other, &own, "es.example", NOW), Err(unknown));
        verify(&own, &own, "other.example", NOW).unwrap_err();
        let expired = Error::from(CertificateError::Expired);
        let of_2020 = self_signed(|params| params.not_after = rcgen::date_time_ymd(2020, 1, 1));
        assert_eq!(verify(&of_2020, &of_2020, "es.example", NOW), Err(expired));
        let for_clients = self_signed(|params| {
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        });
        verify(&for_clients, &for_clients, "es.example", NOW).unwrap_err();
    }
}
