//! The Raft configuration changes that a membership change requires.

use super::{Conf, GroupRecord, MAX_VOTERS, MembershipChangeKind};
use crate::types::ReplicaId;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfChange {
    AddLearner(ReplicaId),
    Promote(ReplicaId),
    Remove(ReplicaId),
    /// Enters a joint configuration of the current one and the one with these changes.
    EnterJoint {
        voters: Vec<ReplicaId>,
        /// The removed members.
        gone: Vec<ReplicaId>,
    },
    LeaveJoint,
}

impl ConfChange {
    pub fn apply_to(&self, conf: &Conf) -> Conf {
        let mut next = conf.clone();
        match self {
            Self::AddLearner(id) => {
                next.learners.insert(*id);
            }
            Self::Promote(id) => promote(&mut next, *id),
            Self::Remove(id) => remove(&mut next, *id),
            Self::EnterJoint { voters, gone } => {
                next.outgoing.clone_from(&conf.voters);
                for id in voters {
                    promote(&mut next, *id);
                }
                for id in gone {
                    remove(&mut next, *id);
                }
            }
            Self::LeaveJoint => {
                next.outgoing.clear();
                next.learners.append(&mut next.learners_next);
            }
        }
        next
    }

    pub fn promoted(&self) -> &[ReplicaId] {
        match self {
            Self::Promote(id) => std::slice::from_ref(id),
            Self::EnterJoint { voters, .. } => voters,
            Self::AddLearner(_) | Self::Remove(_) | Self::LeaveJoint => &[],
        }
    }
}

fn promote(conf: &mut Conf, id: ReplicaId) {
    conf.learners.remove(&id);
    conf.voters.insert(id);
}

fn remove(conf: &mut Conf, id: ReplicaId) {
    conf.learners.remove(&id);
    conf.voters.remove(&id);
}

impl GroupRecord {
    pub fn next_conf_change(&self, conf: &Conf) -> Option<ConfChange> {
        if conf.is_joint() {
            return Some(ConfChange::LeaveJoint);
        }
        let change =
            self.change.as_ref().and_then(|change| self.conf_change_for(&change.kind, conf));
        change.or_else(|| {
            let new = self.members.keys().find(|id| !conf.contains(**id));
            new.map(|id| ConfChange::AddLearner(*id))
        })
    }

    pub fn is_partly_applied(&self, conf: &Conf) -> bool {
        match self.change.as_ref().map(|change| &change.kind) {
            None => false,
            Some(MembershipChangeKind::Promote(ids)) => {
                ids.iter().any(|id| conf.voters.contains(id))
            }
            Some(MembershipChangeKind::Remove(ids)) => ids.iter().any(|id| !conf.contains(*id)),
            Some(MembershipChangeKind::Replace { new, .. }) => conf.voters.contains(new),
        }
    }

    /// The next configuration change of one membership change; `None` if it is completed.
    pub(super) fn conf_change_for(
        &self,
        kind: &MembershipChangeKind,
        conf: &Conf,
    ) -> Option<ConfChange> {
        match kind {
            MembershipChangeKind::Promote(ids) => {
                let left: Vec<_> =
                    ids.iter().copied().filter(|id| !conf.voters.contains(id)).collect();
                match left.as_slice() {
                    [] => None,
                    [one] => Some(ConfChange::Promote(*one)),
                    _ => Some(ConfChange::EnterJoint { voters: left, gone: Vec::new() }),
                }
            }
            MembershipChangeKind::Remove(ids) => {
                let voters: Vec<_> =
                    ids.iter().copied().filter(|id| conf.voters.contains(id)).collect();
                match voters.as_slice() {
                    [] => {
                        ids.iter().find(|id| conf.contains(**id)).map(|id| ConfChange::Remove(*id))
                    }
                    [one] => Some(ConfChange::Remove(*one)),
                    _ => Some(ConfChange::EnterJoint { voters: Vec::new(), gone: voters }),
                }
            }
            MembershipChangeKind::Replace { old, new } => {
                self.conf_change_for_replacement(conf, *old, *new)
            }
        }
    }

    /// Within a zone both changes happen in one step, so that no zone ever has an additional voter.
    /// Across zones the new replica is promoted first, unless that exceeds the limit of voters.
    fn conf_change_for_replacement(
        &self,
        conf: &Conf,
        old: ReplicaId,
        new: ReplicaId,
    ) -> Option<ConfChange> {
        let is_full = conf.voters.len() >= MAX_VOTERS && self.formats.group >= 2;
        match (conf.voters.contains(&new), conf.contains(old)) {
            (true, false) => None,
            (true, true) => Some(ConfChange::Remove(old)),
            (false, _)
                if (is_full || self.is_same_zone(old, new)) && conf.voters.contains(&old) =>
            {
                Some(ConfChange::EnterJoint { voters: vec![new], gone: vec![old] })
            }
            (false, _) => Some(ConfChange::Promote(new)),
        }
    }
}
