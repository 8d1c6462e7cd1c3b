//! The problems that follow directly from the status and the state of this replica.

use std::sync::atomic::Ordering;
use std::time::Duration;

use muster_base::runtime::clock;
use muster_cluster::disk::DiskHealth;
use muster_cluster::group::GroupStatus;
use muster_log::IncidentKind;
use muster_state::State;

use super::Reachability;
use super::{HealthProblem, ProblemKind as Kind};
use crate::Replica;

/// An election must not remove all endpoints from the load balancer.
const LEADERLESS_MAX: Duration = Duration::from_secs(15);
/// The same, if the other voters serve or cannot be reached at all. That is no election.
const LEFT_BEHIND_MAX: Duration = Duration::from_secs(3);
const UNHEARD_MAX: Duration = Duration::from_secs(3);
const API_TICK_AGE_MAX: Duration = Duration::from_secs(5);
const LAG_MAX: u64 = 10_000;

impl Replica {
    pub(super) fn process_problems(&self) -> Vec<HealthProblem> {
        let mut problems = Vec::new();
        if self.is_draining() {
            problems.push(HealthProblem::new(Kind::Draining, "draining"));
        }
        if !self.flags.is_ready.load(Ordering::Relaxed) {
            problems.push(HealthProblem::new(Kind::Starting, "starting"));
        }

        let root_reported_until = *self.flags.health.root_reported_until.lock();
        if root_reported_until.is_some_and(|until| tokio::time::Instant::now() < until) {
            problems.push(HealthProblem::new(
                Kind::RootTokenUsed,
                "recent requests have used or replaced the root token",
            ));
        }

        let watchdog = self.flags.api_watchdog.get();
        let blocked =
            watchdog.map_or(Duration::ZERO, |api| api.tick_age(std::time::Instant::now()));
        if blocked > API_TICK_AGE_MAX {
            let seconds = blocked.as_secs();
            let text = format!(
                "the API has been blocked for {seconds} s: check the CPU load, or restart this replica"
            );
            problems.push(HealthProblem::new(Kind::ApiBlocked, text));
        }
        if let Some(task) = self.flags.supervisor.recently_restarted() {
            let text =
                format!("the task {task} panicked and was restarted: report the panic in the log");
            problems.push(HealthProblem::new(Kind::TaskRestarted, text));
        }
        problems
    }

    pub(super) fn state_problems(&self, state: &State) -> Vec<HealthProblem> {
        let mut problems = Vec::new();
        if self.code_cipher.is_undecryptable(state) {
            let text = "stored secrets cannot be decrypted: give this replica the --data-key-file \
                        with which the group has stored them";
            problems.push(HealthProblem::new(Kind::LicenseUndecryptable, text));
        }
        // Until then, the state may be an early one from the log.
        if self.flags.is_ready.load(Ordering::Relaxed) {
            problems.extend(self.auth_problem(state));
        }
        if state.is_unregistered() {
            let text = "Muster lacks its own registration, so it refuses all users except \
                        administrators: run muster license activate";
            problems.push(HealthProblem::new(Kind::Unregistered, text));
        }

        if state.incidents().find_open_of_group(IncidentKind::Backup).is_some() {
            let text =
                "the scheduled backup was not written: see \"backup failed\" in the leader's log";
            problems.push(HealthProblem::new(Kind::BackupsFailing, text));
        }
        problems
    }

    /// It reads all clients, so probes use an earlier result.
    pub(super) fn secret_problems(&self) -> Vec<HealthProblem> {
        let counts = self.group.with_local(|state| self.code_cipher.count_secrets(state));
        let mut problems = Vec::new();
        if counts.unreadable > 0 {
            let text = format!(
                "stored secrets cannot be decrypted: {} in the login configuration, connectors, \
                 clients and receivers; pass the key that encrypted them as \
                 --previous-data-key-file, or set them again",
                counts.unreadable
            );
            problems.push(HealthProblem::new(Kind::SecretsUndecryptable, text));
        }
        if counts.previous > 0 {
            let text = format!(
                "secrets encrypted with a previous data key: {}; run muster data-key reencrypt",
                counts.previous
            );
            problems.push(HealthProblem::new(Kind::PreviousKeyUsed, text));
        }
        problems
    }
}

pub(super) fn time_problem(status: &GroupStatus) -> Option<HealthProblem> {
    let clocks = status.unaccepted_clock?;
    let text = format!(
        "the clocks of the voters show {}, more than a week ahead of the group's time, so new ID \
         tokens have already expired: if the clocks are right, run muster replica configure \
         --accept-clock with a time shortly after the present",
        prost_types::Timestamp { nanos: 0, ..clock::to_message(clocks) }
    );
    Some(HealthProblem::new(Kind::TimeBehind, text))
}

pub(super) fn contact_problems(
    status: &GroupStatus,
    reachability: Option<&Reachability>,
) -> Vec<HealthProblem> {
    let mut problems = Vec::new();

    let leads = status.leader == Some(status.me);
    let is_left_behind = reachability.is_some_and(Reachability::may_serve_without_this_replica);
    let age_max = if is_left_behind { LEFT_BEHIND_MAX } else { LEADERLESS_MAX };
    let has_leader = leads || status.leader_age.is_some_and(|age| age <= age_max);
    if !has_leader {
        problems.push(HealthProblem::new(Kind::NoLeader, "no leader"));
        if is_left_behind {
            let text = "cannot reach the other voters, which may still be serving: first run muster status in another region or on another host";
            problems.push(HealthProblem::new(Kind::CutOff, text));
        }
    } else if status.time_since_leader_contact > UNHEARD_MAX {
        let text = format!(
            "the leader has received nothing from this replica for {} s: check the network from \
             here to the leader",
            status.time_since_leader_contact.as_secs()
        );
        problems.push(HealthProblem::new(Kind::Unheard, text));
    }

    let lag = status.missing_entries.max(status.commit.saturating_sub(status.applied));
    if lag > LAG_MAX {
        let text = format!("lagging: {lag} entries behind the leader; check its disk and network");
        problems.push(HealthProblem::new(Kind::Lagging, text));
    }
    problems
}

pub(super) fn disk_problems(status: &GroupStatus) -> Vec<HealthProblem> {
    let mut problems = Vec::new();
    if status.disk == DiskHealth::Full {
        problems.push(HealthProblem::new(Kind::DiskFull, "disk full: free some space"));
    } else if status.disk == DiskHealth::Low {
        let text = "little free disk space: free some space; logins and cluster registrations fail if \
             all voters are this low on space";
        problems.push(HealthProblem::new(Kind::DiskLow, text));
    } else if status.is_disk_filling {
        let text = "disk space is running out: free some space, because logins and new clusters \
                    will fail when the disks of all voters are almost full";
        problems.push(HealthProblem::new(Kind::DiskFilling, text));
    }

    // A very slow disk seems to stall during each write, which must not toggle the readiness.
    if status.is_disk_slow {
        let text = "the disk needs more than half a second for each write: check its load, or use \
                    a faster one";
        problems.push(HealthProblem::new(Kind::DiskSlow, text));
    } else if status.disk == DiskHealth::Stalled {
        let text = "disk writes are not completing: check the disk";
        problems.push(HealthProblem::new(Kind::DiskStalled, text));
    }
    problems
}
