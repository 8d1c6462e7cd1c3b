//! Records the regions of the members, and moves leadership to a preferred region.
//!
//! A transfer interrupts all requests for a moment. So it takes place only while the group is
//! stable, and is written to the log first, so that every leader keeps the interval.
//!
//! Leadership moves only after 10 seconds without an election, a lost or returned voter, or a membership
//! change. The target must have kept up for that time, have no worse problems than the leader, and reach
//! all replicas that the leader reaches.

use std::collections::{BTreeMap, BTreeSet};

use muster_hooks::mutant;

use super::message::Kind;
use super::{Core, Output};
use crate::members::{MembershipCommand, Placement};
use crate::types::{ReplicaId, Timestamp};

/// The leader's local knowledge. Times are in ticks.
#[derive(Default)]
pub(super) struct PlacementController {
    /// Settings of members that the record does not have yet.
    reported: BTreeMap<ReplicaId, Placement>,
    /// The voters that are in contact.
    in_contact: BTreeSet<ReplicaId>,
    /// When `in_contact` last changed.
    contacts_changed_at: u64,
    /// Since when each voter has been able to take over.
    eligible_since: BTreeMap<ReplicaId, u64>,
    /// The index of the entry that records the next transfer, until it is applied.
    proposed_move: Option<u64>,
    next_proposal_tick: u64,
}

impl Core {
    /// The settings of this replica, if the record has other ones.
    fn unrecorded_placement(&self) -> Option<Placement> {
        let recorded = &self.membership.record.members.get(&self.config.me)?.placement;
        let configured = self.config.placement.or(recorded);
        if configured == *recorded { None } else { Some(configured) }
    }

    pub(super) fn report_placement(&mut self, out: &mut Vec<Output>) {
        let is_due = self.ticks.is_multiple_of(self.election_ticks())
            && self.membership.record.formats.group >= 2;
        if !is_due {
            return;
        }

        let Some(leader) = self.leadership.leader else { return };
        let Some(placement) = self.unrecorded_placement() else { return };
        if leader == self.config.me {
            self.handle_placement(leader, placement);
        } else {
            out.push(Output::control(leader, Kind::Placement(placement.into())));
        }
    }

    pub(super) fn handle_placement(&mut self, from: ReplicaId, placement: Placement) {
        if placement.check().is_ok() {
            self.controller.placement.reported.insert(from, placement);
        }
    }

    /// Follows the health of the voters; called at each tick of a leader.
    pub(super) fn observe_voters(&mut self, now: Timestamp) {
        let voters = &self.membership.conf.voters;
        // A voter that receives nothing still sends vote requests from time to time.
        let responds =
            |id: &ReplicaId| self.is_in_contact(*id) && self.round_trips.to(*id).is_some();
        let in_contact: BTreeSet<_> = voters.iter().copied().filter(responds).collect();
        let eligible: Vec<_> =
            voters.iter().copied().filter(|id| self.can_lead(*id, now)).collect();

        let state = &mut self.controller.placement;
        if in_contact != state.in_contact {
            state.in_contact = in_contact;
            state.contacts_changed_at = self.ticks;
        }
        state.eligible_since.retain(|id, _| eligible.contains(id));
        for id in eligible {
            state.eligible_since.entry(id).or_insert(self.ticks);
        }
    }

    /// Whether a voter in a better region than the leader's could take over now.
    fn can_lead(&self, id: ReplicaId, now: Timestamp) -> bool {
        let record = &self.membership.record;
        record.preference_rank(id) < record.preference_rank(self.config.me)
            && self.readiness_problem(id, now).is_none()
            && self.controller.health_report(id).is_some_and(|report| report.reaches_quorum)
            && self.members_lost_by(id) == 0
            && self.reported_impairment(id).is_some_and(|other| other <= self.own_impairment())
    }

    /// The voter in the best region, if it has been able to take over for long enough, and no voter
    /// has become unreachable or has returned in that time.
    fn preferred_leader(&self) -> Option<ReplicaId> {
        let state = &self.controller.placement;
        let period = self.config.membership_policy.reconnect_grace_ticks;
        let is_stable = |since: u64| self.ticks - since >= period || mutant!(MoveWhileDisturbed);
        if !is_stable(state.contacts_changed_at) || self.membership.record.change.is_some() {
            return None;
        }
        // A worse region would delay the transfer to a better one by the whole interval.
        let best = state.eligible_since.iter().min_by_key(|(id, since)| {
            (self.membership.record.preference_rank(**id), **since, **id)
        });
        best.filter(|(_, since)| is_stable(**since)).map(|(id, _)| *id)
    }

    fn propose_reported_placements(&mut self, now: Timestamp) {
        for (id, placement) in std::mem::take(&mut self.controller.placement.reported) {
            let member = self.membership.record.members.get(&id);
            if member.is_some_and(|member| member.placement != placement) {
                self.propose_command(MembershipCommand::SetPlacement { id, placement }, now);
            }
        }
    }

    /// Proposes changes of regions and timeouts, and transfers leadership. Returns whether a
    /// transfer has started.
    pub(super) fn run_placement_controller(&mut self, now: Timestamp) -> bool {
        if self.membership.record.formats.group < 2 {
            return false;
        }
        self.propose_reported_placements(now);

        let revision = self.membership.record.revision;
        let proposed = &mut self.controller.placement.proposed_move;
        let is_recorded = proposed.take_if(|index| *index <= revision).is_some();
        let preferred = self.preferred_leader();
        if is_recorded && let Some(successor) = preferred {
            self.node.transfer_leader(successor.0);
            return true;
        }

        if self.ticks < self.controller.placement.next_proposal_tick {
            return false;
        }
        let is_due = self.membership.record.may_move_leader(now) || mutant!(MoveIntervalIgnored);
        if preferred.is_some() && is_due && self.controller.placement.proposed_move.is_none() {
            let is_appended = self.propose_command(MembershipCommand::MoveLeader, now);
            let index = self.node.raft.raft_log.last_index();
            self.controller.placement.proposed_move = is_appended.then_some(index);
        } else if let Some(command) = self.round_trip_update() {
            // The voters report a recovered network one after the other. A long pause here would keep
            // an intermediate value, and with it a slow failover. So wait only for the commit.
            self.controller.placement.next_proposal_tick = self.ticks + self.heartbeat_ticks();
            self.propose_command(command, now);
        }
        false
    }
}
