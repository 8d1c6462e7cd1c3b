//! TLS for clients, with a certificate that can be replaced without closing connections.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use muster_text::pem::{self, PemError};
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::http::Versions;

/// Why a certificate cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ApiTlsError {
    /// The certificate file is invalid.
    #[error("the certificate: {0}")]
    Certificate(PemError),
    /// The key file is invalid.
    #[error("the private key: {0}")]
    Key(PemError),
    /// Certificate and key do not match, or rustls does not support them.
    #[error(transparent)]
    Unusable(#[from] rustls::Error),
}

/// A replaceable certificate chain and its key. All clones share them.
#[derive(Clone)]
pub struct ApiTls {
    config: Arc<ServerConfig>,
    current: Arc<CurrentCertificate>,
}

struct CurrentCertificate(ArcSwap<CertifiedKey>);

impl ApiTls {
    /// `cert` and `key` are PEM.
    ///
    /// # Errors
    /// If one of them is invalid or they do not match.
    pub fn new(cert: &[u8], key: &[u8]) -> Result<ApiTls, ApiTlsError> {
        let provider = provider();
        let current = Arc::new(CurrentCertificate(ArcSwap::from_pointee(certified_key(
            cert, key, &provider,
        )?)));
        let resolver: Arc<dyn ResolvesServerCert> = Arc::<CurrentCertificate>::clone(&current);
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(resolver);
        Ok(ApiTls { config: Arc::new(config), current })
    }

    /// Uses another certificate for new connections.
    ///
    /// # Errors
    /// As [`ApiTls::new`]. The current certificate is kept.
    pub fn replace(&self, cert: &[u8], key: &[u8]) -> Result<(), ApiTlsError> {
        self.current.0.store(Arc::new(certified_key(cert, key, &provider())?));
        Ok(())
    }

    pub(crate) fn server_config(&self, versions: Versions) -> Arc<ServerConfig> {
        let mut config = ServerConfig::clone(&self.config);
        let protocols: &[&str] = match versions {
            Versions::Http1 => &["http/1.1"],
            Versions::Http2 => &["h2"],
            Versions::Both => &["h2", "http/1.1"],
        };
        config.alpn_protocols = protocols.iter().map(|it| it.as_bytes().to_vec()).collect();
        if versions == Versions::Http2 {
            // gRPC clients do not resume sessions, and the cache has room for only a few of a
            // fleet's tickets.
            config.send_tls13_tickets = 0;
        }
        Arc::new(config)
    }
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

fn certified_key(
    cert: &[u8],
    key: &[u8],
    provider: &CryptoProvider,
) -> Result<CertifiedKey, ApiTlsError> {
    let chain = pem::certificates(&pem::decode(cert)).map_err(ApiTlsError::Certificate)?;
    let key = pem::private_key(&pem::decode(key)).map_err(ApiTlsError::Key)?;
    Ok(CertifiedKey::from_der(chain, key, provider)?)
}

impl ResolvesServerCert for CurrentCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load_full())
    }
}

impl fmt::Debug for CurrentCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CurrentCertificate")
    }
}

impl fmt::Debug for ApiTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ApiTls")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn self_signed() -> (String, String) {
        let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        (made.cert.pem(), made.signing_key.serialize_pem())
    }

    #[test]
    fn errors_never_contain_the_private_key() {
        let (cert, key) = self_signed();
        for breaks in ["\\n", " ", ""] {
            let (cert, key) = (cert.replace('\n', breaks), key.replace('\n', breaks));
            ApiTls::new(cert.as_bytes(), key.as_bytes()).unwrap();
        }
        let secret = key.lines().nth(1).unwrap().get(10..20).unwrap();
        for damage in
            [key.replace("-----\n", ""), key.replace("-----END", "-----"), key.replace('M', "!")]
        {
            let error = ApiTls::new(cert.as_bytes(), damage.as_bytes()).unwrap_err();
            let bytes = format!("{:?}", secret.as_bytes());
            for shown in [error.to_string(), format!("{error:?}")] {
                assert!(shown.len() < 300, "{shown}");
                assert!(!shown.contains(secret), "{shown}");
                assert!(!shown.contains(bytes.trim_matches(['[', ']'])), "{shown}");
            }
        }
    }

    #[test]
    fn an_invalid_certificate_does_not_replace_the_current_one() {
        let ((cert, key), (other_cert, other_key)) = (self_signed(), self_signed());
        assert!(ApiTls::new(b"no certificate", b"no key").is_err());
        assert!(ApiTls::new(cert.as_bytes(), b"no key").is_err());
        assert!(ApiTls::new(cert.as_bytes(), other_key.as_bytes()).is_err());

        let tls = ApiTls::new(cert.as_bytes(), key.as_bytes()).unwrap();
        let served = || tls.current.0.load().cert.clone();
        let before = served();
        assert!(tls.replace(other_cert.as_bytes(), key.as_bytes()).is_err());
        assert_eq!(served(), before);
        tls.replace(other_cert.as_bytes(), other_key.as_bytes()).unwrap();
        assert_ne!(served(), before);
    }
}
