//! Locking and unlocking a user, and finishing an offboarding.

use muster_proto::v1::{
    AccessRow, DescribeLockRequest, DescribeUserRequest, GetAccessRequest, GetAccessResponse,
    LockUserRequest, UnlockUserRequest, WithdrawRolesRequest, WithdrawRolesResponse,
};
use muster_state::auth::principal::ALL_CLUSTER_USERS;
use muster_state::auth::user_name::UserName;
use muster_views::enrollment::{ended_tokens_text, token_names};
use muster_views::users::{LAST_ADMINISTRATOR, absence_text, role_fate};
use tonic::Status;

use super::api;
use super::locks::{PATH, lock_url};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::inputs::principals::known_addresses;
use crate::console::plan::Plan;
use crate::console::request_context::{RequestContext, url};
use crate::console::text::{count, sentence};

pub(super) const LOCK_PATH: &str = "/console/locks/lock";

/// What Muster knows about the user in the parameter `user`.
async fn find_user(context: &RequestContext) -> Result<GetAccessResponse, Status> {
    let principal = context.get("user").trim().to_owned();
    if principal.is_empty() {
        return Err(Status::invalid_argument("the URL does not specify a user"));
    }
    if principal == ALL_CLUSTER_USERS || (principal.contains(':') && !UserName::is_user(&principal))
    {
        return Err(Status::invalid_argument("only users can be locked: enter an e-mail address"));
    }
    Ok(api(context).get_access(GetAccessRequest { principal, filter: None }).await?.into_inner())
}

pub(in crate::console) async fn choose(context: &RequestContext) -> Outcome {
    let next = url(LOCK_PATH, &[("user", context.get("user").trim())]);
    Form::new(context, "Lock a user", muster("user lock USER"), PATH)
        .effect("The next page states what the lock does, and asks you to confirm it.")
        .field(
            Field::new("user", "E-mail address", "")
                .hint("Or a login name (not case-sensitive).")
                .suggest(known_addresses(context).await)
                .required(),
        )
        .run_then("Continue", &next, async { find_user(context).await.map(|_| String::new()) })
        .await
}

pub(in crate::console) async fn lock(context: &RequestContext) -> Outcome {
    let found = find_user(context).await?;
    let user = found.principal.as_str();
    let address = UserName::address_in(user).unwrap_or(user);

    let command = muster("user lock").argument(address);
    let mut form = Form::new(context, &format!("Lock {address}"), command, PATH)
        .effect(
            "The user can no longer sign in, and their sessions end. Every managed cluster \
             revokes their tokens; an unreachable one does so when it returns. Programs that use \
             these tokens fail.",
        )
        .effect(
            "If the user has an ID token for a cluster, the clusters' signing key is replaced. Other \
             users stay signed in, but need a new ID token for their next login to a cluster.",
        )
        .effect(
            "A lock does not stop the user's pipelines, revoke the robot tokens that they have \
             created, or close open streams.",
        )
        .effect(
            "In clusters without an agent, the tokens stay valid. The user's roles and data \
             remain.",
        );

    let person = api(context).describe_user(DescribeUserRequest { user: user.to_owned() }).await;
    let person = person.map_or_default(tonic::Response::into_inner);
    if person.is_last_administrator {
        form = form.effect(sentence(LAST_ADMINISTRATOR));
    }
    let tokens = token_names(&person.enrollment_tokens);
    if !tokens.is_empty() {
        form = form.effect(format!(
            "The user's enrollment tokens are revoked: {tokens}. Tell whoever holds one."
        ));
    }
    if found.lock.is_some() {
        form = form.effect(
            "The user is locked already, and the lock keeps its reason and author. The clusters revoke \
             the user's tokens again and confirm the lock.",
        );
    } else if found.groups_seen_at.is_none() {
        form = form
            .effect("Check the spelling: Muster locks the address even if it belongs to no user.");
    }
    if context.principal.as_ref().is_some_and(|visitor| UserName::are_same(visitor, user)) {
        form = form.effect("This is your own account. Only another administrator can unlock it.");
    }

    form.field(Field::new("reason", "Reason", "").hint("For other administrators; optional."))
        .confirm_name(address)
        .run_then("Lock the user", &lock_url(user), async {
            let reason = context.get("reason").trim().to_owned();
            let request = LockUserRequest { user: user.to_owned(), reason };
            let done = api(context).lock_user(request).await?.into_inner();
            if !done.known && done.ended_enrollment_tokens.is_empty() {
                // The next page warns of this, and must not also look like a success.
                return Ok(String::new());
            }
            let ended = ended_tokens_text(&done.ended_enrollment_tokens);
            let ended = ended.map_or_default(|text| format!(" Also, {text}."));
            Ok(format!(
                "{address} is locked. At Muster, {}, {} and {} were revoked.{ended}",
                count(done.tokens, "token"),
                count(done.refresh_tokens, "refresh token"),
                count(done.sessions, "session")
            ))
        })
        .await
}

pub(in crate::console) async fn unlock(context: &RequestContext) -> Outcome {
    let user = find_user(context).await?.principal;
    let address = UserName::address_in(&user).unwrap_or(&user);
    let command = muster("user unlock").argument(address);
    let mut form = Form::new(context, &format!("Unlock {address}"), command, &lock_url(&user))
        .effect(
            "The user can sign in again with the roles that remain. Revoked tokens stay revoked.",
        );
    let lock = api(context).describe_lock(DescribeLockRequest { user: user.clone() }).await;
    if let Some(text) = absence_text(&lock.map_or_default(|it| it.into_inner().absent_from)) {
        form = form.effect(sentence(&text));
    }
    form.run_then("Unlock the user", PATH, async {
        let done = api(context).unlock_user(UnlockUserRequest { user: user.clone() }).await?;
        let state = if done.get_ref().was_locked { "is unlocked" } else { "was not locked" };
        Ok(format!("{address} {state}."))
    })
    .await
}

pub(in crate::console) async fn release(context: &RequestContext) -> Outcome {
    let user = find_user(context).await?.principal;
    let address = UserName::without_prefix(&user);
    let successor = context.get("successor").trim();
    let request = WithdrawRolesRequest {
        user: user.clone(),
        successor: successor.to_owned(),
        ..WithdrawRolesRequest::default()
    };
    let planned = api(context)
        .withdraw_roles(WithdrawRolesRequest { dry_run: true, ..request.clone() })
        .await;

    let mut command = muster("user release").argument(address);
    if !successor.is_empty() {
        command = command.flag("--to", successor);
    }
    let form = Form::new(context, &format!("Release {address}"), command, &lock_url(&user))
        .effect(
            "The address loses its roles at Muster, in policies and in every managed cluster. This cannot be \
             undone. It stays locked until its next owner signs in.",
        )
        .field(
            Field::new("successor", "Successor", "")
                .hint("Optional. A colleague who has signed in before gets the direct roles, such as the ownership of projects.")
                .suggest(known_addresses(context).await),
        )
        .destructive()
        .with_plan(planned.as_ref().map_or_default(|plan| Plan::of_lines(release_lines(plan.get_ref()))));
    form.run("Release the address", async {
        planned?;
        let done = api(context).withdraw_roles(request).await?.into_inner();
        let shortfalls: String =
            done.shortfalls.iter().flat_map(|it| [" ".to_owned(), sentence(it)]).collect();
        Ok(format!("The clusters are taking the roles from {address}.{shortfalls}"))
    })
    .await
}

fn release_lines(plan: &WithdrawRolesResponse) -> Vec<String> {
    let line = |row: &AccessRow| {
        let place = if row.cluster.is_empty() {
            "at Muster".to_owned()
        } else {
            format!("in {}", row.cluster)
        };
        format!("{} on {} {place} {}.", row.role, row.resource, role_fate(plan, row))
    };
    let mut lines: Vec<String> = plan.rows.iter().map(line).collect();
    if lines.is_empty() {
        lines.push("Muster knows of no role of this address.".to_owned());
    }
    lines.extend(plan.effects.as_ref().map_or_default(muster_views::effects::lines));
    lines
}
