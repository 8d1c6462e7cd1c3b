//! What each family of events says, beyond the fields that all events have.

use muster_log::{ConditionKind, FleetEvent, FleetEventKind as Kind};

use super::{Certificate, Outage, OutageStage};
use crate::fleet::health::status::Status;

#[derive(Clone, Debug, PartialEq)]
pub enum Details {
    /// The kind and the subject say everything, as for `ClusterRegistered`.
    Plain(Kind),
    /// Stands for the events of several clusters, which are not recorded one by one.
    Counted {
        kind: Kind,
        clusters: u64,
    },
    Outage(Outage),
    Recovered {
        from: OutageStage,
        to: Status,
    },
    VersionChanged {
        from: String,
        to: String,
    },
    AuthChanged {
        is_on: bool,
    },
    /// `change` describes what a principal has changed about the cluster.
    Updated {
        change: Option<String>,
    },
    Unprotected {
        condition: ConditionKind,
        reason: Option<String>,
    },
    ProbeWarning {
        warning: Option<String>,
    },
    /// `target` is a selector or a list of IDs. Without one, the silence covers all clusters.
    SilenceStarted {
        target: Option<String>,
        reason: Option<String>,
    },
    SilenceEnded {
        target: Option<String>,
    },
    /// The start or the end of the disruption of a region or the fleet.
    Disruption {
        kind: Kind,
        troubled: u64,
        /// The number of all its clusters, which feature level 2 does not record.
        total: Option<u64>,
        /// What most clusters report. `None` if they are silent.
        problem: Option<String>,
    },
    /// Muster could not receive heartbeats. An operator can also declare that afterwards.
    Unavailable {
        is_declared: bool,
    },
    /// With no days left, the license has expired. Feature level 2 does not record its `end`.
    LicenseEnding {
        days_left: u64,
        end: Option<String>,
    },
    /// Feature levels before 12 do not record the number of `clusters`.
    QuotaNear {
        clusters: Option<u64>,
        limit: u64,
    },
    /// The `witness` is the cluster or replica that has revealed a restore of Muster's volumes.
    Quarantined {
        witness: Option<String>,
    },
    /// A replica has joined, left, or changed whether it votes or responds.
    Member {
        kind: Kind,
        replica_id: String,
    },
    BackupSucceeded {
        name: String,
    },
    BackupFailed {
        cause: Option<String>,
    },
    /// Replicas of older releases do not report the `date`.
    CertificateExpiry {
        certificate: Certificate,
        has_expired: bool,
        date: Option<String>,
    },
    ReceiverFailing {
        error: Option<String>,
    },
    /// `label` names the kind of the problem, and `text` describes it with its remedy.
    ReplicaProblem {
        label: String,
        text: String,
    },
    ConnectorFailing {
        label: String,
        text: String,
    },
    /// A `reporter` that is cut off cannot tell whether the other voters are down.
    QuorumLost {
        reporter: String,
        is_cut_off: bool,
    },
    Acknowledged {
        problem: Kind,
        note: Option<String>,
    },
    /// The end of an incident for which there is no other kind of event.
    Resolved {
        problem: Kind,
        closure: Option<Closure>,
        reason: String,
    },
    /// A record that fits no other variant. It is stored again as it was loaded.
    Other(Box<FleetEvent>),
}

/// Why an incident ends although its problem may persist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closure {
    Replaced,
    Downgraded,
    Deleted,
    Maintenance,
    Muted,
}

impl Closure {
    pub(super) const ALL: [Self; 5] =
        [Self::Replaced, Self::Downgraded, Self::Deleted, Self::Maintenance, Self::Muted];

    pub fn name(self) -> &'static str {
        match self {
            Closure::Replaced => "replaced",
            Closure::Downgraded => "downgraded",
            Closure::Deleted => "deleted",
            Closure::Maintenance => "maintenance",
            Closure::Muted => "muted",
        }
    }
}

impl Default for Details {
    fn default() -> Details {
        Details::Plain(Kind::Unspecified)
    }
}

impl From<Kind> for Details {
    fn from(kind: Kind) -> Details {
        Details::Plain(kind)
    }
}

impl Details {
    /// The type by which users and receivers know the event.
    pub fn kind(&self) -> Kind {
        match self {
            Details::Plain(kind)
            | Details::Counted { kind, .. }
            | Details::Disruption { kind, .. }
            | Details::Member { kind, .. } => *kind,
            Details::Outage(outage) => outage.stage.kind(),
            Details::Recovered { .. } => Kind::ClusterRecovered,
            Details::VersionChanged { .. } => Kind::ClusterVersionChanged,
            Details::AuthChanged { .. } => Kind::ClusterAuthChanged,
            Details::Updated { .. } => Kind::ClusterUpdated,
            Details::Unprotected { .. } => Kind::ClusterUnprotected,
            Details::ProbeWarning { .. } => Kind::ClusterProbeWarning,
            Details::SilenceStarted { .. } => Kind::MaintenanceStarted,
            Details::SilenceEnded { .. } => Kind::MaintenanceEnded,
            Details::Unavailable { .. } => Kind::ServerUnavailable,
            Details::LicenseEnding { days_left: 0, .. } => Kind::LicenseExpired,
            Details::LicenseEnding { .. } => Kind::LicenseExpiring,
            Details::QuotaNear { .. } => Kind::QuotaNear,
            Details::Quarantined { .. } => Kind::RestoreQuarantined,
            Details::BackupSucceeded { .. } => Kind::BackupSucceeded,
            Details::BackupFailed { .. } => Kind::BackupFailed,
            Details::CertificateExpiry { has_expired: true, .. } => Kind::CertificateExpired,
            Details::CertificateExpiry { .. } => Kind::CertificateExpiring,
            Details::ReceiverFailing { .. } => Kind::ReceiverFailing,
            Details::ReplicaProblem { .. } => Kind::ReplicaProblem,
            Details::ConnectorFailing { .. } => Kind::ConnectorFailing,
            Details::QuorumLost { .. } => Kind::QuorumLost,
            Details::Acknowledged { .. } => Kind::IncidentAcknowledged,
            Details::Resolved { .. } => Kind::IncidentResolved,
            Details::Other(record) => record.kind(),
        }
    }

    pub fn outage(&self) -> Option<&Outage> {
        if let Details::Outage(outage) = self { Some(outage) } else { None }
    }

    /// The failure that a cluster, or most clusters of a disruption, have reported.
    pub fn reported_problem(&self) -> Option<&str> {
        match self {
            Details::Outage(Outage { problem, .. }) | Details::Disruption { problem, .. } => {
                problem.as_deref()
            }
            _ => None,
        }
    }

    /// When the license or the certificate expires.
    pub fn expiry_date(&self) -> Option<&str> {
        match self {
            Details::LicenseEnding { end: date, .. } | Details::CertificateExpiry { date, .. } => {
                date.as_deref()
            }
            _ => None,
        }
    }

    /// The note of an acknowledgement.
    pub fn note(&self) -> Option<&str> {
        if let Details::Acknowledged { note, .. } = self { note.as_deref() } else { None }
    }

    /// The label of the problem of a replica or a connector.
    pub fn problem_label(&self) -> Option<&str> {
        match self {
            Details::ReplicaProblem { label, .. } | Details::ConnectorFailing { label, .. } => {
                Some(label)
            }
            _ => None,
        }
    }
}
