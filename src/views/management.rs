//! Policies and the management of clusters as text, the same in the command line and in the console.

use std::collections::BTreeMap;

use muster_proto::v1::{AccessPolicy, ClusterManagement, DriftKind, PolicyDrift, UserLock};
use prost_types::Timestamp;

/// Names and values; a value may be empty. `ago` formats a time in the past.
pub fn management_fields(
    management: &ClusterManagement,
    ago: impl Fn(Option<Timestamp>) -> String,
) -> [(&'static str, String); 5] {
    let managed = match management.problem.as_str() {
        _ if !management.managed => {
            "no: it is enrolled, but its agent has not connected".to_owned()
        }
        "" => "yes".to_owned(),
        problem => format!("yes, but its agent reports: {problem}"),
    };
    let applied = |is_applied| if is_applied { "applied" } else { "not applied yet" };
    let policies = management.policies.join(", ");
    let policies = if policies.is_empty() { "none" } else { &policies };
    let rotation = match management.rotation_requested_at {
        None => ago(management.rotated_at),
        requested => format!("unfinished, requested {}", ago(requested)),
    };
    [
        ("managed", managed),
        ("linked clients", management.clients.join(", ")),
        ("policies", format!("{policies} ({})", applied(management.policies_applied))),
        ("locks", applied(management.locks_applied).to_owned()),
        ("secrets rotated", rotation),
    ]
}

pub fn drift_name(drift: &PolicyDrift) -> &'static str {
    match drift.kind() {
        DriftKind::Unspecified => "unknown",
        DriftKind::Repaired => "repaired",
        DriftKind::MissingProject => "missing-project",
        DriftKind::Refused => "refused",
        DriftKind::Kept => "kept",
    }
}

pub fn selector_text(policy: &AccessPolicy) -> &str {
    if policy.selector.is_empty() { "all clusters" } else { &policy.selector }
}

/// What roles are bound on.
pub fn resource_text(project: &str) -> String {
    if project.is_empty() { "cluster".to_owned() } else { format!("project {project}") }
}

/// Names and values; a value may be empty.
pub fn policy_fields(policy: &AccessPolicy) -> [(&'static str, String); 5] {
    [
        ("selector", selector_text(policy).to_owned()),
        ("principals", policy.principals.join(", ")),
        ("roles", policy.roles.join(", ")),
        ("on", resource_text(&policy.project)),
        ("description", policy.description.clone()),
    ]
}

/// Such as `region=eu,team=data`.
pub fn attributes_text(region: &str, tier: &str, labels: &BTreeMap<String, String>) -> String {
    let set = [("region", region), ("tier", tier)].into_iter().filter(|it| !it.1.is_empty());
    let all = set.chain(labels.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    all.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

/// What a lock covers besides its address.
pub fn lock_fields(lock: &UserLock) -> Vec<(&'static str, String)> {
    let id_tokens = if lock.id_tokens_ended {
        "refused, if Muster has issued them"
    } else {
        "may be accepted: lock the user again once all replicas are upgraded"
    };
    let mut fields = vec![
        ("ID tokens at clusters", id_tokens.to_owned()),
        ("IDs of accounts", lock.accounts.join(", ")),
        ("Also revoked", lock.other_names.join(", ")),
    ];
    fields.retain(|(_, value)| !value.is_empty());
    fields
}
