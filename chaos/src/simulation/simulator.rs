//! The event loop of one simulation, and its state.

use std::collections::BTreeMap;

use crate::checks::agreement::Agreement;
use crate::checks::election::Election;
use crate::checks::membership::MembershipChecks;
use crate::checks::oracle::Oracle;
use crate::checks::placement::PlacementChecks;
use crate::checks::sick_replicas::has_sick_replicas;
use crate::checks::state_equality::StateEquality;
use crate::checks::votes::Votes;
use crate::checks::{Violation, require};
use crate::corpus::samples::Samples;
use crate::faults::injection::{Fault, FaultEnd};
use crate::load::clients::{Client, Operation};
use crate::load::recorder::HistoryRecorder;
use crate::random::SeededRng;
use crate::runner::seeds::Statistics;
use crate::simulation::clocks::to_signed;
use crate::simulation::event_queue::{EventQueue, MILLIS, Micros, SECONDS};
use crate::simulation::membership::Machines;
use crate::simulation::network::{Network, NetworkMessage, NodeIndex};
use crate::simulation::plan::Plan;
use crate::simulation::relays::SilentConnection;
use crate::simulation::replica::Replica;
use crate::simulation::trace::Trace;

/// END-1: fifty times what the busiest simulations need.
const MAX_EVENTS: u64 = 10_000_000;

#[derive(Debug)]
pub(crate) enum Event {
    /// Of one process, by incarnation; dropped if that process no longer runs.
    Process(NodeIndex, u64, ProcessEvent),
    MessageDue(NetworkMessage),
    /// The first replica tries to connect to the second.
    Dial(NodeIndex, NodeIndex),
    /// The timeout of a cut connection, by connection number.
    ConnectionTimeout(NodeIndex, NodeIndex, u64),
    /// The dialler of a silent connection tries a new one.
    Probe(SilentConnection),
    Start(NodeIndex),
    NextOperation(usize),
    Deadline(u64),
    StartFault(Fault),
    EndFault(FaultEnd),
    /// A copy of a disk is checked (DUR-2).
    CheckDiskCopy,
    ChangeMembership,
    ConfigureRegions,
    ChangeProblems,
}

#[derive(Debug)]
pub(crate) enum ProcessEvent {
    Tick,
    Message(NetworkMessage),
    PeerUp(NodeIndex),
    PeerDown(NodeIndex),
    /// The core processes its queued inputs.
    RunCore,
    IncarnationStored(u64),
    /// The log writer's current write ends, if it still has this number.
    WriteDone(u64),
    /// The applier's current job ends.
    ApplyDone,
    WriteSnapshot(Box<crate::simulation::snapshots::SnapshotWrite>),
    SendChunks(crate::simulation::snapshots::ChunksToSend),
    StoreChunk(crate::simulation::snapshots::ChunkToStore),
    /// Queued proposals are passed to the core.
    Propose,
    SubmitOperation(u64),
    CancelOperation(u64),
    /// A crash right after the start.
    Crash,
    /// A peer reports that this replica was removed.
    RemovalReported,
    CheckDiskSpace,
    RequestSnapshot,
    TransferLeadership(Option<NodeIndex>),
}

/// The random streams, one per area.
pub(crate) struct RandomStreams {
    pub(crate) disk: SeededRng,
    pub(crate) crash: SeededRng,
    pub(crate) workload: SeededRng,
    pub(crate) clock: SeededRng,
    pub(crate) faults: SeededRng,
    pub(crate) work: SeededRng,
    pub(super) disk_checks: SeededRng,
    pub(crate) snapshots: SeededRng,
    pub(crate) members: SeededRng,
    pub(crate) disk_faults: SeededRng,
    pub(crate) files: SeededRng,
    pub(super) regions: SeededRng,
    pub(crate) problems: SeededRng,
}

impl RandomStreams {
    fn new(seed: u64) -> Self {
        let stream = |name| SeededRng::stream(seed, name);
        Self {
            disk: stream("disk"),
            crash: stream("crash"),
            workload: stream("workload"),
            clock: stream("clock"),
            faults: stream("faults"),
            work: stream("work"),
            disk_checks: stream("autopsy"),
            snapshots: stream("snapshots"),
            members: stream("members"),
            disk_faults: stream("trouble"),
            files: stream("files"),
            regions: stream("regions"),
            problems: stream("problems"),
        }
    }
}

/// State that the invariants keep during a simulation.
pub(crate) struct Checks {
    pub(crate) election: Election,
    pub(crate) votes: Votes,
    pub(crate) agreement: Agreement,
    pub(crate) state_equality: StateEquality,
    pub(crate) members: MembershipChecks,
    pub(crate) placement: PlacementChecks,
}

impl Checks {
    fn new(founders: usize) -> Self {
        Self {
            election: Election::default(),
            votes: Votes::default(),
            agreement: Agreement::default(),
            state_equality: StateEquality::default(),
            members: MembershipChecks::new(founders),
            placement: PlacementChecks::default(),
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counters {
    pub(crate) crashes: u64,
    pub(crate) installs: u64,
    pub(crate) snapshots: u64,
    pub(crate) disk_checks: u64,
    pub(crate) membership_changes: u64,
    pub(crate) removals: u64,
    /// Processes stopped because of a disk error.
    pub(crate) fail_stops: u64,
    /// Replicas that found corruption and do not start again.
    pub(crate) corrupt_replicas: u64,
    /// Writes rejected for lack of disk space.
    pub(crate) rejected_writes: u64,
}

pub(crate) struct Simulation {
    pub(crate) plan: Plan,
    pub(crate) events: EventQueue<Event>,
    pub(crate) network: Network,
    pub(crate) replicas: Vec<Replica>,
    pub(super) machines: Machines,
    pub(crate) clients: Vec<Client>,
    pub(crate) operations: BTreeMap<u64, Operation>,
    pub(crate) next_operation: u64,
    pub(crate) oracle: Oracle,
    pub(crate) checks: Checks,
    pub(crate) rng: RandomStreams,
    pub(crate) trace: Trace,
    event_count: u64,
    pub(crate) recorder: HistoryRecorder,
    pub(crate) samples: Samples,
    pub(crate) counters: Counters,
    pub(crate) faults_ended: bool,
    pub(crate) clients_stopped: bool,
    /// The replicas that must serve after the fault phase.
    pub(crate) quorum: Vec<NodeIndex>,
    /// Writes and reads since the end of the fault phase, by replica.
    pub(crate) served: Vec<(u64, u64)>,
}

impl Simulation {
    pub(crate) fn new(plan: Plan, print: bool) -> Self {
        let mut rng = RandomStreams::new(plan.seed);
        let offset = plan.clocks.offset_max;
        let rate = plan.clocks.drift_max;
        let mut either_way =
            |most: u64| to_signed(rng.clock.between(0, 2 * most)) - to_signed(most);
        let replicas: Vec<_> = (0..plan.replicas + plan.membership.spare_machines())
            .map(|_| Replica::new(either_way(offset), either_way(rate)))
            .collect();

        Self {
            events: EventQueue::new(),
            network: Network::new(plan.network.clone(), SeededRng::stream(plan.seed, "network")),
            served: vec![(0, 0); replicas.len()],
            replicas,
            clients: (0..plan.clients.count).map(|_| Client::default()).collect(),
            operations: BTreeMap::new(),
            next_operation: 0,
            oracle: Oracle::new(),
            checks: Checks::new(plan.replicas),
            machines: Machines::new(plan.replicas),
            rng,
            trace: Trace::new(print),
            event_count: 0,
            recorder: HistoryRecorder::default(),
            samples: Samples::default(),
            counters: Counters::default(),
            faults_ended: false,
            clients_stopped: false,
            quorum: Vec::new(),
            plan,
        }
    }

    /// Runs the fault phase, then the liveness checks.
    pub(crate) fn run(&mut self) -> Result<(), Violation> {
        for node in 0..self.replicas.len() {
            let after = self.rng.work.between(0, 100 * MILLIS);
            self.events.schedule_after(after, Event::Start(node));
            for peer in (0..self.replicas.len()).filter(|peer| *peer != node) {
                self.events.schedule_after(after + 1, Event::Dial(node, peer));
            }
        }
        for client in 0..self.clients.len() {
            self.events.schedule_after(200 * MILLIS, Event::NextOperation(client));
        }
        self.schedule_faults();
        self.schedule_membership_change();
        if self.plan.regions.is_enabled() {
            self.events.schedule_after(SECONDS, Event::ConfigureRegions);
        }
        if has_sick_replicas(self.plan.seed) {
            self.events.schedule_after(SECONDS, Event::ChangeProblems);
        }
        self.events.schedule_after(self.plan.tick, Event::CheckDiskCopy);
        self.run_until(self.plan.fault_duration)?;
        self.check_liveness()
    }

    /// Handles all events that are due by `until`. END-1: their number is bounded.
    pub(crate) fn run_until(&mut self, until: Micros) -> Result<(), Violation> {
        while let Some(event) = self.events.pop_until(until) {
            self.event_count += 1;
            require(self.event_count <= MAX_EVENTS, "END-1", || {
                format!("{MAX_EVENTS} events by {} µs", self.now())
            })?;
            self.handle_event(event)?;
        }
        Ok(())
    }

    fn handle_event(&mut self, event: Event) -> Result<(), Violation> {
        match event {
            Event::Process(node, incarnation, local) => {
                self.handle_process_event(node, incarnation, local)
            }
            Event::MessageDue(parcel) => {
                let Some(parcel) = self.network.take_due(parcel) else { return Ok(()) };
                self.deliver(parcel)
            }
            Event::Dial(from, to) => {
                self.dial(from, to);
                Ok(())
            }
            Event::ConnectionTimeout(from, to, connection) => {
                self.close_cut_connection(from, to, connection);
                Ok(())
            }
            Event::Probe(connection) => {
                self.probe(connection);
                Ok(())
            }
            Event::Start(node) => self.start(node),
            Event::NextOperation(client) => {
                self.start_operation(client);
                Ok(())
            }
            Event::Deadline(operation) => self.handle_deadline(operation),
            Event::StartFault(strike) => self.start_fault(strike),
            Event::EndFault(undo) => self.end_fault(undo),
            Event::CheckDiskCopy => self.check_disk_copy(),
            Event::ConfigureRegions => {
                self.configure_regions();
                Ok(())
            }
            Event::ChangeProblems => {
                self.change_problems();
                Ok(())
            }
            Event::ChangeMembership => {
                self.change_membership();
                Ok(())
            }
        }
    }

    /// Handles an event of a process, or queues it while the process is paused.
    pub(crate) fn handle_process_event(
        &mut self,
        node: NodeIndex,
        incarnation: u64,
        local: ProcessEvent,
    ) -> Result<(), Violation> {
        let Some(replica) = self.replicas.get_mut(node) else { return Ok(()) };
        if replica.incarnation != incarnation || replica.process.is_none() {
            return Ok(());
        }
        if replica.is_paused {
            // A paused process does not catch up on missed ticks.
            let ticks_already = || {
                replica.delayed_events.iter().any(|waiting| matches!(waiting, ProcessEvent::Tick))
            };
            if !(matches!(local, ProcessEvent::Tick) && ticks_already()) {
                replica.delayed_events.push_back(local);
            }
            return Ok(());
        }
        self.execute_process_event(node, local)
    }

    /// Schedules an event for the process that runs at `node` now.
    pub(crate) fn schedule_process_event(
        &mut self,
        node: NodeIndex,
        after: Micros,
        local: ProcessEvent,
    ) {
        if let Some(replica) = self.replicas.get(node) {
            self.events.schedule_after(after, Event::Process(node, replica.incarnation, local));
        }
    }

    pub(crate) fn statistics(&self) -> Statistics {
        Statistics {
            simulations: 1,
            events: self.trace.events(),
            entries: self.checks.agreement.last_index(),
            elections: self.checks.election.count() as u64,
            writes: self.oracle.writes,
            reads: self.oracle.reads,
            counters: self.counters,
        }
    }

    pub(crate) fn now(&self) -> Micros {
        self.events.now()
    }

    pub(crate) fn nodes(&self) -> std::ops::Range<NodeIndex> {
        0..self.replicas.len()
    }

    pub(crate) fn is_running(&self, node: NodeIndex) -> bool {
        self.replicas.get(node).is_some_and(|replica| replica.process.is_some())
    }

    pub(crate) fn print_trace(&self, words: impl FnOnce() -> String) {
        self.trace.print(self.now(), words);
    }
}
