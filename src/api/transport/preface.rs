//! Client connections with a timeout for the HTTP/2 preface.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;

use crate::net::connection_limits::Connection;

/// The client preface: 24 bytes and the header of a SETTINGS frame (RFC 9113, 3.4).
const PREFACE_BYTES: usize = 24 + 9;

const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);

/// A client connection. Reads fail if the preface is incomplete at the timeout or when the server
/// stops.
pub(crate) struct ClientConnection<IO> {
    io: IO,
    /// Counts the connection until it is closed.
    _connection: Connection,
    /// `None` after the preface was received.
    preface: Option<Preface>,
}

struct Preface {
    missing: usize,
    expired: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl<IO> ClientConnection<IO> {
    pub(crate) fn new(
        io: IO,
        connection: Connection,
        stop: CancellationToken,
    ) -> ClientConnection<IO> {
        ClientConnection::with_timeout(io, connection, stop, PREFACE_TIMEOUT)
    }

    fn with_timeout(
        io: IO,
        connection: Connection,
        stop: CancellationToken,
        limit: Duration,
    ) -> ClientConnection<IO> {
        let expired = async move {
            // Completes at the timeout or at `stop`.
            drop(tokio::time::timeout(limit, stop.cancelled()).await);
        };
        let preface = Preface { missing: PREFACE_BYTES, expired: Box::pin(expired) };
        ClientConnection { io, _connection: connection, preface: Some(preface) }
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for ClientConnection<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.io).poll_read(context, buffer);
        let Some(preface) = &mut self.preface else { return read };
        if read.is_pending() {
            ready!(preface.expired.as_mut().poll(context));
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        preface.missing = preface.missing.saturating_sub(buffer.filled().len() - before);
        if preface.missing == 0 {
            self.preface = None;
        }
        read
    }
}

impl<IO: AsyncWrite + Unpin> AsyncWrite for ClientConnection<IO> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

    use super::*;
    use crate::net::connection_limits::Connections;

    fn client(
        limit: Duration,
        stop: &CancellationToken,
    ) -> (ClientConnection<DuplexStream>, DuplexStream) {
        let (near, far) = tokio::io::duplex(100);
        let connections = Connections::new("test", 9, Arc::new(|_| None));
        let connection = connections.accept(None).unwrap();
        (ClientConnection::with_timeout(near, connection, stop.clone(), limit), far)
    }

    #[tokio::test]
    async fn an_incomplete_preface_times_out() {
        let stop = CancellationToken::new();
        let limit = Duration::from_millis(20);
        let mut bytes = [0; 100];
        let (mut half, mut far) = client(limit, &stop);
        far.write_all(b"PRI * HTTP").await.unwrap();
        assert_eq!(half.read(&mut bytes).await.unwrap(), 10);
        let refused = half.read(&mut bytes).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::TimedOut);

        let (mut whole, mut far) = client(limit, &stop);
        far.write_all(&[0; PREFACE_BYTES]).await.unwrap();
        assert_eq!(whole.read(&mut bytes).await.unwrap(), PREFACE_BYTES);
        let idle = tokio::time::timeout(limit * 3, whole.read(&mut bytes)).await;
        assert!(idle.is_err(), "the connection stays open");
    }

    #[tokio::test]
    async fn a_stop_closes_connections_without_a_preface() {
        let stop = CancellationToken::new();
        let (mut silent, _far) = client(Duration::from_hours(1), &stop);
        stop.cancel();
        silent.read(&mut [0; 100]).await.unwrap_err();
    }
}
