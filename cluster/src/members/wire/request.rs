use bytes::Bytes;
use prost::Message as _;

use super::{
    ChangeMessage, MemberMessage, PreferenceMessage, RejectionMessage, TimeoutsMessage,
    TokenMessage,
};
use crate::members::{
    Formats, JoinDigest, MembershipCommand, MembershipRejection, MembershipRequest,
};
use crate::types::{GroupMember, ReplicaId, Timestamp};

#[derive(Clone, PartialEq, prost::Message)]
struct CancelMessage {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(message, optional, tag = "2")]
    reason: Option<RejectionMessage>,
    #[prost(bool, tag = "3")]
    only_if_not_applied: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RequestMessage {
    #[prost(message, repeated, tag = "1")]
    founders: Vec<MemberMessage>,
    #[prost(
        oneof = "CommandMessage",
        tags = "200, 201, 202, 203, 204, 205, 206, 207, 208, 209, 210, 211, 212, 213, 214, 215, 216, 217"
    )]
    command: Option<CommandMessage>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum CommandMessage {
    #[prost(message, tag = "200")]
    CreateToken(TokenMessage),
    #[prost(message, tag = "201")]
    Join(JoinMessage),
    #[prost(message, tag = "202")]
    Add(MemberMessage),
    #[prost(message, tag = "203")]
    Promote(ChangeMessage),
    #[prost(message, tag = "204")]
    Remove(ChangeMessage),
    #[prost(message, tag = "205")]
    Replace(ChangeMessage),
    #[prost(message, tag = "206")]
    CancelChange(CancelMessage),
    #[prost(uint32, tag = "207")]
    SetTargetVoters(u32),
    #[prost(message, tag = "208")]
    SetDeadAfter(DeadAfterMessage),
    #[prost(message, tag = "209")]
    SetAddress(MemberMessage),
    #[prost(message, tag = "210")]
    ReplaceDeadVoter(ChangeMessage),
    #[prost(message, tag = "211")]
    RaiseFormats(FormatsMessage),
    #[prost(uint64, tag = "212")]
    AcceptClock(u64),
    #[prost(message, tag = "213")]
    SetPlacement(MemberMessage),
    #[prost(message, tag = "214")]
    SetLeaderPreference(PreferenceMessage),
    #[prost(message, tag = "215")]
    MoveLeader(()),
    #[prost(uint64, tag = "216")]
    SetRoundTrip(u64),
    #[prost(message, tag = "217")]
    SetTimeouts(FixedTimeoutsMessage),
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct FixedTimeoutsMessage {
    #[prost(message, optional, tag = "1")]
    timeouts: Option<TimeoutsMessage>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct FormatsMessage {
    #[prost(uint32, tag = "1")]
    group: u32,
    #[prost(uint32, tag = "2")]
    state: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
struct JoinMessage {
    #[prost(bytes = "vec", tag = "1")]
    digest: Vec<u8>,
    #[prost(message, optional, tag = "2")]
    member: Option<MemberMessage>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct DeadAfterMessage {
    #[prost(uint64, optional, tag = "1")]
    dead_after_us: Option<u64>,
}

impl MembershipRequest {
    pub fn encode(&self) -> Bytes {
        let message = RequestMessage {
            founders: self.initial_voters.iter().map(MemberMessage::from).collect(),
            command: Some(CommandMessage::from(&self.command)),
        };
        message.encode_to_vec().into()
    }

    /// The inverse of [`MembershipRequest::encode`]; `None` if a newer release wrote it.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let message = RequestMessage::decode(bytes).ok()?;
        let initial_voters = message.founders.into_iter().map(GroupMember::from).collect();
        Some(Self { initial_voters, command: message.command?.into_command()? })
    }
}

impl From<&MembershipCommand> for CommandMessage {
    fn from(command: &MembershipCommand) -> Self {
        let change = |ids: &[ReplicaId], force: bool| ChangeMessage {
            ids: ids.iter().map(|id| id.0).collect(),
            force,
            ..ChangeMessage::default()
        };
        let member = |name: &String, address: &String, zone: &String, standby| MemberMessage {
            name: name.clone(),
            address: address.clone(),
            zone: zone.clone(),
            standby,
            ..MemberMessage::default()
        };
        match command {
            MembershipCommand::CreateToken { digest, ttl_us } => Self::CreateToken(TokenMessage {
                digest: digest.0.to_vec(),
                expires: *ttl_us,
                used_by: 0,
            }),
            MembershipCommand::Join { digest, name, address, zone } => Self::Join(JoinMessage {
                digest: digest.0.to_vec(),
                member: Some(member(name, address, zone, false)),
            }),
            MembershipCommand::Add { id, name, address, zone, standby } => {
                Self::Add(MemberMessage {
                    id: id.map_or(0, |id| id.0),
                    ..member(name, address, zone, *standby)
                })
            }
            MembershipCommand::Promote { ids, force } => Self::Promote(change(ids, *force)),
            MembershipCommand::Remove { ids, force } => Self::Remove(change(ids, *force)),
            MembershipCommand::Replace { old, new, force } => {
                Self::Replace(change(&[*old, *new], *force))
            }
            MembershipCommand::CancelChange { change, reason, only_if_not_applied } => {
                Self::CancelChange(CancelMessage {
                    id: *change,
                    reason: Some(RejectionMessage::from(reason)),
                    only_if_not_applied: *only_if_not_applied,
                })
            }
            MembershipCommand::SetTargetVoters { voters } => Self::SetTargetVoters(*voters),
            MembershipCommand::SetDeadAfter { dead_after_us } => {
                Self::SetDeadAfter(DeadAfterMessage { dead_after_us: *dead_after_us })
            }
            MembershipCommand::SetAddress { id, address } => Self::SetAddress(MemberMessage {
                id: id.0,
                address: address.clone(),
                ..MemberMessage::default()
            }),
            MembershipCommand::AcceptClock { until } => Self::AcceptClock(until.0),
            MembershipCommand::RaiseFormats { formats: Formats { group, state } } => {
                Self::RaiseFormats(FormatsMessage { group: *group, state: *state })
            }
            MembershipCommand::ReplaceDeadVoter { dead, with } => {
                Self::ReplaceDeadVoter(change(&[*dead, *with], false))
            }
            MembershipCommand::SetPlacement { id, placement } => Self::SetPlacement(
                MemberMessage { id: id.0, ..MemberMessage::default() }.with_placement(placement),
            ),
            MembershipCommand::SetLeaderPreference(preference) => {
                Self::SetLeaderPreference(preference.clone().into())
            }
            MembershipCommand::MoveLeader => Self::MoveLeader(()),
            MembershipCommand::SetRoundTrip { round_trip_us } => Self::SetRoundTrip(*round_trip_us),
            MembershipCommand::SetTimeouts(timeouts) => {
                Self::SetTimeouts(FixedTimeoutsMessage { timeouts: timeouts.map(Into::into) })
            }
        }
    }
}

impl CommandMessage {
    fn into_command(self) -> Option<MembershipCommand> {
        let digest = |bytes: Vec<u8>| bytes.try_into().ok().map(JoinDigest);
        let ids = |ids: Vec<u64>| ids.into_iter().map(ReplicaId).collect::<Vec<_>>();
        let pair = |ids: Vec<u64>| match ids.as_slice() {
            [first, second] => Some((ReplicaId(*first), ReplicaId(*second))),
            _ => None,
        };

        Some(match self {
            Self::CreateToken(token) => MembershipCommand::CreateToken {
                digest: digest(token.digest)?,
                ttl_us: token.expires,
            },
            Self::Join(join) => {
                let MemberMessage { name, address, zone, .. } = join.member?;
                MembershipCommand::Join { digest: digest(join.digest)?, name, address, zone }
            }
            Self::Add(MemberMessage { id, name, address, zone, standby, .. }) => {
                let id = (id != 0).then_some(ReplicaId(id));
                MembershipCommand::Add { id, name, address, zone, standby }
            }
            Self::Promote(change) => {
                MembershipCommand::Promote { ids: ids(change.ids), force: change.force }
            }
            Self::Remove(change) => {
                MembershipCommand::Remove { ids: ids(change.ids), force: change.force }
            }
            Self::Replace(change) => {
                let (old, new) = pair(change.ids)?;
                MembershipCommand::Replace { old, new, force: change.force }
            }
            Self::CancelChange(CancelMessage { id: change, reason, only_if_not_applied }) => {
                let reason = reason.map_or(MembershipRejection::Other, MembershipRejection::from);
                MembershipCommand::CancelChange { change, reason, only_if_not_applied }
            }
            Self::SetTargetVoters(voters) => MembershipCommand::SetTargetVoters { voters },
            Self::SetDeadAfter(message) => {
                MembershipCommand::SetDeadAfter { dead_after_us: message.dead_after_us }
            }
            Self::SetAddress(member) => {
                MembershipCommand::SetAddress { id: ReplicaId(member.id), address: member.address }
            }
            Self::AcceptClock(until) => MembershipCommand::AcceptClock { until: Timestamp(until) },
            Self::RaiseFormats(FormatsMessage { group, state }) => {
                MembershipCommand::RaiseFormats { formats: Formats { group, state } }
            }
            Self::ReplaceDeadVoter(change) => {
                let (dead, with) = pair(change.ids)?;
                MembershipCommand::ReplaceDeadVoter { dead, with }
            }
            Self::SetPlacement(member) => MembershipCommand::SetPlacement {
                id: ReplicaId(member.id),
                placement: member.placement(),
            },
            Self::SetLeaderPreference(preference) => {
                MembershipCommand::SetLeaderPreference(preference.into())
            }
            Self::MoveLeader(()) => MembershipCommand::MoveLeader,
            Self::SetRoundTrip(round_trip_us) => MembershipCommand::SetRoundTrip { round_trip_us },
            Self::SetTimeouts(fixed) => {
                MembershipCommand::SetTimeouts(fixed.timeouts.map(Into::into))
            }
        })
    }
}
