use std::collections::{BTreeMap, VecDeque};
use std::path::Path;

use muster_cluster::client_sessions::ReplicatedState;
use muster_cluster::core::{
    Core, CoreConfig, CoreError, Input, Leadership, SnapshotPolicy, reconcile,
};
use muster_cluster::disk::DiskSpaceMonitor;
use muster_cluster::log::{FileLog, LoadedLog, LogError, LogStore};
use muster_cluster::pending::{PendingProposals, PendingRequests};
use muster_cluster::snapshot::SnapshotStore;
use muster_cluster::stall::StallMonitor;
use muster_cluster::state_machine::StateMachine;
use muster_cluster::types::GroupId;
use muster_replica::Machine;

use crate::checks::log_model::LogModel;
use crate::checks::{Violation, durability, require};
use crate::simulation::applier::{StartError, load_snapshot};
use crate::simulation::event_queue::{MILLIS, Micros, SECONDS};
use crate::simulation::log_writer::write_log;
use crate::simulation::network::NodeIndex;
use crate::simulation::replica::{Process, Replica, replica_id};
use crate::simulation::simulator::{Event, ProcessEvent, Simulation};

pub(super) const GROUP: GroupId = GroupId(0x6d75_7374_6572);

pub(crate) const ELECTION_TICKS: u32 = 10;

impl Simulation {
    /// Starts the process of `node` from its disk.
    pub(crate) fn start(&mut self, node: NodeIndex) -> Result<(), Violation> {
        if self.is_running(node) || self.replicas.get(node).is_none_or(|replica| replica.is_corrupt)
        {
            return Ok(());
        }

        let now = self.now();
        let snapshots = &self.plan.snapshots;
        let policy = SnapshotPolicy {
            every_entries: snapshots.every_entries,
            keep_entries: snapshots.keep_entries,
            ..SnapshotPolicy::default()
        };
        if !self.machines.may_start(node) {
            return Ok(());
        }

        self.maybe_delete_file(node);
        let (founders, members) = self.machines.configured_members();
        let seed = self.plan.seed;
        let Some(replica) = self.replicas.get_mut(node) else { return Ok(()) };
        replica.stored_incarnation += 1;
        replica.incarnation = replica.stored_incarnation;
        replica.highest_values.check_start(node, replica.incarnation)?;
        let config = CoreConfig {
            group: GROUP,
            me: replica_id(node),
            incarnation: replica.incarnation,
            initial_voters: founders,
            members,
            state_format: <Machine as StateMachine>::FORMAT,
            state_floor: 1,
            loaded_state_format: 1,
            defers_upgrade: false,
            seed,
            election_ticks: ELECTION_TICKS,
            heartbeat_ticks: 2,
            probe_ticks: if self.plan.regions.is_enabled() { ELECTION_TICKS } else { 0 },
            append_window_bytes: self.plan.network.queue.append_window_bytes,
            placement: self.plan.regions.placement(node),
            snapshot: policy,
            membership_policy: self.plan.membership.policy(self.plan.tick),
        };

        let may_lack_writes = replica.disk.has_recent_misdirected_write();
        let opened = replica
            .disk
            .open_log(&replica.watermark)
            .and_then(|mut store| store.load().map(|loaded| (store, loaded)));
        let (store, loaded) = match opened {
            Ok(opened) => opened,
            Err(error) => return self.handle_start_error(node, &start_error(&error)),
        };

        let found = LogModel::of(&loaded);
        if may_lack_writes && !replica.log_model.allows(&found) {
            self.mark_corrupt(node, "one of the last writes was misdirected");
            return Ok(());
        }
        durability::check_recovery(node, &replica.log_model, &found)?;
        replica.log_model.restart_from(found);

        let mut process = match create_process(replica, config, loaded, store, now) {
            Ok(process) => process,
            Err(StartError::Removed) => {
                self.print_trace(|| format!("{node} does not start: removed from the group"));
                return Ok(());
            }
            Err(error) => return self.handle_start_error(node, &error),
        };
        process.check_disk_space(replica.free_space);
        if process.applied > 0 {
            self.checks.state_equality.check_state(node, process.applied, process.state_hash())?;
        }
        let loaded =
            Input::SessionLoaded { incarnation: process.machine.incarnation_of(replica_id(node)) };
        replica.process = Some(process);

        let incarnation = replica.incarnation;
        self.print_trace(|| format!("{node} starts as incarnation {incarnation}"));
        self.trace.add_event(now, &[3, node as u64, incarnation]);

        self.schedule_process_event(node, self.plan.tick, ProcessEvent::Tick);
        for peer in self.nodes().filter(|peer| *peer != node) {
            let after = self.rng.work.between(0, 50 * MILLIS);
            self.events.schedule_after(after, Event::Dial(node, peer));
        }
        self.schedule_repeated_crash(node);
        self.send_input(node, loaded)
    }

    fn schedule_repeated_crash(&mut self, node: NodeIndex) {
        let Some(replica) = self.replicas.get_mut(node) else { return };
        if replica.crashes_left > 0 && !self.faults_ended {
            replica.crashes_left -= 1;
            let after = self.rng.crash.between(0, 80 * MILLIS);
            self.schedule_process_event(node, after, ProcessEvent::Crash);
        }
    }

    fn handle_start_error(&mut self, node: NodeIndex, error: &StartError) -> Result<(), Violation> {
        let Some(replica) = self.replicas.get_mut(node) else { return Ok(()) };
        match error {
            StartError::Corrupt(what) if replica.may_be_corrupt => {
                self.mark_corrupt(node, what);
                Ok(())
            }
            StartError::Disk(_) if replica.take_disk_error() => {
                self.counters.fail_stops += 1;
                self.print_trace(|| format!("{node} does not start: {error}"));
                let after = self.rng.disk_faults.between(100 * MILLIS, SECONDS);
                self.events.schedule_after(after, Event::Start(node));
                Ok(())
            }
            _ => require(false, "DUR-2", || format!("replica {node}: {error}")),
        }
    }

    /// Kills the process of `node`, and in 70 % of the cases cuts the power of its machine.
    pub(crate) fn crash(&mut self, node: NodeIndex) {
        let power = self.rng.disk_faults.permille(700);
        self.stop_and_restart(node, power);
    }

    /// Stops the process of `node`, with `power` by a power cut, and restarts it later.
    pub(crate) fn stop_and_restart(&mut self, node: NodeIndex, power: bool) {
        if !self.is_running(node) {
            return;
        }
        self.counters.crashes += 1;
        let now = self.now();
        self.trace.add_event(now, &[4, node as u64]);
        self.print_trace(|| format!("{node} crashes"));
        self.stop(node, power);
        let after = self.rng.crash.between(5 * MILLIS, 2 * SECONDS);
        if !self.faults_ended {
            self.events.schedule_after(after, Event::Start(node));
        }
    }

    /// Like [`Simulation::stop_and_restart`], without a restart.
    pub(crate) fn stop(&mut self, node: NodeIndex, power: bool) {
        self.end_process(node, power);
        self.finish_operations_of(node);
        for peer in self.nodes().filter(|peer| *peer != node) {
            self.disconnect(node, peer);
            if !self.network.is_silent(peer, node) {
                self.disconnect(peer, node);
            }
        }
    }

    /// Stops the process, possibly during a write. A power cut loses random unsynced sectors.
    fn end_process(&mut self, node: NodeIndex, power: bool) {
        let rng = &mut self.rng.crash;
        let Some(replica) = self.replicas.get_mut(node) else { return };
        replica.is_paused = false;
        replica.delayed_events.clear();

        let under_way = replica.process.as_ref().is_some_and(|process| process.jobs_in_write > 0);
        if under_way && rng.permille(800) {
            replica.disk.fail_after(rng.below(2));
            // The write may fail or succeed: the model allows both.
            drop(write_log(replica));
        }

        replica.disk.cut_power();
        replica.watermark.cut_power();
        replica.folder.cut_power();
        replica.process = None;

        if power {
            replica.disk.restore_power(rng);
            replica.watermark.restore_power(rng);
            replica.folder.restore_power(rng);
        } else {
            replica.disk.reopen_after_exit();
            replica.watermark.reopen_after_exit();
            replica.folder.reopen_after_exit();
        }
    }

    /// The process exits because of an error; it is restarted.
    pub(super) fn exit_with_error(&mut self, node: NodeIndex, why: &str) {
        self.counters.fail_stops += 1;
        self.print_trace(|| format!("{node} exits: {why}"));
        self.stop_and_restart(node, false);
    }

    /// The replica detected corruption on its disk and is never restarted.
    pub(crate) fn mark_corrupt(&mut self, node: NodeIndex, what: &str) {
        self.counters.corrupt_replicas += 1;
        self.print_trace(|| format!("{node} is corrupt and stays down: {what}"));
        self.stop_and_restart(node, false);
        if let Some(replica) = self.replicas.get_mut(node) {
            replica.is_corrupt = true;
        }
    }

    /// Opens a copy of a disk in the state that a power cut at this moment could leave (DUR-2).
    pub(super) fn check_disk_copy(&mut self) -> Result<(), Violation> {
        let rng = &mut self.rng.disk_checks;
        let after = rng.between(100 * MILLIS, SECONDS);
        self.events.schedule_after(after, Event::CheckDiskCopy);
        let node = rng.index(self.replicas.len());
        // Corrupt replicas are not checked.
        let Some(replica) = self.replicas.get(node).filter(|replica| !replica.is_corrupt) else {
            return Ok(());
        };
        let copy = replica.disk.as_after_power_cut(rng);
        let fence = replica.watermark.as_after_power_cut(rng);
        copy.end_faults();
        self.counters.disk_checks += 1;
        let loaded = copy.open_log(&fence).and_then(|mut store| store.load());
        match loaded {
            Err(LogError::Corrupt { .. }) if replica.may_be_corrupt => Ok(()),
            Ok(_) if replica.disk.has_recent_misdirected_write() => Ok(()),
            Ok(loaded) => {
                durability::check_recovery(node, &replica.log_model, &LogModel::of(&loaded))
            }
            Err(error) => require(false, "DUR-2", || format!("replica {node}: {error}")),
        }
    }
}

impl From<CoreError> for StartError {
    fn from(error: CoreError) -> Self {
        match error {
            CoreError::Corrupt(what) => Self::Corrupt(what),
            CoreError::Removed(_) => Self::Removed,
            other => Self::Other(other.to_string()),
        }
    }
}

fn start_error(error: &LogError) -> StartError {
    match error {
        LogError::Corrupt { what } => StartError::Corrupt(what.clone()),
        LogError::Io { .. } => StartError::Disk(error.to_string()),
        other => StartError::Other(other.to_string()),
    }
}

/// Creates a process as production does: from the newest snapshot and the log after it.
fn create_process(
    replica: &mut Replica,
    config: CoreConfig,
    loaded: LoadedLog,
    mut store: FileLog,
    now: Micros,
) -> Result<Process, StartError> {
    let snapshots = replica.folder.open_snapshots()?;
    let latest = snapshots.latest()?;
    let machine = match &latest {
        Some(meta) => load_snapshot(&snapshots, meta.index)?,
        None => ReplicatedState::<Machine>::empty(),
    };
    let applied = latest.as_ref().map_or(0, |meta| meta.index);

    let (log, repair) = reconcile(loaded, latest.as_ref()).map_err(StartError::from)?;
    if let Some(repair) = repair {
        replica.log_model.add_write(&repair);
        replica.log_model.submit(1);
        store.write(&[repair]).map_err(|error| start_error(&error))?;
        replica.log_model.complete(true);
    }

    let memory = LogModel::of(&log);
    let core = Core::new(config, log, latest.clone())?;
    Ok(Process {
        core,
        store,
        snapshots,
        watch: DiskSpaceMonitor::new(Path::new("")),
        is_disk_low: false,
        is_disk_full: false,
        stall: StallMonitor::default(),
        started_at: now,
        write_times: VecDeque::new(),
        machine,
        applied,
        leadership: Leadership::default(),
        leadership_since: 0,
        core_log: memory,
        writer_jobs: VecDeque::new(),
        jobs_in_write: 0,
        write_number: 0,
        applier_jobs: VecDeque::new(),
        is_applying: false,
        inputs: Vec::new(),
        new_proposals: Vec::new(),
        proposals: PendingProposals::default(),
        tickets: PendingRequests::default(),
        writes: BTreeMap::new(),
        reads: BTreeMap::new(),
        newest_snapshot: latest,
        snapshots_busy_until: 0,
        outgoing_transfers: BTreeMap::new(),
        incoming_transfer: None,
    })
}
