//! Accounts and people, as text and as JSON.

use muster_proto::v1::{DescribeUserResponse, UserAccount};
use muster_views::users::{account_name, account_state, fields, totp_state};
use prost_types::Timestamp;
use serde::Serialize;

use crate::access::{AccessJson, access_json};
use crate::directory::format::{RemovalJson, removal_json};
use crate::format::go_format::time_json;
use crate::format::relative_time::ago;
use crate::format::table::{Table, or_dash, properties};
use crate::user::locks::{LockJson, lock_json};

pub(super) fn accounts_table(accounts: &[UserAccount], now: Option<&Timestamp>) -> String {
    let mut table = Table::of(accounts)
        .column("ADDRESS", |it| &it.address)
        .column("ACCOUNT", account_name)
        .column("STATE", account_state)
        .column("LAST LOGIN", |it| ago(it.last_login_at.as_ref(), now))
        .column("GROUPS", |it| it.groups.join(", "));
    if accounts.iter().any(|account| totp_state(account).is_some()) {
        table = table.optional("TOTP", totp_state);
    }
    table.text_or("no accounts")
}

#[derive(Serialize)]
pub(super) struct AccountJson<'a> {
    connector: &'a str,
    user_id: &'a str,
    address: &'a str,
    earlier_addresses: &'a [String],
    other_names: &'a [String],
    groups: &'a [String],
    last_login_at: Option<String>,
    state: &'static str,
    lock: &'a str,
    last_removal: Option<RemovalJson<'a>>,
    pending_removal: Option<RemovalJson<'a>>,
    refusal: &'a str,
    totp_required: bool,
    totp_enrolled_at: Option<String>,
    reported: bool,
    directory_checked_at: Option<String>,
}

pub(super) fn account_json(account: &UserAccount) -> AccountJson<'_> {
    AccountJson {
        connector: &account.connector,
        user_id: &account.user_id,
        address: &account.address,
        earlier_addresses: &account.earlier_addresses,
        other_names: &account.other_names,
        groups: &account.groups,
        last_login_at: time_json(account.last_login_at.as_ref()),
        state: account_state(account),
        lock: &account.lock,
        last_removal: account.last_removal.as_ref().map(removal_json),
        pending_removal: account.pending_removal.as_ref().map(removal_json),
        refusal: &account.refusal,
        totp_required: account.totp_required,
        totp_enrolled_at: time_json(account.totp_enrolled_at.as_ref()),
        reported: account.is_reported,
        directory_checked_at: time_json(account.directory_checked_at.as_ref()),
    }
}

pub(super) fn person_text(user: &DescribeUserResponse) -> String {
    let facts = fields(user, &|time| ago(Some(&time), user.time.as_ref()));
    let facts: Vec<_> = facts.into_iter().map(|(name, value)| (name, or_dash(&value))).collect();
    format!("{}\n{}", properties(&facts), accounts_table(&user.accounts, user.time.as_ref()))
}

#[derive(Serialize)]
pub(super) struct DescriptionJson<'a> {
    accounts: Vec<AccountJson<'a>>,
    access: Vec<AccessJson<'a>>,
    lock: Option<LockJson<'a>>,
    roles_at_muster: &'a [String],
    job_rule: &'a [String],
    sessions: u64,
    refresh_tokens: u64,
    tokens: u64,
}

pub(super) fn description_json(user: &DescribeUserResponse) -> DescriptionJson<'_> {
    DescriptionJson {
        accounts: user.accounts.iter().map(account_json).collect(),
        access: user.access.iter().map(access_json).collect(),
        lock: user.lock.as_ref().map(lock_json),
        roles_at_muster: &user.roles,
        job_rule: &user.job_rule,
        sessions: user.sessions,
        refresh_tokens: user.refresh_tokens,
        tokens: user.tokens,
    }
}
