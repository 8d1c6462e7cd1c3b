use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use super::shared::ReplicaShared;
use crate::core::Input;
use crate::disk::{DiskSpace, DiskSpaceMonitor, DiskSpaceState};
use crate::folder::DataFolder;
use crate::group::StartError;
use crate::log::{EntryId, LogBatch, LogStore};
use crate::stall::WriteSpeed;
use crate::state_machine::StateMachine;

const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) enum WriteJob {
    Write {
        number: u64,
        batch: LogBatch,
    },
    Compact {
        through: EntryId,
    },
    /// The group uses newer formats than the first ones.
    RaiseFormat(u32),
    StoreIncarnation(u64),
}

pub(crate) struct LogWriter<M: StateMachine> {
    shared: Arc<ReplicaShared<M>>,
    jobs: Receiver<WriteJob>,
    log: Box<dyn LogStore>,
    disk: DiskSpaceMonitor,
    logged_state: DiskSpaceState,
    /// Dropped after the log, so that the folder is unlocked only when the log is closed.
    folder: DataFolder,
}

impl<M: StateMachine> LogWriter<M> {
    pub(crate) fn new(
        shared: Arc<ReplicaShared<M>>,
        jobs: Receiver<WriteJob>,
        log: Box<dyn LogStore>,
        folder: DataFolder,
    ) -> Self {
        let disk = DiskSpaceMonitor::new(folder.path());
        Self { shared, jobs, log, disk, logged_state: DiskSpaceState::Sufficient, folder }
    }

    /// Writes until all senders are dropped.
    pub(crate) fn run(mut self) -> Result<(), StartError> {
        let mut last_disk_check: Option<Instant> = None;
        let mut speed = WriteSpeed::default();
        loop {
            if last_disk_check.is_none_or(|at| at.elapsed() >= DISK_CHECK_INTERVAL) {
                self.check_disk().map_err(StartError::DiskSpace)?;
                last_disk_check = Some(Instant::now());
            }
            let first = match self.jobs.recv_timeout(DISK_CHECK_INTERVAL) {
                Ok(first) => first,
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => break,
            };
            self.run_queued_jobs(first, &mut speed)?;
        }

        drop(self.log);
        drop(self.folder);
        Ok(())
    }

    /// Executes `first` and all jobs that are queued. Their batches become one write and one sync.
    fn run_queued_jobs(
        &mut self,
        first: WriteJob,
        speed: &mut WriteSpeed,
    ) -> Result<(), StartError> {
        let mut batches = Vec::new();
        let mut newest = None;
        let mut compact = None;
        for job in std::iter::once(first).chain(self.jobs.try_iter()) {
            match job {
                WriteJob::Write { number, batch } => {
                    batches.push(batch);
                    newest = Some(number);
                }
                WriteJob::Compact { through } => compact = Some(through),
                WriteJob::StoreIncarnation(number) => {
                    self.folder.store_incarnation(number)?;
                    self.shared.inbox.push(Input::IncarnationStored(number));
                }
                WriteJob::RaiseFormat(format) => {
                    // An older release then stops at the first entry that it does not know.
                    if let Err(error) = self.folder.raise_format(format) {
                        tracing::warn!(%error, "cannot record the format of the data directory");
                    }
                }
            }
        }

        if let Some(number) = newest {
            let start = Instant::now();
            self.log.write(&batches)?;
            metrics::histogram!("muster_raft_fsync_duration_seconds")
                .record(start.elapsed().as_secs_f64());
            let is_slow = speed.is_slow_after(start.elapsed());
            self.shared.disk_slow.store(is_slow, Ordering::Relaxed);
            self.shared.submit([Input::Persisted { number }]);
        }
        if let Some(through) = compact {
            self.log.compact(through)?;
        }
        Ok(())
    }

    fn check_disk(&mut self) -> io::Result<()> {
        self.disk.set_snapshot_bytes(self.shared.snapshot_bytes.load(Ordering::Relaxed));
        let (state, space) = self.disk.check()?;
        let free = space.available;
        self.shared.disk_free.store(free, Ordering::Relaxed);
        set_gauge("muster_disk_free_bytes", free);
        set_gauge("muster_disk_total_bytes", space.total);

        if state != self.logged_state {
            log_disk_state(state, space);
            self.logged_state = state;
        }

        self.shared.disk_filling.store(state == DiskSpaceState::Warning, Ordering::Relaxed);
        let low = state == DiskSpaceState::Low;
        self.shared.disk_low.store(low, Ordering::Relaxed);
        let full = self.disk.is_full();
        if self.shared.disk_full.swap(full, Ordering::Relaxed) != full {
            tracing::warn!(free, full, "disk full state changed");
        }
        Ok(())
    }
}

fn log_disk_state(state: DiskSpaceState, space: DiskSpace) {
    let free = space.available;
    match state {
        DiskSpaceState::Sufficient => {
            tracing::info!(free, "free disk space is above the threshold again");
        }
        DiskSpaceState::Warning => tracing::warn!(
            free,
            total = space.total,
            "low disk space: free some space before commands are rejected"
        ),
        DiskSpaceState::Low => tracing::error!(
            free,
            total = space.total,
            "very low disk space: commands that add data are rejected while this replica is the \
             leader; free some space"
        ),
    }
}

#[expect(clippy::cast_precision_loss, reason = "a size on a dashboard may lose its last digits")]
fn set_gauge(name: &'static str, bytes: u64) {
    metrics::gauge!(name).set(bytes as f64);
}
