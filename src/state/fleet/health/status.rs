//! The health states of a cluster.

use muster_log::HealthStatus;

/// The state of a cluster. Rules compare states by how many heartbeats are missing, so `Pending` is the least.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// Registered, and never sent a heartbeat.
    #[default]
    Pending,
    /// No heartbeat is missing.
    Healthy,
    /// Sends heartbeats again after it was MISSING or LOST.
    Recovering,
    /// One heartbeat is missing.
    Late,
    /// Two heartbeats are missing.
    Missing,
    /// Three or more heartbeats are missing.
    Lost,
}

impl Status {
    /// The order in which people read the states: those that need attention first. Unlike in
    /// comparisons, `Pending` is worse than `Healthy` here.
    pub const ALL: [Status; 6] = [
        Status::Lost,
        Status::Missing,
        Status::Late,
        Status::Recovering,
        Status::Pending,
        Status::Healthy,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Status::Pending => "PENDING",
            Status::Healthy => "HEALTHY",
            Status::Recovering => "RECOVERING",
            Status::Late => "LATE",
            Status::Missing => "MISSING",
            Status::Lost => "LOST",
        }
    }

    /// Position in [`Status::ALL`].
    pub fn rank(self) -> usize {
        match self {
            Status::Lost => 0,
            Status::Missing => 1,
            Status::Late => 2,
            Status::Recovering => 3,
            Status::Pending => 4,
            Status::Healthy => 5,
        }
    }

    pub(crate) fn to_proto(self) -> HealthStatus {
        match self {
            Status::Pending => HealthStatus::Pending,
            Status::Healthy => HealthStatus::Healthy,
            Status::Recovering => HealthStatus::Recovering,
            Status::Late => HealthStatus::Late,
            Status::Missing => HealthStatus::Missing,
            Status::Lost => HealthStatus::Lost,
        }
    }

    pub(crate) fn from_proto(status: HealthStatus) -> Option<Status> {
        match status {
            HealthStatus::Unspecified => None,
            HealthStatus::Pending => Some(Status::Pending),
            HealthStatus::Healthy => Some(Status::Healthy),
            HealthStatus::Recovering => Some(Status::Recovering),
            HealthStatus::Late => Some(Status::Late),
            HealthStatus::Missing => Some(Status::Missing),
            HealthStatus::Lost => Some(Status::Lost),
        }
    }
}
