//! Hands e-mail to an SMTP server.
//!
//! `lettre` speaks the protocol, but this module opens the connection and starts TLS. So e-mail
//! blocks the same addresses and verifies certificates in the same way as the HTTP client.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use lettre::Address;
use lettre::transport::smtp::Error as SmtpError;
use lettre::transport::smtp::authentication::{Credentials as Login, Mechanism};
use lettre::transport::smtp::client::{AsyncSmtpConnection, AsyncTokioStream};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt, Starttls};
use lettre::transport::smtp::extension::ClientId;
use muster_base::net::client_tls::ClientTlsOptions;
use muster_base::net::http_client::HttpError;
use muster_base::net::outbound;
use muster_base::net::outbound::{OutboundResolver, certificate_error};
use reqwest::Url;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::credentials::Credentials;
use super::message::SendError;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// The limit of RFC 5321 for the greeting and the commands.
const COMMANDS_TIMEOUT: Duration = Duration::from_mins(5);
/// The limit of RFC 5321 for the reply to a message. An earlier retry would cause duplicates,
/// because a server that is still checking the message delivers it anyway.
const MESSAGE_TIMEOUT: Duration = Duration::from_mins(10);
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The URL scheme of a relay without TLS, which never gets a password.
pub const SMTP_WITHOUT_TLS: &str = "smtp+insecure";

/// The recipients that the server must accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recipients {
    All,
    /// One recipient suffices, and refused recipients are skipped. From feature level 4, each
    /// recipient has its own message.
    Any,
}

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct SmtpClient {
    tls: Arc<ClientConfig>,
    dns: OutboundResolver,
}

/// Whether the URL is `SCHEME://HOST[:PORT]` with a scheme of SMTP.
pub(super) fn is_server_url(url: &Url) -> bool {
    ["smtp", "smtps", SMTP_WITHOUT_TLS].contains(&url.scheme())
        && ServerName::try_from(host(url)).is_ok()
        && ["", "/"].contains(&url.path())
        && url.query().is_none()
        && url.fragment().is_none()
}

fn host(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

fn port(url: &Url) -> u16 {
    url.port().unwrap_or(match url.scheme() {
        "smtps" => 465,
        SMTP_WITHOUT_TLS => 25,
        _ => 587,
    })
}

impl SmtpClient {
    pub(super) fn new(tls: &ClientTlsOptions) -> Result<SmtpClient, String> {
        Ok(SmtpClient { tls: Arc::new(tls.client_config()?), dns: OutboundResolver::default() })
    }

    /// Sends one e-mail in a session of its own. The commands can take minutes, so `is_still_leader`
    /// confirms just before the content is sent that this replica still leads.
    pub(super) async fn send(
        &self,
        url: &Url,
        credentials: &Credentials,
        email: &lettre::Message,
        required: Recipients,
        is_still_leader: impl Future<Output = bool>,
    ) -> Result<(), SendError> {
        let session = Box::pin(async {
            let mut connection = self.connect(url, credentials).await?;
            log_in(&mut connection, credentials).await?;
            send_envelope(&mut connection, email, required).await?;
            Ok::<_, SendError>(connection)
        });
        let mut connection = within(COMMANDS_TIMEOUT, session).await??;

        if !is_still_leader.await {
            return Err(SendError::unavailable("the replica could not confirm its leadership"));
        }
        let sent = within(MESSAGE_TIMEOUT, connection.message(&email.formatted())).await?;
        sent.map_err(|error| classify("message", &error, SendError::Refused))?;

        // The server has accepted the message, whatever happens now.
        drop(tokio::time::timeout(QUIT_TIMEOUT, connection.quit()).await);
        Ok(())
    }

    /// Whether the server accepts a connection. Its greeting may take much longer.
    pub(super) async fn reaches(&self, url: &Url) -> bool {
        let Ok(addresses) = self.dns.resolve(host(url)).await else { return false };
        outbound::connect(&addresses, port(url)).await.is_ok()
    }

    /// Opens a session, which has TLS with a valid certificate unless the server is on loopback.
    ///
    /// 1. With `smtps`, the connection starts with TLS. There is no exception for loopback.
    /// 2. With `smtp`, STARTTLS upgrades the connection. A server on loopback need not offer it.
    /// 3. If the handshake after STARTTLS fails on loopback, a second connection is made without
    ///    TLS, but only if there is no password to protect.
    /// 4. With `smtp+insecure`, there is no TLS, and so there must be no password.
    async fn connect(
        &self,
        url: &Url,
        credentials: &Credentials,
    ) -> Result<AsyncSmtpConnection, SendError> {
        let is_without_tls = url.scheme() == SMTP_WITHOUT_TLS;
        if is_without_tls && !credentials.username.is_empty() {
            return Err(SendError::unavailable("a password is not sent without TLS"));
        }

        let starts_with_tls = url.scheme() == "smtps";
        let addresses = self.dns.resolve(host(url)).await.map_err(|it| not_connected(&it))?;
        let open = async || {
            within(CONNECT_TIMEOUT, outbound::connect(&addresses, port(url)))
                .await?
                .map_err(|error| not_connected(&error))
        };
        let tcp = open().await?;
        let name = client_name(&tcp)?;
        if is_without_tls {
            return greet(Box::new(tcp), &name).await;
        }
        let is_loopback = has_loopback_peer(&tcp);

        let (tcp, substitute_greeting) = if starts_with_tls {
            (tcp, "")
        } else {
            // `lettre` does not return its stream, so it gets a second handle of the socket.
            let (tcp, copy) = duplicate(tcp).map_err(|it| not_connected(&it))?;
            let mut plain = greet(Box::new(copy), &name).await?;
            if !plain.can_starttls() {
                let error =
                    "the server does not offer STARTTLS: use a port with TLS, or smtp+insecure://";
                return if is_loopback { Ok(plain) } else { Err(SendError::unavailable(error)) };
            }
            plain.command(Starttls).await.map_err(|it| unavailable_at("STARTTLS", &it))?;
            // `lettre` waits for a greeting again, but a server sends none after STARTTLS.
            (tcp, "220 ready\r\n")
        };

        let server = ServerName::try_from(host(url).to_owned()).map_err(SendError::unavailable)?;
        let stream = TlsConnector::from(Arc::clone(&self.tls)).connect(server, tcp).await;
        let may_omit_tls = is_loopback && credentials.username.is_empty() && !starts_with_tls;
        if stream.is_err() && may_omit_tls {
            // The host may have several addresses, so the new connection is checked too.
            let tcp = open().await?;
            if has_loopback_peer(&tcp) {
                return greet(Box::new(tcp), &name).await;
            }
        }

        let stream = stream.map_err(|it| not_connected(&it))?;
        greet(Box::new(Encrypted { greeting: substitute_greeting.as_bytes(), stream }), &name).await
    }
}

async fn within<T>(limit: Duration, step: impl Future<Output = T>) -> Result<T, SendError> {
    tokio::time::timeout(limit, step).await.map_err(|_| SendError::unavailable(HttpError::Timeout))
}

/// The client introduces itself with its IP address.
fn client_name(tcp: &TcpStream) -> Result<ClientId, SendError> {
    let address = tcp.local_addr().map_err(|error| not_connected(&error))?;
    Ok(match address {
        SocketAddr::V4(address) => ClientId::Ipv4(*address.ip()),
        SocketAddr::V6(address) => ClientId::Ipv6(*address.ip()),
    })
}

fn has_loopback_peer(tcp: &TcpStream) -> bool {
    tcp.peer_addr().is_ok_and(|peer| peer.ip().to_canonical().is_loopback())
}

fn duplicate(tcp: TcpStream) -> io::Result<(TcpStream, TcpStream)> {
    let tcp = tcp.into_std()?;
    Ok((TcpStream::from_std(tcp.try_clone()?)?, TcpStream::from_std(tcp)?))
}

/// Reads the server's greeting, and sends EHLO.
async fn greet(
    stream: Box<dyn AsyncTokioStream>,
    name: &ClientId,
) -> Result<AsyncSmtpConnection, SendError> {
    let connection = AsyncSmtpConnection::connect_with_transport(stream, name).await;
    connection.map_err(|it| unavailable_at("greeting", &it))
}

async fn log_in(
    connection: &mut AsyncSmtpConnection,
    credentials: &Credentials,
) -> Result<(), SendError> {
    let Credentials { username, password, .. } = credentials;
    if username.is_empty() {
        return Ok(());
    }

    let login = Login::new(username.clone(), password.clone());
    let result = connection.auth(&[Mechanism::Plain, Mechanism::Login], &login).await;
    result.map(drop).map_err(|error| match error.status() {
        // The text of the reply may repeat the password.
        Some(code) => SendError::unavailable(format!("SMTP login failed with status {code}")),
        None if error.is_client() => {
            SendError::unavailable("SMTP login failed: the server supports neither PLAIN nor LOGIN")
        }
        None => SendError::unavailable("SMTP login failed: the server sent no valid reply"),
    })
}

/// Names the sender and the recipients. After that, the server waits for the content.
async fn send_envelope(
    connection: &mut AsyncSmtpConnection,
    email: &lettre::Message,
    required: Recipients,
) -> Result<(), SendError> {
    let envelope = email.envelope();
    let mail = Mail::new(envelope.from().cloned(), Vec::new());
    connection.command(mail).await.map_err(|it| unavailable_at("sender", &it))?;
    send_recipients(connection, envelope.to(), required).await?;
    connection.command(Data).await.map(drop).map_err(|it| unavailable_at("message", &it))
}

/// Names each recipient, and fails unless the server accepts the `required` ones.
async fn send_recipients(
    connection: &mut AsyncSmtpConnection,
    recipients: &[Address],
    required: Recipients,
) -> Result<(), SendError> {
    let mut refusals = Vec::new();
    for address in recipients {
        let Err(error) = connection.command(Rcpt::new(address.clone(), Vec::new())).await else {
            continue;
        };
        let is_session_broken = error.status().is_none();
        if required == Recipients::All || is_session_broken {
            return Err(recipient_error(address, &error));
        }
        refusals.push((address, error));
    }

    // If all are refused, a temporary refusal takes precedence, so that the message is retried.
    if refusals.len() == recipients.len()
        && let Some((address, error)) =
            refusals.iter().find(|(_, error)| !error.is_permanent()).or(refusals.first())
    {
        return Err(recipient_error(address, error));
    }

    for (address, error) in refusals {
        let status = error.status().map(u16::from);
        tracing::warn!(recipient = %address, status, "the mail server rejected the e-mail: check the recipient's mailbox and the receiver's settings");
    }
    Ok(())
}

fn recipient_error(address: &Address, error: &SmtpError) -> SendError {
    classify(&format!("recipient {address}"), error, SendError::Undeliverable)
}

fn not_connected(error: &io::Error) -> SendError {
    if let Some(rustls::Error::InvalidMessage(_)) = error.get_ref().and_then(|it| it.downcast_ref())
    {
        return SendError::unavailable(
            "the server does not start with TLS: use smtp:// for a port with STARTTLS",
        );
    }
    match certificate_error(error) {
        Some(reason) => SendError::unavailable(HttpError::UntrustedCertificate(reason)),
        None => SendError::unavailable(format!("connection failed: {error}")),
    }
}

/// The error for a step that does not depend on the message. It makes all messages wait.
fn unavailable_at(step: &str, error: &SmtpError) -> SendError {
    SendError::unavailable(format!("SMTP {step}: {error}"))
}

/// A 5xx reply becomes the `permanent` error. Any other failure makes all messages wait.
fn classify(step: &str, error: &SmtpError, permanent: fn(String) -> SendError) -> SendError {
    if error.is_permanent() {
        permanent(format!("SMTP {step}: {error}"))
    } else {
        unavailable_at(step, error)
    }
}

/// A TLS stream for `lettre`, which always waits for a greeting. After STARTTLS, the server sends none.
#[derive(Debug)]
struct Encrypted {
    /// A substitute greeting, which `lettre` reads before the first byte of the stream.
    greeting: &'static [u8],
    stream: TlsStream<TcpStream>,
}

impl AsyncTokioStream for Encrypted {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.stream.get_ref().0.peer_addr()
    }
}

impl AsyncRead for Encrypted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.greeting.is_empty() {
            Pin::new(&mut self.stream).poll_read(context, buffer)
        } else {
            Pin::new(&mut self.greeting).poll_read(context, buffer)
        }
    }
}

impl AsyncWrite for Encrypted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use muster_base::net::client_tls::TrustedRoots;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// Refuses `gone@`, delays `full@`, and repeats a login in its refusal.
    async fn serve(listener: TcpListener) -> io::Result<()> {
        let (read, mut write) = listener.accept().await?.0.into_split();
        write.write_all(b"220 ready\r\n").await?;
        let (mut lines, mut is_data) = (BufReader::new(read).lines(), false);
        while let Some(line) = lines.next_line().await? {
            let reply = match line.as_str() {
                "." => "250 queued",
                _ if is_data => continue,
                "DATA" => "354 go on",
                _ if line.starts_with("EHLO") => "250-mail\r\n250 AUTH PLAIN",
                _ if line.starts_with("AUTH") => "535 hush is wrong",
                _ if line.contains("gone@") => "550 unknown",
                _ if line.contains("full@") => "452 later",
                _ => "250 ok",
            };
            is_data = line == "DATA";
            write.write_all(format!("{reply}\r\n").as_bytes()).await?;
        }
        Ok(())
    }

    async fn send(username: &str, to: &[&str], required: Recipients) -> Result<(), SendError> {
        send_with("smtp", username, to, required).await
    }

    async fn send_with(
        scheme: &str,
        username: &str,
        to: &[&str],
        required: Recipients,
    ) -> Result<(), SendError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{scheme}://{}", listener.local_addr().unwrap()).parse().unwrap();
        tokio::spawn(serve(listener));
        let mailbox = |name: &str| format!("{name}@corp.example").parse().unwrap();
        let email = lettre::Message::builder().from(mailbox("muster"));
        let email = to.iter().fold(email, |email, to| email.to(mailbox(to)));
        let credentials = Credentials { username: username.to_owned(), ..Credentials::default() };
        let tls = ClientTlsOptions::with_roots(&TrustedRoots::from_pem(b"").unwrap());
        let client = SmtpClient::new(&tls).unwrap();
        client
            .send(&url, &credentials, &email.body("a".to_owned()).unwrap(), required, async {
                to != ["outdated"]
            })
            .await
    }

    #[tokio::test]
    async fn a_relay_without_tls_gets_no_password() {
        assert_eq!(send_with(SMTP_WITHOUT_TLS, "", &["ops"], Recipients::All).await, Ok(()));
        let error = send_with(SMTP_WITHOUT_TLS, "user", &["ops"], Recipients::All).await;
        assert_eq!(error, Err(SendError::unavailable("a password is not sent without TLS")));
    }

    #[tokio::test]
    async fn replies_have_different_consequences() {
        use Recipients::{All, Any};
        assert_eq!(send("", &["ops"], All).await, Ok(()));
        assert_eq!(send("", &["gone", "ops"], Any).await, Ok(()));
        assert!(matches!(send("", &["gone", "ops"], All).await, Err(SendError::Undeliverable(_))));
        assert!(matches!(send("", &["gone"], Any).await, Err(SendError::Undeliverable(_))));
        assert!(matches!(send("", &["full"], Any).await, Err(SendError::Unavailable(_, None))));
        assert_eq!(send("", &["ops", "full"], Any).await, Ok(()));
        for (to, required) in [(["ops", "full"], All), (["full", "gone"], Any)] {
            assert!(matches!(send("", &to, required).await, Err(SendError::Unavailable(_, None))));
        }
        assert!(send("", &["outdated"], Any).await.unwrap_err().text().contains("leadership"));
        let error = send_with("smtps", "", &["ops"], Any).await.unwrap_err();
        assert!(error.text().contains("use smtp://"), "{error:?}");
        let refused = SendError::unavailable("SMTP login failed with status 535");
        assert_eq!(send("user", &["ops"], Any).await, Err(refused));
    }
}
