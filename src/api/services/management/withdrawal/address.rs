//! Frees an address: its roles end or go to a successor, and its next owner can sign in.

use std::collections::BTreeSet;

use muster_log::command::Kind;
use muster_log::{
    ModifyRoleBinding, ReleaseFromLock, RemoveAccessPolicy, RoleWithdrawal, SetAccessPolicy,
    WithdrawRoles,
};
use muster_pachyderm::auth_v2::ResourceType;
use muster_proto::v1::{ListAccessRequest, WithdrawRolesRequest};
use muster_replica::CallError;
use muster_state::State;
use muster_state::auth::bindings::Resource;
use muster_state::auth::user_name::{UserName, check_user};
use muster_state::identity::accounts::AccountRef;
use muster_views::shell::quote;
use tonic::Status;

use super::{Plan, own_rows};
use crate::principals::{Judge, present_names};
use crate::services::management::View;
use crate::services::management::locks::with_prefix;

pub(super) fn plan(view: &View<'_>, request: &WithdrawRolesRequest) -> Result<Plan, Status> {
    let state = view.state;
    let user = with_prefix(request.user.trim());
    check_user(&user).map_err(CallError::Rejected)?;
    let email = UserName::without_prefix(&user);
    let is_locked = state.management().locks().is_locked(&user);
    if !is_locked && state.accounts().is_current(email) {
        return Err(Status::failed_precondition(format!(
            "an active account has this address: if its owner has left, first run muster user lock {}; if \
             the owner has returned with a new account, add --force, which keeps the roles",
            quote(email)
        )));
    }

    let mut plan = Plan::default();
    let of_user =
        ListAccessRequest { principals: vec![user.clone()], ..ListAccessRequest::default() };
    plan.response.rows = own_rows(view, of_user, |it| UserName::are_same(it, &user))?;
    let successor = successor(state, &user, request.successor.trim())?;
    let person = state.people().find_person(&user).unwrap_or_default();
    let is_same_person = present_names(state, &person).contains(&successor);

    plan.steps.extend(policy_steps(state, &user, is_same_person.then_some(&successor)));
    let at_muster = binding_steps(state, &user, &successor);
    let has_roles = !plan.response.rows.is_empty() || !plan.steps.is_empty();
    let is_held = state.accounts().is_held(email);
    if !has_roles && !is_locked && !is_held && state.management().locks().get(&user).is_none() {
        return Err(Status::not_found(
            "Muster knows neither an account nor a role with this address",
        ));
    }

    // A lock without an account has nothing else that could stay locked.
    if is_held {
        plan.steps.push(ReleaseFromLock { user: user.clone(), account: String::new() }.into());
    } else if is_locked {
        plan.response.shortfalls.push(format!(
            "{user} stays locked, because Muster knows no account of it: to give the address to somebody \
             else, run muster user unlock"
        ));
    }
    let withdrawal = RoleWithdrawal {
        principal: user.clone(),
        successor: successor.clone(),
        ..RoleWithdrawal::default()
    };
    plan.steps.push(WithdrawRoles { clusters: Vec::new(), withdrawal: Some(withdrawal) }.into());
    // The caller may need these roles for the other steps.
    plan.steps.extend(at_muster);

    plan.response.is_same_person = is_same_person;
    plan.response.successor = successor;
    plan.response.user = user;
    Ok(plan)
}

/// The principal with which the successor signs in. A mistyped name would lose the roles for good.
fn successor(state: &State, user: &str, given: &str) -> Result<String, Status> {
    if given.is_empty() {
        return Ok(String::new());
    }
    let judge = Judge::new(state);
    let mut name = with_prefix(given);
    check_user(&name).map_err(CallError::Rejected)?;
    if let [meant] = judge.meant(&name).as_slice() {
        name.clone_from(meant);
    }

    let problem = if UserName::are_same(&name, user) {
        "it is the address that loses the roles".to_owned()
    } else if state.management().locks().is_locked(&name) {
        format!("{name} is locked")
    } else if let Some(remark) = judge.remark(&name) {
        remark
    } else {
        return Ok(name);
    };
    Err(Status::invalid_argument(format!("the successor cannot get the roles: {problem}")))
}

fn policy_steps(state: &State, user: &str, replacement: Option<&String>) -> Vec<Kind> {
    // After a restore, an offboarding must not confirm the restored policies.
    let keep_newer = state.management().unconfirmed_restore().is_some();
    let mut steps = Vec::new();
    for stored in state.management().policies().iter() {
        let mut policy = stored.definition.clone();
        policy.principals.retain(|it| !UserName::are_same(it, user));
        if policy.principals == stored.definition.principals {
            continue;
        }
        policy.principals.extend(replacement.cloned());
        steps.push(if policy.principals.is_empty() {
            RemoveAccessPolicy { name: policy.name, keep_newer }.into()
        } else {
            SetAccessPolicy { policy: Some(policy), keep_newer, if_version: String::new() }.into()
        });
    }
    steps
}

fn binding_steps(state: &State, user: &str, successor: &str) -> Vec<Kind> {
    let mut steps = Vec::new();
    for (resource, binding) in state.auth().bindings().iter() {
        let (kind, name) = match resource {
            Resource::Cluster => (ResourceType::Cluster, String::new()),
            Resource::Project(project) => (ResourceType::Project, project.to_string()),
            Resource::Repo(project, repo) => (ResourceType::Repo, format!("{project}/{repo}")),
        };
        let set = |principal: &str, roles: BTreeSet<&str>| -> Kind {
            let resource = Some(muster_log::Resource { r#type: kind.into(), name: name.clone() });
            let roles = roles.into_iter().map(str::to_owned).collect();
            ModifyRoleBinding { resource, principal: principal.to_owned(), roles }.into()
        };

        let own: Vec<_> = binding.iter().filter(|(it, _)| UserName::are_same(it, user)).collect();
        if !own.is_empty() && !successor.is_empty() {
            let lists = own.iter().map(|(_, roles)| *roles).chain(binding.get(successor));
            steps.push(set(
                successor,
                lists.flat_map(|it| it.iter()).map(|role| role.name).collect(),
            ));
        }
        steps.extend(own.iter().map(|(spelling, _)| set(spelling, BTreeSet::new())));
    }
    steps
}

/// The name under which the previous owner of an address stays locked.
pub(super) fn remaining_lock(before: &State, after: &State, user: &str) -> String {
    let accounts = before.management().locks().of_address(user).flat_map(|lock| &lock.accounts);
    let mut locks =
        accounts.flat_map(|id| after.management().locks().of_account(AccountRef::of_id(id)));
    locks.next().map_or_default(|lock| lock.user.clone())
}
