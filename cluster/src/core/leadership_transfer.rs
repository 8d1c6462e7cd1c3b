//! Transfers of leadership, and the choice of the successor.

use std::cmp::Reverse;

use muster_hooks::mutant;
use raft::StateRole;

use super::message::{Kind, MemberHealthReport, TransferLeaderRequest};
use super::{Core, Output};
use crate::impairment::Impairment;
use crate::types::ReplicaId;

/// Election timeouts between two attempts to yield leadership. Raft drops all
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

    /// Follows which voters are better connected than this leader; called at each of its ticks.
    pub(super) fn observe_links(&mut self) {
        let voters = &self.membership.conf.voters;
        let since = &mut self.controller.better_connected_since;
        since.retain(|id, _| voters.contains(id));
        for id in voters {
            if self.links.is_better_connected(*id, self.config.me, voters) {
                since.entry(*id).or_insert(self.ticks);
            } else {
                since.remove(id);
            }
        }
    }

    /// Transfers leadership if a voter can take over that is less impaired, or that has been better
    /// connected for some time. Returns whether a transfer has started.
    pub(super) fn yield_to_better_voter(&mut self) -> bool {
        let own = self.own_impairment();
        if own == Impairment::NONE && self.controller.better_connected_since.is_empty() {
            return false;
        }
        // Before that, not all voters have reported their health.
        let is_stable = self.ticks_as_leader() > self.election_ticks();
        if !is_stable
            || self.node.raft.lead_transferee.is_some()
            || self.ticks < self.controller.next_transfer_tick
        {
            return false;
        }

        let is_better = |id| {
            let Some(other) = self.reported_impairment(id) else { return false };
            // A voter at which more would fail would only return the leadership.
            if self.has_long_been_better_connected(id) {
                return other.without_minor_problems() <= own.without_minor_problems();
            }
            // A minor problem is no reason to cut off a member.
            if self.members_lost_by(id) > 0 {
                return other.without_minor_problems() < own.without_minor_problems();
            }
            other < own || mutant!(YieldToAnyone)
        };
        let Some(to) = self.successor(|id| is_better(id) && self.can_take_over(id)) else {
            return false;
        };
        self.controller.next_transfer_tick = self.ticks + RETRY_TIMEOUTS * self.election_ticks();
        self.node.transfer_leader(to.0);
        true
    }

    fn has_long_been_better_connected(&self, id: ReplicaId) -> bool {
        let period = self.config.membership_policy.reconnect_grace_ticks;
        let since = self.controller.better_connected_since.get(&id);
        since.is_some_and(|since| self.ticks - since >= period)
    }

    /// Whether a voter keeps up, and would not return leadership because it is being removed.
    pub(super) fn can_take_over(&self, id: ReplicaId) -> bool {
        let conf = &self.membership.conf;
        let next = self.membership.record.next_conf_change(conf);
        next.is_none_or(|step| step.apply_to(conf).voters.contains(&id))
            && self.replication_problem(id, self.proposals.newest_timestamp()).is_none()
    }

    pub(super) fn own_impairment(&self) -> Impairment {
        self.impairment.max(Impairment::of_disk(self.disk))
    }

    pub(super) fn reported_impairment(&self, id: ReplicaId) -> Option<Impairment> {
        self.controller.health_report(id).map(MemberHealthReport::impairment)
    }

    /// The number of members that this leader reaches, and that the voter does not.
    pub(super) fn members_lost_by(&self, id: ReplicaId) -> usize {
        self.links.members_lost_by(id, self.config.me)
    }

    /// The best voter among those that are active and accepted by `may`. In the order of importance, it:
    ///
    /// 1. can serve requests,
    /// 2. reaches the members that this leader reaches,
    /// 3. is the least impaired,
    /// 4. keeps up, and is in the most preferred region,
    /// 5. has the longest log.
    pub(super) fn successor(&self, may: impl Fn(ReplicaId) -> bool) -> Option<ReplicaId> {
        let raft = &self.node.raft;
        let others = self.membership.conf.voters.iter().copied().filter(|id| *id != self.config.me);
        let matched = |id: ReplicaId| raft.prs().get(id.0).map_or(0, |peer| peer.matched);
        let impairment = |id: ReplicaId| self.reported_impairment(id).unwrap_or_default();
        let record = &self.membership.record;
        let rank = |id: ReplicaId| {
            let keeps_up = self.readiness_problem(id, self.proposals.newest_timestamp()).is_none();
            if keeps_up {
                record.preference_rank(id)
            } else {
                record.leader_preference.regions.len()
            }
        };
        let drawbacks = |id: ReplicaId| {
            let fails_all_requests = impairment(id) >= Impairment::FAILS_ALL_REQUESTS;
            (fails_all_requests, self.members_lost_by(id), impairment(id), rank(id))
        };
        let candidates = others.filter(|id| self.is_active(*id) && may(*id));
        candidates.max_by_key(|id| (Reverse(drawbacks(*id)), matched(*id), id.0))
    }

    /// Whether a member responds to this leader. The flag of raft-rs is not sufficient: it is
    /// cleared for all members once per election timeout, until their next response.
    pub(super) fn is_active(&self, id: ReplicaId) -> bool {
        self.node.raft.prs().get(id.0).is_some_and(|peer| peer.recent_active)
            || self.has_just_responded(id)
    }
}
