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
    Apply(Vec<LogEntry>),
    Install(SnapshotMeta),
    Retire { at: u64, replicas: Vec<ReplicaId> },
    Snapshot { conf: Bytes, ticket: u64 },
}

impl ApplyJob {
    /// Size of its entries; `None` if the job may take long.
    fn bytes(&self) -> Option<usize> {
        match self {
            Self::Apply(entries) => Some(entries.iter().map(|entry| entry.data.len()).sum()),
            Self::Retire { .. } => Some(0),
            Self::Install(_) | Self::Snapshot { .. } => None,
        }
    }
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
        let waiting = self.lock();
        waiting.closed || waiting.jobs.is_empty()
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
        let mut waiting = self.lock();
        while !waiting.is_woken && !waiting.closed {
            waiting = self.woken_up.wait(waiting).unwrap_or_else(PoisonError::into_inner);
        }
        waiting.is_woken = false;
        !waiting.closed
    }

    /// Takes the next jobs; threads other than the apply thread get only quick ones. Returns none
    /// after a failure, as no job may follow a failed one.
    fn take(&self, for_own: bool) -> Vec<ApplyJob> {
        let mut waiting = self.lock();
        if waiting.closed || !(for_own || waiting.is_quick()) {
            return Vec::new();
        }
        let count = waiting.jobs.len().min(JOBS_PER_BATCH_MAX);
        let rest = waiting.jobs.split_off(count);
        let jobs = mem::take(&mut waiting.jobs);
        waiting.bytes = 0;
        waiting.has_slow_job = false;
        for job in rest {
            waiting.put(job);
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
    /// Executes the queued jobs; `own` on the apply thread. Inputs for the core are added to the
    /// inbox.
    pub(crate) fn run_jobs(&mut self, own: bool) -> Result<(), StartError> {
        let jobs = self.shared.apply_jobs.take(own);
        if jobs.is_empty() {
            return Ok(());
        }
        let start = Instant::now();
        let mut answers = ProposalResults::new();
        for job in jobs {
            match job {
                ApplyJob::Apply(entries) => self.apply(&entries, &mut answers)?,
                ApplyJob::Install(meta) => {
                    self.install(meta.index, &mut answers)?;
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
        self.publish(answers);
        self.duration.record(start.elapsed().as_secs_f64());
        Ok(())
    }

    fn install(&mut self, index: u64, answers: &mut ProposalResults) -> Result<(), StartError> {
        self.state = load_state(self.store.as_ref(), index)?;
        let me = self.shared.me;
        let incarnation = self.shared.incarnation;
        for (sequence, answer) in self.state.stored_responses(me, incarnation) {
            answers.push((sequence, proposal_result(answer.cloned())));
        }
        Ok(())
    }

    fn apply(
        &mut self,
        entries: &[LogEntry],
        answers: &mut ProposalResults,
    ) -> Result<(), StartError> {
        for entry in entries {
            let Some(outcome) = self.state.apply(entry)? else { continue };
            let request = outcome.request;
            if request.replica == self.shared.me && request.incarnation == self.shared.incarnation {
                answers.push((request.sequence, proposal_result(outcome.response)));
            }
        }
        Ok(())
    }

    /// Publishes the view before the responses, so that clients see their own writes.
    fn publish(&self, answers: ProposalResults) {
        let index = self.state.index();
        self.shared.published.store(Arc::new(PublishedState {
            view: self.state.machine().view(),
            index,
            term: self.state.term(),
            time: self.state.time(),
        }));
        let sequences = answers.iter().map(|(sequence, _)| *sequence).collect();
        self.shared.proposals.complete(answers);
        self.shared.reads.notify_index(index, || self.shared.published());
        self.shared.inbox.put([Input::ProposalsApplied { sequences }, Input::Applied { index }]);
    }
}

fn proposal_result(answer: Option<AppliedResponse>) -> Result<Applied, ProposeError> {
    answer.map(Applied::from).ok_or(ProposeError::MayBeDone(MayBeDone::ResponseExpired))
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
        assert!(jobs.take(false).is_empty());
        assert_eq!(jobs.take(true).len(), 2);
        assert!(jobs.is_quick());
    }
}
