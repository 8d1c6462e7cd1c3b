//! Transport of an LDAP connection. A relay between the LDAP server and the ldap3 crate handles TCP
//! and TLS and checks each message before the crate parses it.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::StreamExt as _;
use ldap3::asn1::{StructureTag, TagClass, parse_tag};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_util::codec::{Framed, FramedRead};

use super::super::error::ConnectorError;
use super::LOGIN_TIMEOUT;
use super::messages::{MessageDecoder, MessageError};
use super::settings::{Encryption, LdapSettings};
use crate::net::outbound;

/// Includes the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// `StartTLS` request with the message ID 1 (RFC 4511, section 4.14.1).
const START_TLS: &[u8] = b"\x30\x1d\x02\x01\x01\x77\x18\x80\x161.3.6.1.4.1.1466.20037";
/// Tag of an `ExtendedResponse`.
const EXTENDED_RESPONSE: u64 = 24;

/// Why the relay closed the connection, if the LDAP server sent an invalid message.
pub(super) type CloseReason = Arc<OnceLock<ConnectorError>>;

/// Connects to the LDAP server. Returns the socket for the ldap3 crate.
pub(super) async fn open(
    settings: &LdapSettings,
) -> Result<(UnixStream, CloseReason), ConnectorError> {
    // Without the timeout: if a name server does not respond, trying the next one takes seconds.
    let found = settings.addresses.resolve(&settings.host).await.map_err(connection_error)?;
    let opened = tokio::time::timeout(CONNECT_TIMEOUT, connect(settings, &found));
    opened.await.unwrap_or(Err(ConnectorError::Unavailable("timed out")))
}

async fn connect(
    settings: &LdapSettings,
    addresses: &[IpAddr],
) -> Result<(UnixStream, CloseReason), ConnectorError> {
    let mut tcp = outbound::connect(addresses, settings.port).await.map_err(connection_error)?;
    let (ours, other) = UnixStream::pair().map_err(connection_error)?;
    let cut = CloseReason::default();
    match &settings.encryption {
        Encryption::Disabled => spawn_relay(tcp, ours, &cut),
        Encryption::Tls(tls) => spawn_relay(connect_tls(settings, tls, tcp).await?, ours, &cut),
        Encryption::StartTls(tls) => {
            start_tls(&mut tcp).await?;
            spawn_relay(connect_tls(settings, tls, tcp).await?, ours, &cut);
        }
    }
    Ok((other, cut))
}

async fn connect_tls(
    settings: &LdapSettings,
    tls: &Arc<ClientConfig>,
    tcp: TcpStream,
) -> Result<impl AsyncRead + AsyncWrite + Send + 'static, ConnectorError> {
    let name = ServerName::try_from(settings.host.clone())
        .map_err(|_| ConnectorError::InvalidConfig("host is invalid for TLS".into()))?;
    let connected = TlsConnector::from(Arc::clone(tls)).connect(name, tcp).await;
    connected.map_err(|error| {
        let error = connection_error(error);
        if matches!(error, ConnectorError::Unavailable(_)) {
            return ConnectorError::Unavailable(
                "the TLS handshake failed: check port and startTLS",
            );
        }
        error
    })
}

/// Sends `StartTLS`. Data after the response is rejected: it was sent in plain text and would be
/// treated as encrypted.
async fn start_tls(tcp: &mut TcpStream) -> Result<(), ConnectorError> {
    tcp.write_all(START_TLS).await.map_err(connection_error)?;
    let mut messages = Framed::new(tcp, MessageDecoder::default());
    let response = match messages.next().await {
        Some(response) => response.map_err(message_error)?,
        None => return Err(ConnectorError::Unavailable("connection closed")),
    };
    let is_accepted =
        parse_tag(&response).is_ok_and(|(_, response)| check_extended_response(response).is_some());
    if is_accepted && messages.read_buffer().is_empty() {
        return Ok(());
    }
    Err(ConnectorError::InvalidConfig("the LDAP server rejected startTLS".to_owned()))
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
    mut ours: UnixStream,
    cut: &CloseReason,
) {
    let cut = Arc::clone(cut);
    tokio::spawn(async move {
        // The ldap3 crate sees the end of the connection when `ours` is dropped, so the reason is
        // set before.
        match tokio::time::timeout(LOGIN_TIMEOUT, relay(server, &mut ours)).await {
            Ok(Ok(())) | Err(_) => (),
            Ok(Err(MessageError::Io(error))) => {
                tracing::debug!(%error, "LDAP connection failed");
            }
            Ok(Err(error)) => drop(cut.set(message_error(error))),
        }
    });
}

async fn relay(
    server: impl AsyncRead + AsyncWrite,
    ours: &mut UnixStream,
) -> Result<(), MessageError> {
    let (from_server, mut to_server) = tokio::io::split(server);
    let (mut from_library, mut to_library) = ours.split();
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
fn connection_error(error: std::io::Error) -> ConnectorError {
    if let Some(reason) = outbound::certificate_error(&error) {
        let reason = format!("the server certificate is not trusted: {reason}: set rootCAData");
        return ConnectorError::InvalidConfig(reason);
    }
    tracing::warn!(%error, "cannot connect to the LDAP server");
    if error.kind() == std::io::ErrorKind::PermissionDenied {
        return ConnectorError::Unavailable("connections to its address are blocked");
    }
    ConnectorError::Unavailable("connection failed")
}
