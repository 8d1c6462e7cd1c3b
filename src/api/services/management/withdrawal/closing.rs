//! Takes Pachyderm's default roles from all users of clusters.

use std::collections::BTreeSet;

use muster_log::{BoundRole, RoleWithdrawal, WithdrawRoles};
use muster_proto::v1::{
    AccessFacts, AccessRow, ClusterFilter, ListAccessRequest, Warning, WarningKind,
};
use muster_state::auth::principal::{ALL_CLUSTER_USERS, HOLDER_PREFIXES};
use muster_views::default_roles::{DEFAULT_PROJECT, DEFAULT_ROLES};
use muster_views::review::MUSTER;
use muster_views::shell::quote;
use tonic::Status;

use super::{Plan, own_rows};
use crate::plan_warnings::about;
use crate::services::management::View;

/// Each of these roles allows creating a repo, which pachd demands for every update of a pipeline.
const CAN_UPDATE_PIPELINES: [&str; 3] = ["projectWriter", "projectOwner", "clusterAdmin"];

pub(super) fn plan(view: &View<'_>, filter: &ClusterFilter) -> Result<Plan, Status> {
    let request = ListAccessRequest {
        filter: Some(filter.clone()),
        principals: vec![ALL_CLUSTER_USERS.to_owned()],
        ..ListAccessRequest::default()
    };
    let is_default = |row: &AccessRow| {
        row.cluster != MUSTER
            && DEFAULT_ROLES
                .iter()
                .any(|it| it.role == row.role && it.resource_text() == row.resource)
    };
    let rows =
        own_rows(view, request, |it| it == ALL_CLUSTER_USERS)?.into_iter().filter(is_default);
    let (direct, by_policy): (Vec<_>, Vec<_>) = rows.partition(|row| row.policy.is_empty());

    let mut plan = Plan::default();
    let opening = by_policy
        .iter()
        .map(|row| format!("the policy {} gives all users {}", row.policy, row.role));
    plan.response.shortfalls = opening.collect::<BTreeSet<_>>().into_iter().collect();

    for row in direct.iter().filter(|row| row.resource != "cluster") {
        let report = view.state.management().access_reports().get(&row.cluster);
        plan.warnings.extend(report.and_then(|it| pipeline_owners(&row.cluster, &it.outline())));
    }
    let clusters: BTreeSet<String> = direct.iter().map(|row| row.cluster.clone()).collect();
    if !clusters.is_empty() {
        let roles = DEFAULT_ROLES.map(|it| BoundRole {
            project: it.project.to_owned(),
            role: it.role.to_owned(),
            ..BoundRole::default()
        });
        let withdrawal = RoleWithdrawal {
            principal: ALL_CLUSTER_USERS.to_owned(),
            roles: roles.into(),
            ..RoleWithdrawal::default()
        };
        plan.steps.push(
            WithdrawRoles {
                clusters: clusters.into_iter().collect(),
                withdrawal: Some(withdrawal),
            }
            .into(),
        );
    }
    plan.response.rows = direct;
    Ok(plan)
}

/// pachd lets a pipeline write to the repo that has its name. The owner of that repo owns the pipeline.
fn pipeline_owners(cluster: &str, facts: &AccessFacts) -> Option<Warning> {
    let mut owners = BTreeSet::new();
    let mut writers = BTreeSet::new();
    for binding in
        facts.bindings.iter().filter(|it| ["", DEFAULT_PROJECT].contains(&it.project.as_str()))
    {
        let pipeline = format!("pipeline:{DEFAULT_PROJECT}/{}", binding.repo);
        let is_output = binding.entries.iter().any(|entry| entry.principal == pipeline);
        for entry in &binding.entries {
            let has = |role: &str| entry.direct.iter().chain(&entry.by_agent).any(|it| it == role);
            if binding.repo.is_empty() && CAN_UPDATE_PIPELINES.into_iter().any(has) {
                writers.insert(entry.principal.as_str());
            } else if is_output
                && has("repoOwner")
                && HOLDER_PREFIXES.iter().any(|it| entry.principal.starts_with(it))
            {
                owners.insert(entry.principal.as_str());
            }
        }
    }

    let lacking: Vec<&str> = owners.difference(&writers).copied().collect();
    let flags: Vec<String> =
        lacking.iter().map(|it| format!("--principal {}", quote(it))).collect();
    let text = format!(
        "in {cluster}, {} will need projectWriter to update their pipelines: muster policy create {} \
         --cluster {} --project {DEFAULT_PROJECT} --role projectWriter {}",
        lacking.join(", "),
        quote(&format!("{cluster}-pipeline-owners").to_lowercase()),
        quote(cluster),
        flags.join(" ")
    );
    (!lacking.is_empty()).then(|| about(WarningKind::PipelineOwners, "cluster", cluster, text))
}

#[cfg(test)]
mod tests {
    use muster_proto::v1::{PrincipalRoles, ResourceBinding};

    use super::*;

    #[test]
    fn only_the_owners_of_pipelines_without_another_role_are_named() {
        let binding = |repo: &str, holders: &[(&str, &str)]| ResourceBinding {
            project: DEFAULT_PROJECT.to_owned(),
            repo: repo.to_owned(),
            entries: holders
                .iter()
                .map(|(principal, role)| PrincipalRoles {
                    principal: (*principal).to_owned(),
                    direct: vec![(*role).to_owned()],
                    by_agent: Vec::new(),
                })
                .collect(),
        };
        let bindings = vec![
            binding("", &[("user:bob", "projectWriter")]),
            binding(
                "images",
                &[("user:ann", "repoOwner"), ("pipeline:default/edges", "repoReader")],
            ),
            binding(
                "edges",
                &[
                    ("robot:ci", "repoOwner"),
                    ("user:bob", "repoOwner"),
                    ("pipeline:default/edges", "repoWriter"),
                ],
            ),
        ];
        let warning = pipeline_owners("lab", &AccessFacts { bindings, ..AccessFacts::default() });
        assert!(warning.unwrap().text.ends_with("--role projectWriter --principal robot:ci"));
    }
}
