//! Client connections with a timeout for their *preface*. In HTTP/2, this is the client preface. In
//! HTTP/1.1, it is the first request without its body.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use muster_base::net::connection_limits::Connection;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;

/// The client preface: 24 bytes and the header of a SETTINGS frame (RFC 9113, 3.4).
const PREFACE_BYTES: usize = 24 + 9;

/// No request of HTTP/1.1 starts like this.
const HTTP2_START: &[u8] = b"PRI ";

/// The rest of a longer request has the timeout of an idle connection.
const READ_AHEAD_BYTES_MAX: usize = 8 << 10;

const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);

/// A client connection. Reads fail if the preface is incomplete at the timeout or when the server
/// stops.
pub(crate) struct ClientConnection<IO> {
    io: IO,
    /// Counts the connection until it is closed.
    _connection: Connection,
    /// `None` after the preface was received.
    preface: Option<Preface>,
    /// What [`ClientConnection::starts_with_http2`] has read.
    unread: Bytes,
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
        ClientConnection {
            io,
            _connection: connection,
            preface: Some(preface),
            unread: Bytes::new(),
        }
    }
}

impl<IO: AsyncRead + Unpin> ClientConnection<IO> {
    /// Waits for the preface of either version. The next reads return it again.
    pub(crate) async fn starts_with_http2(&mut self) -> io::Result<bool> {
        let mut start = Vec::new();
        while let Some(preface) = &mut self.preface {
            let bytes = tokio::select! {
                biased;
                read = self.io.read_buf(&mut start) => read?,
                () = &mut preface.expired => return Err(io::ErrorKind::TimedOut.into()),
            };
            if bytes == 0 || is_complete(&start) {
                self.preface = None;
            }
        }
        self.unread = start.into();
        Ok(self.unread.starts_with(HTTP2_START))
    }
}

/// Also true for what is not HTTP, such as TLS, so that it is rejected at once.
fn is_complete(start: &[u8]) -> bool {
    if start.starts_with(HTTP2_START) {
        return start.len() >= PREFACE_BYTES;
    }
    let has_empty_line =
        start.windows(2).any(|it| it == b"\n\n") || start.windows(3).any(|it| it == b"\n\r\n");
    has_empty_line
        || start.len() >= READ_AHEAD_BYTES_MAX
        || !start.first().is_some_and(u8::is_ascii_alphabetic)
}

impl<IO: AsyncRead + Unpin> AsyncRead for ClientConnection<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.unread.is_empty() {
            let bytes = self.unread.len().min(buffer.remaining());
            buffer.put_slice(&self.unread.split_to(bytes));
            return Poll::Ready(Ok(()));
        }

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

    use muster_base::net::connection_limits::Connections;
    use tokio::io::{AsyncWriteExt as _, DuplexStream};

    use super::*;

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
    async fn the_version_is_detected_without_losing_input() {
        let stop = CancellationToken::new();
        for (sent, is_http2) in [
            ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0", Some(true)),
            ("POST / HTTP/1.1\r\nhost: a\r\n\r\nbody", Some(false)),
            ("GET / HTTP/1.0\n\n", Some(false)),
            ("\x16\x03\x01", Some(false)),
            ("PRI * HTTP/2.0\r\n\r\n", None),
            ("GET / HTTP/1.1\r\nhost: a name that is longer than the preface\r\n", None),
        ] {
            let (mut near, mut far) = client(Duration::from_millis(20), &stop);
            far.write_all(sent.as_bytes()).await.unwrap();
            assert_eq!(near.starts_with_http2().await.ok(), is_http2, "{sent}");
            if is_http2.is_some() {
                drop(far);
                let mut received = String::new();
                near.read_to_string(&mut received).await.unwrap();
                assert_eq!(received, sent);
            }
        }
    }

    #[tokio::test]
    async fn a_stop_closes_connections_without_a_preface() {
        let stop = CancellationToken::new();
        let (mut silent, _far) = client(Duration::from_hours(1), &stop);
        stop.cancel();
        silent.read(&mut [0; 100]).await.unwrap_err();
    }
}
