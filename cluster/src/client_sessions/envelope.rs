//! Encodings of requests in log entries.

use bytes::Bytes;
use muster_hooks::mutant;
use prost::Message as _;

use crate::types::{ReplicaId, RequestId, Timestamp};

/// [`LogEntry::kind`] of a membership request, and the marker of one in its context.
pub(crate) const MEMBERSHIP_REQUEST: u8 = 3;
/// [`LogEntry::kind`] of a Raft configuration change.
pub(crate) const CONF_CHANGE: u8 = 2;

/// The `data` of a log entry: a command and its request id.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Envelope {
    /// The replica that received the request.
    #[prost(uint64, tag = "1")]
    pub origin: u64,
    #[prost(uint64, tag = "2")]
    pub incarnation: u64,
    #[prost(uint64, tag = "3")]
    pub sequence: u64,
    /// The origin never repeats requests with smaller sequence numbers.
    #[prost(uint64, tag = "4")]
    pub lowest_pending: u64,
    /// The command for the state machine; empty for a membership request.
    #[prost(bytes = "bytes", tag = "5")]
    pub command: Bytes,
    /// An encoded [`crate::members::MembershipRequest`], or empty.
    #[prost(bytes = "bytes", tag = "6")]
    pub membership_request: Bytes,
}

impl Envelope {
    pub fn new(request: RequestId, lowest_pending: u64, command: Bytes) -> Self {
        Self {
            origin: request.replica.0,
            incarnation: request.incarnation,
            sequence: request.sequence,
            lowest_pending,
            command,
            membership_request: Bytes::new(),
        }
    }

    pub fn with_membership_request(
        request: RequestId,
        lowest_pending: u64,
        membership_request: Bytes,
    ) -> Self {
        Self { membership_request, ..Self::new(request, lowest_pending, Bytes::new()) }
    }

    pub fn is_membership_request(&self) -> bool {
        !self.membership_request.is_empty()
    }

    /// Decodes an envelope; the command shares the memory of `data`.
    pub fn read(data: Bytes) -> Result<Self, prost::DecodeError> {
        Self::decode(data)
    }

    pub fn write(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    pub fn request(&self) -> RequestId {
        RequestId {
            replica: ReplicaId(self.origin),
            incarnation: self.incarnation,
            sequence: self.sequence,
        }
    }
}

/// Encodes the `context` of a log entry: its timestamp.
pub fn encode_context(time: Timestamp) -> Bytes {
    Bytes::copy_from_slice(&time.0.to_be_bytes())
}

pub(crate) fn encode_membership_context(time: Timestamp) -> Bytes {
    let mut context = [0; 9];
    for (place, byte) in
        context.iter_mut().zip(time.0.to_be_bytes().into_iter().chain([MEMBERSHIP_REQUEST]))
    {
        *place = byte;
    }
    Bytes::copy_from_slice(&context)
}

pub(crate) fn is_membership_context(context: &[u8]) -> bool {
    context.len() == 9 && context.last() == Some(&MEMBERSHIP_REQUEST)
}

pub fn context_timestamp(context: &[u8]) -> Option<Timestamp> {
    let stamp =
        if is_membership_context(context) { context.split_at_checked(8)?.0 } else { context };
    stamp.try_into().ok().map(u64::from_be_bytes).map(Timestamp)
}

/// Log time at the entry with this `context`; `before` is the log time of the previous entry.
pub fn next_log_time(before: Timestamp, context: &[u8]) -> Timestamp {
    let stamp = context_timestamp(context).unwrap_or_default();
    let earliest = if mutant!(StampFromClock) { 0 } else { before.0.saturating_add(1) };
    Timestamp(stamp.0.max(earliest))
}
