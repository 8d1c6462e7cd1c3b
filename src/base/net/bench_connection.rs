//! A minimal gRPC client for unary requests over one HTTP/2 connection. It uses little CPU time,
//! which servers on the same machine need, and is the same for all servers that `muster bench`
//! measures. Its futures are boxed, so that they are optimized with this crate: the command line is
//! not.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use h2::client::SendRequest;
use muster_system::saturating_cast;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::sync::Mutex;
use tokio_rustls::TlsConnector;
use tonic::codegen::http::uri::{Authority, PathAndQuery, Scheme};
use tonic::codegen::http::{HeaderMap, Request, Uri, header};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Code, Status};

use super::address::Address;
use super::coalescing;
use super::dial::{self, TrustedCertificates};
use super::metadata::TOKEN;

/// The flow-control window in bytes, larger than all responses here.
const WINDOW: u32 = 4 << 20;

/// Opens connections to one server, each with a full TLS handshake.
#[derive(Clone)]
pub struct Dialer {
    target: Address,
    scheme: Scheme,
    authority: Authority,
    tls: Option<TlsConnector>,
}

/// A connection that is opened again after it was closed. Cheap to clone.
#[derive(Clone)]
pub struct Connection(Arc<Inner>);

struct Inner {
    dialer: Dialer,
    sender: Mutex<SendRequest<Bytes>>,
}

trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

impl Dialer {
    pub fn new(target: &Address, roots: &TrustedCertificates) -> io::Result<Dialer> {
        let (scheme, tls) = if target.is_secured() {
            (Scheme::HTTPS, Some(connector(roots)?))
        } else {
            (Scheme::HTTP, None)
        };
        let authority = match target {
            Address::Tcp { .. } => target.uri().split("://").last().unwrap_or_default().parse(),
            Address::Unix { .. } => "localhost".parse(),
        };
        let authority = authority.map_err(io::Error::other)?;
        Ok(Dialer { target: target.clone(), scheme, authority, tls })
    }

    pub fn open(&self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async {
            let sender = Mutex::new(self.handshake().await?);
            Ok(Connection(Arc::new(Inner { dialer: self.clone(), sender })))
        })
    }

    async fn handshake(&self) -> io::Result<SendRequest<Bytes>> {
        // Otherwise each request of 256 bytes or more, such as a put to etcd, has its own write.
        let (io, writes) = coalescing::coalesce(self.dial().await?);
        let (sender, connection) = h2::client::Builder::new()
            .initial_window_size(WINDOW)
            .initial_connection_window_size(WINDOW)
            .enable_push(false)
            .handshake(io)
            .await
            .map_err(io::Error::other)?;
        tokio::spawn(writes.drive(connection));
        Ok(sender)
    }

    async fn dial(&self) -> io::Result<Box<dyn Io>> {
        let (host, port) = match &self.target {
            Address::Tcp { host, port, .. } => (host.clone(), *port),
            Address::Unix { text } => {
                let path = text.trim_start_matches("unix://");
                return Ok(Box::new(UnixStream::connect(path).await?));
            }
        };
        let stream = dial::tcp(&host, port).await?;
        let Some(tls) = &self.tls else { return Ok(Box::new(stream)) };
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        Ok(Box::new(tls.connect(name, stream).await?))
    }
}

impl Connection {
    /// Whether the server still accepts requests on this connection.
    pub async fn is_open(&self) -> bool {
        self.0.sender.lock().await.clone().ready().await.is_ok()
    }

    /// Sends the encoded `message` to the method at `path` and waits for the end of the response,
    /// whose fields are ignored.
    pub fn call<'a>(
        &'a self,
        path: &'static str,
        token: Option<&'a MetadataValue<Ascii>>,
        message: &[u8],
    ) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(self.send(path, token, encode_frame(message)))
    }

    async fn send(
        &self,
        path: &'static str,
        token: Option<&MetadataValue<Ascii>>,
        frame: Bytes,
    ) -> Result<(), Status> {
        let broken = |error: h2::Error| Status::unavailable(error.to_string());
        let mut sender =
            self.connected().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let (response, mut stream) =
            sender.send_request(self.request(path, token)?, false).map_err(broken)?;
        stream.send_data(frame, true).map_err(broken)?;
        let (head, mut body) = response.await.map_err(broken)?.into_parts();
        while let Some(data) = body.data().await {
            let length = data.map_err(broken)?.len();
            body.flow_control().release_capacity(length).map_err(broken)?;
        }
        let trailers = body.trailers().await.map_err(broken)?;
        check_status(trailers.as_ref().unwrap_or(&head.headers))
    }

    fn request(
        &self,
        path: &'static str,
        token: Option<&MetadataValue<Ascii>>,
    ) -> Result<Request<()>, Status> {
        let Dialer { scheme, authority, .. } = &self.0.dialer;
        let uri = Uri::builder()
            .scheme(scheme.clone())
            .authority(authority.clone())
            .path_and_query(PathAndQuery::from_static(path))
            .build();
        let mut request = Request::post(uri.map_err(|error| Status::internal(error.to_string()))?)
            .header(header::CONTENT_TYPE, "application/grpc")
            .header(header::TE, "trailers");
        if let Some(token) = token {
            request = request.header(TOKEN, token.as_encoded_bytes());
        }
        request.body(()).map_err(|error| Status::internal(error.to_string()))
    }

    /// Returns the open connection, or a new one.
    async fn connected(&self) -> io::Result<SendRequest<Bytes>> {
        let mut current = self.0.sender.lock().await;
        if let Ok(ready) = current.clone().ready().await {
            return Ok(ready);
        }
        // Boxed, because the future of each request would have its size of several kilobytes.
        *current = Box::pin(self.0.dialer.handshake()).await?;
        Ok(current.clone())
    }
}

fn connector(trusted: &TrustedCertificates) -> io::Result<TlsConnector> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?;
    let verifier = Arc::new(trusted.verifier().map_err(io::Error::other)?);
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    let mut config = builder.with_no_client_auth();
    config.alpn_protocols.push(b"h2".to_vec());
    config.resumption = Resumption::disabled();
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Encodes a message in gRPC framing: not compressed, with a length prefix.
fn encode_frame(message: &[u8]) -> Bytes {
    let length = saturating_cast::<u32>(message.len()).to_be_bytes();
    [&[0][..], &length, message].concat().into()
}

fn check_status(trailers: &HeaderMap) -> Result<(), Status> {
    if trailers.get("grpc-status").is_some_and(|status| status == "0") {
        return Ok(());
    }
    match Status::from_header_map(trailers) {
        Some(status) if status.code() == Code::Ok => Ok(()),
        Some(status) => Err(status),
        None => Err(Status::unknown("the response has no status")),
    }
}
