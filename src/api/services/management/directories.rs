//! The directories that Muster follows, and the removals that their brakes hold.

use std::cmp::Reverse;

use muster_actors::directory::FollowedConnector;
use muster_identity::issuer::Issuer;
use muster_log::{Absence, Account, DecideRemovals, Finding, ScimKind};
use muster_login::scim;
use muster_proto::v1::{
    DecideRemovalsRequest, DecideRemovalsResponse, Directory, ListDirectoriesRequest,
    ListDirectoriesResponse, Removal, Removals,
};
use muster_replica::Call;
use muster_state::directory::findings::{is_absent, reason};
use muster_state::directory::scim::content_of;
use muster_state::identity::accounts::AccountRef;
use muster_state::identity::addresses::current_address;
use muster_state::{LogTime, State};
use prost::Message as _;
use tonic::Status;

use super::require_level;
use super::users::count;
use super::{ManagementService, View};
use muster_state::level::Feature;

const LIST_BYTES_MAX: usize = 1 << 20;
const UNMATCHED_MAX: usize = 10_000;

pub(super) async fn list(
    service: &ManagementService,
    call: Call,
    state: State,
    request: ListDirectoriesRequest,
) -> Result<ListDirectoriesResponse, Status> {
    require_level(&state, Feature::People)?;
    let mut followed = service.server.followed_connectors(&state);
    let is_one = !request.connector.is_empty();
    if is_one {
        followed.retain(|it| it.record.id == request.connector);
    }
    if is_one && followed.is_empty() {
        return Err(Status::not_found(
            "no connector with this ID has followDirectory or scimToken",
        ));
    }

    let work = move |view: &View<'_>| {
        let mut directories: Vec<_> = followed.iter().map(|it| directory(view, it)).collect();
        if !is_one {
            directories.iter_mut().for_each(drop_lists);
        }
        Ok(ListDirectoriesResponse { directories, time: view.now.to_proto() })
    };
    service.search(&call, state, work).await
}

fn drop_lists(directory: &mut Directory) {
    directory.unmatched.clear();
    for removals in directory.held.iter_mut().chain(&mut directory.removed) {
        removals.listed.clear();
    }
}

fn directory(view: &View<'_>, followed: &FollowedConnector) -> Directory {
    let id = &followed.record.id;
    let settings = followed.connector.directory();
    let accounts: Vec<&Account> = view.search.scan(view.state.accounts_at(id)).collect();
    let present: Vec<&Account> = accounts.iter().copied().filter(|it| !is_absent(it)).collect();

    let review = view.state.review_removals(id, settings.removal_percent_max);
    let held =
        review.held.iter().filter_map(|it| removal_at(view.state, id, &it.finding, it.since));
    let mut removed: Vec<Removal> = accounts.iter().copied().filter_map(last_removal).collect();
    removed.sort_by_key(|removal| Reverse(removal.time.map(|time| time.seconds)));

    let source = if settings.is_polled {
        ldap_facts(view.state, id)
    } else {
        scim_facts(view.state, id, &present)
    };
    Directory {
        connector: id.clone(),
        accounts: count(present.iter()),
        max_removal_percent: settings.removal_percent_max.into(),
        held: Some(limited(held)),
        held_version: if review.held.is_empty() { String::new() } else { review.version() },
        removed: Some(limited(removed)),
        ..source
    }
}

fn ldap_facts(state: &State, id: &str) -> Directory {
    let status = state.directory(id).map(|it| it.status.clone()).unwrap_or_default();
    Directory {
        users_checked_at: LogTime(status.users_checked_us).to_proto(),
        groups_checked_at: LogTime(status.groups_checked_us).to_proto(),
        error: status.error,
        ..Directory::default()
    }
}

fn scim_facts(state: &State, id: &str, present: &[&Account]) -> Directory {
    let table = state.scim_table(id);
    let issuer = state.identity().config().and_then(|config| Issuer::new(&config.issuer));
    let mut unmatched = present.to_vec();
    unmatched.retain(|account| {
        let key = AccountRef::of_row(account);
        table.user_of_account(key.user_id).is_none_or(|user| content_of(user).is_inactive)
            && state.pending_finding(key).absence() == Absence::None
            && !state.management().locks().is_account_locked(key)
    });

    Directory {
        scim_url: issuer.map_or_else(|| format!("ISSUER/scim/{id}"), |it| scim::base_url(&it, id)),
        last_request_at: state
            .directory(id)
            .and_then(|it| LogTime(it.status.scim_request_us).to_proto()),
        scim_users: count(table.all(ScimKind::User)),
        scim_groups: count(table.all(ScimKind::Group)),
        unmatched_total: count(unmatched.iter()),
        unmatched: unmatched.into_iter().take(UNMATCHED_MAX).map(address_of).collect(),
        ..Directory::default()
    }
}

fn address_of(account: &Account) -> String {
    current_address(account).map(|address| address.email.clone()).unwrap_or_default()
}

fn removal(account: &Account, finding: &Finding, time: LogTime) -> Removal {
    Removal {
        address: address_of(account),
        user_id: finding.user_id.clone(),
        reason: reason(finding),
        locks: finding.absence() != Absence::None,
        time: time.to_proto(),
    }
}

pub(crate) fn removal_at(
    state: &State,
    connector: &str,
    finding: &Finding,
    time: LogTime,
) -> Option<Removal> {
    let account = state.stored_account(AccountRef { connector, user_id: &finding.user_id })?;
    Some(removal(account, finding, time))
}

pub(super) fn last_removal(account: &Account) -> Option<Removal> {
    let past = account.last_removal.as_ref()?;
    Some(removal(account, past.finding.as_ref()?, LogTime(past.removed_us)))
}

pub(crate) fn limited(all: impl IntoIterator<Item = Removal>) -> Removals {
    let mut removals = Removals::default();
    let mut bytes = 0;
    for removal in all {
        removals.total += 1;
        bytes += removal.encoded_len();
        if bytes <= LIST_BYTES_MAX {
            removals.listed.push(removal);
        }
    }
    removals
}

pub(super) async fn decide(
    service: &ManagementService,
    call: Call,
    state: State,
    request: DecideRemovalsRequest,
) -> Result<DecideRemovalsResponse, Status> {
    require_level(&state, Feature::People)?;
    let command = DecideRemovals {
        connector_id: request.connector,
        version: request.version,
        approves: request.approve,
    };
    service.server.directory.send(call, command).await?;
    Ok(DecideRemovalsResponse {})
}
