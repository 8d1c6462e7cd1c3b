//! When the agent asks Muster, and when it applies the record.
//!
//! One loop syncs with Muster, one applies the locks of users, and one applies the *settings*, which
//! are everything else. A *round* is one pass of a loop, and a [`Pace`] says how much it does.

use std::time::Duration;

use muster_base::runtime::backoff::Backoff;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Code, Status};
use tracing::{info, warn};

use super::apply::GroupCheck;
use super::pace::{Pace, Work};
use super::{Manager, Shared, Task};
use crate::heartbeat::shorten_by_up_to_half;

/// The time between rounds of locks. A locked user who finishes an earlier login can use the new
/// token for this long.
const LOCK_INTERVAL: Duration = Duration::from_secs(5);

/// The time between rounds of settings. A role that was removed in the cluster stays missing for
/// this long.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(30);

/// How often the agent compares its clock with the ends of policies. That costs no request.
const END_INTERVAL: Duration = Duration::from_secs(1);

/// The delays after a failed sync are short, so that a lock arrives within seconds of a failover.
const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(3));

/// The delay after Muster has rejected the credentials, which only an operator can correct.
const REJECTED_DELAY: Duration = Duration::from_secs(30);

/// Limits the requests to a server that answers at once, but has nothing new.
const SYNC_INTERVAL_MIN: Duration = Duration::from_millis(200);

#[derive(Clone, Copy)]
struct Paces<'a> {
    /// The operator has set an interval below [`LOCK_INTERVAL`], so every round does everything.
    is_eager: bool,
    locks: &'a Mutex<Pace>,
    /// Decides which rounds of settings also check older changes of users' groups.
    groups: &'a Mutex<Pace>,
}

impl Manager {
    /// Runs all loops until the future is dropped. `interval` is the configured time between
    /// heartbeats, which also limits the time between rounds.
    pub(crate) async fn run(&self, interval: Option<Duration>) {
        let at_most = |limit: Duration| interval.map_or(limit, |interval| interval.min(limit));
        let locks_input = |shared: &Shared| shared.record.received.locks;
        let ca_input = |shared: &Shared| shared.announced_ca.as_ref().map(|it| it.revision);
        // The observation changes when pachd is back after an outage, possibly with other roles.
        let settings_input = |shared: &Shared| {
            let requests = (shared.wants_heartbeat, shared.issuer_change.clone());
            let next_end = shared.record.policies.next_end();
            (shared.record.received.settings(), requests, next_end, shared.observation.clone())
        };

        let is_eager = interval.is_some_and(|interval| interval < LOCK_INTERVAL);
        let lock_pace = Mutex::new(Pace::default());
        let group_pace = Mutex::new(Pace::default());
        let paces = Paces { is_eager, locks: &lock_pace, groups: &group_pace };

        let lock_interval = at_most(LOCK_INTERVAL);
        let settings_interval = at_most(SETTINGS_INTERVAL);
        tokio::join!(
            self.keep_syncing(),
            self.repeat(lock_interval, locks_input, || self.round_of_locks(paces)),
            self.repeat(settings_interval, settings_input, || self.round_of_settings(paces)),
            self.repeat(settings_interval, ca_input, || self.follow_announced_ca()),
            self.repeat(END_INTERVAL, |_| (), || async { self.withdraw_ended().await.is_ok() }),
            self.keep_reporting_access(),
        );
    }

    async fn round_of_locks(&self, paces: Paces<'_>) -> bool {
        if paces.is_eager || self.has_work_for_locks() {
            paces.locks.lock().reset();
        }

        let before = self.shared.borrow().observation.clone();
        let work = paces.locks.lock().next_round();
        let mut is_done = true;
        match work {
            Work::Nothing => {}
            Work::Observe => self.observe().await,
            Work::Everything => is_done = self.apply_locks().await,
        }

        // pachd may be back after an outage, with a restored database.
        if self.shared.borrow().observation != before {
            paces.locks.lock().reset();
            paces.groups.lock().reset();
        }
        is_done
    }

    fn has_work_for_locks(&self) -> bool {
        let shared = self.shared.borrow();
        let record = &shared.record;
        let has_problem =
            [Task::Locks, Task::Sweep].iter().any(|task| shared.problems.contains_key(task));
        has_problem || record.locks.has_due() || record.applied.locks != record.received.locks
    }

    async fn round_of_settings(&self, paces: Paces<'_>) -> bool {
        let has_failed = self.shared.borrow().problems.contains_key(&Task::Groups);
        let work = paces.groups.lock().next_round();
        if paces.is_eager || has_failed || work == Work::Everything {
            return self.apply_settings().await;
        }
        self.apply_settings_with(GroupCheck::RecentChanges).await
    }

    /// Runs `apply` after each `interval`, and at once when the value of `input` changes. If `apply`
    /// returns `false`, work is left, and it is retried with a backoff.
    async fn repeat<T: PartialEq, F: Future<Output = bool>>(
        &self,
        interval: Duration,
        input: impl Fn(&Shared) -> T,
        apply: impl Fn() -> F,
    ) -> ! {
        let mut changes = self.shared.subscribe();
        let first_delays = Backoff::new(Duration::from_secs(1), interval);
        let mut delays = first_delays;

        loop {
            let last_input = input(&self.shared.borrow());
            let pause = if apply().await {
                delays = first_delays;
                interval
            } else {
                delays.next_delay().min(interval)
            };

            let changed =
                async { changes.wait_for(|shared| input(shared) != last_input).await.is_ok() };
            tokio::select! {
                () = sleep(pause) => {}
                _ = changed => {}
            }
        }
    }

    async fn keep_syncing(&self) -> ! {
        let mut delays = RETRY_DELAYS;
        let mut log = SyncLog::default();

        loop {
            let started = Instant::now();
            let received = self.record().received;
            let asks_server_to_wait = {
                let shared = self.shared.borrow();
                shared.acknowledged == Some(shared.report())
            };

            match self.sync().await {
                // The report has changed during the wait, and is sent at once.
                Ok(None) => {}
                Ok(Some(has_newer_state)) => {
                    delays = RETRY_DELAYS;
                    log.success(&self.credentials.id);
                    log.newer_state(has_newer_state);
                    if asks_server_to_wait && self.record().received == received {
                        sleep_until(started + SYNC_INTERVAL_MIN).await;
                    }
                }
                Err(status) => {
                    log.failure(&status);
                    let is_rejected = status.code() == Code::Unauthenticated;
                    let delay = if is_rejected { REJECTED_DELAY } else { delays.next_delay() };
                    sleep(shorten_by_up_to_half(delay)).await;
                }
            }
        }
    }
}

/// Logs the outcome of a sync only if it differs from the previous one.
#[derive(Default)]
struct SyncLog {
    last_outcome: Option<Code>,
    had_newer_state: bool,
}

impl SyncLog {
    fn success(&mut self, id: &str) {
        if self.last_outcome != Some(Code::Ok) {
            info!(id, "the cluster is managed by Muster");
        }
        self.last_outcome = Some(Code::Ok);
    }

    fn newer_state(&mut self, has_newer_state: bool) {
        if has_newer_state && !self.had_newer_state {
            warn!(
                "Muster has lost changes, keeping the newer policies: an operator must \
                 follow `muster restore status`"
            );
        }
        self.had_newer_state = has_newer_state;
    }

    fn failure(&mut self, status: &Status) {
        if self.last_outcome != Some(status.code()) {
            warn!(
                reason = status.message(),
                "cannot sync with Muster, keeping the last known policies and locks"
            );
        }
        self.last_outcome = Some(status.code());
    }
}
