//! Finds out whom a typed name means, such as `joan` for `user:joan@example.com`. All questions about
//! access resolve their names here, so that their answers agree.

use muster_identity::connectors::job::JOB_DOMAIN;
use muster_replica::CallError;
use muster_state::auth::principal::{ALL_CLUSTER_USERS, GROUP_PREFIX};
use muster_state::auth::user_name::UserName;
use muster_views::shell::quote;
use tonic::Status;

use super::locks::with_prefix;
use super::users::principals;
use super::{View, review};

pub(super) struct ResolvedName {
    /// The principal that the name stands for.
    pub(super) principal: String,
    /// All addresses of that person, because tokens and roles of an earlier one can remain.
    pub(super) addresses: Vec<String>,
    /// Present if the name matches nobody. An answer without roles would look like good news.
    pub(super) warning: Option<String>,
}

pub(super) fn resolve(view: &View<'_>, name: &str) -> ResolvedName {
    let name = name.trim();
    let principal = if name == ALL_CLUSTER_USERS { name.to_owned() } else { with_prefix(name) };
    let mut resolved = ResolvedName { principal, addresses: Vec::new(), warning: None };

    if UserName::is_user(&resolved.principal) {
        match view.state.people().find_person(&resolved.principal) {
            Ok(person) if person.is_known => resolved.addresses = principals(view.state, &person),
            Ok(_) => {}
            // Several people have this login name.
            Err(rejection) => {
                resolved.warning =
                    Some(Status::from(CallError::Rejected(rejection)).message().to_owned());
                return resolved;
            }
        }
    }

    let is_address =
        resolved.addresses.iter().any(|it| it.eq_ignore_ascii_case(&resolved.principal));
    match resolved.addresses.first() {
        Some(newest) if !is_address => resolved.principal.clone_from(newest),
        None if !is_known(view, &resolved.principal) => {
            resolved.warning = Some(unknown_warning(view, name));
        }
        _ => {}
    }
    resolved
}

fn is_known(view: &View<'_>, principal: &str) -> bool {
    if principal == ALL_CLUSTER_USERS || principal.ends_with(&format!("@{JOB_DOMAIN}")) {
        return true;
    }
    if let Some(group) = principal.strip_prefix(GROUP_PREFIX) {
        let accounts = view.search.scan(view.state.identity().sign_ins().accounts.iter());
        if accounts.flat_map(|account| &account.groups).any(|it| it.eq_ignore_ascii_case(group)) {
            return true;
        }
    }
    view.state.management().locks().is_locked(principal) || review::is_named(view, principal)
}

fn unknown_warning(view: &View<'_>, name: &str) -> String {
    let as_group = format!("{GROUP_PREFIX}{name}");
    if !name.contains(':') && is_known(view, &as_group) {
        return format!("Muster knows no user {name:?}; for the group, write {}", quote(&as_group));
    }
    format!(
        "Muster knows nobody named {name:?}, so this answer may lack the roles of whom you mean"
    )
}
