//! The access policies, and how far their clusters have applied them.

use muster_views::configuration::in_files_text;
use std::collections::BTreeSet;

use muster_proto::v1::{AccessPolicy, ClusterSample, ListPoliciesRequest, PolicyStatus};
use muster_state::rpcs;
use muster_views::management::{policy_fields, resource_text};
use muster_views::urgency;
use tonic::Status;

use super::Style;
use super::{
    Button, NOT_MANAGED, Page, api, cluster_row, facts, listed, sample_text, total, user_access,
};
use crate::console::command::muster;
use crate::console::inputs::clusters::clusters_text;
use crate::console::pages::section::{Cell, Filter, IN_FILES, Section, column, optional};
use crate::console::problem::present;
use crate::console::request_context::{RequestContext, url};
use crate::console::text::{Badge, Time, Tone, count, sentence};
use crate::console::{Outcome, visitor_zone};

pub(super) const PATH: &str = "/console/policies";
pub(super) const EDIT_PATH: &str = "/console/policies/edit";

const FILTERS: &[Filter] = &[Filter { name: "text", label: "Policy", example: "Part of the name" }];

const APPLIED: Badge = Badge::new(Tone::Good, "Applied");
const PENDING: Badge = Badge::new(Tone::Info, "Pending");
const DRIFT: Badge = Badge::new(Tone::Warn, "Drift");

pub(super) fn policy_url(name: &str) -> String {
    url("/console/policies/policy", &[("name", name)])
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    let found = api(context).list_policies(ListPoliciesRequest::default()).await?.into_inner();
    let mut page = Page::new(context.frame("Policies", muster("policy list")));
    page.filters = FILTERS;

    let newer = total(found.newer_state.as_ref());
    if newer > 0 {
        let text = format!(
            "Policies or locks that a restore has lost are in force in {}. Set them again, or \
             confirm the restored policies.",
            count(newer, "cluster")
        );
        page.banner(Tone::Warn, text);
        page.offer(
            rpcs::MANAGEMENT_CONFIRM_POLICIES,
            Style::Plain,
            "Confirm the policies",
            "/console/policies/confirm",
        );
    }

    let url = user_access::PATH.to_owned();
    page.buttons.push(Button { text: "Look up a user", url, style: Style::Plain });
    page.offer(rpcs::MANAGEMENT_SET_POLICY, Style::Primary, "Grant a role", EDIT_PATH);
    page.sections.push(policies_section(context, &found.policies));
    Ok(context.show(&page))
}

fn policies_section(context: &RequestContext, statuses: &[PolicyStatus]) -> Section {
    let section = Section {
        title: "Access policies",
        columns: vec![
            column("Policy"),
            column("State"),
            optional("Selector"),
            optional("Granted to"),
            optional("Roles"),
            IN_FILES,
            column("Action"),
        ],
        empty: "A policy gives users and groups roles in all managed clusters with certain \
                labels. There is none yet. An administrator can create one:"
            .to_owned(),
        first_step: "muster policy create NAME --all --principal group:data --role repoReader",
        ..Section::default()
    };
    let name =
        |status: &PolicyStatus| status.policy.as_ref().map_or_default(|policy| policy.name.clone());
    let policies = statuses.iter().map(|status| (name(status), status));
    let order = |status: &&PolicyStatus| Some(urgency::of_policy(status));
    section.urgent_first(context, "after", policies, order, cells)
}

fn cells(name: &str, status: &PolicyStatus) -> Vec<Cell> {
    let policy = status.policy.clone().unwrap_or_default();
    let principals = match policy.principals.as_slice() {
        [first, second, rest @ ..] if rest.len() > 1 => {
            format!("{first}, {second} and {} more", rest.len())
        }
        few => few.join(", "),
    };
    let mut roles = format!("{} on {}", policy.roles.join(", "), resource_text(&policy.project));
    if policy.end.is_some() {
        roles.extend([" until ", Time::minute(policy.end).text()]);
    }
    vec![
        state(status),
        Cell::Text(clusters_text(&policy.selector)),
        Cell::Text(principals),
        Cell::Text(roles),
        Cell::in_files(policy.declared),
        Cell::Action("Details", policy_url(name)),
    ]
}

fn state(status: &PolicyStatus) -> Cell {
    let (all, unmanaged) =
        status.clusters.as_ref().map_or((0, 0), |sample| (sample.total, sample.unmanaged));
    let among = |badge, some| Cell::State(badge, format!("in {}", count(some, "cluster")));
    match (total(status.drifted.as_ref()), total(status.pending.as_ref())) {
        (0, _) if !status.warnings.is_empty() => {
            Cell::State(Badge::new(Tone::Warn, "Check its clusters"), status.warnings.join("; "))
        }
        (0, 0) if all == unmanaged => {
            Cell::State(Badge::new(Tone::Idle, "No effect"), sample_text(status.clusters.as_ref()))
        }
        (0, 0) if unmanaged > 0 => {
            let text = format!("in {} of {}", all - unmanaged, count(all, "cluster"));
            Cell::State(APPLIED, text)
        }
        (0, 0) => among(APPLIED, all),
        (0, pending) => among(PENDING, pending),
        (drifted, _) => among(DRIFT, drifted),
    }
}

/// The settings of a policy, with the weekday of its end.
pub(super) fn policy_facts(policy: &AccessPolicy) -> [(&'static str, String); 6] {
    policy_fields(policy).map(|(name, value)| match (name, policy.end) {
        ("ends", Some(end)) => (name, visitor_zone::current().describe(end.seconds)),
        ("selector", _) => ("clusters", clusters_text(&policy.selector)),
        _ => (name, value),
    })
}

pub(super) async fn find(context: &RequestContext, name: &str) -> Result<PolicyStatus, Status> {
    if name.is_empty() {
        return Err(Status::invalid_argument("the URL does not specify a policy"));
    }
    let request = ListPoliciesRequest { name: name.to_owned(), definitions_only: false };
    present(api(context).list_policies(request).await?.into_inner().policies.pop())
}

pub(in crate::console) async fn describe(context: &RequestContext) -> Outcome {
    let status = find(context, context.get("name")).await?;
    let policy = present(status.policy.clone())?;
    let name = policy.name.as_str();
    let command = muster("policy describe").argument(name);
    let mut page = Page::new(context.frame(&format!("Policy {name}"), command));
    page.offer(
        rpcs::MANAGEMENT_SET_POLICY,
        Style::Plain,
        "Edit",
        &url(EDIT_PATH, &[("policy", name)]),
    );
    for warning in &status.warnings {
        page.banner(Tone::Warn, sentence(warning));
    }
    let remove = url("/console/policies/remove", &[("name", name)]);
    page.offer(rpcs::MANAGEMENT_REMOVE_POLICY, Style::Danger, "Remove", &remove);
    page.facts = facts(policy_facts(&policy).into_iter().chain([
        ("in files", in_files_text(policy.declared).to_owned()),
        ("selects", sample_text(status.clusters.as_ref())),
        ("changed", Time::exact(status.updated_at).text().to_owned()),
        ("changed by", status.updated_by.clone()),
    ]));
    page.sections.push(clusters(&status));
    Ok(context.show(&page))
}

/// The clusters that need attention come first.
fn clusters(status: &PolicyStatus) -> Section {
    let samples: [(Badge, Option<&ClusterSample>); 3] = [
        (DRIFT, status.drifted.as_ref()),
        (PENDING, status.pending.as_ref()),
        (APPLIED, status.clusters.as_ref()),
    ];
    let mut seen = BTreeSet::new();
    let mut rows = Vec::new();
    for (badge, sample) in samples {
        for cluster in sample.into_iter().flat_map(|sample| &sample.clusters) {
            if seen.insert(&cluster.id) {
                let badge = if cluster.managed { badge } else { NOT_MANAGED };
                rows.push(cluster_row(&cluster.id, Cell::State(badge, String::new())));
            }
        }
    }

    Section {
        title: "Clusters",
        columns: vec![column("Cluster"), column("State"), column("Action")],
        summary: listed(rows.len(), total(status.clusters.as_ref())),
        rows,
        empty: "The policy selects no cluster. Labels that only an agent reports do not count. \
                Give a cluster a label:"
            .to_owned(),
        first_step: "muster cluster label ID team=data",
        ..Section::default()
    }
}
