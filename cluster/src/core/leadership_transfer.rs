//! Transfers of leadership, and the choice of the successor.

use std::cmp::Reverse;

use raft::StateRole;

use super::message::{Kind, MemberHealthReport, TransferLeaderRequest};
use super::{Core, Output};
use crate::disk::DiskHealth;
use crate::types::ReplicaId;

/// Election timeouts between two attempts to leave a full disk or a wrong clock. Raft drops all
/// proposals during an attempt, which takes one timeout if it fails.
const RETRY_TIMEOUTS: u64 = 4;

impl Core {
    pub(super) fn transfer_leadership(&mut self, to: Option<ReplicaId>, out: &mut Vec<Output>) {
        let raft = &self.node.raft;
        if raft.state != StateRole::Leader {
            if let Some(leader) = self.leadership.leader {
                let request = TransferLeaderRequest::new(to);
                out.push(Output::control(leader, Kind::TransferLeader(request)));
            }
            return;
        }
        let to = to.or_else(|| self.successor(|_| true));
        let voters = &self.membership.conf.voters;
        if let Some(to) = to.filter(|to| *to != self.config.me && voters.contains(to)) {
            self.node.transfer_leader(to.0);
        }
    }

    /// Transfers leadership if this replica's disk is full or its clock is wrong, and a voter without
    /// that problem can take over. Returns whether a transfer has started.
    pub(super) fn transfer_from_faulty_leader(&mut self) -> bool {
        // Before that, not all voters have reported their health.
        let is_stable = self.ticks_as_leader() > self.election_ticks();
        if !is_stable
            || self.node.raft.lead_transferee.is_some()
            || self.ticks < self.controller.next_transfer_tick
        {
            return false;
        }
        let to = self.successor_with_disk_space().or_else(|| self.successor_with_correct_clock());
        let Some(to) = to else { return false };
        self.controller.next_transfer_tick = self.ticks + RETRY_TIMEOUTS * self.election_ticks();
        self.node.transfer_leader(to.0);
        true
    }

    /// `None` unless this replica's disk is full.
    fn successor_with_disk_space(&self) -> Option<ReplicaId> {
        if self.disk != DiskHealth::Full {
            return None;
        }
        let has_space =
            |id| matches!(self.reported_disk(id), Some(DiskHealth::Healthy | DiskHealth::Low));
        self.successor(|id| has_space(id) && self.can_take_over(id))
    }

    /// Whether a voter keeps up, and would not return leadership because it is being removed.
    pub(super) fn can_take_over(&self, id: ReplicaId) -> bool {
        let conf = &self.membership.conf;
        let next = self.membership.record.next_conf_change(conf);
        next.is_none_or(|step| step.apply_to(conf).voters.contains(&id))
            && self.replication_problem(id, self.proposals.newest_timestamp()).is_none()
    }

    pub(super) fn reported_disk(&self, id: ReplicaId) -> Option<DiskHealth> {
        self.controller.health_report(id).map(MemberHealthReport::disk)
    }

    /// The best voter among those that are active and accepted by `may`: one that keeps up in the
    /// most preferred region, or else one with the best disk and the longest log.
    pub(super) fn successor(&self, may: impl Fn(ReplicaId) -> bool) -> Option<ReplicaId> {
        let raft = &self.node.raft;
        let others = self.membership.conf.voters.iter().copied().filter(|id| *id != self.config.me);
        let matched = |id: ReplicaId| raft.prs().get(id.0).map_or(0, |peer| peer.matched);
        let disk_rank = |id: ReplicaId| match self.reported_disk(id) {
            None | Some(DiskHealth::Healthy) => 0,
            Some(DiskHealth::Low | DiskHealth::Unknown) => 1,
            Some(DiskHealth::Full | DiskHealth::Stalled) => 2,
        };
        let record = &self.membership.record;
        let rank = |id: ReplicaId| {
            let keeps_up = self.readiness_problem(id, self.proposals.newest_timestamp()).is_none();
            if keeps_up {
                record.preference_rank(id)
            } else {
                record.leader_preference.regions.len()
            }
        };
        let candidates = others.filter(|id| self.is_active(*id) && may(*id));
        candidates.max_by_key(|id| (Reverse((rank(*id), disk_rank(*id))), matched(*id), id.0))
    }

    /// Whether a member responds to this leader. The flag of raft-rs is not sufficient: it is
    /// cleared for all members once per election timeout, until their next response.
    pub(super) fn is_active(&self, id: ReplicaId) -> bool {
        self.node.raft.prs().get(id.0).is_some_and(|peer| peer.recent_active)
            || self.has_just_responded(id)
    }
}
