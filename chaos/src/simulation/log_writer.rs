//! The log writer of a process. Like the production thread, it writes all queued batches together,
//! with one sync.

use muster_cluster::core::Input;
use muster_cluster::log::{LogBatch, LogError, LogStore};

use crate::checks::{Violation, require};
use crate::simulation::event_queue::{Micros, SECONDS};
use crate::simulation::network::NodeIndex;
use crate::simulation::replica::{LogWriterJob, Process, Replica};
use crate::simulation::simulator::{ProcessEvent, Simulation};

impl Simulation {
    /// Queues a job and starts it if the writer is idle.
    pub(super) fn queue_write(&mut self, node: NodeIndex, work: LogWriterJob) {
        let now = self.now();
        let Some(replica) = self.replicas.get_mut(node) else { return };
        let Some(process) = &mut replica.process else { return };
        match &work {
            LogWriterJob::Persist { batch, number } => {
                process.write_times.push_back((*number, now));
                process.core_log.apply_batch(batch);
                replica.log_model.add_write(batch);
            }
            LogWriterJob::Compact(through) => {
                process.core_log.compact(*through);
                replica.log_model.add_compaction(*through);
            }
        }
        process.writer_jobs.push_back(work);
        if process.jobs_in_write == 0 {
            self.start_write(node);
        }
    }

    fn start_write(&mut self, node: NodeIndex) {
        let mut took = self.write_duration();
        let now = self.now();
        let Some(replica) = self.replicas.get_mut(node) else { return };
        took += if replica.has_slow_disk { SECONDS } else { 0 };
        let Some(process) = &mut replica.process else { return };
        process.jobs_in_write = next_write_len(process);
        if process.jobs_in_write > 0 {
            process.write_number += 1;
            let turn = process.write_number;
            let starts = replica.stalled_until.max(now);
            self.schedule_process_event(node, starts - now + took, ProcessEvent::WriteDone(turn));
        }
    }

    /// The disk no longer hangs: completes the current write immediately.
    pub(crate) fn complete_stalled_write(&mut self, node: NodeIndex) {
        let Some(process) = self.process(node) else { return };
        if process.jobs_in_write > 0 {
            process.write_number += 1;
            let turn = process.write_number;
            self.schedule_process_event(node, 1, ProcessEvent::WriteDone(turn));
        }
    }

    fn write_duration(&mut self) -> Micros {
        let disk = &self.plan.disk;
        let mut took = self.rng.disk.between(disk.sync_min, disk.sync_max);
        if self.rng.disk.permille(disk.stall_permille) {
            took += self.rng.disk.between(0, disk.stall_max);
        }
        took
    }

    pub(crate) fn finish_write(&mut self, node: NodeIndex, turn: u64) -> Result<(), Violation> {
        let Some(replica) = self.replicas.get_mut(node) else { return Ok(()) };
        if replica.process.as_ref().is_none_or(|process| process.write_number != turn) {
            return Ok(());
        }

        if let Err(error) = write_log(replica) {
            if replica.take_disk_error() {
                self.exit_with_error(node, &error.to_string());
                return Ok(());
            }
            return require(false, "DUR-2", || format!("replica {node} cannot write: {error}"));
        }

        let Replica { process: Some(process), log_model: shadow, highest_values: progress, .. } =
            replica
        else {
            return Ok(());
        };
        progress.check_sync(node, shadow.durable())?;

        let mut persisted = None;
        for work in process.writer_jobs.drain(..process.jobs_in_write) {
            if let LogWriterJob::Persist { number, .. } = work {
                persisted = Some(number);
            }
        }
        process.jobs_in_write = 0;
        while process.write_times.pop_front_if(|(number, _)| Some(*number) <= persisted).is_some() {
        }

        self.start_write(node);
        match persisted {
            Some(number) => self.send_input(node, Input::Persisted { number }),
            None => Ok(()),
        }
    }
}

/// Number of jobs in the next write: all batches before a compaction, or one compaction.
fn next_write_len(process: &Process) -> usize {
    let persists = process
        .writer_jobs
        .iter()
        .take_while(|work| matches!(work, LogWriterJob::Persist { .. }))
        .count();
    if persists == 0 { process.writer_jobs.len().min(1) } else { persists }
}

/// Passes the current write to the log. Also called when the power is about to fail.
pub(super) fn write_log(replica: &mut Replica) -> Result<(), LogError> {
    let Replica { process: Some(process), log_model: shadow, .. } = replica else { return Ok(()) };
    let under_way = process.writer_jobs.iter().take(process.jobs_in_write);
    let mut batches: Vec<LogBatch> = Vec::new();
    let mut compact = None;
    for work in under_way {
        match work {
            LogWriterJob::Persist { batch, .. } => batches.push(batch.clone()),
            LogWriterJob::Compact(through) => compact = Some(*through),
        }
    }
    shadow.submit(process.jobs_in_write);
    if let Some(through) = compact {
        process.store.compact(through)?;
        shadow.complete(false);
        return Ok(());
    }
    process.store.write(&batches)?;
    shadow.complete(batches.iter().any(|batch| batch.sync));
    Ok(())
}
