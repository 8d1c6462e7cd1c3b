//! One machine with its disk, and the process that runs there.

use muster_cluster::core::CommandProperties;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use muster_cluster::client_sessions::{Envelope, ReplicatedState};
use muster_cluster::copies::{Caller, KnownReplicas, Newcomers, Phase, ProcessId, StartCheck};
use muster_cluster::core::{
    APPEND_WINDOW_BYTES, Core, CoreConfig, CoreError, Input, MembershipPolicy, Output, Payload,
    Proposal, RaftRole, SnapshotPolicy,
};
use muster_cluster::log::{LoadedLog, LogBatch, LogEntry};
use muster_cluster::members::{MembershipCommand, MembershipRequest, Placement};
use muster_cluster::state_machine::StateMachine;
use muster_cluster::types::{ClockReading, GroupId, GroupMember, ReplicaId, Timestamp};
use muster_hooks::mutant;
use muster_log::command::Kind;
use muster_log::{Command, Internal, Reply, caller, reply};
use muster_replica::Machine;
use muster_state::State;
use prost::Message as _;

use super::joins::{REPLACE_AFTER, home_of};
use super::world::TICK;
use crate::load::commands::START_SECONDS;
use crate::simulation::event_queue::{Micros, SECONDS};
use crate::simulation::replica::replica_id;

/// The position of a host in the world. The original of the replica `n` has the address `n`.
pub(super) type Address = usize;

#[derive(Clone, Default)]
pub(super) struct Disk {
    log: LoadedLog,
    incarnation: u64,
    pub(super) is_marked_as_copy: bool,
}

impl Disk {
    fn write(&mut self, batch: LogBatch) {
        let log = &mut self.log;
        if let Some(first) = batch.entries.first() {
            log.entries.retain(|entry| entry.index < first.index);
        }
        log.entries.extend(batch.entries);
        log.hard_state = batch.hard_state.unwrap_or(log.hard_state);
        log.conf = batch.conf.or(log.conf.take());
    }
}

pub(super) struct Host {
    pub(super) replica: ReplicaId,
    pub(super) disk: Disk,
    /// The address of each replica by its settings. The log has those of the originals.
    pub(super) configured: BTreeMap<ReplicaId, Address>,
    /// It reaches nobody, and its open connections fall silent.
    pub(super) is_cut_off: bool,
    pub(super) process: Option<Process>,
    /// When its service manager starts the next process.
    pub(super) starts_at: Option<Micros>,
    /// The error of its wall clock, in microseconds.
    pub(super) clock_offset: i64,
}

impl Host {
    pub(super) fn clock(&self, now: Micros) -> ClockReading {
        let wall = START_SECONDS.unsigned_abs() * SECONDS + now;
        ClockReading {
            wall: Timestamp(wall.saturating_add_signed(self.clock_offset)),
            monotonic: now,
        }
    }
}

/// What a step of a process has caused outside of it.
pub(super) enum Effect {
    Send {
        to: ReplicaId,
        payload: Bytes,
    },
    Leads {
        term: u64,
    },
    /// The command with this sequence number was applied, and not rejected.
    Done {
        sequence: u64,
    },
    /// The request with this sequence number got the response to another command.
    ForeignResponse {
        sequence: u64,
    },
    /// Its leader lacks an entry that it has as committed.
    StopsAheadOfGroup,
}

pub(super) struct Process {
    pub(super) id: ProcessId,
    replica: ReplicaId,
    incarnation: u64,
    pub(super) phase: Phase,
    pub(super) check: StartCheck,
    /// No other process has answered its start check yet.
    pub(super) repeats_check: bool,
    pub(super) known: KnownReplicas,
    pub(super) newcomers: Newcomers,
    pub(super) started_at: Micros,
    /// Where it has an open connection to each peer.
    pub(super) links: BTreeMap<ReplicaId, Address>,
    /// The address that each peer has announced.
    pub(super) announced: BTreeMap<ReplicaId, Address>,
    /// Since when each peer has rejected it.
    pub(super) rejected_since: BTreeMap<ReplicaId, Micros>,
    pub(super) core: Core,
    pub(super) inbox: Vec<Input>,
    state: ReplicatedState<Machine>,
    unsynced: VecDeque<(u64, LogBatch)>,
    sequence: u64,
    /// The commands that it has proposed, by their sequence numbers.
    commands: BTreeMap<u64, Bytes>,
    /// The command of each applied entry, by its index.
    applied: BTreeMap<u64, Bytes>,
    ticket: u64,
    /// The newest confirmed read, and the index that it must see.
    read: (u64, u64),
}

fn member(id: ReplicaId) -> GroupMember {
    let name = format!("r{}", home_of(id));
    GroupMember { id, address: format!("{name}:1"), name }
}

impl Process {
    pub(super) fn start(
        host: &mut Host,
        id: ProcessId,
        voters: usize,
        now: Micros,
    ) -> Result<Self, CoreError> {
        host.disk.incarnation += 1;
        if mutant!(IncarnationFromClock) {
            host.disk.incarnation = host.disk.incarnation.max(host.clock(now).wall.0 / SECONDS);
        }
        let initial_voters: Vec<GroupMember> = (0..voters).map(replica_id).map(member).collect();
        let mut members = initial_voters.clone();
        if !members.contains(&member(host.replica)) {
            members.push(member(host.replica));
        }
        let config = CoreConfig {
            group: GroupId(1),
            me: host.replica,
            incarnation: host.disk.incarnation,
            initial_voters,
            members,
            state_format: <Machine as StateMachine>::FORMAT,
            state_floor: 1,
            loaded_state_format: 1,
            defers_upgrade: false,
            seed: id.0,
            election_ticks: 10,
            heartbeat_ticks: 2,
            probe_ticks: 0,
            append_window_bytes: APPEND_WINDOW_BYTES,
            placement: Placement::default(),
            // No simulation has enough entries for a snapshot.
            snapshot: SnapshotPolicy::default(),
            membership_policy: MembershipPolicy {
                stabilization_ticks: 5,
                replace_after_ticks: REPLACE_AFTER / TICK,
                new_leader_grace_ticks: REPLACE_AFTER / TICK,
                tick_us: TICK,
                ..MembershipPolicy::default()
            },
        };
        let core = Core::new(config, host.disk.log.clone(), None)?;

        Ok(Process {
            id,
            replica: host.replica,
            incarnation: host.disk.incarnation,
            phase: Phase::Starting,
            check: StartCheck::new(host.replica, id, core.log_extent().end),
            repeats_check: false,
            known: KnownReplicas::default(),
            newcomers: Newcomers::default(),
            started_at: now,
            links: BTreeMap::new(),
            announced: BTreeMap::new(),
            rejected_since: BTreeMap::new(),
            core,
            inbox: Vec::new(),
            state: ReplicatedState::empty(),
            unsynced: VecDeque::new(),
            sequence: 0,
            commands: BTreeMap::new(),
            applied: BTreeMap::new(),
            ticket: 0,
            read: (0, 0),
        })
    }

    pub(super) fn as_caller(&self) -> Caller {
        Caller {
            replica: self.replica,
            process: self.id,
            incarnation: self.incarnation,
            log_end: self.core.log_extent().end,
        }
    }

    pub(super) fn state(&self) -> State {
        self.state.machine().view()
    }

    /// Returns the sequence number of the command.
    pub(super) fn propose(&mut self, kind: Kind) -> u64 {
        let who = Some(caller::Who::Internal(Internal::LicenseServer.into()));
        let caller = Some(muster_log::Caller { who });
        let command = Command { caller, kind: Some(kind), ..Command::default() };

        let command = Bytes::from(command.encode_to_vec());
        let sequence = self.submit(Payload::Command(command.clone()));
        self.commands.insert(sequence, command);
        sequence
    }

    fn submit(&mut self, payload: Payload) -> u64 {
        self.sequence += 1;
        let sequence = self.sequence;
        let proposal = Proposal {
            sequence,
            lowest_pending: 0,
            payload,
            properties: CommandProperties::default(),
        };
        self.inbox.push(Input::Propose(vec![proposal]));
        sequence
    }

    /// Adds a learner, which the leader lets replace the member of the same name.
    pub(super) fn propose_join(&mut self, id: ReplicaId) {
        let GroupMember { name, address, .. } = member(id);
        let command = MembershipCommand::Add {
            id: Some(id),
            name,
            address,
            zone: String::new(),
            standby: false,
        };
        let encoded = MembershipRequest { initial_voters: Vec::new(), command }.encode();
        self.submit(Payload::MembershipRequest(encoded));
    }

    /// Begins a linearizable read, and returns its ticket.
    pub(super) fn begin_read(&mut self) -> u64 {
        self.ticket += 1;
        self.inbox.push(Input::Read { ticket: self.ticket });
        self.ticket
    }

    pub(super) fn finish_read(&self, ticket: u64) -> Option<State> {
        let (confirmed, index) = self.read;
        (ticket <= confirmed && index <= self.state.index()).then(|| self.state())
    }

    /// Until then, a power cut loses the writes.
    pub(super) fn sync(&mut self, disk: &mut Disk) {
        let Some(&(number, _)) = self.unsynced.back() else { return };
        for (_, batch) in self.unsynced.drain(..) {
            disk.write(batch);
        }
        self.inbox.push(Input::Persisted { number });
    }

    pub(super) fn step(
        &mut self,
        clock: ClockReading,
        disk: &mut Disk,
    ) -> Result<Vec<Effect>, String> {
        let mut outputs = Vec::new();
        let inputs = std::mem::take(&mut self.inbox);
        match self.core.step(clock, inputs, &mut outputs) {
            Ok(()) => (),
            Err(CoreError::AheadOfGroup { .. }) => return Ok(vec![Effect::StopsAheadOfGroup]),
            Err(error) => return Err(error.to_string()),
        }

        let mut effects = Vec::new();
        for output in outputs {
            match output {
                Output::Persist { number, batch } => self.unsynced.push_back((number, batch)),
                Output::Send { to, payload, .. } => effects.push(Effect::Send { to, payload }),
                Output::Apply { entries, own } => self.apply(&entries, &own, &mut effects)?,
                Output::StoreIncarnation(number) => {
                    disk.incarnation = number;
                    self.inbox.push(Input::IncarnationStored(number));
                }
                Output::ReadAt { ticket, index } => self.read = (ticket, index),
                Output::LeadershipChanged(now) if now.role == RaftRole::Leader => {
                    effects.push(Effect::Leads { term: now.term });
                }
                _ => (),
            }
        }
        Ok(effects)
    }

    fn apply(
        &mut self,
        entries: &[LogEntry],
        own: &BTreeSet<u64>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), String> {
        for entry in entries {
            let applied = self.state.apply(entry).map_err(|error| error.to_string())?;
            let Some(outcome) = applied else { continue };
            let envelope = Envelope::read(entry.data.clone()).map_err(|error| error.to_string())?;
            self.applied.insert(entry.index, envelope.command);
            if !own.contains(&entry.index) {
                continue;
            }

            let sequence = outcome.request.sequence;
            let Some(response) = outcome.response else { continue };
            if self.applied.get(&response.index) != self.commands.get(&sequence) {
                effects.push(Effect::ForeignResponse { sequence });
            }
            let reply = Reply::decode(response.response).ok().and_then(|reply| reply.kind);
            if reply.is_some_and(|kind| !matches!(kind, reply::Kind::Rejected(_))) {
                effects.push(Effect::Done { sequence });
            }
        }
        self.inbox.push(Input::Applied { index: self.state.index() });
        Ok(())
    }
}
