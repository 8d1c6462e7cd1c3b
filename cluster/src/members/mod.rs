//! The *group record*: the replicated membership state. It changes only by log entries, so it is
//! identical on all replicas. Pure: no IO, clock or randomness.
//!
//! ```text
//!  command ─▶ log ─▶ record: rejected, completed, or started as the current change
//!                                                    │
//!            the leader's controller proposes the next Raft configuration change
//!                                                    │
//!                         log ─▶ configuration and record: next step, or completed
//! ```
//!
//! Only one change is in progress at a time. Its next step depends only on record and configuration
//! ([`GroupRecord::next_conf_change`]), so a new leader can continue it, and all replicas ignore an
//! entry that is not the next step. New members are added to the configuration as learners without
//! a membership change.

mod apply;
mod command;
mod conf;
mod conf_change;
mod formats;
mod regions;
#[cfg(test)]
mod tests;
mod wire;

use std::collections::{BTreeMap, VecDeque};

pub(crate) use apply::LogPosition;
use bytes::Bytes;
pub use command::{MembershipCommand, MembershipOutcome, MembershipRejection, MembershipRequest};
pub use conf::{Conf, StoredConf};
pub use conf_change::ConfChange;
pub use formats::Formats;
pub use regions::{LeaderPreference, Placement, Timeouts};
use sha2::{Digest, Sha256};

use crate::types::{GroupId, GroupMember, ReplicaId, RequestId, Timestamp};

/// The newest format of membership commands that this release supports. Increase it in every
/// release that changes the meaning of commands or configuration changes.
pub const FORMAT: u32 = 2;
pub const MAX_MEMBERS: usize = 32;
/// Maximum number of voters: more only increase latency.
pub const MAX_VOTERS: usize = 9;
pub const MAX_TOKENS: usize = 256;
/// Maximum number of removed replicas, which are stored permanently.
pub const MAX_TOMBSTONES: usize = 4096;
/// Maximum number of stored results, of changes and of commands.
pub const MAX_STORED_RESULTS: usize = 64;
/// Maximum size of a name, an address or a zone, in bytes.
pub const MAX_TEXT: usize = 256;

/// The digest of a join token. The token itself is never replicated.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JoinDigest(pub [u8; 32]);

impl JoinDigest {
    pub fn new(token: &str) -> Self {
        let mut hash = Sha256::new();
        hash.update(b"muster join token\0");
        hash.update(token.as_bytes());
        Self(hash.finalize().into())
    }
}

impl std::fmt::Debug for JoinDigest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("JoinDigest")
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberRole {
    Voter,
    /// Receives the log and serves clients, but does not vote: a Raft learner.
    #[default]
    Observer,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberRecord {
    pub member: GroupMember,
    pub placement: Placement,
    pub role: MemberRole,
    /// The member is not promoted automatically.
    pub is_standby: bool,
    /// The member of the same name that it replaces once it has caught up.
    pub replaces: Option<ReplicaId>,
    /// Index of the entry that added it; 0 for initial members.
    pub added_index: u64,
}

impl MemberRecord {
    /// Whether it may become a voter automatically.
    pub(crate) fn is_promotable(&self) -> bool {
        !self.is_standby && !self.placement.is_observer_only
    }
}

/// A removed replica. Its id is never accepted again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tombstone {
    pub name: String,
    /// Index of the entry that removed it.
    pub index: u64,
    pub time: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinToken {
    pub expires: Timestamp,
    /// The replica that joined with it; only that one may repeat the request.
    pub used_by: Option<ReplicaId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipChangeKind {
    /// Makes observers voters, in one step.
    Promote(Vec<ReplicaId>),
    Remove(Vec<ReplicaId>),
    Replace {
        old: ReplicaId,
        /// The observer to promote.
        new: ReplicaId,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipChange {
    /// Index of the entry that started it.
    pub id: u64,
    pub kind: MembershipChangeKind,
    /// Continue even if the group may lose its quorum.
    pub force: bool,
    pub started: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinishedChange {
    /// [`MembershipChange::id`].
    pub id: u64,
    /// Why it was cancelled; `None` if it completed.
    pub rejection: Option<MembershipRejection>,
}

/// The replicated membership state, identical on all replicas at the same entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupRecord {
    /// Index of the last entry that changed it; 0 while it contains only the settings.
    pub revision: u64,
    /// The voters with which the log starts.
    pub initial_voters: Vec<GroupMember>,
    pub members: BTreeMap<ReplicaId, MemberRecord>,
    pub change: Option<MembershipChange>,
    /// Results of the last changes, oldest first.
    pub finished_changes: VecDeque<FinishedChange>,
    pub tombstones: BTreeMap<ReplicaId, Tombstone>,
    pub tokens: BTreeMap<JoinDigest, JoinToken>,
    /// Target number of voters, up to which observers are promoted automatically; 0 means
    /// [`MAX_VOTERS`].
    pub target_voters: u32,
    /// A voter is replaced automatically after this silence in microseconds; `None` disables it.
    pub dead_after_us: Option<u64>,
    /// Log time of the last automatic replacement.
    pub last_cleanup: Timestamp,
    pub formats: Formats,
    /// An operator allowed log time to step to the voters' clocks up to this time.
    pub accepted_clock_until: Timestamp,
    pub leader_preference: LeaderPreference,
    /// Log time of the last automatic transfer of leadership to a preferred region; 0 for none.
    pub last_leader_move: Timestamp,
    /// The longest round-trip time between two voters in microseconds, from which the timeouts are
    /// derived; 0 within a local network.
    pub round_trip_us: u64,
    /// Set by an operator; they replace the derived ones.
    pub fixed_timeouts: Option<Timeouts>,
    /// Results of the last commands, oldest first, so that a repeated command is applied once.
    pub(crate) outcomes: VecDeque<(RequestId, MembershipOutcome)>,
}

/// The data with which a new member starts, see [`crate::bootstrap::join`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinInfo {
    pub group: GroupId,
    pub replica: ReplicaId,
    pub name: String,
    pub initial_voters: Vec<GroupMember>,
    pub members: Vec<GroupMember>,
}

impl JoinInfo {
    pub fn encode(&self) -> Bytes {
        wire::encode_join_info(self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, prost::DecodeError> {
        wire::decode_join_info(bytes)
    }
}

impl GroupRecord {
    /// Whether `id` has taken the name of a voter that is still a member. Until that one is removed,
    /// the quorum counts on a replica that is gone.
    pub fn is_replacing_voter(&self, id: ReplicaId) -> bool {
        let Some(own) = self.members.get(&id) else { return false };
        let Some(old) = own.replaces.and_then(|old| self.members.get(&old)) else { return false };
        // The roles are exchanged before the change is complete.
        old.role == MemberRole::Voter || own.role == MemberRole::Voter
    }

    pub fn from_settings(initial_voters: Vec<GroupMember>, members: &[GroupMember]) -> Self {
        let is_founder = |id: ReplicaId| initial_voters.iter().any(|founder| founder.id == id);
        let record = |member: &GroupMember| MemberRecord {
            member: member.clone(),
            placement: Placement::default(),
            role: if is_founder(member.id) { MemberRole::Voter } else { MemberRole::Observer },
            is_standby: false,
            replaces: None,
            added_index: 0,
        };
        let members = members.iter().map(|member| (member.id, record(member))).collect();
        Self { initial_voters, members, ..Self::default() }
    }

    /// The voters. In a joint configuration, these are both the old and the new voters.
    pub fn voters(&self) -> impl Iterator<Item = &MemberRecord> {
        self.members.values().filter(|member| member.role == MemberRole::Voter)
    }

    pub fn member_addresses(&self) -> Vec<GroupMember> {
        self.members.values().map(|member| member.member.clone()).collect()
    }

    pub fn join_info(&self, group: GroupId, replica: ReplicaId) -> Option<JoinInfo> {
        let name = self.members.get(&replica)?.member.name.clone();
        let initial_voters = self.initial_voters.clone();
        let members = self.member_addresses();
        Some(JoinInfo { group, replica, name, initial_voters, members })
    }

    pub fn outcome(&self, request: RequestId) -> Option<&MembershipOutcome> {
        self.outcomes.iter().find(|(asked, _)| *asked == request).map(|(_, outcome)| outcome)
    }

    /// The result of a change; `None` while it is in progress or if it is no longer stored.
    pub fn finished_change(&self, change: u64) -> Option<&FinishedChange> {
        self.finished_changes.iter().find(|finished| finished.id == change)
    }
}

/// Generates the id of the member that the entry `index` adds: identical on all replicas, and
/// different for every entry.
fn generate_id(record: &GroupRecord, name: &str, index: u64) -> ReplicaId {
    let mut hash = Sha256::new();
    hash.update(b"muster replica\0");
    for founder in &record.initial_voters {
        hash.update(founder.id.0.to_be_bytes());
    }
    hash.update(index.to_be_bytes());
    hash.update(name.as_bytes());
    let digest: [u8; 32] = hash.finalize().into();
    let mut id = digest.iter().take(8).fold(0, |id, byte| (id << 8) | u64::from(*byte));
    // 0 means "no replica" in raft-rs.
    let taken = |id| {
        let id = ReplicaId(id);
        record.members.contains_key(&id) || record.tombstones.contains_key(&id)
    };
    while id == 0 || taken(id) {
        id = id.wrapping_add(1);
    }
    ReplicaId(id)
}
