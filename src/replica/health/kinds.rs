//! The table of all kinds of problems, and of what follows from each. `rule.rs` explains its columns.

use muster_cluster::impairment::Impairment;

use super::rule::{Alarm, Concern, Readiness, Rule, Scope, Wording};

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $label:literal {
        scope: $scope:ident, alarm: $alarm:ident, readiness: $readiness:ident, impairment: $impairment:ident,
        title: $title:literal,
        remedy: $remedy:expr,
        concern: $concern:ident, command: $command:literal, runbook: $runbook:literal,
    })+) => {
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
                        scope: Scope::$scope,
                        wording: Wording {
                            concern: Concern::$concern,
                            title: $title,
                            remedy: $remedy,
                            command: $command,
                            runbook: $runbook,
                        },
                    },)+
                }
            }
        }
    };
}

const FREE_SPACE: &str = "Free some space on the disk of the data directory, or enlarge it.";
const CHECK_DISK: &str = "Check the load of the disk, or move the data directory to a faster one.";
const CHECK_PEER_PORT: &str = "Check the peer port between the replicas, in both directions.";
const RIGHT_KEY: &str =
    "Configure the replica with the data key that encrypted the group's secrets.";
const CORRECT_VARIABLE: &str =
    "Correct the environment variable or file named in the replica's log.";
const SAME_SETTINGS: &str = "Give all voters the same settings.";
const RENEW: &str = "Renew the certificate, for example with muster tls renew.";
const STOP_COPY: &str = "Stop the process if it is a copy.";
const CHECK_DIRECTORY: &str = "Run muster directory describe to see the cause, then repair the directory server or the \
     network connection to it.";
const CHECK_DESTINATION: &str = "Check that every replica can reach the same backup destination, and that any network share \
     is mounted.";
const WAIT: &str = "Wait for it to finish.";
const CHECK_ISSUER: &str = "Run muster connector list to see the error, then check the platform that issues the job \
     tokens and the network connection to it.";

// A replica that lacks contact or entries needs no impairment: Raft does not let it take over.
kinds! {
    Draining = "draining" {
        scope: Summarized, alarm: Status, readiness: Unready, impairment: FAILS_ALL_REQUESTS,
        title: "A shutdown is in progress on REPLICA",
        remedy: WAIT,
        concern: Replica, command: "muster replica describe", runbook: "MusterReplicaProblem",
    }
    StateDiffers = "state_differs" {
        scope: Replica, alarm: Critical, readiness: Unready, impairment: FAILS_ALL_REQUESTS,
        title: "The state of REPLICA differs from that of the majority",
        remedy: "Replace the replica, and report this as a bug.",
        concern: Replica, command: "muster replica describe", runbook: "A replica lost its disk",
    }
    /// Nothing was committed since the start.
    Starting = "starting" {
        scope: Replica, alarm: Status, readiness: Unready, impairment: NONE,
        title: "Startup is in progress on REPLICA",
        remedy: WAIT,
        concern: Replica, command: "muster replica describe", runbook: "MusterReplicaProblem",
    }
    /// Peers of a release before 0.6.0 have accepted a copy of its data folder instead.
    Superseded = "superseded" {
        scope: Replica, alarm: Status, readiness: Unready, impairment: NONE,
        title: "A copy has taken the place of REPLICA",
        remedy: "Stop the copy, and restart the replica.",
        concern: Replica, command: "muster replica describe", runbook: "Restored volumes",
    }
    ApiBlocked = "api_blocked" {
        scope: Replica, alarm: Outage, readiness: Unready, impairment: FAILS_SOME_REQUESTS,
        title: "The API is blocked on REPLICA",
        remedy: "Check the CPU load, or restart the replica.",
        concern: Replica, command: "muster replica describe", runbook: "MusterReplicaProblem",
    }
    /// The replica still votes while peers reach it in another way. It is unready so that a rollout of a wrong
    /// address stops.
    AddressUnconfirmed = "address_unconfirmed" {
        scope: Replica, alarm: Warning, readiness: UnreadyIfAnyServes, impairment: NONE,
        title: "Peers cannot connect to the new address of REPLICA",
        remedy: "Correct the peer address or publish its name, and restart no other replica until then.",
        concern: Replica, command: "muster replica describe", runbook: "MusterReplicaProblem",
    }
    NoLeader = "no_leader" {
        scope: Summarized, alarm: Status, readiness: Unready, impairment: NONE,
        title: "The leader cannot be reached from REPLICA",
        remedy: CHECK_PEER_PORT,
        concern: Replica, command: "muster replica describe", runbook: "MusterNoLeader",
    }
    /// The other voters are silent or serve, so their failure must not be assumed.
    CutOff = "cut_off" {
        scope: Replica, alarm: Status, readiness: Ready, impairment: NONE,
        title: "The other voters cannot be reached from REPLICA",
        remedy: "First run muster status in another region. If Muster is available there, repair the network and do not recover the group.",
        concern: Replica, command: "muster replica describe", runbook: "MusterQuorumLost",
    }
    /// The leader receives nothing from this replica.
    Unheard = "unheard" {
        scope: Replica, alarm: Status, readiness: Unready, impairment: NONE,
        title: "The leader receives nothing from REPLICA",
        remedy: CHECK_PEER_PORT,
        concern: Replica, command: "muster replica describe", runbook: "MusterReplicaUnreachable",
    }
    Lagging = "lagging" {
        scope: Summarized, alarm: Warning, readiness: Unready, impairment: NONE,
        title: "Log replication is lagging on REPLICA",
        remedy: "Check the replica's disk, and the bandwidth between it and the leader.",
        concern: Replica, command: "muster replica describe", runbook: "MusterReplicaLagging",
    }
    /// A new group serves no client until its settings have activated auth.
    AuthPending = "auth_pending" {
        scope: Group, alarm: Status, readiness: Unready, impairment: NONE,
        title: "The new group cannot activate auth",
        remedy: "Check that the root token file contains a token, and search the replica's log for an invalid license.",
        concern: Replica, command: "muster replica describe", runbook: "MusterReplicaProblem",
    }
    LogStuck = "log_stuck" {
        scope: Replica, alarm: Warning, readiness: UnreadyIfAnyServes, impairment: FAILS_SOME_REQUESTS,
        title: "Log replication is stalled on REPLICA",
        remedy: "Check the replica's disk, and that large packets pass between the replicas (MTU).",
        concern: Replica, command: "muster replica describe", runbook: "MusterReplicaLagging",
    }
    LicenseUndecryptable = "secrets_closed" {
        scope: Summarized, alarm: Outage, readiness: UnreadyIfAnyServes, impairment: FAILS_ALL_REQUESTS,
        title: "The data key is wrong on REPLICA",
        remedy: RIGHT_KEY,
        concern: Replica, command: "muster replica describe", runbook: "Data key rotation",
    }
    /// Clients refuse a certificate that is in use.
    CertificateExpired = "certificate_expired" {
        scope: Summarized, alarm: Status, readiness: UnreadyIfAnyServes, impairment: MINOR,
        title: "A certificate for clients has expired on REPLICA",
        remedy: RENEW,
        concern: Replica, command: "muster replica describe", runbook: "Certificate renewal",
    }
    DiskStalled = "disk_hangs" {
        scope: Replica, alarm: Warning, readiness: UnreadyIfAnyServes, impairment: DELAYS_REQUESTS,
        title: "Disk writes are stalled on REPLICA",
        remedy: CHECK_DISK,
        concern: Replica, command: "muster replica describe", runbook: "MusterSlowDisk",
    }
    /// The replica has started with a configuration that would harm the group.
    ConfigurationRefused = "configuration_refused" {
        scope: Replica, alarm: Warning, readiness: UnreadyIfAnyServes, impairment: NONE,
        title: "The configuration is invalid on REPLICA",
        remedy: CORRECT_VARIABLE,
        concern: Replica, command: "muster replica describe", runbook: "MusterReplicaProblem",
    }
    /// States differ, and none of them has a majority.
    StatesDisagree = "states_disagree" {
        scope: Group, alarm: GroupCritical, readiness: Ready, impairment: NONE,
        title: "The replicas have different states",
        remedy: "Start the missing voters. If a majority still does not agree on the state, restore a backup.",
        concern: Replica, command: "muster replica describe", runbook: "Restore from a snapshot",
    }
    /// The group's time waits until an operator accepts the clocks. Only the leader knows it.
    TimeBehind = "time_behind" {
        scope: Group, alarm: GroupCritical, readiness: Ready, impairment: NONE,
        title: "The group's time is far behind the system clocks of the voters",
        remedy: "If the clocks are right, run muster replica configure --accept-clock.",
        concern: Replica, command: "muster replica describe", runbook: "Accept the clocks",
    }
    /// Two voters run, but cannot exchange messages. Only the leader reports it.
    BrokenLink = "broken_link" {
        scope: Summarized, alarm: GroupRisk, readiness: Ready, impairment: NONE,
        title: "The link between the NAME is broken",
        remedy: "Repair the network between these replicas, and restart none until then: the group tolerates fewer failures.",
        concern: Replica, command: "muster replica list", runbook: "MusterLinkBroken",
    }
    /// The group cannot record the replica's new peer address.
    AddressTaken = "address_taken" {
        scope: Replica, alarm: Warning, readiness: Ready, impairment: NONE,
        title: "The new peer address of REPLICA is recorded for another replica",
        remedy: "If two replicas have swapped addresses, give one of them another peer port for a moment.",
        concern: Replica, command: "muster replica list", runbook: "Address change",
    }
    /// The replica stays ready, because all names usually disappear together.
    NameLost = "name_lost" {
        scope: Replica, alarm: Warning, readiness: Ready, impairment: NONE,
        title: "The name of REPLICA is no longer in the DNS",
        remedy: "Publish the name of its peer address again, before any replica restarts.",
        concern: Replica, command: "muster replica list", runbook: "A name is lost",
    }
    SecretsUndecryptable = "other_secrets_closed" {
        scope: Replica, alarm: Warning, readiness: UnreadyIfMostServe, impairment: FAILS_TASK,
        title: "Some secrets cannot be decrypted on REPLICA",
        remedy: "Pass the key that encrypted them as --previous-data-key-file, or set the secrets again.",
        concern: Replica, command: "muster replica describe", runbook: "Data key rotation",
    }
    PreviousKeyUsed = "previous_key_used" {
        scope: Replica, alarm: Status, readiness: Ready, impairment: NONE,
        title: "Secrets still use a previous data key",
        remedy: "Run muster data-key reencrypt.",
        concern: Replica, command: "muster data-key reencrypt", runbook: "Data key rotation",
    }
    DiskFull = "disk_full" {
        scope: Replica, alarm: Outage, readiness: Ready, impairment: FAILS_ALL_REQUESTS,
        title: "The disk is full on REPLICA",
        remedy: FREE_SPACE,
        concern: Replica, command: "muster replica describe", runbook: "Full disk",
    }
    DiskLow = "disk_low" {
        scope: Replica, alarm: Outage, readiness: Ready, impairment: FAILS_SOME_REQUESTS,
        title: "The disk is almost full on REPLICA",
        remedy: FREE_SPACE,
        concern: Replica, command: "muster replica describe", runbook: "Full disk",
    }
    DiskFilling = "disk_filling" {
        scope: Replica, alarm: Forecast, readiness: Ready, impairment: NONE,
        title: "Disk space is running out on REPLICA",
        remedy: FREE_SPACE,
        concern: Replica, command: "muster replica describe", runbook: "Full disk",
    }
    DiskSlow = "disk_slow" {
        scope: Replica, alarm: Warning, readiness: UnreadyIfMostServe, impairment: DELAYS_REQUESTS,
        title: "The disk is slow on REPLICA",
        remedy: CHECK_DISK,
        concern: Replica, command: "muster replica describe", runbook: "MusterSlowDisk",
    }
    ConnectorFailing = "connector_failing" {
        scope: ExternalFromReplica, alarm: Outage, readiness: UnreadyIfMostServe, impairment: MINOR,
        title: "Signing in through NAME fails on REPLICA",
        remedy: "Read the error in muster connector list, and check the route from the replica to the identity provider.",
        concern: Connector, command: "muster connector list", runbook: "MusterConnectorFailing",
    }
    /// The issuer of job tokens does not respond, and no cached keys are usable.
    IssuerKeysMissing = "issuer_keys_missing" {
        scope: ExternalFromReplica, alarm: Outage, readiness: UnreadyIfMostServe, impairment: MINOR,
        title: "Jobs with the token issuer of NAME cannot sign in at REPLICA",
        remedy: CHECK_ISSUER,
        concern: Connector, command: "muster connector list", runbook: "MusterConnectorFailing",
    }
    /// Jobs still sign in with the cached keys.
    IssuerUnreachable = "issuer_unreachable" {
        scope: ExternalFromReplica, alarm: Forecast, readiness: Ready, impairment: NONE,
        title: "The token issuer of NAME cannot be reached from REPLICA",
        remedy: CHECK_ISSUER,
        concern: Connector, command: "muster connector list", runbook: "MusterReplicaProblem",
    }
    /// The check of a connector fails with an error that successful logins have disproved.
    ConnectorCheckUnreliable = "connector_check_unreliable" {
        scope: Replica, alarm: Notice, readiness: Ready, impairment: NONE,
        title: "The check of a connector fails, but its logins work",
        remedy: "Nothing needs to be done.",
        concern: Connector, command: "muster connector list", runbook: "MusterReplicaProblem",
    }
    /// No replica gets an answer at the address of the clients, although they did before.
    PublicAddressFailing = "public_address_failing" {
        scope: ExternalFromReplica, alarm: GroupOutage, readiness: Ready, impairment: NONE,
        title: "Muster does not answer at its public address",
        remedy: "Check the proxy or load balancer, and the name in the DNS.",
        concern: PublicAddress, command: "muster doctor", runbook: "MusterReplicaProblem",
    }
    PublicCertificateInvalid = "public_certificate_invalid" {
        scope: ExternalFromReplica, alarm: GroupOutage, readiness: Ready, impairment: NONE,
        title: "Clients refuse the certificate of the public address",
        remedy: "Install the correct certificate, with its full chain, on the proxy or server that terminates TLS.",
        concern: PublicAddress, command: "muster doctor", runbook: "MusterReplicaProblem",
    }
    /// A process with a copy of a member's data folder keeps calling.
    CopyRunning = "copy_running" {
        scope: Group, alarm: GroupWarning, readiness: Ready, impairment: NONE,
        title: "A copy of a replica is running",
        remedy: STOP_COPY,
        concern: Replica, command: "muster replica describe", runbook: "Restored volumes",
    }
    /// The same for a folder that has gone back in time, while no original answers.
    OldData = "old_data" {
        scope: Group, alarm: GroupWarning, readiness: Ready, impairment: NONE,
        title: "A replica was started with old data",
        remedy: STOP_COPY,
        concern: Replica, command: "muster replica describe", runbook: "Restored volumes",
    }
    /// The brake holds a mass removal of users.
    RemovalsHeld = "removals_held" {
        scope: External, alarm: GroupCritical, readiness: Ready, impairment: NONE,
        title: "A mass removal in the directory NAME waits for approval",
        remedy: "Check the removals in muster directory describe. Approve them, or repair the directory.",
        concern: Directory, command: "muster directory list", runbook: "MusterReplicaProblem",
    }
    /// The leader's last checks of a followed directory have failed.
    DirectoryFailing = "directory_failing" {
        scope: External, alarm: GroupWarning, readiness: Ready, impairment: NONE,
        title: "Users removed from the directory NAME keep their access",
        remedy: CHECK_DIRECTORY,
        concern: Directory, command: "muster directory list", runbook: "MusterReplicaProblem",
    }
    /// The last SCIM request had a wrong token. Anybody can cause that.
    ScimRefused = "scim_refused" {
        scope: External, alarm: GroupWarning, readiness: Ready, impairment: NONE,
        title: "SCIM requests for the directory NAME are refused",
        remedy: "Configure the connector's scimToken at the identity provider, and test the connection there. Then retry the failed provisioning operations.",
        concern: Directory, command: "muster directory list", runbook: "MusterReplicaProblem",
    }
    /// Entries of a followed directory do not show whether they are disabled.
    AccountStateUnreadable = "account_state_unreadable" {
        scope: External, alarm: GroupCritical, readiness: Ready, impairment: NONE,
        title: "Disabled users of the directory NAME keep their access",
        remedy: "Let the search account read the attribute userAccountControl of all users.",
        concern: Directory, command: "muster directory list", runbook: "MusterReplicaProblem",
    }
    /// A limit has displaced accounts of a followed directory.
    AccountsDisplaced = "accounts_displaced" {
        scope: External, alarm: GroupWarning, readiness: Ready, impairment: NONE,
        title: "Some users of the directory NAME are no longer checked for removal",
        remedy: "The account limit was reached. Reduce the number of groups that logins return. Until the tokens of the evicted accounts expire, manually lock users who leave.",
        concern: Directory, command: "muster directory list", runbook: "MusterReplicaProblem",
    }
    /// This replica could not follow a directory as the leader.
    DirectoryUnreachable = "directory_unreachable" {
        scope: Replica, alarm: Notice, readiness: Ready, impairment: FAILS_TASK,
        title: "The directory NAME cannot be reached from REPLICA",
        remedy: CHECK_DIRECTORY,
        concern: Directory, command: "muster directory list", runbook: "MusterReplicaProblem",
    }
    ReceiverUnreachable = "receiver_unreachable" {
        scope: Replica, alarm: WarningUnlessAll, readiness: Ready, impairment: FAILS_TASK,
        title: "The receiver NAME cannot be reached from REPLICA",
        remedy: "Check the replica's firewall, proxy and DNS, and that it trusts the receiver's CA.",
        concern: Receiver, command: "muster receiver list", runbook: "MusterNotificationsFailing",
    }
    /// A receiver has accepted nothing from this replica as the leader, nor from a later leader.
    DeliveriesFailing = "deliveries_failing" {
        scope: Replica, alarm: Notice, readiness: Ready, impairment: FAILS_TASK,
        title: "Deliveries to the receiver NAME fail from REPLICA",
        remedy: "Run muster receiver list to see the error.",
        concern: Receiver, command: "muster receiver list", runbook: "MusterNotificationsFailing",
    }
    /// This replica's last attempt to write a backup has failed.
    BackupsUnwritable = "backups_unwritable" {
        scope: Replica, alarm: WarningUnlessAll, readiness: Ready, impairment: FAILS_TASK,
        title: "Backups cannot be written on REPLICA",
        remedy: CHECK_DESTINATION,
        concern: Backups, command: "muster backup list", runbook: "MusterBackupFailing",
    }
    /// Other voters have a schedule for backups, and this one has none.
    BackupsUnscheduled = "backups_unscheduled" {
        scope: Replica, alarm: Notice, readiness: Ready, impairment: FAILS_TASK,
        title: "No backups are scheduled on REPLICA",
        remedy: SAME_SETTINGS,
        concern: Backups, command: "muster replica describe", runbook: "MusterReplicaProblem",
    }
    /// A changed file has a mistake, or the group has rejected a part of the configuration.
    ConfigurationPending = "configuration_pending" {
        scope: Replica, alarm: Warning, readiness: Ready, impairment: NONE,
        title: "A configuration change could not be applied on REPLICA",
        remedy: CORRECT_VARIABLE,
        concern: Replica, command: "muster replica describe", runbook: "MusterReplicaProblem",
    }
    SettingsDiffer = "settings_differ" {
        scope: Replica, alarm: Warning, readiness: Ready, impairment: MINOR,
        title: "Settings differ on REPLICA",
        remedy: SAME_SETTINGS,
        concern: Replica, command: "muster replica describe", runbook: "MusterReplicaProblem",
    }
    /// Each start writes its variables to the group, so the last one to start would win.
    VariablesDiffer = "variables_differ" {
        scope: Replica, alarm: Notice, readiness: Ready, impairment: NONE,
        title: "The configured roles, connectors or clients differ on REPLICA",
        remedy: "Give all replicas the same variables. In Helm, upgrade all releases with the same values.",
        concern: Replica, command: "muster replica describe", runbook: "MusterReplicaProblem",
    }
    /// Settings differ, but not for longer than a rolling change takes.
    SettingsChanging = "settings_changing" {
        scope: Replica, alarm: Notice, readiness: Ready, impairment: MINOR,
        title: "Settings are being changed on REPLICA",
        remedy: SAME_SETTINGS,
        concern: Replica, command: "muster replica describe", runbook: "MusterReplicaProblem",
    }
    PeerCertificateExpired = "peer_certificate_expired" {
        scope: Summarized, alarm: Status, readiness: Ready, impairment: MINOR,
        title: "The peer certificate has expired on REPLICA",
        remedy: RENEW,
        concern: Replica, command: "muster replica describe", runbook: "Certificate renewal",
    }
    /// The files of a certificate have changed and are unusable, so the next start would fail.
    CertificateReloadFailed = "certificate_reload_failed" {
        scope: Replica, alarm: Warning, readiness: Ready, impairment: NONE,
        title: "A new certificate is unusable on REPLICA",
        remedy: "Install the certificate together with its key, before the next restart.",
        concern: Replica, command: "muster replica describe", runbook: "Certificate renewal",
    }
    AuditFileFailing = "audit_file_failing" {
        scope: Replica, alarm: Status, readiness: Ready, impairment: MINOR,
        title: "The audit file cannot be written on REPLICA",
        remedy: "Read the log of the replica, and check the disk of its audit file.",
        concern: Replica, command: "muster replica describe", runbook: "MusterAuditLag",
    }
    ClockSkew = "clock_off" {
        scope: Replica, alarm: LateWarning, readiness: Ready, impairment: MINOR,
        title: "The clock on REPLICA disagrees with other voters",
        remedy: "Compare the clocks of all voters with a time server, and correct those that are wrong.",
        concern: Replica, command: "muster replica describe", runbook: "Clock errors",
    }
    TaskRestarted = "task_restarted" {
        scope: Replica, alarm: Warning, readiness: Ready, impairment: MINOR,
        title: "A task has crashed on REPLICA",
        remedy: "Report the panic in the replica's log as a bug.",
        concern: Replica, command: "muster replica describe", runbook: "MusterReplicaProblem",
    }
    /// The settings ask for auth, but cannot activate it.
    AuthOff = "auth_off" {
        scope: Group, alarm: Status, readiness: Ready, impairment: NONE,
        title: "Auth is off, although the configuration enables it",
        remedy: "Activate the license and auth.",
        concern: License, command: "muster replica describe", runbook: "MusterReplicaProblem",
    }
    /// The group refuses users for lack of its own registration.
    Unregistered = "unregistered" {
        scope: Group, alarm: Status, readiness: Ready, impairment: NONE,
        title: "Muster refuses all users except administrators",
        remedy: "Activate the license again with muster license activate.",
        concern: License, command: "muster license activate", runbook: "MusterUnregistered",
    }
    /// No replica has written the last scheduled backup.
    BackupsFailing = "backups_failing" {
        scope: Group, alarm: Status, readiness: Ready, impairment: NONE,
        title: "The scheduled backup was not written",
        remedy: CHECK_DESTINATION,
        concern: Backups, command: "muster backup list", runbook: "MusterBackupFailing",
    }
    /// The destination lacks the newest backup, or a later one is overdue.
    BackupsMissing = "backups_missing" {
        scope: Replica, alarm: Warning, readiness: Ready, impairment: NONE,
        title: "No recent backup was found by REPLICA",
        remedy: CHECK_DESTINATION,
        concern: Backups, command: "muster backup list", runbook: "MusterBackupMissing",
    }
    /// Only with `notify-root-token`.
    RootTokenUsed = "root_token_used" {
        scope: Replica, alarm: GroupEvent, readiness: Ready, impairment: NONE,
        title: "The root token was used or replaced",
        remedy: "Check in the audit log who did that, and from where. If nobody can explain it, replace the token.",
        concern: Replica, command: "muster audit list --principal pach:root", runbook: "Emergency access",
    }
    Drill = "drill" {
        scope: Replica, alarm: Notice, readiness: Ready, impairment: NONE,
        title: "This group is a restored copy for a recovery drill",
        remedy: "Stop it when the drill is over.",
        concern: Replica, command: "muster replica describe", runbook: "MusterReplicaProblem",
    }
}

impl ProblemKind {
    /// Its name in metrics, in the API and between replicas.
    pub fn label(self) -> &'static str {
        self.rule().label
    }

    pub fn scope(self) -> Scope {
        self.rule().scope
    }

    pub fn wording(self) -> Wording {
        self.rule().wording
    }

    pub fn with_label(label: &str) -> Option<ProblemKind> {
        ProblemKind::ALL.iter().copied().find(|kind| kind.label() == label)
    }

    /// Its name in the subject of an incident. Degrees of one problem share an incident.
    pub(super) fn topic(self) -> &'static str {
        match self {
            Self::DiskFull | Self::DiskLow | Self::DiskFilling => "disk_space",
            Self::DiskStalled | Self::DiskSlow => "disk_speed",
            Self::LicenseUndecryptable | Self::SecretsUndecryptable => "data_key",
            Self::Lagging | Self::LogStuck => "replication",
            Self::SettingsDiffer | Self::SettingsChanging => "settings",
            Self::ConfigurationRefused | Self::ConfigurationPending => "configuration",
            Self::IssuerKeysMissing | Self::IssuerUnreachable => "issuer",
            other => other.label(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `muster-notifications` checks the runbooks.
    #[test]
    fn each_kind_is_documented() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/problems.md");
        let reference = std::fs::read_to_string(path).unwrap();
        for kind in ProblemKind::ALL {
            assert!(reference.contains(&format!("`{}`", kind.label())), "{kind:?}");
        }
    }
}
