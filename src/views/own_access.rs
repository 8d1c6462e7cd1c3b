//! The words with which the console and the command line show users their own clusters.

use std::collections::BTreeSet;

use muster_proto::v1::{
    FoldedRole, GetOwnAccessResponse, Liveness, OwnCluster, OwnRole, OwnRoleState,
};
use muster_state::auth::principal::ALL_CLUSTER_USERS;
use muster_state::auth::user_name::UserName;
use muster_system::saturating_cast;

pub const OUTDATED: &str = "Muster has no current and complete list of this cluster's roles.";
pub const NO_ADDRESS: &str =
    "Muster knows no address at which you can reach this cluster. Ask an administrator.";
pub const DELAY: &str = "If you have joined a group, sign in again, here and at the cluster. A login at a \
    cluster, and a role that somebody has changed with pachctl, can take an hour to appear here.";

const NAMED_RESOURCES_MAX: u64 = 3;
const LISTED_RESOURCES_MAX: usize = 100;

/// For a caller without a role of their own.
pub fn advice_without_roles(access: &GetOwnAccessResponse) -> String {
    let principal = &access.principal;
    if !UserName::is_user(principal) {
        return format!(
            "{principal} exists only at Muster. Sign in as a user to see your clusters."
        );
    }
    if access.clusters.is_empty() && access.others.is_empty() {
        return "No cluster is registered yet.".to_owned();
    }
    format!(
        "You can sign in to the clusters below. If you need a role of your own, tell an administrator \
         the cluster and the project, your name {principal}, and your groups."
    )
}

pub fn through_text(role: &OwnRole) -> String {
    match role.through.as_str() {
        "" => "given to you".to_owned(),
        ALL_CLUSTER_USERS => "given to all users".to_owned(),
        group => format!("through {group}"),
    }
}

/// Empty for a role that works.
pub fn state_text(role: &OwnRole) -> &'static str {
    match role.state() {
        OwnRoleState::Active | OwnRoleState::Unspecified => "",
        OwnRoleState::FromNextLogin => "once you have signed in there",
        OwnRoleState::GroupLeft => "you have left this group",
        OwnRoleState::Pending => "not applied yet",
        OwnRoleState::Ended => "has ended",
    }
}

/// Such as `the cluster`, `the repos a/b and a/c`, or `60 repos`.
pub fn resources_text(folded: &FoldedRole) -> String {
    let first = folded.resources.first().map_or("", String::as_str);
    if folded.total == 1 {
        return format!("the {first}");
    }
    let kind = resource_kind(first);
    if has_many_resources(folded) {
        return format!("{} {kind}s", folded.total);
    }
    format!("the {kind}s {}", resource_names(folded))
}

/// Whether [`resources_text`] only counts them.
pub fn has_many_resources(folded: &FoldedRole) -> bool {
    folded.total > NAMED_RESOURCES_MAX
}

pub fn resource_names(folded: &FoldedRole) -> String {
    let names = folded.resources.iter().map(|it| it.split_once(' ').map_or("", |(_, name)| name));
    let names = names.collect::<Vec<_>>().join(", ");
    match folded.total.saturating_sub(saturating_cast(folded.resources.len())) {
        0 => names,
        more => format!("{names} and {more} more"),
    }
}

/// `cluster`, `project` or `repo`.
fn resource_kind(resource: &str) -> &str {
    resource.split(' ').next().unwrap_or_default()
}

/// Gives the roles that differ only in the name of their project or repo one entry.
pub fn fold_roles(roles: &[OwnRole]) -> Vec<FoldedRole> {
    let is_alike = |a: &OwnRole, b: &OwnRole| {
        resource_kind(&a.resource) == resource_kind(&b.resource)
            && (&a.role, &a.through, a.ends_at, a.state)
                == (&b.role, &b.through, b.ends_at, b.state)
    };
    let mut folded: Vec<FoldedRole> = Vec::new();
    for role in roles {
        let known =
            folded.iter_mut().find(|it| it.role.as_ref().is_some_and(|it| is_alike(it, role)));
        let Some(known) = known else {
            let resources = vec![role.resource.clone()];
            folded.push(FoldedRole { role: Some(role.clone()), resources, total: 1 });
            continue;
        };
        known.total += 1;
        if known.resources.len() < LISTED_RESOURCES_MAX {
            known.resources.push(role.resource.clone());
        }
    }
    folded
}

/// Whether the user has a role there of their own or through a group. Such clusters are shown first.
pub fn has_own_role(cluster: &OwnCluster) -> bool {
    let mut roles = cluster.folded_roles.iter().filter_map(|it| it.role.as_ref());
    roles.any(|role| role.through != ALL_CLUSTER_USERS)
}

/// A cluster in which the user has no role of their own.
pub struct ClusterRow {
    pub id: String,
    pub address: String,
    /// `None` unless everybody has a role there.
    pub liveness: Option<Liveness>,
    /// What the user can expect to do there.
    pub access: String,
}

/// The clusters without [`has_own_role`], ordered by ID.
pub fn other_rows(access: &GetOwnAccessResponse) -> Vec<ClusterRow> {
    let mut rows = Vec::new();
    for cluster in access.clusters.iter().filter(|it| !has_own_role(it)) {
        let roles = cluster.folded_roles.iter().filter_map(|it| it.role.as_ref());
        let roles: BTreeSet<&str> = roles.map(|it| it.role.as_str()).collect();
        rows.push(ClusterRow {
            id: cluster.id.clone(),
            address: cluster.address.clone(),
            liveness: Some(cluster.liveness()),
            access: format!("everybody has {}", Vec::from_iter(roles).join(", ")),
        });
    }
    for cluster in &access.others {
        let liveness = Some(cluster.liveness()).filter(|it| *it != Liveness::Unspecified);
        let access = match liveness {
            Some(_) => "everybody has Pachyderm's default roles",
            None if cluster.is_unreported => "Muster does not know the roles",
            None => "you have no role yet",
        };
        let (id, address) = (cluster.id.clone(), cluster.address.clone());
        rows.push(ClusterRow { id, address, liveness, access: access.to_owned() });
    }
    rows.sort_by(|a, b| a.id.cmp(&b.id));
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_own_repos_take_one_line_and_hide_no_granted_role() {
        let role = |role: &str, resource: String| OwnRole {
            role: role.to_owned(),
            resource,
            ..OwnRole::default()
        };
        let mut roles: Vec<_> =
            (0..160).map(|it| role("repoOwner", format!("repo lab/{it}"))).collect();
        roles.extend(
            ["repo x/a", "repo x/b", "cluster"].map(|it| role("repoReader", it.to_owned())),
        );

        let folded = fold_roles(&roles);
        let texts: Vec<_> = folded.iter().map(resources_text).collect();
        assert_eq!(texts, ["160 repos", "the repos x/a, x/b", "the cluster"]);
        assert!(resource_names(&folded[0]).ends_with("lab/99 and 60 more"));
    }
}
