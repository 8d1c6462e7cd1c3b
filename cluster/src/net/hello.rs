//! The messages of the handshake between two replicas.

use prost::{Enumeration, Message};

use crate::copies::Phase;

pub(crate) const PROTOCOL: std::ops::RangeInclusive<u32> = 1..=1;

/// Maximum frame size before the peer is authenticated, in bytes.
pub(crate) const HANDSHAKE_FRAME_BYTES_MAX: usize = 16 << 10;

/// The dialler's first message on a connection between members.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Hello {
    #[prost(uint32, tag = "1")]
    pub(crate) protocol_min: u32,
    #[prost(uint32, tag = "2")]
    pub(crate) protocol_max: u32,
    /// The group ID, 16 bytes.
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) group: Vec<u8>,
    #[prost(fixed64, tag = "4")]
    pub(crate) replica: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) incarnation: u64,
    /// The replica that the dialler expects at this address.
    #[prost(fixed64, tag = "6")]
    pub(crate) expects: u64,
    /// 1 control, 2 bulk.
    #[prost(uint32, tag = "7")]
    pub(crate) lane: u32,
    /// The dialler's name, for replicas that do not know this member yet.
    #[prost(string, tag = "8")]
    pub(crate) name: String,
    #[prost(string, tag = "9")]
    pub(crate) address: String,
    /// Index of the latest membership change that the dialler knows.
    #[prost(uint64, tag = "10")]
    pub(crate) revision: u64,
    #[prost(fixed64, tag = "11")]
    pub(crate) process: u64,
    /// The index of the dialler's last log entry.
    #[prost(uint64, optional, tag = "12")]
    pub(crate) log_end: Option<u64>,
    /// The address of the dialler's socket. Unlike `address`, it tells a copy from its original.
    #[prost(string, tag = "13")]
    pub(crate) listener: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Welcome {
    #[prost(uint32, tag = "1")]
    pub(crate) protocol: u32,
    #[prost(fixed64, tag = "2")]
    pub(crate) replica: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) incarnation: u64,
}

/// Rejects a [`Hello`]; the connection is closed after it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct HelloRejection {
    #[prost(enumeration = "Reason", tag = "1")]
    pub(crate) reason: i32,
}

/// Why a hello is rejected. The numbers are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Enumeration)]
#[repr(i32)]
pub(crate) enum Reason {
    Unknown = 0,
    Version = 1,
    OtherGroup = 2,
    WrongReplica = 3,
    NotAMember = 4,
    Certificate = 5,
    BadHello = 7,
    NotBootstrapped = 8,
    Removed = 9,
    OldEpoch = 20,
    OtherProcess = 21,
    OldData = 22,
}

impl Reason {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Reason::Unknown => "unknown",
            Reason::Version => "version",
            Reason::OtherGroup => "other_group",
            Reason::WrongReplica => "wrong_replica",
            Reason::NotAMember => "not_a_member",
            Reason::Certificate => "certificate",
            Reason::BadHello => "bad_hello",
            Reason::NotBootstrapped => "not_begun",
            Reason::Removed => "removed",
            Reason::OldEpoch => "old_epoch",
            Reason::OtherProcess => "other_process",
            Reason::OldData => "old_data",
        }
    }

    pub(crate) fn text(self) -> &'static str {
        match self {
            Reason::Unknown => "for a reason that this release does not know",
            Reason::Version => "the replicas support no common version of the peer protocol",
            Reason::OtherGroup => "the replicas belong to different groups",
            Reason::WrongReplica => "this address belongs to a different replica than expected",
            Reason::NotAMember => "the connecting replica is not a member of the group",
            Reason::Certificate => "the connecting replica's certificate does not contain its name",
            Reason::BadHello => "the connecting replica's first message is invalid",
            Reason::NotBootstrapped => "the peer is not bootstrapped yet",
            Reason::Removed => "the connecting replica was removed from the group",
            Reason::OldEpoch => {
                "the connecting replica's group was replaced by another one: its data is obsolete"
            }
            Reason::OtherProcess => "another process is already connected with the same replica ID",
            Reason::OldData => {
                "the connecting replica's log is missing entries that it had stored earlier"
            }
        }
    }
}

/// Requests information from a replica; see `bootstrap`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct InfoRequest {
    /// The requester's name, for the log.
    #[prost(string, tag = "1")]
    pub(crate) requester: String,
    #[prost(bool, tag = "2")]
    pub(crate) report: bool,
    /// Whether the replica with this ID is a member.
    #[prost(fixed64, optional, tag = "3")]
    pub(crate) member: Option<u64>,
    /// Present if the requester is in its start check, or has failed it.
    #[prost(message, optional, tag = "4")]
    pub(crate) process: Option<ProcessInfo>,
    /// The address at which a running member has dialled the receiver.
    #[prost(string, tag = "5")]
    pub(crate) dialled: String,
    /// The ID of a member whose status the receiver should get for the requester.
    #[prost(fixed64, optional, tag = "6")]
    pub(crate) relay_to: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ProcessInfo {
    /// The group ID, 16 bytes.
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) group: Vec<u8>,
    #[prost(fixed64, tag = "2")]
    pub(crate) replica: u64,
    #[prost(fixed64, tag = "3")]
    pub(crate) id: u64,
    #[prost(enumeration = "Phase", tag = "4")]
    pub(crate) phase: i32,
    /// As in [`Hello`].
    #[prost(string, tag = "5")]
    pub(crate) listener: String,
}

/// A [`crate::copies::PeerRecord`].
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct PeerRecordInfo {
    #[prost(fixed64, tag = "1")]
    pub(crate) replica: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) process: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) incarnation: u64,
    #[prost(bool, tag = "4")]
    pub(crate) is_present: bool,
    #[prost(uint64, tag = "5")]
    pub(crate) stored: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct InfoResponse {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    /// The replica's group, 16 bytes. If it is set, the bootstrap fields below are not used.
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) group: Vec<u8>,
    /// The ID of its disk, 16 bytes.
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) disk: Vec<u8>,
    /// Digest of the bootstrap token, 32 bytes.
    #[prost(bytes = "vec", tag = "4")]
    pub(crate) token: Vec<u8>,
    /// Digest of the list of initial members, 32 bytes.
    #[prost(bytes = "vec", tag = "5")]
    pub(crate) list: Vec<u8>,
    /// The group in its bootstrap record, 16 bytes; empty if it has none.
    #[prost(bytes = "vec", tag = "6")]
    pub(crate) reserved_group: Vec<u8>,
    /// The status, if requested; opaque here.
    #[prost(bytes = "bytes", tag = "7")]
    pub(crate) report: bytes::Bytes,
    /// Whether the requested replica is a member.
    #[prost(bool, optional, tag = "8")]
    pub(crate) is_member: Option<bool>,
    /// The further fields answer a request with a `process`.
    #[prost(message, optional, tag = "9")]
    pub(crate) process: Option<ProcessInfo>,
    #[prost(message, repeated, tag = "10")]
    pub(crate) peer_records: Vec<PeerRecordInfo>,
    /// Where this replica reaches the replica of the requester.
    #[prost(string, repeated, tag = "11")]
    pub(crate) requester_addresses: Vec<String>,
    /// If the requester was removed: the addresses of the members that have its name now.
    #[prost(string, repeated, tag = "12")]
    pub(crate) successor_addresses: Vec<String>,
    /// The status of the member in `relay_to`. Empty if that does not respond.
    #[prost(bytes = "bytes", tag = "13")]
    pub(crate) relayed_report: bytes::Bytes,
}

/// A process with an empty data directory answers only an [`InfoRequest`] for this member, which no group
/// has. `is_member` in that response is its claim to create the group.
pub(crate) const NO_REPLICA: u64 = 0;
