//! Encodings of the group record and of the data for new members. Field numbers are never reused.

mod outcome;
mod request;

use bytes::Bytes;
use outcome::{OutcomeMessage, RejectionMessage};
use prost::Message as _;

use super::{
    FinishedChange, Formats, GroupRecord, JoinDigest, JoinInfo, JoinToken, LeaderPreference,
    MemberRecord, MemberRole, MembershipChange, MembershipChangeKind, MembershipRejection,
    Placement, Timeouts, Tombstone,
};
use crate::types::{GroupId, GroupMember, ReplicaId, RequestId, Timestamp};

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct StoredConf {
    // The first five fields are the same as in raft-rs's `ConfState`.
    #[prost(uint64, repeated, packed = "false", tag = "1")]
    pub(super) voters: Vec<u64>,
    #[prost(uint64, repeated, packed = "false", tag = "2")]
    pub(super) learners: Vec<u64>,
    #[prost(uint64, repeated, packed = "false", tag = "3")]
    pub(super) outgoing: Vec<u64>,
    #[prost(uint64, repeated, packed = "false", tag = "4")]
    pub(super) learners_next: Vec<u64>,
    #[prost(bool, tag = "5")]
    pub(super) auto_leave: bool,
    #[prost(message, optional, tag = "200")]
    pub(super) record: Option<GroupRecordMessage>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct GroupRecordMessage {
    #[prost(uint64, tag = "1")]
    revision: u64,
    #[prost(message, repeated, tag = "2")]
    founders: Vec<MemberMessage>,
    #[prost(message, repeated, tag = "3")]
    members: Vec<MemberMessage>,
    #[prost(message, optional, tag = "4")]
    change: Option<ChangeMessage>,
    #[prost(message, repeated, tag = "5")]
    finished: Vec<FinishedMessage>,
    #[prost(message, repeated, tag = "6")]
    tombstones: Vec<TombstoneMessage>,
    #[prost(message, repeated, tag = "7")]
    tokens: Vec<TokenMessage>,
    #[prost(uint32, tag = "8")]
    target: u32,
    #[prost(uint64, optional, tag = "9")]
    dead_after: Option<u64>,
    #[prost(uint64, tag = "10")]
    last_cleanup: u64,
    #[prost(message, repeated, tag = "11")]
    outcomes: Vec<StoredOutcomeMessage>,
    /// Absent for the first formats.
    #[prost(uint32, optional, tag = "12")]
    group_format: Option<u32>,
    #[prost(uint32, optional, tag = "13")]
    state_format: Option<u32>,
    #[prost(uint64, tag = "14")]
    accepted_clock: u64,
    /// Absent for no preference.
    #[prost(message, optional, tag = "15")]
    leader_preference: Option<PreferenceMessage>,
    #[prost(uint64, tag = "16")]
    last_leader_move: u64,
    #[prost(uint64, tag = "17")]
    round_trip_us: u64,
    #[prost(message, optional, tag = "18")]
    fixed_timeouts: Option<TimeoutsMessage>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct PreferenceMessage {
    #[prost(string, repeated, tag = "1")]
    regions: Vec<String>,
    #[prost(uint64, tag = "2")]
    interval_us: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct TimeoutsMessage {
    #[prost(uint64, tag = "1")]
    election_us: u64,
    #[prost(uint64, tag = "2")]
    heartbeat_us: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct MemberMessage {
    #[prost(fixed64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    address: String,
    #[prost(string, tag = "4")]
    zone: String,
    #[prost(bool, tag = "5")]
    voter: bool,
    #[prost(bool, tag = "6")]
    standby: bool,
    #[prost(fixed64, tag = "7")]
    replaces: u64,
    #[prost(uint64, tag = "8")]
    since: u64,
    #[prost(string, tag = "9")]
    region: String,
    #[prost(bool, tag = "10")]
    observer_only: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ChangeMessage {
    #[prost(uint64, tag = "1")]
    id: u64,
    /// 1 promote, 2 remove, 3 replace the first replica by the second.
    #[prost(uint32, tag = "2")]
    kind: u32,
    #[prost(fixed64, repeated, tag = "3")]
    ids: Vec<u64>,
    #[prost(bool, tag = "4")]
    force: bool,
    #[prost(uint64, tag = "5")]
    since: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct FinishedMessage {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(message, optional, tag = "2")]
    rejection: Option<RejectionMessage>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct TombstoneMessage {
    #[prost(fixed64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(uint64, tag = "3")]
    index: u64,
    #[prost(uint64, tag = "4")]
    time: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct TokenMessage {
    #[prost(bytes = "vec", tag = "1")]
    digest: Vec<u8>,
    #[prost(uint64, tag = "2")]
    expires: u64,
    #[prost(fixed64, tag = "3")]
    used_by: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct StoredOutcomeMessage {
    #[prost(fixed64, tag = "1")]
    replica: u64,
    #[prost(uint64, tag = "2")]
    incarnation: u64,
    #[prost(uint64, tag = "3")]
    sequence: u64,
    #[prost(message, optional, tag = "4")]
    outcome: Option<OutcomeMessage>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct JoinInfoMessage {
    #[prost(bytes = "vec", tag = "1")]
    group: Vec<u8>,
    #[prost(fixed64, tag = "2")]
    replica: u64,
    #[prost(string, tag = "3")]
    name: String,
    #[prost(message, repeated, tag = "4")]
    founders: Vec<MemberMessage>,
    #[prost(message, repeated, tag = "5")]
    members: Vec<MemberMessage>,
}

pub(super) fn encode_join_info(join_info: &JoinInfo) -> Bytes {
    let messages = |members: &[GroupMember]| members.iter().map(MemberMessage::from).collect();
    JoinInfoMessage {
        group: join_info.group.0.to_be_bytes().to_vec(),
        replica: join_info.replica.0,
        name: join_info.name.clone(),
        founders: messages(&join_info.initial_voters),
        members: messages(&join_info.members),
    }
    .encode_to_vec()
    .into()
}

pub(super) fn decode_join_info(bytes: &[u8]) -> Result<JoinInfo, prost::DecodeError> {
    let message = JoinInfoMessage::decode(bytes)?;
    let group: [u8; 16] = message.group.try_into().unwrap_or_default();
    let members =
        |messages: Vec<MemberMessage>| messages.into_iter().map(GroupMember::from).collect();
    Ok(JoinInfo {
        group: GroupId(u128::from_be_bytes(group)),
        replica: ReplicaId(message.replica),
        name: message.name,
        initial_voters: members(message.founders),
        members: members(message.members),
    })
}

impl From<&GroupMember> for MemberMessage {
    fn from(member: &GroupMember) -> Self {
        let GroupMember { id, name, address } = member.clone();
        Self { id: id.0, name, address, ..Self::default() }
    }
}

impl From<MemberMessage> for GroupMember {
    fn from(message: MemberMessage) -> Self {
        Self { id: ReplicaId(message.id), name: message.name, address: message.address }
    }
}

impl MemberMessage {
    fn with_placement(self, placement: &Placement) -> Self {
        let Placement { region, zone, is_observer_only } = placement.clone();
        Self { region, zone, observer_only: is_observer_only, ..self }
    }

    fn placement(&self) -> Placement {
        let region = self.region.clone();
        let zone = self.zone.clone();
        Placement { region, zone, is_observer_only: self.observer_only }
    }
}

impl From<LeaderPreference> for PreferenceMessage {
    fn from(LeaderPreference { regions, interval_us }: LeaderPreference) -> Self {
        Self { regions, interval_us }
    }
}

impl From<PreferenceMessage> for LeaderPreference {
    fn from(PreferenceMessage { regions, interval_us }: PreferenceMessage) -> Self {
        Self { regions, interval_us }
    }
}

impl From<Timeouts> for TimeoutsMessage {
    fn from(Timeouts { election_us, heartbeat_us }: Timeouts) -> Self {
        Self { election_us, heartbeat_us }
    }
}

impl From<TimeoutsMessage> for Timeouts {
    fn from(TimeoutsMessage { election_us, heartbeat_us }: TimeoutsMessage) -> Self {
        Self { election_us, heartbeat_us }
    }
}

impl From<&MemberRecord> for MemberMessage {
    fn from(record: &MemberRecord) -> Self {
        Self {
            voter: record.role == MemberRole::Voter,
            standby: record.is_standby,
            replaces: record.replaces.map_or(0, |id| id.0),
            since: record.added_index,
            ..Self::from(&record.member).with_placement(&record.placement)
        }
    }
}

impl From<MemberMessage> for MemberRecord {
    fn from(message: MemberMessage) -> Self {
        Self {
            placement: message.placement(),
            role: if message.voter { MemberRole::Voter } else { MemberRole::Observer },
            is_standby: message.standby,
            replaces: (message.replaces != 0).then_some(ReplicaId(message.replaces)),
            added_index: message.since,
            member: message.into(),
        }
    }
}

impl From<&MembershipChange> for ChangeMessage {
    fn from(change: &MembershipChange) -> Self {
        let (kind, ids) = match &change.kind {
            MembershipChangeKind::Promote(ids) => (1, ids.clone()),
            MembershipChangeKind::Remove(ids) => (2, ids.clone()),
            MembershipChangeKind::Replace { old, new } => (3, vec![*old, *new]),
        };
        Self {
            id: change.id,
            kind,
            ids: ids.into_iter().map(|id| id.0).collect(),
            force: change.force,
            since: change.started.0,
        }
    }
}

impl ChangeMessage {
    /// `None` for a kind of a newer release.
    fn into_change(self) -> Option<MembershipChange> {
        let ids: Vec<_> = self.ids.into_iter().map(ReplicaId).collect();
        let kind = match (self.kind, ids.as_slice()) {
            (1, _) => MembershipChangeKind::Promote(ids),
            (2, _) => MembershipChangeKind::Remove(ids),
            (3, [old, new]) => MembershipChangeKind::Replace { old: *old, new: *new },
            _ => return None,
        };
        Some(MembershipChange {
            id: self.id,
            kind,
            force: self.force,
            started: Timestamp(self.since),
        })
    }
}

impl From<&GroupRecord> for GroupRecordMessage {
    fn from(record: &GroupRecord) -> Self {
        let newer = |format: u32, first: u32| (format != first).then_some(format);
        let first = Formats::default();
        let has_preference = record.leader_preference != LeaderPreference::default();

        Self {
            group_format: newer(record.formats.group, first.group),
            state_format: newer(record.formats.state, first.state),
            accepted_clock: record.accepted_clock_until.0,
            leader_preference: has_preference
                .then(|| PreferenceMessage::from(record.leader_preference.clone())),
            last_leader_move: record.last_leader_move.0,
            round_trip_us: record.round_trip_us,
            fixed_timeouts: record.fixed_timeouts.map(TimeoutsMessage::from),
            revision: record.revision,
            founders: record.initial_voters.iter().map(MemberMessage::from).collect(),
            members: record.members.values().map(MemberMessage::from).collect(),
            change: record.change.as_ref().map(ChangeMessage::from),
            finished: record
                .finished_changes
                .iter()
                .map(|FinishedChange { id, rejection }| FinishedMessage {
                    id: *id,
                    rejection: rejection.as_ref().map(RejectionMessage::from),
                })
                .collect(),
            tombstones: record
                .tombstones
                .iter()
                .map(|(id, tombstone)| TombstoneMessage {
                    id: id.0,
                    name: tombstone.name.clone(),
                    index: tombstone.index,
                    time: tombstone.time.0,
                })
                .collect(),
            tokens: record
                .tokens
                .iter()
                .map(|(digest, token)| TokenMessage {
                    digest: digest.0.to_vec(),
                    expires: token.expires.0,
                    used_by: token.used_by.map_or(0, |id| id.0),
                })
                .collect(),
            target: record.target_voters,
            dead_after: record.dead_after_us,
            last_cleanup: record.last_cleanup.0,
            outcomes: record
                .outcomes
                .iter()
                .map(|(request, outcome)| StoredOutcomeMessage {
                    replica: request.replica.0,
                    incarnation: request.incarnation,
                    sequence: request.sequence,
                    outcome: Some(OutcomeMessage::from(outcome)),
                })
                .collect(),
        }
    }
}

impl From<GroupRecordMessage> for GroupRecord {
    fn from(record: GroupRecordMessage) -> Self {
        let members = record.members.into_iter().map(MemberRecord::from);
        let tombstones = record.tombstones.into_iter().map(|message| {
            let TombstoneMessage { id, name, index, time } = message;
            (ReplicaId(id), Tombstone { name, index, time: Timestamp(time) })
        });
        let tokens = record.tokens.into_iter().filter_map(|token| {
            let digest = token.digest.try_into().ok().map(JoinDigest)?;
            let used_by = (token.used_by != 0).then_some(ReplicaId(token.used_by));
            Some((digest, JoinToken { expires: Timestamp(token.expires), used_by }))
        });
        let outcomes = record.outcomes.into_iter().filter_map(|stored| {
            let request = RequestId {
                replica: ReplicaId(stored.replica),
                incarnation: stored.incarnation,
                sequence: stored.sequence,
            };
            Some((request, stored.outcome?.into()))
        });
        let finished = record.finished.into_iter();
        let first = Formats::default();

        Self {
            formats: Formats {
                group: record.group_format.unwrap_or(first.group),
                state: record.state_format.unwrap_or(first.state),
            },
            accepted_clock_until: Timestamp(record.accepted_clock),
            leader_preference: record.leader_preference.unwrap_or_default().into(),
            last_leader_move: Timestamp(record.last_leader_move),
            round_trip_us: record.round_trip_us,
            fixed_timeouts: record.fixed_timeouts.map(Timeouts::from),
            revision: record.revision,
            initial_voters: record.founders.into_iter().map(GroupMember::from).collect(),
            members: members.map(|member| (member.member.id, member)).collect(),
            change: record.change.and_then(ChangeMessage::into_change),
            finished_changes: finished
                .map(|message| FinishedChange {
                    id: message.id,
                    rejection: message.rejection.map(MembershipRejection::from),
                })
                .collect(),
            tombstones: tombstones.collect(),
            tokens: tokens.collect(),
            target_voters: record.target,
            dead_after_us: record.dead_after,
            last_cleanup: Timestamp(record.last_cleanup),
            outcomes: outcomes.collect(),
        }
    }
}
