use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::message::{Kind, PeerMessage};
use crate::disk::DiskHealth;
use crate::impairment::Impairment;
use crate::links::LinkTable;
use crate::log::{EntryId, LogBatch, LogEntry};
use crate::members::{Conf, GroupRecord, MembershipOutcome};
use crate::net::Lane;
use crate::snapshot::SnapshotMeta;
use crate::types::ReplicaId;

#[derive(Clone, Debug)]
pub enum Input {
    /// One tick of the clock: at most one per [`super::Core::step`], and missed ticks are not
    /// repeated.
    Tick,
    /// Health of the disk; healthy until this input reports otherwise.
    Disk(DiskHealth),
    /// The weight of the problems that the application knows; none until this input reports some.
    Impairment(Impairment),
    /// Who hears whom, as the application has collected it from the members.
    Links(LinkTable),
    /// A message from an authenticated peer.
    Received {
        from: ReplicaId,
        /// An encoded [`super::message::PeerMessage`] that is not validated yet.
        payload: Bytes,
    },
    PeerUp(ReplicaId),
    /// The connection to a peer broke, or its queue overflowed: sent messages may be lost.
    PeerDown(ReplicaId),
    /// A peer has the committed entries up to this index on its disk.
    PeerStored {
        index: u64,
    },
    /// Commands of this replica's clients, each to be committed exactly once.
    Propose(Vec<Proposal>),
    /// A command that is appended only if this replica leads and `after` is the last index of its
    /// log. Otherwise [`Output::ProposalDropped`] reports it as not sent.
    ProposeConditional {
        /// Index of that entry.
        after: u64,
        proposal: Proposal,
    },
    /// The client of a proposal stopped waiting. The core responds with
    /// [`Output::ProposalDropped`].
    CancelProposal {
        /// Sequence number of the proposal.
        sequence: u64,
    },
    /// The state was loaded from a snapshot, at the start or for [`Output::Install`].
    SessionLoaded {
        /// [`crate::client_sessions::ReplicatedState::incarnation_of`] this replica.
        incarnation: u64,
    },
    /// The number of an [`Output::StoreIncarnation`] is persisted.
    IncarnationStored(u64),
    /// A linearizable read. The core responds with [`Output::ReadAt`].
    Read {
        /// Increases with every read; one response covers all tickets up to its own.
        ticket: u64,
    },
    /// All writes up to this one are persisted.
    Persisted {
        /// Number of the [`Output::Persist`].
        number: u64,
    },
    /// The state machine applied all entries up to this one.
    Applied {
        /// Index of the last applied entry.
        index: u64,
    },
    SaveSnapshot {
        /// Increases with every request; returned in [`Output::BuildSnapshot`].
        ticket: u64,
    },
    /// The snapshot of an [`Output::BuildSnapshot`] is persisted and verified.
    SnapshotSaved(SnapshotMeta),
    /// The snapshot could not be saved, or nothing was applied yet.
    SnapshotFailed,
    /// The size of the newest snapshot in bytes.
    SnapshotSize(u64),
    /// The snapshot of an [`Output::SendChunks`] was deleted after newer ones, or is damaged.
    SnapshotUnreadable {
        /// The receiver of the snapshot.
        to: ReplicaId,
        transfer: u64,
    },
    /// A chunk was stored: request the next one.
    ChunkStored {
        /// The sender of the snapshot.
        from: ReplicaId,
        transfer: u64,
    },
    /// A received snapshot is complete, or the transfer failed.
    SnapshotReceived {
        from: ReplicaId,
        transfer: u64,
        /// Whether the snapshot is persisted and verified.
        ok: bool,
    },
    /// A peer reports that the group removed this replica.
    RemovalReported,
    TransferLeadership {
        /// The new leader; `None` selects the voter with the longest log.
        to: Option<ReplicaId>,
    },
}

#[derive(Clone, Debug)]
pub struct Proposal {
    pub sequence: u64,
    /// No request of this process with a smaller sequence number waits for its response.
    pub lowest_pending: u64,
    pub payload: Payload,
    pub properties: CommandProperties,
}

/// What the group must know about a command, which it cannot read.
#[derive(Clone, Copy, Debug, Default)]
pub struct CommandProperties {
    /// It lets the state grow: a leader with little free disk space rejects it.
    pub grows_state: bool,
    /// Nobody but its sender waits for it, so other replicas may apply it a heartbeat interval later.
    pub is_routine: bool,
}

#[derive(Clone, Debug)]
pub enum Payload {
    /// For the state machine.
    Command(Bytes),
    /// An encoded [`crate::members::MembershipRequest`].
    MembershipRequest(Bytes),
}

impl Payload {
    pub fn bytes(&self) -> &Bytes {
        let (Self::Command(bytes) | Self::MembershipRequest(bytes)) = self;
        bytes
    }
}

/// An action for the driver. Actions must be executed in order.
#[derive(Clone, Debug)]
pub enum Output {
    /// Write to the log and sync it. Respond with [`Input::Persisted`].
    Persist {
        /// Increases with every write; one response covers all smaller numbers.
        number: u64,
        batch: LogBatch,
    },
    /// Send a message. It may be lost, but must not be reordered within a lane.
    Send {
        to: ReplicaId,
        lane: Lane,
        /// An encoded [`super::message::PeerMessage`].
        payload: Bytes,
    },
    /// Apply committed entries, which follow the previous ones. Respond with [`Input::Applied`].
    Apply {
        /// Commands, and Raft's own entries with empty `data`.
        entries: Vec<LogEntry>,
        /// The indexes of the entries whose responses belong to proposals of this process.
        own: BTreeSet<u64>,
    },
    /// Replace the incarnation in the data folder. Respond with [`Input::IncarnationStored`].
    StoreIncarnation(u64),
    /// Replace the state by a stored snapshot. Respond with [`Input::SessionLoaded`], and then with
    /// [`Input::Applied`] of its index.
    Install { meta: SnapshotMeta },
    /// Reads up to this ticket may be served once `index` is applied.
    ReadAt {
        ticket: u64,
        /// The required applied index.
        index: u64,
    },
    /// A proposal is not pending any more, without a result.
    ProposalDropped {
        sequence: u64,
        /// Whether it may still be committed; `false` is definite.
        sent: bool,
    },
    /// The leader rejected a proposal because of little free disk space. It is not committed.
    ProposalRejected {
        /// Sequence number of the proposal.
        sequence: u64,
    },
    /// Save a snapshot of the applied state. Respond with [`Input::SnapshotSaved`] or
    /// [`Input::SnapshotFailed`].
    BuildSnapshot {
        conf: Bytes,
        /// Completes all snapshot requests up to this ticket.
        ticket: u64,
    },
    /// Send chunks of a stored snapshot to a peer as
    /// [`super::message::PeerMessage::snapshot_chunk`] on [`Lane::Bulk`].
    SendChunks {
        to: ReplicaId,
        transfer: u64,
        index: u64,
        /// Number of the first chunk, from 0.
        first: u64,
        /// Maximum number of chunks; the last chunk of a snapshot is marked.
        count: u64,
    },
    /// Start receiving a snapshot; discard an unfinished one.
    ReceiveSnapshot {
        from: ReplicaId,
        transfer: u64,
        /// Metadata of the snapshot.
        meta: SnapshotMeta,
    },
    /// Store the next chunk. Respond with [`Input::ChunkStored`], or after the last one with
    /// [`Input::SnapshotReceived`].
    StoreChunk {
        from: ReplicaId,
        transfer: u64,
        /// Whether it is the last chunk.
        last: bool,
        data: Bytes,
    },
    /// Compact the log after all previous writes.
    Compact {
        /// The last entry to delete.
        through: EntryId,
    },
    /// The role, the term or the known leader changed.
    LeadershipChanged(Leadership),
    MembershipApplied {
        /// Sequence number of its proposal.
        sequence: u64,
        outcome: MembershipOutcome,
    },
    /// The group record changed: update peers and roles.
    MembershipChanged {
        record: Arc<GroupRecord>,
        /// The new Raft configuration.
        conf: Conf,
    },
    /// The entry `at`, which is not applied yet, removes these replicas. Call
    /// [`crate::client_sessions::ReplicatedState::close_sessions`].
    CloseSessions {
        /// Index of the entry.
        at: u64,
        /// The removed replicas.
        replicas: Vec<ReplicaId>,
    },
    /// [`super::Core::persisted_removals`] has changed.
    RemovalsPersisted,
    /// The group removed this replica. The core ignores all further inputs; the data is kept.
    Removed,
}

impl Output {
    /// Sends a small, urgent message.
    pub(super) fn control(to: ReplicaId, kind: Kind) -> Self {
        Self::Send { to, lane: Lane::Control, payload: PeerMessage::payload(kind) }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub term: u64,
    pub leader: Option<ReplicaId>,
    pub role: RaftRole,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RaftRole {
    #[default]
    Follower,
    Candidate,
    Leader,
}
