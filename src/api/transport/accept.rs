//! Accepts client connections, performs the TLS handshake and serves HTTP/2.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::transport::server::{Connected as _, TcpConnectInfo};
use tower::Service;

use super::coalescing;
use super::preface::ClientConnection;
use super::tls::ApiTls;
use crate::api::middleware::metadata_size;
use crate::net::connection_limits::{Connection, Connections, LogThrottle};
use crate::secrets::entropy;

/// Concurrent requests per connection.
const STREAMS_MAX: u32 = 1024;

/// Concurrent TLS handshakes. Further connections wait in the listen backlog.
const HANDSHAKES_MAX: usize = 16_384;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Delay after a failed accept, usually caused by a lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Idle time before the first TCP keepalive probe.
const KEEPALIVE_IDLE: Duration = Duration::from_mins(1);

/// Interval and timeout of HTTP/2 pings.
const PING_INTERVAL: Duration = Duration::from_secs(20);

/// Accepts connections for one service.
pub struct Listener {
    pub tcp: TcpListener,
    /// Limits the number of open connections.
    pub connections: Connections,
    /// `None`: plaintext.
    pub tls: Option<ApiTls>,
    /// Clients must reconnect after about this time.
    pub connection_age: Duration,
}

impl Listener {
    /// Serves connections until `stop` is cancelled and the requests in progress have finished.
    pub(crate) async fn serve<S>(self, service: S, stop: CancellationToken)
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
        S: Clone + Send + 'static,
        S::Future: Send,
    {
        let open = TaskTracker::new();
        let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
        let mut warnings = LogThrottle::default();
        while let Some((stream, connection)) = self.next_connection(&mut warnings, &stop).await {
            let age = random_age(self.connection_age, entropy::seed());
            let info = stream.connect_info();
            let (service, stop) = (service.clone(), stop.clone());
            let Some(tls) = &self.tls else {
                let io = ClientConnection::new(stream, connection, stop.clone());
                open.spawn(serve_http2(io, info, age, service, stop));
                continue;
            };
            let Ok(permit) = Arc::clone(&handshakes).acquire_owned().await else { break };
            let handshake = tls.acceptor().accept(stream);
            // In a task, so that slow handshakes do not delay other connections.
            open.spawn(async move {
                let completed = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await;
                drop(permit);
                let result = match completed {
                    Ok(Ok(_)) => "ok",
                    Ok(Err(_)) => "failed",
                    Err(_) => "late",
                };
                let labels = [("listener", "api"), ("result", result)];
                metrics::counter!("muster_tls_handshakes_total", &labels).increment(1);
                if let Ok(Ok(stream)) = completed {
                    let io = ClientConnection::new(stream, connection, stop.clone());
                    serve_http2(io, info, age, service, stop).await;
                }
            });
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

/// Serves one connection. After `age`, or when the server stops, the client gets a GOAWAY frame, and
/// the requests in progress are finished.
async fn serve_http2<IO, S>(
    io: IO,
    info: TcpConnectInfo,
    age: Duration,
    service: S,
    stop: CancellationToken,
) where
    IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send,
{
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(info.clone());
        metadata_size::call_within_limit(&service, request.map(Body::new))
    });
    let (io, writes) = coalescing::coalesce(io);
    let connection = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_INTERVAL)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(metadata_size::RECEIVED_BYTES_MAX)
        .serve_connection(TokioIo::new(io), service);
    let mut connection = pin!(connection);
    let served = writes.drive(async {
        tokio::select! {
            served = connection.as_mut() => served,
            _ = tokio::time::timeout(age, stop.cancelled()) => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        }
    });
    if let Err(error) = served.await.and_then(|served| served.map_err(io::Error::other)) {
        tracing::debug!(%error, "client connection failed");
    }
}

/// 90 % to 110 % of `age`, so that clients that connected together do not all reconnect together.
fn random_age(age: Duration, random: u64) -> Duration {
    age * (900 + u32::try_from(random % 201).unwrap_or_default()) / 1000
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_ages_are_spread_around_the_configured_one() {
        let age = Duration::from_mins(10);
        assert_eq!(random_age(age, 0), Duration::from_mins(9));
        assert_eq!(random_age(age, 100), age);
        assert_eq!(random_age(age, 200), Duration::from_mins(11));
    }
}
