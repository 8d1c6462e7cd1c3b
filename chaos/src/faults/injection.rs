use crate::checks::Violation;
use crate::simulation::clocks::to_signed;
use crate::simulation::event_queue::{MILLIS, Micros, SECONDS};
use crate::simulation::network::NodeIndex;
use crate::simulation::replica::EMPTY_DISK;
use crate::simulation::simulator::{Event, ProcessEvent, Simulation};

/// The trace contains these as numbers: append new kinds at the end.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// Two or three groups of replicas cannot reach each other.
    Partition,
    /// One direction between two replicas is cut.
    OneWay,
    /// One replica is cut off, in one or both directions.
    Isolate,
    /// The connection between two replicas is repeatedly cut and healed.
    Flap,
    Crash,
    CrashAll,
    /// A replica crashes repeatedly right after its start.
    CrashLoop,
    Pause,
    DiskStall,
    ClockJump,
    LeadershipTransfer,
    Disconnect,
    DiskError,
    /// A bit flips in acknowledged data, or a write is misdirected.
    Corruption,
    DiskFull,
    /// Writes hang for longer than the limits of production.
    DiskHang,
    Snapshot,
    /// The relay in front of a replica loses some or all of its connections without closing them.
    SilentRelay,
}

#[derive(Debug)]
pub(crate) enum FaultEnd {
    Cuts(Vec<(NodeIndex, NodeIndex)>),
    Pause(NodeIndex),
    /// Remaining changes of a flapping connection: odd numbers cut it, even ones heal it.
    Flap(NodeIndex, NodeIndex, u64),
    DiskFull(NodeIndex),
}

const FAULTS: [Fault; 18] = [
    Fault::Partition,
    Fault::OneWay,
    Fault::Isolate,
    Fault::Flap,
    Fault::Crash,
    Fault::CrashAll,
    Fault::CrashLoop,
    Fault::Pause,
    Fault::DiskStall,
    Fault::ClockJump,
    Fault::LeadershipTransfer,
    Fault::Disconnect,
    Fault::DiskError,
    Fault::Corruption,
    Fault::DiskFull,
    Fault::DiskHang,
    Fault::Snapshot,
    Fault::SilentRelay,
];

/// In microseconds.
const YEAR: i64 = 365 * 86_400 * 1_000_000;

impl Simulation {
    /// Whether the log has a timestamp. The first one is taken from the clocks, even if they are
    /// wrong.
    fn has_log_time(&self) -> bool {
        self.replicas.iter().any(|replica| replica.highest_values.has_log_time())
    }

    fn fault_interval(&self, strike: Fault) -> Option<Micros> {
        let faults = &self.plan.faults;
        match strike {
            Fault::Partition => faults.partition,
            Fault::OneWay => faults.one_way,
            Fault::Isolate => faults.isolate,
            Fault::Flap => faults.flap,
            Fault::Crash => faults.crash,
            Fault::CrashAll => faults.crash_all,
            Fault::CrashLoop => faults.crash_loop,
            Fault::Pause => faults.pause,
            Fault::DiskStall => faults.disk_stall,
            Fault::ClockJump => faults.clock_jump,
            Fault::LeadershipTransfer => faults.transfer,
            Fault::Disconnect => faults.disconnect,
            Fault::DiskError => faults.disk_error,
            Fault::Corruption => faults.corruption,
            Fault::DiskFull => faults.disk_full,
            Fault::DiskHang => faults.disk_hang,
            Fault::Snapshot => faults.snapshot,
            Fault::SilentRelay => faults.silent_relay,
        }
    }

    pub(crate) fn schedule_faults(&mut self) {
        for strike in FAULTS {
            self.schedule_fault(strike);
        }
    }

    fn schedule_fault(&mut self, strike: Fault) {
        if let Some(every) = self.fault_interval(strike) {
            let after = self.rng.faults.between(every / 4, every * 7 / 4);
            self.events.schedule_after(after, Event::StartFault(strike));
        }
    }

    fn random_duration(&mut self) -> Micros {
        self.rng.faults.between(20 * MILLIS, self.plan.faults.duration_max)
    }

    fn random_node(&mut self) -> NodeIndex {
        self.rng.faults.index(self.replicas.len())
    }

    /// Two different replicas, if there are two.
    fn two_random_nodes(&mut self) -> Option<(NodeIndex, NodeIndex)> {
        let mut nodes: Vec<_> = self.nodes().collect();
        self.rng.faults.shuffle(&mut nodes);
        match nodes.as_slice() {
            [a, b, ..] => Some((*a, *b)),
            _ => None,
        }
    }

    pub(crate) fn start_fault(&mut self, strike: Fault) -> Result<(), Violation> {
        if self.faults_ended {
            return Ok(());
        }

        self.schedule_fault(strike);
        self.trace.add_event(self.events.now(), &[100, strike as u64]);
        self.print_trace(|| format!("fault {strike:?}"));

        match strike {
            Fault::Partition => self.partition(),
            Fault::OneWay => {
                if let Some(pair) = self.two_random_nodes() {
                    self.cut_temporarily(vec![pair]);
                }
            }
            Fault::Isolate => self.isolate(),
            Fault::SilentRelay => self.silence_relay(),
            Fault::Flap => {
                if let Some((a, b)) = self.two_random_nodes() {
                    let turns = self.rng.faults.between(1, 6) * 2 - 1;
                    self.end_fault(FaultEnd::Flap(a, b, turns))?;
                }
            }
            Fault::Crash => {
                let node = self.random_node();
                self.crash(node);
            }
            Fault::CrashAll => {
                for node in self.nodes() {
                    self.crash(node);
                }
            }
            Fault::CrashLoop => {
                let node = self.random_node();
                let again = self.rng.faults.between(2, 6);
                if let Some(replica) = self.replicas.get_mut(node) {
                    replica.crashes_left = again;
                }
                self.crash(node);
            }
            Fault::Pause => {
                let node = self.random_node();
                let lasting = self.random_duration();
                self.pause(node);
                self.events.schedule_after(lasting, Event::EndFault(FaultEnd::Pause(node)));
            }
            Fault::DiskStall => {
                let node = self.random_node();
                let until = self.now() + self.random_duration();
                if let Some(replica) = self.replicas.get_mut(node) {
                    replica.stalled_until = until;
                }
            }
            Fault::ClockJump => self.jump_clock(),
            Fault::LeadershipTransfer => {
                let node = self.random_node();
                let to = self.rng.faults.coin().then(|| self.random_node());
                self.schedule_process_event(node, 0, ProcessEvent::TransferLeadership(to));
            }
            Fault::Disconnect => {
                if let Some((a, b)) = self.two_random_nodes() {
                    self.disconnect(a, b);
                }
            }
            Fault::DiskError
            | Fault::Corruption
            | Fault::DiskFull
            | Fault::DiskHang
            | Fault::Snapshot => {
                self.start_disk_fault(strike);
            }
        }
        Ok(())
    }

    fn jump_clock(&mut self) {
        let node = self.random_node();
        let jump_max = self.plan.clocks.jump_max;
        let small_offset = to_signed(self.rng.clock.between(0, 2 * jump_max)) - to_signed(jump_max);
        let is_large = self.rng.clock.permille(250) && self.has_log_time();
        let years = to_signed(self.rng.clock.between(1, 3)) * YEAR;
        let large_offset = if self.rng.clock.coin() { years } else { -years };

        // At most one clock may be wrong by years.
        for replica in &mut self.replicas {
            if replica.clock_offset.abs() > YEAR / 2 {
                replica.clock_offset = 0;
            }
        }
        if let Some(replica) = self.replicas.get_mut(node) {
            replica.clock_offset = if is_large { large_offset } else { small_offset };
        }
    }

    fn start_disk_fault(&mut self, strike: Fault) {
        let node = self.rng.disk_faults.index(self.replicas.len());
        match strike {
            Fault::DiskError => self.inject_disk_error(node),
            Fault::Corruption => self.corrupt_disk(node),
            Fault::DiskFull => {
                let lasting = self.rng.disk_faults.between(SECONDS, 8 * SECONDS);
                self.fill_disk_temporarily(node, lasting);
            }
            Fault::DiskHang => self.hang_disk(node),
            _ => self.request_snapshot(node),
        }
    }

    fn partition(&mut self) {
        let mut nodes: Vec<_> = self.nodes().collect();
        self.rng.faults.shuffle(&mut nodes);
        let (left, right) = nodes.split_at(self.rng.faults.index(nodes.len()));
        let mut parts = vec![left, right];
        if right.len() > 1 && self.rng.disk_faults.permille(300) {
            let (middle, right) = right.split_at(right.len() / 2);
            parts = vec![left, middle, right];
        }
        let mut cuts = Vec::new();
        for (number, part) in parts.iter().enumerate() {
            for other in parts.iter().skip(number + 1) {
                cuts.extend(
                    part.iter().flat_map(|a| other.iter().flat_map(|b| [(*a, *b), (*b, *a)])),
                );
            }
        }
        self.cut_temporarily(cuts);
    }

    fn isolate(&mut self) {
        let node = self.random_node();
        let style = self.rng.faults.below(3);
        let mut cuts = Vec::new();
        for peer in self.nodes().filter(|peer| *peer != node) {
            if style != 0 {
                cuts.push((node, peer));
            }
            if style != 1 {
                cuts.push((peer, node));
            }
        }
        self.cut_temporarily(cuts);
    }

    fn silence_relay(&mut self) {
        let node = self.random_node();
        let loses_all = self.rng.faults.coin();
        for peer in self.nodes().filter(|peer| *peer != node) {
            if loses_all || self.rng.faults.coin() {
                self.silence(peer, node);
            }
        }
        // A replica whose host has died returns on another one.
        if loses_all && self.rng.faults.coin() {
            self.crash(node);
        }
    }

    fn cut_temporarily(&mut self, cuts: Vec<(NodeIndex, NodeIndex)>) {
        let lasting = self.random_duration();
        self.print_trace(|| format!("cut {cuts:?} for {lasting} µs"));
        for (from, to) in &cuts {
            self.cut(*from, *to);
        }
        self.events.schedule_after(lasting, Event::EndFault(FaultEnd::Cuts(cuts)));
    }

    pub(crate) fn pause(&mut self, node: NodeIndex) {
        if let Some(replica) = self.replicas.get_mut(node) {
            replica.is_paused = replica.process.is_some();
        }
    }

    pub(crate) fn resume(&mut self, node: NodeIndex) -> Result<(), Violation> {
        let now = self.now();
        let Some(replica) = self.replicas.get_mut(node) else { return Ok(()) };
        if replica.is_paused {
            replica.resumed_at = now;
        }
        replica.is_paused = false;
        let incarnation = replica.incarnation;
        for local in std::mem::take(&mut replica.delayed_events) {
            self.handle_process_event(node, incarnation, local)?;
        }
        Ok(())
    }

    pub(crate) fn end_fault(&mut self, undo: FaultEnd) -> Result<(), Violation> {
        // At the end of the fault phase all faults were ended; later ones are permanent.
        if self.faults_ended {
            return Ok(());
        }

        match undo {
            FaultEnd::Cuts(cuts) => {
                self.print_trace(|| format!("heal {cuts:?}"));
                for (from, to) in cuts {
                    self.remove_cut(from, to)?;
                }
                Ok(())
            }
            FaultEnd::Pause(node) => self.resume(node),
            FaultEnd::DiskFull(node) => {
                self.set_free_space(node, EMPTY_DISK.available);
                Ok(())
            }
            FaultEnd::Flap(a, b, turns) => {
                if turns % 2 == 1 {
                    self.cut(a, b);
                    self.cut(b, a);
                } else {
                    self.remove_cut(a, b)?;
                    self.remove_cut(b, a)?;
                }

                if turns > 0 {
                    let after = self.rng.faults.between(10 * MILLIS, 400 * MILLIS);
                    self.events
                        .schedule_after(after, Event::EndFault(FaultEnd::Flap(a, b, turns - 1)));
                }
                Ok(())
            }
        }
    }
}
