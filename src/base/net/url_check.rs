//! Visits the URL of a Pachyderm cluster as its users would, but without any credential.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::codegen::http::Request;
use x509_parser::parse_x509_certificate;

use super::address::Address;
use super::client_tls::{ClientTlsOptions, TrustedRoots};
use super::dial::NO_RESPONSE;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The request looks like one of pachctl, so that proxies route it to pachd. They route `/` to the web
/// console, which not every cluster has.
const PATH: &str = "/versionpb_v2.API/GetVersion";
const CONTENT_TYPE: &str = "application/grpc";

type Failure = Box<dyn Error + Send + Sync>;

/// In seconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub struct CertificateLifetime {
    pub start: i64,
    pub end: i64,
}

#[derive(Clone, Debug, Default)]
pub struct Visit {
    /// The server's own certificate, and then those of its issuers. Empty without TLS.
    pub chain: Vec<CertificateLifetime>,
    /// The HTTP status. `None` if the server has refused the request in another way, as a plain gRPC
    /// server does.
    pub status: Option<u16>,
}

/// How long before its expiry a certificate is reported. Automatic renewals begin with a third of the
/// lifetime left.
pub fn warning_seconds(lifetime_seconds: i64) -> i64 {
    (lifetime_seconds / 4).clamp(1, 30 * 24 * 60 * 60)
}

/// Any CA is accepted, because users may trust one that this process does not know. A certificate for
/// another host name is an error.
pub async fn visit(address: &Address) -> Result<Visit, String> {
    match timeout(TIMEOUT, connect_and_request(address)).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(NO_RESPONSE.to_owned()),
    }
}

async fn connect_and_request(address: &Address) -> Result<Visit, Failure> {
    let Address::Tcp { host, port, secured } = address else {
        return Err("it is not a network address".into());
    };
    let authority =
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let stream = TcpStream::connect((host.as_str(), *port)).await?;
    if !secured {
        return Ok(Visit { chain: Vec::new(), status: http1_status(stream, &authority).await });
    }

    let roots = TrustedRoots::from_pem(b"")?;
    let options = ClientTlsOptions { roots, skip_verify: true, client_certificate: None };
    let mut config = options.client_config()?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let name = ServerName::try_from(host.clone())?;
    let stream = TlsConnector::from(Arc::new(config)).connect(name.clone(), stream).await?;

    let (_, connection) = stream.get_ref();
    let certificates = connection.peer_certificates().unwrap_or_default();
    let own = certificates.first().ok_or(rustls::Error::NoCertificatesPresented)?;
    rustls::client::verify_server_name(&own.try_into()?, &name)?;
    let chain = certificates.iter().map(lifetime).collect::<Result<_, _>>()?;

    let status = if connection.alpn_protocol() == Some(b"h2") {
        http2_status(stream, &authority).await
    } else {
        http1_status(stream, &authority).await
    };
    Ok(Visit { chain, status })
}

fn lifetime(certificate: &CertificateDer<'_>) -> Result<CertificateLifetime, Failure> {
    let (_, parsed) = parse_x509_certificate(certificate)?;
    let validity = parsed.validity();
    Ok(CertificateLifetime {
        start: validity.not_before.timestamp(),
        end: validity.not_after.timestamp(),
    })
}

async fn http1_status(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    authority: &str,
) -> Option<u16> {
    let request = format!(
        "GET {PATH} HTTP/1.1\r\nhost: {authority}\r\ncontent-type: {CONTENT_TYPE}\r\n\
         connection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.ok()?;
    stream.flush().await.ok()?;

    // A server that only speaks HTTP/2 sends nine bytes or more before it closes the connection.
    let mut protocol = [0; "HTTP/1.1 ".len()];
    stream.read_exact(&mut protocol).await.ok()?;
    if !protocol.starts_with(b"HTTP/1.") {
        return None;
    }
    let mut status = [0; 3];
    stream.read_exact(&mut status).await.ok()?;
    // Without this, a proxy logs an aborted connection.
    let _already_closed = stream.shutdown().await;
    str::from_utf8(&status).ok()?.parse().ok()
}

async fn http2_status(stream: impl AsyncRead + AsyncWrite + Unpin, authority: &str) -> Option<u16> {
    let (client, connection) = h2::client::handshake(stream).await.ok()?;
    let request = Request::get(format!("https://{authority}{PATH}"));
    let request = request.header("content-type", CONTENT_TYPE).body(()).ok()?;
    let status = async {
        let (response, _) = client.ready().await.ok()?.send_request(request, true).ok()?;
        Some(response.await.ok()?.status().as_u16())
    };

    // The connection closes itself once the client and the response are dropped.
    let (status, _closed) = tokio::join!(status, connection);
    status
}
