//! When the agent asks Muster, and when it applies the record.

use std::time::Duration;

use muster_base::runtime::backoff::Backoff;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Code;
use tracing::{info, warn};

use super::apply::GroupCheck;
use super::pace::{Pace, Work};
use super::{Manager, Shared, Task};
use crate::heartbeat::random_fraction;

/// How long a token that a locked user gets by finishing an earlier login can be used.
const LOCK_INTERVAL: Duration = Duration::from_secs(5);

/// How long a role that was removed in the cluster stays missing.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Short enough that a lock arrives within seconds after a failover.
const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(3));

/// After rejected credentials, which only an operator can correct.
const REJECTED_DELAY: Duration = Duration::from_secs(30);

/// Limits the requests to a server that answers at once, but has nothing new.
const SYNC_INTERVAL_MIN: Duration = Duration::from_millis(200);

#[derive(Clone, Copy)]
struct Paces<'a> {
    /// The operator has set a very short interval, at which everything is checked.
    is_eager: bool,
    locks: &'a Mutex<Pace>,
    groups: &'a Mutex<Pace>,
}

impl Manager {
    /// Runs until it is dropped. A heartbeat `interval` that is shorter than the intervals of the
    /// checks replaces them.
    pub(crate) async fn run(&self, interval: Option<Duration>) {
        let at_most = |limit: Duration| interval.map_or(limit, |interval| interval.min(limit));
        let locks = |shared: &Shared| shared.record.received.locks;
        // The observation changes when pachd returns, possibly with other roles.
        let settings = |shared: &Shared| {
            let requests = (shared.wants_heartbeat, shared.issuer_change.clone());
            (shared.record.received.settings(), requests, shared.observation.clone())
        };

        let is_eager = interval.is_some_and(|interval| interval < LOCK_INTERVAL);
        let lock_pace = Mutex::new(Pace::default());
        let group_pace = Mutex::new(Pace::default());
        let paces = Paces { is_eager, locks: &lock_pace, groups: &group_pace };
        tokio::join!(
            self.keep_syncing(),
            self.repeat(at_most(LOCK_INTERVAL), locks, || self.round_of_locks(paces)),
            self.repeat(at_most(CHECK_INTERVAL), settings, || self.round_of_settings(paces)),
        );
    }

    async fn round_of_locks(&self, paces: Paces<'_>) -> bool {
        if paces.is_eager || self.has_work_for_locks() {
            paces.locks.lock().alert();
        }
        let before = self.shared.borrow().observation.clone();
        let work = paces.locks.lock().next_round();
        let mut is_done = true;
        match work {
            Work::Nothing => {}
            Work::Observe => self.observe().await,
            Work::Everything => is_done = self.apply_locks().await,
        }

        // pachd may have returned with a restored database.
        if self.shared.borrow().observation != before {
            paces.locks.lock().alert();
            paces.groups.lock().alert();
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

    /// Runs `apply` regularly, when its `input` changes, and sooner if it has not finished.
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
            let applied = input(&self.shared.borrow());
            let pause = if apply().await {
                delays = first_delays;
                interval
            } else {
                delays.next_delay().min(interval)
            };
            let changed =
                async { changes.wait_for(|shared| input(shared) != applied).await.is_ok() };
            tokio::select! {
                () = sleep(pause) => {}
                _ = changed => {}
            }
        }
    }

    async fn keep_syncing(&self) -> ! {
        let mut delays = RETRY_DELAYS;
        // Each new outcome is logged once.
        let mut last_outcome = None;
        let mut had_newer_state = false;
        loop {
            let started = Instant::now();
            let received = self.record().received;
            let was_waiting = {
                let shared = self.shared.borrow();
                shared.acknowledged == Some(shared.report())
            };
            match self.sync().await {
                Ok(None) => {}
                Ok(Some(has_newer_state)) => {
                    delays = RETRY_DELAYS;
                    if last_outcome.replace(Code::Ok) != Some(Code::Ok) {
                        info!(id = self.credentials.id, "the cluster is managed by Muster");
                    }
                    if has_newer_state && !had_newer_state {
                        warn!(
                            "Muster was restored from a backup, keeping the newer policies: \
                             confirm or change them there"
                        );
                    }
                    had_newer_state = has_newer_state;
                    if was_waiting && self.record().received == received {
                        sleep_until(started + SYNC_INTERVAL_MIN).await;
                    }
                }
                Err(status) => {
                    if last_outcome.replace(status.code()) != Some(status.code()) {
                        warn!(
                            reason = status.message(),
                            "cannot sync with Muster, keeping the last known policies and locks"
                        );
                    }
                    let is_rejected = status.code() == Code::Unauthenticated;
                    let delay = if is_rejected { REJECTED_DELAY } else { delays.next_delay() };
                    sleep(delay.mul_f64(0.5 + random_fraction() / 2.0)).await;
                }
            }
        }
    }
}
