//! The details of an event about a cluster that is down, or that sends no heartbeats.

use std::time::Duration;

use muster_log::{DowntimeCause, FleetEventKind as Kind};
use muster_types::component::Component;

use super::Details;
use crate::fleet::health::status::Status;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Outage {
    pub stage: OutageStage,
    /// The state of the cluster before the event.
    pub previous: Option<Status>,
    /// The failure that the agent reports. `None` if the cluster is silent.
    pub problem: Option<String>,
    /// The failure that the agent has reported shortly before it fell silent.
    pub last_problem: Option<String>,
    /// The cluster has also worked in between, and its troubles have added up.
    pub is_intermittent: bool,
    pub cause: DowntimeCause,
    /// The number of missing heartbeats. Feature level 2 does not count them.
    pub missed: u64,
    /// For how long heartbeats are missing. The duration of the event covers the whole outage.
    pub absence: Duration,
    /// The replicas that did not respond at that time. The cluster may know only their addresses.
    pub unreachable_replicas: Vec<String>,
}

/// How far an outage has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OutageStage {
    /// The first heartbeat is overdue.
    NeverHeard,
    #[default]
    Late,
    Missing,
    Lost,
    /// The cluster was not heard for a long time, most of which is excused.
    Unobserved,
    /// An outage is confirmed, although the cluster is neither MISSING nor LOST.
    Down,
}

impl OutageStage {
    pub(super) const ALL: [Self; 6] =
        [Self::NeverHeard, Self::Late, Self::Missing, Self::Lost, Self::Unobserved, Self::Down];

    /// `None` for the states of a cluster that works.
    pub(crate) fn of_status(status: Status) -> Option<OutageStage> {
        match status {
            Status::Pending => Some(OutageStage::NeverHeard),
            Status::Healthy | Status::Recovering => None,
            Status::Late => Some(OutageStage::Late),
            Status::Missing => Some(OutageStage::Missing),
            Status::Lost => Some(OutageStage::Lost),
        }
    }

    pub(crate) fn of_kind(kind: Kind) -> Option<OutageStage> {
        OutageStage::ALL.into_iter().find(|stage| stage.kind() == kind)
    }

    pub fn kind(self) -> Kind {
        match self {
            OutageStage::NeverHeard => Kind::ClusterSilent,
            OutageStage::Late => Kind::ClusterLate,
            OutageStage::Missing => Kind::ClusterMissing,
            OutageStage::Lost => Kind::ClusterLost,
            OutageStage::Unobserved => Kind::ClusterUnobserved,
            OutageStage::Down => Kind::ClusterDown,
        }
    }

    /// The name in fields for programs.
    pub fn name(self) -> &'static str {
        match self {
            OutageStage::NeverHeard => "PENDING",
            OutageStage::Late => "LATE",
            OutageStage::Missing => "MISSING",
            OutageStage::Lost => "LOST",
            OutageStage::Unobserved => "UNOBSERVED",
            OutageStage::Down => "DOWN",
        }
    }
}

impl Outage {
    pub fn at(stage: OutageStage) -> Outage {
        Outage { stage, ..Outage::default() }
    }

    /// Whether the cluster is known not to work. Otherwise, it is unknown.
    pub fn is_down(&self) -> bool {
        self.stage == OutageStage::Down || self.problem.is_some()
    }

    /// The time since the last heartbeat. Before feature level 10, that is the `duration` of the event.
    pub fn absence_or(&self, duration: Duration) -> Duration {
        if self.absence.is_zero() { duration } else { self.absence }
    }

    /// Whether the cluster is MISSING or LOST without having reported a failure.
    pub fn is_absence(&self) -> bool {
        matches!(self.stage, OutageStage::Missing | OutageStage::Lost) && self.problem.is_none()
    }

    /// The component that an outage blames, once it is bad enough for an incident.
    pub fn failed_component(&self) -> Option<Component> {
        if !matches!(self.stage, OutageStage::Down | OutageStage::Missing | OutageStage::Lost) {
            return None;
        }
        Component::of_problem(self.problem.as_deref()?)
    }
}

impl From<Outage> for Details {
    fn from(outage: Outage) -> Details {
        Details::Outage(outage)
    }
}
