//! Texts and JSON about the management of one cluster.

use muster_proto::muster::v1::{ClusterManagement, DriftKind, FleetCluster, PolicyDrift};
use prost_types::Timestamp;
use serde_json::{Value, json};

use super::cluster::time_json;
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
    let managed = match it.problem.as_str() {
        _ if !it.managed => "no: it is enrolled, but its agent has not connected".to_owned(),
        "" => "yes".to_owned(),
        problem => format!("yes, but its agent reports: {problem}"),
    };
    let applied = |is_applied| if is_applied { "applied" } else { "not applied yet" };
    let policies = if it.policies.is_empty() { "none".to_owned() } else { it.policies.join(", ") };
    let rotation = match it.rotation_requested_at.as_ref() {
        None => ago(it.rotated_at.as_ref(), now),
        requested => format!("unfinished, requested {}", ago(requested, now)),
    };
    vec![
        ("managed", managed),
        ("linked clients", or_dash(&it.clients.join(", "))),
        ("policies", format!("{policies} ({})", applied(it.policies_applied))),
        ("locks", applied(it.locks_applied).to_owned()),
        ("secrets rotated", rotation),
    ]
}

/// None without drift.
pub(super) fn drift_table(cluster: &FleetCluster, now: Option<&Timestamp>) -> Option<String> {
    let drift = &cluster.management.as_ref()?.drift;
    let row = |it: &PolicyDrift| {
        [
            kind_name(it).to_owned(),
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

fn kind_name(drift: &PolicyDrift) -> &'static str {
    match drift.kind() {
        DriftKind::Unspecified => "unknown",
        DriftKind::Repaired => "repaired",
        DriftKind::MissingProject => "missing-project",
        DriftKind::Refused => "refused",
        DriftKind::Kept => "kept",
    }
}

pub(super) fn management_json(management: &ClusterManagement) -> Value {
    let drift = management.drift.iter().map(|it| {
        json!({
            "kind": kind_name(it),
            "policy": it.policy,
            "project": it.project,
            "principal": it.principal,
            "role": it.role,
            "detail": it.detail,
            "since": time_json(it.since.as_ref()),
        })
    });
    json!({
        "enrolled_at": time_json(management.enrolled_at.as_ref()),
        "clients": management.clients,
        "policies": management.policies,
        "policies_applied": management.policies_applied,
        "locks_applied": management.locks_applied,
        "problem": management.problem,
        "drift": drift.collect::<Vec<_>>(),
        "has_newer_state": management.has_newer_state,
        "rotation_requested_at": time_json(management.rotation_requested_at.as_ref()),
        "rotated_at": time_json(management.rotated_at.as_ref()),
    })
}
