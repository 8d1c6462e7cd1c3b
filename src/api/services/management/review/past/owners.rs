//! Pachyderm knows only addresses, but a question about the past is about a person.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_log::AccessFactKind as Kind;
use muster_proto::v1::ListAccessRequest;
use muster_state::auth::user_name::UserName;
use muster_state::identity::accounts::User;
use muster_state::{LogTime, State};

use super::spans::{OPEN, Spans};
use super::timeline::Timeline;
use crate::services::management::locks::with_prefix;

/// The leader records a lock within this time.
const RECORDING_DELAY: Duration = Duration::from_secs(5);

/// The principals that a named person has ever signed in with, including those that were released since.
pub(crate) fn all_addresses(state: &State, name: &str) -> Vec<String> {
    let accounts = state.accounts().accounts_of(&person(state, name));
    let addresses =
        accounts.into_iter().flat_map(|account| &account.addresses).filter(|it| it.is_verified);
    addresses.map(|it| UserName::of_address(&it.email).into_principal()).collect()
}

fn person(state: &State, name: &str) -> User {
    state.people().find_person(&with_prefix(name.trim())).unwrap_or_default()
}

/// By the case-folded principal. Empty unless the question is about one person.
pub(super) fn owned_addresses(
    state: &State,
    own: &Timeline,
    request: &ListAccessRequest,
) -> BTreeMap<String, Spans> {
    let [name] = request.principals.as_slice() else { return BTreeMap::new() };
    let accounts = person(state, name).accounts;

    let mut owned = BTreeMap::new();
    for address in all_addresses(state, name) {
        let Some(offboarding) = state.management().offboardings().get(&address) else { continue };
        if !offboarding.is_ended {
            continue;
        }
        // The address of a leaver stays locked until its next owner signs in.
        let address = UserName::folded(&address);
        let released = offboarding.begun();
        let mut locks = own.get(Kind::Locked, &address, "").iter();
        let lock = locks.find(|span| {
            span.start <= released + RECORDING_DELAY && released < span.end && span.end != OPEN
        });
        let later = Spans::since(lock.map_or(released, |span| span.end));

        let is_earlier_owner = offboarding.accounts.iter().any(|it| accounts.contains(it));
        let always = Spans::since(LogTime::NEVER);
        owned.insert(address, if is_earlier_owner { always.without(&later) } else { later });
    }
    owned
}
