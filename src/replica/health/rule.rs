//! The columns of the table in `kinds.rs`.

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

/// How the operator learns of the problem. Critical means that users are affected, or will be unless
/// somebody acts now.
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
    /// A warning at once about something that has happened. The group counts as healthy.
    GroupEvent,
    /// As `GroupCritical`, but only after the usual time, because a restart elsewhere can cause it.
    GroupOutage,
    /// As `GroupOutage`, but a warning.
    GroupRisk,
}

/// Whose problem it is, which decides how the health of the group lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// It is listed with the names of the replicas that have it.
    Replica,
    /// The health of the group derives a more detailed finding from the statuses of all replicas.
    Summarized,
    /// It is listed once, as the leader reports it.
    Group,
    /// As `Group`, but another system has failed. Scripts that wait for healthy replicas continue.
    External,
    /// As `External`, but each replica has its own route to that system.
    ExternalFromReplica,
}

pub(super) struct Rule {
    pub(super) label: &'static str,
    pub(super) scope: Scope,
    pub(super) alarm: Alarm,
    pub(super) readiness: Readiness,
    pub(super) impairment: Impairment,
    pub(super) wording: Wording,
}

/// The thing that an operator must look at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concern {
    Replica,
    Connector,
    Directory,
    Receiver,
    Backups,
    License,
    /// Has no page of its own. `muster doctor` and the checklist of the console show it.
    Checklist,
}

#[derive(Clone, Copy, Debug)]
pub struct Wording {
    pub concern: Concern,
    /// `REPLICA` stands for a replica or for all, and `NAME` for the connector or receiver.
    pub(super) title: &'static str,
    pub remedy: &'static str,
    /// Shows more, or solves the problem.
    pub command: &'static str,
    /// A heading in the runbooks.
    pub runbook: &'static str,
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
