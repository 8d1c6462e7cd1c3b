//! `muster access show` without a name: the clusters of the caller.

use muster_proto::v1::{GetOwnAccessResponse, OwnCluster, OwnRole};
use muster_views::fleet::liveness_name;
use muster_views::own_access::{
    DELAY, OUTDATED, UNREPORTED, advice_without_roles, connect_command, state_text, through_text,
    web_link,
};
use serde::Serialize;

use super::{or_dash, properties, table};
use crate::cluster::json::time_json;
use crate::format::relative_time::whole_seconds;

pub(super) fn text(access: &GetOwnAccessResponse) -> String {
    let user = [("name", access.principal.clone()), ("groups", or_dash(&access.groups.join(", ")))];
    let mut parts = vec![properties(&user)];
    if access.clusters.is_empty() {
        parts.push(format!("{}\n", advice_without_roles(access)));
    }
    parts.extend(access.clusters.iter().map(cluster_text));

    if !access.unreported.is_empty() {
        let rows: Vec<_> =
            access.unreported.iter().map(|it| [it.id.clone(), it.address.clone()]).collect();
        parts.push(format!("{UNREPORTED}\n{}", table(["CLUSTER", "ADDRESS"], &rows)));
    }
    if access.omitted > 0 {
        parts.push(format!("{} more do not fit into this list.\n", access.omitted));
    }
    parts.push(format!("{DELAY}\n"));
    parts.join("\n")
}

fn cluster_text(cluster: &OwnCluster) -> String {
    let since = whole_seconds(cluster.since.as_ref());
    let mut lines = vec![
        ("cluster", cluster.id.clone()),
        ("state", format!("{} since {since}", liveness_name(cluster.liveness()))),
    ];
    if let Some(end) = &cluster.maintenance_end {
        lines.push(("maintenance", format!("until {}", whole_seconds(Some(end)))));
    }
    if let Some(start) = &cluster.next_maintenance_start {
        let end = whole_seconds(cluster.next_maintenance_end.as_ref());
        lines.push(("next maintenance", format!("{} to {end}", whole_seconds(Some(start)))));
    }

    lines.extend(cluster.roles.iter().map(|role| ("role", role_text(role))));
    if cluster.omitted_roles > 0 {
        lines.push(("further roles", cluster.omitted_roles.to_string()));
    }
    if cluster.is_outdated {
        lines.push(("note", OUTDATED.to_owned()));
    }
    lines.extend(web_link(&cluster.address).map(|link| ("link", link)));
    lines.push(("connect", connect_command(&cluster.address)));
    properties(&lines)
}

fn role_text(role: &OwnRole) -> String {
    let mut parts = vec![format!("{} on the {}", role.role, role.resource), through_text(role)];
    parts.extend(role.ends_at.map(|end| format!("until {}", whole_seconds(Some(&end)))));
    parts.push(state_text(role).to_owned());
    parts.retain(|part| !part.is_empty());
    parts.join(", ")
}

#[derive(Serialize)]
pub(super) struct OwnAccessJson<'a> {
    principal: &'a str,
    groups: &'a [String],
    clusters: Vec<ClusterJson<'a>>,
    unreported: Vec<UnreportedJson<'a>>,
    omitted: u64,
}

#[derive(Serialize)]
struct ClusterJson<'a> {
    id: &'a str,
    address: &'a str,
    liveness: &'a str,
    since: Option<String>,
    maintenance_end: Option<String>,
    next_maintenance_start: Option<String>,
    next_maintenance_end: Option<String>,
    roles: Vec<RoleJson<'a>>,
    omitted_roles: u64,
    outdated: bool,
}

#[derive(Serialize)]
struct RoleJson<'a> {
    role: &'a str,
    resource: &'a str,
    through: &'a str,
    ends_at: Option<String>,
    state: String,
}

#[derive(Serialize)]
struct UnreportedJson<'a> {
    id: &'a str,
    address: &'a str,
}

pub(super) fn json(access: &GetOwnAccessResponse) -> OwnAccessJson<'_> {
    let unreported =
        access.unreported.iter().map(|it| UnreportedJson { id: &it.id, address: &it.address });
    OwnAccessJson {
        principal: &access.principal,
        groups: &access.groups,
        clusters: access.clusters.iter().map(cluster_json).collect(),
        unreported: unreported.collect(),
        omitted: access.omitted,
    }
}

fn cluster_json(cluster: &OwnCluster) -> ClusterJson<'_> {
    ClusterJson {
        id: &cluster.id,
        address: &cluster.address,
        liveness: liveness_name(cluster.liveness()),
        since: time_json(cluster.since.as_ref()),
        maintenance_end: time_json(cluster.maintenance_end.as_ref()),
        next_maintenance_start: time_json(cluster.next_maintenance_start.as_ref()),
        next_maintenance_end: time_json(cluster.next_maintenance_end.as_ref()),
        roles: cluster.roles.iter().map(role_json).collect(),
        omitted_roles: cluster.omitted_roles,
        outdated: cluster.is_outdated,
    }
}

fn role_json(role: &OwnRole) -> RoleJson<'_> {
    RoleJson {
        role: &role.role,
        resource: &role.resource,
        through: &role.through,
        ends_at: time_json(role.ends_at.as_ref()),
        state: role.state().as_str_name().trim_start_matches("OWN_ROLE_STATE_").to_lowercase(),
    }
}
