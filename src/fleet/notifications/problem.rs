//! The name of each problem, and what an operator should do about it.

use muster_proto::muster::log::v1::{FleetEventKind as Kind, Incident};

use crate::state::incidents::IncidentExt as _;

#[derive(Clone, Copy, Debug)]
pub struct Problem {
    /// The name of its alert, and of its section in the runbooks.
    pub alert: &'static str,
    /// For lists, such as `lost`.
    pub title: &'static str,
    /// A sentence without text of users.
    pub advice: &'static str,
}

const CHECK_CLUSTER: &str = "Check that pachd runs in the cluster and that it reaches Muster.";
const RENEW_LICENSE: &str = "Activate a new license with muster license activate.";
const CHECK_NETWORK: &str =
    "Check the network between these clusters and Muster, and its load balancer.";

#[rustfmt::skip]
const PROBLEMS: [(Kind, &str, &str, &str); 19] = [
    (Kind::ClusterMissing, "MusterClusterMissing", "missing", CHECK_CLUSTER),
    (Kind::ClusterLost, "MusterClusterLost", "lost", CHECK_CLUSTER),
    (Kind::ClusterSilent, "MusterClusterSilent", "never heard", "Finish the installation of the cluster, or delete its registration."),
    (Kind::ClusterUnobserved, "MusterClusterUnobserved", "unobserved", "Check the cluster by other means, and repair the replicas that it uses."),
    (Kind::ClusterFlappingStarted, "MusterClusterFlapping", "flapping", "Check the network of the cluster, and whether its expected interval is correct."),
    (Kind::ClusterRestarting, "MusterClusterRestarting", "restarting", "Read the log of pachd. If it is not restarted, set the interval with muster fleet set."),
    (Kind::ClusterSecretRejected, "MusterClusterRejected", "wrong secret", "Register the cluster again, or find the other sender that uses its ID."),
    (Kind::RegionDisrupted, "MusterRegionDisrupted", "region disrupted", CHECK_NETWORK),
    (Kind::FleetDisrupted, "MusterFleetDisrupted", "fleet disrupted", CHECK_NETWORK),
    (Kind::RegionDisconnected, "MusterRegionDisconnected", "region disconnected", "Check the replicas of the region, and the network between the regions."),
    (Kind::MemberUnreachable, "MusterReplicaUnreachable", "replica unreachable", "Start the replica, or replace it, before another one fails."),
    (Kind::LicenseExpiring, "MusterLicenseExpiring", "license expiring", RENEW_LICENSE),
    (Kind::LicenseExpired, "MusterLicenseExpired", "license expired", RENEW_LICENSE),
    (Kind::QuotaNear, "MusterQuotaNear", "quota near", "Delete unused registrations, or activate a license for more clusters."),
    (Kind::CertificateExpiring, "MusterCertificateExpiring", "certificate expiring", "Replace the certificate file. The replica reloads it."),
    (Kind::BackupFailed, "MusterBackupFailing", "backup failing", "Read the log of the leader, and check the destination of the backups."),
    (Kind::AuditSinkFailed, "MusterAuditLag", "audit file failing", "Read the log of the replica, and check the disk of its audit file."),
    (Kind::RestoreQuarantined, "MusterRestoreQuarantine", "restore not confirmed", "Check muster restore status, then run muster restore confirm."),
    (Kind::ReceiverFailing, "MusterNotificationsFailing", "receiver failing", "Read the error in muster notification list, correct it, and run muster notification retry."),
];

impl Problem {
    /// The problem of an opening or escalation of this kind.
    pub fn of(kind: Kind) -> Problem {
        let known = PROBLEMS.into_iter().find(|it| it.0 == kind);
        let (_, alert, title, advice) = known.unwrap_or((kind, "MusterIncident", "problem", ""));
        Problem { alert, title, advice }
    }

    pub fn all() -> impl Iterator<Item = Problem> {
        PROBLEMS.into_iter().map(|it| Problem::of(it.0))
    }

    /// What to do about an incident, with the command that shows more.
    pub fn next_step(incident: &Incident) -> String {
        let advice = Problem::of(incident.problem().kind()).advice;
        match incident.id {
            0 => advice.to_owned(),
            id => format!("{advice} Details: muster incident describe {id}"),
        }
    }
}
