use std::collections::BTreeSet;
use std::mem;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use metrics::Histogram;

use super::shared::ReplicaShared;
use super::snapshot_worker::{SnapshotJob, load_state};
use crate::client_sessions::{AppliedResponse, ReplicatedState};
use crate::core::Input;
use crate::group::{Applied, MayBeDone, ProposeError, PublishedState, StartError};
use crate::log::LogEntry;
use crate::snapshot::{SnapshotMeta, SnapshotStore};
use crate::state_machine::StateMachine;
use crate::types::ReplicaId;

const JOBS_PER_BATCH_MAX: usize = 64;
/// Maximum size of entries that are applied by the thread that executed the core.
const QUICK_BYTES_MAX: usize = 32 << 10;

pub(crate) enum ApplyJob {
    Apply { entries: Vec<LogEntry>, own: BTreeSet<u64> },
    Install(SnapshotMeta),
    Retire { at: u64, replicas: Vec<ReplicaId> },
    Snapshot { conf: Bytes, ticket: u64 },
}

impl ApplyJob {
    /// Size of its entries; `None` if the job may take long.
    fn bytes(&self) -> Option<usize> {
        match self {
            Self::Apply { entries, .. } => Some(entries.iter().map(|entry| entry.data.len()).sum()),
            Self::Retire { .. } => Some(0),
            Self::Install(_) | Self::Snapshot { .. } => None,
        }
    }
}

/// The thread that executes apply jobs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum JobThread {
    /// The dedicated apply thread, which executes all jobs.
    Apply,
    /// A thread with other work, which executes only quick jobs.
    Other,
}

/// The queued jobs. Bounded by the core, which accepts no entries while too many are queued.
#[derive(Default)]
pub(crate) struct ApplyJobs {
    queue: Mutex<ApplyQueue>,
    woken_up: Condvar,
}

#[derive(Default)]
struct ApplyQueue {
    jobs: Vec<ApplyJob>,
    bytes: usize,
    has_slow_job: bool,
    is_woken: bool,
    closed: bool,
}

impl ApplyQueue {
    fn put(&mut self, job: ApplyJob) {
        match job.bytes() {
            Some(bytes) => self.bytes += bytes,
            None => self.has_slow_job = true,
        }
        self.jobs.push(job);
    }

    fn is_quick(&self) -> bool {
        !self.has_slow_job && self.bytes <= QUICK_BYTES_MAX
    }
}

impl ApplyJobs {
    fn lock(&self) -> MutexGuard<'_, ApplyQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn put(&self, job: ApplyJob) {
        self.lock().put(job);
    }

    pub(crate) fn wake(&self) {
        self.lock().is_woken = true;
        self.woken_up.notify_one();
    }

    pub(crate) fn is_empty(&self) -> bool {
        let queue = self.lock();
        queue.closed || queue.jobs.is_empty()
    }

    /// Whether any thread may execute the queued jobs.
    pub(crate) fn is_quick(&self) -> bool {
        self.lock().is_quick()
    }

    pub(crate) fn close(&self) {
        self.lock().closed = true;
        self.woken_up.notify_one();
    }

    /// Waits until the apply thread is woken up; `false` if the replica stops.
    pub(crate) fn wait(&self) -> bool {
        let mut queue = self.lock();
        while !queue.is_woken && !queue.closed {
            queue = self.woken_up.wait(queue).unwrap_or_else(PoisonError::into_inner);
        }
        queue.is_woken = false;
        !queue.closed
    }

    /// Takes the next jobs; threads other than the apply thread get only quick ones. Returns none
    /// after a failure, as no job may follow a failed one.
    fn take(&self, thread: JobThread) -> Vec<ApplyJob> {
        let mut queue = self.lock();
        let may_execute = thread == JobThread::Apply || queue.is_quick();
        if queue.closed || !may_execute {
            return Vec::new();
        }

        let count = queue.jobs.len().min(JOBS_PER_BATCH_MAX);
        let later_jobs = queue.jobs.split_off(count);
        let jobs = mem::take(&mut queue.jobs);
        queue.bytes = 0;
        queue.has_slow_job = false;
        for job in later_jobs {
            queue.put(job);
        }
        jobs
    }
}

pub(crate) struct Applier<M: StateMachine> {
    pub(crate) shared: Arc<ReplicaShared<M>>,
    pub(crate) state: ReplicatedState<M>,
    pub(crate) store: Arc<dyn SnapshotStore>,
    pub(crate) snapshot_worker: SyncSender<SnapshotJob<M>>,
    pub(crate) duration: Histogram,
}

type ProposalResults = Vec<(u64, Result<Applied, ProposeError>)>;

impl<M: StateMachine> Applier<M> {
    /// Executes the queued jobs. Inputs for the core are added to the inbox.
    pub(crate) fn run_jobs(&mut self, thread: JobThread) -> Result<(), StartError> {
        let jobs = self.shared.apply_jobs.take(thread);
        if jobs.is_empty() {
            return Ok(());
        }

        let start = Instant::now();
        let mut results = ProposalResults::new();
        for job in jobs {
            match job {
                ApplyJob::Apply { entries, own } => self.apply(&entries, &own, &mut results)?,
                ApplyJob::Install(meta) => {
                    self.install(meta.index)?;
                    tracing::info!(index = meta.index, "installed snapshot from the leader");
                }
                ApplyJob::Retire { at, replicas } => self.state.close_sessions(at, replicas),
                ApplyJob::Snapshot { conf, ticket } => {
                    let snapshot = self.state.snapshot();
                    let _stopping = self.snapshot_worker.send(SnapshotJob::Save {
                        state: snapshot,
                        conf,
                        ticket,
                    });
                }
            }
        }

        self.publish(results);
        self.duration.record(start.elapsed().as_secs_f64());
        Ok(())
    }

    fn install(&mut self, index: u64) -> Result<(), StartError> {
        self.state = load_state(self.store.as_ref(), index)?;
        let incarnation = self.state.incarnation_of(self.shared.me);
        self.shared.inbox.put([Input::SessionLoaded { incarnation }]);
        Ok(())
    }

    fn apply(
        &mut self,
        entries: &[LogEntry],
        own: &BTreeSet<u64>,
        results: &mut ProposalResults,
    ) -> Result<(), StartError> {
        for entry in entries {
            let Some(outcome) = self.state.apply(entry)? else { continue };
            if own.contains(&entry.index) {
                results.push((outcome.request.sequence, proposal_result(outcome.response)));
            }
        }
        Ok(())
    }

    /// Publishes the view before the responses, so that clients see their own writes.
    fn publish(&self, results: ProposalResults) {
        let index = self.state.index();
        self.shared.published.store(Arc::new(PublishedState {
            view: self.state.machine().view(),
            index,
            term: self.state.term(),
            time: self.state.time(),
        }));
        self.shared.proposals.complete(results);
        self.shared.reads.notify_index(index, || self.shared.published());
        self.shared.inbox.put([Input::Applied { index }]);
    }
}

fn proposal_result(response: Option<AppliedResponse>) -> Result<Applied, ProposeError> {
    response.map(Applied::from).ok_or(ProposeError::MayBeDone(MayBeDone::ResponseExpired))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pitfall16_slow_jobs_are_executed_only_by_the_apply_thread() {
        let jobs = ApplyJobs::default();
        jobs.put(ApplyJob::Retire { at: 1, replicas: Vec::new() });
        assert!(jobs.is_quick());
        jobs.put(ApplyJob::Snapshot { conf: Bytes::new(), ticket: 1 });
        assert!(!jobs.is_quick());
        assert!(jobs.take(JobThread::Other).is_empty());
        assert_eq!(jobs.take(JobThread::Apply).len(), 2);
        assert!(jobs.is_quick());
    }
}
