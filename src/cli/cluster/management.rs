//! Texts and JSON about the management of one cluster.

use muster_proto::v1::{ClusterCondition, ClusterManagement, FleetCluster, PolicyDrift};
use muster_views::management::{drift_name, failed_conditions, management_fields};
use prost_types::Timestamp;
use serde::Serialize;

use super::json::time_json;
use crate::format::relative_time::ago;
use crate::format::table::{or_dash, table};

pub(super) fn is_rotating(cluster: &FleetCluster) -> bool {
    cluster.management.as_ref().is_some_and(|it| it.rotation_requested_at.is_some())
}

/// For `fleet describe`.
pub(super) fn lines(
    cluster: &FleetCluster,
    now: Option<&Timestamp>,
) -> Vec<(&'static str, String)> {
    let Some(it) = &cluster.management else { return vec![("managed", "no".to_owned())] };
    let fields = management_fields(it, |time| ago(time.as_ref(), now));
    let failures = failed_conditions(it).flat_map(|failed| {
        [("unprotected", or_dash(&failed.detail)), ("remedy", or_dash(&failed.remedy))]
    });
    fields.into_iter().map(|(name, value)| (name, or_dash(&value))).chain(failures).collect()
}

/// None without drift.
pub(super) fn drift_table(cluster: &FleetCluster, now: Option<&Timestamp>) -> Option<String> {
    let drift = &cluster.management.as_ref()?.drift;
    let row = |it: &PolicyDrift| {
        [
            drift_name(it).to_owned(),
            or_dash(&it.policy),
            or_dash(&it.project),
            or_dash(&it.principal),
            or_dash(&it.role),
            ago(it.since.as_ref(), now),
            or_dash(&it.detail),
        ]
    };
    let header = ["DRIFT", "POLICY", "PROJECT", "PRINCIPAL", "ROLE", "SINCE", "DETAIL"];
    (!drift.is_empty()).then(|| table(header, &drift.iter().map(row).collect::<Vec<_>>()))
}

#[derive(Serialize)]
pub(super) struct ManagementJson<'a> {
    conditions: Vec<ConditionJson<'a>>,
    enrolled_at: Option<String>,
    clients: &'a [String],
    policies: &'a [String],
    policies_applied: bool,
    locks_applied: bool,
    problem: &'a str,
    drift: Vec<DriftJson<'a>>,
    has_newer_state: bool,
    rotation_requested_at: Option<String>,
    rotated_at: Option<String>,
}

#[derive(Serialize)]
struct ConditionJson<'a> {
    name: &'a str,
    status: &'a str,
    detail: &'a str,
    remedy: &'a str,
}

#[derive(Serialize)]
struct DriftJson<'a> {
    kind: &'static str,
    policy: &'a str,
    project: &'a str,
    principal: &'a str,
    role: &'a str,
    detail: &'a str,
    since: Option<String>,
}

pub(super) fn management_json(management: &ClusterManagement) -> ManagementJson<'_> {
    let drift = management.drift.iter().map(|it| DriftJson {
        kind: drift_name(it),
        policy: &it.policy,
        project: &it.project,
        principal: &it.principal,
        role: &it.role,
        detail: &it.detail,
        since: time_json(it.since.as_ref()),
    });
    let conditions = management.conditions.iter().map(|condition| {
        let ClusterCondition { name, status, detail, remedy } = condition;
        ConditionJson { name, status, detail, remedy }
    });
    ManagementJson {
        conditions: conditions.collect(),
        enrolled_at: time_json(management.enrolled_at.as_ref()),
        clients: &management.clients,
        policies: &management.policies,
        policies_applied: management.policies_applied,
        locks_applied: management.locks_applied,
        problem: &management.problem,
        drift: drift.collect(),
        has_newer_state: management.has_newer_state,
        rotation_requested_at: time_json(management.rotation_requested_at.as_ref()),
        rotated_at: time_json(management.rotated_at.as_ref()),
    }
}
