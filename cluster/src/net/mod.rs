//! Communication between replicas: frames over TCP with mutual TLS.
//!
//! Each replica sends on the connections that it dialled and receives on those that it accepted, so
//! connections need no negotiation. Two replicas have two connections in each direction, one per
//! [`Lane`], so that a snapshot transfer does not delay votes. [`liveness`] finds connections that
//! are open, but dead.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use self::inbound::InboundConnections;
use self::listener::{LogThrottle, PeerListener, UnauthenticatedConnections};
use self::peer_connections::PeerConnections;
use self::send_queue::PushError;
use crate::copies::{LogExtent, Phase, ProcessId};
use crate::links::Contact;
use crate::types::{GroupId, GroupMember, ReplicaId};
use muster_system::tcp::CachingResolver;

mod address_checks;
mod compression;
mod confirmation;
pub(crate) mod connection;
mod dialler;
pub mod frame;
pub(crate) mod hello;
mod inbound;
mod inquiry;
mod large_messages;
mod listener;
pub mod liveness;
mod new_connections;
mod peer_addresses;
mod peer_connections;
mod progress;
mod remedies;
mod send_queue;
mod start_check;
#[cfg(test)]
mod tests;
mod tls;

pub use inbound::{ExcludedProcess, Exclusion};
pub use inquiry::{Newcomer, NoStatus};
pub use peer_connections::MemberList;
pub use send_queue::{QUEUED_BYTES_MAX, QUEUED_MESSAGES_MAX};
pub use tls::{PeerTls, PeerTlsError};

/// The maximum payload of a frame in bytes.
pub const MAX_PAYLOAD: usize = 8 << 20;

/// Timeouts grow with the round trip up to this one. A longer one was rather a pause of the peer.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Small, urgent messages: votes, heartbeats, acknowledgements, reads, forwarded proposals.
    Control,
    /// Large appends and snapshot chunks.
    Bulk,
}

impl Lane {
    fn number(self) -> u32 {
        match self {
            Lane::Control => 1,
            Lane::Bulk => 2,
        }
    }

    fn from_number(number: u32) -> Option<Lane> {
        [Lane::Control, Lane::Bulk].into_iter().find(|lane| lane.number() == number)
    }

    fn label(self) -> &'static str {
        match self {
            Lane::Control => "control",
            Lane::Bulk => "bulk",
        }
    }
}

/// Handles events of the peer connections. Called on their tasks, so it must not block.
pub trait PeerEvents: Send + Sync + 'static {
    /// A message from an authenticated peer; a call of `received_all` follows.
    fn received(&self, from: ReplicaId, lane: Lane, payload: Bytes);
    /// All messages that were available have been passed to `received`.
    fn received_all(&self) {}
    fn up(&self, peer: ReplicaId);
    /// The connection to `peer` is closed; queued messages may be lost.
    fn down(&self, peer: ReplicaId);
    /// `peer` reports that this replica was removed from the group.
    fn removed_from_group(&self, peer: ReplicaId);
    /// The status of this replica, for peers that request it; empty if not available.
    fn report(&self) -> Bytes {
        Bytes::new()
    }
    fn log_extent(&self) -> LogExtent {
        LogExtent::default()
    }
    /// The slowest current round trip to a peer.
    fn round_trip(&self) -> Duration {
        Duration::ZERO
    }
    /// A peer has reported this [`LogExtent::stored`].
    fn peer_stored(&self, _index: u64) {}
    /// According to `rejecting_peer`, this process is a copy or has old data.
    fn excluded(&self, _rejecting_peer: &str) {}
    /// `peer` reports that its group has replaced the group of this replica.
    fn superseded(&self, _peer: &GroupMember) {}
    /// The task that accepts connections, or one that connects to a peer, has panicked.
    fn task_panicked(&self, _name: &'static str) {}
}

pub struct PeerOptions {
    /// The group. Replicas of other groups are rejected.
    pub group: GroupId,
    /// The groups that it has replaced. Their replicas are rejected with this reason.
    pub replaced_groups: Vec<GroupId>,
    pub me: ReplicaId,
    pub incarnation: u64,
    pub listener: TcpListener,
    /// `None`: plain TCP without authentication, only for replicas on one machine. A replica
    /// without peers does not listen then.
    pub tls: Option<PeerTls>,
    pub members: Vec<GroupMember>,
    /// Further addresses by member name, used if the recorded address does not respond. The first
    /// one of this replica is announced to peers.
    pub addresses: BTreeMap<String, Vec<String>>,
    /// The minimum election timeout. Dialling times out much earlier, so that a vote response is
    /// not delayed by a whole term.
    pub election_timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    #[error("replica {0} is not a peer of this one")]
    UnknownPeer(ReplicaId),
    /// Not connected at the moment; the connection is retried.
    #[error("replica {0} is not connected")]
    NotConnected(ReplicaId),
    #[error("the queue to replica {0} is full")]
    QueueFull(ReplicaId),
    #[error("a message of {0} bytes exceeds the maximum frame size")]
    TooLong(usize),
}

/// The connections to all peers; a cheap clone. They are closed when the last clone is dropped.
#[derive(Clone)]
pub struct Peers {
    shared: Arc<PeersInner>,
}

struct PeersInner {
    connections: Arc<PeerConnections>,
    inbound: Arc<InboundConnections>,
    tasks: TaskTracker,
    stop: CancellationToken,
    _stop_guard: DropGuard,
}

struct LocalReplica {
    group: GroupId,
    replaced_groups: Vec<GroupId>,
    me: ReplicaId,
    name: String,
    incarnation: u64,
    process: ProcessId,
    /// The address of the socket for peers.
    listener: String,
    tls: Option<PeerTls>,
    dial_timeout: Duration,
    resolver: CachingResolver,
    events: Arc<dyn PeerEvents>,
}

impl LocalReplica {
    /// The timeout for a handshake, which takes three round trips: `usual`, or more on a slow network.
    fn handshake_timeout(&self, usual: Duration) -> Duration {
        usual.max(5 * self.events.round_trip().min(ROUND_TRIP_MAX))
    }
}

impl Peers {
    /// Starts to answer questions on the current tokio runtime; returns immediately. Connections to
    /// peers wait for [`Peers::connect`].
    pub fn start(options: PeerOptions, events: Arc<dyn PeerEvents>) -> Peers {
        let me = options.members.iter().find(|member| member.id == options.me).cloned();
        let me = me.unwrap_or_else(|| GroupMember {
            id: options.me,
            name: String::new(),
            address: String::new(),
        });
        let local = Arc::new(LocalReplica {
            group: options.group,
            replaced_groups: options.replaced_groups,
            me: options.me,
            name: me.name.clone(),
            incarnation: options.incarnation,
            process: ProcessId(rand::random::<u64>().max(1)),
            listener: options.listener.local_addr().map_or_default(|it| it.to_string()),
            tls: options.tls,
            dial_timeout: options.election_timeout / 2,
            resolver: CachingResolver::default(),
            events,
        });

        let tasks = TaskTracker::new();
        let stop = CancellationToken::new();
        let connections =
            PeerConnections::new(local, me, options.addresses, tasks.clone(), stop.clone());
        connections.set_members(MemberList { members: options.members, ..MemberList::default() });

        let inbound = Arc::new(InboundConnections::new());
        let listener = PeerListener {
            connections: Arc::clone(&connections),
            tasks: tasks.clone(),
            stop: stop.clone(),
            unauthenticated: UnauthenticatedConnections::default(),
            inbound: Arc::clone(&inbound),
            log_throttle: LogThrottle::default(),
        };
        connections.spawn("peer-listener", Arc::new(listener).listen_with_peers(options.listener));

        let stop_guard = stop.clone().drop_guard();
        Peers {
            shared: Arc::new(PeersInner {
                connections,
                inbound,
                tasks,
                stop,
                _stop_guard: stop_guard,
            }),
        }
    }

    /// Starts to accept and open connections.
    pub fn connect(&self) {
        self.shared.connections.set_phase(Phase::Running);
    }

    pub(crate) fn excluded(&self) -> Vec<ExcludedProcess> {
        self.shared.inbound.excluded()
    }

    /// The contact with a peer that responds. Only the transport notices the faults of such a link.
    pub(crate) fn contact_with_responding(&self, peer: ReplicaId) -> Contact {
        self.shared.connections.contact_with_responding(peer)
    }

    /// Connects to new and moved members, and disconnects replicas that are not members.
    pub fn set_members(&self, member_list: MemberList) {
        for removed in self.shared.connections.set_members(member_list) {
            self.shared.inbound.disconnect(removed);
            self.shared.connections.address_checks.forget(removed);
        }
    }

    /// Sends a message without blocking. The messages of a lane arrive in order, or are lost.
    pub fn send(&self, to: ReplicaId, lane: Lane, payload: Bytes) -> Result<(), SendError> {
        self.queue(to, lane, payload)?;
        self.flush([(to, lane)]);
        Ok(())
    }

    /// Queues a message; it may be sent only after [`Peers::flush`].
    pub fn queue(&self, to: ReplicaId, lane: Lane, payload: Bytes) -> Result<(), SendError> {
        if payload.len() > MAX_PAYLOAD {
            return Err(SendError::TooLong(payload.len()));
        }
        let queue = self.shared.connections.queue(to, lane).ok_or(SendError::UnknownPeer(to))?;
        queue.push(payload).map_err(|error| match error {
            PushError::Closed => SendError::NotConnected(to),
            PushError::Full => {
                metrics::counter!("muster_peer_queue_full_total", "lane" => lane.label())
                    .increment(1);
                SendError::QueueFull(to)
            }
        })
    }

    /// Sends the queued messages of these lanes without blocking.
    pub fn flush(&self, lanes: impl IntoIterator<Item = (ReplicaId, Lane)>) {
        for (to, lane) in lanes {
            if let Some(queue) = self.shared.connections.queue(to, lane) {
                queue.flush();
            }
        }
    }

    /// Sends the queued messages for up to one second, then closes all connections.
    pub async fn close(&self) {
        self.shared.stop.cancel();
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }
}
