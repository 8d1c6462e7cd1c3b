//! Accounts: the users as their connectors identify them.
//!
//! *Claims* are what the identity provider behind a connector says about a user, such as the
//! address and the groups. Each session, code and refresh token has a copy of the claims of its
//! login. The account has the newest claims, so that no such copy brings older ones back, such as a
//! group from which the user was removed.
//!
//! In this file, the *provider* is that upstream identity provider. A `Person` is one copy of the
//! claims, and `claimed` is when the provider gave them.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use muster_log::{
    Account, AccountId, BrowserSession, Grant, Person, RecordRefusal, Rejection, reply,
};
use prost::Message as _;

use super::addresses::{add_address, current_address, note_first_uses};
use super::connector_type::ConnectorType;
use super::grants::grant_invalid;
use super::table::Row;
use crate::access::AccessRule;
use crate::audit::command_records::sanitized;
use crate::auth::principal::Principal;
use crate::auth::user_name::UserName;
use crate::command::{DONE, ReplicatedCommand};
use crate::directory::findings::is_absent;
use crate::earlier_levels::provider::is_saml_at_level_3;
use crate::level::Feature;
use crate::time::TICK;
use crate::{LogTime, State, limits};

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
        account.key.as_ref().map(AccountRef::of_id).unwrap_or_default()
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

/// Where the claims in a grant come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClaimsSource {
    /// The identity provider has given the claims for this request.
    Provider,
    /// The claims are a copy from an earlier login or refresh.
    Stored,
}

impl State {
    pub fn stored_account(&self, key: AccountRef<'_>) -> Option<&Account> {
        self.identity.sign_ins.accounts.get(&key.text(), self.time)
    }

    /// The accounts that have had this address, even unverified or before its next owner.
    pub(crate) fn accounts_that_used(&self, user: &UserName) -> Vec<&Account> {
        let mut accounts = self.accounts_named(user.address());
        accounts.retain(|account| account.addresses.iter().any(|it| user.has_address(&it.email)));
        accounts
    }

    pub(crate) fn delete_account(&mut self, key: AccountRef<'_>) {
        self.identity.sign_ins.accounts.remove(&key.text());
    }

    /// A copy of the stored account, or a new account, with its expiry counted from now. The caller
    /// must store the result to change anything.
    pub(crate) fn account_or_new(&self, key: AccountRef<'_>) -> Account {
        let id = key.text();
        let known = self.identity.sign_ins.accounts.get(&id, self.time).cloned();
        let ends = self.time + limits::ACCOUNT_RETENTION;
        let account = Account { id, key: Some(key.to_id()), ..known.unwrap_or_default() };
        account.with_ends(ends)
    }

    fn is_saml(&self, grant: &Grant) -> bool {
        let Some(connector) = self.identity.connectors.get(&grant.connector_id) else {
            return false;
        };
        if !self.has(Feature::Accounts) {
            return is_saml_at_level_3(connector);
        }
        ConnectorType::parse(&connector.r#type) == Some(ConnectorType::Saml)
    }

    /// Whether a refresh of this grant asks the provider, instead of repeating the stored claims.
    /// To ask, the connector needs the data that it has saved at the login, in `memory_sealed`.
    pub fn refresh_asks_provider(&self, grant: &Grant) -> bool {
        let has_connector_data =
            grant.person.as_ref().is_some_and(|person| !person.memory_sealed.is_empty());
        has_connector_data && !self.is_saml(grant)
    }

    /// Whether the last answer of the identity provider about this account was a refusal.
    pub fn is_refused(&self, account: AccountRef<'_>) -> bool {
        self.stored_account(account).is_some_and(|account| account.is_refused)
    }

    /// The groups that the identity provider last gave an account, if that is known.
    pub fn newest_groups(&self, account: AccountRef<'_>) -> Option<&[String]> {
        let account = self.stored_account(account)?;
        (account.claimed().is_some()).then_some(&account.groups)
    }

    /// Rejects the stored claims of a grant if the account has been refused since, or if its
    /// address has changed.
    pub(super) fn check_stored_claims(&self, grant: &Grant) -> Result<(), Rejection> {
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

    /// Makes a grant and its account agree. Claims from the identity provider update the account.
    /// If the account has newer groups than the grant, the grant is corrected first.
    pub(super) fn reconcile_claims(&mut self, grant: &mut Grant, source: ClaimsSource) {
        if !self.has(Feature::People) {
            return self.reconcile_claims_at_level_4(grant, source);
        }
        let mut account = self.account_or_new(AccountRef::of_grant(grant));
        let source = self.merge_claims(grant, source, &mut account);
        let Some(person) = &grant.person else { return };

        if source == ClaimsSource::Provider {
            account.other_names = other_names(person);
            account.refused_address.clear();
            // A user who is absent from the directory was locked, so this login shows that the lock
            // has ended. Deleting the record of the removal lets the directory lock the user again.
            if is_absent(&account) {
                account.last_removal = None;
            }
        }
        if self.has_groups(grant) && self.is_for_cluster(&grant.client_id, &grant.scopes) {
            account.set_cluster_login(self.time);
        }
        self.store_account(account, &person.directory_server);
    }

    /// A SAML assertion has the groups even if the application has not asked for them.
    fn has_groups(&self, grant: &Grant) -> bool {
        self.is_saml(grant) || grant.scopes.iter().any(|scope| scope == "groups")
    }

    /// Gives the grant and the account the newest groups, and the account the grant's address.
    /// Returns `source`, or `Stored` if the claims turn out to be older than those of the account.
    pub(crate) fn merge_claims(
        &mut self,
        grant: &mut Grant,
        mut source: ClaimsSource,
        account: &mut Account,
    ) -> ClaimsSource {
        let has_groups = self.has_groups(grant);
        let connector = self.identity.connectors.get(&grant.connector_id);
        let version = connector.map_or(0, |connector| connector.version);
        let Some(person) = &mut grant.person else { return source };
        let requested = person.claimed().unwrap_or(LogTime::NEVER);

        if has_groups && account.claimed() > person.claimed() {
            source = reconcile_groups(person, source, account, version);
        }
        if source == ClaimsSource::Provider || account.addresses.is_empty() {
            add_address(account, &person.email, person.email_verified, self.time);
        }
        if source == ClaimsSource::Stored {
            return source;
        }

        person.set_claimed(self.time);
        account.is_refused = false;
        account.refusal_reason.clear();
        if has_groups {
            self.keep_lost_groups(AccountRef::of_row(account), requested);
            account.groups.clone_from(&person.groups);
            account.set_asserted(person.asserted());
            account.set_claimed(self.time);
            account.connector_version = version;
        }
        source
    }

    /// Stores the account of a login, and tells its directory what it has gained and displaced.
    fn store_account(&mut self, mut account: Account, directory_server: &str) {
        if !self.has(Feature::DirectoryCoverage) {
            return self.store_account_at_level_5(account);
        }
        let removed_groups = self.removed_groups(&account);
        let before = self.stored_account(AccountRef::of_row(&account));
        if before.is_none_or(|before| has_gained(before, &account)) {
            account.set_gained(self.time);
            if self.has(Feature::ExactIdentities) {
                account.gained_at_server = sanitized(directory_server, limits::NOTE_BYTES_MAX);
            }
        }
        let mut displaced = Vec::new();
        if before.is_none() {
            displaced.extend(
                self.identity.sign_ins.accounts.displaceable(&account).into_iter().cloned(),
            );
        }

        for address in &account.addresses {
            self.replace_reported_account(AccountRef::of_row(&account).connector, &address.email);
        }
        self.store_and_derive(account, &removed_groups);

        displaced.extend(self.identity.sign_ins.accounts.shrink_to(limits::ACCOUNTS_BYTES_MAX));
        for account in &displaced {
            self.note_displaced(account);
        }
    }

    /// The groups that the stored account has, and its `changed` copy lacks.
    pub(crate) fn removed_groups(&self, changed: &Account) -> BTreeSet<String> {
        let stored = self.stored_account(AccountRef::of_row(changed));
        let mut removed: BTreeSet<String> =
            stored.iter().flat_map(|it| &it.groups).cloned().collect();
        for group in &changed.groups {
            removed.remove(group);
        }
        removed
    }

    /// Stores an account, and derives all that depends on its addresses and groups.
    pub(crate) fn store_and_derive(
        &mut self,
        mut account: Account,
        removed_groups: &BTreeSet<String>,
    ) {
        note_first_uses(&mut account);
        self.identity.sign_ins.accounts.set(account.clone());

        for address in &account.addresses {
            self.hand_over_address(&address.email);
        }
        self.note_login(&account);
        self.link_to_scim_user(&account);
        self.derive_groups(AccountRef::of_row(&account), removed_groups);
    }

    pub(crate) fn expire_sessions_of(&mut self, account: &Account) {
        let emails = account.addresses.iter().map(|address| &address.email);
        expire_sessions(self, AccountRef::of_row(account), emails);
    }
}

fn has_gained(before: &Account, after: &Account) -> bool {
    let address = |account| current_address(account).map(|address| &address.email);
    let earlier_groups: BTreeSet<&String> = before.groups.iter().collect();
    address(before) != address(after)
        || (is_absent(before) && !is_absent(after))
        || after.groups.iter().any(|group| !earlier_groups.contains(group))
}

/// Corrects the groups of `person`, whose claims were requested before the account's last update.
/// Returns `source`, or `Stored` if the claims turn out to be older than the account's claims.
///
/// A group that the identity provider has removed must not come back:
///
/// 1. Two SAML assertions are ordered by the provider's own clock, because a browser can hold an
///    assertion back. A later assertion stays as it is, unless a directory has removed groups
///    since its login began. An earlier one counts as stored.
/// 2. Other claims from the provider may be older or newer than the account, and another version
///    of the connector may have other restrictions. Then only the common groups remain.
/// 3. Otherwise, the stored claims get the groups of the account.
fn reconcile_groups(
    person: &mut Person,
    mut source: ClaimsSource,
    account: &Account,
    connector_version: i64,
) -> ClaimsSource {
    let are_both_assertions = person.asserted().is_some() && account.asserted().is_some();
    if source == ClaimsSource::Provider && are_both_assertions {
        let began_after_removal = person.claimed() >= account.groups_removed();
        match person.asserted().cmp(&account.asserted()) {
            Ordering::Greater if began_after_removal => return ClaimsSource::Provider,
            Ordering::Less => source = ClaimsSource::Stored,
            Ordering::Greater | Ordering::Equal => {}
        }
    }

    if source == ClaimsSource::Provider || account.connector_version != connector_version {
        person.groups.retain(|group| account.groups.contains(group));
    } else {
        person.groups.clone_from(&account.groups);
    }
    person.set_claimed(account.claimed());
    source
}

/// The login names and aliases by which an administrator can name the user, besides the address.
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

/// Records that the identity provider, the connector's restrictions or a lock has refused a user.
///
/// The browser sessions of the account expire. Its refresh tokens are kept, and work again once the
/// provider accepts the user: otherwise a short misconfiguration would sign all users out.
impl ReplicatedCommand for RecordRefusal {
    const ACCESS: AccessRule = AccessRule::Internal;
    const GROWS_STATE: bool = false;
    /// A user without any role can cause a refusal.
    const NEEDS_ROLE: bool = false;

    /// The audit log merges the refusals of all users, so a reason also gets a record of its user.
    fn audited_resource(&self, _: &State) -> Option<String> {
        if self.reason.is_empty() {
            return None;
        }
        Some(format!(
            "refused login by connector:{}: {}",
            self.account.as_ref()?.connector_id,
            self.reason
        ))
    }

    fn audited_user(&self, _: &State) -> Option<String> {
        Some(UserName::of_address(&self.email).principal().to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        state.require(Feature::Accounts)?;
        limits::check_size("account", self.encoded_len(), limits::TEXT_BYTES_MAX)?;

        let key = self.account.as_ref().map(AccountRef::of_id).unwrap_or_default();
        state.extend_lock(&UserName::of_address(&self.email).into_principal(), key.to_id());

        let mut account = state.account_or_new(key);
        if state.has(Feature::People) && state.management.locks.is_account_locked(key) {
            account.refused_address.clone_from(&self.email);
        }
        let emails = account.addresses.iter().map(|address| &address.email).chain([&self.email]);
        expire_sessions(state, key, emails);

        // A user who has never logged in gets no account, which could displace another account.
        let has_logged_in = !account.addresses.is_empty();
        if has_logged_in {
            account.refusal_reason = sanitized(&self.reason, limits::NOTE_BYTES_MAX);
            state.identity.sign_ins.accounts.set(Account { is_refused: true, ..account });
        }
        Ok(DONE)
    }
}

/// Lets the sessions that an account has under these addresses expire. An expired session serves
/// no further login, but stays in the table for a logout.
fn expire_sessions<'a>(
    state: &mut State,
    account: AccountRef<'_>,
    emails: impl Iterator<Item = &'a String>,
) {
    let now = state.time;
    let table = state.identity.sign_ins.sessions.clone();
    for email in emails {
        let user = UserName::of_address(email).into_principal();
        let sessions = table.of_owner(&user).filter_map(|id| table.get(id, now));
        for session in sessions.filter(|session| AccountRef::of_session(session) == account) {
            // A session is still valid at `ends`, so that time must be before now.
            let ends = session.ends().min(now - TICK);
            state.identity.sign_ins.sessions.set(session.clone().with_ends(ends));
        }
    }
}
