//! A group of cores in one thread, with network partitions, stalled disks and crashes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType};

use super::member;
use crate::client_sessions::ReplicatedState;
use crate::core::CommandProperties;
use crate::core::message::{Kind, PeerMessage};
use crate::core::timers::splitmix;
use crate::core::{
    Core, CoreConfig, CoreError, Input, MembershipPolicy, Output, Payload, Proposal, RaftRole,
    SnapshotPolicy, reconcile,
};
use crate::disk::DiskHealth;
use crate::log::{EntryId, LoadedLog, LogBatch, LogEntry};
use crate::members::{
    GroupRecord, MembershipCommand, MembershipOutcome, MembershipRejection, MembershipRequest,
    Placement,
};
use crate::snapshot::SnapshotMeta;
use crate::stall::StallAction;
use crate::state_machine::{CommittedCommand, LoadError, StateMachine};
use crate::types::{ClockReading, GroupId, GroupMember, ReplicaId, Timestamp};

/// Stores all commands and the current format; the response is the number of commands.
pub(super) struct CommandLog(pub(super) Vec<Bytes>, pub(super) u32);

impl StateMachine for CommandLog {
    type View = Vec<Bytes>;

    const FORMAT: u32 = 9;

    fn empty() -> Self {
        Self(Vec::new(), 1)
    }

    fn apply(&mut self, entry: CommittedCommand<'_>) -> Bytes {
        self.0.push(Bytes::copy_from_slice(entry.command));
        Bytes::from(self.0.len().to_string())
    }

    fn set_format(&mut self, format: u32) {
        self.1 = format;
    }

    fn view(&self) -> Vec<Bytes> {
        self.0.clone()
    }

    fn save(view: &Vec<Bytes>) -> Box<dyn Iterator<Item = Bytes> + Send + '_> {
        Box::new(view.iter().cloned())
    }

    fn load(records: &mut dyn Iterator<Item = Bytes>) -> Result<Self, LoadError> {
        Ok(Self(records.collect(), 1))
    }
}

/// The persisted state of a replica.
#[derive(Default)]
pub(super) struct PersistedState {
    pub(super) log: LoadedLog,
    pub(super) snapshots: BTreeMap<u64, (SnapshotMeta, Vec<Bytes>)>,
    pub(super) incarnation: u64,
}

impl PersistedState {
    pub(super) fn write(&mut self, batch: LogBatch) {
        let log = &mut self.log;
        if let Some(mark) = batch.reset {
            log.compacted = mark;
            log.entries.clear();
        }
        if let Some(first) = batch.entries.first() {
            let keep = usize::try_from(first.index - log.compacted.index - 1).unwrap();
            assert!(keep <= log.entries.len(), "a gap in the log");
            log.entries.truncate(keep);
            log.entries.extend(batch.entries);
        }
        log.hard_state = batch.hard_state.unwrap_or(log.hard_state);
        log.conf = batch.conf.or(log.conf.take());
    }

    pub(super) fn compact(&mut self, through: EntryId) {
        self.log.entries.retain(|entry| entry.index > through.index);
        self.log.compacted = through;
    }
}

pub(super) struct TestReplica {
    pub(super) core: Core,
    pub(super) state: ReplicatedState<CommandLog>,
    pub(super) writes: VecDeque<(u64, LogBatch)>,
    pub(super) inbox: VecDeque<Input>,
    pub(super) receiving: Vec<Bytes>,
    pub(super) receiving_meta: Option<SnapshotMeta>,
    pub(super) sequence: u64,
    pub(super) responses: BTreeMap<u64, Bytes>,
    pub(super) reads: BTreeMap<u64, u64>,
    pub(super) dropped: BTreeSet<u64>,
    pub(super) rejected: BTreeSet<u64>,
    pub(super) outcomes: BTreeMap<u64, MembershipOutcome>,
}

const SHORT_DURATIONS: MembershipPolicy = MembershipPolicy {
    max_lag_entries: 20,
    max_lag_us: 1_000_000,
    stabilization_ticks: 10,
    replace_after_ticks: 40,
    new_leader_grace_ticks: 40,
    reconnect_grace_ticks: 10,
    tick_us: 50_000,
    cleanup_interval_us: 1_000_000,
};

pub(super) struct TestGroup {
    pub(super) voters: Vec<ReplicaId>,
    pub(super) changes: MembershipPolicy,
    /// Replicas that reported their removal.
    pub(super) removed: BTreeSet<ReplicaId>,
    /// Replicas that stopped because the group uses newer formats.
    pub(super) unsupported: BTreeSet<ReplicaId>,
    pub(super) policy: SnapshotPolicy,
    pub(super) append_window_bytes: usize,
    pub(super) now: u64,
    pub(super) disks: BTreeMap<ReplicaId, PersistedState>,
    pub(super) replicas: BTreeMap<ReplicaId, TestReplica>,
    /// The state formats that replicas support; 1 by default.
    pub(super) formats: BTreeMap<ReplicaId, u32>,
    /// The disk health of replicas; healthy by default.
    pub(super) health: BTreeMap<ReplicaId, DiskHealth>,
    pub(super) disconnected: BTreeSet<ReplicaId>,
    /// Replicas that can send, but receive nothing.
    pub(super) deaf: BTreeSet<ReplicaId>,
    /// Replicas whose large messages are lost.
    pub(super) small_mtu: BTreeSet<ReplicaId>,
    /// Offsets of the wall clocks in microseconds.
    pub(super) clock_offsets: BTreeMap<ReplicaId, i64>,
    pub(super) stalled: BTreeSet<ReplicaId>,
    pub(super) snapshots_sent: u64,
    /// Completed snapshots wait in `late` instead of being reported.
    pub(super) slow_snapshots: bool,
    pub(super) delayed: Vec<(ReplicaId, Input)>,
    pub(super) trace: u64,
    /// With any of them, round trips are measured.
    pub(super) placements: BTreeMap<ReplicaId, Placement>,
    /// The delay of messages between regions in microseconds, a multiple of the tick.
    pub(super) remote_delay: u64,
    /// With the times of their arrival.
    in_flight: VecDeque<(u64, ReplicaId, Input)>,
    /// Sender and number of each chunk of a snapshot that was not lost.
    pub(super) chunks_sent: Vec<(ReplicaId, u64)>,
    /// Further chunks are lost.
    pub(super) chunks_max: usize,
}

impl TestGroup {
    pub(super) fn new(count: u64, policy: SnapshotPolicy) -> Self {
        let voters: Vec<ReplicaId> = (1..=count).map(ReplicaId).collect();
        let mut group = Self {
            voters: voters.clone(),
            changes: SHORT_DURATIONS,
            removed: BTreeSet::new(),
            unsupported: BTreeSet::new(),
            policy,
            append_window_bytes: crate::core::APPEND_WINDOW_BYTES,
            now: 1_000_000,
            disks: voters.iter().map(|id| (*id, PersistedState::default())).collect(),
            replicas: BTreeMap::new(),
            formats: BTreeMap::new(),
            health: BTreeMap::new(),
            disconnected: BTreeSet::new(),
            deaf: BTreeSet::new(),
            small_mtu: BTreeSet::new(),
            clock_offsets: BTreeMap::new(),
            stalled: BTreeSet::new(),
            snapshots_sent: 0,
            slow_snapshots: false,
            delayed: Vec::new(),
            trace: 0,
            placements: BTreeMap::new(),
            remote_delay: 0,
            in_flight: VecDeque::new(),
            chunks_sent: Vec::new(),
            chunks_max: usize::MAX,
        };
        for id in voters {
            group.start(id);
        }
        group
    }

    pub(super) fn config(&self, me: ReplicaId) -> CoreConfig {
        CoreConfig {
            group: GroupId(5),
            me,
            incarnation: self.disks[&me].incarnation,
            initial_voters: self.voters.iter().map(|id| member(id.0)).collect(),
            members: self.disks.keys().map(|id| member(id.0)).collect(),
            state_format: self.formats.get(&me).copied().unwrap_or(1),
            // Like a release, a replica serves at its own format and at the previous one.
            state_floor: self.formats.get(&me).map_or(1, |format| format - 1),
            loaded_state_format: 1,
            defers_upgrade: false,
            seed: 42,
            election_ticks: 10,
            heartbeat_ticks: 2,
            probe_ticks: if self.placements.is_empty() { 0 } else { 10 },
            append_window_bytes: self.append_window_bytes,
            placement: self.placements.get(&me).cloned().unwrap_or_default(),
            snapshot: self.policy,
            membership_policy: self.changes,
        }
    }

    pub(super) fn start(&mut self, id: ReplicaId) {
        let disk = self.disks.get_mut(&id).unwrap();
        disk.incarnation += 1;
        let newest = disk.snapshots.last_key_value().map(|(_, stored)| stored.clone());
        let meta = newest.as_ref().map(|(meta, _)| meta.clone());
        let (log, repair) = reconcile(disk.log.clone(), meta.as_ref()).unwrap();
        if let Some(batch) = repair {
            disk.write(batch);
        }
        let state = match newest {
            Some((_, chunks)) => ReplicatedState::load(&mut chunks.into_iter()).unwrap(),
            None => ReplicatedState::empty(),
        };
        let core = match Core::new(self.config(id), log, meta) {
            Err(CoreError::UnsupportedFormats { .. }) => return self.stop_outdated(id),
            other => other.unwrap(),
        };
        let loaded = Input::SessionLoaded { incarnation: state.incarnation_of(id) };
        let replica = TestReplica {
            core,
            state,
            writes: VecDeque::new(),
            inbox: VecDeque::from([loaded]),
            receiving: Vec::new(),
            receiving_meta: None,
            sequence: 0,
            responses: BTreeMap::new(),
            reads: BTreeMap::new(),
            dropped: BTreeSet::new(),
            rejected: BTreeSet::new(),
            outcomes: BTreeMap::new(),
        };
        self.replicas.insert(id, replica);
    }

    fn stop_outdated(&mut self, id: ReplicaId) {
        self.unsupported.insert(id);
        self.crash(id);
    }

    pub(super) fn upgrade(&mut self, id: ReplicaId, format: u32) {
        self.crash(id);
        self.formats.insert(id, format);
        self.start(id);
    }

    pub(super) fn crash(&mut self, id: ReplicaId) {
        self.replicas.remove(&id);
        self.stalled.remove(&id);
    }

    pub(super) fn running(&self) -> Vec<ReplicaId> {
        self.replicas.keys().copied().collect()
    }

    pub(super) fn tick(&mut self) {
        self.tick_until(|_| false);
    }

    /// Runs one tick, but stops after the step that makes the condition true.
    fn tick_until(&mut self, holds: impl Fn(&Self) -> bool) -> bool {
        self.now += 50_000;
        while let Some((_, to, input)) = self.in_flight.pop_front_if(|(at, ..)| *at <= self.now) {
            if let Some(replica) = self.replicas.get_mut(&to) {
                replica.inbox.push_back(input);
            }
        }
        for id in self.running() {
            let health = self.health.get(&id).copied().unwrap_or_default();
            let inputs = StallAction::Continue.inputs(health);
            self.replicas.get_mut(&id).unwrap().inbox.extend(inputs);
        }
        self.run_until(holds)
    }

    /// Runs ticks until directly after the step that makes the condition true.
    pub(super) fn until_exactly(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let came = (0..400).any(|_| self.tick_until(&holds));
        assert!(came, "timeout while waiting for {what}");
    }

    /// Runs ticks until the condition is true; panics after 400.
    pub(super) fn until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        for _ in 0..400 {
            if holds(self) {
                return;
            }
            self.tick();
        }
        panic!("timeout while waiting for {what}");
    }

    pub(super) fn run(&mut self) {
        self.run_until(|_| false);
    }

    /// Runs until all inboxes are empty or the condition is true.
    fn run_until(&mut self, holds: impl Fn(&Self) -> bool) -> bool {
        loop {
            let mut idle = true;
            for id in self.running() {
                let Some(replica) = self.replicas.get_mut(&id) else { continue };
                let inputs: Vec<Input> = replica.inbox.drain(..).collect();
                if !inputs.is_empty() {
                    idle = false;
                    self.step(id, inputs);
                    if holds(self) {
                        return true;
                    }
                }
                if !self.stalled.contains(&id) {
                    idle &= !self.flush(id);
                }
            }
            if idle {
                return false;
            }
        }
    }

    pub(super) fn flush(&mut self, id: ReplicaId) -> bool {
        let Some(replica) = self.replicas.get_mut(&id) else { return false };
        let mut last = None;
        for (number, batch) in replica.writes.drain(..) {
            self.disks.get_mut(&id).unwrap().write(batch);
            last = Some(number);
        }
        if let Some(number) = last {
            replica.inbox.push_back(Input::Persisted { number });
        }
        last.is_some()
    }

    fn clock_reading(&self, id: ReplicaId) -> ClockReading {
        let ahead = self.clock_offsets.get(&id).copied().unwrap_or(0);
        ClockReading { wall: Timestamp(self.now.saturating_add_signed(ahead)), monotonic: self.now }
    }

    pub(super) fn step(&mut self, id: ReplicaId, inputs: Vec<Input>) {
        let mut out = Vec::new();
        let now = self.clock_reading(id);
        let core = &mut self.replicas.get_mut(&id).unwrap().core;
        match core.step(now, inputs, &mut out) {
            Err(CoreError::UnsupportedFormats { .. }) => return self.stop_outdated(id),
            other => other.unwrap(),
        }
        for output in out {
            if !self.replicas.contains_key(&id) {
                return;
            }
            for byte in format!("{id}{output:?}").bytes() {
                self.trace = splitmix(self.trace ^ u64::from(byte));
            }
            self.execute(id, output);
        }
    }

    pub(super) fn execute(&mut self, id: ReplicaId, output: Output) {
        let replica = self.replicas.get_mut(&id).unwrap();
        let disk = self.disks.get_mut(&id).unwrap();
        match output {
            Output::Persist { number, batch } => replica.writes.push_back((number, batch)),
            Output::Send { payload, .. }
                if self.small_mtu.contains(&id) && payload.len() > 1_400 => {}
            Output::Send { to, payload, .. } => self.deliver(id, to, payload),
            Output::Apply { entries, own } => apply(replica, &entries, &own),
            Output::StoreIncarnation(number) => {
                disk.incarnation = number;
                replica.inbox.push_back(Input::IncarnationStored(number));
            }
            Output::Install { meta } => {
                let chunks = disk.snapshots[&meta.index].1.clone();
                replica.state = ReplicatedState::load(&mut chunks.into_iter()).unwrap();
                let incarnation = replica.state.incarnation_of(id);
                replica.inbox.push_back(Input::SessionLoaded { incarnation });
                replica.inbox.push_back(Input::Applied { index: meta.index });
            }
            Output::ReadAt { ticket, index } => {
                replica.reads.insert(ticket, index);
            }
            Output::ProposalDropped { sequence, sent } => {
                if !sent {
                    replica.dropped.insert(sequence);
                }
            }
            Output::ProposalRejected { sequence } => {
                replica.rejected.insert(sequence);
            }
            Output::BuildSnapshot { conf, .. } => {
                let snapshot = replica.state.snapshot();
                let meta = SnapshotMeta {
                    group: GroupId(5),
                    index: snapshot.index,
                    term: snapshot.term,
                    conf,
                    time: snapshot.time,
                    digest: 0,
                };
                disk.snapshots.insert(snapshot.index, (meta.clone(), snapshot.records().collect()));
                replica.inbox.push_back(Input::SnapshotSaved(meta));
            }
            Output::SendChunks { to, transfer, index, first, count } => {
                let Some((_, chunks)) = disk.snapshots.get(&index).cloned() else {
                    return replica.inbox.push_back(Input::SnapshotUnreadable { to, transfer });
                };
                for number in first..first + count {
                    let place = usize::try_from(number).unwrap();
                    let Some(data) = chunks.get(place).cloned() else { break };
                    if self.chunks_sent.len() >= self.chunks_max {
                        break;
                    }
                    self.chunks_sent.push((id, number));
                    let last = place + 1 == chunks.len();
                    let payload = PeerMessage::snapshot_chunk(transfer, number, last, data);
                    self.deliver(id, to, payload);
                }
            }
            Output::ReceiveSnapshot { meta, .. } => {
                replica.receiving.clear();
                replica.receiving_meta = Some(meta);
            }
            Output::StoreChunk { from, transfer, last, data } => {
                replica.receiving.push(data);
                let input = if last {
                    let meta = replica.receiving_meta.take().unwrap();
                    let chunks = std::mem::take(&mut replica.receiving);
                    disk.snapshots.insert(meta.index, (meta, chunks));
                    let received = Input::SnapshotReceived { from, transfer, ok: true };
                    if self.slow_snapshots {
                        self.delayed.push((id, received));
                        return;
                    }
                    received
                } else {
                    Input::ChunkStored { from, transfer }
                };
                replica.inbox.push_back(input);
            }
            Output::Compact { through } => disk.compact(through),
            Output::LeadershipChanged(_)
            | Output::MembershipChanged { .. }
            | Output::RemovalsPersisted => {}
            Output::MembershipApplied { sequence, outcome } => {
                replica.outcomes.insert(sequence, outcome);
            }
            Output::CloseSessions { at, replicas } => replica.state.close_sessions(at, replicas),
            Output::Removed => {
                self.removed.insert(id);
                self.crash(id);
                // Its last messages may be lost with its connections.
                let last =
                    |input: &Input| matches!(input, Input::Received { from, .. } if *from == id);
                for other in self.replicas.values_mut() {
                    other.inbox.retain(|input| !last(input));
                }
            }
        }
    }

    pub(super) fn deliver(&mut self, from: ReplicaId, to: ReplicaId, payload: Bytes) {
        self.check_durable(from, &payload);
        if self.disconnected.contains(&from) || self.disconnected.contains(&to) {
            return;
        }
        if self.deaf.contains(&to) {
            return;
        }
        // The handshake does the same.
        let is_rejected = self
            .replicas
            .get(&to)
            .is_some_and(|replica| replica.core.persisted_removals().contains(&from));
        let region = |id| self.placements.get(&id).map(|placement| &placement.region);
        if self.remote_delay > 0 && region(from) != region(to) {
            let input = Input::Received { from, payload };
            self.in_flight.push_back((self.now + self.remote_delay, to, input));
        } else if is_rejected {
            if let Some(replica) = self.replicas.get_mut(&from) {
                replica.inbox.push_back(Input::RemovalReported);
            }
        } else if let Some(replica) = self.replicas.get_mut(&to) {
            replica.inbox.push_back(Input::Received { from, payload });
        }
    }

    /// Asserts that a replica persisted its term before it sends it.
    pub(super) fn check_durable(&mut self, from: ReplicaId, payload: &Bytes) {
        match PeerMessage::from_payload(payload.clone()).unwrap().kind.unwrap() {
            Kind::Raft(bytes) => {
                let message = Message::parse_from_bytes(&bytes).unwrap();
                let asks_for_later = matches!(
                    message.get_msg_type(),
                    MessageType::MsgRequestPreVote | MessageType::MsgRequestPreVoteResponse
                );
                let durable = self.disks[&from].log.hard_state.term;
                assert!(asks_for_later || message.term <= durable, "{message:?}");
            }
            Kind::SnapshotOffer(_) => self.snapshots_sent += 1,
            _ => {}
        }
    }

    pub(super) fn leader(&self) -> Option<ReplicaId> {
        self.replicas
            .iter()
            .filter(|(id, _)| !self.disconnected.contains(id))
            .find(|(_, replica)| replica.core.status().leadership.role == RaftRole::Leader)
            .map(|(id, _)| *id)
    }

    pub(super) fn elect(&mut self) -> ReplicaId {
        self.until("a leader", |group| group.leader().is_some());
        self.leader().unwrap()
    }

    pub(super) fn follower(&self) -> ReplicaId {
        let leader = self.leader();
        self.running()
            .into_iter()
            .find(|id| Some(*id) != leader && !self.disconnected.contains(id))
            .unwrap()
    }

    pub(super) fn propose(&mut self, id: ReplicaId, command: &str) -> u64 {
        self.propose_as(id, command, CommandProperties::default())
    }

    pub(super) fn propose_as(
        &mut self,
        id: ReplicaId,
        command: &str,
        properties: CommandProperties,
    ) -> u64 {
        let replica = self.replicas.get_mut(&id).unwrap();
        replica.sequence += 1;
        let sequence = replica.sequence;
        let payload = Payload::Command(Bytes::from(command.to_owned()));
        let proposal = Proposal { sequence, lowest_pending: 1, payload, properties };
        replica.inbox.push_back(Input::Propose(vec![proposal]));
        sequence
    }

    /// Proposes a command that must directly follow the entry `after`.
    pub(super) fn propose_conditional(&mut self, id: ReplicaId, after: u64, command: &str) -> u64 {
        let sequence = self.propose(id, command);
        let inbox = &mut self.replicas.get_mut(&id).unwrap().inbox;
        let Some(Input::Propose(mut batch)) = inbox.pop_back() else { panic!("no proposal") };
        inbox.push_back(Input::ProposeConditional { after, proposal: batch.pop().unwrap() });
        sequence
    }

    pub(super) fn has_response(&self, id: ReplicaId, sequence: u64) -> bool {
        self.replicas[&id].responses.contains_key(&sequence)
    }

    pub(super) fn write(&mut self, id: ReplicaId, command: &str) {
        let sequence = self.propose(id, command);
        self.until("a response", |group| group.has_response(id, sequence));
    }

    pub(super) fn commands(&self, id: ReplicaId) -> Vec<Bytes> {
        self.replicas[&id].state.machine().0.clone()
    }

    pub(super) fn until_equal(&mut self) {
        self.until("agreement", |group| {
            let ids = group.running();
            ids.windows(2).all(|pair| group.commands(pair[0]) == group.commands(pair[1]))
        });
    }
}

fn apply(replica: &mut TestReplica, entries: &[LogEntry], own: &BTreeSet<u64>) {
    for entry in entries {
        assert_eq!(entry.index, replica.state.index() + 1, "a gap in the applied entries");
        let Some(outcome) = replica.state.apply(entry).unwrap() else { continue };
        if own.contains(&entry.index)
            && let Some(answer) = outcome.response
        {
            replica.responses.insert(outcome.request.sequence, answer.response);
        }
    }
    replica.inbox.push_back(Input::Applied { index: replica.state.index() });
}

impl TestGroup {
    /// Proposes a membership command at `id`; returns the sequence number.
    pub(super) fn propose_membership(&mut self, id: ReplicaId, command: MembershipCommand) -> u64 {
        let replica = self.replicas.get_mut(&id).unwrap();
        replica.sequence += 1;
        let sequence = replica.sequence;
        let record = replica.core.record();
        let founders =
            if record.revision == 0 { record.initial_voters.clone() } else { Vec::new() };
        let encoded = MembershipRequest { initial_voters: founders, command }.encode();
        let payload = Payload::MembershipRequest(encoded);
        let proposal = Proposal {
            sequence,
            lowest_pending: 1,
            payload,
            properties: CommandProperties::default(),
        };
        replica.inbox.push_back(Input::Propose(vec![proposal]));
        sequence
    }

    pub(super) fn execute_membership(
        &mut self,
        id: ReplicaId,
        command: MembershipCommand,
    ) -> MembershipOutcome {
        let sequence = self.propose_membership(id, command);
        self.until("a result", |group| group.replicas[&id].outcomes.contains_key(&sequence));
        self.replicas[&id].outcomes[&sequence].clone()
    }

    pub(super) fn execute_change(
        &mut self,
        id: ReplicaId,
        command: MembershipCommand,
    ) -> Result<(), MembershipRejection> {
        let change = match self.execute_membership(id, command) {
            MembershipOutcome::Started { change } => change,
            MembershipOutcome::Rejected(refusal) => return Err(refusal),
            other => panic!("{other:?}"),
        };
        let ending = |group: &Self| {
            group.running().iter().find_map(|id| group.record(*id).finished_change(change).cloned())
        };
        self.until("the end of a change", |group| ending(group).is_some());
        ending(self).and_then(|finished| finished.rejection).map_or(Ok(()), Err)
    }

    pub(super) fn join(&mut self, through: ReplicaId, id: u64) {
        let GroupMember { id, name, address } = member(id);
        let (zone, standby) = (String::new(), false);
        let outcome = self.execute_membership(
            through,
            MembershipCommand::Add { id: Some(id), name, address, zone, standby },
        );
        assert_eq!(outcome, MembershipOutcome::Added { replica: id });
        self.disks.insert(id, PersistedState::default());
        self.start(id);
    }

    pub(super) fn record(&self, id: ReplicaId) -> &GroupRecord {
        self.replicas[&id].core.record()
    }

    pub(super) fn conf(&self, id: ReplicaId) -> Vec<u64> {
        self.replicas[&id].core.conf().voters.iter().map(|id| id.0).collect()
    }
}
