//! Performs the TLS handshakes of a listener, only as fast as the replica has time for them.
//!
//! The key exchange and the signature cost as much as many requests, and share their threads with
//! the connections of clients and peers. So each handshake waits for a *turn* to compute them, and
//! the next turn begins only after other tasks have run. When a whole fleet connects at once, the
//! backlog is in this queue instead of the runtime's, where it would delay everything.
//!
//! A turn never includes waiting for the client, so idle and slow clients cannot delay others. The
//! listener's limit of connections bounds the queue.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use muster_base::net::connection_limits::LogThrottle;
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::server::Acceptor;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

/// How long a client may take for its first message, and again for the rest of the handshake. The
/// wait for a turn does not count, because the client is not to blame for it.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest wait for a turn. pachd has given up on its heartbeat by then.
const TURN_TIMEOUT: Duration = Duration::from_mins(1);

/// A longer wait for a turn is logged as overload.
const OVERLOAD_WAIT: Duration = Duration::from_secs(1);

/// The first byte of a TLS connection (RFC 8446, 5.1).
const HANDSHAKE_RECORD: u8 = 22;

pub(super) struct Handshakes {
    listener: &'static str,
    config: Arc<ServerConfig>,
    allows_plaintext: bool,
    /// Hands out its permits in the order of arrival.
    turns: Semaphore,
    overload_warnings: Mutex<LogThrottle>,
}

pub(super) enum Accepted {
    /// The stream is boxed, because the task of a connection reserves space for several copies.
    Encrypted(Box<TlsStream<TcpStream>>),
    Plaintext(TcpStream),
}

impl Handshakes {
    pub(super) fn new(
        listener: &'static str,
        config: Arc<ServerConfig>,
        allows_plaintext: bool,
    ) -> Handshakes {
        // The other half of the threads stays free for established connections.
        let concurrent_turns = (Handle::current().metrics().num_workers() / 2).max(1);
        Handshakes {
            listener,
            config,
            allows_plaintext,
            turns: Semaphore::new(concurrent_turns),
            overload_warnings: Mutex::default(),
        }
    }

    /// Performs the handshake of a new connection, and counts its result.
    pub(super) async fn accept(&self, stream: TcpStream) -> Option<Accepted> {
        let accepted = self.perform(stream).await;
        let result = match &accepted {
            Ok(Accepted::Plaintext(_)) => return accepted.ok(),
            Ok(Accepted::Encrypted(_)) => "ok",
            Err(error) if error.kind() == io::ErrorKind::TimedOut => "late",
            Err(_) => "failed",
        };
        let labels = [("listener", self.listener), ("result", result)];
        metrics::counter!("muster_tls_handshakes_total", &labels).increment(1);
        accepted.ok()
    }

    async fn perform(&self, stream: TcpStream) -> io::Result<Accepted> {
        let deadline = Instant::now() + CLIENT_TIMEOUT;
        if self.allows_plaintext && !timeout_at(deadline, starts_with_tls(&stream)).await?? {
            return Ok(Accepted::Plaintext(stream));
        }
        let hello = LazyConfigAcceptor::new(Acceptor::default(), stream);
        let hello = timeout_at(deadline, hello).await??;

        let turn = self.wait_for_turn(&hello.io).await?;
        // This computes the key exchange and the signature.
        let handshake = hello.into_stream(Arc::clone(&self.config));
        // The runtime polls its sockets and runs other tasks before it returns here.
        tokio::task::yield_now().await;
        drop(turn);

        let encrypted = timeout(CLIENT_TIMEOUT, handshake).await??;
        Ok(Accepted::Encrypted(Box::new(encrypted)))
    }

    /// Fails if the client leaves. Otherwise a long queue would spend all its turns on clients that
    /// have given up, while their new connections wait at its end.
    async fn wait_for_turn(&self, stream: &TcpStream) -> io::Result<SemaphorePermit<'_>> {
        let started = Instant::now();
        let turn = async {
            tokio::select! {
                biased;
                () = closed(stream) => Err(io::ErrorKind::UnexpectedEof.into()),
                turn = self.turns.acquire() => turn.map_err(io::Error::other),
            }
        };
        let turn = timeout(TURN_TIMEOUT, turn).await;
        self.report_wait(started.elapsed());
        turn?
    }

    fn report_wait(&self, wait: Duration) {
        metrics::histogram!("muster_tls_handshake_wait_seconds", "listener" => self.listener)
            .record(wait);

        if wait > OVERLOAD_WAIT && self.overload_warnings.lock().is_due(Instant::now().into_std()) {
            tracing::warn!(
                listener = self.listener,
                ?wait,
                "new connections are delayed, because more clients connect than this replica can \
                 serve: if this lasts, give it more processor time"
            );
        }
    }
}

async fn starts_with_tls(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    Ok(first == [HANDSHAKE_RECORD])
}

/// Completes when the client closes the connection without having sent anything more.
async fn closed(stream: &TcpStream) {
    if stream.peek(&mut [0]).await.is_ok_and(|bytes| bytes > 0) {
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConfig, ClientConnection, RootCertStore};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio::task::JoinHandle;
    use tokio_rustls::TlsConnector;

    use super::*;
    use crate::{ApiTls, Versions};

    /// A server with one turn.
    struct Fixture {
        handshakes: Arc<Handshakes>,
        client: Arc<ClientConfig>,
    }

    impl Fixture {
        fn new() -> Fixture {
            let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
            let key = made.signing_key.serialize_pem();
            let tls = ApiTls::new(made.cert.pem().as_bytes(), key.as_bytes()).unwrap();
            let server = tls.server_config(Versions::Http2);

            let mut roots = RootCertStore::empty();
            roots.add(made.cert.der().clone()).unwrap();
            let client = ClientConfig::builder_with_provider(Arc::clone(server.crypto_provider()))
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_root_certificates(roots)
                .with_no_client_auth();
            let handshakes = Arc::new(Handshakes::new("api", server, false));
            Fixture { handshakes, client: Arc::new(client) }
        }

        /// The client's socket, and whether the server completes the handshake.
        async fn connect(&self) -> (TcpStream, JoinHandle<bool>) {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            let handshakes = Arc::clone(&self.handshakes);
            (client, tokio::spawn(async move { handshakes.accept(stream).await.is_some() }))
        }

        fn hello(&self) -> Vec<u8> {
            let name = "localhost".try_into().unwrap();
            let mut client = ClientConnection::new(Arc::clone(&self.client), name).unwrap();
            let mut hello = Vec::new();
            client.write_tls(&mut hello).unwrap();
            hello
        }

        fn handshake(&self, stream: TcpStream) -> tokio_rustls::Connect<TcpStream> {
            let connector = TlsConnector::from(Arc::clone(&self.client));
            connector.connect("localhost".try_into().unwrap(), stream)
        }
    }

    #[tokio::test]
    async fn idle_and_slow_clients_hold_no_turn() {
        let fixture = Fixture::new();
        let hello = fixture.hello();
        let mut stalled = Vec::new();
        for length in [0, 1, hello.len() - 1, hello.len()] {
            let (mut client, server) = fixture.connect().await;
            client.write_all(&hello[..length]).await.unwrap();
            if length == hello.len() {
                assert_eq!(client.read_u8().await.unwrap(), HANDSHAKE_RECORD);
            }
            stalled.push((client, server));
        }

        let (client, server) = fixture.connect().await;
        let _client = fixture.handshake(client).await.unwrap();
        assert!(server.await.unwrap());
        assert!(stalled.iter().all(|(_, server)| !server.is_finished()));
    }

    #[tokio::test]
    async fn a_client_that_gives_up_leaves_the_queue() {
        let fixture = Fixture::new();
        let _turn = fixture.handshakes.turns.acquire().await.unwrap();
        let (mut client, server) = fixture.connect().await;
        client.write_all(&fixture.hello()).await.unwrap();
        drop(client);
        assert!(!timeout(TURN_TIMEOUT / 2, server).await.unwrap().unwrap());
    }

    #[tokio::test]
    async fn a_handshake_waits_for_its_turn_beyond_the_timeout_of_a_slow_client() {
        let fixture = Fixture::new();
        let turn = fixture.handshakes.turns.acquire().await.unwrap();
        let (client, server) = fixture.connect().await;
        let client = tokio::spawn(fixture.handshake(client));

        // The timeout of a later connection shows that the time has passed.
        let (_idle_client, idle_server) = fixture.connect().await;
        assert!(!idle_server.await.unwrap());
        assert!(!server.is_finished());

        drop(turn);
        let _client = client.await.unwrap().unwrap();
        assert!(server.await.unwrap());
        let now = Instant::now().into_std();
        assert!(!fixture.handshakes.overload_warnings.lock().is_due(now), "no warning was logged");
    }
}
