//! A connection to a peer, with or without TLS, and its handshake.

use std::sync::Arc;
use std::time::Duration;

use futures::{SinkExt, Stream, StreamExt};
use prost::Message;
use rustls::pki_types::CertificateDer;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_util::codec::Framed;

use super::frame::{Frame, FrameCodec, FrameError, FrameKind};
use super::hello::{HANDSHAKE_FRAME_BYTES_MAX, HelloRejection, InfoRequest, InfoResponse, Reason};
use super::liveness::ObservedStream;
use super::remedies;
use super::tls::{self, PeerTls};
use muster_system::tcp::{CachingResolver, ResolvedAddress};

pub(crate) trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

pub(crate) type Channel = Framed<Box<dyn ByteStream>, FrameCodec>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    #[error("its address is unknown until it connects")]
    NoAddress,
    #[error("its name cannot be resolved: {0}: check the address and the DNS server")]
    Lookup(std::io::Error),
    #[error("connection failed: {}", remedies::describe(.0))]
    Connect(std::io::Error),
    #[error("TLS handshake failed: {}", remedies::describe(.0))]
    Tls(std::io::Error),
    #[error("{}", describe_frame_error(.0))]
    Frame(#[from] FrameError),
    #[error("invalid message: {0}")]
    Decode(#[from] prost::DecodeError),
    #[error("unexpected frame type")]
    UnexpectedFrame,
    #[error("rejected: {}", .0.text())]
    Rejected(Reason),
    #[error("the peer closed the connection")]
    Closed,
    #[error("timed out")]
    TimedOut,
    #[error(
        "the connection carries no data, although new ones work: a balancer or proxy may have lost it"
    )]
    Silent,
}

/// With TLS 1.3 a client learns only with the first frame that its certificate was rejected.
fn describe_frame_error(error: &FrameError) -> String {
    match error {
        FrameError::Io(error) => remedies::describe(error),
        FrameError::TooLong
        | FrameError::TooShort
        | FrameError::UnknownKind(_)
        | FrameError::Compression
        | FrameError::Checksum => error.to_string(),
    }
}

impl ConnectionError {
    /// Whether the other side has merely gone away, or is too slow.
    pub(super) fn is_interruption(&self) -> bool {
        match self {
            ConnectionError::Closed | ConnectionError::TimedOut => true,
            // rustls reports its own errors with this kind.
            ConnectionError::Tls(error) | ConnectionError::Frame(FrameError::Io(error)) => {
                error.kind() != std::io::ErrorKind::InvalidData
            }
            _ => false,
        }
    }

    pub(super) fn is_protocol_error(&self) -> bool {
        match self {
            ConnectionError::Frame(error) => !matches!(error, FrameError::Io(_)),
            ConnectionError::Decode(_) | ConnectionError::UnexpectedFrame => true,
            ConnectionError::NoAddress
            | ConnectionError::Lookup(_)
            | ConnectionError::Connect(_)
            | ConnectionError::Tls(_)
            | ConnectionError::Rejected(_)
            | ConnectionError::Closed
            | ConnectionError::TimedOut
            | ConnectionError::Silent => false,
        }
    }
}

/// Connects to `target`; with TLS, verifies that the peer's name is `name`.
pub(crate) async fn dial(
    target: &ResolvedAddress<'_>,
    name: &str,
    tls: Option<&PeerTls>,
) -> Result<Channel, ConnectionError> {
    let stream = target.connect().await.map_err(ConnectionError::Connect)?;
    set_tcp_options(&stream).map_err(ConnectionError::Connect)?;
    let link: Box<dyn ByteStream> = match tls {
        Some(tls) => Box::new(tls.connect(name, stream).await.map_err(ConnectionError::Tls)?),
        None => Box::new(stream),
    };
    Ok(Framed::new(link, FrameCodec::new(HANDSHAKE_FRAME_BYTES_MAX)))
}

/// Accepts a connection. Returns the client certificate if TLS is used.
pub(crate) async fn accept(
    stream: TcpStream,
    tls: Option<&PeerTls>,
) -> Result<(Channel, Option<CertificateDer<'static>>), ConnectionError> {
    accept_observed(ObservedStream { stream, arrivals: Arc::default() }, tls).await
}

pub(super) async fn accept_observed(
    stream: ObservedStream,
    tls: Option<&PeerTls>,
) -> Result<(Channel, Option<CertificateDer<'static>>), ConnectionError> {
    set_tcp_options(&stream.stream).map_err(ConnectionError::Connect)?;
    let (link, certificate): (Box<dyn ByteStream>, _) = match tls {
        Some(tls) => {
            let stream = tls.accept(stream).await.map_err(ConnectionError::Tls)?;
            let certificate = tls::client_certificate(&stream);
            (Box::new(stream), certificate)
        }
        None => (Box::new(stream), None),
    };
    Ok((Framed::new(link, FrameCodec::new(HANDSHAKE_FRAME_BYTES_MAX)), certificate))
}

/// Reads the next frame; the end of the stream is an error.
pub(crate) async fn receive(
    channel: &mut (impl Stream<Item = Result<Frame, FrameError>> + Unpin),
) -> Result<Frame, ConnectionError> {
    Ok(channel.next().await.ok_or(ConnectionError::Closed)??)
}

pub(crate) async fn send(
    channel: &mut Channel,
    kind: FrameKind,
    message: &impl Message,
) -> Result<(), ConnectionError> {
    Ok(channel.send(Frame { kind, payload: message.encode_to_vec().into() }).await?)
}

/// Sends `message` and reads a response of the kind `wanted`.
pub(crate) async fn request<A: Message + Default>(
    channel: &mut Channel,
    kind: FrameKind,
    message: &impl Message,
    wanted: FrameKind,
) -> Result<A, ConnectionError> {
    send(channel, kind, message).await?;
    let frame = receive(channel).await?;
    match frame.kind {
        kind if kind == wanted => Ok(A::decode(frame.payload)?),
        FrameKind::Rejection => {
            Err(ConnectionError::Rejected(HelloRejection::decode(frame.payload)?.reason()))
        }
        _ => Err(ConnectionError::UnexpectedFrame),
    }
}

/// Sends an information request to the replica `name` at `address`. `limit` does not include the
/// DNS lookup.
pub(crate) async fn request_info(
    address: &str,
    resolver: &CachingResolver,
    name: &str,
    tls: Option<&PeerTls>,
    query: &InfoRequest,
    limit: Duration,
) -> Result<InfoResponse, ConnectionError> {
    let target = resolver.resolve(address).await.map_err(ConnectionError::Lookup)?;
    let exchange = async {
        let mut channel = dial(&target, name, tls).await?;
        request(&mut channel, FrameKind::InfoRequest, query, FrameKind::InfoResponse).await
    };
    tokio::time::timeout(limit, exchange).await.unwrap_or(Err(ConnectionError::TimedOut))
}

/// Disables Nagle's algorithm, and detects an unreachable peer within seconds if no proxy is in between.
fn set_tcp_options(stream: &TcpStream) -> std::io::Result<()> {
    const SILENCE: Duration = Duration::from_secs(5);
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    let keepalive = TcpKeepalive::new()
        .with_time(SILENCE)
        .with_interval(Duration::from_secs(1))
        .with_retries(3);
    socket.set_tcp_keepalive(&keepalive)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(SILENCE))?;
    Ok(())
}
