//! Coalesces responses that become ready together into one write. The HTTP/2 library flushes after
//! each response that is as large as a license, so each response of a batched log entry would need
//! its own system call, and a read at the client.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A full buffer is written before it accepts more, so a client that does not read needs no more
/// memory than this.
const BUFFER_BYTES_MAX: usize = 32 * 1024;

/// A connection that collects its writes and ignores flushes. [`WriteDriver::drive`] writes them.
#[derive(Debug)]
pub struct CoalescedWrites<IO>(SharedConnection<IO>);

#[derive(Debug)]
pub struct WriteDriver<IO>(SharedConnection<IO>);

/// Only one task uses it, so the lock never waits.
type SharedConnection<IO> = Arc<Mutex<BufferedConnection<IO>>>;

#[derive(Debug)]
struct BufferedConnection<IO> {
    io: IO,
    buffer: BytesMut,
    /// What the buffer held after the last write. The next buffer starts with this size,
    /// because growing would copy its content several times.
    last_bytes: usize,
    needs_flush: bool,
    /// Whether the other tasks have run since the first write after a flush.
    has_yielded: bool,
    /// Whether the protocol waits until the buffer is written.
    is_writer_waiting: bool,
}

pub fn coalesce<IO>(io: IO) -> (CoalescedWrites<IO>, WriteDriver<IO>) {
    let connection = BufferedConnection {
        io,
        buffer: BytesMut::new(),
        last_bytes: 0,
        needs_flush: false,
        has_yielded: false,
        is_writer_waiting: false,
    };
    let shared = Arc::new(Mutex::new(connection));
    (CoalescedWrites(Arc::clone(&shared)), WriteDriver(shared))
}

fn lock<IO>(shared: &SharedConnection<IO>) -> MutexGuard<'_, BufferedConnection<IO>> {
    shared.lock()
}

impl<IO: AsyncWrite + Unpin> WriteDriver<IO> {
    /// Runs `protocol`, which uses the connection and must shut it down at its end. Whenever it
    /// waits, its output is written. Fails if a write fails.
    pub async fn drive<T>(self, protocol: impl Future<Output = T>) -> io::Result<T> {
        let mut protocol = std::pin::pin!(protocol);
        poll_fn(|context| {
            if let Poll::Ready(output) = protocol.as_mut().poll(context) {
                return Poll::Ready(Ok(output));
            }
            ready!(lock(&self.0).poll_yield_and_flush(context))?;
            Poll::Pending
        })
        .await
    }
}

impl<IO: AsyncWrite + Unpin> BufferedConnection<IO> {
    fn poll_yield_and_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.needs_flush {
            return Poll::Ready(Ok(()));
        }
        if !std::mem::replace(&mut self.has_yielded, true) {
            // Scheduled after all tasks that are ready to run, which may add their responses.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        ready!(self.poll_flush(context))?;
        // The socket does not wake a protocol that waits for this flush, because it has succeeded.
        if std::mem::take(&mut self.is_writer_waiting) {
            context.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_flush_for_writer(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = self.poll_flush(context);
        self.is_writer_waiting = flushed.is_pending();
        flushed
    }

    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.buffer.is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(context, &self.buffer))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.buffer.advance(written),
            }
        }
        ready!(Pin::new(&mut self.io).poll_flush(context))?;
        // Most connections are idle most of the time.
        self.buffer = BytesMut::new();
        self.needs_flush = false;
        self.has_yielded = false;
        Poll::Ready(Ok(()))
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for CoalescedWrites<IO> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut lock(&self.0).io).poll_read(context, buffer)
    }
}

impl<IO: AsyncWrite + Unpin> AsyncWrite for CoalescedWrites<IO> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut connection = lock(&self.0);
        if connection.buffer.len() >= BUFFER_BYTES_MAX {
            ready!(connection.poll_flush_for_writer(context))?;
        }
        let bytes = bytes.get(..BUFFER_BYTES_MAX - connection.buffer.len()).unwrap_or(bytes);
        if !connection.needs_flush {
            connection.buffer = BytesMut::with_capacity(connection.last_bytes);
        }
        connection.buffer.extend_from_slice(bytes);
        connection.last_bytes = connection.buffer.len();
        connection.needs_flush = true;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut connection = lock(&self.0);
        ready!(connection.poll_flush_for_writer(context))?;
        Pin::new(&mut connection.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Records the size of each write.
    #[derive(Default)]
    struct Writes(Arc<Mutex<Vec<usize>>>);

    impl AsyncWrite for Writes {
        fn poll_write(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.0.lock().push(bytes.len());
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn flushed_responses_are_written_together_when_the_protocol_waits() {
        let sizes = Arc::new(Mutex::new(Vec::new()));
        let (mut connection, driver) = coalesce(Writes(Arc::clone(&sizes)));
        let protocol = async {
            for _ in 0..10 {
                connection.write_all(&[0; 2000]).await.unwrap();
                connection.flush().await.unwrap();
            }
            while sizes.lock().is_empty() {
                tokio::task::yield_now().await;
            }
            connection.write_all(b"last").await.unwrap();
            connection.shutdown().await.unwrap();
        };
        driver.drive(protocol).await.unwrap();
        assert_eq!(*sizes.lock(), [20_000, 4]);
    }

    #[tokio::test]
    async fn a_slow_client_gets_everything_and_the_buffer_is_limited() {
        let (near, mut far) = tokio::io::duplex(1000);
        let (mut connection, driver) = coalesce(near);
        let sent: Vec<u8> = (0..=250).cycle().take(10 * BUFFER_BYTES_MAX + 1).collect();
        let protocol = async {
            for part in sent.chunks(7000) {
                connection.write_all(part).await.unwrap();
                assert!(lock(&connection.0).buffer.len() <= BUFFER_BYTES_MAX);
            }
            connection.shutdown().await.unwrap();
        };
        let mut received = Vec::new();
        let (driven, read) = tokio::join!(driver.drive(protocol), far.read_to_end(&mut received));
        assert_eq!((driven.unwrap(), read.unwrap()), ((), sent.len()));
        assert_eq!(received, sent);
    }

    #[tokio::test]
    async fn a_failed_write_ends_the_connection() {
        let (near, _) = tokio::io::duplex(1000);
        let (mut connection, driver) = coalesce(near);
        let protocol = async {
            connection.write_all(b"response").await.unwrap();
            std::future::pending::<()>().await;
        };
        assert_eq!(driver.drive(protocol).await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
