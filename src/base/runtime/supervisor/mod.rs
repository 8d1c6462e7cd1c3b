//! Starts long-lived tasks, each with a name and a policy for its failure.
//!
//! | policy | started with | after a failure |
//! | --- | --- | --- |
//! | essential | [`Supervisor::essential`], or a [`TaskGuard`] for a thread | the process exits |
//! | restartable | [`Supervisor::restartable`] | the task starts again, and the replica reports a problem |
//! | once | [`Supervisor::once`] | the process exits; the task may finish |
//!
//! A task that works on the replicated state is restartable: the same state could make it panic on
//! each replica, and the group must keep serving heartbeats. `src/serve/mod.rs` starts the actors
//! and tasks of a replica, and `docs/internals/actors.md` lists them.

#[cfg(debug_assertions)]
mod injected_panic;
#[cfg(test)]
mod tests;

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::backoff::Backoff;

/// The delays before restarts.
const RESTART_DELAYS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(1));
/// After a task has run this long, the delays start again with the shortest.
const STABLE_TIME: Duration = Duration::from_mins(1);
/// How long a restart counts as a problem: long enough for an alert.
const RESTART_REPORT_TIME: Duration = Duration::from_mins(10);

/// What happens after a panic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// The process exits.
    Essential,
    /// The task starts again.
    Restartable,
}

/// A task has ended that the process needs. The log has the message of a panic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the task {0} stopped unexpectedly")]
pub struct TaskFailure(pub &'static str);

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Supervisor {
    first_failure: watch::Sender<Option<TaskFailure>>,
    last_restart: watch::Sender<Option<(&'static str, Instant)>>,
}

/// Held by an essential thread. Reports a failure when it is dropped.
#[derive(Debug)]
pub struct TaskGuard {
    failure: Option<TaskFailure>,
    first_failure: watch::Sender<Option<TaskFailure>>,
}

impl Supervisor {
    /// Starts a task that must not end before the shutdown.
    pub fn essential(
        &self,
        name: &'static str,
        task: impl Future + Send + 'static,
    ) -> JoinHandle<()> {
        let guard = self.guard(name);
        tokio::spawn(async move {
            let _guard = guard;
            run(name, task).await;
        })
    }

    /// Starts a task that may finish, but must not panic.
    pub fn once(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        let guard = self.guard(name);
        tokio::spawn(async move {
            run(name, task).await;
            guard.release();
        })
    }

    /// Starts a task that never returns. After a panic it starts again, with a new clone of `state`.
    pub fn restartable<S: Clone + Send + 'static, F: Future + Send>(
        &self,
        name: &'static str,
        state: S,
        task: impl Fn(S) -> F + Send + Sync + 'static,
    ) -> JoinHandle<()> {
        let supervisor = self.clone();
        let guard = self.guard(name);
        tokio::spawn(async move {
            let _guard = guard;
            let task = Arc::new(task);
            let start = move |delay| {
                let task = Arc::clone(&task);
                let state = state.clone();
                tokio::time::sleep(delay).then(move |()| task(state))
            };
            supervisor.supervise(name, Policy::Restartable, start).await;
        })
    }

    /// Runs a task as a part of the current one, until it returns. `start` gets the time by which
    /// it must delay its work after a panic; zero at first.
    pub async fn supervise<F: Future>(
        &self,
        name: &'static str,
        policy: Policy,
        mut start: impl FnMut(Duration) -> F,
    ) {
        if policy == Policy::Essential {
            run(name, start(Duration::ZERO)).await;
            return;
        }

        let restarts = metrics::counter!("muster_task_restarts_total", "task" => name);
        let mut delays = RESTART_DELAYS;
        let mut delay = Duration::ZERO;
        loop {
            let started = Instant::now();
            if catch_panic(name, start(delay)).await.is_ok() {
                return;
            }

            if started.elapsed() > delay + STABLE_TIME {
                delays = RESTART_DELAYS;
            }
            delay = delays.next_delay();
            tracing::error!(task = name, ?delay, "task panicked, restarting it: report this bug");
            self.last_restart.send_replace(Some((name, Instant::now())));
            restarts.increment(1);
        }
    }

    /// Makes a thread essential, which must hold the guard as long as it runs.
    pub fn guard(&self, name: &'static str) -> TaskGuard {
        TaskGuard { failure: Some(TaskFailure(name)), first_failure: self.first_failure.clone() }
    }

    /// Waits for the first failure after which the process must exit. Tasks that a shutdown stops
    /// count too, so the result has no meaning once a shutdown has started.
    pub async fn failure(&self) -> TaskFailure {
        let mut failures = self.first_failure.subscribe();
        loop {
            let first = *failures.borrow_and_update();
            if let Some(failure) = first {
                return failure;
            }
            // Cannot fail, as `self` has a sender.
            let _ = failures.changed().await;
        }
    }

    /// The task that panicked last, if that was within the last ten minutes.
    pub fn recently_restarted(&self) -> Option<&'static str> {
        let last = *self.last_restart.borrow();
        last.filter(|(_, time)| time.elapsed() < RESTART_REPORT_TIME).map(|(name, _)| name)
    }
}

impl TaskGuard {
    fn release(mut self) {
        self.failure = None;
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        self.first_failure.send_modify(|first| *first = first.or(self.failure));
    }
}

/// Runs a task as a part of the current one, and converts its panic to an error.
pub async fn catch_panic<F: Future>(name: &'static str, task: F) -> Result<F::Output, TaskFailure> {
    AssertUnwindSafe(run(name, task)).catch_unwind().await.map_err(|_| TaskFailure(name))
}

/// Runs `work` on a thread for blocking work. If it panics, the calling task panics too, so that
/// its policy applies.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => resume_unwind(panic),
        // Cancelled, because the process exits.
        Err(Err(_)) => std::future::pending().await,
    }
}

#[cfg(debug_assertions)]
use injected_panic::run;

#[cfg(not(debug_assertions))]
fn run<F: Future>(_name: &'static str, task: F) -> F {
    task
}
