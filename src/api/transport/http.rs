//! Serves HTTP/1.1 or HTTP/2 on a client connection.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use muster_actors::context::local_api::{Handler, ResponseFuture};
use muster_base::net::coalescing;
use muster_base::net::connection_limits::Connection;
use muster_base::secrets::entropy;
use muster_system::saturating_cast;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::transport::server::TcpConnectInfo;

use super::preface::ClientConnection;
use super::requests::Requests;
use crate::middleware::metadata_size;

/// Concurrent requests per connection.
const STREAMS_MAX: u32 = 1024;

/// Interval and timeout of HTTP/2 pings.
const PING_INTERVAL: Duration = Duration::from_secs(20);

/// The first line and the headers of an HTTP/1.1 request.
const HEAD_BYTES_MAX: usize = 128 << 10;

/// Until the next request of an HTTP/1.1 connection. Load balancers usually close idle connections
/// after 60 s, and must do so first: otherwise they may send a request on a closing connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

/// How long input is discarded after the last response. Closing a socket with unread input resets
/// the connection, and the client may lose the response that has rejected its request.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// The versions of HTTP that a listener accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Versions {
    /// For pages.
    Http1,
    /// For gRPC.
    Http2,
    Both,
}

/// What the connections of a listener share.
pub(super) struct HttpServer {
    pub(super) handler: Handler,
    pub(super) versions: Versions,
    pub(super) age: Duration,
    pub(super) stop: CancellationToken,
}

impl HttpServer {
    /// Serves one connection. When the server stops, the requests in progress are finished.
    pub(super) async fn serve<IO>(&self, io: IO, info: TcpConnectInfo, counted: Connection)
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send,
    {
        let mut io = ClientConnection::new(io, counted, self.stop.clone());
        let is_http2 = match self.versions {
            Versions::Http1 => io.starts_with_http2().await.map(|_| false),
            Versions::Http2 => Ok(true),
            Versions::Both => io.starts_with_http2().await,
        };
        let served = match is_http2 {
            Ok(true) => self.serve_http2(&mut io, &info).await,
            Ok(false) => {
                let served = self.serve_http1(&mut io, &info).await;
                Box::pin(self.linger(&mut io)).await;
                served
            }
            Err(error) => Err(error),
        };
        if let Err(error) = served {
            tracing::debug!(%error, "client connection failed");
        }
    }

    fn call(&self, mut request: Request<Incoming>, info: &TcpConnectInfo) -> ResponseFuture {
        request.extensions_mut().insert(info.clone());
        (self.handler)(request.map(Body::new))
    }

    // Not `async`, like the next: the compiler could not prove that the future is `Send`.
    fn serve_http2<'a>(
        &'a self,
        io: &'a mut (impl AsyncRead + AsyncWrite + Unpin + Send),
        info: &'a TcpConnectInfo,
    ) -> impl Future<Output = io::Result<()>> + Send {
        let (io, writes) = coalescing::coalesce(io);
        let requests = Requests::default();
        let connection = http2::Builder::new(requests.clone())
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_INTERVAL)
            .max_concurrent_streams(STREAMS_MAX)
            // Above it, the connection is closed. After a short pause of the replica, all requests
            // of a proxy may have timed out, and its connection has the streams of other clients.
            .max_pending_accept_reset_streams(saturating_cast::<usize>(STREAMS_MAX))
            .max_header_list_size(metadata_size::RECEIVED_BYTES_MAX)
            // Only caches of pages need it.
            .auto_date_header(self.versions != Versions::Http2)
            .serve_connection(TokioIo::new(io), service_fn(move |it| self.call(it, info)));
        let end = timeout(random_age(self.age, entropy::seed()), self.stop.cancelled());
        let served = until(connection, end, http2::Connection::graceful_shutdown);
        writes.drive(requests.drive(served)).map(Result::flatten)
    }

    fn serve_http1<'a>(
        &'a self,
        io: &'a mut (impl AsyncRead + AsyncWrite + Unpin + Send),
        info: &'a TcpConnectInfo,
    ) -> impl Future<Output = io::Result<()>> + Send {
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT)
            .max_buf_size(HEAD_BYTES_MAX)
            // A connection counts until its request has ended, even if the client has left.
            .half_close(true)
            .serve_connection(TokioIo::new(io), service_fn(move |it| self.call(it, info)));
        until(connection, self.stop.cancelled(), http1::Connection::graceful_shutdown)
    }

    async fn linger(&self, io: &mut (impl AsyncRead + Unpin)) {
        let mut sink = tokio::io::sink();
        let discarded = timeout(LINGER_TIMEOUT, tokio::io::copy(io, &mut sink));
        drop(self.stop.run_until_cancelled(discarded).await);
    }
}

/// Runs a connection, which takes no new requests after `end`. Both are boxed, because every
/// `async fn` that they pass has room for two copies.
fn until<'a, C>(
    connection: C,
    end: impl Future + Send + 'a,
    shut_down: fn(Pin<&mut C>),
) -> BoxFuture<'a, io::Result<()>>
where
    C: Future<Output = hyper::Result<()>> + Send + 'a,
{
    let mut connection = Box::pin(connection);
    let mut end = Some(Box::pin(end));
    Box::pin(poll_fn(move |context| {
        if end.take_if(|end| end.as_mut().poll(context).is_ready()).is_some() {
            shut_down(connection.as_mut());
        }
        connection.as_mut().poll(context).map_err(io::Error::other)
    }))
}

/// 90 % to 110 % of `age`, so that clients that connected together do not all reconnect together.
fn random_age(age: Duration, random: u64) -> Duration {
    age * (900 + u32::try_from(random % 201).unwrap_or_default()) / 1000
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
