//! Releases an address: its roles end or go to a successor, and it waits for its next owner.

use muster_proto::v1::{ListAccessRequest, WithdrawRolesRequest};
use muster_replica::CallError;
use muster_state::State;
use muster_state::auth::user_name::{UserName, check_user};
use muster_state::level::Feature;
use muster_state::people::offboarding::plan::Successor;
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
    if state.has_active_owner(&user, view.now) {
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

    let is_known = state.accounts().is_held(email)
        || state.management().locks().get(&user).is_some()
        || state.management().offboardings().get(&user).is_some();
    if plan.response.rows.is_empty() && !is_known && !is_locked && !state.people().has_roles(email)
    {
        return Err(Status::not_found(
            "Muster knows neither an account nor a role with this address",
        ));
    }

    let receiver = if successor.is_empty() {
        Successor::Nobody
    } else if is_same_person {
        Successor::NewAddress(&successor)
    } else {
        Successor::Colleague(&successor)
    };
    plan.steps = state.release_steps(&user, receiver, view.now);
    if !state.has(Feature::Offboardings) {
        plan.response.shortfalls.push(format!(
            "until the upgrade is finalized, nothing keeps these roles from returning: repeat this command \
             after muster upgrade finalize, or admit a newcomer with muster user release {} --force",
            quote(email)
        ));
    }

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

/// The lock that keeps the previous owner of an address out.
pub(super) fn remaining_lock(state: &State, user: &str) -> String {
    state.management().locks().of_address(user).next().map_or_default(|lock| lock.user.clone())
}
