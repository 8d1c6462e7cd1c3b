//! The send queue of one connection.
//!
//! The sending thread itself writes as much as the socket accepts, which saves a thread switch. The
//! dialler task writes the rest.

use std::collections::VecDeque;
use std::io::{Error, ErrorKind, Result};
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, Bytes, BytesMut};
use metrics::Counter;
use tokio::io::{AsyncWrite, WriteHalf};
use tokio::sync::Notify;

use super::compression;
use super::connection::ByteStream;
use super::frame::{self, FrameKind};

/// Maximum number and size of queued messages; further ones are rejected.
pub const QUEUED_MESSAGES_MAX: usize = 4096;
pub const QUEUED_BYTES_MAX: usize = 16 << 20;
const BATCH_BYTES: usize = 256 << 10;
/// A larger write buffer is freed after use.
const KEPT_BUFFER_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum PushError {
    Closed,
    Full,
}

/// A bounded queue that accepts messages only while connected: messages for a previous connection
/// are obsolete on the next one.
#[derive(Default)]
pub(super) struct SendQueue {
    messages: Mutex<QueuedMessages>,
    /// Notifies the dialler that it has to write.
    blocked: Notify,
    writer: Mutex<Option<ConnectionWriter>>,
    route: Mutex<Option<Route>>,
}

/// Where the messages of a queue go.
pub(super) struct Route {
    /// The peer is in another region.
    is_remote: bool,
    uncompressed: Counter,
    sent: Counter,
}

impl Route {
    pub(super) fn new(peer: &str, region: &str, is_remote: bool) -> Route {
        let labels = [("peer", peer.to_owned()), ("peer_region", region.to_owned())];
        let uncompressed = metrics::counter!("muster_peer_uncompressed_bytes_total", &labels);
        let sent = metrics::counter!("muster_peer_traffic_bytes_total", &labels);
        Route { is_remote, uncompressed, sent }
    }
}

#[derive(Default)]
struct QueuedMessages {
    open: bool,
    payloads: VecDeque<Bytes>,
    bytes: usize,
}

/// The connection and its unwritten bytes.
pub(super) struct ConnectionWriter {
    link: WriteHalf<Box<dyn ByteStream>>,
    batch: BytesMut,
    /// The socket accepted no more data. Only the dialler writes then, as only its task is woken
    /// up.
    is_blocked: bool,
    sent: Counter,
}

impl ConnectionWriter {
    pub(super) fn new(link: WriteHalf<Box<dyn ByteStream>>, sent: Counter) -> ConnectionWriter {
        ConnectionWriter { link, batch: BytesMut::new(), is_blocked: false, sent }
    }

    pub(super) fn into_stream(self) -> WriteHalf<Box<dyn ByteStream>> {
        self.link
    }

    fn poll_write(&mut self, queue: &SendQueue, context: &mut Context<'_>) -> Poll<Result<()>> {
        loop {
            if self.batch.is_empty() {
                if self.batch.capacity() > KEPT_BUFFER_BYTES_MAX {
                    self.batch = BytesMut::new();
                }
                queue.drain(&mut self.batch);
            }
            if self.batch.is_empty() {
                return Pin::new(&mut self.link).poll_flush(context);
            }
            let written = ready!(Pin::new(&mut self.link).poll_write(context, &self.batch))?;
            if written == 0 {
                return Poll::Ready(Err(Error::from(ErrorKind::WriteZero)));
            }
            self.batch.advance(written);
            self.sent.increment(written as u64);
        }
    }
}

impl SendQueue {
    pub(super) fn open(&self, writer: ConnectionWriter) {
        *self.writer() = Some(writer);
        self.lock().open = true;
    }

    pub(super) fn is_open(&self) -> bool {
        self.lock().open
    }

    pub(super) fn set_route(&self, route: Route) {
        *self.route.lock().unwrap_or_else(PoisonError::into_inner) = Some(route);
    }

    /// Discards the queued messages and rejects further ones; returns the connection.
    pub(super) fn close(&self) -> Option<ConnectionWriter> {
        *self.lock() = QueuedMessages::default();
        self.writer().take()
    }

    pub(super) fn push(&self, payload: Bytes) -> std::result::Result<(), PushError> {
        let mut messages = self.lock();
        if !messages.open {
            return Err(PushError::Closed);
        }
        if messages.payloads.len() >= QUEUED_MESSAGES_MAX
            || messages.bytes + payload.len() > QUEUED_BYTES_MAX
        {
            return Err(PushError::Full);
        }
        messages.bytes += payload.len();
        messages.payloads.push_back(payload);
        Ok(())
    }

    /// Writes queued messages until the socket accepts no more. If another thread is writing, that
    /// thread also writes the new messages.
    pub(super) fn flush(&self) {
        while !self.lock().payloads.is_empty() {
            let Ok(mut writer) = self.writer.try_lock() else { return };
            let Some(writer) = writer.as_mut().filter(|writer| !writer.is_blocked) else { return };
            let mut context = Context::from_waker(Waker::noop());
            if !matches!(writer.poll_write(self, &mut context), Poll::Ready(Ok(()))) {
                writer.is_blocked = true;
                self.blocked.notify_one();
                return;
            }
        }
    }

    pub(super) async fn blocked(&self) {
        while !self.is_blocked() {
            // Messages that were queued while `is_blocked` held the lock are not written yet.
            self.flush();
            self.blocked.notified().await;
        }
    }

    fn is_blocked(&self) -> bool {
        self.writer().as_ref().is_some_and(|writer| writer.is_blocked)
    }

    pub(super) async fn write_blocked(&self) -> Result<()> {
        std::future::poll_fn(|context| {
            let mut writer = self.writer();
            let Some(writer) = writer.as_mut() else { return Poll::Ready(Ok(())) };
            let written = ready!(writer.poll_write(self, context));
            writer.is_blocked = false;
            Poll::Ready(written)
        })
        .await?;
        // Messages that were queued after the last check were not written.
        self.flush();
        Ok(())
    }

    /// Encodes queued messages into `batch` until it is large enough for one write.
    fn drain(&self, batch: &mut BytesMut) {
        let route = self.route.lock().unwrap_or_else(PoisonError::into_inner);
        let compresses = route.as_ref().is_some_and(|route| route.is_remote);
        while batch.len() < BATCH_BYTES {
            // The lock is taken per message, so that senders do not wait for copies and checksums.
            let payload = {
                let mut messages = self.lock();
                let Some(payload) = messages.payloads.pop_front() else { return };
                messages.bytes -= payload.len();
                payload
            };

            let compressed = if compresses { compression::compress(&payload) } else { None };
            let (kind, content) = match &compressed {
                Some(compressed) => (FrameKind::CompressedMessage, compressed.as_slice()),
                None => (FrameKind::Message, payload.as_ref()),
            };
            frame::append(kind, content, batch);
            if let Some(route) = &*route {
                route.uncompressed.increment((payload.len() + frame::OVERHEAD) as u64);
                route.sent.increment((content.len() + frame::OVERHEAD) as u64);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, QueuedMessages> {
        self.messages.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn writer(&self) -> MutexGuard<'_, Option<ConnectionWriter>> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    fn writer(capacity: usize) -> (ConnectionWriter, Box<dyn ByteStream>) {
        let (near, far) = tokio::io::duplex(capacity);
        let near: Box<dyn ByteStream> = Box::new(near);
        (ConnectionWriter::new(tokio::io::split(near).1, Counter::noop()), Box::new(far))
    }

    #[tokio::test]
    async fn messages_are_compressed_for_other_regions() {
        for is_remote in [false, true] {
            let queue = SendQueue::default();
            queue.open(writer(100).0);
            queue.set_route(Route::new("b", "us", is_remote));
            queue.push(Bytes::from(vec![0; 1000])).unwrap();
            let mut batch = BytesMut::new();
            queue.drain(&mut batch);
            assert_eq!(batch.len() < 100, is_remote);
        }
    }

    #[tokio::test]
    async fn a_closed_queue_discards_its_messages() {
        let queue = SendQueue::default();
        assert_eq!(queue.push(Bytes::from_static(b"a")), Err(PushError::Closed));
        queue.open(writer(100).0);
        queue.push(Bytes::from_static(b"b")).unwrap();
        queue.close();
        queue.open(writer(100).0);
        let mut batch = BytesMut::new();
        queue.drain(&mut batch);
        assert!(batch.is_empty());
    }

    #[tokio::test]
    async fn pitfall17_a_full_queue_rejects_messages_until_it_is_drained() {
        let queue = SendQueue::default();
        queue.open(writer(100).0);
        let large = Bytes::from(vec![0; QUEUED_BYTES_MAX / 2]);
        queue.push(large.clone()).unwrap();
        queue.push(large.clone()).unwrap();
        assert_eq!(queue.push(large.clone()), Err(PushError::Full));
        queue.drain(&mut BytesMut::new());
        queue.push(large).unwrap();

        let queue = SendQueue::default();
        queue.open(writer(100).0);
        for _ in 0..QUEUED_MESSAGES_MAX {
            queue.push(Bytes::new()).unwrap();
        }
        assert_eq!(queue.push(Bytes::new()), Err(PushError::Full));
    }

    #[tokio::test]
    async fn a_message_queued_while_the_writer_is_locked_is_written() {
        let queue = SendQueue::default();
        let (line, mut far) = writer(100);
        queue.open(line);
        {
            let _looking = queue.writer();
            queue.push(Bytes::from_static(b"vote")).unwrap();
            queue.flush();
        }
        // No further flush follows.
        let mut read = BytesMut::new();
        tokio::select! {
            biased;
            () = queue.blocked() => panic!("the connection is not blocked"),
            read = far.read_buf(&mut read) => assert!(read.unwrap() > 0),
        }
    }

    #[tokio::test]
    async fn messages_are_written_in_order_by_sender_and_dialler() {
        let queue = SendQueue::default();
        let (line, mut far) = writer(20);
        queue.open(line);
        let mut expected = BytesMut::new();
        let mut read = BytesMut::new();
        for number in 0..30_u8 {
            let payload = Bytes::from(vec![number; 3]);
            frame::append(FrameKind::Message, &payload, &mut expected);
            queue.push(payload).unwrap();
            queue.flush();
            if number == 0 {
                // No other task has run yet.
                far.read_buf(&mut read).await.unwrap();
                assert_eq!(read, expected);
            }
        }
        let dialler = async {
            while queue.is_blocked() {
                queue.blocked().await;
                queue.write_blocked().await.unwrap();
            }
        };
        let reader = async {
            while read.len() < expected.len() {
                far.read_buf(&mut read).await.unwrap();
            }
        };
        tokio::join!(dialler, reader);
        assert_eq!(read, expected);
    }
}
