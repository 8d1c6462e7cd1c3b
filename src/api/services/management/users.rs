//! The accounts of users, and what a person can reach.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use muster_identity::connectors::job::JOB_DOMAIN;
use muster_log::{Account, ForgetAccounts};
use muster_proto::v1::{
    DescribeUserRequest, DescribeUserResponse, ForgetUsersRequest, ForgetUsersResponse,
    GetAccessRequest, ListUsersRequest, ListUsersResponse, UserAccount,
};
use muster_replica::{Call, CallError};
use muster_state::auth::bindings::Resource;
use muster_state::auth::principal::GROUP_PREFIX;
use muster_state::auth::user_name::{UserName, check_user};
use muster_state::identity::accounts::{AccountRef, User};
use muster_state::identity::addresses::current_address;
use muster_state::identity::table::Row as _;
use muster_state::{LogTime, State};
use muster_system::saturating_cast;
use prost::Message as _;
use tonic::Status;

use super::enrollment::token_message;
use super::locks::{lock_message, with_prefix};
use super::{ManagementService, View, access, directories, review};
use crate::principals::present_names;

const PAGE_MAX: usize = 500;
/// A page ends with the account that exceeds this size.
const PAGE_BYTES_TARGET: usize = 1 << 20;

fn account_message(view: &View<'_>, account: &Account) -> UserAccount {
    let state = view.state;
    let key = AccountRef::of_row(account);
    let current = current_address(account).cloned().unwrap_or_default();
    let earlier =
        account.addresses.iter().filter(|it| !it.is_passed_on && it.email != current.email);
    let locks = state.management().locks();
    let mut lock = locks.of_account(key).next();
    if lock.is_none() && !current.is_passed_on {
        lock = locks.of_address(&UserName::of_address(&current.email).into_principal()).next();
    }

    let status = state.directory_view().directory(key.connector).map(|directory| &directory.status);
    let checked_us = status.map_or(0, |it| it.users_checked_us.min(it.groups_checked_us));

    let last_login = LogTime::from_micros(current.seen_us.max(account.cluster_login_us));

    let record = state.identity().connectors().get(key.connector);
    let connector = record.and_then(|record| (view.open_connector)(record));
    let enrollment = state.accounts().enrollment_of(key, &current.email, &account.other_names);
    let refusal = match enrollment.filter(|it| view.now < it.blocked_until()) {
        Some(blocked) => format!(
            "{} wrong one-time codes block it for another {} min",
            blocked.wrong_codes,
            (blocked.blocked_until() - view.now).as_secs().div_ceil(60)
        ),
        None => account.refusal_reason.clone(),
    };

    UserAccount {
        totp_required: connector.is_some_and(|connector| connector.requires_totp()),
        totp_enrolled_at: enrollment.and_then(|it| it.enrolled().to_proto()),
        last_removal: directories::last_removal(account),
        pending_removal: directories::pending_removal(state, account),
        is_reported: account.is_reported,
        refusal,
        directory_checked_at: LogTime::from_micros(checked_us).to_proto(),
        connector: key.connector.to_owned(),
        user_id: key.user_id.to_owned(),
        earlier_addresses: earlier.map(|address| address.email.clone()).collect(),
        other_names: account.other_names.clone(),
        groups: account.groups.clone(),
        last_login_at: if account.is_reported { None } else { last_login.to_proto() },
        address: current.email,
        lock: lock.map_or_default(|lock| lock.user.clone()),
        connector_deleted: record.is_none(),
        connector_type: record.map_or_default(|connector| connector.r#type.clone()),
    }
}

#[expect(clippy::unnecessary_wraps, reason = "all reads of the service have one signature")]
pub(super) fn list(
    view: &View<'_>,
    request: &ListUsersRequest,
) -> Result<ListUsersResponse, Status> {
    let text = UserName::folded(request.text.trim());
    let is_wanted = |account: &&Account| {
        let connector = AccountRef::of_row(account).connector;
        account.id >= request.page_token
            && (request.connector.is_empty() || connector == request.connector)
            && (text.is_empty() || account.names().iter().any(|name| name.contains(&text)))
    };

    let mut page = ListUsersResponse { time: view.now.to_proto(), ..ListUsersResponse::default() };
    let mut bytes = 0;
    for account in
        view.search.scan(view.state.identity().sign_ins().accounts.iter()).filter(is_wanted)
    {
        if page.accounts.len() == PAGE_MAX || bytes > PAGE_BYTES_TARGET {
            page.next_page_token.clone_from(&account.id);
            break;
        }
        bytes += account.encoded_len();
        page.accounts.push(account_message(view, account));
    }
    Ok(page)
}

pub(super) fn describe(
    view: &View<'_>,
    request: &DescribeUserRequest,
) -> Result<DescribeUserResponse, Status> {
    let name = with_prefix(request.user.trim());
    check_user(&name).map_err(CallError::Rejected)?;
    let mut person = view.state.people().find_person(&name).map_err(CallError::Rejected)?;
    // A lock of a login name that has matched nobody does not apply to whoever has that name now.
    let is_login_name = !person.accounts.is_empty() && !name.contains('@');
    let address = if is_login_name { person.names.first() } else { None };
    let lock = view.state.people().applying_lock(address.unwrap_or(&name));
    let job_rule = job_rule(view, &name).unwrap_or_default();
    if !person.is_known {
        if let Some(lock) = lock {
            person.accounts.clone_from(&lock.accounts);
        } else if job_rule.is_empty() && !review::is_named(view, &name) {
            return Err(Status::not_found(
                "Muster knows no login of this user, and no role is assigned to them",
            ));
        }
    }

    let accounts = view.state.accounts().accounts_of(&person).into_iter();
    // An address that no policy could name has no access to show.
    let access = principals(view.state, &person).into_iter().filter_map(|principal| {
        access::of_principal(view, &GetAccessRequest { principal, filter: None }).ok()
    });
    let enrollment_tokens = view.state.people().enrollment_tokens_of(&with_prefix(&request.user));
    Ok(DescribeUserResponse {
        is_last_administrator: crate::guards::is_last_administrator(view.state, &name),
        accounts: accounts.map(|account| account_message(view, account)).collect(),
        access: access.collect(),
        lock: lock.map(lock_message),
        time: view.now.to_proto(),
        job_rule,
        enrollment_tokens: enrollment_tokens.into_iter().map(token_message).collect(),
        ..at_muster(view, &person)
    })
}

/// A job is named by its address, or by the ID of its connector.
fn job_rule(view: &View<'_>, name: &str) -> Option<Vec<String>> {
    let user = UserName::of_principal(name)?;
    let id = user.address().trim_end_matches(&format!("@{JOB_DOMAIN}"));
    let connector = (view.open_connector)(view.state.identity().connectors().get(id)?)?;
    Some(connector.for_jobs()?.rule())
}

/// One spelling of each address, the one with the last login first.
pub(super) fn principals(state: &State, person: &User) -> Vec<String> {
    let last_login = |name: &String| {
        let spellings = state.management().users().spellings(name);
        spellings.into_iter().find(|known| known.user == *name).map(|known| known.seen_us)
    };
    let mut names: Vec<String> = person.names.iter().cloned().collect();
    names.sort_by_key(|name| Reverse(last_login(name)));

    let mut folded = BTreeSet::new();
    names.retain(|name| folded.insert(UserName::folded(name)));
    names
}

/// A description with only the roles, sessions and tokens at Muster itself.
fn at_muster(view: &View<'_>, person: &User) -> DescribeUserResponse {
    let auth = view.state.auth();
    // The next login to Muster gives the person the groups of the account.
    let groups =
        view.state.accounts().accounts_of(person).into_iter().flat_map(|account| &account.groups);
    let groups: Vec<String> = groups.map(|group| format!("{GROUP_PREFIX}{group}")).collect();
    // The roles of a former address stay stored, but no login gets them any more.
    let mut names = present_names(view.state, person);
    if !person.is_known {
        names.extend(person.names.iter().cloned());
    }
    let permissions = names
        .iter()
        .chain(&groups)
        .filter_map(|name| auth.effective_permissions(name, &Resource::Cluster).ok());
    let mut roles: BTreeSet<&str> =
        permissions.flat_map(|granted| granted.roles).map(|role| role.name).collect();
    // As in the access review, a locked user has no roles through groups.
    if person.names.iter().any(|name| view.state.management().locks().is_locked(name)) {
        let bindings =
            auth.bindings().iter().filter(|(resource, _)| matches!(resource, Resource::Cluster));
        let entries = bindings.flat_map(|(_, binding)| binding.iter());
        let own =
            entries.filter(|(holder, _)| names.iter().any(|name| name.as_str() == &***holder));
        roles = own.flat_map(|(_, bound)| bound.iter()).map(|role| role.name).collect();
    }
    let tokens = person.names.iter().flat_map(|name| {
        let own =
            auth.tokens().by_subject_prefix(name).filter(|(_, token)| *token.subject == **name);
        own.filter(|(_, token)| !token.is_expired(view.now))
    });

    let identity = view.state.identity();
    let sessions = view.search.scan(identity.sign_ins().sessions.iter());
    let sessions = sessions
        .filter(|it| view.now <= it.ends() && person.has_account(AccountRef::of_session(it)));
    let families =
        view.search.scan(identity.refresh_tokens().iter()).filter(|it| view.now <= it.ends());
    let grants = families.filter_map(|family| family.grant.as_ref());

    DescribeUserResponse {
        roles: roles.into_iter().map(str::to_owned).collect(),
        sessions: count(sessions),
        refresh_tokens: count(
            grants.filter(|grant| person.has_account(AccountRef::of_grant(grant))),
        ),
        tokens: count(tokens),
        ..DescribeUserResponse::default()
    }
}

pub(super) fn count(items: impl Iterator) -> u64 {
    saturating_cast::<u64>(items.count())
}

pub(super) async fn forget(
    service: &ManagementService,
    call: Call,
    state: State,
    request: ForgetUsersRequest,
) -> Result<ForgetUsersResponse, Status> {
    let command = ForgetAccounts { connector_id: request.connector.clone() };
    let counted = service.admission.search(&call, move |search| {
        let accounts = search.scan(state.identity().sign_ins().accounts.iter());
        count(accounts.filter(|account| AccountRef::of_row(account).connector == request.connector))
    });
    let before = counted.await?;

    let accounts = service.server.session.send(call, command).await?.number;
    Ok(ForgetUsersResponse { accounts, remaining: before.saturating_sub(accounts) })
}
