//! How the types of this crate appear in the command line's JSON, whose values are released.

use std::time::Duration;

use muster_proto::v1::{ClusterManagement, ClusterState, IntervalSource, Liveness};
use muster_system::saturating_cast;
use prost_types::Timestamp;
use serde::{Serialize, Serializer};

use crate::fleet::{liveness_name, rfc3339, source_name, state_name};
use crate::management::drift_name;

/// A value that has another form in JSON. Use it with `#[serde(with = "json")]`.
pub(crate) trait Released {
    fn released(&self) -> impl Serialize;
}

pub(crate) fn serialize<S: Serializer>(value: &impl Released, to: S) -> Result<S::Ok, S::Error> {
    value.released().serialize(to)
}

/// A missing text is empty, and not `null`.
impl Released for Option<String> {
    fn released(&self) -> impl Serialize {
        self.as_deref().unwrap_or_default()
    }
}

impl Released for Option<Timestamp> {
    fn released(&self) -> impl Serialize {
        self.map(|time| rfc3339(Some(time)))
    }
}

/// In milliseconds.
impl Released for Option<Duration> {
    fn released(&self) -> impl Serialize {
        self.map(|duration| saturating_cast::<u64>(duration.as_millis()))
    }
}

impl Released for ClusterState {
    fn released(&self) -> impl Serialize {
        (*self != ClusterState::Unspecified).then(|| state_name(*self))
    }
}

impl Released for Liveness {
    fn released(&self) -> impl Serialize {
        liveness_name(*self)
    }
}

impl Released for IntervalSource {
    fn released(&self) -> impl Serialize {
        source_name(*self)
    }
}

impl Released for Option<ClusterManagement> {
    fn released(&self) -> impl Serialize {
        let management = self.as_ref()?;
        let conditions = management.conditions.iter().map(|condition| {
            serde_json::json!({
                "name": condition.name,
                "status": condition.status,
                "detail": condition.detail,
                "remedy": condition.remedy,
            })
        });
        let drift = management.drift.iter().map(|drift| {
            serde_json::json!({
                "kind": drift_name(drift),
                "policy": drift.policy,
                "project": drift.project,
                "principal": drift.principal,
                "role": drift.role,
                "detail": drift.detail,
                "since": drift.since.released(),
            })
        });
        Some(serde_json::json!({
            "conditions": conditions.collect::<Vec<_>>(),
            "enrolled_at": management.enrolled_at.released(),
            "clients": management.clients,
            "policies": management.policies,
            "policies_applied": management.policies_applied,
            "locks_applied": management.locks_applied,
            "problem": management.problem,
            "drift": drift.collect::<Vec<_>>(),
            "has_newer_state": management.has_newer_state,
            "rotation_requested_at": management.rotation_requested_at.released(),
            "rotated_at": management.rotated_at.released(),
        }))
    }
}
