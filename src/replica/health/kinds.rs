//! The table of all kinds of problems, and of what follows from each. `rule.rs` explains its columns.
//!
//! The comment of a kind is for operators: `reference.rs` copies it into the manual. A kind without a
//! procedure of its own has its label as the runbook, which is its heading on that page.

use muster_cluster::impairment::Impairment;

use super::rule::{Alarm, Concern, Readiness, Rule, Scope, Wording};

macro_rules! kinds {
    ($($(#[doc = $doc:literal])+ $kind:ident = $label:literal {
        scope: $scope:ident, alarm: $alarm:ident, readiness: $readiness:ident, impairment: $impairment:ident,
        title: $title:literal,
        remedy: $remedy:expr,
        concern: $concern:ident, command: $command:literal, runbook: $runbook:literal,
    })+) => {
        /// The most important kind is the smallest.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ProblemKind {
            $($(#[doc = $doc])+ $kind,)+
        }

        impl ProblemKind {
            pub const ALL: &[ProblemKind] = &[$(ProblemKind::$kind,)+];

            /// The lines of the kind's comment.
            #[cfg(test)]
            pub(super) fn explanation(self) -> &'static [&'static str] {
                match self {
                    $(ProblemKind::$kind => &[$($doc,)+],)+
                }
            }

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
    /// The replica is shutting down, and lets its clients move to other replicas first.
    Draining = "draining" {
        scope: Summarized, alarm: Status, readiness: Unready, impairment: FAILS_ALL_REQUESTS,
        title: "A shutdown is in progress on REPLICA",
        remedy: WAIT,
        concern: Replica, command: "muster replica describe", runbook: "draining",
    }
    /// Every 5 minutes, and whenever a replica has started, all replicas hash their data at the same log entry.
    /// The hash of this replica differs from that of the majority with the same release, which only a bug or
    /// faulty memory causes. The replica refuses all requests.
    StateDiffers = "state_differs" {
        scope: Replica, alarm: Critical, readiness: Unready, impairment: FAILS_ALL_REQUESTS,
        title: "The state of REPLICA differs from that of the majority",
        remedy: "Replace the replica, and report this as a bug.",
        concern: Replica, command: "muster replica describe", runbook: "A replica lost its disk",
    }
    /// Nothing was committed since the replica started.
    Starting = "starting" {
        scope: Replica, alarm: Status, readiness: Unready, impairment: NONE,
        title: "Startup is in progress on REPLICA",
        remedy: WAIT,
        concern: Replica, command: "muster replica describe", runbook: "starting",
    }
    /// The API has been blocked for 5 seconds, so requests fail.
    ApiBlocked = "api_blocked" {
        scope: Replica, alarm: Outage, readiness: Unready, impairment: FAILS_SOME_REQUESTS,
        title: "The API is blocked on REPLICA",
        remedy: "Check the CPU load, or restart the replica.",
        concern: Replica, command: "muster replica describe", runbook: "api_blocked",
    }
    /// No peer has connected to the new peer address of the replica yet, and their logs have the error. The
    /// replica still votes while its peers reach it in another way. It is unready so that the rollout of a
    /// wrong address stops.
    AddressUnconfirmed = "address_unconfirmed" {
        scope: Replica, alarm: Warning, readiness: UnreadyIfAnyServes, impairment: NONE,
        title: "Peers cannot connect to the new address of REPLICA",
        remedy: "Correct the peer address or publish its name, and restart no other replica until then.",
        concern: Replica, command: "muster replica describe", runbook: "address_unconfirmed",
    }
    /// The replica has had no message from a leader for 15 seconds, or for about 5 seconds if its peers serve
    /// clients or do not respond. Its requests fail.
    NoLeader = "no_leader" {
        scope: Summarized, alarm: Status, readiness: Unready, impairment: NONE,
        title: "The leader cannot be reached from REPLICA",
        remedy: CHECK_PEER_PORT,
        concern: Replica, command: "muster replica describe", runbook: "MusterNoLeader",
    }
    /// The replica has no leader, and the other voters either do not respond or serve clients without it. So
    /// their failure must not be assumed.
    CutOff = "cut_off" {
        scope: Replica, alarm: Status, readiness: Ready, impairment: NONE,
        title: "The other voters cannot be reached from REPLICA",
        remedy: "First run muster status in another region. If Muster is available there, repair the network and do not recover the group.",
        concern: Replica, command: "muster replica describe", runbook: "MusterQuorumLost",
    }
    /// The leader has had no response from the replica for 3 seconds.
    Unheard = "unheard" {
        scope: Replica, alarm: Status, readiness: Unready, impairment: NONE,
        title: "The leader receives nothing from REPLICA",
        remedy: CHECK_PEER_PORT,
        concern: Replica, command: "muster replica describe", runbook: "MusterReplicaUnreachable",
    }
    /// The replica lacks more than 10,000 log entries.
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
        concern: Replica, command: "muster replica describe", runbook: "auth_pending",
    }
    /// The log has made no progress for 5 seconds, so requests fail. A leader with this problem is replaced
    /// after 10 seconds.
    LogStuck = "log_stuck" {
        scope: Replica, alarm: Warning, readiness: UnreadyIfAnyServes, impairment: FAILS_SOME_REQUESTS,
        title: "Log replication is stalled on REPLICA",
        remedy: "Check the replica's disk, and that large packets pass between the replicas (MTU).",
        concern: Replica, command: "muster replica describe", runbook: "MusterReplicaLagging",
    }
    /// The data key is wrong or missing, so the replica cannot decrypt the license. If that is so at all
    /// replicas, heartbeats, logins and alerts fail.
    LicenseUndecryptable = "secrets_closed" {
        scope: Summarized, alarm: Outage, readiness: UnreadyIfAnyServes, impairment: FAILS_ALL_REQUESTS,
        title: "The data key is wrong on REPLICA",
        remedy: RIGHT_KEY,
        concern: Replica, command: "muster replica describe", runbook: "Data key rotation",
    }
    /// Clients refuse a certificate that is in use. The incident `MusterCertificateExpired` reports that.
    CertificateExpired = "certificate_expired" {
        scope: Summarized, alarm: Status, readiness: UnreadyIfAnyServes, impairment: MINOR,
        title: "A certificate for clients has expired on REPLICA",
        remedy: RENEW,
        concern: Replica, command: "muster replica describe", runbook: "Certificate renewal",
    }
    /// A write to the log has taken more than a second. After 30 seconds, the process exits.
    DiskStalled = "disk_hangs" {
        scope: Replica, alarm: Warning, readiness: UnreadyIfAnyServes, impairment: DELAYS_REQUESTS,
        title: "Disk writes are stalled on REPLICA",
        remedy: CHECK_DISK,
        concern: Replica, command: "muster replica describe", runbook: "MusterSlowDisk",
    }
    /// The replica has started with a mistake in its variables for roles, connectors or clients. The stored
    /// configuration stays in force. Its other settings are suspect too, so it leads only as a last resort.
    ConfigurationRefused = "configuration_refused" {
        scope: Replica, alarm: Warning, readiness: UnreadyIfAnyServes, impairment: FAILS_SOME_REQUESTS,
        title: "The configuration is invalid on REPLICA",
        remedy: CORRECT_VARIABLE,
        concern: Replica, command: "muster replica describe", runbook: "configuration_refused",
    }
    /// The data of the replicas differs, and no version has a majority. Answers can depend on the replica.
    StatesDisagree = "states_disagree" {
        scope: Group, alarm: GroupCritical, readiness: Ready, impairment: NONE,
        title: "The replicas have different states",
        remedy: "Start the missing voters. If a majority still does not agree on the state, restore a backup.",
        concern: Replica, command: "muster replica describe", runbook: "Restore from a snapshot",
    }
    /// The group was off for more than a week, so the time that the replicas share is behind. ID tokens have
    /// already expired when they are issued.
    TimeBehind = "time_behind" {
        scope: Group, alarm: GroupCritical, readiness: Ready, impairment: NONE,
        title: "The group's time is far behind the system clocks of the voters",
        remedy: "If the clocks are right, run muster replica configure --accept-clock.",
        concern: Replica, command: "muster replica describe", runbook: "Accept the clocks",
    }
    /// A voter and another replica run, but their link fails. Only the leader reports this, with one incident
    /// for each pair of regions, or of replicas within a region.
    BrokenLink = "broken_link" {
        scope: Summarized, alarm: GroupRisk, readiness: Ready, impairment: NONE,
        title: "The link between the NAME is broken",
        remedy: "Repair the network between these replicas, and restart none until then: the group tolerates fewer failures.",
        concern: Replica, command: "muster replica list", runbook: "MusterLinkBroken",
    }
    /// The group has recorded the new peer address of this replica for another replica.
    AddressTaken = "address_taken" {
        scope: Replica, alarm: Warning, readiness: Ready, impairment: NONE,
        title: "The new peer address of REPLICA is recorded for another replica",
        remedy: "If two replicas have swapped addresses, give one of them another peer port for a moment.",
        concern: Replica, command: "muster replica list", runbook: "Address change",
    }
    /// The name in the peer address has disappeared from the DNS. Nothing fails until a replica restarts.
    NameLost = "name_lost" {
        scope: Replica, alarm: Warning, readiness: Ready, impairment: NONE,
        title: "The name of REPLICA is no longer in the DNS",
        remedy: "Publish the name of its peer address again, before any replica restarts.",
        concern: Replica, command: "muster replica list", runbook: "A name is lost",
    }
    /// The replica cannot decrypt some secrets, so logins can fail there.
    SecretsUndecryptable = "other_secrets_closed" {
        scope: Replica, alarm: Warning, readiness: UnreadyIfMostServe, impairment: FAILS_TASK,
        title: "Some secrets cannot be decrypted on REPLICA",
        remedy: "Pass the key that encrypted them as --previous-data-key-file, or set the secrets again.",
        concern: Replica, command: "muster replica describe", runbook: "Data key rotation",
    }
    /// Some secrets are still encrypted with a previous data key.
    PreviousKeyUsed = "previous_key_used" {
        scope: Replica, alarm: Status, readiness: Ready, impairment: NONE,
        title: "Secrets still use a previous data key",
        remedy: "Run muster data-key reencrypt.",
        concern: Replica, command: "muster data-key reencrypt", runbook: "Data key rotation",
    }
    /// The disk of the data directory is full.
    DiskFull = "disk_full" {
        scope: Replica, alarm: Outage, readiness: Ready, impairment: FAILS_ALL_REQUESTS,
        title: "The disk is full on REPLICA",
        remedy: FREE_SPACE,
        concern: Replica, command: "muster replica describe", runbook: "Full disk",
    }
    /// The disk of the data directory has little space. If that is so at all replicas, logins and new clusters
    /// fail.
    DiskLow = "disk_low" {
        scope: Replica, alarm: Outage, readiness: Ready, impairment: FAILS_SOME_REQUESTS,
        title: "The disk is almost full on REPLICA",
        remedy: FREE_SPACE,
        concern: Replica, command: "muster replica describe", runbook: "Full disk",
    }
    /// The disk of the data directory is running out of space. Nothing fails yet.
    DiskFilling = "disk_filling" {
        scope: Replica, alarm: Forecast, readiness: Ready, impairment: NONE,
        title: "Disk space is running out on REPLICA",
        remedy: FREE_SPACE,
        concern: Replica, command: "muster replica describe", runbook: "Full disk",
    }
    /// Four writes in a row have taken more than half a second, so requests are slow.
    DiskSlow = "disk_slow" {
        scope: Replica, alarm: Warning, readiness: UnreadyIfMostServe, impairment: DELAYS_REQUESTS,
        title: "The disk is slow on REPLICA",
        remedy: CHECK_DISK,
        concern: Replica, command: "muster replica describe", runbook: "MusterSlowDisk",
    }
    /// The check of a connector fails at this replica, so logins fail there. If other replicas work, check the
    /// route from this replica to the provider.
    ConnectorFailing = "connector_failing" {
        scope: ExternalFromReplica, alarm: Outage, readiness: UnreadyIfMostServe, impairment: MINOR,
        title: "Signing in through NAME fails on REPLICA",
        remedy: "Read the error in muster connector list, and check the route from the replica to the identity provider.",
        concern: Connector, command: "muster connector list", runbook: "MusterConnectorFailing",
    }
    /// The replica has no cached keys left for the issuer of job tokens, so those jobs cannot sign in.
    IssuerKeysMissing = "issuer_keys_missing" {
        scope: ExternalFromReplica, alarm: Outage, readiness: UnreadyIfMostServe, impairment: MINOR,
        title: "Jobs with the token issuer of NAME cannot sign in at REPLICA",
        remedy: CHECK_ISSUER,
        concern: Connector, command: "muster connector list", runbook: "MusterConnectorFailing",
    }
    /// The issuer of job tokens does not serve its keys. Cached keys work for 6 hours.
    IssuerUnreachable = "issuer_unreachable" {
        scope: ExternalFromReplica, alarm: Forecast, readiness: Ready, impairment: NONE,
        title: "The token issuer of NAME cannot be reached from REPLICA",
        remedy: CHECK_ISSUER,
        concern: Connector, command: "muster connector list", runbook: "issuer_unreachable",
    }
    /// The check of a connector fails, but logins succeed.
    ConnectorCheckUnreliable = "connector_check_unreliable" {
        scope: Replica, alarm: Notice, readiness: Ready, impairment: NONE,
        title: "The check of a connector fails, but its logins work",
        remedy: "Nothing needs to be done.",
        concern: Connector, command: "muster connector list", runbook: "connector_check_unreliable",
    }
    /// No replica gets a response at the host of the OIDC issuer URL any more, and no client arrives through
    /// that host. Logins and the heartbeats of pachd fail.
    PublicAddressFailing = "public_address_failing" {
        scope: ExternalFromReplica, alarm: GroupOutage, readiness: Ready, impairment: NONE,
        title: "Muster does not answer at its public address",
        remedy: "Check the proxy or load balancer, and the name in the DNS.",
        concern: Checklist, command: "muster doctor", runbook: "public_address_failing",
    }
    /// The certificate of the public address has a wrong name or lacks its chain, so clients refuse to connect.
    PublicCertificateInvalid = "public_certificate_invalid" {
        scope: ExternalFromReplica, alarm: GroupOutage, readiness: Ready, impairment: NONE,
        title: "Clients refuse the certificate of the public address",
        remedy: "Install the correct certificate, with its full chain, on the proxy or server that terminates TLS.",
        concern: Checklist, command: "muster doctor", runbook: "public_certificate_invalid",
    }
    /// A process runs on a copy of a data directory, and the group rejects that process.
    CopyRunning = "copy_running" {
        scope: Group, alarm: GroupWarning, readiness: Ready, impairment: NONE,
        title: "A copy of a replica is running",
        remedy: STOP_COPY,
        concern: Replica, command: "muster replica describe", runbook: "Restored volumes",
    }
    /// A process runs on a data directory from an older snapshot, and the group rejects that process.
    OldData = "old_data" {
        scope: Group, alarm: GroupWarning, readiness: Ready, impairment: NONE,
        title: "A replica was started with old data",
        remedy: STOP_COPY,
        concern: Replica, command: "muster replica describe", runbook: "Restored volumes",
    }
    /// Muster has paused an unusually large removal of users until you approve it. Meanwhile, people who have
    /// left keep their access.
    RemovalsHeld = "removals_held" {
        scope: External, alarm: GroupCritical, readiness: Ready, impairment: NONE,
        title: "A mass removal in the directory NAME waits for approval",
        remedy: "Check the removals in muster directory describe. Approve them, or repair the directory.",
        concern: Directory, command: "muster directory list", runbook: "removals_held",
    }
    /// Three attempts to sync with a user directory have failed, so people who have left keep their access. If
    /// logins fail too, Muster reports only the connector.
    DirectoryFailing = "directory_failing" {
        scope: External, alarm: GroupWarning, readiness: Ready, impairment: NONE,
        title: "Users removed from the directory NAME keep their access",
        remedy: CHECK_DIRECTORY,
        concern: Directory, command: "muster directory list", runbook: "directory_failing",
    }
    /// The last SCIM request had a wrong token. If that request came from your provider, people who have left
    /// keep their access.
    ScimRefused = "scim_refused" {
        scope: External, alarm: GroupWarning, readiness: Ready, impairment: NONE,
        title: "SCIM requests for the directory NAME are refused",
        remedy: "Configure the connector's scimToken at the identity provider, and test the connection there. Then retry the failed provisioning operations.",
        concern: Directory, command: "muster directory list", runbook: "scim_refused",
    }
    /// The search account cannot read `userAccountControl`, so disabled users keep their access.
    AccountStateUnreadable = "account_state_unreadable" {
        scope: External, alarm: GroupCritical, readiness: Ready, impairment: NONE,
        title: "Disabled users of the directory NAME keep their access",
        remedy: "Let the search account read the attribute userAccountControl of all users.",
        concern: Directory, command: "muster directory list", runbook: "account_state_unreadable",
    }
    /// Muster has reached its limit of stored accounts, and has evicted some. Removing those users from the
    /// directory no longer revokes their access. The problem is reported for 30 days.
    AccountsDisplaced = "accounts_displaced" {
        scope: External, alarm: GroupWarning, readiness: Ready, impairment: NONE,
        title: "Some users of the directory NAME are no longer checked for removal",
        remedy: "The account limit was reached. Reduce the number of groups that logins return. Until the tokens of the evicted accounts expire, manually lock users who leave.",
        concern: Directory, command: "muster directory list", runbook: "accounts_displaced",
    }
    /// One replica cannot reach a user directory. A replica that can reach the directory becomes the leader.
    DirectoryUnreachable = "directory_unreachable" {
        scope: Replica, alarm: Notice, readiness: Ready, impairment: FAILS_TASK,
        title: "The directory NAME cannot be reached from REPLICA",
        remedy: CHECK_DIRECTORY,
        concern: Directory, command: "muster directory list", runbook: "directory_unreachable",
    }
    /// The replica cannot connect to a receiver, so an alert is up to 2 minutes late. The replica tests the
    /// connection with `OPTIONS /` without credentials, or by connecting to the mail server.
    ReceiverUnreachable = "receiver_unreachable" {
        scope: Replica, alarm: WarningUnlessAll, readiness: Ready, impairment: FAILS_TASK,
        title: "The receiver NAME cannot be reached from REPLICA",
        remedy: "Check the replica's firewall, proxy and DNS, and that it trusts the receiver's CA.",
        concern: Receiver, command: "muster receiver list", runbook: "MusterNotificationsFailing",
    }
    /// A receiver refuses all messages of this replica. An alert is up to 2 minutes late, while each voter
    /// tries once.
    DeliveriesFailing = "deliveries_failing" {
        scope: Replica, alarm: Notice, readiness: Ready, impairment: FAILS_TASK,
        title: "Deliveries to the receiver NAME fail from REPLICA",
        remedy: "Run muster receiver list to see the error.",
        concern: Receiver, command: "muster receiver list", runbook: "MusterNotificationsFailing",
    }
    /// As the leader, the replica could not write a backup, or the share of its backup directory is no longer
    /// mounted. The next leader writes the backups.
    BackupsUnwritable = "backups_unwritable" {
        scope: Replica, alarm: WarningUnlessAll, readiness: Ready, impairment: FAILS_TASK,
        title: "Backups cannot be written on REPLICA",
        remedy: CHECK_DESTINATION,
        concern: Backups, command: "muster backup list", runbook: "MusterBackupFailing",
    }
    /// Other voters have a schedule for backups, but this replica has none.
    BackupsUnscheduled = "backups_unscheduled" {
        scope: Replica, alarm: Notice, readiness: Ready, impairment: MINOR,
        title: "No backups are scheduled on REPLICA",
        remedy: SAME_SETTINGS,
        concern: Backups, command: "muster replica describe", runbook: "backups_unscheduled",
    }
    /// A changed file with variables has a mistake, or the group has rejected a variable. The change does not
    /// apply.
    ConfigurationPending = "configuration_pending" {
        scope: Replica, alarm: Warning, readiness: Ready, impairment: NONE,
        title: "A configuration change could not be applied on REPLICA",
        remedy: CORRECT_VARIABLE,
        concern: Replica, command: "muster replica describe", runbook: "configuration_pending",
    }
    /// A shared setting still differs from that of most voters, 15 minutes after the last change on any voter.
    /// Answers can depend on the replica. The shared settings are `data-key-file`, `license-public-key`,
    /// `no-default-license-key`, `compat-version`, `heartbeat-grace`, `sso-lifetime`, `session-duration`,
    /// `allow-mock-connectors`, `deployment-id`, `audit-records`, `audit-age` and all that start with `backup-`.
    /// Key files are compared by their content.
    SettingsDiffer = "settings_differ" {
        scope: Replica, alarm: Warning, readiness: Ready, impairment: MINOR,
        title: "Settings differ on REPLICA",
        remedy: SAME_SETTINGS,
        concern: Replica, command: "muster replica describe", runbook: "settings_differ",
    }
    /// A variable of this replica, such as `AUTH_CLUSTER_RBAC`, has no effect, because most voters have another
    /// value or none. That is usual during a rollout.
    VariablesDiffer = "variables_differ" {
        scope: Replica, alarm: Notice, readiness: Ready, impairment: NONE,
        title: "Variables without effect on REPLICA",
        remedy: "Give all replicas the same variables. In Helm, upgrade all releases with the same values.",
        concern: Replica, command: "muster replica describe", runbook: "variables_differ",
    }
    /// A shared setting differs from that of most voters, as is usual during a rollout. After 15 minutes, this
    /// becomes `settings_differ`.
    SettingsChanging = "settings_changing" {
        scope: Replica, alarm: Notice, readiness: Ready, impairment: MINOR,
        title: "Settings are being changed on REPLICA",
        remedy: SAME_SETTINGS,
        concern: Replica, command: "muster replica describe", runbook: "settings_changing",
    }
    /// The certificate for connections between replicas has expired. The incident `MusterCertificateExpired`
    /// reports that.
    PeerCertificateExpired = "peer_certificate_expired" {
        scope: Summarized, alarm: Status, readiness: Ready, impairment: MINOR,
        title: "The peer certificate has expired on REPLICA",
        remedy: RENEW,
        concern: Replica, command: "muster replica describe", runbook: "Certificate renewal",
    }
    /// The files of a certificate are unusable. The replica keeps the previous certificate, but its next start
    /// would fail.
    CertificateReloadFailed = "certificate_reload_failed" {
        scope: Replica, alarm: Warning, readiness: Ready, impairment: NONE,
        title: "A new certificate is unusable on REPLICA",
        remedy: "Install the certificate together with its key, before the next restart.",
        concern: Replica, command: "muster replica describe", runbook: "Certificate renewal",
    }
    /// The replica cannot write its audit file. The incident `MusterAuditLag` reports that.
    AuditFileFailing = "audit_file_failing" {
        scope: Replica, alarm: Status, readiness: Ready, impairment: MINOR,
        title: "The audit file cannot be written on REPLICA",
        remedy: "Read the log of the replica, and check the disk of its audit file.",
        concern: Replica, command: "muster replica describe", runbook: "MusterAuditLag",
    }
    /// The clock of the machine is more than a second off.
    ClockSkew = "clock_off" {
        scope: Replica, alarm: LateWarning, readiness: Ready, impairment: MINOR,
        title: "The clock on REPLICA disagrees with other voters",
        remedy: "Compare the clocks of all voters with a time server, and correct those that are wrong.",
        concern: Replica, command: "muster replica describe", runbook: "Clock errors",
    }
    /// A task has panicked in the last 10 minutes, and the requests that were in progress have failed.
    TaskRestarted = "task_restarted" {
        scope: Replica, alarm: Warning, readiness: Ready, impairment: MINOR,
        title: "A task has crashed on REPLICA",
        remedy: "Report the panic in the replica's log as a bug.",
        concern: Replica, command: "muster replica describe", runbook: "task_restarted",
    }
    /// `ACTIVATE_AUTH` is set, but auth is off.
    AuthOff = "auth_off" {
        scope: Group, alarm: Status, readiness: Ready, impairment: NONE,
        title: "Auth is off, although the configuration enables it",
        remedy: "Activate the license and auth.",
        concern: License, command: "muster replica describe", runbook: "auth_off",
    }
    /// Muster lacks its own registration, and serves only administrators. The incident `MusterUnregistered`
    /// reports that.
    Unregistered = "unregistered" {
        scope: Group, alarm: Status, readiness: Ready, impairment: NONE,
        title: "Muster refuses all users except administrators",
        remedy: "Activate the license again with muster license activate.",
        concern: License, command: "muster license activate", runbook: "MusterUnregistered",
    }
    /// Clusters that are not registered keep sending heartbeats, or send them to a group without any
    /// clusters. They keep their license until it expires.
    UnknownClusters = "unknown_clusters" {
        scope: External, alarm: GroupWarning, readiness: Ready, impairment: NONE,
        title: "Clusters that Muster does not know send heartbeats",
        remedy: "Run muster restore status, which lists them with their repair. If Muster has lost its data, restore a backup.",
        concern: License, command: "muster restore status", runbook: "MusterClusterRejected",
    }
    /// The agents of some clusters keep locks or policies that Muster lacks. Muster's volumes may have been
    /// reverted, or a restore has lost them. They stay in force in those clusters, and nowhere else.
    ClustersAhead = "clusters_ahead" {
        scope: External, alarm: GroupWarning, readiness: Ready, impairment: NONE,
        title: "Clusters keep locks or policies that Muster lacks",
        remedy: "Run muster restore status, which names them with the commands that adopt or drop them.",
        concern: License, command: "muster restore status", runbook: "Clusters know more than Muster",
    }
    /// Somebody has the email address of another person, and is denied while that address has roles. The problem
    /// is reported until the address is released, for at most a week after the last attempt.
    AddressHasRoles = "address_has_roles" {
        scope: External, alarm: GroupEvent, readiness: Ready, impairment: NONE,
        title: "The next owner of an address cannot sign in",
        remedy: "Run muster doctor, which names the address. For a newcomer, run muster user release ADDRESS. For somebody who has returned, add --force.",
        concern: Checklist, command: "muster doctor", runbook: "address_has_roles",
    }
    /// The last scheduled backup has failed. The incident `MusterBackupFailing` reports that.
    BackupsFailing = "backups_failing" {
        scope: Group, alarm: Status, readiness: Ready, impairment: NONE,
        title: "The scheduled backup was not written",
        remedy: CHECK_DESTINATION,
        concern: Backups, command: "muster backup list", runbook: "MusterBackupFailing",
    }
    /// The replica sees no recent backup, because the backup is overdue or deleted, or is on the disk of
    /// another host. A restore would lose more changes.
    BackupsMissing = "backups_missing" {
        scope: Replica, alarm: Warning, readiness: Ready, impairment: NONE,
        title: "No recent backup was found by REPLICA",
        remedy: CHECK_DESTINATION,
        concern: Backups, command: "muster backup list", runbook: "MusterBackupMissing",
    }
    /// The leader finds the newest backup empty, cut off or altered.
    BackupsDamaged = "backups_damaged" {
        scope: Replica, alarm: Warning, readiness: Ready, impairment: NONE,
        title: "A damaged backup was found by REPLICA",
        remedy: "Check the storage, and run muster backup create.",
        concern: Backups, command: "muster backup list", runbook: "backups_damaged",
    }
    /// The setting `notify-root-token` is on, and the root token was used or replaced in the last 15 minutes.
    RootTokenUsed = "root_token_used" {
        scope: Replica, alarm: GroupEvent, readiness: Ready, impairment: NONE,
        title: "The root token was used or replaced",
        remedy: "Check in the audit log who did that, and from where. If nobody can explain it, replace the token.",
        concern: Replica, command: "muster audit list --principal pach:root", runbook: "Emergency access",
    }
    /// The replica is a copy for practicing a restore, and refuses heartbeats and agents.
    Drill = "drill" {
        scope: Replica, alarm: Notice, readiness: Ready, impairment: NONE,
        title: "This group is a restored copy for a recovery drill",
        remedy: "Stop it when the drill is over.",
        concern: Replica, command: "muster replica describe", runbook: "drill",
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
