//! Accounts: the users as their connectors identify them. An account has the newest claims of its
//! identity provider, so that no session or refresh token brings older ones back.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use muster_log::{
    Account, AccountId, BrowserSession, Grant, Person, RecordRefusal, Rejection, reply,
};
use muster_text::case;
use prost::Message as _;

use super::addresses::{add_address, current_address, note_first_uses};
use super::connector_type::ConnectorType;
use super::grants::grant_invalid;
use super::table::Row;
use crate::access::AccessRule;
use crate::auth::principal::{Principal, USER_PREFIX};
use crate::command::{DONE, ReplicatedCommand};
use crate::directory::findings::is_absent;
use crate::level::Feature;
use crate::{LogTime, State, limits};

impl Row for Account {
    const MAX: usize = limits::ACCOUNTS_MAX;

    fn id(&self) -> &str {
        &self.id
    }

    fn ends(&self) -> LogTime {
        LogTime(self.ends_us)
    }

    fn names(&self) -> Vec<String> {
        let addresses = self.addresses.iter().map(|address| address.email.as_str());
        let others = self.other_names.iter().map(String::as_str);
        let names = addresses
            .chain(others)
            .chain([AccountRef::of_row(self).user_id, &self.refused_address]);
        names.filter(|name| !name.is_empty()).map(case::fold).collect()
    }

    fn bytes(&self) -> usize {
        self.encoded_len()
    }
}

/// The ID of a connector, and its ID for a user.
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
        account.key.as_ref().map(AccountRef::of_id).unwrap_or_default()
    }

    /// `CONNECTOR:USER_ID`, as administrators see and type it.
    pub fn name(self) -> String {
        format!("{}:{}", self.connector, self.user_id)
    }

    pub fn to_id(self) -> AccountId {
        AccountId { connector_id: self.connector.to_owned(), user_id: self.user_id.to_owned() }
    }

    /// Unique, because neither part has control characters.
    pub(crate) fn text(self) -> String {
        format!("{}\n{}", self.connector, self.user_id)
    }
}

impl State {
    pub fn stored_account(&self, key: AccountRef<'_>) -> Option<&Account> {
        self.identity.sign_ins.accounts.get(&key.text(), self.time)
    }

    pub(crate) fn delete_account(&mut self, key: AccountRef<'_>) {
        self.identity.sign_ins.accounts.remove(&key.text());
    }

    /// The stored or a new account, with the expiry that a login gives it.
    pub(super) fn account(&self, key: AccountRef<'_>) -> Account {
        let id = key.text();
        let known = self.identity.sign_ins.accounts.get(&id, self.time).cloned();
        let ends_us = self.time.plus_seconds(limits::ACCOUNT_SECONDS).0;
        Account { id, key: Some(key.to_id()), ends_us, ..known.unwrap_or_default() }
    }

    fn is_saml(&self, grant: &Grant) -> bool {
        self.identity.connectors.get(&grant.connector_id).is_some_and(|connector| {
            if self.has(Feature::Accounts) {
                ConnectorType::parse(&connector.r#type) == Some(ConnectorType::Saml)
            } else {
                connector.r#type == "saml"
            }
        })
    }

    /// Whether a refresh of this grant asks the identity provider, instead of repeating its claims.
    pub fn refresh_asks_provider(&self, grant: &Grant) -> bool {
        let has_data = grant.person.as_ref().is_some_and(|person| !person.memory_sealed.is_empty());
        has_data && !self.is_saml(grant)
    }

    /// Whether the last answer of the identity provider about this account was a refusal.
    pub fn is_refused(&self, account: AccountRef<'_>) -> bool {
        let account = self.identity.sign_ins.accounts.get(&account.text(), self.time);
        account.is_some_and(|account| account.is_refused)
    }

    /// The groups that the identity provider last gave an account, if that is known.
    pub fn newest_groups(&self, account: AccountRef<'_>) -> Option<&[String]> {
        let account = self.identity.sign_ins.accounts.get(&account.text(), self.time)?;
        (account.claimed_us > 0).then_some(&account.groups)
    }

    /// Rejects stored claims after a refusal, or after a change of the address. `are_new`: the identity
    /// provider has just given them.
    pub(super) fn check_claims(&self, grant: &Grant, are_new: bool) -> Result<(), Rejection> {
        let account = self.account(AccountRef::of_grant(grant));
        let newest = current_address(&account);
        let has_changed = newest.zip(grant.person.as_ref()).is_some_and(|(newest, person)| {
            !case::is_same(&newest.email, &person.email)
                || newest.is_verified != person.email_verified
        });
        if !are_new && (account.is_refused || has_changed) {
            return Err(grant_invalid("account"));
        }
        Ok(())
    }

    /// Stores new claims in the account, or replaces stored ones by those of the account.
    pub(super) fn order_claims(&mut self, grant: &mut Grant, mut are_new: bool) {
        if !self.has(Feature::Accounts) {
            return;
        }
        let mut account = self.account(AccountRef::of_grant(grant));
        let has_groups = self.is_saml(grant) || grant.scopes.iter().any(|scope| scope == "groups");
        let is_for_cluster = self.is_for_cluster(&grant.client_id, &grant.scopes);
        let connector = self.identity.connectors.get(&grant.connector_id);
        let version = connector.map_or(0, |connector| connector.version);
        let Some(person) = &mut grant.person else { return };

        if has_groups && account.claimed_us > person.claimed_us {
            are_new = settle_overtaken_claims(person, are_new, &account, version);
        }
        if are_new {
            person.claimed_us = self.time.0;
            account.is_refused = false;
        }
        if are_new && has_groups {
            account.groups.clone_from(&person.groups);
            account.asserted_us = person.asserted_us;
            account.claimed_us = self.time.0;
            account.connector_version = version;
        }
        if are_new || account.addresses.is_empty() {
            add_address(&mut account, &person.email, person.email_verified, self.time);
        }
        if !self.has(Feature::People) {
            self.identity.sign_ins.accounts.set(account);
            return;
        }

        if are_new {
            account.other_names = other_names(person);
            account.refused_address.clear();
        }
        // An administrator has ended the lock of the directory, which can remove the user again.
        if are_new && is_absent(&account) {
            account.last_removal = None;
        }
        if is_for_cluster && has_groups {
            account.cluster_login_us = self.time.0;
        }
        self.store_account(account);
    }

    /// Stores an account, and derives all that depends on its addresses and groups.
    fn store_account(&mut self, mut account: Account) {
        let before = self.stored_account(AccountRef::of_row(&account));
        let mut lost_groups: BTreeSet<String> =
            before.iter().flat_map(|it| &it.groups).cloned().collect();
        for group in &account.groups {
            lost_groups.remove(group);
        }

        note_first_uses(&mut account);
        self.identity.sign_ins.accounts.set(account.clone());
        for address in &account.addresses {
            self.hand_over_address(&address.email);
        }
        self.note_login(&account);
        self.link_to_scim_user(&account);
        self.derive_groups(AccountRef::of_row(&account), &lost_groups);
        self.identity.sign_ins.accounts.shrink_to(limits::ACCOUNTS_BYTES_MAX);
    }
}

/// The account has got claims after those of `person` were asked for. Corrects the groups of `person`,
/// and returns whether its claims still count as new.
fn settle_overtaken_claims(
    person: &mut Person,
    mut are_new: bool,
    account: &Account,
    connector_version: i64,
) -> bool {
    // The browser may have held an assertion back. The provider's own clock tells.
    if are_new && person.asserted_us.min(account.asserted_us) > 0 {
        match person.asserted_us.cmp(&account.asserted_us) {
            Ordering::Greater => return true,
            Ordering::Less => are_new = false,
            Ordering::Equal => {}
        }
    }

    if are_new || account.connector_version != connector_version {
        // Either may be the newer or the more restricted one.
        person.groups.retain(|group| account.groups.contains(group));
    } else {
        person.groups.clone_from(&account.groups);
    }
    person.claimed_us = account.claimed_us;
    are_new
}

fn other_names(person: &Person) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    for name in std::iter::once(&person.preferred_username).chain(&person.other_names) {
        let is_valid = !name.is_empty()
            && limits::check_text("name", name, limits::PRINCIPAL_BYTES_MAX).is_ok();
        if is_valid
            && *name != person.email
            && !names.contains(name)
            && names.len() < limits::ACCOUNT_NAMES_MAX
        {
            names.push(name.clone());
        }
    }
    names
}

/// The browser sessions of the account expire. Its refresh tokens are kept, and work again once the
/// provider accepts the user: otherwise a short misconfiguration would sign all users out.
impl ReplicatedCommand for RecordRefusal {
    const ACCESS: AccessRule = AccessRule::Internal;
    const GROWS_STATE: bool = false;
    const NEEDS_ROLE: bool = false;

    /// The refused login is audited itself.
    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        state.require(Feature::Accounts)?;
        limits::check_size("account", self.encoded_len(), limits::TEXT_BYTES_MAX)?;
        let key = self.account.as_ref().map(AccountRef::of_id).unwrap_or_default();
        state.extend_lock(&format!("{USER_PREFIX}{}", self.email), key.to_id());

        let now = state.time;
        let mut account = state.account(key);
        if state.has(Feature::People) && state.management.locks.is_account_locked(key) {
            account.refused_address.clone_from(&self.email);
        }
        let sessions = state.identity.sign_ins.sessions.clone();
        let emails = account.addresses.iter().map(|address| &address.email).chain([&self.email]);
        for user in emails.map(|email| format!("{USER_PREFIX}{email}")) {
            let own = sessions.of_owner(&user).filter_map(|id| sessions.get(id, now));
            for session in own.filter(|session| AccountRef::of_session(session) == key) {
                let ends_us = session.ends_us.min(now.0.saturating_sub(1));
                state.identity.sign_ins.sessions.set(BrowserSession { ends_us, ..session.clone() });
            }
        }
        // Strangers get no row, which could displace that of a user.
        if !account.addresses.is_empty() {
            state.identity.sign_ins.accounts.set(Account { is_refused: true, ..account });
        }
        Ok(DONE)
    }
}
