//! Connects to a server only to read its certificate. No request and no credential is sent.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use x509_parser::parse_x509_certificate;

use super::address::Address;
use super::client_tls::{ClientTlsOptions, TrustedRoots};
use super::dial::NO_RESPONSE;

const TIMEOUT: Duration = Duration::from_secs(10);

/// In seconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub struct CertificateLifetime {
    pub start: i64,
    pub end: i64,
}

/// How long before its expiry a certificate is reported. Automatic renewals begin with a third of the
/// lifetime left.
pub fn warning_seconds(lifetime_seconds: i64) -> i64 {
    (lifetime_seconds / 4).clamp(1, 30 * 24 * 60 * 60)
}

/// Returns `None` for an address without TLS. Any CA is accepted, because users may trust one that this
/// process does not know. A certificate for another host name is an error.
pub async fn connect(address: &Address) -> Result<Option<CertificateLifetime>, String> {
    match timeout(TIMEOUT, read_certificate(address)).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(NO_RESPONSE.to_owned()),
    }
}

async fn read_certificate(
    address: &Address,
) -> Result<Option<CertificateLifetime>, Box<dyn Error + Send + Sync>> {
    let Address::Tcp { host, port, secured } = address else {
        return Err("it is not a network address".into());
    };
    let stream = TcpStream::connect((host.as_str(), *port)).await?;
    if !secured {
        return Ok(None);
    }

    let roots = TrustedRoots::from_pem(b"")?;
    let options = ClientTlsOptions { roots, skip_verify: true, client_certificate: None };
    let mut config = options.client_config()?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let name = ServerName::try_from(host.clone())?;
    let mut stream = TlsConnector::from(Arc::new(config)).connect(name.clone(), stream).await?;
    // Without this, a proxy logs an aborted connection.
    let _already_closed = stream.shutdown().await;

    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let certificate = chain.first().ok_or(rustls::Error::NoCertificatesPresented)?;
    rustls::client::verify_server_name(&certificate.try_into()?, &name)?;
    let (_, parsed) = parse_x509_certificate(certificate)?;
    let validity = parsed.validity();
    Ok(Some(CertificateLifetime {
        start: validity.not_before.timestamp(),
        end: validity.not_after.timestamp(),
    }))
}
