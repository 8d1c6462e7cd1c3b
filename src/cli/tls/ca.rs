//! A certificate authority (CA).

use muster_text::pem;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use time::{Duration, OffsetDateTime};
use x509_parser::parse_x509_certificate;

const CA_VALIDITY: Duration = Duration::days(3650);
/// Apple's clients accept at most 825 days; the validity starts [`CLOCK_SKEW`] in the past.
const CERTIFICATE_VALIDITY: Duration = Duration::days(824);
/// Tolerates clients whose clock is behind.
const CLOCK_SKEW: Duration = Duration::hours(1);

pub(super) struct CertificateAuthority {
    /// The CA's certificate as PEM.
    pub(super) certificate: String,
    issuer: Issuer<'static, KeyPair>,
    pub(super) end: OffsetDateTime,
}

#[derive(Clone, Copy)]
pub(super) enum CertificateUse {
    /// Both sides of a connection between replicas.
    Peer,
    /// The server side only.
    Server,
}

impl CertificateAuthority {
    pub(super) fn new(name: &str, now: OffsetDateTime) -> Result<CertificateAuthority, Error> {
        let mut params = CertificateParams::default();
        params.distinguished_name = distinguished_name(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.not_before = now - CLOCK_SKEW;
        params.not_after = now + CA_VALIDITY;
        let key = generate_key()?;
        let certificate = params.self_signed(&key)?.pem();
        Ok(CertificateAuthority {
            certificate,
            end: params.not_after,
            issuer: Issuer::new(params, key),
        })
    }

    /// Loads an existing CA from PEM.
    pub(super) fn from_pem(certificate: String, key: &str) -> Result<CertificateAuthority, Error> {
        let issuer = Issuer::from_ca_cert_pem(&certificate, KeyPair::from_pem(key)?)?;
        let end = end_of(&certificate).ok_or(Error::CouldNotParseCertificate)?;
        Ok(CertificateAuthority { certificate, issuer, end })
    }

    /// The end of a certificate that is issued at `now`. Clients refuse it after the end of its CA.
    pub(super) fn end_of_issued(&self, now: OffsetDateTime) -> OffsetDateTime {
        self.end.min(now + CERTIFICATE_VALIDITY)
    }

    pub(super) fn key(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Issues a certificate for `name` and returns it as PEM.
    pub(super) fn issue(
        &self,
        name: &str,
        alternative_names: Vec<String>,
        of: CertificateUse,
        key: &KeyPair,
        now: OffsetDateTime,
    ) -> Result<String, Error> {
        let mut params = CertificateParams::new(alternative_names)?;
        params.distinguished_name = distinguished_name(name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match of {
            CertificateUse::Peer => {
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
            }
            CertificateUse::Server => vec![ExtendedKeyUsagePurpose::ServerAuth],
        };
        params.use_authority_key_identifier_extension = true;
        params.not_before = now - CLOCK_SKEW;
        params.not_after = self.end_of_issued(now);
        Ok(params.signed_by(key, &self.issuer)?.pem())
    }
}

/// The key of a CA or a certificate. The library's default, P-384, makes each handshake more
/// expensive for both sides, and clusters connect again for each heartbeat.
pub(super) fn generate_key() -> Result<KeyPair, Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

fn end_of(certificate: &str) -> Option<OffsetDateTime> {
    let certificates = pem::certificates(certificate).ok()?;
    let (_, parsed) = parse_x509_certificate(certificates.first()?).ok()?;
    Some(parsed.validity().not_after.to_datetime())
}

fn distinguished_name(name: &str) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_valid_for_at_most_825_days_and_end_with_their_ca() {
        let start = OffsetDateTime::UNIX_EPOCH + Duration::days(20_000);
        let authority = CertificateAuthority::new("CA", start).unwrap();
        let key = generate_key().unwrap();
        let end_if_issued = |now| {
            let issued =
                authority.issue("a", vec!["a".to_owned()], CertificateUse::Server, &key, now);
            end_of(&issued.unwrap()).unwrap()
        };

        assert!(end_if_issued(start) - (start - CLOCK_SKEW) <= Duration::days(825));
        assert_eq!(end_if_issued(start + Duration::days(3600)), start + CA_VALIDITY);
    }
}
