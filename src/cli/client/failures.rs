//! Failed requests in pachctl's two formats, with hints that are printed to a terminal only.

use muster_state::auth::roles::ROLES;
use muster_views::denials::role_to_ask_for;
use tonic::{Code, Status};

use crate::format::go_format;
use crate::output::Failure;

/// With the code: `rpc error: code = Unknown desc = …`.
pub(crate) fn raw(status: &Status) -> Failure {
    with_hint(Failure::pachctl(go_format::rpc_error(status)), status)
}

/// Only the message.
pub(crate) fn failure_without_code(status: &Status) -> Failure {
    with_hint(Failure::pachctl(status.message()), status)
}

/// Whether a request failed because auth is not active. Only the text tells this from an unknown
/// method.
pub fn is_auth_inactive(status: &Status) -> bool {
    status.message().contains("the auth service is not activated")
}

fn with_hint(failure: Failure, status: &Status) -> Failure {
    match hint(status) {
        Some(hint) => failure.hint(hint),
        None => with_next_step(failure, status),
    }
}

/// Adds the remedy for a mistake that newcomers often make.
pub(super) fn with_next_step(failure: Failure, status: &Status) -> Failure {
    let text = status.message();
    if text.contains("unknown role") {
        // A role of Muster's own is unknown in a policy for clusters.
        let others =
            ROLES.iter().map(|role| role.name).filter(|name| !text.contains(&format!("{name:?}")));
        let roles = others.collect::<Vec<_>>().join(", ");
        return failure.next_step(format!("one of these roles: {roles}"));
    }
    if text.starts_with("new config version is")
        && let Some((_, expected)) = text.split_once("expected ")
    {
        return failure.next_step(format!(
            "write \"version: {expected}\" into the connector's file, beside its id"
        ));
    }
    match role_to_ask_for(status) {
        Some(role) => failure.ask_for_role(role),
        None => failure,
    }
}

fn hint(status: &Status) -> Option<&'static str> {
    let text = status.message();
    let by_text = [
        ("cluster ID is not unique", "choose another ID, or first run muster cluster delete ID"),
        ("enterprise license is not valid", "muster license activate"),
        (
            "cluster does not have enterprise features enabled",
            "for Muster, run muster license activate; for a cluster, run muster cluster \
             enrollment-token create",
        ),
    ];
    if let Some((_, hint)) = by_text.iter().find(|(part, _)| text.contains(part)) {
        return Some(hint);
    }
    match status.code() {
        Code::Unavailable => Some("check muster replica describe, then retry"),
        Code::DeadlineExceeded => {
            Some("check whether the request succeeded, then retry with a longer --rpc-timeout")
        }
        Code::Unauthenticated => Some("run muster login, or muster auth login for a cluster"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_raw_format_has_the_code() {
        let status = Status::unknown("no id provided for cluster");
        assert_eq!(
            raw(&status),
            Failure::pachctl("rpc error: code = Unknown desc = no id provided for cluster")
        );
        assert_eq!(failure_without_code(&status), Failure::pachctl("no id provided for cluster"));
    }
}
