//! Accounts: the users as their connectors identify them. An account has the newest claims of its
//! identity provider, so that no session or refresh token brings older ones back.

use std::cmp::Ordering;

use muster_log::{
    Account, AccountAddress, AccountId, BrowserSession, Grant, Person, RecordRefusal, Rejection,
    reply,
};
use muster_text::case;
use prost::Message as _;

use super::cluster_clients::audience;
use super::connector_type::ConnectorType;
use super::grants::grant_invalid;
use super::table::Row;
use crate::access::AccessRule;
use crate::auth::principal::{Principal, USER_PREFIX};
use crate::command::{DONE, ReplicatedCommand};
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

    pub fn to_id(self) -> AccountId {
        AccountId { connector_id: self.connector.to_owned(), user_id: self.user_id.to_owned() }
    }

    /// Unique, because neither part has control characters.
    pub(crate) fn text(self) -> String {
        format!("{}\n{}", self.connector, self.user_id)
    }
}

impl State {
    fn account(&self, key: AccountRef<'_>) -> Account {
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
        let newest = account.addresses.iter().max_by_key(|address| address.seen_us);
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
        let connector = self.identity.connectors.get(&grant.connector_id);
        let version = connector.map_or(0, |connector| connector.version);
        let Some(person) = &mut grant.person else { return };

        let is_overtaken = has_groups && account.claimed_us > person.claimed_us;
        // The browser may have held an assertion back. The provider's own clock tells.
        let order = (are_new && is_overtaken && person.asserted_us.min(account.asserted_us) > 0)
            .then(|| person.asserted_us.cmp(&account.asserted_us));
        are_new &= order != Some(Ordering::Less);
        if is_overtaken && order != Some(Ordering::Greater) {
            if are_new || account.connector_version != version {
                // Either may be the newer or the more restricted one.
                person.groups.retain(|group| account.groups.contains(group));
            } else {
                person.groups.clone_from(&account.groups);
            }
            person.claimed_us = account.claimed_us;
        }
        if are_new {
            (person.claimed_us, account.is_refused) = (self.time.0, false);
            if has_groups {
                account.groups.clone_from(&person.groups);
                account.asserted_us = person.asserted_us;
                (account.claimed_us, account.connector_version) = (self.time.0, version);
            }
        }
        if are_new || account.addresses.is_empty() {
            add_address(&mut account, person, self.time);
        }
        self.identity.sign_ins.accounts.set(account);
    }

    /// Before an ID token of this grant is signed.
    pub(super) fn record_id_token(&mut self, grant: &Grant) {
        if !self.has(Feature::Accounts) {
            return;
        }
        let mut account = self.account(AccountRef::of_grant(grant));
        let others = &mut account.other_tokens_us;
        others.retain(|_, issued| self.may_cluster_accept(LogTime(*issued)));
        let clients = audience(&grant.client_id, &grant.scopes);
        others.extend(clients.map(|client| (client.to_owned(), self.time.0)));
        if others.len() > limits::ACCOUNT_CLIENTS_MAX
            || self.is_for_cluster(&grant.client_id, &grant.scopes)
        {
            others.clear();
            account.cluster_token_us = self.time.0;
        }
        self.identity.sign_ins.accounts.set(account);
    }

    /// Whether an ID token of this time may not have expired by the clock of a cluster.
    pub(super) fn may_cluster_accept(&self, issued: LogTime) -> bool {
        self.time <= self.id_token_expiry(issued).plus_seconds(limits::CLUSTER_CLOCK_MARGIN_SECONDS)
    }

    /// When an account last got an ID token for a client that was or is that of a cluster.
    pub(super) fn last_cluster_token(&self, account: &Account) -> LogTime {
        let adopted =
            account.other_tokens_us.iter().filter(|(client, _)| self.is_for_cluster(client, &[]));
        LogTime(adopted.map(|(_, issued)| *issued).fold(account.cluster_token_us, u64::max))
    }
}

fn add_address(account: &mut Account, person: &Person, now: LogTime) {
    let address = AccountAddress {
        email: person.email.clone(),
        is_verified: person.email_verified,
        seen_us: now.0,
    };
    if let Some(known) = account.addresses.iter_mut().find(|known| known.email == person.email) {
        *known = address;
        return;
    }
    if account.addresses.len() >= limits::ACCOUNT_ADDRESSES_MAX {
        account.addresses.remove(1);
    }
    account.addresses.push(address);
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

        let (account, now) = (state.account(key), state.time);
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
