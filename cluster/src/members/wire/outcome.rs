use bytes::Bytes;
use muster_system::saturating_cast;
use prost::Message as _;

use crate::disk::DiskHealth;
use crate::members::{MembershipOutcome, MembershipRejection};
use crate::types::{ReplicaId, Timestamp};

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct OutcomeMessage {
    /// 1 done, 2 started, 3 token created, 4 added, 5 rejected.
    #[prost(uint32, tag = "1")]
    kind: u32,
    /// The change, the expiry or the replica.
    #[prost(uint64, tag = "2")]
    number: u64,
    #[prost(message, optional, tag = "3")]
    rejection: Option<RejectionMessage>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RejectionMessage {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(uint64, tag = "2")]
    first: u64,
    #[prost(uint64, tag = "3")]
    second: u64,
    #[prost(string, tag = "4")]
    text: String,
}

impl MembershipOutcome {
    pub fn encode(&self) -> Bytes {
        OutcomeMessage::from(self).encode_to_vec().into()
    }

    pub fn decode(bytes: &[u8]) -> Self {
        OutcomeMessage::decode(bytes).unwrap_or_default().into()
    }
}

impl From<&MembershipOutcome> for OutcomeMessage {
    fn from(outcome: &MembershipOutcome) -> Self {
        let plain = |kind, number| Self { kind, number, rejection: None };
        match outcome {
            MembershipOutcome::Done => plain(1, 0),
            MembershipOutcome::Started { change } => plain(2, *change),
            MembershipOutcome::TokenCreated { expires } => plain(3, expires.0),
            MembershipOutcome::Added { replica } => plain(4, replica.0),
            MembershipOutcome::Rejected(refusal) => {
                Self { rejection: Some(refusal.into()), ..plain(5, 0) }
            }
        }
    }
}

impl From<OutcomeMessage> for MembershipOutcome {
    fn from(message: OutcomeMessage) -> Self {
        match message.kind {
            1 => Self::Done,
            2 => Self::Started { change: message.number },
            3 => Self::TokenCreated { expires: Timestamp(message.number) },
            4 => Self::Added { replica: ReplicaId(message.number) },
            _ => Self::Rejected(
                message.rejection.map_or(MembershipRejection::Other, MembershipRejection::from),
            ),
        }
    }
}

impl From<&MembershipRejection> for RejectionMessage {
    fn from(refusal: &MembershipRejection) -> Self {
        let new =
            |kind, first, second, text: &str| Self { kind, first, second, text: text.to_owned() };
        match refusal {
            MembershipRejection::UnknownReplica(id) => new(1, id.0, 0, ""),
            MembershipRejection::Removed(id) => new(2, id.0, 0, ""),
            MembershipRejection::NameTaken(name) => new(3, 0, 0, name),
            MembershipRejection::AddressTaken(address) => new(4, 0, 0, address),
            MembershipRejection::InvalidText(text) => new(5, 0, 0, text),
            MembershipRejection::TokenUnknown => new(6, 0, 0, ""),
            MembershipRejection::TokenExpired => new(7, 0, 0, ""),
            MembershipRejection::TokenUsed => new(8, 0, 0, ""),
            MembershipRejection::TooMany { what, limit } => new(9, *limit, 0, what),
            MembershipRejection::ChangeInProgress(change) => new(10, *change, 0, ""),
            MembershipRejection::AlreadyVoter(id) => new(11, id.0, 0, ""),
            MembershipRejection::NotVoter(id) => new(12, id.0, 0, ""),
            MembershipRejection::InvalidIds => new(13, 0, 0, ""),
            MembershipRejection::EvenVoters(voters) => new(14, *voters, 0, ""),
            MembershipRejection::LastVoter => new(15, 0, 0, ""),
            MembershipRejection::BelowQuorum { healthy, needed } => new(16, *healthy, *needed, ""),
            MembershipRejection::NoSuccessor(id) => new(17, id.0, 0, ""),
            MembershipRejection::NotCaughtUp(id) => new(18, id.0, 0, ""),
            MembershipRejection::NoSuchChange(change) => new(19, *change, 0, ""),
            MembershipRejection::Cancelled => new(20, 0, 0, ""),
            MembershipRejection::NotInitialized => new(21, 0, 0, ""),
            MembershipRejection::IdTaken(id) => new(22, id.0, 0, ""),
            MembershipRejection::UnsupportedFormats(id) => new(23, id.0, 0, ""),
            MembershipRejection::Disk { replica, health } => {
                new(24, replica.0, u64::from(health.to_number()), "")
            }
            MembershipRejection::JointConfiguration(change) => new(25, *change, 0, ""),
            MembershipRejection::PartlyApplied(change) => new(26, *change, 0, ""),
            MembershipRejection::ReplacesVoter { new: id, old } => new(27, id.0, old.0, ""),
            MembershipRejection::ObserverOnly(id) => new(28, id.0, 0, ""),
            MembershipRejection::InvalidTimeouts => new(29, 0, 0, ""),
            MembershipRejection::Other => new(0, 0, 0, ""),
        }
    }
}

impl From<RejectionMessage> for MembershipRejection {
    fn from(message: RejectionMessage) -> Self {
        let RejectionMessage { kind, first, second, text } = message;
        let id = ReplicaId(first);
        match kind {
            1 => Self::UnknownReplica(id),
            2 => Self::Removed(id),
            3 => Self::NameTaken(text),
            4 => Self::AddressTaken(text),
            5 => Self::InvalidText(text),
            6 => Self::TokenUnknown,
            7 => Self::TokenExpired,
            8 => Self::TokenUsed,
            9 => Self::TooMany { what: text, limit: first },
            10 => Self::ChangeInProgress(first),
            11 => Self::AlreadyVoter(id),
            12 => Self::NotVoter(id),
            13 => Self::InvalidIds,
            14 => Self::EvenVoters(first),
            15 => Self::LastVoter,
            16 => Self::BelowQuorum { healthy: first, needed: second },
            17 => Self::NoSuccessor(id),
            18 => Self::NotCaughtUp(id),
            19 => Self::NoSuchChange(first),
            20 => Self::Cancelled,
            21 => Self::NotInitialized,
            22 => Self::IdTaken(id),
            23 => Self::UnsupportedFormats(id),
            25 => Self::JointConfiguration(first),
            26 => Self::PartlyApplied(first),
            27 => Self::ReplacesVoter { new: id, old: ReplicaId(second) },
            28 => Self::ObserverOnly(id),
            29 => Self::InvalidTimeouts,
            24 => Self::Disk {
                replica: id,
                health: DiskHealth::from_number(saturating_cast::<u32>(second)),
            },
            _ => Self::Other,
        }
    }
}
