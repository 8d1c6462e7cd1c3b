//! Updates an account at each login and refresh.
//!
//! *Claims* are what the *provider* behind a connector says about a user, such as the address and
//! the groups. A `Person` is one copy of them, with the time at which they were `claimed`. The
//! account has the newest claims, so that no older copy brings a removed group back.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use muster_log::{Account, Grant, Person};

use crate::directory::AccountHandler;
use crate::directory::findings::is_absent;
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::{add_address, current_address, note_first_uses};
use crate::level::Feature;
use crate::texts::sanitized;
use crate::{LogTime, limits};

/// Where the claims in a grant come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClaimsSource {
    /// The identity provider has given the claims for this request.
    Provider,
    /// The claims are a copy from an earlier login or refresh.
    Stored,
}

impl AccountHandler<'_> {
    /// Makes a grant and its account agree. Claims from the identity provider update the account.
    /// If the account has newer groups than the grant, the grant is corrected first.
    pub(super) fn reconcile_claims(&mut self, grant: &mut Grant, source: ClaimsSource) {
        if !self.entry.has(Feature::People) {
            return self.reconcile_claims_at_level_4(grant, source);
        }
        let mut account = self.accounts().account_or_new(AccountRef::of_grant(grant));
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
        if self.has_groups(grant) && self.people().is_for_cluster(&grant.client_id, &grant.scopes) {
            account.set_cluster_login(self.entry.time);
        }
        self.store_account(account, &person.directory_server);
        self.people_handler().note_cluster_logins(grant, &person.email);
    }

    /// Whether the grant's claims include groups. A SAML assertion has the groups even if the
    /// application has not asked for them.
    fn has_groups(&self, grant: &Grant) -> bool {
        self.accounts().is_saml(grant) || grant.scopes.iter().any(|scope| scope == "groups")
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
            add_address(account, &person.email, person.email_verified, self.entry.time);
        }
        if source == ClaimsSource::Stored {
            return source;
        }

        person.set_claimed(self.entry.time);
        account.is_refused = false;
        account.refusal_reason.clear();
        if has_groups {
            self.keep_lost_groups(AccountRef::of_row(account), requested);
            account.groups.clone_from(&person.groups);
            account.set_asserted(person.asserted());
            account.set_claimed(self.entry.time);
            account.connector_version = version;
        }
        source
    }

    /// Stores the account of a login, and tells its directory what it has gained and displaced.
    fn store_account(&mut self, mut account: Account, directory_server: &str) {
        if !self.entry.has(Feature::DirectoryCoverage) {
            return self.store_account_at_level_5(account);
        }
        let removed_groups = self.removed_groups(&account);
        let before = self.accounts().stored_account(AccountRef::of_row(&account));
        if before.is_none_or(|before| has_gained(before, &account)) {
            account.set_gained(self.entry.time);
            if self.entry.has(Feature::ExactIdentities) {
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
        let stored = self.accounts().stored_account(AccountRef::of_row(changed));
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
        self.people_handler().set_account(account.clone());

        for address in &account.addresses {
            self.people_handler().hand_over_address(&address.email);
        }
        self.people_handler().note_login(&account);
        self.link_to_scim_user(&account);
        self.people_handler().derive_groups(AccountRef::of_row(&account), removed_groups);
    }
}

/// Whether the account has got another address or a further group, or is no longer absent.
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
pub(crate) fn other_names(person: &Person) -> Vec<String> {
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
