//! Decides which thread executes the core and applies committed entries.
//!
//! A thread switch costs more than most inputs. So the thread that adds an input executes the core
//! itself, and then applies the committed entries if they are few. If another thread holds the
//! lock, that thread also processes the new input. Core and applier also have their own threads,
//! for ticks and for slow jobs.

use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::applier::{Applier, JobThread};
use super::exit::run_thread;
use super::runner::{Runner, Tick};
use super::shared::ReplicaShared;
use crate::core::Input;
use crate::state_machine::StateMachine;

/// Maximum number of rounds by a thread with other work; after them the dedicated threads continue.
const ROUNDS_MAX: usize = 8;

/// A worker that one thread at a time executes; empty after the replica stopped.
pub(crate) struct CoreLock<W> {
    worker: Mutex<Option<W>>,
    /// The dedicated thread waits for the lock, which would take long if others kept taking it.
    has_priority_waiter: AtomicBool,
}

impl<W> Default for CoreLock<W> {
    fn default() -> Self {
        Self { worker: Mutex::default(), has_priority_waiter: AtomicBool::new(false) }
    }
}

impl<W> CoreLock<W> {
    fn lock(&self) -> MutexGuard<'_, Option<W>> {
        self.worker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set(&self, worker: W) {
        *self.lock() = Some(worker);
    }

    /// Locks with priority, for the dedicated thread.
    fn lock_with_priority(&self) -> MutexGuard<'_, Option<W>> {
        self.has_priority_waiter.store(true, Ordering::SeqCst);
        let worker = self.lock();
        // Cleared before the queue is read: a thread that saw the flag has added its input already.
        self.has_priority_waiter.store(false, Ordering::SeqCst);
        worker
    }

    /// Locks for other threads; `None` if another thread will read the queue after this call.
    fn try_lock(&self) -> Option<MutexGuard<'_, Option<W>>> {
        if self.has_priority_waiter.load(Ordering::SeqCst) {
            return None;
        }
        self.worker.try_lock().ok()
    }

    fn clear(&self) {
        let worker = self.lock().take();
        drop(worker);
    }
}

impl<M: StateMachine> ReplicaShared<M> {
    pub(crate) fn submit(&self, inputs: impl IntoIterator<Item = Input>) {
        self.inbox.put(inputs);
        self.run_pending();
    }

    /// Executes the core and applies the results on this thread until nothing is queued.
    pub(crate) fn run_pending(&self) {
        for _ in 0..ROUNDS_MAX {
            let stepped = !self.inbox.is_empty()
                && self.core.try_lock().is_some_and(|core| self.step_core(core, Tick::NotDue));
            let applied = !self.apply_jobs.is_empty() && self.try_apply();
            if !stepped && !applied {
                return;
            }
        }
        self.inbox.wake();
        self.apply_jobs.wake();
    }

    /// Returns `false` if the replica stops.
    fn step_core(&self, mut core: MutexGuard<'_, Option<Runner<M>>>, tick: Tick) -> bool {
        let Some(runner) = core.as_mut() else { return false };
        let Some(inputs) = self.inbox.take() else { return false };
        if let Some(exit) = run_thread("core", || runner.step(inputs, tick)) {
            self.stop(exit);
            return false;
        }

        let lanes = mem::take(&mut runner.unflushed_lanes);
        if lanes.is_empty() {
            return true;
        }
        let peers = runner.peers.clone();
        // Unlock before the messages are written to the sockets.
        drop(core);
        peers.flush(lanes);
        true
    }

    /// Returns `false` if the jobs are left to another thread.
    fn try_apply(&self) -> bool {
        if !self.apply_jobs.is_quick() {
            self.apply_jobs.wake();
            return false;
        }
        self.applier.try_lock().is_some_and(|state| self.run_apply_jobs(state, JobThread::Other))
    }

    fn run_apply_jobs(
        &self,
        mut state: MutexGuard<'_, Option<Applier<M>>>,
        thread: JobThread,
    ) -> bool {
        let Some(applier) = state.as_mut() else { return false };
        match run_thread("apply", || applier.run_jobs(thread)) {
            None => true,
            Some(exit) => {
                // The lock is still held: no entry may be applied after a failure.
                self.stop(exit);
                false
            }
        }
    }
}

/// The core thread: ticks, and executes the core when it is woken up, until the replica stops.
pub(crate) fn run_core_thread<M: StateMachine>(shared: &ReplicaShared<M>, interval: Duration) {
    let mut due = Instant::now();
    while shared.inbox.wait(due) {
        let now = Instant::now();
        let tick = if now >= due { Tick::Due } else { Tick::NotDue };
        if tick == Tick::Due {
            due = next_tick(due, now, interval);
        }
        shared.step_core(shared.core.lock_with_priority(), tick);
        shared.run_pending();
    }
    shared.core.clear();
}

/// The time of the next tick. Missed ticks are skipped: several in a row would look like a leader
/// failure.
fn next_tick(due: Instant, now: Instant, tick: Duration) -> Instant {
    (due + tick).max(now + tick / 2)
}

/// The apply thread: applies entries when it is woken up, until the replica stops.
pub(crate) fn run_apply_thread<M: StateMachine>(shared: &ReplicaShared<M>) {
    while shared.apply_jobs.wait() {
        shared.run_apply_jobs(shared.applier.lock_with_priority(), JobThread::Apply);
        shared.run_pending();
    }
    shared.applier.clear();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pitfall09_missed_ticks_are_skipped() {
        let (tick, due) = (Duration::from_millis(50), Instant::now());
        assert_eq!(next_tick(due, due, tick), due + tick);
        assert_eq!(next_tick(due, due + tick / 4, tick), due + tick, "a little late");
        let late = due + tick * 1000;
        assert_eq!(next_tick(due, late, tick), late + tick / 2);
    }
}
