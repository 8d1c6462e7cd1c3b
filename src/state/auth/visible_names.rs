//! New principals and groups need names without invisible characters. Existing ones stay valid.

use muster_log::Rejection;

use super::bindings::Resource;
use crate::State;
use crate::names::check_visible;

/// A principal that has roles or a token exists already.
pub(super) fn check_principal_visible(
    state: &State,
    field: &'static str,
    name: &str,
) -> Result<(), Rejection> {
    let auth = state.auth();
    let has_roles = || {
        auth.bindings().get(&Resource::Cluster).is_some_and(|binding| binding.contains_key(name))
    };
    let has_token =
        || auth.tokens().by_subject_prefix(name).any(|(_, token)| *token.subject == *name);
    check_visible(field, name)
        .or_else(|rejection| if has_roles() || has_token() { Ok(()) } else { Err(rejection) })
}

pub(super) fn check_group_visible(state: &State, name: &str) -> Result<(), Rejection> {
    let has_members = || state.auth().groups().members(name).next().is_some();
    check_visible("group", name)
        .or_else(|rejection| if has_members() { Ok(()) } else { Err(rejection) })
}
