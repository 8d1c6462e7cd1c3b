//! Mutual TLS between replicas.
//!
//! Both sides verify that the peer's certificate was issued by the CA of the group and contains the
//! replica's name as a DNS name. (Not its ID, which is only assigned when the group is created.)

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use muster_text::pem::{self, PemError};
use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use super::remedies;

use super::liveness::ObservedStream;

#[derive(Debug, thiserror::Error)]
pub enum PeerTlsError {
    /// A file is missing, unreadable, or does not contain the expected data.
    #[error("cannot read {what} from {}: {source}", path.display())]
    Read {
        what: &'static str,
        path: PathBuf,
        /// The reason, without content of the file.
        source: PemError,
    },
    /// The CA certificate is not a trust anchor, or key and certificate do not match.
    #[error("invalid peer certificate, key or CA: {0}")]
    Rustls(#[from] rustls::Error),
    #[error("the peer CA cannot be used to verify certificates: {0}")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
}

/// This replica's certificate and the CA of the group. A cheap clone; `reload` affects all clones.
#[derive(Clone)]
pub struct PeerTls {
    shared: Arc<PeerTlsInner>,
}

struct PeerTlsInner {
    ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
    config: ArcSwap<TlsConfig>,
}

struct TlsConfig {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
    /// This replica's certificate, followed by its issuers.
    chain: Vec<CertificateDer<'static>>,
    server_verifier: Arc<WebPkiServerVerifier>,
    client_verifier: Arc<dyn ClientCertVerifier>,
}

impl PeerTls {
    /// Reads the CA, and this replica's certificate chain and key, from PEM files.
    pub fn from_pem_files(ca: &Path, cert: &Path, key: &Path) -> Result<PeerTls, PeerTlsError> {
        let halves = ArcSwap::from_pointee(TlsConfig::read(ca, cert, key)?);
        let ca = ca.to_owned();
        let cert = cert.to_owned();
        let key = key.to_owned();
        Ok(PeerTls { shared: Arc::new(PeerTlsInner { ca, cert, key, config: halves }) })
    }

    /// Reads the files again for future connections. After an error the current certificates remain
    /// in use.
    pub fn reload(&self) -> Result<(), PeerTlsError> {
        let PeerTlsInner { ca, cert, key, config: halves } = &*self.shared;
        halves.store(Arc::new(TlsConfig::read(ca, cert, key)?));
        Ok(())
    }

    /// Checks that peers will accept the certificate of the replica `name` at `now` (since 1970).
    ///
    /// # Errors
    /// The reason, with a remedy.
    pub fn check(&self, name: &str, now: Duration) -> Result<(), String> {
        let halves = self.shared.config.load();
        let Some((first, chain)) = halves.chain.split_first() else { return Ok(()) };
        let now = UnixTime::since_unix_epoch(now);
        let as_server =
            ServerName::try_from(name).map_err(|error| error.to_string()).map(|name| {
                halves.server_verifier.verify_server_cert(first, chain, &name, &[], now).map(drop)
            })?;
        let as_client = halves.client_verifier.verify_client_cert(first, chain, now).map(drop);
        as_server.and(as_client).map_err(|error| match remedies::remedy(&error) {
            Some(remedy) => format!("{error}: {remedy}"),
            None => error.to_string(),
        })
    }

    /// Performs the client handshake; the peer's certificate must contain `name`.
    pub(crate) async fn connect(
        &self,
        name: &str,
        stream: TcpStream,
    ) -> std::io::Result<client::TlsStream<TcpStream>> {
        let name = ServerName::try_from(name.to_owned()).map_err(std::io::Error::other)?;
        // The guard must not be held during the handshake.
        let dial = self.shared.config.load().connector.clone();
        dial.connect(name, stream).await
    }

    /// Performs the server handshake with any client whose certificate was issued by the CA. The
    /// caller must check the name in it.
    pub(super) async fn accept(
        &self,
        stream: ObservedStream,
    ) -> std::io::Result<server::TlsStream<ObservedStream>> {
        let accept = self.shared.config.load().acceptor.clone();
        accept.accept(stream).await
    }
}

impl TlsConfig {
    fn read(ca: &Path, cert: &Path, key: &Path) -> Result<TlsConfig, PeerTlsError> {
        let mut roots = RootCertStore::empty();
        for root in read("the peer CA", ca, pem::certificates)? {
            roots.add(root)?;
        }
        let roots = Arc::new(roots);
        let chain = read("the peer certificate", cert, pem::certificates)?;
        let key = read("the peer key", key, pem::private_key)?;
        let provider: Arc<CryptoProvider> = Arc::new(rustls::crypto::aws_lc_rs::default_provider());

        let client_verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
                .build()?;
        let server_verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
                .build()?;
        let accept = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(Arc::clone(&client_verifier))
            .with_single_cert(chain.clone(), key.clone_key())?;
        let dial = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain.clone(), key)?;
        Ok(TlsConfig {
            connector: TlsConnector::from(Arc::new(dial)),
            acceptor: TlsAcceptor::from(Arc::new(accept)),
            chain,
            server_verifier,
            client_verifier,
        })
    }
}

/// The client certificate; the handshake has verified its issuer.
pub(crate) fn client_certificate(
    stream: &server::TlsStream<ObservedStream>,
) -> Option<CertificateDer<'static>> {
    let (_, connection) = stream.get_ref();
    connection.peer_certificates()?.first().map(|der| der.clone().into_owned())
}

pub(crate) fn has_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    let Ok(certificate) = ParsedCertificate::try_from(certificate) else { return false };
    let Ok(name) = ServerName::try_from(name) else { return false };
    verify_server_name(&certificate, &name).is_ok()
}

fn read<T>(
    what: &'static str,
    path: &Path,
    parse: impl Fn(&str) -> Result<T, PemError>,
) -> Result<T, PeerTlsError> {
    pem::read(path)
        .map_err(PemError::from)
        .and_then(|text| parse(&text))
        .map_err(|source| PeerTlsError::Read { what, path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_without_line_breaks_and_not_shown_in_errors() {
        let made = rcgen::generate_simple_self_signed(vec!["a".to_owned()]).unwrap();
        let (cert, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        std::fs::write(path("cert"), cert.replace('\n', "\\n")).unwrap();
        let with = |key: String| {
            std::fs::write(path("key"), key).unwrap();
            PeerTls::from_pem_files(&path("cert"), &path("cert"), &path("key"))
        };
        for breaks in ["\n", "\r\n", "\\n", " ", ""] {
            with(key.replace('\n', breaks)).unwrap();
        }
        let secret = key.lines().nth(1).unwrap().get(10..30).unwrap();
        let bytes = format!("{:?}", secret.as_bytes());
        for damaged in [key.replace("-----\n", " "), key.replace("-----END", "")] {
            let error = with(damaged).err().unwrap();
            let shown = format!("{error} {error:?}");
            assert!(shown.contains("the peer key"), "{shown}");
            assert!(!shown.contains(secret), "{shown}");
            assert!(!shown.contains(bytes.trim_matches(['[', ']'])), "{shown}");
        }
    }
}
