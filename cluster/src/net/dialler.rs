//! Maintains one outgoing connection: connects, sends a hello, writes queued messages, reconnects.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use tokio::io::{AsyncWriteExt, ReadHalf};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::connection::{self, ByteStream, Channel, ConnectionError};
use super::frame::FrameKind;
use super::hello::{PROTOCOL, Reason, Welcome};
use super::inquiry::PROBE_TIMEOUT;
use super::large_messages::LargeMessages;
use super::new_connections::NewConnections;
use super::peer_addresses::PeerAddresses;
use super::peer_connections::PeerConnections;
use super::send_queue::{ConnectionWriter, SendQueue};
use super::{Lane, liveness, progress};
use crate::types::GroupMember;
use muster_system::tcp::ResolvedAddress;

const RETRY_DELAY_MIN: Duration = Duration::from_millis(50);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);
/// Maximum number of different errors that are logged per connection loss.
const LOGGED_ERRORS_MAX: usize = 32;
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// The dial timeout doubles up to this while attempts time out: a connection takes three round
/// trips, and the peer may be far away.
const DIAL_TIMEOUT_MAX: Duration = Duration::from_secs(3);
/// A hello can arrive after a newer report of its sender, so one rejection proves nothing.
const OLD_DATA_PATIENCE: Duration = Duration::from_secs(1);
/// Far longer than a peer needs to notice that the previous process is gone.
const OTHER_PROCESS_PATIENCE: Duration = Duration::from_secs(10);

pub(super) struct Dialler {
    pub(super) connections: Arc<PeerConnections>,
    pub(super) peer: GroupMember,
    /// Its addresses, tried in turn.
    pub(super) addresses: Arc<PeerAddresses>,
    pub(super) lane: Lane,
    pub(super) queue: Arc<SendQueue>,
    /// Shared with the dialler of the other lane.
    pub(super) large_messages: Arc<LargeMessages>,
    pub(super) new_connections: Arc<NewConnections>,
    /// Notified when the peer connects: then the next attempt starts immediately.
    pub(super) wake: Arc<Notify>,
    pub(super) stop: CancellationToken,
}

impl Dialler {
    pub(super) async fn run(self) {
        if self.stop.run_until_cancelled(self.connections.is_running()).await.is_none() {
            return;
        }

        let mut pause = RETRY_DELAY_MIN;
        let mut logged = BTreeSet::new();
        let mut excluded_since = None;
        let least_timeout = self.connections.local.dial_timeout;
        let mut timeout = least_timeout;
        let sent = metrics::counter!("muster_peer_sent_bytes_total", "lane" => self.lane.label());

        for attempt in 0_usize.. {
            let address = self.addresses.for_attempt(attempt);
            let started = Instant::now();
            let opened = tokio::select! {
                () = self.stop.cancelled() => return,
                opened = self.open(&address, timeout) => opened,
            };
            let timeout_max = self.connections.local.handshake_timeout(DIAL_TIMEOUT_MAX);
            if matches!(opened, Ok(_) | Err(ConnectionError::TimedOut)) {
                timeout = (started.elapsed() * 2).min(timeout_max).max(least_timeout);
            }

            let end = match opened {
                Ok(channel) => {
                    pause = RETRY_DELAY_MIN;
                    logged.clear();
                    excluded_since = None;
                    let (from_peer, to_peer) = tokio::io::split(channel.into_inner());
                    let writer = ConnectionWriter::new(to_peer, sent.clone());
                    self.use_connection(from_peer, writer).await
                }
                Err(error) => Err(error),
            };
            // The path may have changed, and the probes have already taken time.
            if matches!(end, Err(ConnectionError::Silent)) {
                timeout = timeout.max(timeout_max);
            }
            match end {
                Err(error) if !self.stop.is_cancelled() => {
                    self.handle_error(&error, &address, &mut logged);
                    self.leave_if_excluded(&error, &mut excluded_since);
                }
                _ => return,
            }

            tokio::select! {
                () = self.stop.cancelled() => return,
                () = self.wake.notified() => pause = RETRY_DELAY_MIN,
                () = tokio::time::sleep(jittered(pause)) => pause = (pause * 2).min(RETRY_DELAY_MAX),
            }
        }
    }

    /// The timeout does not include the DNS lookup, which takes seconds if a DNS server is down.
    async fn open(&self, address: &str, timeout: Duration) -> Result<Channel, ConnectionError> {
        if address.is_empty() {
            return Err(ConnectionError::NoAddress);
        }
        let local = &self.connections.local;
        let target = local.resolver.resolve(address).await.map_err(ConnectionError::Lookup)?;
        let opened = tokio::time::timeout(timeout, self.handshake(&target)).await;
        opened.unwrap_or(Err(ConnectionError::TimedOut))
    }

    async fn handshake(&self, target: &ResolvedAddress<'_>) -> Result<Channel, ConnectionError> {
        let tls = self.connections.local.tls.as_ref();
        let mut channel = connection::dial(target, &self.peer.name, tls).await?;
        let hello = self.connections.hello(self.peer.id, self.lane);
        let welcome: Welcome =
            connection::request(&mut channel, FrameKind::Hello, &hello, FrameKind::Welcome).await?;
        if welcome.replica != self.peer.id.0 {
            return Err(ConnectionError::Rejected(Reason::WrongReplica));
        }
        if !PROTOCOL.contains(&welcome.protocol) {
            return Err(ConnectionError::Rejected(Reason::Version));
        }
        Ok(channel)
    }

    /// Sends the queued messages over a new connection until it breaks or the replica shuts down.
    async fn use_connection(
        &self,
        from_peer: ReadHalf<Box<dyn ByteStream>>,
        writer: ConnectionWriter,
    ) -> Result<(), ConnectionError> {
        self.connected(writer);
        let events = self.connections.local.events.as_ref();
        let end = tokio::select! {
            error = self.write_until_broken() => Err(ConnectionError::Frame(error.into())),
            error = self.read_until_broken(from_peer) => Err(error),
            () = self.flush_timeout() => Ok(()),
            never = progress::send_regularly(&self.queue, self.lane, events) => never,
        };
        self.disconnected();
        end
    }

    /// Writes the messages that senders could not write. When the replica shuts down and the queue is
    /// empty, it ends the stream, and the peer closes the connection.
    async fn write_until_broken(&self) -> std::io::Error {
        loop {
            tokio::select! {
                biased;
                () = self.queue.blocked() => {
                    if let Err(error) = self.queue.write_blocked().await {
                        return error;
                    }
                }
                () = self.stop.cancelled() => break,
            }
        }

        if let Some(writer) = self.queue.close()
            && let Err(error) = writer.into_stream().shutdown().await
        {
            return error;
        }
        // Closing the socket before the last acknowledgement would reset the connection, and discard the
        // messages that are still on their way.
        std::future::pending().await
    }

    /// The peer sends its messages on its own connection.
    async fn read_until_broken(&self, from_peer: ReadHalf<Box<dyn ByteStream>>) -> ConnectionError {
        let probe = || self.connections.probe(&self.peer, PROBE_TIMEOUT);
        let note = |number| {
            self.large_messages.note_acknowledgement(self.lane, number);
            self.new_connections.note_acknowledgement();
        };
        liveness::read_acknowledgements(from_peer, &self.peer.name, probe, note).await
    }

    /// Returns when the replica shuts down and the time for the last writes has passed.
    async fn flush_timeout(&self) {
        self.stop.cancelled().await;
        tokio::time::sleep(FLUSH_TIMEOUT).await;
    }

    fn connected(&self, writer: ConnectionWriter) {
        self.queue.open(writer);
        tracing::info!(peer = self.peer.name, lane = self.lane.label(), "connected to peer");
        if self.lane == Lane::Control {
            self.connections.local.events.up(self.peer.id);
        }
    }

    fn disconnected(&self) {
        drop(self.queue.close());
        if self.lane == Lane::Control {
            self.connections.local.events.down(self.peer.id);
        }
    }

    /// A process that reached nobody in its start check learns here that it must stay out. `since` has
    /// the reason and the time of the first of the peer's rejections.
    fn leave_if_excluded(&self, error: &ConnectionError, since: &mut Option<(Reason, Instant)>) {
        let ConnectionError::Rejected(reason @ (Reason::OldData | Reason::OtherProcess)) = *error
        else {
            return;
        };
        let patience =
            if reason == Reason::OldData { OLD_DATA_PATIENCE } else { OTHER_PROCESS_PATIENCE };

        match *since {
            Some((first_reason, at)) if first_reason == reason => {
                if at.elapsed() >= patience {
                    self.connections.local.events.excluded(&self.peer.name);
                }
            }
            _ => *since = Some((reason, Instant::now())),
        }
    }

    /// Logs each error once per connection loss, not at every attempt.
    fn handle_error(
        &self,
        error: &ConnectionError,
        address: &str,
        logged: &mut BTreeSet<(String, String)>,
    ) {
        if let ConnectionError::Rejected(reason) = error {
            metrics::counter!("muster_peer_refusals_total", "side" => "dialler", "reason" => reason.label())
                .increment(1);
        }
        if matches!(error, ConnectionError::Rejected(Reason::OldEpoch)) {
            self.connections.local.events.superseded(&self.peer);
        }
        if matches!(error, ConnectionError::Rejected(Reason::Removed)) {
            self.connections.local.events.removed_from_group(self.peer.id);
        }

        if matches!(error, ConnectionError::Rejected(Reason::NotBootstrapped)) {
            tracing::debug!(peer = self.peer.name, "peer is not bootstrapped yet");
            return;
        }
        if matches!(error, ConnectionError::NoAddress) {
            // The address follows from a log entry that is not applied yet.
            tracing::debug!(peer = self.peer.name, "address of the peer is unknown");
            return;
        }

        let message = error.to_string();
        if logged.len() < LOGGED_ERRORS_MAX && logged.insert((address.to_owned(), message.clone()))
        {
            tracing::warn!(
                peer = self.peer.name,
                address,
                lane = self.lane.label(),
                error = message,
                "cannot talk to peer, retrying"
            );
        }
    }
}

/// A random delay between half of `pause` and `pause`, so that peers do not synchronize.
fn jittered(pause: Duration) -> Duration {
    pause.mul_f64(rand::rng().random_range(0.5..=1.0))
}
