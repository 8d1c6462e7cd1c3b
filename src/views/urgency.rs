//! The order of lists for people, the same in the command line and in the console. The least key is the
//! most urgent one.

use muster_proto::v1::{
    ClusterSample, ClusterUrgency, LockStatus, MaintenanceWindow, PolicyStatus, ReceiverStatus,
    Report,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    Failing,
    Pending,
    Normal,
    Past,
}

impl Urgency {
    /// One digit, for keys that are compared as text.
    pub fn rank(self) -> u8 {
        match self {
            Urgency::Failing => 0,
            Urgency::Pending => 1,
            Urgency::Normal => 2,
            Urgency::Past => 3,
        }
    }
}

/// The parts of a list of clusters, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListPart {
    CriticalDown,
    Critical,
    Down,
    Warning,
    /// The absence is not confirmed yet, or is a maintenance.
    Unknown,
    Recovered,
    Other,
    Muted,
}

/// Whether a cluster has an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutagePhase {
    None,
    Down,
    Unknown,
    Recovered,
}

pub fn of_cluster(urgency: ClusterUrgency, outage: OutagePhase) -> ListPart {
    match (urgency, outage) {
        (ClusterUrgency::Muted, _) => ListPart::Muted,
        (_, OutagePhase::Recovered) => ListPart::Recovered,
        (ClusterUrgency::Critical, OutagePhase::Down) => ListPart::CriticalDown,
        (ClusterUrgency::Critical, _) => ListPart::Critical,
        (_, OutagePhase::Down) => ListPart::Down,
        (ClusterUrgency::Warning, _) => ListPart::Warning,
        (_, OutagePhase::Unknown) => ListPart::Unknown,
        (_, OutagePhase::None) => ListPart::Other,
    }
}

pub fn of_policy(status: &PolicyStatus) -> Urgency {
    let has_any = |sample: Option<&ClusterSample>| sample.is_some_and(|sample| sample.total > 0);
    if has_any(status.drifted.as_ref()) {
        Urgency::Failing
    } else if has_any(status.pending.as_ref()) {
        Urgency::Pending
    } else {
        Urgency::Normal
    }
}

pub fn of_lock(status: &LockStatus) -> Urgency {
    if status.lock.as_ref().is_some_and(|lock| lock.unlocked_at.is_some()) {
        Urgency::Past
    } else if status.unreachable > 0 {
        Urgency::Failing
    } else if status.pending > 0 {
        Urgency::Pending
    } else {
        Urgency::Normal
    }
}

pub fn of_receiver(status: &ReceiverStatus) -> Urgency {
    if status.receiver.as_ref().is_some_and(|receiver| receiver.paused) {
        return Urgency::Pending;
    }
    let is_failing = status.disabled
        || !status.failed.is_empty()
        || status.attempts.iter().any(|attempt| !attempt.error.is_empty())
        || status.credentials.iter().any(|name| name == "unreadable");
    if is_failing || !status.warnings.is_empty() { Urgency::Failing } else { Urgency::Normal }
}

pub fn of_replica(report: &Report) -> Urgency {
    match &report.status {
        None => Urgency::Failing,
        Some(status) if status.draining || status.unready || !status.problems.is_empty() => {
            Urgency::Pending
        }
        Some(_) => Urgency::Normal,
    }
}

/// Running windows come first, and then the others by their start.
pub fn of_maintenance(window: &MaintenanceWindow) -> Option<i64> {
    window.waiting.then(|| window.start.map_or(i64::MAX, |start| start.seconds))
}

#[cfg(test)]
mod tests {
    use muster_proto::v1::UserLock;

    use super::*;

    #[test]
    fn locks_that_are_not_in_force_come_first_and_lifted_ones_last() {
        let lifted = UserLock { unlocked_at: Some(<_>::default()), ..UserLock::default() };
        let locks = [
            LockStatus { unreachable: 1, pending: 1, ..LockStatus::default() },
            LockStatus { pending: 1, ..LockStatus::default() },
            LockStatus::default(),
            LockStatus { lock: Some(lifted), unreachable: 1, ..LockStatus::default() },
        ];
        assert!(locks.is_sorted_by(|one, next| of_lock(one) < of_lock(next)));
    }
}
