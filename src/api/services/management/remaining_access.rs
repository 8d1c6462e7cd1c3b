//! The checklist of an offboarding: what a lock does not end, each with the command that does.

use std::collections::BTreeSet;

use muster_proto::v1::{
    AccessRow, ListAccessRequest, ListRemainingAccessRequest, ListRemainingAccessResponse,
    RemainingAccess,
};
use muster_state::auth::principal::ROBOT_PREFIX;
use muster_state::auth::user_name::UserName;
use muster_views::review::MUSTER;
use muster_views::shell::quote;
use tonic::Status;

use super::tokens::{Creators, id_of};
use super::{View, locks, review};

const ITEMS_MAX: usize = 5000;

pub(super) fn list(
    view: &View<'_>,
    request: &ListRemainingAccessRequest,
) -> Result<ListRemainingAccessResponse, Status> {
    let lock = locks::find(view, &request.user)?;
    let mut principals = lock.spellings.clone();
    principals.push(lock.user.clone());
    let mut items = robot_tokens(view, &principals);
    let roles = roles_of(view, principals)?;
    items.extend(roles.items);

    let complete = roles.complete && items.len() <= ITEMS_MAX;
    items.truncate(ITEMS_MAX);
    Ok(ListRemainingAccessResponse { items, complete })
}

/// The roles that these principals have by name, at Muster and in the clusters.
pub(super) fn roles_of(
    view: &View<'_>,
    principals: Vec<String>,
) -> Result<ListRemainingAccessResponse, Status> {
    let mut items = Vec::new();
    let reviewed =
        review::list(view, &ListAccessRequest { principals, ..ListAccessRequest::default() })?;
    let own = reviewed.rows.iter().filter(|row| {
        UserName::is_user(&row.principal) && !row.role.is_empty() && row.through.is_empty()
    });
    // A policy has rows in many clusters, and one command for all of them.
    let mut policies = BTreeSet::new();
    for row in own {
        if !row.policy.is_empty() && policies.insert((&row.policy, &row.principal)) {
            items.push(policy_item(view, row));
        }
        if row.source == "person" {
            items.push(direct_role_item(row));
        }
    }

    let complete = reviewed.incomplete == 0 && reviewed.next_page_token.is_empty();
    Ok(ListRemainingAccessResponse { items, complete })
}

/// They are not revoked with the lock, because jobs may depend on them.
fn robot_tokens(view: &View<'_>, names: &[String]) -> Vec<RemainingAccess> {
    let creators = Creators::new(view);
    let tokens = view.search.scan(view.state.auth().tokens().by_subject_prefix(ROBOT_PREFIX));
    let created = tokens.filter(|(_, token)| {
        !token.is_expired(view.now)
            && names.iter().any(|name| UserName::are_same(name, creators.of(token)))
    });
    let items = created.map(|(digest, token)| RemainingAccess {
        description: format!("a token of {} that the user has created", token.subject),
        command: format!("muster access token revoke {}", id_of(digest, token)),
        cluster: String::new(),
    });
    items.collect()
}

fn policy_item(view: &View<'_>, row: &AccessRow) -> RemainingAccess {
    let policy = view.state.management().policies().get(&row.policy);
    let name = quote(&row.policy);
    let command = if policy.is_some_and(|it| it.definition.principals.len() == 1) {
        format!("muster policy delete {name}")
    } else {
        format!("muster policy update {name} --remove-principal {}", quote(&row.principal))
    };
    RemainingAccess {
        description: format!("the roles of the policy {}", row.policy),
        command,
        cluster: String::new(),
    }
}

fn direct_role_item(row: &AccessRow) -> RemainingAccess {
    let AccessRow { principal, role, resource, cluster, .. } = row;
    let is_at_muster = cluster == MUSTER;
    let target = match resource.split_once(' ') {
        None if is_at_muster => "enterprise".to_owned(),
        None => "cluster".to_owned(),
        Some((kind, path)) => match path.split_once('/') {
            Some((project, repo)) => format!("{kind} --project {} {}", quote(project), quote(repo)),
            None => format!("{kind} {}", quote(path)),
        },
    };
    let (program, place, description) = if is_at_muster {
        ("muster", "", format!("{role} at Muster"))
    } else {
        ("pachctl", cluster.as_str(), format!("{role} on {resource} in {cluster}"))
    };
    RemainingAccess {
        description,
        command: format!("{program} auth set {target} none {}", quote(principal)),
        cluster: place.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_direct_role_has_its_command() {
        for (cluster, resource, command) in [
            (MUSTER, "cluster", "muster auth set enterprise none user:a@x"),
            ("lab", "cluster", "pachctl auth set cluster none user:a@x"),
            ("lab", "project p", "pachctl auth set project p none user:a@x"),
            ("lab", "repo r", "pachctl auth set repo r none user:a@x"),
            ("lab", "repo p/r;x", "pachctl auth set repo --project p 'r;x' none user:a@x"),
        ] {
            let row = AccessRow {
                principal: "user:a@x".to_owned(),
                cluster: cluster.to_owned(),
                resource: resource.to_owned(),
                ..AccessRow::default()
            };
            assert_eq!(direct_role_item(&row).command, command);
        }
    }
}
