//! The group record and Raft's configuration as of the last entry that was sent to the applier.
//!
//! They change when entries are sent, not when the applier reports them as applied. Snapshots are
//! requested in the same order, so these values always match the snapshot's state.
//!
//! A follower learns that a change is committed one message later than the leader, and only then
//! uses the new voters. Until that moment, the group tolerates only the failures that both the old
//! and the new voters tolerate.
//!
//! A removed replica must not stop too early. Suppose that `a` and `b` are the only voters, and `a`
//! is removed. Until `b` knows that the removal is committed, `b` needs the vote of `a` to become
//! leader.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_hooks::mutant;
use protobuf::Message as _;
use raft::StateRole;
use raft::eraftpb::{ConfChangeType, ConfChangeV2, Entry, EntryType};

use super::io::Output;
use super::{Core, CoreConfig, CoreError, raft_conf};
use crate::client_sessions::{self, Envelope};
use crate::log::LoadedLog;
use crate::members::{
    Conf, GroupRecord, LogPosition, MembershipCommand, MembershipOutcome, MembershipRequest,
    StoredConf,
};
use crate::snapshot::SnapshotMeta;
use crate::types::{GroupMember, ReplicaId, Timestamp};

pub(super) struct MembershipState {
    pub(super) record: Arc<GroupRecord>,
    pub(super) conf: Conf,
    /// Log time of the last entry that was sent to the applier.
    pub(super) time: Timestamp,
    pub(super) is_removed: bool,
    /// The removal of this replica was committed while it led; it stays until the remaining members
    /// know.
    pub(super) own_removal: Option<OwnRemoval>,
    persisted_removals: BTreeSet<ReplicaId>,
}

pub(super) struct OwnRemoval {
    index: u64,
    remaining_voters: BTreeSet<ReplicaId>,
}

impl MembershipState {
    /// Reads the stored membership; without one, uses the settings.
    pub(super) fn new(
        config: &CoreConfig,
        log: &LoadedLog,
        snapshot: Option<&SnapshotMeta>,
    ) -> Result<Self, CoreError> {
        let given = Conf::from_voters(config.initial_voters.iter().map(|founder| founder.id));
        let StoredConf { conf, record } = stored_conf(log, snapshot)?
            .unwrap_or_else(|| StoredConf { conf: given.clone(), record: None });
        // Without a stored record, only the settings contain the voters' addresses. They may
        // contain additional voters that are still to join: a restored group starts with one.
        if record.is_none() && !conf.voters.is_subset(&given.voters) {
            let ids = |conf: &Conf| conf.voters.iter().map(|id| id.0).collect();
            return Err(CoreError::VoterMismatch { stored: ids(&conf), given: ids(&given) });
        }

        let group = record.unwrap_or_else(|| record_from_settings(config, &given, &conf));
        let time = snapshot.map_or(Timestamp(0), |meta| meta.time);
        let is_voter = conf.voters.contains(&config.me);
        let persisted_removals =
            if is_voter { group.tombstones.keys().copied().collect() } else { BTreeSet::new() };
        let record = Arc::new(group);
        Ok(Self { record, conf, time, is_removed: false, own_removal: None, persisted_removals })
    }

    fn to_output(&self) -> Output {
        Output::MembershipChanged { record: Arc::clone(&self.record), conf: self.conf.clone() }
    }

    pub(super) fn encode(&self) -> bytes::Bytes {
        let record = (self.record.revision > 0).then(|| GroupRecord::clone(&self.record));
        StoredConf { conf: self.conf.clone(), record }.encode()
    }
}

/// The group record according to the settings, without the voters that are still to join.
fn record_from_settings(config: &CoreConfig, given: &Conf, stored: &Conf) -> GroupRecord {
    let is_to_join = |member: &GroupMember| {
        given.voters.contains(&member.id) && !stored.voters.contains(&member.id)
    };
    let joined = |members: &[GroupMember]| -> Vec<GroupMember> {
        members.iter().filter(|member| !is_to_join(member)).cloned().collect()
    };
    GroupRecord::from_settings(joined(&config.initial_voters), &joined(&config.members))
}

fn stored_conf(
    log: &LoadedLog,
    snapshot: Option<&SnapshotMeta>,
) -> Result<Option<StoredConf>, prost::DecodeError> {
    let bytes = snapshot.map(|meta| &meta.conf).or(log.conf.as_ref());
    bytes.map(|bytes| StoredConf::decode(bytes)).transpose()
}

/// The configuration after the last entry of a log, committed or not; `None` if nothing is stored.
pub fn last_conf(
    log: &LoadedLog,
    snapshot: Option<&SnapshotMeta>,
) -> Result<Option<StoredConf>, CoreError> {
    let Some(StoredConf { mut conf, record }) = stored_conf(log, snapshot)? else {
        return Ok(None);
    };

    let mut group = record.unwrap_or_default();
    let applied = snapshot.map_or(0, |meta| meta.index);
    for entry in log.entries.iter().filter(|entry| entry.index > applied) {
        let position = LogPosition { index: entry.index, time: Timestamp(0) };
        if entry.kind == client_sessions::MEMBERSHIP_REQUEST {
            let unknown = CoreError::UnknownEntry { index: entry.index };
            let request = Envelope::read(entry.data.clone()).ok();
            let request = request
                .and_then(|envelope| MembershipRequest::decode(&envelope.membership_request))
                .ok_or(unknown)?;
            group.apply(position, None, request, &conf);
        } else if entry.kind == client_sessions::CONF_CHANGE
            && let Some(step) = group.next_conf_change(&conf)
            && raft_conf::is_conf_change(&entry.data, &step)
            && let Some(after) = group.apply_conf_change(position, &step, &conf)
        {
            conf = after;
        }
    }
    Ok(Some(StoredConf { conf, record: Some(group) }))
}

impl Core {
    pub fn record(&self) -> &Arc<GroupRecord> {
        &self.membership.record
    }

    pub fn conf(&self) -> &Conf {
        &self.membership.conf
    }

    /// The replicas that may be told that they were removed. They stop for good then, so this replica
    /// must not need their votes again after a crash. An observer tells none: it cannot inform the
    /// remaining voters, which need these votes until they know of the removal.
    pub fn persisted_removals(&self) -> &BTreeSet<ReplicaId> {
        &self.membership.persisted_removals
    }

    pub(super) fn update_persisted_removals(&mut self, out: &mut Vec<Output>) {
        let MembershipState { record, conf, persisted_removals, .. } = &mut self.membership;
        if record.tombstones.len() != persisted_removals.len()
            && conf.voters.contains(&self.config.me)
            && !self.writes.commits_conf()
        {
            *persisted_removals = record.tombstones.keys().copied().collect();
            out.push(Output::RemovalsPersisted);
        }
    }

    /// Applies membership requests and configuration changes before the entries are sent to the
    /// applier. Stops before the entry that removes this replica.
    pub(super) fn apply_membership_entries(
        &mut self,
        entries: &[Entry],
        own: &BTreeSet<u64>,
        out: &mut Vec<Output>,
    ) -> Result<(), CoreError> {
        for entry in entries {
            if self.membership.is_removed || self.membership.own_removal.is_some() {
                break;
            }
            if entry.data.is_empty() && entry.context.is_empty() {
                continue;
            }

            self.membership.time =
                client_sessions::next_log_time(self.membership.time, &entry.context);
            match entry.get_entry_type() {
                EntryType::EntryConfChangeV2 => self.apply_conf_change(entry, out)?,
                EntryType::EntryNormal
                    if client_sessions::is_membership_context(&entry.context) =>
                {
                    let (sequence, outcome) = self.apply_membership_request(entry, out)?;
                    // The record is published before the result, so that the caller sees the change.
                    if own.contains(&entry.index) {
                        out.push(Output::MembershipApplied { sequence, outcome });
                    }
                }
                EntryType::EntryNormal | EntryType::EntryConfChange => {}
            }
        }
        Ok(())
    }

    pub(super) fn is_before_own_removal(&self, index: u64) -> bool {
        self.membership.own_removal.as_ref().is_none_or(|leaving| index < leaving.index)
    }

    /// Returns the sequence number of the request, and its outcome.
    fn apply_membership_request(
        &mut self,
        entry: &Entry,
        out: &mut Vec<Output>,
    ) -> Result<(u64, MembershipOutcome), CoreError> {
        let unknown = CoreError::UnknownEntry { index: entry.index };
        let envelope = Envelope::read(entry.data.clone()).ok().ok_or(unknown)?;
        let unknown = CoreError::UnknownEntry { index: entry.index };
        let request = MembershipRequest::decode(&envelope.membership_request).ok_or(unknown)?;
        if let MembershipCommand::RaiseFormats { formats } = &request.command {
            self.check_formats(*formats)?;
        }

        let id = envelope.request();
        let position = LogPosition { index: entry.index, time: self.membership.time };
        // Requests of the leader itself have sequence number 0 and get no response.
        let request_id = (id.sequence > 0).then_some(id);
        let tombstones_before = self.tombstone_count();
        let group = Arc::make_mut(&mut self.membership.record);
        let outcome = group.apply(position, request_id, request, &self.membership.conf);

        self.publish_membership(entry.index, tombstones_before, out);
        Ok((id.sequence, outcome))
    }

    fn apply_conf_change(&mut self, entry: &Entry, out: &mut Vec<Output>) -> Result<(), CoreError> {
        let Some(step) = self.membership.record.next_conf_change(&self.membership.conf) else {
            return Ok(());
        };
        if !raft_conf::is_conf_change(&entry.data, &step) {
            return Ok(());
        }

        let position = LogPosition { index: entry.index, time: self.membership.time };
        let tombstones_before = self.tombstone_count();
        let was_member = self.membership.conf.contains(self.config.me);
        let mut group = self.membership.record.as_ref().clone();
        let Some(after) = group.apply_conf_change(position, &step, &self.membership.conf) else {
            return Ok(());
        };

        if was_member && !after.contains(self.config.me) {
            // raft-rs panics if a leader removes itself.
            if self.node.raft.state == StateRole::Leader {
                let index = entry.index;
                let remaining_voters = after.voters;
                self.membership.own_removal = Some(OwnRemoval { index, remaining_voters });
            } else {
                self.mark_removed(out);
            }
            return Ok(());
        }

        self.membership.record = Arc::new(group);
        self.membership.conf = after;
        if mutant!(StepTwice) {
            self.node.apply_conf_change(&raft_conf::to_conf_change(&step))?;
        }
        let raft_state = self.node.apply_conf_change(&raft_conf::to_conf_change(&step))?;
        debug_assert_eq!(raft_conf::from_raft(&raft_state), self.membership.conf);
        self.publish_membership(entry.index, tombstones_before, out);
        Ok(())
    }

    pub(super) fn install_membership(&mut self, meta: &SnapshotMeta, out: &mut Vec<Output>) {
        // The configuration was validated when the snapshot was offered.
        let Ok(StoredConf { conf, record }) = StoredConf::decode(&meta.conf) else { return };
        self.membership.conf = conf;
        self.membership.time = meta.time;
        let Some(record) = record else { return };
        self.membership.record = Arc::new(record);
        out.push(self.membership.to_output());
    }

    /// Removes this replica once a majority of the remaining voters knows that the removal is
    /// committed.
    ///
    /// Until then its vote may be needed: of two voters, the other one cannot know that it is the
    /// only one left. If this replica loses leadership before, it stays as a voting follower until
    /// the next leader's entries remove it.
    pub(super) fn complete_own_removal(&mut self, out: &mut Vec<Output>) {
        let Some(leaving) = &self.membership.own_removal else { return };
        let raft = &self.node.raft;
        let knows = |id: &&ReplicaId| {
            raft.prs().get(id.0).is_some_and(|peer| peer.committed_index >= leaving.index)
        };
        let is_known = leaving.remaining_voters.iter().filter(knows).count()
            > leaving.remaining_voters.len() / 2;
        if is_known && raft.state == StateRole::Leader {
            self.mark_removed(out);
        }
    }

    #[cfg(test)]
    pub(super) fn has_own_removal(&self) -> bool {
        self.membership.own_removal.is_some()
    }

    /// The commit index to persist. A leader excludes its own removal: if it restarts before the
    /// remaining members know of the removal, it must start as a member.
    pub(super) fn durable_commit(&self, committed: &[Entry]) -> u64 {
        let raft = &self.node.raft;
        let leads = raft.state == StateRole::Leader;
        let removal = match &self.membership.own_removal {
            Some(leaving) => Some(leaving.index),
            None => {
                committed.iter().find(|it| leads && self.may_remove_self(it)).map(|it| it.index)
            }
        };
        removal.map_or(raft.raft_log.committed, |index| raft.raft_log.committed.min(index - 1))
    }

    /// Whether the entry removes this replica, or completes a joint change that may remove it.
    fn may_remove_self(&self, entry: &Entry) -> bool {
        let Some(step) = conf_change_in(entry) else { return false };
        let me = self.config.me.0;
        let removes_me = |change: &raft::eraftpb::ConfChangeSingle| {
            change.node_id == me && change.get_change_type() == ConfChangeType::RemoveNode
        };
        let leaves_joint = step.changes.is_empty();
        let stays_voter = self.membership.conf.voters.contains(&self.config.me);
        (leaves_joint && !stays_voter) || step.changes.iter().any(removes_me)
    }

    pub(super) fn mark_removed(&mut self, out: &mut Vec<Output>) {
        if !self.membership.is_removed {
            self.membership.is_removed = true;
            out.push(Output::Removed);
        }
    }

    fn tombstone_count(&self) -> usize {
        self.membership.record.tombstones.len()
    }

    fn publish_membership(&mut self, index: u64, tombstones_before: usize, out: &mut Vec<Output>) {
        let group = &self.membership.record;
        if group.tombstones.len() > tombstones_before {
            let fresh = group.tombstones.iter().filter(|(_, tombstone)| tombstone.index == index);
            let replicas: Vec<ReplicaId> = fresh.map(|(id, _)| *id).collect();
            if replicas.contains(&self.config.me) {
                self.mark_removed(out);
                return;
            }
            out.push(Output::CloseSessions { at: index, replicas });
        }
        self.last_contacts.retain(|id, _| group.members.contains_key(id));
        self.contacts.retain(|id| group.members.contains_key(id));
        out.push(self.membership.to_output());
    }
}

pub(super) fn conf_change_in(entry: &Entry) -> Option<ConfChangeV2> {
    if entry.get_entry_type() != EntryType::EntryConfChangeV2 {
        return None;
    }
    ConfChangeV2::parse_from_bytes(&entry.data).ok()
}
