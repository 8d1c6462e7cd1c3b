//! Accepts connections of peers, authenticates them and reads their messages.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use metrics::Gauge;
use prost::Message;
use rustls::pki_types::CertificateDer;
use tokio::io::AsyncRead;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::codec::FramedRead;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::connection::{self, Channel, ConnectionError};
use super::frame::{Frame, FrameCodec, FrameKind};
use super::hello::{
    Hello, HelloRejection, InfoRequest, InfoResponse, PROTOCOL, PeerRecordInfo, ProcessInfo,
    Reason, Welcome,
};
use super::inbound::{self, ExcludedProcess, Exclusion, InboundConnections};
use super::liveness::{self, Arrivals, ObservedStream};
use super::peer_connections::PeerConnections;
use super::{Lane, MAX_PAYLOAD, progress, tls};
use crate::copies::{Caller, Phase, ProcessId, RejectionReason};
use crate::types::{GroupId, ReplicaId};

/// Maximum number of unauthenticated connections. A new one replaces the oldest, so that idle
/// connections cannot lock out a peer.
const UNAUTHENTICATED_MAX: usize = 64;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay after a failed accept, usually because no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const BIND_PAUSE: Duration = Duration::from_secs(1);
/// Minimum interval between two equal log messages.
const LOG_REPEAT_INTERVAL: Duration = Duration::from_mins(1);
/// A busy connection takes the lock of the known processes only this often.
const PRESENCE_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct PeerListener {
    pub(super) connections: Arc<PeerConnections>,
    pub(super) tasks: TaskTracker,
    pub(super) stop: CancellationToken,
    pub(super) unauthenticated: UnauthenticatedConnections,
    pub(super) inbound: Arc<InboundConnections>,
    pub(super) log_throttle: LogThrottle,
}

/// The last logged error and its time: repeated failures are logged once per interval.
#[derive(Default)]
pub(super) struct LogThrottle(Mutex<Option<(String, Instant)>>);

impl LogThrottle {
    fn should_log(&self, message: &str, now: Instant) -> bool {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_known =
            |(known, at): &(String, Instant)| known == message && now < *at + LOG_REPEAT_INTERVAL;
        if last.as_ref().is_some_and(is_known) {
            return false;
        }
        *last = Some((message.to_owned(), now));
        true
    }
}

/// Counts a connection in `muster_connections` until it is dropped.
struct OpenConnection(Gauge);

impl OpenConnection {
    fn new() -> OpenConnection {
        let open = metrics::gauge!("muster_connections", "listener" => "peer");
        open.increment(1.0);
        OpenConnection(open)
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}

/// Counts as a connection of its process until it is dropped.
struct InboundConnection {
    all: Arc<InboundConnections>,
    process: Caller,
    lane: Lane,
    replaced: CancellationToken,
}

impl Drop for InboundConnection {
    fn drop(&mut self) {
        self.all.note_closed(self.process);
    }
}

impl PeerListener {
    /// Accepts connections until `stop`. Without TLS any local process could pretend to be a peer,
    /// so a replica without peers does not listen.
    pub(super) async fn listen_with_peers(self: Arc<Self>, listener: TcpListener) {
        if self.connections.local.tls.is_some() || !self.connections.is_alone() {
            return self.run(listener).await;
        }
        let Ok(address) = listener.local_addr() else {
            return self.run(listener).await;
        };

        drop(listener);
        tokio::select! {
            () = self.stop.cancelled() => return,
            () = self.connections.has_peers() => {}
        }
        loop {
            match TcpListener::bind(address).await {
                Ok(listener) => return self.run(listener).await,
                Err(error) => {
                    tracing::error!(%address, %error, "cannot listen for peers, retrying");
                    tokio::select! {
                        () = self.stop.cancelled() => return,
                        () = tokio::time::sleep(BIND_PAUSE) => {}
                    }
                }
            }
        }
    }

    pub(super) async fn run(self: Arc<Self>, listener: TcpListener) {
        loop {
            let accepted = tokio::select! {
                () = self.stop.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, _)) => {
                    let listener = Arc::clone(&self);
                    let replaced = self.unauthenticated.add();
                    self.tasks.spawn(async move {
                        tokio::select! {
                            () = listener.stop.cancelled() => {}
                            () = listener.serve(stream, replaced) => {}
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a peer connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn serve(&self, stream: TcpStream, replaced: CancellationToken) {
        let _open = OpenConnection::new();
        let address = stream.peer_addr().map_or_else(|_| String::new(), |a| a.to_string());
        let arrivals = Arc::<Arrivals>::default();
        let stream = ObservedStream { stream, arrivals: Arc::clone(&arrivals) };
        let limit = self.connections.local.handshake_timeout(HANDSHAKE_TIMEOUT);
        let handshake = tokio::select! {
            () = replaced.cancelled() => Err(ConnectionError::TimedOut),
            handshake = tokio::time::timeout(limit, self.handshake(stream)) => {
                handshake.unwrap_or(Err(ConnectionError::TimedOut))
            }
        };
        self.unauthenticated.remove(&replaced);

        let end = match handshake {
            Ok(Some((caller, channel))) => {
                let end = self.use_connection(&caller, channel, &arrivals).await;
                tracing::debug!(
                    peer = %caller.process.replica,
                    lane = caller.lane.label(),
                    reason = %end,
                    "peer connection closed"
                );
                end
            }
            // Peers call at every start, before the start check has ended.
            Ok(None) | Err(ConnectionError::Rejected(Reason::NotBootstrapped)) => return,
            // That is how balancers check the health of a port.
            Err(_) if !arrivals.has_any() => return,
            // A status request is abandoned once another one has succeeded. A dialler logs its own failure.
            Err(error) if error.is_interruption() => {
                tracing::debug!(address, %error, "connection to the peer port ended early");
                return;
            }
            Err(error) => {
                if self.log_throttle.should_log(&error.to_string(), Instant::now()) {
                    tracing::warn!(address, %error, "connection to the peer port failed");
                }
                error
            }
        };

        if let ConnectionError::Rejected(reason) = end {
            metrics::counter!("muster_peer_refusals_total", "side" => "listener", "reason" => reason.label())
                .increment(1);
        } else if end.is_protocol_error() {
            metrics::counter!("muster_peer_bad_frames_total").increment(1);
        }
    }

    /// Performs the handshake; `None` after an information request.
    async fn handshake(
        &self,
        stream: ObservedStream,
    ) -> Result<Option<(InboundConnection, Channel)>, ConnectionError> {
        let source = stream.stream.peer_addr().ok().map(|address| address.ip());
        let (mut channel, certificate) =
            connection::accept_observed(stream, self.connections.local.tls.as_ref()).await?;

        let first = connection::receive(&mut channel).await?;
        let authorized = match first.kind {
            FrameKind::InfoRequest => {
                let request = InfoRequest::decode(first.payload)?;
                let mut response = self.info_response(&request, source);
                if let Some(peer) = self.requesting_peer(&request, certificate.as_ref()) {
                    self.connections.note_dialled_address(peer, &request);
                    if let Some(id) = request.relay_to {
                        response.relayed_report =
                            self.connections.relay_status(ReplicaId(id)).await;
                    }
                }
                connection::send(&mut channel, FrameKind::InfoResponse, &response).await?;
                return Ok(None);
            }
            FrameKind::Hello => match Hello::decode(first.payload) {
                Ok(hello) => self.authorize(&hello, certificate.as_ref(), source).await,
                Err(_) => Err(Reason::BadHello),
            },
            FrameKind::Welcome
            | FrameKind::Rejection
            | FrameKind::Message
            | FrameKind::CompressedMessage
            | FrameKind::InfoResponse => {
                return Err(ConnectionError::UnexpectedFrame);
            }
        };

        match authorized {
            Ok(caller) => {
                let welcome = Welcome {
                    protocol: *PROTOCOL.end(),
                    replica: self.connections.local.me.0,
                    incarnation: self.connections.local.incarnation,
                };
                connection::send(&mut channel, FrameKind::Welcome, &welcome).await?;
                Ok(Some((caller, channel)))
            }
            Err(reason) => {
                let rejection = HelloRejection { reason: reason as i32 };
                connection::send(&mut channel, FrameKind::Rejection, &rejection).await?;
                Err(ConnectionError::Rejected(reason))
            }
        }
    }

    /// `None` unless the request provably comes from another member of this group.
    fn requesting_peer(
        &self,
        request: &InfoRequest,
        certificate: Option<&CertificateDer<'_>>,
    ) -> Option<ReplicaId> {
        let local = &self.connections.local;
        let process = request.process.as_ref()?;
        let id = ReplicaId(process.replica);
        let is_peer = process.group == local.group.0.to_be_bytes()
            && id != local.me
            && self.connections.is_member(id);
        (is_peer && self.proves_name(certificate, &self.connections.name_of(id))).then_some(id)
    }

    /// Without TLS, every name is believed.
    fn proves_name(&self, certificate: Option<&CertificateDer<'_>>, name: &str) -> bool {
        self.connections.local.tls.is_none()
            || certificate.is_some_and(|der| tls::has_name(der, name))
    }

    fn info_response(&self, request: &InfoRequest, source: Option<IpAddr>) -> InfoResponse {
        let local = &self.connections.local;
        let mut response = InfoResponse {
            name: local.name.clone(),
            group: local.group.0.to_be_bytes().to_vec(),
            report: if request.report { local.events.report() } else { Bytes::new() },
            is_member: request.member.map(|id| self.connections.is_member(ReplicaId(id))),
            ..InfoResponse::default()
        };

        if let Some(requester) = &request.process
            && requester.group == response.group
        {
            self.note_requester(requester, source);
            let mut peer_records = self.inbound.peer_records();
            peer_records.retain(|peer_record| self.connections.is_member(peer_record.replica));
            response.process = Some(self.connections.process_info());
            response.peer_records = peer_records.into_iter().map(PeerRecordInfo::from).collect();
            response.requester_addresses =
                self.connections.addresses_of(ReplicaId(requester.replica));
            response.successor_addresses = self
                .connections
                .successor_addresses(ReplicaId(requester.replica), &request.requester);
        }
        response
    }

    fn note_requester(&self, requester: &ProcessInfo, source: Option<IpAddr>) {
        let exclusion = match requester.phase() {
            Phase::Starting | Phase::Running => return,
            Phase::Copy => Exclusion::Copy,
            Phase::OldData => Exclusion::OldData,
        };
        let address = inbound::address_of(source, &requester.listener);
        let replica = ReplicaId(requester.replica);
        self.inbound.note_excluded(ExcludedProcess { replica, address, exclusion });
    }

    async fn authorize(
        &self,
        hello: &Hello,
        certificate: Option<&CertificateDer<'_>>,
        source: Option<IpAddr>,
    ) -> Result<InboundConnection, Reason> {
        if hello.protocol_min > *PROTOCOL.end() || hello.protocol_max < *PROTOCOL.start() {
            return Err(Reason::Version);
        }
        if hello.group != self.connections.local.group.0.to_be_bytes() {
            let is_sender_group = |group: &GroupId| hello.group == group.0.to_be_bytes();
            let is_replaced = self.connections.local.replaced_groups.iter().any(is_sender_group);
            return Err(if is_replaced { Reason::OldEpoch } else { Reason::OtherGroup });
        }
        if hello.expects != self.connections.local.me.0 {
            return Err(Reason::WrongReplica);
        }
        if self.connections.phase() != Phase::Running {
            return Err(Reason::NotBootstrapped);
        }

        let id = ReplicaId(hello.replica);
        let name = self.connections.expected_name(hello)?;
        if !self.proves_name(certificate, &name) {
            return Err(Reason::Certificate);
        }
        let lane = Lane::from_number(hello.lane).ok_or(Reason::BadHello)?;
        if !self.connections.is_member(id) && !self.connections.is_confirmed(hello).await {
            return Err(Reason::NotAMember);
        }

        let connection = self.register(hello, lane, source)?;
        self.connections.hello_accepted(hello, source);
        Ok(connection)
    }

    fn register(
        &self,
        hello: &Hello,
        lane: Lane,
        source: Option<IpAddr>,
    ) -> Result<InboundConnection, Reason> {
        let process = Caller {
            replica: ReplicaId(hello.replica),
            process: ProcessId(hello.process),
            incarnation: hello.incarnation,
            log_end: hello.log_end(),
        };
        let (reason, exclusion) = match self.inbound.register(process, lane) {
            Ok(replaced) => {
                let all = Arc::clone(&self.inbound);
                return Ok(InboundConnection { all, process, lane, replaced });
            }
            Err(RejectionReason::OldData) => (Reason::OldData, Exclusion::OldData),
            Err(RejectionReason::OtherProcess) => (Reason::OtherProcess, Exclusion::Copy),
        };

        let address = inbound::address_of(source, &hello.listener);
        self.inbound.note_excluded(ExcludedProcess {
            replica: process.replica,
            address,
            exclusion,
        });
        Err(reason)
    }

    /// Reads the messages of a peer and acknowledges them, until the connection breaks or is replaced.
    async fn use_connection(
        &self,
        caller: &InboundConnection,
        channel: Channel,
        arrivals: &Arrivals,
    ) -> ConnectionError {
        let parts = channel.into_parts();
        let (from_peer, to_peer) = tokio::io::split(parts.io);
        let mut frames = FramedRead::new(from_peer, FrameCodec::new(MAX_PAYLOAD));
        *frames.read_buffer_mut() = parts.read_buf;

        tokio::select! {
            () = caller.replaced.cancelled() => ConnectionError::Closed,
            end = self.read(caller, frames) => end,
            never = liveness::write_acknowledgements(to_peer, arrivals) => never,
        }
    }

    async fn read(
        &self,
        caller: &InboundConnection,
        mut channel: FramedRead<impl AsyncRead + Unpin, FrameCodec>,
    ) -> ConnectionError {
        let events = &self.connections.local.events;
        let process = caller.process;
        let mut noted = Instant::now();
        loop {
            // Pass on all available messages before `received_all`.
            let received = if let Some(received) = connection::receive(&mut channel).now_or_never()
            {
                received
            } else {
                events.received_all();
                connection::receive(&mut channel).await
            };
            let payload = match received.and_then(message_of) {
                Ok(payload) => payload,
                Err(error) => {
                    events.received_all();
                    return error;
                }
            };

            if noted.elapsed() >= PRESENCE_INTERVAL {
                noted = Instant::now();
                self.inbound.note_message(process);
            }
            match progress::decode(&payload) {
                Some(stored) => {
                    self.inbound.note_stored(process, stored);
                    events.peer_stored(stored);
                }
                None => events.received(process.replica, caller.lane, payload),
            }
        }
    }
}

fn message_of(frame: Frame) -> Result<Bytes, ConnectionError> {
    match frame.kind {
        FrameKind::Message => Ok(frame.payload),
        FrameKind::CompressedMessage => Ok(super::compression::decompress(&frame.payload)?),
        _ => Err(ConnectionError::UnexpectedFrame),
    }
}

/// The unauthenticated connections, oldest first.
#[derive(Default)]
pub(super) struct UnauthenticatedConnections {
    waiting: Mutex<VecDeque<CancellationToken>>,
}

impl UnauthenticatedConnections {
    /// Adds a connection; cancels the oldest one if there are too many.
    fn add(&self) -> CancellationToken {
        let token = CancellationToken::new();
        let mut waiting = lock(&self.waiting);
        waiting.push_back(token.clone());
        if waiting.len() > UNAUTHENTICATED_MAX
            && let Some(oldest) = waiting.pop_front()
        {
            oldest.cancel();
        }
        token
    }

    fn remove(&self, token: &CancellationToken) {
        // The queue has no keys: the cancelled state marks the connection to remove.
        token.cancel();
        lock(&self.waiting).retain(|waiting| !waiting.is_cancelled());
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
