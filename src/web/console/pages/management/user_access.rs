//! Where a user has which roles, and why.

use std::collections::BTreeMap;

use muster_proto::v1::{
    AccessGrant, ClusterFilter, GetAccessRequest, GetAccessResponse, LeftoverRole,
};
use muster_state::auth::user_name::UserName;
use muster_state::rpcs;
use muster_views::management::resource_text;
use muster_views::users::principal_of;
use tonic::Code;

use super::Style;
use super::lock_actions::LOCK_PATH;
use super::locks::lock_url;
use super::policies::{EDIT_PATH, policy_url};
use super::{Button, NOT_MANAGED, Page, api, facts, review, sample_text, users};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::pages::section::{Cell, Filter, Row, Section, column, optional};
use crate::console::request_context::{RequestContext, url};
use crate::console::text::{Time, Tone, cluster_url, or_dash, sentence};

pub(super) const PATH: &str = "/console/policies/access";
const FILTERS: &[Filter] = &[
    Filter { name: "principal", label: "User or group", example: "ada@example.com or group:data" },
    Filter { name: "cluster", label: "Only in the cluster", example: "ID" },
];

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    let principal = context.get("principal").trim();
    let cluster = context.get("cluster").trim();
    let is_user = UserName::is_user(&principal_of(principal));
    if is_user && cluster.is_empty() && context.may(rpcs::MANAGEMENT_DESCRIBE_USER) {
        // For an unknown address, the rest of this page still shows the roles of all users.
        if let Ok(person) = users::person_page(context, principal).await {
            return Ok(context.show(&Page { filters: FILTERS, ..person }));
        }
    }

    let command = muster("access describe")
        .flag("--cluster", cluster)
        .argument(if principal.is_empty() { "USER" } else { principal });
    let mut page =
        Page { filters: FILTERS, ..Page::new(context.frame("Access of a user", command)) };
    if principal.is_empty() {
        let text = "Enter a user or a group to see in which clusters it has roles, and why.";
        page.banner(Tone::Idle, text.to_owned());
        return Ok(context.show(&page));
    }

    let ids = if cluster.is_empty() { Vec::new() } else { vec![cluster.to_owned()] };
    let filter = Some(ClusterFilter { ids, ..ClusterFilter::default() });
    let request = GetAccessRequest { principal: principal.to_owned(), filter: filter.clone() };
    match api(context).get_access(request).await {
        Ok(access) => {
            describe(&mut page, access.get_ref());
            page.sections
                .push(review::section(context, vec![access.into_inner().principal], filter).await?);
        }
        Err(status) if status.code() == Code::InvalidArgument => {
            page.banner(Tone::Bad, sentence(status.message()));
        }
        Err(status) => return Err(status),
    }
    Ok(context.show(&page))
}

fn describe(page: &mut Page<'_>, access: &GetAccessResponse) {
    let context = page.frame.context;
    let principal = &access.principal;
    page.offer(
        rpcs::MANAGEMENT_SET_POLICY,
        Style::Primary,
        "Grant a role",
        &url(EDIT_PATH, &[("principal", principal)]),
    );
    let mut fields = vec![("principal", principal.clone())];
    if UserName::is_user(principal) {
        let groups = match access.groups_seen_at {
            None => "Not known, so policies for the user's groups are not listed.".to_owned(),
            seen => {
                let groups = or_dash(&access.groups.join(", "));
                format!("{groups} (seen {})", context.relative(seen).text())
            }
        };
        fields.push(("groups", groups));

        if access.lock.is_some() {
            let text = "The user is locked. The roles apply again after an unlock.";
            page.banner(Tone::Warn, text.to_owned());
            page.buttons.push(Button {
                text: "See the lock",
                url: lock_url(principal),
                style: Style::Plain,
            });
        } else {
            let lock = url(LOCK_PATH, &[("user", principal)]);
            page.offer(rpcs::MANAGEMENT_LOCK_USER, Style::Danger, "Lock the user", &lock);
        }
    }

    page.facts = facts(fields);
    add_roles(page, access);
}

pub(super) fn add_roles(page: &mut Page<'_>, access: &GetAccessResponse) {
    let context = page.frame.context;
    for warning in &access.warnings {
        page.banner(Tone::Warn, format!("{warning}."));
    }
    if !access.leftovers.is_empty() {
        page.sections.push(leftovers(&access.leftovers));
    }
    page.sections.push(reasons(&access.grants));
    if !access.grants.is_empty() {
        page.sections.push(clusters(context, &access.grants));
    }
}

fn roles(grant: &AccessGrant) -> String {
    let Some(policy) = &grant.policy else { return String::new() };
    let roles = format!("{} on {}", policy.roles.join(", "), resource_text(&policy.project));
    if policy.end.is_none() {
        roles
    } else {
        format!("{roles} until {}", Time::minute(policy.end).text())
    }
}

fn policy_name(grant: &AccessGrant) -> &str {
    grant.policy.as_ref().map_or("", |policy| &policy.name)
}

fn leftovers(leftovers: &[LeftoverRole]) -> Section {
    let row = |leftover: &LeftoverRole| {
        let bound = leftover.role.clone().unwrap_or_default();
        let cells =
            [bound.principal, sample_text(leftover.clusters.as_ref()), sentence(&leftover.reason)];
        Row {
            name: format!("{} on {}", bound.role, resource_text(&bound.project)),
            cells: cells.map(Cell::Text).into(),
        }
    };
    Section {
        title: "Roles left behind",
        columns: vec![column("Role"), column("Through"), column("In"), column("Reason")],
        rows: leftovers.iter().map(row).collect(),
        summary: "These clusters still have roles that no policy grants any more.".to_owned(),
        ..Section::default()
    }
}

fn reasons(grants: &[AccessGrant]) -> Section {
    let row = |grant: &AccessGrant| Row {
        name: policy_name(grant).to_owned(),
        cells: vec![
            Cell::Text(grant.through.join(", ")),
            Cell::Text(roles(grant)),
            Cell::Text(sample_text(grant.clusters.as_ref())),
            Cell::Action("Details", policy_url(policy_name(grant))),
        ],
    };
    Section {
        title: "Policies that apply",
        columns: vec![
            column("Policy"),
            column("Through"),
            column("Roles"),
            optional("In"),
            column("Action"),
        ],
        rows: grants.iter().map(row).collect(),
        empty: "No policy grants a role.".to_owned(),
        ..Section::default()
    }
}

struct ClusterRoles {
    is_managed: bool,
    roles: Vec<String>,
}

/// A grant names only its first clusters, so later ones would lack some of their roles.
fn clusters(context: &RequestContext, grants: &[AccessGrant]) -> Section {
    let samples = grants.iter().filter_map(|grant| grant.clusters.as_ref());
    let cut = samples
        .filter(|sample| u64::try_from(sample.clusters.len()).is_ok_and(|len| len < sample.total));
    let last = cut.filter_map(|sample| sample.clusters.last()).map(|cluster| &cluster.id).min();

    let mut found: BTreeMap<String, ClusterRoles> = BTreeMap::new();
    for grant in grants {
        let clusters = grant.clusters.iter().flat_map(|sample| &sample.clusters);
        for cluster in clusters.filter(|cluster| last.is_none_or(|last| cluster.id <= *last)) {
            let empty = ClusterRoles { is_managed: cluster.managed, roles: Vec::new() };
            let entry = found.entry(cluster.id.clone()).or_insert(empty);
            entry.roles.push(format!("{} ({})", roles(grant), policy_name(grant)));
        }
    }

    let section = Section {
        title: "Clusters",
        columns: vec![column("Cluster"), column("Roles"), column("Action")],
        ..Section::default()
    };
    let mut section =
        section.paged(context, "after", found, |id, ClusterRoles { is_managed, roles }| {
            let roles = roles.join("; ");
            let roles = if is_managed {
                Cell::Text(roles)
            } else {
                Cell::State(NOT_MANAGED, format!("Once it has an agent: {roles}"))
            };
            vec![roles, Cell::Action("Details", cluster_url(id))]
        });
    if last.is_some() {
        "Only the first clusters are listed. For another one, enter its ID above."
            .clone_into(&mut section.summary);
    }
    section
}
