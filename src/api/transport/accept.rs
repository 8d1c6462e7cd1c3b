//! Accepts client connections.

use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_actors::context::local_api::Handler;
use muster_base::net::connection_limits::{Connection, Connections, LogThrottle};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::server::Connected as _;

use super::handshakes::{Accepted, Handshakes};
use super::http::{HttpServer, Versions};
use super::tls::ApiTls;

/// Delay after a failed accept, usually caused by a lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Idle time before the first TCP keepalive probe.
const KEEPALIVE_IDLE: Duration = Duration::from_mins(1);

/// A port for gRPC, for pages, or for both.
pub struct Listener {
    /// The label `listener` of the metric of handshakes.
    pub name: &'static str,
    pub tcp: TcpListener,
    /// Limits the number of open connections.
    pub connections: Connections,
    /// `None`: plaintext.
    pub tls: Option<ApiTls>,
    /// With `tls`, responds to clients that do not use it. `None`: their handshake fails.
    pub without_tls: Option<Handler>,
    pub versions: Versions,
    /// Clients of HTTP/2 must reconnect after about this time.
    pub connection_age: Duration,
}

/// What the connections of a listener with TLS share.
struct TlsServer {
    handshakes: Handshakes,
    encrypted: Arc<HttpServer>,
    plaintext: Option<HttpServer>,
}

impl Listener {
    /// Serves connections until `stop` is cancelled and the requests in progress have finished.
    pub async fn serve(self, handler: Handler, stop: CancellationToken) {
        let versions = self.versions;
        let age = self.connection_age;
        let http = |handler| HttpServer { handler, versions, age, stop: stop.clone() };
        let server = Arc::new(http(handler));
        let tls = self.tls.as_ref().map(|tls| {
            let allows_plaintext = self.without_tls.is_some();
            Arc::new(TlsServer {
                handshakes: Handshakes::new(
                    self.name,
                    tls.server_config(versions),
                    allows_plaintext,
                ),
                encrypted: Arc::clone(&server),
                plaintext: self.without_tls.clone().map(http),
            })
        });

        let open = TaskTracker::new();
        let mut warnings = LogThrottle::default();
        while let Some((stream, connection)) = self.next_connection(&mut warnings, &stop).await {
            if let Some(tls) = &tls {
                // The handshake runs in the task, so that a slow one does not delay other connections.
                open.spawn(Arc::clone(tls).serve(stream, connection));
            } else {
                let server = Arc::clone(&server);
                let info = stream.connect_info();
                open.spawn(async move { server.serve(stream, info, connection).await });
            }
        }

        drop(self);
        open.close();
        open.wait().await;
    }

    /// The next connection, or none after `stop`. Closes connections above the limit.
    async fn next_connection(
        &self,
        warnings: &mut LogThrottle,
        stop: &CancellationToken,
    ) -> Option<(TcpStream, Connection)> {
        loop {
            match stop.run_until_cancelled(self.tcp.accept()).await? {
                Ok((stream, peer)) => {
                    if let Some(connection) = self.connections.accept(Some(peer.ip())) {
                        set_tcp_options(&stream);
                        return Some((stream, connection));
                    }
                }
                Err(error) => {
                    if warnings.is_due(Instant::now()) {
                        tracing::warn!(%error, "cannot accept connections, retrying");
                    }
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }
}

impl TlsServer {
    async fn serve(self: Arc<Self>, stream: TcpStream, connection: Connection) {
        let info = stream.connect_info();
        let handshake = Box::pin(self.handshakes.accept(stream));
        let accepted = self.encrypted.stop.run_until_cancelled(handshake).await.flatten();
        match (accepted, &self.plaintext) {
            (Some(Accepted::Encrypted(io)), _) => self.encrypted.serve(io, info, connection).await,
            (Some(Accepted::Plaintext(io)), Some(server)) => {
                server.serve(io, info, connection).await;
            }
            (None, _) | (_, None) => (),
        }
    }
}

/// Disables Nagle's algorithm and enables keepalive, which detects dead clients.
fn set_tcp_options(stream: &TcpStream) {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE);
    let prepared =
        stream.set_nodelay(true).and_then(|()| SockRef::from(stream).set_tcp_keepalive(&keepalive));
    if let Err(error) = prepared {
        tracing::debug!(%error, "cannot set TCP options (nodelay, keepalive)");
    }
}
