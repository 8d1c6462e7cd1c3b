//! Proves that a connection still carries data, whatever lies between its ends.
//!
//! TCP cannot do that: a balancer that terminates it acknowledges data that never arrives. So the
//! dialler sends something every second (`progress.rs`), and the listener answers what it receives with one
//! byte a second.
//!
//! Silence alone does not tell a dead connection from a slow peer or link, for which a new connection
//! would only abort transfers and cause elections. So the dialler then *probes* the peer on further
//! connections, and gives up the silent one only if those work.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use muster_hooks::mutant;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::connection::ConnectionError;

const ACKNOWLEDGEMENT: u8 = 0x06;
const ACKNOWLEDGEMENT_INTERVAL: Duration = Duration::from_secs(1);
/// The probes start after this time without an acknowledgement.
pub const PROBE_AFTER: Duration = Duration::from_secs(3);
/// From the start of one probe to that of the next, unless the first takes longer.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// A peer that resumes after a pause may answer a probe just before it acknowledges the waiting data.
const CONFIRMATION_TIME: Duration = Duration::from_secs(1);

/// What the probes have found since the last acknowledgement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Probes {
    first_answer: Option<Duration>,
}

impl Probes {
    /// Records that the peer has answered a probe. Returns whether the silent connection is dead.
    pub fn note_answer(&mut self, now: Duration) -> bool {
        if mutant!(SilenceIgnored) {
            return false;
        }
        let first_answer = *self.first_answer.get_or_insert(now);
        now >= first_answer + CONFIRMATION_TIME
    }
}

/// Reads acknowledgements until the connection is closed or dead. `probe` succeeds if the peer answers on
/// a new connection. `note` gets the number of each acknowledgement, from 1.
pub(super) async fn read_acknowledgements<F>(
    mut from_peer: impl AsyncRead + Unpin,
    peer: &str,
    probe: impl Fn() -> F,
    note: impl Fn(u64),
) -> ConnectionError
where
    F: Future<Output = Result<(), ConnectionError>>,
{
    let mut count = 0;
    loop {
        tokio::select! {
            biased;
            read = read_byte(&mut from_peer) => match read {
                Ok(ACKNOWLEDGEMENT) => {
                    count += 1;
                    note(count);
                }
                Ok(_) => return ConnectionError::UnexpectedFrame,
                Err(error) => return error,
            },
            () = probe_until_dead(peer, &probe) => return ConnectionError::Silent,
        }
    }
}

async fn read_byte(from_peer: &mut (impl AsyncRead + Unpin)) -> Result<u8, ConnectionError> {
    let mut byte = [0];
    match from_peer.read(&mut byte).await {
        Ok(0) => Err(ConnectionError::Closed),
        Ok(_) => Ok(byte[0]),
        Err(error) => Err(ConnectionError::Frame(error.into())),
    }
}

async fn probe_until_dead<F>(peer: &str, probe: impl Fn() -> F)
where
    F: Future<Output = Result<(), ConnectionError>>,
{
    let started = Instant::now();
    sleep(PROBE_AFTER).await;

    let mut probes = Probes::default();
    let mut has_warned = false;
    loop {
        let pause = sleep(PROBE_INTERVAL);
        match probe().await {
            Ok(()) if probes.note_answer(started.elapsed()) => return,
            Err(error) if !has_warned => {
                tracing::warn!(peer, %error, "peer has stopped responding, also on new connections");
                has_warned = true;
            }
            Ok(()) | Err(_) => {}
        }
        pause.await;
    }
}

/// Acknowledges the arrivals on an accepted connection.
pub(super) async fn write_acknowledgements(
    mut to_peer: impl AsyncWrite + Unpin,
    arrivals: &Arrivals,
) -> ! {
    loop {
        arrivals.notification.notified().await;
        // The reader reports a broken connection, after the last messages of the peer.
        if to_peer.write_all(&[ACKNOWLEDGEMENT]).await.is_ok() {
            drop(to_peer.flush().await);
        }
        sleep(ACKNOWLEDGEMENT_INTERVAL).await;
    }
}

/// Signals that a socket has received bytes. On a saturated link, a whole frame can take minutes.
#[derive(Default)]
pub(super) struct Arrivals {
    notification: Notify,
    has_any: AtomicBool,
}

impl Arrivals {
    pub(super) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Relaxed)
    }
}

/// A socket that reports its [`Arrivals`].
pub(super) struct ObservedStream {
    pub(super) stream: TcpStream,
    pub(super) arrivals: Arc<Arrivals>,
}

impl AsyncRead for ObservedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        if buffer.filled().len() > before {
            self.arrivals.has_any.store(true, Ordering::Relaxed);
            self.arrivals.notification.notify_one();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ObservedStream {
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
