//! Accounts: the users as their connectors identify them.
//!
//! *Claims* are what the identity provider behind a connector says about a user, such as the
//! address and the groups. Each session, code and refresh token has a copy of the claims of its
//! login. The account has the newest claims, so that no such copy brings older ones back, such as a
//! group from which the user was removed.
//!
//! In this file, the *provider* is that upstream identity provider. A `Person` is one copy of the
//! claims, and `claimed` is when the provider gave them.

use std::collections::BTreeSet;

use muster_log::{Account, AccountId, BrowserSession, Grant, Person, Rejection};
use prost::Message as _;

use super::Accounts;
use super::addresses::current_address;
use super::connector_type::ConnectorType;
use super::grants::grant_invalid;
use super::table::Row;
use crate::auth::user_name::UserName;
use crate::earlier_levels::provider::is_saml_at_level_3;
use crate::level::Feature;
use crate::{LogTime, limits};

impl Row for Account {
    const MAX: usize = limits::ACCOUNTS_MAX;

    fn id(&self) -> &str {
        &self.id
    }

    fn kept_until(&self) -> LogTime {
        self.ends()
    }

    fn names(&self) -> Vec<String> {
        let addresses = self.addresses.iter().map(|address| address.email.as_str());
        let others = self.other_names.iter().map(String::as_str);
        let names = addresses
            .chain(others)
            .chain([AccountRef::of_row(self).user_id, &self.refused_address]);
        names.filter(|name| !name.is_empty()).map(UserName::folded).collect()
    }

    fn bytes(&self) -> usize {
        self.encoded_len()
    }
}

/// The key of an account: the ID of a connector, and the ID that this connector gives the user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccountRef<'a> {
    pub connector: &'a str,
    pub user_id: &'a str,
}

impl<'a> AccountRef<'a> {
    pub fn new(connector: &'a str, person: Option<&'a Person>) -> AccountRef<'a> {
        AccountRef { connector, user_id: person.map_or("", |person| &person.user_id) }
    }

    pub fn of_grant(grant: &'a Grant) -> AccountRef<'a> {
        AccountRef::new(&grant.connector_id, grant.person.as_ref())
    }

    pub fn of_session(session: &'a BrowserSession) -> AccountRef<'a> {
        AccountRef::new(&session.connector_id, session.person.as_ref())
    }

    pub fn of_id(id: &'a AccountId) -> AccountRef<'a> {
        AccountRef { connector: &id.connector_id, user_id: &id.user_id }
    }

    pub fn of_row(account: &'a Account) -> AccountRef<'a> {
        account.key.as_ref().map_or_default(AccountRef::of_id)
    }

    /// `CONNECTOR:USER_ID`, as administrators see and type it.
    pub fn name(self) -> String {
        format!("{}:{}", self.connector, self.user_id)
    }

    pub fn to_id(self) -> AccountId {
        AccountId { connector_id: self.connector.to_owned(), user_id: self.user_id.to_owned() }
    }

    /// The ID of the row in the table. No two keys have the same text, because neither part has
    /// control characters.
    pub(crate) fn text(self) -> String {
        format!("{}\n{}", self.connector, self.user_id)
    }
}

impl<'a> Accounts<'a> {
    pub fn stored_account(self, key: AccountRef<'_>) -> Option<&'a Account> {
        self.identity.sign_ins.accounts.get(&key.text(), self.entry.time)
    }

    /// The accounts that have had this address, even unverified or before its next owner.
    pub(crate) fn accounts_that_used(self, user: &UserName) -> Vec<&'a Account> {
        let mut accounts = self.accounts_named(user.address());
        accounts.retain(|account| account.addresses.iter().any(|it| user.has_address(&it.email)));
        accounts
    }

    /// A copy of the stored account, or a new account, with its expiry counted from now. The caller
    /// must store the result to change anything.
    pub(crate) fn account_or_new(self, key: AccountRef<'_>) -> Account {
        let id = key.text();
        let known = self.identity.sign_ins.accounts.get(&id, self.entry.time).cloned();
        let ends = self.entry.time + limits::ACCOUNT_RETENTION;
        let account = Account { id, key: Some(key.to_id()), ..known.unwrap_or_default() };
        account.with_ends(ends)
    }

    pub(crate) fn is_saml(self, grant: &Grant) -> bool {
        let Some(connector) = self.identity.connectors.get(&grant.connector_id) else {
            return false;
        };
        if !self.entry.has(Feature::Accounts) {
            return is_saml_at_level_3(connector);
        }
        ConnectorType::parse(&connector.r#type) == Some(ConnectorType::Saml)
    }

    /// Whether a refresh of this grant asks the provider, instead of repeating the stored claims.
    /// To ask, the connector needs the data that it has saved at the login, in `memory_sealed`.
    pub fn refresh_asks_provider(self, grant: &Grant) -> bool {
        let has_connector_data =
            grant.person.as_ref().is_some_and(|person| !person.memory_sealed.is_empty());
        has_connector_data && !self.is_saml(grant)
    }

    /// Whether the last answer of the identity provider about this account was a refusal.
    pub fn is_refused(self, account: AccountRef<'_>) -> bool {
        self.stored_account(account).is_some_and(|account| account.is_refused)
    }

    /// The groups that the identity provider last gave an account, if that is known.
    pub fn newest_groups(self, account: AccountRef<'_>) -> Option<&'a [String]> {
        let account = self.stored_account(account)?;
        let are_groups_known = account.claimed().is_some();
        if are_groups_known { Some(account.groups.as_slice()) } else { None }
    }

    /// Rejects the stored claims of a grant if the account has been refused since, or if its
    /// address has changed.
    pub(crate) fn check_stored_claims(self, grant: &Grant) -> Result<(), Rejection> {
        let account = self.account_or_new(AccountRef::of_grant(grant));
        let newest = current_address(&account);
        let has_changed = newest.zip(grant.person.as_ref()).is_some_and(|(newest, person)| {
            !UserName::are_same(&newest.email, &person.email)
                || newest.is_verified != person.email_verified
        });
        if account.is_refused || has_changed {
            return Err(grant_invalid("account"));
        }
        Ok(())
    }
}

/// One person, as a search has found them.
#[derive(Debug, Default)]
pub struct User {
    /// The principals: all spellings of the addresses of the accounts.
    pub names: BTreeSet<String>,
    pub accounts: Vec<AccountId>,
    /// Whether there is a record of a login.
    pub is_known: bool,
}

impl User {
    pub fn has_account(&self, account: AccountRef<'_>) -> bool {
        self.accounts.iter().any(|id| AccountRef::of_id(id) == account)
    }

    /// Whether the user has any spelling of this principal.
    pub fn has_name(&self, name: &str) -> bool {
        self.names.iter().any(|known| UserName::are_same(known, name))
    }
}

impl<'a> Accounts<'a> {
    /// The accounts of a connector, ordered by their user IDs.
    pub fn accounts_at(self, connector: &'a str) -> impl Iterator<Item = &'a Account> {
        let prefix = AccountRef { connector, user_id: "" }.text();
        self.identity.sign_ins.accounts.with_id_prefix(prefix)
    }
}
