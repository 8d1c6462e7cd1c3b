//! Messages between replicas. Raft's own messages are embedded as rust-protobuf bytes; everything
//! around them is decoded by prost, which never panics on invalid input.

use bytes::Bytes;
use prost::Message as _;

use crate::disk::DiskHealth;
use crate::impairment::Impairment;
use crate::members::{Formats, Placement};
use crate::snapshot::SnapshotMeta;
use crate::types::{GroupId, ReplicaId, Timestamp};

#[derive(Clone, PartialEq, prost::Message)]
pub struct PeerMessage {
    /// `None` if a newer release sent a kind that this one does not know.
    #[prost(oneof = "Kind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15")]
    pub kind: Option<Kind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Kind {
    #[prost(bytes = "bytes", tag = "1")]
    Raft(Bytes),
    /// Proposals for the leader.
    #[prost(message, tag = "2")]
    Forward(Forward),
    #[prost(message, tag = "3")]
    ForwardResponse(ForwardResponse),
    #[prost(message, tag = "4")]
    SnapshotOffer(SnapshotOffer),
    #[prost(message, tag = "5")]
    ChunkRequest(ChunkRequest),
    #[prost(message, tag = "6")]
    SnapshotChunk(SnapshotChunk),
    #[prost(message, tag = "7")]
    SnapshotResult(SnapshotResult),
    /// A request to transfer leadership, forwarded to the leader.
    #[prost(message, tag = "8")]
    TransferLeader(TransferLeaderRequest),
    #[prost(message, tag = "9")]
    HealthReport(MemberHealthReport),
    #[prost(message, tag = "10")]
    LogTime(LogTimeUpdate),
    /// Measures the round-trip time: the sender's monotonic clock in microseconds.
    #[prost(uint64, tag = "11")]
    Ping(u64),
    #[prost(message, tag = "12")]
    Pong(Pong),
    /// The sender's settings, for the leader, while the group record has other ones.
    #[prost(message, tag = "13")]
    Placement(PlacementReport),
    /// Requests the offer of a snapshot with at least this index from a follower.
    #[prost(uint64, tag = "14")]
    SnapshotRequest(u64),
    /// The sender has stopped leading this term, and knows no successor.
    #[prost(uint64, tag = "15")]
    SteppedDown(u64),
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Pong {
    /// The content of the ping.
    #[prost(uint64, tag = "1")]
    pub sent_us: u64,
    /// The index that the sender has applied.
    #[prost(uint64, tag = "2")]
    pub applied: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct PlacementReport {
    #[prost(string, tag = "1")]
    pub region: String,
    #[prost(string, tag = "2")]
    pub zone: String,
    #[prost(bool, tag = "3")]
    pub is_observer_only: bool,
}

impl From<Placement> for PlacementReport {
    fn from(Placement { region, zone, is_observer_only }: Placement) -> Self {
        Self { region, zone, is_observer_only }
    }
}

impl From<PlacementReport> for Placement {
    fn from(PlacementReport { region, zone, is_observer_only }: PlacementReport) -> Self {
        Self { region, zone, is_observer_only }
    }
}

/// Proposals of the sender's clients, to be appended by the leader.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Forward {
    /// Sequence numbers, one for each envelope.
    #[prost(uint64, repeated, tag = "1")]
    pub sequences: Vec<u64>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub envelopes: Vec<Bytes>,
    /// Incarnation of the sender's process, returned in the response.
    #[prost(uint64, tag = "3")]
    pub incarnation: u64,
    /// For each envelope, whether it lets the state grow and is sent for the first time.
    #[prost(bool, repeated, tag = "4")]
    pub growing: Vec<bool>,
    /// Whether all envelopes are [routine](super::CommandProperties::is_routine).
    #[prost(bool, tag = "5")]
    pub is_routine: bool,
}

/// Whether the receiver of a [`Forward`] appended the proposals.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ForwardResponse {
    /// The term in which the proposals were appended.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// `false`: none of them was appended.
    #[prost(bool, tag = "2")]
    pub accepted: bool,
    #[prost(uint64, repeated, tag = "3")]
    pub sequences: Vec<u64>,
    #[prost(uint64, tag = "4")]
    pub incarnation: u64,
    /// The proposals were rejected because they let the state grow and free disk space is low. Set
    /// only for proposals with [`Forward::growing`]; others get a response of their own.
    #[prost(bool, tag = "5")]
    pub disk_low: bool,
}

/// The offer of a snapshot. The receiver requests its chunks.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotOffer {
    /// Id of the transfer, chosen by the sender.
    #[prost(uint64, tag = "1")]
    pub transfer: u64,
    /// The group id: 16 bytes, big endian.
    #[prost(bytes = "bytes", tag = "2")]
    pub group: Bytes,
    #[prost(uint64, tag = "3")]
    pub index: u64,
    #[prost(uint64, tag = "4")]
    pub term: u64,
    #[prost(bytes = "bytes", tag = "5")]
    pub conf: Bytes,
    /// Log time of the last entry, in microseconds.
    #[prost(uint64, tag = "6")]
    pub time: u64,
    #[prost(uint32, tag = "7")]
    pub digest: u32,
    /// The raft-rs message, passed to raft-rs when the content is persisted.
    #[prost(bytes = "bytes", tag = "8")]
    pub raft: Bytes,
    /// The offer is the response of a follower to [`Kind::SnapshotRequest`].
    #[prost(bool, tag = "9")]
    pub is_requested: bool,
}

impl SnapshotOffer {
    pub fn new(transfer: u64, meta: &SnapshotMeta, raft: Bytes) -> Self {
        Self {
            transfer,
            group: Bytes::copy_from_slice(&meta.group.0.to_be_bytes()),
            index: meta.index,
            term: meta.term,
            conf: meta.conf.clone(),
            time: meta.time.0,
            digest: meta.digest,
            raft,
            is_requested: false,
        }
    }

    /// The metadata of the snapshot; `None` if the group id is invalid.
    pub fn meta(&self) -> Option<SnapshotMeta> {
        let group: [u8; 16] = self.group.as_ref().try_into().ok()?;
        Some(SnapshotMeta {
            group: GroupId(u128::from_be_bytes(group)),
            index: self.index,
            term: self.term,
            conf: self.conf.clone(),
            time: Timestamp(self.time),
            digest: self.digest,
        })
    }
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ChunkRequest {
    #[prost(uint64, tag = "1")]
    pub transfer: u64,
    /// Number of the first chunk, from 0.
    #[prost(uint64, tag = "2")]
    pub first: u64,
    /// Number of chunks; 0 only reports that the receiver is still writing.
    #[prost(uint64, tag = "3")]
    pub count: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotChunk {
    #[prost(uint64, tag = "1")]
    pub transfer: u64,
    /// Number of the chunk, from 0.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    #[prost(bool, tag = "3")]
    pub last: bool,
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct SnapshotResult {
    #[prost(uint64, tag = "1")]
    pub transfer: u64,
    /// Whether the snapshot is persisted or no longer needed.
    #[prost(bool, tag = "2")]
    pub ok: bool,
}

/// Log time at the leader, and its view of the receiver.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct LogTimeUpdate {
    /// Microseconds since the Unix epoch.
    #[prost(uint64, tag = "1")]
    pub time: u64,
    /// Ticks since the leader last received a message of the receiver; absent if there was none
    /// since it leads.
    #[prost(uint64, optional, tag = "2")]
    pub ticks_since_contact: Option<u64>,
    /// Entries of the leader's log that the receiver has not acknowledged.
    #[prost(uint64, tag = "3")]
    pub missing_entries: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct TransferLeaderRequest {
    /// Id of the new leader; 0 leaves the choice to the current leader.
    #[prost(uint64, tag = "1")]
    pub to: u64,
}

/// The state of a member that determines whether it is ready to vote.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct MemberHealthReport {
    /// [`Formats::group`].
    #[prost(uint32, tag = "1")]
    pub group_format: u32,
    /// [`Formats::state`].
    #[prost(uint32, tag = "2")]
    pub state_format: u32,
    /// [`DiskHealth::to_number`].
    #[prost(uint32, tag = "3")]
    pub disk: u32,
    /// Its wall clock in microseconds since the Unix epoch. Older releases do not send it.
    #[prost(uint64, optional, tag = "4")]
    pub clock: Option<u64>,
    /// [`Placement::is_observer_only`] of its settings, which the record may not have yet.
    #[prost(bool, tag = "5")]
    pub is_observer_only: bool,
    /// Its longest round-trip time to another voter in microseconds; absent until one
    /// responds.
    #[prost(uint64, optional, tag = "6")]
    pub round_trip_us: Option<u64>,
    /// A majority of the voters responds to it.
    #[prost(bool, tag = "7")]
    pub reaches_quorum: bool,
    /// [`Impairment`], as the application has set it.
    #[prost(uint32, tag = "8")]
    pub impairment: u32,
    /// [`super::CoreConfig::defers_upgrade`].
    #[prost(bool, tag = "9")]
    pub defers_upgrade: bool,
}

impl MemberHealthReport {
    pub fn new(formats: Formats, disk: DiskHealth, clock: Timestamp) -> Self {
        let Formats { group, state } = formats;
        let clock = Some(clock.0);
        Self {
            group_format: group,
            state_format: state,
            disk: disk.to_number(),
            clock,
            ..Self::default()
        }
    }

    pub fn formats(self) -> Formats {
        Formats { group: self.group_format, state: self.state_format }
    }

    pub fn impairment(self) -> Impairment {
        Impairment(self.impairment).max(Impairment::of_disk(self.disk()))
    }

    pub fn disk(self) -> DiskHealth {
        DiskHealth::from_number(self.disk)
    }
}

impl PeerMessage {
    /// Decodes a message; its payloads share the memory of `payload`.
    pub fn from_payload(payload: Bytes) -> Result<Self, prost::DecodeError> {
        Self::decode(payload)
    }

    pub fn payload(kind: Kind) -> Bytes {
        Self { kind: Some(kind) }.encode_to_vec().into()
    }

    pub fn snapshot_chunk(transfer: u64, number: u64, last: bool, data: Bytes) -> Bytes {
        Self::payload(Kind::SnapshotChunk(SnapshotChunk { transfer, number, last, data }))
    }
}

impl TransferLeaderRequest {
    pub(super) fn new(to: Option<ReplicaId>) -> Self {
        Self { to: to.map_or(0, |id| id.0) }
    }

    pub(super) fn target(self) -> Option<ReplicaId> {
        (self.to != 0).then_some(ReplicaId(self.to))
    }
}
