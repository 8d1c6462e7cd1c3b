//! The leader's membership controller. It proposes the next step of the current membership change
//! when that is safe, or cancels the change. It also starts changes itself: promotions,
//! replacements and the cleanup of dead voters.
//!
//! Contacts and readiness are not replicated. Every new leader collects them again and waits until
//! it has them.

use std::collections::BTreeMap;

use muster_hooks::mutant;
use protobuf::Message as _;
use raft::StateRole;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use super::message::MemberHealthReport;
use super::placement::PlacementController;
use super::promotion::NotReady;
use super::{Core, raft_conf};
use crate::client_sessions::{self, Envelope};
use crate::members::{
    Conf, ConfChange, MemberRecord, MemberRole, MembershipCommand, MembershipRejection,
    MembershipRequest,
};
use crate::types::{ReplicaId, RequestId, Timestamp};

/// With fewer voters, none is removed automatically: with two, both are needed.
const MIN_CLEANUP_VOTERS: usize = 3;

/// A leader writes its time to the log after this many microseconds without another entry.
const TIMESTAMP_INTERVAL_US: u64 = 24 * 3600 * 1_000_000;

/// The leader's local knowledge. Times are in ticks.
#[derive(Default)]
pub(super) struct MembershipController {
    /// The term in which this replica leads, and since when.
    leading: Option<LeaderTerm>,
    ready_since: BTreeMap<ReplicaId, u64>,
    not_ready: BTreeMap<ReplicaId, NotReady>,
    health_reports: BTreeMap<ReplicaId, MemberHealthReport>,
    /// The current change, and since when this leader has handled it.
    current_change: Option<HandledChange>,
    next_proposal_tick: u64,
    /// The last upgrade may still be pending before this tick.
    next_upgrade_tick: u64,
    pub(super) next_transfer_tick: u64,
    /// Since when each voter has reached more members than this leader.
    pub(super) better_connected_since: BTreeMap<ReplicaId, u64>,
    reconnected_at: BTreeMap<ReplicaId, u64>,
    pub(super) placement: PlacementController,
}

#[derive(Clone, Copy)]
struct LeaderTerm {
    term: u64,
    since: u64,
}

#[derive(Clone, Copy)]
struct HandledChange {
    id: u64,
    since: u64,
}

impl MembershipController {
    pub(super) fn reconnected_at(&mut self, peer: ReplicaId, tick: u64) {
        self.reconnected_at.insert(peer, tick);
        // The member may run another release on another disk now.
        self.health_reports.remove(&peer);
    }

    pub(super) fn record_health_report(&mut self, peer: ReplicaId, report: MemberHealthReport) {
        self.health_reports.insert(peer, report);
    }

    pub(super) fn health_report(&self, id: ReplicaId) -> Option<MemberHealthReport> {
        self.health_reports.get(&id).copied()
    }

    pub(super) fn not_ready(&self, id: ReplicaId) -> Option<NotReady> {
        self.not_ready.get(&id).copied()
    }

    pub(super) fn ticks_ready(&self, id: ReplicaId, now: u64) -> Option<u64> {
        self.ready_since.get(&id).map(|since| now - since)
    }
}

impl Core {
    pub(super) fn run_membership_controller(&mut self, now: Timestamp) {
        let raft = &self.node.raft;
        if raft.state != StateRole::Leader {
            self.controller = MembershipController::default();
            return;
        }
        let term = raft.term;
        if self.controller.leading.is_none_or(|leading| leading.term != term) {
            self.controller = MembershipController {
                leading: Some(LeaderTerm { term, since: self.ticks }),
                ..MembershipController::default()
            };
        }

        self.update_observers(now);
        self.observe_voters(now);
        self.observe_links();
        if self.yield_to_better_voter() || !self.clock.is_known() {
            return;
        }
        if self.must_postpone_proposals() {
            return;
        }

        if let Some(command) = self.format_upgrade() {
            // Until the upgrade is applied, no observer may be promoted whose release does not
            // support the new formats.
            if self.ticks >= self.controller.next_upgrade_tick {
                self.controller.next_upgrade_tick = self.ticks + self.election_ticks();
                self.propose_command(command, now);
            }
            return;
        }

        if now.0 >= self.proposals.newest_timestamp().0.saturating_add(TIMESTAMP_INTERVAL_US) {
            self.propose_timestamp(now);
        }
        if self.run_placement_controller(now) {
            return;
        }
        match self.membership.record.next_conf_change(&self.membership.conf) {
            Some(step) => self.advance_change(&step, now),
            None => self.propose_automatic_change(now),
        }
    }

    fn must_postpone_proposals(&self) -> bool {
        let raft = &self.node.raft;
        // A configuration change may be pending that is not applied yet or was appended by a
        // previous leader.
        let may_have_pending_conf = raft.has_pending_conf() || !raft.commit_to_current_term();
        may_have_pending_conf || raft.lead_transferee.is_some() || self.is_overloaded()
    }

    pub(super) fn ticks_as_leader(&self) -> u64 {
        self.controller.leading.map_or(0, |leading| self.ticks - leading.since)
    }

    /// Ticks since the last message of a member; `None` if there was none since this replica leads.
    pub(super) fn ticks_since_contact(&self, id: ReplicaId) -> Option<u64> {
        if id == self.config.me {
            return Some(0);
        }
        self.last_contacts.get(&id).map(|heard| self.ticks - heard)
    }

    fn silent_ticks(&self, id: ReplicaId) -> u64 {
        self.ticks_since_contact(id).unwrap_or(u64::MAX).min(self.ticks_as_leader())
    }

    fn new_leader_grace(&self) -> u64 {
        self.config.membership_policy.new_leader_grace_ticks.saturating_sub(self.ticks_as_leader())
    }

    fn cleanup_delay(&self) -> u64 {
        let policy = self.config.membership_policy;
        let reconnect_grace_end = self
            .controller
            .reconnected_at
            .values()
            .max()
            .map_or(0, |at| at + policy.reconnect_grace_ticks);
        self.new_leader_grace().max(reconnect_grace_end.saturating_sub(self.ticks))
    }

    /// Ticks until a silent member may be replaced by the new member of the same name. A restart
    /// takes less.
    pub(super) fn ticks_until_replaceable(&self, old: ReplicaId) -> u64 {
        let silence = self
            .config
            .membership_policy
            .replace_after_ticks
            .saturating_sub(self.silent_ticks(old));
        silence.max(self.new_leader_grace())
    }

    pub(super) fn is_in_contact(&self, id: ReplicaId) -> bool {
        self.ticks_since_contact(id).is_some_and(|ticks| ticks <= self.election_ticks())
    }

    /// Whether a message of the member arrived within two heartbeat intervals.
    pub(super) fn has_just_responded(&self, id: ReplicaId) -> bool {
        self.ticks_since_contact(id).is_some_and(|ticks| ticks <= 2 * self.heartbeat_ticks())
    }

    fn update_observers(&mut self, now: Timestamp) {
        let observers: Vec<ReplicaId> = self.membership.conf.learners.iter().copied().collect();
        self.controller.ready_since.retain(|id, _| observers.contains(id));
        self.controller.not_ready.retain(|id, _| observers.contains(id));
        let conf = &self.membership.conf;
        self.controller.health_reports.retain(|id, _| conf.contains(*id));

        for id in observers {
            if let Some(problem) = self.readiness_problem(id, now) {
                self.controller.ready_since.remove(&id);
                self.controller.not_ready.insert(id, problem);
            } else {
                self.controller.ready_since.entry(id).or_insert(self.ticks);
                self.controller.not_ready.remove(&id);
            }
        }
    }

    fn advance_change(&mut self, step: &ConfChange, now: Timestamp) {
        let after = step.apply_to(&self.membership.conf);
        let change = self.membership.record.change.as_ref();
        let (id, force) = change.map_or((0, false), |change| (change.id, change.force));
        if self.controller.current_change.is_none_or(|handled| handled.id != id) {
            self.controller.current_change = Some(HandledChange { id, since: self.ticks });
        }
        let waited_ticks =
            self.controller.current_change.map_or(0, |handled| self.ticks - handled.since);

        if !after.voters.contains(&self.config.me) {
            // The leader itself is removed: it transfers leadership first, and its successor
            // continues.
            match self.successor(|other| after.voters.contains(&other)) {
                Some(to) => self.node.transfer_leader(to.0),
                None if waited_ticks < self.config.membership_policy.stabilization_ticks => {}
                None => self.propose_cancellation(
                    id,
                    MembershipRejection::NoSuccessor(self.config.me),
                    now,
                ),
            }
            return;
        }

        if let Some(rejection) = self.below_quorum(&after)
            && !force
        {
            // A new leader may not have received messages of all members yet.
            if self.ticks_as_leader() > self.election_ticks() * 2 {
                self.propose_cancellation(id, rejection, now);
            }
            return;
        }

        if let Some(rejection) = self.promotion_rejection(step, now)
            && !mutant!(PromoteUncaught)
        {
            if waited_ticks > self.config.membership_policy.stabilization_ticks {
                self.propose_cancellation(id, rejection, now);
            }
            return;
        }

        self.propose_conf_change(step, now);
    }

    /// Why one of the observers that the step promotes cannot become a voter now.
    fn promotion_rejection(
        &self,
        step: &ConfChange,
        now: Timestamp,
    ) -> Option<MembershipRejection> {
        step.promoted().iter().find_map(|new| {
            if let Err(rejection) = self.membership.record.check_may_vote(*new) {
                return Some(rejection);
            }
            let problem = self.readiness_problem(*new, now)?;
            Some(problem.rejection(*new))
        })
    }

    fn below_quorum(&self, after: &Conf) -> Option<MembershipRejection> {
        if after.voters == self.membership.conf.voters {
            return None;
        }
        let healthy = after.voters.iter().filter(|id| self.is_in_contact(**id)).count() as u64;
        let needed = after.voters.len() as u64 / 2 + 1;
        (healthy < needed).then_some(MembershipRejection::BelowQuorum { healthy, needed })
    }

    /// Proposes automatic changes: replace a dead member by the new one of the same name, promote
    /// observers, and replace dead voters.
    fn propose_automatic_change(&mut self, now: Timestamp) {
        if self.ticks < self.controller.next_proposal_tick {
            return;
        }
        let command = self
            .replacement()
            .or_else(|| self.promotion())
            .or_else(|| self.dead_voter_replacement(now));
        if let Some(command) = command {
            self.controller.next_proposal_tick =
                self.ticks + self.config.membership_policy.stabilization_ticks.max(1);
            self.propose_command(command, now);
        }
    }

    fn ready_observers(&self) -> impl Iterator<Item = ReplicaId> {
        let stabilization_ticks = self.config.membership_policy.stabilization_ticks;
        let ready = self.controller.ready_since.iter();
        ready
            .filter(move |(_, since)| self.ticks - **since >= stabilization_ticks)
            .map(|(id, _)| *id)
    }

    fn replacement(&self) -> Option<MembershipCommand> {
        let members = &self.membership.record.members;
        members.values().find_map(|record| self.replacement_by(record))
    }

    /// The command by which a new member replaces the silent member of the same name, once it may.
    fn replacement_by(&self, record: &MemberRecord) -> Option<MembershipCommand> {
        let new = record.member.id;
        let old = record.replaces?;
        if self.ticks_until_replaceable(old) > 0 || self.is_in_contact(old) {
            return None;
        }

        if record.role == MemberRole::Voter {
            // The replacement was cancelled after the promotion.
            let is_even = self.membership.conf.voters.len().is_multiple_of(2);
            return (is_even && self.is_in_contact(new))
                .then(|| MembershipCommand::Remove { ids: vec![old], force: false });
        }

        let role = self.membership.record.members.get(&old)?.role;
        if !self.ready_observers().any(|ready| ready == new) {
            return None;
        }
        match role {
            MemberRole::Observer => {
                Some(MembershipCommand::Remove { ids: vec![old], force: false })
            }
            MemberRole::Voter if record.placement.is_observer_only => None,
            MemberRole::Voter => Some(MembershipCommand::Replace { old, new, force: false }),
        }
    }

    /// Promotes only to an odd number of voters, because an even number tolerates no more failures
    /// than one voter less.
    fn promotion(&self) -> Option<MembershipCommand> {
        let voters = self.membership.conf.voters.len();
        let more = if voters.is_multiple_of(2) { 1 } else { 2 };
        let ids: Vec<ReplicaId> = self.promotable().take(more).collect();
        (ids.len() == more && voters + more <= self.target_voters())
            .then_some(MembershipCommand::Promote { ids, force: false })
    }

    /// Ready observers that are neither standby nor a replacement.
    pub(super) fn promotable(&self) -> impl Iterator<Item = ReplicaId> {
        let members = &self.membership.record.members;
        self.ready_observers().filter(|id| {
            members
                .get(id)
                .is_some_and(|record| record.is_promotable() && record.replaces.is_none())
        })
    }

    /// Replaces a dead voter. The conditions are strict: removing a live voter is worse than
    /// keeping a dead one.
    fn dead_voter_replacement(&self, now: Timestamp) -> Option<MembershipCommand> {
        let group = &self.membership.record;
        let policy = self.config.membership_policy;
        let dead_after = group.dead_after_us?;
        let voters = &self.membership.conf.voters;
        let is_cleanup_allowed = self.cleanup_delay() == 0
            && now.0 >= group.last_cleanup.0.saturating_add(policy.cleanup_interval_us);
        let wanted = voters.len().max(group.target_voters as usize);
        let healthy = voters.iter().filter(|id| self.is_in_contact(**id)).count();
        if !is_cleanup_allowed || voters.len() < MIN_CLEANUP_VOTERS || healthy <= wanted / 2 {
            return None;
        }

        let is_dead =
            |id: &&ReplicaId| self.silent_ticks(**id).saturating_mul(policy.tick_us) > dead_after;
        let dead = voters.iter().find(is_dead).copied()?;

        // An observer that has the name of another voter would be rejected.
        let is_free = |it: &MemberRecord| {
            it.is_promotable()
                && it.replaces.is_none_or(|old| old == dead || !voters.contains(&old))
        };
        let may_replace = |id: &ReplicaId| group.members.get(id).is_some_and(is_free);
        let closeness = |id| (group.region(id) == group.region(dead), group.is_same_zone(id, dead));
        let with = self.ready_observers().filter(may_replace).max_by_key(|id| closeness(*id))?;
        Some(MembershipCommand::ReplaceDeadVoter { dead, with })
    }

    fn propose_cancellation(&mut self, change: u64, reason: MembershipRejection, now: Timestamp) {
        if self.ticks < self.controller.next_proposal_tick
            || self.membership.record.change.is_none()
        {
            return;
        }
        self.controller.next_proposal_tick = self.ticks + self.election_ticks();
        self.propose_command(
            MembershipCommand::CancelChange { change, reason, only_if_not_applied: false },
            now,
        );
    }

    /// Returns whether the command was appended.
    pub(super) fn propose_command(&mut self, command: MembershipCommand, now: Timestamp) -> bool {
        let group = &self.membership.record;
        let initial_voters =
            if group.revision == 0 { group.initial_voters.clone() } else { Vec::new() };
        let request = RequestId { replica: self.config.me, incarnation: 0, sequence: 0 };
        let request_bytes = MembershipRequest { initial_voters, command }.encode();
        let data = Envelope::with_membership_request(request, 0, request_bytes).write();
        let context =
            client_sessions::encode_membership_context(self.proposals.next_timestamp(now));
        self.propose_entry(Entry { data, context, ..Entry::default() })
    }

    /// An entry without a command that records the log time: after a long idle period and a
    /// restart, the elapsed time would be unknown.
    fn propose_timestamp(&mut self, now: Timestamp) {
        let context = client_sessions::encode_context(self.proposals.next_timestamp(now));
        self.propose_entry(Entry { context, ..Entry::default() });
    }

    fn propose_conf_change(&mut self, step: &ConfChange, now: Timestamp) {
        let Ok(data) = raft_conf::to_conf_change(step).write_to_bytes() else { return };
        let context = client_sessions::encode_context(self.proposals.next_timestamp(now));
        let mut entry = Entry { data: data.into(), context, ..Entry::default() };
        entry.set_entry_type(EntryType::EntryConfChangeV2);
        self.propose_entry(entry);
    }

    /// If raft rejects the entry, the next tick proposes it again.
    fn propose_entry(&mut self, entry: Entry) -> bool {
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.config.me.0;
        message.set_entries(vec![entry].into());
        self.node.step(message).is_ok()
    }
}
