//! Evaluates the health of this replica for probes, metrics and `muster replica list`.

use std::fmt;
use std::time::Duration;

use muster_cluster::disk::DiskHealth;
use muster_cluster::group::GroupStatus;

use super::secret_counts::SecretCounts;

/// How long a replica stays ready without a leader: an election must not remove all endpoints from
/// the load balancer.
const LEADERLESS_READY_MAX: Duration = Duration::from_secs(15);
/// How long a replica stays ready while the leader receives no messages from it.
const LEADER_CONTACT_MAX: Duration = Duration::from_secs(3);
/// How long a replica stays ready while the API's runtime runs nothing.
const API_TICK_AGE_MAX: Duration = Duration::from_secs(5);
/// A replica stays ready up to this many entries behind the leader.
const LAG_READY_MAX: u64 = 10_000;
/// The maximum difference between this machine's clock and the group's time, in milliseconds.
pub const CLOCK_SKEW_MAX_MS: i64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Problem {
    /// The process is shutting down.
    Draining,
    /// Nothing was committed since the start.
    Starting,
    /// Peers reject this process, because another one was started later from a copy of the same
    /// data folder.
    Superseded,
    /// The runtime that serves the API has run nothing for this time.
    ApiBlocked(Duration),
    NoLeader,
    /// The leader has received no message from this replica for this time.
    NoMessagesAtLeader(Duration),
    /// This many log entries behind the leader.
    Lagging(u64),
    /// The license is encrypted with a data key that this replica does not have.
    LicenseUndecryptable,
    /// This many other secrets are encrypted with a data key that this replica does not have.
    SecretsUndecryptable(usize),
    /// This many secrets are encrypted with a previous data key.
    PreviousKeyUsed(usize),
    DiskFull,
    DiskLow,
    DiskStalled,
    /// This machine's clock is ahead of the group's time by this many milliseconds.
    ClockSkew(i64),
    /// This task has panicked recently, and was started again.
    TaskRestarted(&'static str),
    /// The leader could not write the last scheduled backup.
    BackupsFailing,
    /// This process created an empty group although there are backups, and no cluster is registered.
    BackupsIgnored,
    /// The group refuses users for lack of its own registration.
    Unregistered,
}

impl Problem {
    /// Whether a load balancer should send clients to other replicas.
    pub fn is_unready(self) -> bool {
        match self {
            Self::Draining
            | Self::Starting
            | Self::Superseded
            | Self::ApiBlocked(_)
            | Self::NoLeader
            | Self::NoMessagesAtLeader(_)
            | Self::Lagging(_)
            | Self::LicenseUndecryptable
            | Self::DiskStalled => true,
            // With a full disk, a follower forwards writes and a leader transfers leadership. All
            // machines may have the same wrong clock, and only the group's time is used. A secret
            // that no replica can decrypt must not make all of them unready, nor must a task that
            // panics on the replicated state.
            Self::DiskFull
            | Self::DiskLow
            | Self::ClockSkew(_)
            | Self::SecretsUndecryptable(_)
            | Self::PreviousKeyUsed(_)
            | Self::TaskRestarted(_)
            | Self::BackupsFailing
            | Self::BackupsIgnored
            | Self::Unregistered => false,
        }
    }

    /// The label value in metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Draining => "draining",
            Self::Starting => "starting",
            Self::Superseded => "superseded",
            Self::ApiBlocked(_) => "api_blocked",
            Self::NoLeader => "no_leader",
            Self::NoMessagesAtLeader(_) => "unheard",
            Self::Lagging(_) => "lagging",
            Self::LicenseUndecryptable => "secrets_closed",
            Self::SecretsUndecryptable(_) => "other_secrets_closed",
            Self::PreviousKeyUsed(_) => "previous_key_used",
            Self::DiskFull => "disk_full",
            Self::DiskLow => "disk_low",
            Self::DiskStalled => "disk_hangs",
            Self::ClockSkew(_) => "clock_off",
            Self::TaskRestarted(_) => "task_restarted",
            Self::BackupsFailing => "backups_failing",
            Self::BackupsIgnored => "backups_ignored",
            Self::Unregistered => "unregistered",
        }
    }

    pub const LABELS: &[&str] = &[
        "draining",
        "starting",
        "superseded",
        "api_blocked",
        "no_leader",
        "unheard",
        "lagging",
        "secrets_closed",
        "other_secrets_closed",
        "previous_key_used",
        "disk_full",
        "disk_low",
        "disk_hangs",
        "clock_off",
        "task_restarted",
        "backups_failing",
        "backups_ignored",
        "unregistered",
    ];
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Draining => f.write_str("draining"),
            Self::Starting => f.write_str("starting"),
            Self::Superseded => f.write_str(
                "superseded: a copy of the data folder was started later, so peers reject this \
                 process; stop the copy and restart this replica",
            ),
            Self::ApiBlocked(time) => write!(
                f,
                "the API has been blocked for {} s: check the CPU load, or restart this replica",
                time.as_secs()
            ),
            Self::NoLeader => f.write_str("no leader"),
            Self::NoMessagesAtLeader(silence) => write!(
                f,
                "the leader has received nothing from this replica for {} s: check the \
                 network from here to the leader",
                silence.as_secs()
            ),
            Self::Lagging(entries) => write!(f, "lagging: {entries} entries behind the leader"),
            Self::LicenseUndecryptable => f.write_str(
                "stored secrets cannot be decrypted: give this replica the same --data-key-file as \
                 the other replicas",
            ),
            Self::SecretsUndecryptable(count) => write!(
                f,
                "stored secrets cannot be decrypted: {count} of the login, connectors, clients and \
                 receivers; give this replica their data key as a --previous-data-key-file, or set them again"
            ),
            Self::PreviousKeyUsed(count) => write!(
                f,
                "secrets encrypted with a previous data key: {count}; run muster data-key reencrypt"
            ),
            Self::TaskRestarted(name) => {
                write!(f, "the task {name} panicked and was restarted: report the panic in the log")
            }
            Self::BackupsFailing => f.write_str(
                "the scheduled backup was not written: see \"backup failed\" in the leader's log",
            ),
            Self::BackupsIgnored => f.write_str(
                "the group was created empty although there are backups: to restore one, start \
                 again with empty data folders and --restore",
            ),
            Self::Unregistered => f.write_str(
                "Muster lacks its own registration, so it refuses all users except administrators: \
                 run muster license activate",
            ),
            Self::DiskFull => f.write_str("disk full"),
            Self::DiskLow => f.write_str("little free disk space"),
            Self::DiskStalled => f.write_str("the disk does not finish its writes"),
            Self::ClockSkew(millis) => {
                let seconds = millis.unsigned_abs() / 1000;
                let direction = if *millis > 0 { "ahead of" } else { "behind" };
                write!(
                    f,
                    "the machine's clock is {seconds} s {direction} the group's time: correct the clock"
                )
            }
        }
    }
}

/// The health data that is not part of [`GroupStatus`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalHealth {
    pub(crate) is_draining: bool,
    pub(crate) is_ready: bool,
    /// The time since the API's runtime last ran its watchdog.
    pub(crate) api_tick_age: Duration,
    pub(crate) license_undecryptable: bool,
    pub(crate) secrets: SecretCounts,
    /// Milliseconds by which this machine's clock is ahead of the group's time.
    pub(crate) clock_ahead_ms: i64,
    pub(crate) restarted_task: Option<&'static str>,
    pub(crate) of_group: [Option<Problem>; 3],
}

/// All current problems, the most important first.
pub(crate) fn evaluate(status: &GroupStatus, own: LocalHealth) -> Vec<Problem> {
    let leads = status.leader == Some(status.me);
    let has_leader = leads || status.leader_age.is_some_and(|age| age <= LEADERLESS_READY_MAX);
    let lag = status.missing_entries.max(status.commit.saturating_sub(status.applied));
    let disk = match status.disk {
        DiskHealth::Full => Some(Problem::DiskFull),
        DiskHealth::Low => Some(Problem::DiskLow),
        DiskHealth::Stalled => Some(Problem::DiskStalled),
        DiskHealth::Healthy | DiskHealth::Unknown => None,
    };
    let secrets = own.secrets;
    let problems = [
        own.is_draining.then_some(Problem::Draining),
        (!own.is_ready).then_some(Problem::Starting),
        status.superseded.then_some(Problem::Superseded),
        (own.api_tick_age > API_TICK_AGE_MAX).then_some(Problem::ApiBlocked(own.api_tick_age)),
        (!has_leader).then_some(Problem::NoLeader),
        (has_leader && status.time_since_leader_contact > LEADER_CONTACT_MAX)
            .then_some(Problem::NoMessagesAtLeader(status.time_since_leader_contact)),
        (lag > LAG_READY_MAX).then_some(Problem::Lagging(lag)),
        own.license_undecryptable.then_some(Problem::LicenseUndecryptable),
        (secrets.unreadable > 0).then_some(Problem::SecretsUndecryptable(secrets.unreadable)),
        (secrets.previous > 0).then_some(Problem::PreviousKeyUsed(secrets.previous)),
        disk,
        (own.clock_ahead_ms.abs() > CLOCK_SKEW_MAX_MS)
            .then_some(Problem::ClockSkew(own.clock_ahead_ms)),
        own.restarted_task.map(Problem::TaskRestarted),
    ];
    problems.into_iter().chain(own.of_group).flatten().collect()
}

#[cfg(test)]
mod tests {
    use muster_cluster::group::RaftRole;
    use muster_cluster::members::Formats;
    use muster_cluster::types::ReplicaId;

    use super::*;

    fn healthy_follower() -> (GroupStatus, LocalHealth) {
        let status = GroupStatus {
            me: ReplicaId(1),
            role: RaftRole::Follower,
            leader: Some(ReplicaId(2)),
            term: 3,
            commit: 9,
            applied: 9,
            last_index: 9,
            log_bytes: 0,
            disk_free: u64::MAX,
            disk: DiskHealth::Healthy,
            tick_age: Duration::ZERO,
            leader_age: Some(Duration::ZERO),
            members: Vec::new(),
            change: None,
            is_joint: false,
            is_partly_applied: false,
            time: None,
            unaccepted_clock: None,
            time_since_leader_contact: Duration::ZERO,
            missing_entries: 0,
            superseded: false,
            formats: Formats::default(),
            election_timeout: Duration::from_secs(1),
            heartbeat_interval: Duration::from_millis(100),
        };
        let own = LocalHealth {
            is_draining: false,
            is_ready: true,
            api_tick_age: Duration::from_secs(1),
            license_undecryptable: false,
            secrets: SecretCounts::default(),
            clock_ahead_ms: 0,
            restarted_task: None,
            of_group: [None; 3],
        };
        (status, own)
    }

    #[test]
    fn each_fault_is_reported_with_its_label_and_readiness() {
        type Fault = fn(&mut GroupStatus, &mut LocalHealth);
        const LONG: Duration = Duration::from_secs(16);
        let faults: [(Fault, &str, bool); 10] = [
            (|status, _| status.superseded = true, "superseded", true),
            (|_, own| own.api_tick_age = LONG, "api_blocked", true),
            (|status, _| status.leader_age = Some(LONG), "no_leader", true),
            (|status, _| status.time_since_leader_contact = LONG, "unheard", true),
            (|status, _| status.missing_entries = 10_001, "lagging", true),
            (|_, own| own.license_undecryptable = true, "secrets_closed", true),
            (|status, _| status.disk = DiskHealth::Stalled, "disk_hangs", true),
            (|status, _| status.disk = DiskHealth::Full, "disk_full", false),
            (|_, own| own.clock_ahead_ms = -1_001, "clock_off", false),
            (|_, own| own.restarted_task = Some("monitor"), "task_restarted", false),
        ];
        for (fault, label, is_unready) in faults {
            let (mut status, mut own) = healthy_follower();
            assert_eq!(evaluate(&status, own), []);
            fault(&mut status, &mut own);
            let problems = evaluate(&status, own);
            let found: Vec<_> = problems.iter().map(|it| (it.label(), it.is_unready())).collect();
            assert_eq!(found, [(label, is_unready)]);
            assert!(Problem::LABELS.contains(&label), "{label}");
        }
    }
}
