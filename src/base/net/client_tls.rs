//! TLS settings for connections to identity providers.

use std::fmt;
use std::sync::Arc;

use muster_text::pem;
use parking_lot::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};

use super::server_certificate::ServerVerifier;

/// Trusted CA certificates. Cheap to clone.
#[derive(Clone)]
pub struct TrustedRoots {
    all: Arc<RootCertStore>,
    /// The same certificates, to accept a server certificate that is itself in the list.
    certificates: Arc<Vec<CertificateDer<'static>>>,
}

impl PartialEq for TrustedRoots {
    fn eq(&self, other: &TrustedRoots) -> bool {
        self.certificates == other.certificates
    }
}

impl fmt::Debug for TrustedRoots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Roots({})", self.all.len())
    }
}

impl TrustedRoots {
    /// The operating system's certificates and the certificates in `pem`, which may be empty.
    pub fn load(pem: &[u8]) -> Result<TrustedRoots, String> {
        let mut roots = RootCertStore::empty();
        // Errors are ignored: a container image without CA certificates can still use plain HTTP or
        // `pem`.
        let given = rustls_native_certs::load_native_certs().certs;
        roots.add_parsable_certificates(given.iter().cloned());
        TrustedRoots { all: Arc::new(roots), certificates: Arc::new(given) }.with_pem(pem)
    }

    /// Only the certificates of `pem`.
    pub fn from_pem(pem: &[u8]) -> Result<TrustedRoots, String> {
        TrustedRoots { all: Arc::new(RootCertStore::empty()), certificates: Arc::default() }
            .with_pem(pem)
    }

    pub(super) fn verifier(&self) -> Result<ServerVerifier, String> {
        ServerVerifier::new(Arc::clone(&self.all), Vec::clone(&self.certificates))
    }

    /// Verifies the chain of a server as a client with these roots would.
    pub fn verify(&self, chain: &[CertificateDer<'_>], host: &str) -> Result<(), rustls::Error> {
        let (own, intermediates) =
            chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        let name = ServerName::try_from(host).map_err(|_| CertificateError::NotValidForName)?;
        // The verifier cannot be built without any root.
        let verifier = self.verifier().map_err(|_| CertificateError::UnknownIssuer)?;
        verifier.verify_server_cert(own, intermediates, &name, &[], UnixTime::now()).map(drop)
    }

    /// These certificates and the certificates in `pem`.
    pub fn with_pem(&self, pem: &[u8]) -> Result<TrustedRoots, String> {
        if pem.is_empty() {
            return Ok(self.clone());
        }
        let mut all = RootCertStore::clone(&self.all);
        let mut given = Vec::clone(&self.certificates);
        for certificate in certificates(pem)? {
            all.add(certificate.clone()).map_err(|error| error.to_string())?;
            given.push(certificate);
        }
        Ok(TrustedRoots { all: Arc::new(all), certificates: Arc::new(given) })
    }
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    pem::certificates(&pem::decode(pem)).map_err(|error| error.to_string())
}

/// TLS settings of a client.
pub struct ClientTlsOptions {
    pub roots: TrustedRoots,
    /// Accept every server certificate.
    pub skip_verify: bool,
    /// Client certificate and key in PEM, for mutual TLS.
    pub client_certificate: Option<(Vec<u8>, Vec<u8>)>,
}

impl ClientTlsOptions {
    pub fn with_roots(roots: &TrustedRoots) -> ClientTlsOptions {
        ClientTlsOptions { roots: roots.clone(), skip_verify: false, client_certificate: None }
    }

    pub fn client_config(&self) -> Result<ClientConfig, String> {
        let crypto = rustls::crypto::aws_lc_rs::default_provider();
        let builder = ClientConfig::builder_with_provider(Arc::new(crypto))
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?;

        let builder = if self.skip_verify {
            builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate::default()))
        } else if self.roots.all.is_empty() {
            builder.with_root_certificates(Arc::clone(&self.roots.all))
        } else {
            let verifier = self.roots.verifier()?;
            builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
        };

        let Some((certificate, key)) = &self.client_certificate else {
            return Ok(builder.with_no_client_auth());
        };
        let key = pem::private_key(&pem::decode(key)).map_err(|error| error.to_string())?;
        let config = builder.with_client_auth_cert(certificates(certificate)?, key);
        config.map_err(|error| error.to_string())
    }
}

/// Accepts every certificate. Only the handshake signature is verified.
#[derive(Debug)]
pub(super) struct AcceptAnyCertificate {
    algorithms: WebPkiSupportedAlgorithms,
    /// The chain of the last handshake, with the server's own certificate first.
    pub(super) chain: Mutex<Vec<CertificateDer<'static>>>,
}

impl Default for AcceptAnyCertificate {
    fn default() -> AcceptAnyCertificate {
        let crypto = rustls::crypto::aws_lc_rs::default_provider();
        let algorithms = crypto.signature_verification_algorithms;
        AcceptAnyCertificate { algorithms, chain: Mutex::default() }
    }
}

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let chain = std::iter::once(own).chain(intermediates);
        *self.chain.lock() = chain.map(|certificate| certificate.clone().into_owned()).collect();
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_pem_is_rejected() {
        let pem = b"-----BEGIN CERTIFICATE-----\n!\n-----END CERTIFICATE-----";
        TrustedRoots::load(pem).unwrap_err();
        TrustedRoots::load(b"no certificate").unwrap_err();
    }
}
