//! Texts and JSON about access policies.

use crate::format::table::yes_or_no;
use muster_proto::v1::{AccessPolicy, ListPoliciesResponse, PolicyPlan, PolicyStatus};
use muster_views::configuration::in_files_text;
use muster_views::effects::clusters_text;
use muster_views::management::{end_text, policy_fields, resource_text, selector_text};
use muster_views::urgency;
use prost_types::Timestamp;
use serde::Serialize;

use crate::cluster::effects::EffectJson;
use crate::cluster::sample::SampleJson;
use crate::cluster::{effects, sample};
use crate::format::go_format::time_json;
use crate::format::relative_time::ago;
use crate::format::table::{Table, or_dash, properties};

fn fields(policy: &AccessPolicy) -> [(&'static str, String); 6] {
    policy_fields(policy).map(|(name, value)| (name, or_dash(&value)))
}

/// What the `stored` policy has and its replacement lacks. Empty if it loses nothing.
pub(crate) fn dropped_settings(stored: &AccessPolicy, new: &AccessPolicy) -> String {
    let missing = |old: &[String], new: &[String]| -> Vec<String> {
        old.iter().filter(|it| !new.contains(it)).cloned().collect()
    };
    let mut dropped =
        [missing(&stored.principals, &new.principals), missing(&stored.roles, &new.roles)].concat();
    for (is_dropped, setting) in [
        (stored.end.is_some() && new.end.is_none(), "its expiry"),
        (!stored.project.is_empty() && new.project.is_empty(), "its project"),
        (stored.take_over && !new.take_over, "--take-over"),
        (!stored.description.is_empty() && new.description.is_empty(), "its description"),
    ] {
        if is_dropped {
            dropped.push(setting.to_owned());
        }
    }
    dropped.join(", ")
}

pub(crate) fn plan_text(name: &str, plan: &PolicyPlan) -> String {
    let (action, mut lines) = match (&plan.previous, &plan.current) {
        (Some(old), Some(new)) if plan.changed => {
            let pairs = fields(old).into_iter().zip(fields(new));
            let lines = pairs.map(|((key, old), (_, new))| {
                (key, if old == new { new } else { format!("{old} -> {new}") })
            });
            ("change", lines.collect())
        }
        (None, Some(new)) => ("create", fields(new).to_vec()),
        (Some(old), None) => ("remove", fields(old).to_vec()),
        (Some(_), Some(_)) | (None, None) => return format!("policy {name} is unchanged\n"),
    };

    let samples = [
        ("grants in", plan.added.as_ref()),
        ("changes in", plan.updated.as_ref()),
        ("ends in", plan.removed.as_ref()),
    ];
    let before = lines.len();
    for (key, clusters) in samples {
        if sample::total(clusters) > 0 {
            lines.push((key, sample::text(clusters)));
        }
    }
    if lines.len() == before && plan.effects.as_ref().is_none_or(|all| all.effects.is_empty()) {
        lines.push(("affects", "no cluster".to_owned()));
    }

    let effects = plan.effects.as_ref().map_or_default(effects::text);
    format!("plan: {action} the policy {name}\n{}{effects}", properties(&lines))
}

/// The confirmation of `policy set`, which says where the policy has no effect.
pub(crate) fn set_text(name: &str, status: Option<&PolicyStatus>) -> String {
    let is_set = format!("policy {name} is set");
    let Some(clusters) = status.and_then(|status| status.clusters.as_ref()) else {
        return format!("{is_set}\n");
    };

    if clusters.total == 0 {
        return format!("{is_set}, but selects no cluster yet\n");
    }
    if clusters.unmanaged == 0 {
        return format!("{is_set}\n");
    }
    format!(
        "{is_set}, but has no effect in {} of its {}, until an agent manages them\n  \
         try: muster cluster list --managed=false\n",
        clusters.unmanaged,
        clusters_text(clusters.total, &[], 0),
    )
}

fn policy_table(response: &ListPoliciesResponse) -> String {
    let mut policies: Vec<_> = response.policies.iter().collect();
    policies.sort_by_key(|status| urgency::of_policy(status));
    Table::of(policies.into_iter().filter_map(|status| Some((status.policy.as_ref()?, status))))
        .column("NAME", |(policy, _)| &policy.name)
        .column("SELECTOR", |(policy, _)| selector_text(policy))
        .column("PRINCIPALS", |(policy, _)| policy.principals.join(", "))
        .column("ROLES", |(policy, _)| policy.roles.join(", "))
        .column("ON", |(policy, _)| resource_text(&policy.project))
        .column("CLUSTERS", |(_, status)| sample::total(status.clusters.as_ref()))
        .column("UNMANAGED", |(_, status)| status.clusters.as_ref().map_or(0, |it| it.unmanaged))
        .column("PENDING", |(_, status)| sample::total(status.pending.as_ref()))
        .column("DRIFT", |(_, status)| sample::total(status.drifted.as_ref()))
        .column("ENDS", |(policy, _)| end_text(policy))
        .column("IN FILES", |(policy, _)| yes_or_no(policy.declared))
        .text_or("no policies")
}

pub(crate) fn confirmation_plan(response: &ListPoliciesResponse) -> String {
    let mut text = policy_table(response);
    for warning in response.policies.iter().flat_map(|it| &it.warnings) {
        text.extend(["warning: ", &muster_text::escape::escape_line(warning), "\n"]);
    }
    let newer = response.newer_state.as_ref();
    if sample::total(newer) == 0 {
        return format!("{text}\nplan: no agent reports newer policies\n");
    }
    format!(
        "{text}\nplan: these policies replace any newer ones in {}\nRoles that policies granted \
         after the backup are revoked, and roles that they revoked are granted again.\n",
        sample::text(newer)
    )
}

pub(crate) fn list_table(response: &ListPoliciesResponse) -> String {
    let text = policy_table(response);
    let newer = response.newer_state.as_ref();
    if sample::total(newer) == 0 {
        return text;
    }
    format!(
        "{text}\npolicies or locks that a restore has lost are in force in {}\n  \
         try: set them again, or muster restore confirm\n",
        sample::text(newer)
    )
}

pub(crate) fn describe(status: &PolicyStatus, now: Option<&Timestamp>) -> String {
    let policy = status.policy.clone().unwrap_or_default();
    let mut lines = vec![("name", policy.name.clone())];
    lines.extend(fields(&policy));
    lines.extend([
        ("in files", in_files_text(policy.declared).to_owned()),
        ("changed", ago(status.updated_at.as_ref(), now)),
        ("changed by", or_dash(&status.updated_by)),
        ("selects", sample::text(status.clusters.as_ref())),
        ("pending in", sample::text(status.pending.as_ref())),
        ("drift in", sample::text(status.drifted.as_ref())),
    ]);
    lines.extend(status.warnings.iter().map(|warning| ("warning", warning.clone())));
    properties(&lines)
}

#[derive(Serialize)]
pub(crate) struct PolicyJson<'a> {
    name: &'a str,
    selector: &'a str,
    principals: &'a [String],
    roles: &'a [String],
    project: &'a str,
    description: &'a str,
    take_over: bool,
    end: Option<String>,
    declared: bool,
}

pub(crate) fn policy_json(policy: &AccessPolicy) -> PolicyJson<'_> {
    PolicyJson {
        name: &policy.name,
        selector: &policy.selector,
        principals: &policy.principals,
        roles: &policy.roles,
        project: &policy.project,
        description: &policy.description,
        take_over: policy.take_over,
        end: time_json(policy.end.as_ref()),
        declared: policy.declared,
    }
}

#[derive(Serialize)]
pub(crate) struct PlanJson<'a> {
    previous: Option<PolicyJson<'a>>,
    current: Option<PolicyJson<'a>>,
    changed: bool,
    added: SampleJson,
    updated: SampleJson,
    removed: SampleJson,
    dry_run: bool,
    effects: Option<Vec<EffectJson<'a>>>,
}

pub(crate) fn plan_json(plan: &PolicyPlan, dry_run: bool) -> PlanJson<'_> {
    PlanJson {
        previous: plan.previous.as_ref().map(policy_json),
        current: plan.current.as_ref().map(policy_json),
        changed: plan.changed,
        added: sample::json(plan.added.as_ref()),
        updated: sample::json(plan.updated.as_ref()),
        removed: sample::json(plan.removed.as_ref()),
        dry_run,
        effects: plan.effects.as_ref().map(effects::json),
    }
}

#[derive(Serialize)]
pub(crate) struct StatusJson<'a> {
    policy: Option<PolicyJson<'a>>,
    updated_by: &'a str,
    updated_at: Option<String>,
    clusters: SampleJson,
    pending: SampleJson,
    drifted: SampleJson,
    warnings: &'a [String],
}

pub(crate) fn status_json(status: &PolicyStatus) -> StatusJson<'_> {
    StatusJson {
        policy: status.policy.as_ref().map(policy_json),
        updated_by: &status.updated_by,
        updated_at: time_json(status.updated_at.as_ref()),
        clusters: sample::json(status.clusters.as_ref()),
        pending: sample::json(status.pending.as_ref()),
        drifted: sample::json(status.drifted.as_ref()),
        warnings: &status.warnings,
    }
}

#[derive(Serialize)]
pub(crate) struct PoliciesJson<'a> {
    policies: Vec<StatusJson<'a>>,
    newer_state: SampleJson,
}

pub(crate) fn list_json(response: &ListPoliciesResponse) -> PoliciesJson<'_> {
    PoliciesJson {
        policies: response.policies.iter().map(status_json).collect(),
        newer_state: sample::json(response.newer_state.as_ref()),
    }
}
