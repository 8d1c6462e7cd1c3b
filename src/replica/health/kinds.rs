//! The table of all kinds of problems, and of what follows from each.

use muster_cluster::impairment::Impairment;

/// Whether load balancers should use a replica with the problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    Ready,
    /// Some requests fail. Peers take them over only if that leaves a majority in service.
    UnreadyIfMostServe,
    /// Most requests fail, but the replica is better than none.
    UnreadyIfAnyServes,
    Unready,
}

/// How the operator learns of the problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Alarm {
    /// The status mentions it, and the group counts as healthy.
    Notice,
    /// The group is degraded. The problem is intended, or an incident of another kind covers it.
    Status,
    /// A warning. If all replicas have the problem, they share one incident.
    Warning,
    /// A warning about what will fail. Until then, the group counts as healthy.
    Forecast,
    /// A warning after a longer time, because the problem often ends by itself.
    LateWarning,
    /// If all replicas have it, the cause is at the destination, which has its own incident.
    WarningUnlessAll,
    /// A warning, which is critical if all replicas have the problem.
    Outage,
    Critical,
    /// One critical incident for the group, whichever replicas report it.
    GroupCritical,
    GroupWarning,
    /// As `GroupCritical`, but only after the usual time, because a restart elsewhere can cause it.
    GroupOutage,
}

pub(super) struct Rule {
    label: &'static str,
    pub(super) readiness: Readiness,
    pub(super) impairment: Impairment,
    pub(super) alarm: Alarm,
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident: $label:literal, $readiness:ident, $impairment:ident, $alarm:ident;)+) => {
        /// The most important kind is the smallest.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ProblemKind {
            $($(#[$doc])* $kind,)+
        }

        impl ProblemKind {
            pub const ALL: &[ProblemKind] = &[$(ProblemKind::$kind,)+];

            pub(super) fn rule(self) -> Rule {
                match self {
                    $(ProblemKind::$kind => Rule {
                        label: $label,
                        readiness: Readiness::$readiness,
                        impairment: Impairment::$impairment,
                        alarm: Alarm::$alarm,
                    },)+
                }
            }
        }
    };
}

// A replica that lacks contact or entries needs no impairment: Raft does not let it take over.
kinds! {
    Draining: "draining", Unready, FAILS_ALL_REQUESTS, Status;
    StateDiffers: "state_differs", Unready, FAILS_ALL_REQUESTS, Critical;
    /// Nothing was committed since the start.
    Starting: "starting", Unready, NONE, Status;
    /// Peers of a release before 0.6.0 have accepted a copy of its data folder instead.
    Superseded: "superseded", Unready, NONE, Status;
    ApiBlocked: "api_blocked", Unready, FAILS_SOME_REQUESTS, Outage;
    NoLeader: "no_leader", Unready, NONE, Status;
    /// The leader receives nothing from this replica.
    Unheard: "unheard", Unready, NONE, Status;
    Lagging: "lagging", Unready, NONE, Warning;
    /// A new group serves no client until its settings have activated auth.
    AuthPending: "auth_pending", Unready, NONE, Status;
    LogStuck: "log_stuck", UnreadyIfAnyServes, FAILS_SOME_REQUESTS, Warning;
    LicenseUndecryptable: "secrets_closed", UnreadyIfAnyServes, FAILS_ALL_REQUESTS, Outage;
    /// Clients refuse a certificate that is in use.
    CertificateExpired: "certificate_expired", UnreadyIfAnyServes, MINOR, Status;
    DiskStalled: "disk_hangs", UnreadyIfAnyServes, DELAYS_REQUESTS, Warning;
    /// The replica has started with a configuration that would harm the group.
    ConfigurationRefused: "configuration_refused", UnreadyIfAnyServes, NONE, Warning;
    /// States differ, and none of them has a majority.
    StatesDisagree: "states_disagree", Ready, NONE, GroupCritical;
    /// The group's time waits until an operator accepts the clocks. Only the leader knows it.
    TimeBehind: "time_behind", Ready, NONE, GroupCritical;
    SecretsUndecryptable: "other_secrets_closed", UnreadyIfMostServe, FAILS_TASK, Warning;
    PreviousKeyUsed: "previous_key_used", Ready, NONE, Status;
    DiskFull: "disk_full", Ready, FAILS_ALL_REQUESTS, Outage;
    DiskLow: "disk_low", Ready, FAILS_SOME_REQUESTS, Outage;
    DiskFilling: "disk_filling", Ready, NONE, Forecast;
    DiskSlow: "disk_slow", UnreadyIfMostServe, DELAYS_REQUESTS, Warning;
    ConnectorFailing: "connector_failing", UnreadyIfMostServe, MINOR, Outage;
    /// The check of a connector fails with an error that successful logins have disproved.
    ConnectorCheckUnreliable: "connector_check_unreliable", Ready, NONE, Notice;
    /// No replica gets an answer at the address of the clients, although they did before.
    PublicAddressFailing: "public_address_failing", Ready, NONE, GroupOutage;
    PublicCertificateInvalid: "public_certificate_invalid", Ready, NONE, GroupCritical;
    /// A process with a copy of a member's data folder keeps calling.
    CopyRunning: "copy_running", Ready, NONE, GroupWarning;
    /// The same for a folder that has gone back in time, while no original answers.
    OldData: "old_data", Ready, NONE, GroupWarning;
    /// The brake holds a mass removal of users.
    RemovalsHeld: "removals_held", Ready, NONE, GroupCritical;
    /// The leader's last checks of a followed directory have failed.
    DirectoryFailing: "directory_failing", Ready, NONE, GroupWarning;
    /// The last SCIM request had a wrong token. Anybody can cause that.
    ScimRefused: "scim_refused", Ready, NONE, GroupWarning;
    /// Entries of a followed directory do not show whether they are disabled.
    AccountStateUnreadable: "account_state_unreadable", Ready, NONE, GroupCritical;
    /// A limit has displaced accounts of a followed directory.
    AccountsDisplaced: "accounts_displaced", Ready, NONE, GroupWarning;
    /// This replica could not follow a directory as the leader.
    DirectoryUnreachable: "directory_unreachable", Ready, FAILS_TASK, Notice;
    ReceiverUnreachable: "receiver_unreachable", Ready, FAILS_TASK, WarningUnlessAll;
    /// A receiver has accepted nothing from this replica as the leader, nor from a later leader.
    DeliveriesFailing: "deliveries_failing", Ready, FAILS_TASK, Notice;
    /// This replica's last attempt to write a backup has failed.
    BackupsUnwritable: "backups_unwritable", Ready, FAILS_TASK, WarningUnlessAll;
    /// Other voters have a schedule for backups, and this one has none.
    BackupsUnscheduled: "backups_unscheduled", Ready, FAILS_TASK, Notice;
    /// A changed file has a mistake, or the group has rejected a part of the configuration.
    ConfigurationPending: "configuration_pending", Ready, NONE, Warning;
    SettingsDiffer: "settings_differ", Ready, MINOR, Warning;
    /// Settings differ, but not for longer than a rolling change takes.
    SettingsChanging: "settings_changing", Ready, MINOR, Notice;
    PeerCertificateExpired: "peer_certificate_expired", Ready, MINOR, Status;
    /// The files of a certificate have changed and are unusable, so the next start would fail.
    CertificateReloadFailed: "certificate_reload_failed", Ready, NONE, Warning;
    AuditFileFailing: "audit_file_failing", Ready, MINOR, Status;
    ClockSkew: "clock_off", Ready, MINOR, LateWarning;
    TaskRestarted: "task_restarted", Ready, MINOR, Warning;
    /// The settings ask for auth, but cannot activate it.
    AuthOff: "auth_off", Ready, NONE, Status;
    /// The group refuses users for lack of its own registration.
    Unregistered: "unregistered", Ready, NONE, Status;
    /// No replica has written the last scheduled backup.
    BackupsFailing: "backups_failing", Ready, NONE, Status;
    /// The destination lacks the newest backup, or a later one is overdue.
    BackupsMissing: "backups_missing", Ready, NONE, Warning;
    Drill: "drill", Ready, NONE, Notice;
}

impl ProblemKind {
    /// Its name in metrics, in the API and between replicas.
    pub fn label(self) -> &'static str {
        self.rule().label
    }

    pub fn with_label(label: &str) -> Option<ProblemKind> {
        ProblemKind::ALL.iter().copied().find(|kind| kind.label() == label)
    }

    /// Its name in the subject of an incident. Degrees of one problem share an incident.
    #[expect(clippy::wildcard_enum_match_arm, reason = "most problems have one degree")]
    pub(super) fn topic(self) -> &'static str {
        match self {
            Self::DiskFull | Self::DiskLow | Self::DiskFilling => "disk_space",
            Self::DiskStalled | Self::DiskSlow => "disk_speed",
            Self::LicenseUndecryptable | Self::SecretsUndecryptable => "data_key",
            Self::Lagging | Self::LogStuck => "replication",
            Self::SettingsDiffer | Self::SettingsChanging => "settings",
            Self::ConfigurationRefused | Self::ConfigurationPending => "configuration",
            other => other.label(),
        }
    }
}
