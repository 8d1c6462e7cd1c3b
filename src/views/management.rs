//! Policies and the management of clusters as text, the same in the command line and in the console.

use std::collections::BTreeMap;

use muster_proto::v1::{
    AccessPolicy, ClusterCondition, ClusterManagement, DriftKind, PolicyDrift, UserLock,
};
use prost_types::Timestamp;

/// Names and values; a value may be empty. `ago` formats a time in the past.
pub fn management_fields(
    management: &ClusterManagement,
    ago: impl Fn(Option<Timestamp>) -> String,
) -> [(&'static str, String); 6] {
    let managed = match management.problem.as_str() {
        _ if !management.managed => {
            "no: it is enrolled, but its agent has not connected".to_owned()
        }
        "" => "yes".to_owned(),
        problem => format!("yes, but its agent reports: {problem}"),
    };

    let missing = if is_unprotected(management) { "not in force" } else { "not applied yet" };
    let applied = |is_applied| if is_applied { "applied" } else { missing };
    let policies = management.policies.join(", ");
    let policies = if policies.is_empty() { "none" } else { &policies };
    let rotation = match management.rotation_requested_at {
        None => ago(management.rotated_at),
        requested => format!("unfinished, requested {}", ago(requested)),
    };

    [
        ("managed", managed),
        ("conditions", conditions_text(&management.conditions)),
        ("linked clients", management.clients.join(", ")),
        ("policies", format!("{policies} ({})", applied(management.policies_applied))),
        ("locks", applied(management.locks_applied).to_owned()),
        ("secrets rotated", rotation),
    ]
}

pub fn failed_conditions(
    management: &ClusterManagement,
) -> impl Iterator<Item = &ClusterCondition> {
    management.conditions.iter().filter(|condition| condition.status == "failed")
}

pub fn is_unprotected(management: &ClusterManagement) -> bool {
    failed_conditions(management).next().is_some()
}

/// Such as `failed: auth; unknown, as the agent cannot read it: token, login`.
fn conditions_text(conditions: &[ClusterCondition]) -> String {
    let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for ClusterCondition { name, status, detail, .. } in conditions {
        let title = match status.as_str() {
            "ok" => continue,
            "unknown" => format!("unknown, as {detail}"),
            _ => status.clone(),
        };
        groups.entry(title).or_default().push(name);
    }
    if groups.is_empty() && !conditions.is_empty() {
        return "all ok".to_owned();
    }
    let groups = groups.into_iter().map(|(title, names)| format!("{title}: {}", names.join(", ")));
    groups.collect::<Vec<_>>().join("; ")
}

pub fn drift_name(drift: &PolicyDrift) -> &'static str {
    match drift.kind() {
        DriftKind::Unspecified => "unknown",
        DriftKind::Repaired => "repaired",
        DriftKind::MissingProject => "missing-project",
        DriftKind::Refused => "refused",
        DriftKind::Kept => "kept",
        DriftKind::LeftBehind => "left-behind",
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
pub fn policy_fields(policy: &AccessPolicy) -> [(&'static str, String); 6] {
    let take_over = if policy.take_over { ", also where given by hand" } else { "" };
    [
        ("selector", selector_text(policy).to_owned()),
        ("principals", policy.principals.join(", ")),
        ("roles", policy.roles.join(", ") + take_over),
        ("on", resource_text(&policy.project)),
        ("ends", end_text(policy)),
        ("description", policy.description.clone()),
    ]
}

pub fn end_text(policy: &AccessPolicy) -> String {
    if policy.end.is_none() { "never".to_owned() } else { crate::fleet::rfc3339(policy.end) }
}

/// Such as `region=eu,team=data`.
pub fn attributes_text(region: &str, tier: &str, labels: &BTreeMap<String, String>) -> String {
    let set = [("region", region), ("tier", tier)].into_iter().filter(|it| !it.1.is_empty());
    let all = set.chain(labels.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    all.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

/// Such as `locked 5m ago`. `ago` formats a time in the past.
pub fn lock_state(lock: &UserLock, ago: impl Fn(Option<Timestamp>) -> String) -> String {
    if lock.unlocked_at.is_some() {
        format!("unlocked {}", ago(lock.unlocked_at))
    } else if is_unmatched(lock) {
        format!("locked {}, matched nobody", ago(lock.locked_at))
    } else {
        format!("locked {}", ago(lock.locked_at))
    }
}

/// Whether an active lock names no known user, which usually means that the address is mistyped.
pub fn is_unmatched(lock: &UserLock) -> bool {
    lock.matched_nobody && lock.unlocked_at.is_none()
}

/// What a lock covers besides its address.
pub fn lock_fields(lock: &UserLock) -> Vec<(&'static str, String)> {
    let id_tokens = if lock.id_tokens_ended {
        "refused, if Muster has issued them"
    } else {
        "may be accepted until they expire, for example after a restore: lock the user again to end them"
    };
    let mut fields = vec![
        ("ID tokens at clusters", id_tokens.to_owned()),
        ("IDs of accounts", lock.accounts.join(", ")),
        ("Also revoked", lock.other_names.join(", ")),
    ];
    if lock.matched_nobody {
        fields.push(("matched", "no user who has logged in: check the spelling".to_owned()));
    }
    fields.retain(|(_, value)| !value.is_empty());
    fields
}
