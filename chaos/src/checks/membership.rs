//! MEM-1: a leader was elected by a quorum of its own configuration, without removed replicas.
//! MEM-2: consecutive configurations differ by one step, so that their quorums overlap. MEM-3: all
//! replicas have the same membership at the same entry. MEM-4: a removed member keeps a tombstone
//! and never returns. MEM-5: a new voter has caught up.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_cluster::members::{Conf, GroupRecord, StoredConf};
use muster_cluster::types::ReplicaId;

use super::votes::Votes;
use super::{Violation, require};
use crate::checks::log_model::LogModel;
use crate::simulation::hash::StableHasher;
use crate::simulation::network::NodeIndex;
use crate::simulation::replica::{node_of, replica_id};

/// All memberships so far, by the index of the entry that changed them.
#[derive(Debug)]
pub(crate) struct MembershipChecks {
    initial_conf: Conf,
    changes: BTreeMap<u64, MembershipChange>,
}

#[derive(Debug)]
struct MembershipChange {
    hash: u64,
    conf: Conf,
    record: Arc<GroupRecord>,
}

pub(crate) fn is_single_voter(conf: &Conf, id: ReplicaId) -> bool {
    !conf.is_joint() && conf.voters.len() == 1 && conf.voters.contains(&id)
}

impl MembershipChecks {
    pub(crate) fn new(founders: usize) -> Self {
        let initial_conf = Conf::from_voters((0..founders).map(replica_id));
        Self { initial_conf, changes: BTreeMap::new() }
    }

    /// The configurations under which the entry at `index` may have been committed. A change takes
    /// effect when it is applied, so the previous configuration may still have been in use.
    pub(crate) fn confs_at(&self, index: u64) -> Vec<Conf> {
        let mut confs: Vec<Conf> = Vec::new();
        let before = self.changes.range(..index).rev().map(|(_, seen)| &seen.conf);
        for conf in before.chain([&self.initial_conf]) {
            if confs.last() != Some(conf) {
                confs.push(conf.clone());
            }
            if confs.len() == 2 {
                break;
            }
        }
        confs
    }

    /// The newest membership of any replica.
    pub(crate) fn newest_record(&self) -> Option<&Arc<GroupRecord>> {
        self.changes.last_key_value().map(|(_, seen)| &seen.record)
    }

    /// The newest configuration of any replica.
    pub(crate) fn newest_conf(&self) -> &Conf {
        self.changes.last_key_value().map_or(&self.initial_conf, |(_, seen)| &seen.conf)
    }

    /// The index of the entry that made the newest configuration; 0 for the initial one.
    pub(crate) fn newest_conf_index(&self) -> u64 {
        let newest = self.newest_conf();
        let same = self.changes.iter().rev().take_while(|(_, seen)| seen.conf == *newest);
        let is_initial = same.clone().count() == self.changes.len() && *newest == self.initial_conf;
        if is_initial {
            return 0;
        }
        same.last().map_or(0, |(index, _)| *index)
    }

    /// `node` became the leader of `term`.
    pub(crate) fn check_leader(
        node: NodeIndex,
        term: u64,
        conf: &Conf,
        votes: &Votes,
    ) -> Result<(), Violation> {
        let id = replica_id(node);
        // A single voter sends no vote requests.
        let fit = |voter: ReplicaId| votes.has_voted_for(node_of(voter), term, id.0);
        require(is_single_voter(conf, id) || conf.is_quorum(fit), "MEM-1", || {
            format!("replica {node} leads term {term} without a quorum of {conf:?}")
        })
    }

    /// `node` applied this membership and configuration. `disk` returns the log on a replica's
    /// disk, `lag` is the maximum number of entries that a new voter may miss.
    pub(crate) fn check_change<'a>(
        &mut self,
        node: NodeIndex,
        record: &Arc<GroupRecord>,
        conf: &Conf,
        lag: u64,
        disk: impl Fn(NodeIndex) -> Option<&'a LogModel>,
    ) -> Result<(), Violation> {
        let index = record.revision;
        let stored = StoredConf { conf: conf.clone(), record: Some(GroupRecord::clone(record)) };
        let mut fold = StableHasher::new();
        fold.add_bytes(&stored.encode());
        let hash = fold.finish();
        if let Some(seen) = self.changes.get(&index) {
            return require(seen.hash == hash, "MEM-3", || {
                format!("the membership of replica {node} differs from the others at entry {index}")
            });
        }

        let before = self.newest_conf();
        require(is_one_step(before, conf), "MEM-2", || {
            format!("entry {index} changes the configuration from {before:?} to {conf:?}")
        })?;

        for id in conf.voters.iter().filter(|id| !before.votes(**id)) {
            let last = disk(node_of(*id)).map_or(0, LogModel::last_index);
            require(last + lag + 1 >= index, "MEM-5", || {
                format!(
                    "replica {} becomes a voter at entry {index}, but its log ends at {last}",
                    node_of(*id)
                )
            })?;
        }

        if let Some(before) = self.newest_record() {
            let forgotten = |id: &&ReplicaId| {
                !record.members.contains_key(id) && !record.tombstones.contains_key(id)
            };
            let known = before.members.keys().chain(before.tombstones.keys());
            let lost = known.clone().find(forgotten);
            let back = before.tombstones.keys().find(|id| record.members.contains_key(id));
            require(lost.is_none() && back.is_none(), "MEM-4", || {
                format!("entry {index} drops {lost:?} without a tombstone, or restores {back:?}")
            })?;
        }

        let record = Arc::clone(record);
        self.changes.insert(index, MembershipChange { hash, conf: conf.clone(), record });
        Ok(())
    }
}

/// Whether quorums of both configurations overlap.
fn is_one_step(before: &Conf, after: &Conf) -> bool {
    match (before.is_joint(), after.is_joint()) {
        (false, false) => before.voters.symmetric_difference(&after.voters).count() <= 1,
        (false, true) => after.outgoing == before.voters,
        (true, false) => after.voters == before.voters,
        (true, true) => before == after,
    }
}
