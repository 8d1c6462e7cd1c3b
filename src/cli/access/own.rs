//! `muster access describe` without a name: the clusters of the caller.

use muster_proto::v1::{FoldedRole, GetOwnAccessResponse, Liveness, OwnCluster, OwnRole};
use muster_views::fleet::liveness_name;
use muster_views::own_access::{
    DELAY, NO_ADDRESS, OUTDATED, advice_without_roles, has_own_role, other_rows, resources_text,
    state_text, through_text,
};
use muster_views::user_address::UserAddress;
use serde::Serialize;

use super::{Table, or_dash, properties};
use crate::format::go_format::time_json;
use crate::format::relative_time::whole_seconds;

/// `is_local` says whether the user is at the machine of Muster.
pub(super) fn text(access: &GetOwnAccessResponse, is_local: bool) -> String {
    let user = [("name", access.principal.clone()), ("groups", or_dash(&access.groups.join(", ")))];
    let mut parts = vec![properties(&user)];
    let own: Vec<_> = access.clusters.iter().filter(|it| has_own_role(it)).collect();
    if own.is_empty() {
        parts.push(format!("{}\n", advice_without_roles(access)));
    }
    parts.extend(own.into_iter().map(|cluster| cluster_text(cluster, is_local)));

    let others = other_rows(access);
    if !others.is_empty() {
        let table = Table::of(&others)
            .column("CLUSTER", |it| &it.id)
            .optional("STATE", |it| it.liveness.map(liveness_name))
            .column("ACCESS", |it| &it.access)
            .column("CONNECT", |it| {
                connect_text(UserAddress::offered(&it.address, is_local).as_ref())
            });
        parts.push(table.text());
    }
    if access.omitted > 0 {
        parts.push(format!("{} more do not fit into this list.\n", access.omitted));
    }
    parts.push(format!("{DELAY}\n"));
    parts.join("\n")
}

fn connect_text(address: Option<&UserAddress>) -> String {
    address.map_or_else(|| NO_ADDRESS.to_owned(), UserAddress::command)
}

fn cluster_text(cluster: &OwnCluster, is_local: bool) -> String {
    let address = UserAddress::offered(&cluster.address, is_local);
    let since = whole_seconds(cluster.since.as_ref());
    let mut lines =
        vec![("cluster", cluster.id.clone()), ("connect", connect_text(address.as_ref()))];
    lines.extend(address.and_then(|it| it.link()).map(|link| ("link", link)));
    lines.push(("state", format!("{} since {since}", liveness_name(cluster.liveness()))));

    if let Some(end) = &cluster.maintenance_end {
        lines.push(("maintenance", format!("until {}", whole_seconds(Some(end)))));
    }
    for planned in &cluster.planned_maintenances {
        let [start, end] = [&planned.start, &planned.end].map(|time| whole_seconds(time.as_ref()));
        lines.push(("planned maintenance", format!("{start} to {end}")));
    }

    lines.extend(cluster.folded_roles.iter().filter_map(role_text).map(|text| ("role", text)));
    if cluster.is_outdated {
        lines.push(("note", OUTDATED.to_owned()));
    }
    properties(&lines)
}

fn role_text(folded: &FoldedRole) -> Option<String> {
    let role = folded.role.as_ref()?;
    let mut parts =
        vec![format!("{} on {}", role.role, resources_text(folded)), through_text(role)];
    parts.extend(role.ends_at.map(|end| format!("until {}", whole_seconds(Some(&end)))));
    parts.push(state_text(role).to_owned());
    parts.retain(|part| !part.is_empty());
    Some(parts.join(", "))
}

#[derive(Serialize)]
pub(super) struct OwnAccessJson<'a> {
    principal: &'a str,
    groups: &'a [String],
    clusters: Vec<ClusterJson<'a>>,
    unreported: Vec<UnreportedJson<'a>>,
    omitted: u64,
    others: Vec<OtherJson<'a>>,
}

#[derive(Serialize)]
struct OtherJson<'a> {
    id: &'a str,
    address: &'a str,
    liveness: Option<&'a str>,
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
    let others = access.others.iter().map(|it| OtherJson {
        id: &it.id,
        address: &it.address,
        liveness: (it.liveness() != Liveness::Unspecified).then(|| liveness_name(it.liveness())),
    });
    OwnAccessJson {
        principal: &access.principal,
        groups: &access.groups,
        clusters: access.clusters.iter().map(cluster_json).collect(),
        unreported: unreported.collect(),
        omitted: access.omitted,
        others: others.collect(),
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
