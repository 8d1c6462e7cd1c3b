//! What people read about each kind of problem.

use super::ProblemKind as Kind;

/// The thing that an operator must look at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concern {
    Replica,
    Connector,
    Directory,
    Receiver,
    Backups,
    License,
    PublicAddress,
}

#[derive(Clone, Copy, Debug)]
pub struct Wording {
    pub concern: Concern,
    /// `REPLICA` stands for a replica or for all, and `NAME` for the connector or receiver.
    title: &'static str,
    pub remedy: &'static str,
}

impl Wording {
    /// What is wrong with what. Without a `replica`, the problem concerns the whole group.
    pub(super) fn title(&self, replica: Option<&str>, name: &str) -> String {
        let place = replica.map_or_else(|| "all replicas".to_owned(), |it| format!("replica {it}"));
        // A name may contain either word, so each part is filled in separately.
        let parts = self.title.split("NAME").map(|part| part.replace("REPLICA", &place));
        parts.collect::<Vec<_>>().join(name)
    }
}

const FREE_SPACE: &str = "Free some space on the disk of the data directory, or enlarge it.";
const CHECK_DISK: &str = "Check the load of the disk, or move the data directory to a faster one.";
const CHECK_PEER_PORT: &str = "Check the peer port between the replicas, in both directions.";
const CHECK_LOG: &str =
    "Check the replica's disk, and that large packets pass between the replicas.";
const RIGHT_KEY: &str =
    "Give the replica the data key with which the group has stored its secrets.";
const CORRECT_VARIABLE: &str = "Correct the variable or the file that the replica's log names.";
const SAME_SETTINGS: &str = "Give all voters the same settings.";
const RENEW: &str = "Renew the certificate, for example with muster tls renew.";
const STOP_COPY: &str = "Stop the copy, and follow the runbook \"Restored volumes\".";
const CHECK_DIRECTORY: &str =
    "Read the cause in muster directory describe, and repair the directory or the route to it.";
const CHECK_DESTINATION: &str =
    "Check that every replica reaches the same destination, and that a share is mounted.";
const WAIT: &str = "Wait until that has ended.";

impl Kind {
    #[rustfmt::skip]
    pub fn wording(self) -> Wording {
        use Concern::{Backups, Connector, Directory, License, PublicAddress, Receiver, Replica};
        let (concern, title, remedy) = match self {
            Kind::Draining => (Replica, "A shutdown is in progress on REPLICA", WAIT),
            Kind::StateDiffers => (Replica, "The state of REPLICA differs from that of the majority", "Replace the replica, and report this as a bug."),
            Kind::Starting => (Replica, "A start is in progress on REPLICA", WAIT),
            Kind::Superseded => (Replica, "A copy has taken the place of REPLICA", "Stop the copy, and restart the replica."),
            Kind::ApiBlocked => (Replica, "The API is blocked on REPLICA", "Check the load of the processor, or restart the replica."),
            Kind::NoLeader => (Replica, "No leader is heard on REPLICA", CHECK_PEER_PORT),
            Kind::Unheard => (Replica, "The leader receives nothing from REPLICA", CHECK_PEER_PORT),
            Kind::Lagging => (Replica, "The log is far behind on REPLICA", CHECK_LOG),
            Kind::AuthPending => (Replica, "The new group cannot activate auth", "Provide the root token and a valid license."),
            Kind::LogStuck => (Replica, "The log makes no progress on REPLICA", CHECK_LOG),
            Kind::LicenseUndecryptable => (Replica, "The data key is wrong on REPLICA", RIGHT_KEY),
            Kind::CertificateExpired => (Replica, "A certificate for clients has expired on REPLICA", RENEW),
            Kind::DiskStalled => (Replica, "The disk hangs on REPLICA", CHECK_DISK),
            Kind::ConfigurationRefused => (Replica, "The configuration has a mistake on REPLICA", CORRECT_VARIABLE),
            Kind::StatesDisagree => (Replica, "The replicas have different states", "Start the missing voters. If no state gets a majority, restore a backup."),
            Kind::TimeBehind => (Replica, "The time of the group is far behind the clocks", "If the clocks are right, run muster replica configure --accept-clock."),
            Kind::SecretsUndecryptable => (Replica, "Some secrets cannot be decrypted on REPLICA", "Give the replica their key as a previous data key, or set them again."),
            Kind::PreviousKeyUsed => (Replica, "Secrets still use a previous data key", "Run muster data-key reencrypt."),
            Kind::DiskFull => (Replica, "The disk is full on REPLICA", FREE_SPACE),
            Kind::DiskLow => (Replica, "The disk is almost full on REPLICA", FREE_SPACE),
            Kind::DiskFilling => (Replica, "Disk space is running out on REPLICA", FREE_SPACE),
            Kind::DiskSlow => (Replica, "The disk is slow on REPLICA", CHECK_DISK),
            Kind::ConnectorFailing => (Connector, "Signing in through NAME fails on REPLICA", "Read the error in muster idp list-connector, and check the route from the replica to the identity provider."),
            Kind::ConnectorCheckUnreliable => (Connector, "The check of a connector fails, but its logins work", "Nothing needs to be done."),
            Kind::PublicAddressFailing => (PublicAddress, "Muster does not answer at its public address", "Check the proxy or load balancer, and the name in the DNS."),
            Kind::PublicCertificateInvalid => (PublicAddress, "Clients refuse the certificate of the public address", "Install the right certificate with its whole chain where TLS ends."),
            Kind::CopyRunning => (Replica, "A copy of a replica is running", STOP_COPY),
            Kind::OldData => (Replica, "A replica was started with old data", STOP_COPY),
            Kind::RemovalsHeld => (Directory, "A mass removal in the directory NAME waits for approval", "Check the removals in muster directory describe. Approve them, or repair the directory."),
            Kind::DirectoryFailing => (Directory, "Leavers of the directory NAME keep their access", CHECK_DIRECTORY),
            Kind::ScimRefused => (Directory, "SCIM requests for the directory NAME are refused", "Give the provider the connector's scimToken, and test the connection there. Then let it repeat the changes that have failed."),
            Kind::AccountStateUnreadable => (Directory, "Disabled users of the directory NAME keep their access", "Let the search account read the attribute userAccountControl of all users."),
            Kind::AccountsDisplaced => (Directory, "Some users of the directory NAME are no longer followed", "Reduce the groups that logins give. Lock leavers by hand until the tokens of the displaced users have expired."),
            Kind::DirectoryUnreachable => (Directory, "The directory NAME cannot be reached from REPLICA", CHECK_DIRECTORY),
            Kind::ReceiverUnreachable => (Receiver, "The receiver NAME cannot be reached from REPLICA", "Check the replica's firewall, proxy and DNS, and that it trusts the receiver's CA."),
            Kind::DeliveriesFailing => (Receiver, "The receiver NAME accepts nothing from REPLICA", "Read the error in muster notification list."),
            Kind::BackupsUnwritable => (Backups, "Backups cannot be written on REPLICA", CHECK_DESTINATION),
            Kind::BackupsUnscheduled => (Backups, "No backups are scheduled on REPLICA", SAME_SETTINGS),
            Kind::ConfigurationPending => (Replica, "A change of the configuration does not apply on REPLICA", CORRECT_VARIABLE),
            Kind::SettingsDiffer => (Replica, "Settings differ on REPLICA", SAME_SETTINGS),
            Kind::SettingsChanging => (Replica, "Settings are being changed on REPLICA", SAME_SETTINGS),
            Kind::PeerCertificateExpired => (Replica, "The peer certificate has expired on REPLICA", RENEW),
            Kind::CertificateReloadFailed => (Replica, "A new certificate is unusable on REPLICA", "Install the certificate together with its key, before the next restart."),
            Kind::AuditFileFailing => (Replica, "The audit file cannot be written on REPLICA", "Read the log of the replica, and check the disk of its audit file."),
            Kind::ClockSkew => (Replica, "The clock on REPLICA disagrees with other voters", "Compare the clocks of all voters with a time server, and correct those that are wrong."),
            Kind::TaskRestarted => (Replica, "A task has crashed on REPLICA", "Report the panic in the replica's log as a bug."),
            Kind::AuthOff => (License, "Auth is off, although the settings ask for it", "Activate the license and auth."),
            Kind::Unregistered => (License, "Muster refuses all users except administrators", "Activate the license again with muster license activate."),
            Kind::BackupsFailing => (Backups, "The scheduled backup was not written", CHECK_DESTINATION),
            Kind::BackupsMissing => (Backups, "No recent backup is seen on REPLICA", CHECK_DESTINATION),
            Kind::Drill => (Replica, "This group is a drill", "Stop it when the drill is over."),
        };
        Wording { concern, title, remedy }
    }
}
