//! Hands e-mail to an SMTP server. The connection and its TLS are made here, as `lettre` can use
//! neither the blocked addresses nor the verification of certificates that HTTP has.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use lettre::transport::smtp::Error as SmtpError;
use lettre::transport::smtp::authentication::{Credentials as Login, Mechanism};
use lettre::transport::smtp::client::{AsyncSmtpConnection, AsyncTokioStream};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt, Starttls};
use lettre::transport::smtp::extension::ClientId;
use muster_base::net::client_tls::ClientTlsOptions;
use muster_base::net::http_client::HttpError;
use muster_base::net::outbound;
use muster_base::net::outbound::{DnsCache, certificate_error};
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
/// The limits of RFC 5321 for the greeting and commands, and for the reply to a message. A server that is
/// still checking the message would deliver each further attempt, too.
const COMMANDS_TIMEOUT: Duration = Duration::from_mins(5);
const MESSAGE_TIMEOUT: Duration = Duration::from_mins(10);
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The recipients that the server must accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recipients {
    All,
    /// Those that it refuses are skipped. From feature level 4, each has its own message instead.
    Any,
}

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct SmtpClient {
    tls: Arc<ClientConfig>,
    dns: DnsCache,
}

/// Whether it is `smtp://HOST[:PORT]` or `smtps://HOST[:PORT]`.
pub(super) fn is_server_url(url: &Url) -> bool {
    ["smtp", "smtps"].contains(&url.scheme())
        && ServerName::try_from(host(url)).is_ok()
        && ["", "/"].contains(&url.path())
        && url.query().is_none()
        && url.fragment().is_none()
}

fn host(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

fn port(url: &Url) -> u16 {
    url.port().unwrap_or(if url.scheme() == "smtps" { 465 } else { 587 })
}

impl SmtpClient {
    pub(super) fn new(tls: &ClientTlsOptions) -> Result<SmtpClient, String> {
        Ok(SmtpClient { tls: Arc::new(tls.client_config()?), dns: DnsCache::default() })
    }

    pub(super) async fn send(
        &self,
        url: &Url,
        credentials: &Credentials,
        email: &lettre::Message,
        required: Recipients,
        is_current: impl Future<Output = bool>,
    ) -> Result<(), SendError> {
        let session = Box::pin(async {
            let mut connection = self.connect(url, credentials.username.is_empty()).await?;
            log_in(&mut connection, credentials).await?;
            announce(&mut connection, email, required).await?;
            Ok::<_, SendError>(connection)
        });
        let mut connection = within(COMMANDS_TIMEOUT, session).await??;
        if !is_current.await {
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

    /// Only a server on loopback may lack TLS. Without a login, its certificate need not be valid either.
    async fn connect(
        &self,
        url: &Url,
        is_anonymous: bool,
    ) -> Result<AsyncSmtpConnection, SendError> {
        let starts_with_tls = url.scheme() == "smtps";
        let addresses = self.dns.resolve(host(url)).await.map_err(|it| not_connected(&it))?;
        let open = async || {
            within(CONNECT_TIMEOUT, outbound::connect(&addresses, port(url)))
                .await?
                .map_err(|error| not_connected(&error))
        };
        let tcp = open().await?;
        let own = tcp.local_addr().map_err(|it| not_connected(&it))?;
        let name = match own {
            SocketAddr::V4(own) => ClientId::Ipv4(*own.ip()),
            SocketAddr::V6(own) => ClientId::Ipv6(*own.ip()),
        };
        let is_loopback = has_loopback_peer(&tcp);
        let (tcp, greeting) = if starts_with_tls {
            (tcp, "")
        } else {
            // `lettre` does not return its stream.
            let (tcp, copy) = duplicate(tcp).map_err(|it| not_connected(&it))?;
            let mut plain = greet(Box::new(copy), &name).await?;
            if !plain.can_starttls() {
                let error = "the server does not offer STARTTLS: use a port with TLS";
                return if is_loopback { Ok(plain) } else { Err(SendError::unavailable(error)) };
            }
            plain.command(Starttls).await.map_err(|it| failed("STARTTLS", &it))?;
            (tcp, "220 ready\r\n")
        };

        let server = ServerName::try_from(host(url).to_owned()).map_err(SendError::unavailable)?;
        let stream = TlsConnector::from(Arc::clone(&self.tls)).connect(server, tcp).await;
        if stream.is_err() && is_loopback && is_anonymous && !starts_with_tls {
            let tcp = open().await?;
            if has_loopback_peer(&tcp) {
                return greet(Box::new(tcp), &name).await;
            }
        }

        let stream = stream.map_err(|it| not_connected(&it))?;
        greet(Box::new(Encrypted { greeting: greeting.as_bytes(), stream }), &name).await
    }
}

async fn within<T>(limit: Duration, step: impl Future<Output = T>) -> Result<T, SendError> {
    tokio::time::timeout(limit, step).await.map_err(|_| SendError::unavailable(HttpError::Timeout))
}

fn has_loopback_peer(tcp: &TcpStream) -> bool {
    tcp.peer_addr().is_ok_and(|peer| peer.ip().to_canonical().is_loopback())
}

fn duplicate(tcp: TcpStream) -> io::Result<(TcpStream, TcpStream)> {
    let tcp = tcp.into_std()?;
    Ok((TcpStream::from_std(tcp.try_clone()?)?, TcpStream::from_std(tcp)?))
}

async fn greet(
    stream: Box<dyn AsyncTokioStream>,
    name: &ClientId,
) -> Result<AsyncSmtpConnection, SendError> {
    let connection = AsyncSmtpConnection::connect_with_transport(stream, name).await;
    connection.map_err(|it| failed("greeting", &it))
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

/// Sends the envelope.
async fn announce(
    connection: &mut AsyncSmtpConnection,
    email: &lettre::Message,
    required: Recipients,
) -> Result<(), SendError> {
    let envelope = email.envelope();
    let mail = Mail::new(envelope.from().cloned(), Vec::new());
    connection.command(mail).await.map_err(|it| failed("sender", &it))?;
    let mut refused = Vec::new();
    for to in envelope.to() {
        let Err(error) = connection.command(Rcpt::new(to.clone(), Vec::new())).await else {
            continue;
        };
        if required == Recipients::All || error.status().is_none() {
            return Err(classify(&format!("recipient {to}"), &error, SendError::Undeliverable));
        }
        refused.push((to, error));
    }
    if refused.len() == envelope.to().len()
        && let Some((to, error)) = refused.iter().min_by_key(|(_, error)| error.is_permanent())
    {
        return Err(classify(&format!("recipient {to}"), error, SendError::Undeliverable));
    }
    for (to, error) in refused {
        let status = error.status().map(u16::from);
        tracing::warn!(recipient = %to, status, "e-mail refused: check the mailbox or the receiver");
    }
    connection.command(Data).await.map(drop).map_err(|it| failed("message", &it))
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

/// For a step that does not depend on the message, so that all messages must wait.
fn failed(step: &str, error: &SmtpError) -> SendError {
    SendError::unavailable(format!("SMTP {step}: {error}"))
}

fn classify(step: &str, error: &SmtpError, permanent: fn(String) -> SendError) -> SendError {
    if error.is_permanent() {
        permanent(format!("SMTP {step}: {error}"))
    } else {
        failed(step, error)
    }
}

/// A TLS stream for `lettre`, which always waits for a greeting. After STARTTLS, the server sends none.
#[derive(Debug)]
struct Encrypted {
    /// Read before the stream.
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
