//! Membership changes: which machines run a replica, requests of operators, and the handshake
//! between peers.
//!
//! Besides the initial voters there are spare machines, which join one after the other. A machine
//! keeps its replica id. One with a wiped disk never runs again; a spare machine replaces it under
//! its name.

use muster_cluster::core::CommandProperties;
use std::collections::BTreeSet;
use std::sync::Arc;

use muster_cluster::core::{MembershipPolicy, Payload, Proposal};
use muster_cluster::group::{MayBeDone, ProposeError};
use muster_cluster::members::{
    Conf, GroupRecord, MemberRecord, MembershipCommand, MembershipOutcome, MembershipRejection,
    MembershipRequest,
};
use muster_cluster::pending::AdmittedProposal;
use muster_cluster::types::{GroupMember, ReplicaId, RequestId};

use crate::checks::{Violation, require};
use crate::random::SeededRng;
use crate::simulation::event_queue::{MILLIS, Micros, SECONDS};
use crate::simulation::network::NodeIndex;
use crate::simulation::replica::{node_of, replica_id};
use crate::simulation::simulator::{Event, ProcessEvent, Simulation};

/// Seeds pinned before membership changes were added: they keep their plans.
const SEEDS_WITHOUT_CHANGES: [u64; 2] = [1, 10_001];

#[derive(Clone, Debug)]
pub(crate) struct MembershipPlan {
    /// Mean interval of changes, microseconds; `None`: never.
    pub(crate) interval: Option<Micros>,
    spare_machines: usize,
    /// Of 1000 changes, how many wipe a disk first.
    wipe_permille: u64,
    /// Maximum number of missing entries of a new voter.
    pub(super) lag_entries: u64,
}

impl MembershipPlan {
    pub(crate) fn from_seed(seed: u64) -> Self {
        let mut rng = SeededRng::stream(seed, "plan of members");
        let on = rng.permille(400) && !SEEDS_WITHOUT_CHANGES.contains(&seed);
        let every = rng.between(300, 2_000) * MILLIS;
        Self {
            interval: on.then_some(every),
            spare_machines: usize::try_from(rng.between(2, 6)).unwrap_or(2),
            wipe_permille: rng.pick(&[0, 100]).unwrap_or(0),
            lag_entries: rng.pick(&[5, 20]).unwrap_or(5),
        }
    }

    pub(crate) fn spare_machines(&self) -> usize {
        if self.interval.is_some() { self.spare_machines } else { 0 }
    }

    /// All durations are much shorter than in production.
    pub(crate) fn policy(&self, tick: Micros) -> MembershipPolicy {
        MembershipPolicy {
            max_lag_entries: self.lag_entries,
            max_lag_us: SECONDS,
            stabilization_ticks: 15,
            replace_after_ticks: 60,
            new_leader_grace_ticks: 60,
            reconnect_grace_ticks: 20,
            tick_us: tick,
            cleanup_interval_us: SECONDS,
        }
    }
}

/// Which machines run a replica.
pub(crate) struct Machines {
    founders: usize,
    /// The initial voters, and those that joined.
    joined: BTreeSet<NodeIndex>,
    wiped: BTreeSet<NodeIndex>,
    /// Removed machines that are not started again.
    retired: BTreeSet<NodeIndex>,
    /// Requests that may leave too few voters to tolerate a wiped disk, whenever they are applied.
    risky_requests: Vec<RequestId>,
    /// Requests whose results have not arrived at the process that proposed them.
    pending_requests: Vec<RequestId>,
}

impl Machines {
    pub(crate) fn new(founders: usize) -> Self {
        let wiped = BTreeSet::new();
        let retired = BTreeSet::new();
        Self {
            founders,
            joined: (0..founders).collect(),
            wiped,
            retired,
            risky_requests: Vec::new(),
            pending_requests: Vec::new(),
        }
    }

    pub(super) fn may_start(&self, node: NodeIndex) -> bool {
        self.joined.contains(&node) && !self.wiped.contains(&node) && !self.retired.contains(&node)
    }

    /// The initial voters and the members in a replica's configuration.
    pub(super) fn configured_members(&self) -> (Vec<GroupMember>, Vec<GroupMember>) {
        let founders = (0..self.founders).map(member_at).collect();
        (founders, self.joined.iter().copied().map(member_at).collect())
    }
}

fn member_at(node: NodeIndex) -> GroupMember {
    GroupMember { id: replica_id(node), name: format!("r{node}"), address: format!("r{node}:1") }
}

impl Simulation {
    pub(super) fn schedule_membership_change(&mut self) {
        if let Some(every) = self.plan.membership.interval {
            let after = self.rng.members.between(every / 4, every * 7 / 4);
            self.events.schedule_after(after, Event::ChangeMembership);
        }
    }

    /// An operator requests a membership change at a random replica.
    pub(crate) fn change_membership(&mut self) {
        if self.faults_ended {
            return;
        }
        self.schedule_membership_change();
        if self.rng.members.permille(self.plan.membership.wipe_permille) {
            self.wipe_disk();
        }
        let alive: Vec<NodeIndex> = self.nodes().filter(|node| self.is_running(*node)).collect();
        let node = self.rng.members.pick(&alive);
        let command = self.random_membership_command();
        let Some((node, command)) = node.zip(command) else {
            return;
        };
        self.print_trace(|| format!("{node} receives the request {command:?}"));
        self.propose_membership_command(node, command);
    }

    fn random_membership_command(&mut self) -> Option<MembershipCommand> {
        let conf = self.checks.members.newest_conf().clone();
        let voters: Vec<ReplicaId> = conf.voters.iter().copied().collect();
        let observers: Vec<ReplicaId> = conf.learners.iter().copied().collect();
        let all: Vec<ReplicaId> = conf.members().into_iter().collect();
        let wiped = voters.iter().copied().find(|id| self.machines.wiped.contains(&node_of(*id)));
        // An even number of voters is allowed sometimes, but not together with a lost voter.
        let force = self.rng.members.permille(200) && wiped.is_none();

        Some(match self.rng.members.below(11) {
            0..=3 => self.add_spare_machine(wiped)?,
            4 | 5 => MembershipCommand::Promote { ids: self.random_ids(&observers), force },
            6 | 7 => MembershipCommand::Remove { ids: self.random_ids(&all), force },
            8 => {
                let old = wiped.or_else(|| self.rng.members.pick(&voters))?;
                let new = self.rng.members.pick(&observers)?;
                MembershipCommand::Replace { old, new, force }
            }
            9 => {
                let record = self.checks.members.newest_record()?;
                let change = record.change.as_ref()?.id;
                let only_whole = self.rng.members.coin();
                MembershipCommand::CancelChange {
                    change,
                    reason: MembershipRejection::Cancelled,
                    only_if_not_applied: only_whole,
                }
            }
            _ => {
                let silence_us = self.rng.members.pick(&[None, Some(2 * SECONDS)])?;
                MembershipCommand::SetDeadAfter { dead_after_us: silence_us }
            }
        })
    }

    fn random_ids(&mut self, from: &[ReplicaId]) -> Vec<ReplicaId> {
        let mut ids = from.to_vec();
        self.rng.members.shuffle(&mut ids);
        ids.truncate(if self.rng.members.coin() { 1 } else { 2 });
        ids
    }

    /// Adds a spare machine, under the name of a wiped one if there is one.
    fn add_spare_machine(&mut self, wiped: Option<ReplicaId>) -> Option<MembershipCommand> {
        let node = self.nodes().find(|node| !self.machines.joined.contains(node))?;
        let GroupMember { id, name, address } = member_at(node);
        let name = wiped.map_or(name, |wiped| member_at(node_of(wiped)).name);
        let zone = self.rng.members.pick(&["", "a", "b"])?.to_owned();
        let standby = self.rng.members.permille(300);
        Some(MembershipCommand::Add { id: Some(id), name, address, zone, standby })
    }

    /// Wipes the disk of a voter if the group can tolerate it.
    fn wipe_disk(&mut self) {
        let conf = self.checks.members.newest_conf().clone();
        let node = self.rng.members.index(self.replicas.len());
        let record = self.checks.members.newest_record();
        self.machines.risky_requests.retain(|id| record.and_then(|it| it.outcome(*id)).is_none());
        let bearable = conf.voters.len() >= 3
            && self.machines.risky_requests.is_empty()
            && self.is_conf_known_without(node)
            && !conf.is_joint()
            && self.machines.wiped.iter().all(|node| !conf.contains(replica_id(*node)))
            && conf.voters.contains(&replica_id(node))
            && record.is_none_or(|record| record.change.is_none());
        if bearable {
            self.print_trace(|| format!("the disk of {node} is wiped"));
            self.crash(node);
            self.machines.wiped.insert(node);
        }
    }

    /// Whether another voter has stored that the newest configuration is committed. Until then, the
    /// others need a quorum of the previous one, in which a voter may be lost already.
    fn is_conf_known_without(&self, node: NodeIndex) -> bool {
        let members = &self.checks.members;
        let others = members.newest_conf().voters.iter().map(|id| node_of(*id));
        let mut disks =
            others.filter(|other| *other != node).filter_map(|it| self.replicas.get(it));
        disks.any(|it| it.log_model.durable().hard_state.commit >= members.newest_conf_index())
    }

    pub(super) fn propose_membership_command(
        &mut self,
        node: NodeIndex,
        command: MembershipCommand,
    ) {
        let Some(replica) = self.replicas.get_mut(node) else { return };
        let incarnation = replica.incarnation;
        let Some(process) = &mut replica.process else { return };

        let record = process.core.record();
        let founders =
            if record.revision == 0 { record.initial_voters.clone() } else { Vec::new() };
        let is_risky = matches!(
            command,
            MembershipCommand::Remove { .. }
                | MembershipCommand::Promote { force: true, .. }
                | MembershipCommand::Replace { force: true, .. }
        );
        let encoded = MembershipRequest { initial_voters: founders, command }.encode();

        let Ok(AdmittedProposal { sequence, lowest_pending, .. }) =
            process.proposals.admit(encoded.len())
        else {
            return;
        };
        // No client waits: the membership shows the result.
        process.complete_write(sequence, Err(ProposeError::MayBeDone(MayBeDone::Timeout)));

        let request = RequestId { replica: replica_id(node), incarnation, sequence };
        self.machines.risky_requests.extend(is_risky.then_some(request));
        self.machines.pending_requests.push(request);
        let payload = Payload::MembershipRequest(encoded);
        process.new_proposals.push(Proposal {
            sequence,
            lowest_pending,
            payload,
            properties: CommandProperties::default(),
        });
        self.schedule_process_event(node, 0, ProcessEvent::Propose);
    }

    /// A membership request was applied.
    pub(crate) fn handle_membership_result(
        &mut self,
        node: NodeIndex,
        sequence: u64,
        outcome: &MembershipOutcome,
    ) {
        let now = self.now();
        self.trace.add_event(now, &[6, node as u64, sequence]);
        self.machines
            .pending_requests
            .retain(|it| (it.replica, it.sequence) != (replica_id(node), sequence));
        self.counters.membership_changes +=
            u64::from(!matches!(outcome, MembershipOutcome::Rejected(_)));
        self.print_trace(|| format!("{node} applied a membership request: {outcome:?}"));
    }

    /// The membership of a replica changed: new members start, connections to removed ones are
    /// closed.
    pub(crate) fn handle_membership_change(
        &mut self,
        node: NodeIndex,
        record: &Arc<GroupRecord>,
        conf: &Conf,
    ) -> Result<(), Violation> {
        let replicas = &self.replicas;
        let disk = |node: NodeIndex| replicas.get(node).map(|replica| replica.log_model.durable());
        let lag = self.plan.membership.lag_entries;
        self.checks.members.check_change(node, record, conf, lag, disk)?;
        self.check_placement(node, record, conf)?;
        self.print_trace(|| format!("{node} has membership {} with {conf:?}", record.revision));

        for newcomer in record.members.keys().map(|id| node_of(*id)) {
            if newcomer < self.replicas.len() && self.machines.joined.insert(newcomer) {
                let after = self.rng.members.between(0, 500 * MILLIS);
                self.events.schedule_after(after, Event::Start(newcomer));
                for peer in self.nodes().filter(|peer| *peer != newcomer) {
                    self.events.schedule_after(after + MILLIS, Event::Dial(peer, newcomer));
                }
            }
        }

        for removed in record.tombstones.keys().map(|id| node_of(*id)) {
            self.disconnect(node, removed);
            self.disconnect(removed, node);
        }
        Ok(())
    }

    /// A replica received the notice of its removal and exits. In half of the cases it is started
    /// once more.
    pub(crate) fn handle_removal(&mut self, node: NodeIndex) {
        self.print_trace(|| format!("{node} was removed from the group"));
        self.counters.removals += 1;
        self.stop(node, true);
        if self.rng.members.coin() && !self.faults_ended {
            let after = self.rng.members.between(100 * MILLIS, 2 * SECONDS);
            self.events.schedule_after(after, Event::Start(node));
        } else {
            self.machines.retired.insert(node);
        }
    }

    /// Whether `to` reports to `from` in the handshake that it was removed.
    pub(super) fn reports_removal(&self, to: NodeIndex, from: NodeIndex) -> bool {
        let process = self.replicas.get(to).and_then(|replica| replica.process.as_ref());
        process.is_some_and(|it| it.core.persisted_removals().contains(&replica_id(from)))
    }

    /// Whether `to` accepts a connection of `from`: a member, or a replica with a newer membership.
    pub(super) fn accepts_connection(&self, to: NodeIndex, from: NodeIndex) -> bool {
        let Some(mine) = self.record_of(to) else { return false };
        let Some(theirs) = self.record_of(from) else { return false };
        mine.members.contains_key(&replica_id(from)) || theirs.revision > mine.revision
    }

    pub(super) fn record_of(&self, node: NodeIndex) -> Option<&GroupRecord> {
        let process = self.replicas.get(node)?.process.as_ref()?;
        Some(process.core.record())
    }

    /// LIV-4: after the fault phase, running changes are completed. The remaining members must then
    /// serve.
    pub(crate) fn await_membership_changes(&mut self) -> Result<(), Violation> {
        let by = self.now() + 60 * SECONDS + 2_000 * self.plan.tick;
        // Two checks in a row: at the first, a new leader may have requests in its log that are not
        // committed yet.
        let mut stable_conf = None;
        loop {
            self.run_until(self.now() + 100 * self.plan.tick)?;
            let previous = stable_conf;
            stable_conf =
                self.is_membership_stable().then(|| self.checks.members.newest_conf_index());
            if stable_conf.is_some() && stable_conf == previous {
                break;
            }
            require(self.now() < by, "LIV-4", || {
                let record = self.checks.members.newest_record();
                format!(
                    "membership changes do not complete: {record:?} {:?}",
                    self.checks.members.newest_conf()
                )
            })?;
        }

        let conf = self.checks.members.newest_conf();
        self.quorum = conf.members().into_iter().map(node_of).collect();
        self.quorum.retain(|node| !self.machines.wiped.contains(node));
        self.print_trace(|| format!("members {:?}", self.quorum));
        Ok(())
    }

    fn is_membership_stable(&self) -> bool {
        let conf = self.checks.members.newest_conf();
        let leader = self.replicas.iter().filter_map(|replica| replica.process.as_ref());
        let is_replacing = |new: &MemberRecord| {
            // A machine with the role observer never replaces a voter, and only an operator makes the
            // number of voters even.
            let would_be_even =
                conf.voters.contains(&new.member.id) && !conf.voters.len().is_multiple_of(2);
            !self.plan.regions.is_observer(node_of(new.member.id))
                && !would_be_even
                && new.replaces.is_some_and(|old| self.machines.wiped.contains(&node_of(old)))
        };
        let is_stable = self.checks.members.newest_record().is_none_or(|record| {
            record.next_conf_change(conf).is_none()
                && record.change.is_none()
                && !record.members.values().any(is_replacing)
        });

        let is_pending = |request: &RequestId| {
            let replica = self.replicas.get(node_of(request.replica));
            // A request may also be lost, and no simulated client cancels it.
            self.now() < self.plan.fault_duration + 30 * SECONDS
                && conf.contains(request.replica)
                && replica
                    .is_some_and(|it| it.process.is_some() && it.incarnation == request.incarnation)
        };

        // Until all voters know the configuration, the group tolerates fewer failures.
        let knows_conf = |id: &ReplicaId| {
            let process = self.replicas.get(node_of(*id)).and_then(|it| it.process.as_ref());
            process.is_none_or(|process| process.core.conf() == conf)
        };

        is_stable
            && conf.voters.iter().all(knows_conf)
            && !self.machines.pending_requests.iter().any(is_pending)
            && leader.into_iter().any(|process| {
                process.leadership.role == muster_cluster::core::RaftRole::Leader
                    && process.core.record().revision
                        >= self.checks.members.newest_record().map_or(0, |record| record.revision)
            })
    }
}
