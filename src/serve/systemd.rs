//! Reports the state of the replica to systemd, see `sd_notify(3)`. Does nothing without it.
//!
//! The start is complete when the replica is ready, so that `systemctl restart` waits for that. But
//! readiness needs other replicas, which may be started only after this one: after [`PEER_WAIT`],
//! the start is complete as well, and the status names the reason.

use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_cluster::group::RaftRole;
use muster_replica::Replica;
use muster_web::ops::Ops;
use parking_lot::{Mutex, MutexGuard};
use sd_notify::NotifyState;

/// How long the start waits for other replicas. An election takes a fraction of it.
const PEER_WAIT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub(super) enum Phase {
    /// Reads the configuration and the data folder, for as long as that takes.
    Loading,
    /// A first start waits for the initial replicas, or for the group that it joins.
    WaitingForPeers(Ops),
    /// The data folder is a copy, has gone back in time, or waits for its upgrade.
    OutOfService(String),
    Serving(Replica),
    Stopping,
}

/// Cheap to clone.
#[derive(Clone)]
pub(super) struct SystemdNotifier(Arc<Mutex<ServiceState>>);

struct ServiceState {
    phase: Phase,
    phase_since: Instant,
    /// Whether systemd knows that the start is complete.
    is_started: bool,
    /// The last status that was sent.
    status: String,
    /// The result of the last reload, if an operator has to act.
    reload_note: Option<String>,
    has_warned: bool,
}

impl SystemdNotifier {
    pub(super) fn new() -> SystemdNotifier {
        SystemdNotifier(Arc::new(Mutex::new(ServiceState {
            phase: Phase::Loading,
            phase_since: Instant::now(),
            is_started: false,
            status: String::new(),
            reload_note: None,
            has_warned: false,
        })))
    }

    /// Whether systemd has started this process and expects reports.
    pub(super) fn is_expected() -> bool {
        std::env::var_os("NOTIFY_SOCKET").is_some()
    }

    pub(super) fn enter(&self, phase: Phase) {
        let mut state = self.lock();
        state.phase = phase;
        state.phase_since = Instant::now();
        if matches!(state.phase, Phase::Stopping) {
            state.send(&[NotifyState::Stopping]);
            state.report();
        }
    }

    pub(super) fn reloading(&self) {
        let mut state = self.lock();
        if state.is_running() {
            let time = NotifyState::monotonic_usec_now();
            state.send(&[NotifyState::Reloading].into_iter().chain(time).collect::<Vec<_>>());
        }
    }

    /// Ends a reload, also a failed one. `note` stays in the status until the next one.
    pub(super) fn reloaded(&self, note: Option<String>) {
        let mut state = self.lock();
        state.reload_note = note;
        if state.is_running() {
            state.report();
            state.send(&[NotifyState::Ready]);
        }
    }

    /// Must run on the API's runtime: the watchdog also expires if that is blocked.
    pub(super) async fn report_regularly(self) -> ! {
        // A quarter of the timeout, so that a late message is not fatal.
        let watchdog = sd_notify::watchdog_enabled().map(|timeout| timeout / 4);
        let mut last_ping: Option<Instant> = None;
        loop {
            {
                let mut state = self.lock();
                state.report();
                let is_due = |every| last_ping.is_none_or(|last| last.elapsed() >= every);
                if watchdog.is_some_and(is_due) && state.is_live() {
                    state.send(&[NotifyState::Watchdog]);
                    last_ping = Some(Instant::now());
                }
            }
            tokio::time::sleep(watchdog.unwrap_or(CHECK_INTERVAL).min(CHECK_INTERVAL)).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, ServiceState> {
        self.0.lock()
    }
}

impl ServiceState {
    fn is_running(&self) -> bool {
        self.is_started && !matches!(self.phase, Phase::Stopping)
    }

    /// As `/livez`: a missing leader is no reason for a restart.
    fn is_live(&self) -> bool {
        if let Phase::Serving(replica) = &self.phase { replica.is_live() } else { true }
    }

    /// Sends the status if it has changed, and the completion of the start.
    fn report(&mut self) {
        let has_waited = self.phase_since.elapsed() >= PEER_WAIT;
        let (mut status, is_started) = match &self.phase {
            Phase::Loading => ("loading the data directory".to_owned(), false),
            Phase::WaitingForPeers(ops) => (first_start_text(&ops.start_status()), has_waited),
            Phase::OutOfService(reason) => (format!("out of service: {reason}"), has_waited),
            Phase::Serving(replica) => match replica.readiness_failure() {
                None => (role_text(replica), true),
                Some(problem) => (format!("not ready: {problem}"), has_waited),
            },
            Phase::Stopping => ("shutting down".to_owned(), false),
        };
        if let Some(note) = &self.reload_note {
            status.extend(["; ", note]);
        }
        if status != self.status {
            self.send(&[NotifyState::Status(&status)]);
            self.status = status;
        }
        if is_started && !std::mem::replace(&mut self.is_started, true) {
            self.send(&[NotifyState::Ready]);
        }
    }

    fn send(&mut self, message: &[NotifyState<'_>]) {
        if let Err(error) = sd_notify::notify(message)
            && !std::mem::replace(&mut self.has_warned, true)
        {
            tracing::warn!(%error, "cannot notify systemd: check NOTIFY_SOCKET");
        }
    }
}

/// `muster install` prints this, so it must name backups that keep the group from starting empty.
fn first_start_text(blocker: &str) -> String {
    const WAITING: &str = "first start: waiting for the other replicas";
    if blocker.is_empty() { WAITING.to_owned() } else { format!("{WAITING} ({blocker})") }
}

/// Such as `leader, term 12` or `follower of b, term 12`.
fn role_text(replica: &Replica) -> String {
    let status = replica.group().status();
    let member = |id| status.members.iter().find(|it| Some(it.member.id) == id);
    let role = match (status.role, member(Some(status.me))) {
        (RaftRole::Leader, _) => return format!("leader, term {}", status.term),
        (RaftRole::Candidate, _) => "candidate",
        (RaftRole::Follower, Some(own)) if own.placement.is_observer_only => "observer",
        (RaftRole::Follower, Some(own)) if !own.is_voter => "learner",
        (RaftRole::Follower, _) => "follower",
    };
    match member(status.leader) {
        Some(leader) => format!("{role} of {}, term {}", leader.member.name, status.term),
        None => format!("{role} without a leader, term {}", status.term),
    }
}
