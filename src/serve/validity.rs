//! The times for which certificates and their CAs are valid. Certificates that cannot be parsed are
//! ignored, because the TLS library reports their errors.

use muster_text::pem;
use x509_parser::parse_x509_certificate;
use x509_parser::prelude::X509Certificate;

/// In seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Validity {
    pub(super) start: i64,
    pub(super) end: i64,
}

impl Validity {
    /// A chain ends with its earliest certificate.
    pub(super) fn of_chain(chain: &str) -> Option<Validity> {
        let chain = pem::certificates(chain).ok()?;
        let parsed = chain.iter().filter_map(|der| parse_x509_certificate(der).ok());
        parsed
            .map(|(_, certificate)| Validity::of(&certificate))
            .min_by_key(|validity| validity.end)
    }

    /// Of the CA among `authorities` that has issued the chain. While a CA is replaced, two have its name.
    pub(super) fn of_issuer(chain: &str, authorities: &str) -> Option<Validity> {
        let chain = pem::certificates(chain).ok()?;
        let (_, last) = parse_x509_certificate(chain.last()?).ok()?;
        if last.issuer() == last.subject() {
            return None;
        }

        let authorities = pem::certificates(authorities).ok()?;
        let parsed = authorities.iter().filter_map(|der| parse_x509_certificate(der).ok());
        let issuers = parsed.filter(|(_, authority)| authority.subject() == last.issuer());
        issuers.map(|(_, issuer)| Validity::of(&issuer)).max_by_key(|validity| validity.end)
    }

    fn of(certificate: &X509Certificate<'_>) -> Validity {
        let validity = certificate.validity();
        Validity { start: validity.not_before.timestamp(), end: validity.not_after.timestamp() }
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
    use time::OffsetDateTime;

    use super::*;

    fn until(name: &str, seconds: i64) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = OffsetDateTime::from_unix_timestamp(seconds).unwrap();
        params
    }

    #[test]
    fn a_chain_ends_with_its_earliest_certificate_and_only_its_own_ca_counts() {
        let key = KeyPair::generate().unwrap();
        let authority = until("CA", 1_900_000_000);
        let leaf =
            until("a", 2_000_000_000).signed_by(&key, &Issuer::from_params(&authority, &key));
        let leaf = leaf.unwrap().pem();
        let authority = authority.self_signed(&key).unwrap().pem();
        let unrelated = until("other", 2_100_000_000).self_signed(&key).unwrap().pem();

        assert_eq!(Validity::of_chain(&(leaf.clone() + &authority)).unwrap().end, 1_900_000_000);
        assert_eq!(
            Validity::of_issuer(&leaf, &(unrelated + &authority)).unwrap().end,
            1_900_000_000
        );
        assert_eq!(Validity::of_chain("no certificate"), None);
    }
}
