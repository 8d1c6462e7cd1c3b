//! The checklist of an offboarding: what a lock does not end, each with the command that does.

use std::collections::BTreeSet;

use muster_proto::v1::{
    ListAccessRequest, ListRemainingAccessRequest, ListRemainingAccessResponse, RemainingAccess,
};
use muster_state::auth::principal::ROBOT_PREFIX;
use muster_state::auth::user_name::UserName;
use muster_views::review::role_text;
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
    // A policy has rows in many clusters.
    let mut policies = BTreeSet::new();
    for row in own {
        let command =
            format!("muster user release {}", quote(UserName::without_prefix(&row.principal)));
        let mut add = |description| {
            items.push(RemainingAccess {
                description,
                command: command.clone(),
                cluster: String::new(),
            });
        };
        if !row.policy.is_empty() && policies.insert((&row.policy, &row.principal)) {
            add(format!("the roles of the policy {}", row.policy));
        }
        if row.source == "person" {
            add(role_text(row));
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
