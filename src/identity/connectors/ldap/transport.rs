//! Transport of an LDAP connection. A relay between the LDAP server and the ldap3 crate handles TCP
//! and TLS and checks each message before the crate parses it.

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::StreamExt as _;
use ldap3::asn1::{StructureTag, TagClass, parse_tag};
use muster_base::net::outbound;
use rustls::ClientConnection;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_util::codec::{Framed, FramedRead};
use x509_parser::parse_x509_certificate;

use super::super::error::ConnectorError;
use super::messages::{MessageDecoder, MessageError};
use super::servers::Server;
use super::settings::Encryption;
use super::{LOGIN_TIMEOUT, tls_errors};

/// Includes the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// `StartTLS` request with the message ID 1 (RFC 4511, section 4.14.1).
const START_TLS: &[u8] = b"\x30\x1d\x02\x01\x01\x77\x18\x80\x161.3.6.1.4.1.1466.20037";
/// Tag of an `ExtendedResponse`.
const EXTENDED_RESPONSE: u64 = 24;

/// Why the relay closed the connection, if the LDAP server sent an invalid message or a TLS alert.
pub(super) type CloseReason = Arc<OnceLock<ConnectorError>>;

pub(super) struct Transport {
    /// The socket for the ldap3 crate.
    pub(super) socket: UnixStream,
    pub(super) close_reason: CloseReason,
    /// When the server's certificate expires, in seconds since the Unix epoch.
    pub(super) certificate_expires_at: Option<u64>,
}

/// Connects to one address of a server.
pub(super) async fn open(
    encryption: &Encryption,
    server: &Server,
    address: IpAddr,
) -> Result<Transport, ConnectorError> {
    let opened = tokio::time::timeout(CONNECT_TIMEOUT, connect(encryption, server, address));
    opened.await.unwrap_or(Err(ConnectorError::Unavailable("timed out")))
}

async fn connect(
    encryption: &Encryption,
    server: &Server,
    address: IpAddr,
) -> Result<Transport, ConnectorError> {
    let mut tcp = outbound::connect(&[address], server.port).await.map_err(connection_error)?;
    let (relay_socket, socket) = UnixStream::pair().map_err(connection_error)?;
    let close_reason = CloseReason::default();

    let tls = match encryption {
        Encryption::Disabled => {
            spawn_relay(tcp, relay_socket, &close_reason);
            return Ok(Transport { socket, close_reason, certificate_expires_at: None });
        }
        Encryption::Tls(tls) => tls,
        Encryption::StartTls(tls) => {
            start_tls(&mut tcp).await?;
            tls
        }
    };

    let name = ServerName::try_from(server.host.clone())
        .map_err(|_| ConnectorError::InvalidConfig("host is invalid for TLS".into()))?;
    let connected = TlsConnector::from(Arc::clone(tls)).connect(name, tcp).await;
    let stream = connected.map_err(|error| tls_errors::of_handshake(&error, encryption))?;
    let certificate_expires_at = certificate_expiry(stream.get_ref().1);
    spawn_relay(stream, relay_socket, &close_reason);
    Ok(Transport { socket, close_reason, certificate_expires_at })
}

fn certificate_expiry(connection: &ClientConnection) -> Option<u64> {
    let (_, certificate) = parse_x509_certificate(connection.peer_certificates()?.first()?).ok()?;
    u64::try_from(certificate.validity().not_after.timestamp()).ok()
}

/// Sends `StartTLS`. Data after the response is rejected: it was sent in plain text and would be
/// treated as encrypted.
async fn start_tls(tcp: &mut TcpStream) -> Result<(), ConnectorError> {
    tcp.write_all(START_TLS).await.map_err(connection_error)?;
    let mut messages = Framed::new(tcp, MessageDecoder::default());
    let response = match messages.next().await {
        None | Some(Err(MessageError::Io(_))) => {
            let reason = "connection closed: remove startTLS for a port with TLS, such as 636";
            return Err(ConnectorError::Unavailable(reason));
        }
        Some(response) => response.map_err(message_error)?,
    };
    let is_accepted =
        parse_tag(&response).is_ok_and(|(_, response)| check_extended_response(response).is_some());
    if is_accepted && messages.read_buffer().is_empty() {
        return Ok(());
    }
    let reason = "the LDAP server rejected startTLS: give it a certificate";
    Err(ConnectorError::InvalidConfig(reason.to_owned()))
}

/// Some for an `ExtendedResponse` with the result code 0.
fn check_extended_response(answer: StructureTag) -> Option<()> {
    let response = answer.expect_constructed()?.into_iter().nth(1)?;
    let response = response.match_class(TagClass::Application)?.match_id(EXTENDED_RESPONSE)?;
    let code = response.expect_constructed()?.into_iter().next()?.expect_primitive()?;
    (code == [0]).then_some(())
}

/// Relays messages until one side closes the connection or the login times out.
fn spawn_relay(
    server: impl AsyncRead + AsyncWrite + Send + 'static,
    mut relay_socket: UnixStream,
    close_reason: &CloseReason,
) {
    let close_reason = Arc::clone(close_reason);
    tokio::spawn(async move {
        // The ldap3 crate sees the end of the connection when `relay_socket` is dropped, so the
        // reason is set first.
        match tokio::time::timeout(LOGIN_TIMEOUT, relay(server, &mut relay_socket)).await {
            Ok(Ok(())) | Err(_) => (),
            Ok(Err(MessageError::Io(error))) => {
                tracing::debug!(%error, "LDAP connection failed");
                if let Some(reason) = tls_errors::of_connection(&error) {
                    drop(close_reason.set(reason));
                }
            }
            Ok(Err(error)) => drop(close_reason.set(message_error(error))),
        }
    });
}

async fn relay(
    server: impl AsyncRead + AsyncWrite,
    relay_socket: &mut UnixStream,
) -> Result<(), MessageError> {
    let (from_server, mut to_server) = tokio::io::split(server);
    let (mut from_library, mut to_library) = relay_socket.split();
    let responses = async {
        let mut messages = FramedRead::new(from_server, MessageDecoder::default());
        while let Some(message) = messages.next().await {
            to_library.write_all(&message?).await?;
        }
        Ok(())
    };
    let requests = async {
        tokio::io::copy(&mut from_library, &mut to_server).await?;
        to_server.shutdown().await.map_err(MessageError::Io)
    };
    tokio::select! {
        ended = responses => ended,
        ended = requests => ended,
    }
}

#[expect(clippy::needless_pass_by_value, reason = "the signature that `map_err` needs")]
fn message_error(error: MessageError) -> ConnectorError {
    tracing::warn!(%error, "invalid LDAP response, closing the connection");
    match error {
        MessageError::Io(_) => ConnectorError::Unavailable("connection failed"),
        MessageError::Invalid => ConnectorError::InvalidResponse("invalid LDAP message"),
        MessageError::TooLarge => ConnectorError::InvalidResponse("response too large"),
        MessageError::TooDeep => ConnectorError::InvalidResponse("LDAP message nested too deeply"),
    }
}

#[expect(clippy::needless_pass_by_value, reason = "the signature that `map_err` needs")]
fn connection_error(error: io::Error) -> ConnectorError {
    if error.kind() == io::ErrorKind::ConnectionRefused {
        return ConnectorError::Unavailable("connection failed: the host refuses this port");
    }
    if error.kind() == io::ErrorKind::TimedOut {
        return ConnectorError::Unavailable("timed out");
    }
    tracing::warn!(%error, "cannot connect to the LDAP server");
    ConnectorError::Unavailable("connection failed")
}

pub(super) fn lookup_error(error: &io::Error) -> ConnectorError {
    if error.kind() == io::ErrorKind::PermissionDenied {
        return ConnectorError::Unavailable("connections to its address are blocked");
    }
    tracing::debug!(%error, "DNS lookup of the LDAP server failed");
    ConnectorError::Unavailable("the DNS lookup failed: check host")
}
