//! The hosts and their connections. It does with the rules against copies what `cluster/src/net` does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_cluster::copies::{
    Answer, Phase, ProcessId, RejectionReason, StartCheck, StartDecision,
};
use muster_cluster::core::Input;
use muster_cluster::types::ReplicaId;

use super::Invariant;
use super::host::{Address, Disk, Effect, Host, Process};
use super::joins::home_of;
use crate::random::SeededRng;
use crate::report;
use crate::simulation::event_queue::{MILLIS, Micros, SECONDS};
use crate::simulation::replica::replica_id;

pub(super) const TICK: Micros = 100 * MILLIS;
/// A message and its answer take one round each.
const ROUNDS_PER_TICK: usize = 6;

pub(super) struct World {
    pub(super) now: Micros,
    pub(super) voters: usize,
    /// The originals come first.
    pub(super) hosts: Vec<Host>,
    pub(super) rng: SeededRng,
    /// The commands that processes have acknowledged, by their sequence numbers.
    pub(super) done: BTreeSet<(u64, u64)>,
    pub(super) violations: BTreeMap<Invariant, String>,
    /// While the disks are set back one by one, an original may be kept out.
    pub(super) expects_old_data: bool,
    /// By term.
    pub(super) leaders: BTreeMap<u64, Address>,
    is_traced: bool,
    processes_started: u64,
}

impl World {
    pub(super) fn new(rng: SeededRng, voters: usize, is_traced: bool) -> World {
        let mut world = World {
            now: 0,
            voters,
            hosts: Vec::new(),
            rng,
            done: BTreeSet::new(),
            violations: BTreeMap::new(),
            expects_old_data: false,
            leaders: BTreeMap::new(),
            is_traced,
            processes_started: 0,
        };
        for at in 0..voters {
            world.add_host(replica_id(at), Disk::default(), world.original_addresses(), 0);
        }
        world
    }

    pub(super) fn original_addresses(&self) -> BTreeMap<ReplicaId, Address> {
        (0..self.voters).map(|at| (replica_id(at), at)).collect()
    }

    pub(super) fn add_host(
        &mut self,
        replica: ReplicaId,
        disk: Disk,
        configured: BTreeMap<ReplicaId, Address>,
        starts_at: Micros,
    ) {
        let starts_at = Some(starts_at);
        let host = Host {
            replica,
            disk,
            configured,
            is_cut_off: false,
            process: None,
            starts_at,
            clock_offset: 0,
        };
        self.hosts.push(host);
    }

    pub(super) fn trace(&self, text: &str) {
        if self.is_traced {
            report::print_line(format_args!("{:6} ms {text}", self.now / MILLIS));
        }
    }

    pub(super) fn violate(&mut self, invariant: Invariant, text: &str) {
        self.trace(&format!("VIOLATION: {text}"));
        let text = format!("at {} ms, {text}", self.now / MILLIS);
        self.violations.entry(invariant).or_insert(text);
    }

    pub(super) fn process(&self, at: Address) -> Option<&Process> {
        self.hosts.get(at)?.process.as_ref()
    }

    pub(super) fn process_mut(&mut self, at: Address) -> Option<&mut Process> {
        self.hosts.get_mut(at)?.process.as_mut()
    }

    pub(super) fn running(&mut self, at: Address) -> Option<&mut Process> {
        self.process_mut(at).filter(|process| process.phase == Phase::Running)
    }

    pub(super) fn set_cut_off(&mut self, at: Address, is_cut_off: bool) {
        self.trace(&format!("host {at} is cut off: {is_cut_off}"));
        if let Some(host) = self.hosts.get_mut(at) {
            host.is_cut_off = is_cut_off;
        }
    }

    pub(super) fn set_clock_offset(&mut self, at: Address, offset: i64) {
        self.trace(&format!("the clock of host {at} is off by {offset} µs"));
        if let Some(host) = self.hosts.get_mut(at) {
            host.clock_offset = offset;
        }
    }

    /// Starts and ends processes faster than the clock counts seconds. The host then starts normally.
    pub(super) fn crash_repeatedly(&mut self, at: Address, count: u64) {
        for _ in 0..count {
            self.stop(at, Some(self.now));
            self.start_if_due(at);
        }
    }

    pub(super) fn has_stopped_for_good(&self, at: Address) -> bool {
        self.hosts.get(at).is_some_and(|host| host.process.is_none() && host.starts_at.is_none())
    }

    pub(super) fn can_reach(&self, from: Address, to: Address) -> bool {
        let is_connected = |at| self.hosts.get(at).is_some_and(|host: &Host| !host.is_cut_off);
        from == to || (is_connected(from) && is_connected(to))
    }

    pub(super) fn clock(&self) -> Duration {
        Duration::from_micros(self.now)
    }

    /// Cuts the power. Peers notice the end of the connections only if the host was reachable.
    pub(super) fn stop(&mut self, at: Address, starts_at: Option<Micros>) {
        self.trace(&format!("host {at} stops"));
        let Some(host) = self.hosts.get_mut(at) else { return };
        host.starts_at = starts_at;
        let Some(process) = host.process.take() else { return };

        for &peer in process.links.values() {
            if self.can_reach(at, peer)
                && let Some(peer) = self.process_mut(peer)
            {
                peer.known.note_closed(process.as_caller());
            }
        }
        for other in self.hosts.iter_mut().filter_map(|host| host.process.as_mut()) {
            drop_link(other, process.as_caller().replica, at);
        }
    }

    pub(super) fn tick(&mut self) {
        self.now += TICK;
        let mut order: Vec<Address> = (0..self.hosts.len()).collect();
        self.rng.shuffle(&mut order);
        for &at in &order {
            self.start_if_due(at);
            self.check_start(at);
            self.keep_connections(at);
            if let Some(process) = self.running(at) {
                process.inbox.push(Input::Tick);
            }
        }

        for _ in 0..ROUNDS_PER_TICK {
            for &at in &order {
                self.step(at);
            }
        }
    }

    fn start_if_due(&mut self, at: Address) {
        let now = self.now;
        let Some(host) = self.hosts.get_mut(at) else { return };
        if host.starts_at.take_if(|time| *time <= now).is_none() {
            return;
        }

        self.processes_started += 1;
        match Process::start(host, ProcessId(self.processes_started), self.voters, now) {
            Ok(process) => host.process = Some(process),
            Err(error) => self.violate(Invariant::OriginalServes, &error.to_string()),
        }
    }

    /// The answers of all processes at the recorded and the configured addresses.
    fn answers_for(&self, at: Address) -> Vec<Answer> {
        let Some(host) = self.hosts.get(at) else { return Vec::new() };
        let addresses: BTreeSet<Address> =
            (0..self.voters).chain(host.configured.values().copied()).collect();
        let own = [Some(home_of(host.replica)), host.configured.get(&host.replica).copied()];

        let mut answers = Vec::new();
        for other in addresses.into_iter().filter(|&other| self.can_reach(at, other)) {
            let Some(process) = self.process(other) else { continue };
            answers.push(Answer {
                replica: process.as_caller().replica,
                process: process.id,
                phase: process.phase,
                is_at_own_address: own.contains(&Some(other)),
                peer_records: process.known.peer_records(self.clock()).collect(),
                has_successor_here: false,
            });
        }
        answers
    }

    fn check_start(&mut self, at: Address) {
        if self.process(at).is_none_or(|it| it.phase == Phase::Running && !it.repeats_check) {
            return;
        }
        let answers = self.answers_for(at);
        let clock = self.clock();
        let Some(Host { process: Some(process), disk, replica, .. }) = self.hosts.get_mut(at)
        else {
            return;
        };
        process.repeats_check = answers.iter().all(|answer| answer.process == process.id);

        if process.phase == Phase::Running {
            let mut check = StartCheck::new(*replica, process.id, process.core.log_extent().end);
            if matches!(
                check.judge(&answers),
                StartDecision::Copy { .. } | StartDecision::OldData { .. }
            ) {
                self.exit_as_excluded(at);
            }
            return;
        }

        let before = process.phase;
        process.phase = match process.check.judge(&answers) {
            _ if disk.is_marked_as_copy => Phase::Copy,
            StartDecision::Copy { .. } => Phase::Copy,
            StartDecision::OldData { .. } => Phase::OldData,
            StartDecision::Wait => Phase::Starting,
            StartDecision::Start => Phase::Running,
        };
        let phase = process.phase;
        disk.is_marked_as_copy = phase == Phase::Copy;
        if phase == Phase::Running {
            let peer_records = answers.into_iter().flat_map(|answer| answer.peer_records);
            for peer_record in peer_records.filter(|peer_record| peer_record.replica != *replica) {
                process.known.adopt(peer_record, clock);
            }
        }

        if phase != before {
            self.trace(&format!("host {at}: {phase:?}"));
        }
        let is_unjust = phase == Phase::Copy || (phase == Phase::OldData && !self.expects_old_data);
        if at < self.voters && is_unjust {
            self.violate(
                Invariant::OriginalServes,
                &format!("original {at} is kept out: {phase:?}"),
            );
        }
    }

    fn exit_as_excluded(&mut self, at: Address) {
        if at < self.voters && !self.expects_old_data {
            self.violate(Invariant::OriginalServes, &format!("original {at} is rejected"));
        }
        self.stop(at, Some(self.now + SECONDS));
    }

    fn keep_connections(&mut self, at: Address) {
        let peers: Vec<ReplicaId> =
            self.hosts.iter().take(self.voters).map(|host| host.replica).collect();
        for peer in peers {
            let Some(process) = self.running(at) else { return };
            if peer == process.as_caller().replica {
                continue;
            }
            match process.links.get(&peer).copied() {
                Some(address) => self.report_progress(at, peer, address),
                None => self.dial(at, peer),
            }
        }
    }

    fn report_progress(&mut self, at: Address, peer: ReplicaId, address: Address) {
        if !self.can_reach(at, address) {
            return;
        }
        let clock = self.clock();
        let Some(process) = self.process(at) else { return };
        let caller = process.as_caller();
        let stored = process.core.log_extent().stored;
        let Some(receiver) = self.process_mut(address) else { return };

        receiver.known.note_message(caller, clock);
        receiver.known.note_stored(caller, stored);
        receiver.inbox.push(Input::PeerStored { index: stored });
        // The peer has closed the connection, in favour of another process.
        if !receiver.known.is_current(caller)
            && let Some(process) = self.process_mut(at)
        {
            drop_link(process, peer, address);
        }
    }

    fn dial(&mut self, at: Address, peer: ReplicaId) {
        let Some(Host { process: Some(process), configured, replica, .. }) = self.hosts.get(at)
        else {
            return;
        };
        let caller = process.as_caller();
        let own_address = configured.get(replica).copied().unwrap_or(at);
        let known = [process.announced.get(&peer), configured.get(&peer), Some(&home_of(peer))]
            .map(Option::<&Address>::copied);
        let Some(address) = self.rng.pick(&known).flatten() else { return };
        if !self.can_reach(at, address) {
            return;
        }

        let clock = self.clock();
        let now = self.now;
        let Some(receiver) = self.running(address) else { return };
        let admitted = receiver.known.admit(caller, clock);
        if admitted.is_ok() {
            receiver.announced.insert(caller.replica, own_address);
        }

        let Some(process) = self.process_mut(at) else { return };
        let patience = match admitted {
            Ok(()) => {
                process.rejected_since.remove(&peer);
                process.links.insert(peer, address);
                process.inbox.push(Input::PeerUp(peer));
                return;
            }
            Err(RejectionReason::OldData) => SECONDS,
            Err(RejectionReason::OtherProcess) => 10 * SECONDS,
        };
        if now >= *process.rejected_since.entry(peer).or_insert(now) + patience {
            self.exit_as_excluded(at);
        }
    }

    fn step(&mut self, at: Address) {
        let Some(clock) = self.hosts.get(at).map(|host| host.clock(self.now)) else { return };
        let syncs = self.rng.permille(600);
        let Some(Host { process: Some(process), disk, .. }) = self.hosts.get_mut(at) else {
            return;
        };
        if syncs {
            process.sync(disk);
        }
        if process.phase != Phase::Running || process.inbox.is_empty() {
            return;
        }

        let id = process.id;
        match process.step(clock, disk) {
            Ok(effects) => effects.into_iter().for_each(|effect| self.execute(at, id, effect)),
            Err(error) => {
                if at < self.voters {
                    self.violate(Invariant::OriginalServes, &format!("original {at}: {error}"));
                }
                self.stop(at, None);
            }
        }
    }

    fn execute(&mut self, at: Address, id: ProcessId, effect: Effect) {
        match effect {
            Effect::Send { to, payload } => {
                let Some(process) = self.process(at) else { return };
                let caller = process.as_caller();
                let Some(&address) = process.links.get(&to) else { return };
                if self.can_reach(at, address)
                    && let Some(receiver) = self.running(address)
                    && receiver.known.is_current(caller)
                {
                    receiver.inbox.push(Input::Received { from: caller.replica, payload });
                }
            }
            Effect::Leads { term } => {
                let first = *self.leaders.entry(term).or_insert(at);
                if first != at {
                    let text = format!("the hosts {first} and {at} both lead term {term}");
                    self.violate(Invariant::OneLeader, &text);
                }
            }
            Effect::StopsAheadOfGroup => {
                if at < self.voters && !self.expects_old_data {
                    self.violate(
                        Invariant::NoLostWrite,
                        &format!("the leader of {at} lacks entries"),
                    );
                }
                self.stop(at, None);
            }
            Effect::ForeignResponse { sequence } => {
                let text =
                    format!("request {sequence} of host {at} got the response to another one");
                self.violate(Invariant::OwnResponse, &text);
            }
            Effect::Done { sequence } => {
                self.done.insert((id.0, sequence));
                if at >= self.voters {
                    self.violate(Invariant::CopyStaysOut, &format!("copy {at} has served a write"));
                }
            }
        }
    }
}

fn drop_link(process: &mut Process, peer: ReplicaId, address: Address) {
    if process.links.get(&peer) == Some(&address) {
        process.links.remove(&peer);
        process.inbox.push(Input::PeerDown(peer));
    }
}
