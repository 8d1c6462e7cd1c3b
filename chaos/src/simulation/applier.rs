//! The applier of a process: applies committed entries to the state machine, sends responses to
//! clients and reports progress to the core.

use std::collections::BTreeSet;

use muster_cluster::client_sessions::{AppliedResponse, ReplicatedState};
use muster_cluster::core::Input;
use muster_cluster::log::LogEntry;
use muster_cluster::snapshot::{FileSnapshots, SnapshotError, SnapshotMeta, SnapshotStore};
use muster_replica::Machine;

use crate::checks::log_model::EntryDigest;
use crate::checks::visible_state::visible_state_hash;
use crate::checks::{Violation, durability, require};
use crate::simulation::hash::StableHasher;
use crate::simulation::network::NodeIndex;
use crate::simulation::replica::{ApplierJob, Process, hash_chunks, replica_id};
use crate::simulation::simulator::{ProcessEvent, Simulation};

/// Interval at which the complete states of the replicas are compared, entries.
const COMPARE_INTERVAL: u64 = 256;

impl Process {
    /// Hash of the replicated state, including client sessions.
    pub(crate) fn state_hash(&self) -> u64 {
        hash_chunks(self.machine.snapshot().records())
    }
}

impl Simulation {
    /// Queues a job and starts it if the applier is idle.
    pub(super) fn queue_apply(&mut self, node: NodeIndex, work: ApplierJob) {
        let Some(process) = self.process(node) else { return };
        process.applier_jobs.push_back(work);
        if !process.is_applying {
            self.start_apply(node);
        }
    }

    fn start_apply(&mut self, node: NodeIndex) {
        let plan = &self.plan.applier;
        let mut took = self.rng.work.between(1, plan.batch_max);
        if self.rng.work.permille(plan.slow_permille) {
            took *= 100;
        }
        let Some(process) = self.process(node) else { return };
        process.is_applying = !process.applier_jobs.is_empty();
        if process.is_applying {
            self.schedule_process_event(node, took, ProcessEvent::ApplyDone);
        }
    }
}

impl Simulation {
    pub(crate) fn finish_apply(&mut self, node: NodeIndex) -> Result<(), Violation> {
        let Some(process) = self.process(node) else { return Ok(()) };
        let Some(work) = process.applier_jobs.pop_front() else { return Ok(()) };
        match work {
            ApplierJob::Entries { entries, own } => {
                for entry in &entries {
                    self.apply_entry(node, entry, &own)?;
                }
            }
            ApplierJob::Install(meta) => self.install_snapshot(node, &meta)?,
            ApplierJob::CloseSessions(at, replicas) => {
                if let Some(process) = self.process(node) {
                    process.machine.close_sessions(at, replicas);
                }
            }
            ApplierJob::SaveSnapshot(conf) => self.schedule_snapshot(node, conf)?,
        }
        self.start_apply(node);
        let Some(process) = self.process(node) else { return Ok(()) };
        let index = process.applied;
        self.serve_reads(node)?;
        self.send_input(node, Input::Applied { index })
    }

    fn apply_entry(
        &mut self,
        node: NodeIndex,
        entry: &LogEntry,
        own: &BTreeSet<u64>,
    ) -> Result<(), Violation> {
        let sketch = EntryDigest::of(entry);
        let index = entry.index;
        let now = self.now();
        self.trace.add_event(now, &[5, node as u64, index, sketch.digest]);

        let Some(replica) = self.replicas.get(node) else { return Ok(()) };
        let Some(process) = &replica.process else { return Ok(()) };
        let term = process.leadership.term.max(entry.term);
        if self.checks.agreement.check_apply(node, term, process.applied, index, sketch)? {
            let disks = self.replicas.iter().map(|replica| replica.log_model.durable());
            let confs = self.checks.members.confs_at(index);
            durability::check_quorum(index, sketch, &confs, disks)?;
            self.oracle.apply_entry(entry)?;
            self.samples.add_entry(entry);
        }

        let world_time = self.true_time();
        let Some(replica) = self.replicas.get_mut(node) else { return Ok(()) };
        let Some(process) = &mut replica.process else { return Ok(()) };
        let outcome = match process.machine.apply(entry) {
            Ok(outcome) => outcome,
            Err(error) => return require(false, "STM-1", || error.to_string()),
        };
        process.applied = index;
        replica.highest_values.check_apply(node, index, process.machine.time().0)?;
        replica.highest_values.check_log_time(world_time)?;
        if index.is_multiple_of(COMPARE_INTERVAL) {
            let hash = process.state_hash();
            self.checks.state_equality.check_state(node, index, hash)?;
        }

        let Some(outcome) = outcome else { return Ok(()) };
        let mut fold = StableHasher::new();
        if let Some(answer) = &outcome.response {
            fold.add_number(answer.index);
            fold.add_number(answer.time.0);
            fold.add_bytes(&answer.response);
        }
        self.checks.state_equality.check_response(node, index, fold.finish())?;

        if !own.contains(&index) {
            return Ok(());
        }
        self.deliver_response(node, outcome.request.sequence, outcome.response)
    }

    /// EXO-3: while a process waits for a request, its response must be stored.
    fn deliver_response(
        &mut self,
        node: NodeIndex,
        sequence: u64,
        answer: Option<AppliedResponse>,
    ) -> Result<(), Violation> {
        let Some(process) = self.process(node) else { return Ok(()) };
        let waits = process.writes.contains_key(&sequence);
        let Some(answer) = answer else {
            return require(!waits, "EXO-3", || {
                format!("request {sequence} of replica {node} has no stored response")
            });
        };
        let Some((operation, Ok(told))) = process.complete_write(sequence, Ok(answer.into()))
        else {
            return Ok(());
        };
        self.handle_applied_write(operation, told.index, &told.reply)
    }

    fn install_snapshot(&mut self, node: NodeIndex, meta: &SnapshotMeta) -> Result<(), Violation> {
        let Some(replica) = self.replicas.get_mut(node) else { return Ok(()) };
        let Some(process) = &mut replica.process else { return Ok(()) };
        let machine = match load_snapshot(&process.snapshots, meta.index) {
            Ok(machine) => machine,
            Err(StartError::Corrupt(what)) if replica.may_be_corrupt => {
                self.mark_corrupt(node, &what);
                return Ok(());
            }
            Err(error) => {
                return require(false, "SAM-3", || {
                    format!("replica {node} cannot install a snapshot: {error}")
                });
            }
        };
        process.machine = machine;
        process.applied = meta.index;
        replica.highest_values.check_apply(node, meta.index, meta.time.0)?;
        let hash = process.state_hash();
        let incarnation = process.machine.incarnation_of(replica_id(node));
        self.counters.installs += 1;
        self.print_trace(|| format!("{node} installed the snapshot at {}", meta.index));
        self.checks.state_equality.check_state(node, meta.index, hash)?;
        self.send_input(node, Input::SessionLoaded { incarnation })
    }

    /// A linearizable read can be served once `index` is applied.
    pub(super) fn release_reads(
        &mut self,
        node: NodeIndex,
        ticket: u64,
        index: u64,
    ) -> Result<(), Violation> {
        let Some(process) = self.process(node) else { return Ok(()) };
        process.release_reads(ticket, index);
        self.serve_reads(node)
    }

    fn serve_reads(&mut self, node: NodeIndex) -> Result<(), Violation> {
        let Some(process) = self.process(node) else { return Ok(()) };
        for (operation, (index, view)) in process.take_served_reads() {
            self.recorder.record_read(self.events.now(), operation, index, &view);
            self.handle_read(operation, index, visible_state_hash(&view))?;
        }
        Ok(())
    }
}

/// Why a replica cannot start, or cannot load a snapshot.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum StartError {
    /// Detected corruption.
    #[error("corrupt: {0}")]
    Corrupt(String),
    #[error("{0}")]
    Disk(String),
    #[error("removed from the group")]
    Removed,
    #[error("{0}")]
    Other(String),
}

impl From<SnapshotError> for StartError {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::Corrupt { .. } => Self::Corrupt(error.to_string()),
            SnapshotError::Io { .. } => Self::Disk(error.to_string()),
            other => Self::Other(other.to_string()),
        }
    }
}

pub(crate) fn load_snapshot(
    snapshots: &FileSnapshots,
    index: u64,
) -> Result<ReplicatedState<Machine>, StartError> {
    let chunks: Vec<_> = snapshots.open(index)?.collect::<Result<_, _>>()?;
    ReplicatedState::load(&mut chunks.into_iter())
        .map_err(|error| StartError::Other(error.to_string()))
}
