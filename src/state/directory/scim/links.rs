//! Links SCIM users to the accounts of their connector. A link outlasts a rename, because Entra ID
//! renames a user in the request that deactivates it.
//!
//! The *evidence* for a link is the attribute that matches, see [`MatchedAttribute`]. An account
//! has at most one SCIM user, but a SCIM user can have several accounts.

use muster_log::{Absence, Account, Grant, ScimContent, ScimKind, ScimResource};

use super::{ScimKey, ScimTable, content_of};
use crate::auth::user_name::UserName;
use crate::directory::findings::{Source, is_absent, last_removed};
use crate::directory::{AccountHandler, DirectoryView};
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::current_address;
use crate::level::{AppliedEntry, Feature};
use crate::limits;

/// The attribute of a SCIM user that matches an account, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MatchedAttribute {
    Email,
    UserName,
    ExternalId,
}

/// The names that logins have given to an account.
struct AccountNames<'a> {
    user_id: &'a str,
    email: &'a str,
    login_names: &'a [String],
    entry: AppliedEntry,
}

impl<'a> AccountNames<'a> {
    fn of(entry: AppliedEntry, account: &'a Account) -> AccountNames<'a> {
        AccountNames {
            user_id: AccountRef::of_row(account).user_id,
            email: current_address(account).map_or("", |address| &address.email),
            login_names: &account.other_names,
            entry,
        }
    }

    fn all(&self) -> impl Iterator<Item = &str> {
        [self.user_id, self.email].into_iter().chain(self.login_names.iter().map(String::as_str))
    }

    fn matched_by(&self, user: &ScimResource) -> Option<MatchedAttribute> {
        let content = content_of(user);
        if !content.external_id.is_empty() && content.external_id == self.user_id {
            return Some(MatchedAttribute::ExternalId);
        }
        if self.all().any(|name| UserName::are_same(name, &content.name)) {
            return Some(MatchedAttribute::UserName);
        }
        // The primary address is the first one. Others are often forwarded, or shared with
        // colleagues.
        let count = if self.entry.has(Feature::ExactIdentities) { 1 } else { usize::MAX };
        if content.emails.iter().take(count).any(|email| UserName::are_same(email, self.email)) {
            return Some(MatchedAttribute::Email);
        }
        None
    }

    /// The SCIM user with the strongest evidence. In a tie, an active user is preferred.
    fn best_match<'t>(&self, table: &'t ScimTable) -> Option<&'t ScimResource> {
        let mut keys =
            vec![ScimKey::ExternalId(self.user_id.to_owned()), ScimKey::email(self.email)];
        keys.extend(self.all().map(ScimKey::name));

        let users = keys.into_iter().flat_map(|key| table.find(ScimKind::User, key));
        let users = users.filter(|user| {
            !self.entry.has(Feature::ExactIdentities) || self.matched_by(user).is_some()
        });
        users.max_by_key(|user| (self.matched_by(user), is_active(user)))
    }

    /// Whether the account is to be linked to `user`. Any evidence links an account that has no
    /// SCIM user yet. Otherwise the evidence is compared with the evidence for the linked user.
    fn moves_to(&self, user: &ScimResource, table: &ScimTable) -> bool {
        let Some(matched_by) = self.matched_by(user) else { return false };
        let Some(linked_user) = table.user_of_account(self.user_id) else { return true };

        // A provider may deactivate a user and create the same person again, so equal evidence is
        // enough.
        if is_active(user) && !is_active(linked_user) {
            return Some(matched_by) >= self.matched_by(linked_user);
        }
        // A linked user who no longer matches was renamed. That user keeps the account even if
        // somebody else has got the name, so only the external ID outranks the link.
        matched_by > self.matched_by(linked_user).unwrap_or(MatchedAttribute::UserName)
    }
}

/// Whether `user` already existed when the account was removed, and shares only its address. Such a
/// user, for example the leaver's second user for administration, must not bring the leaver back.
fn is_leftover_of(entry: AppliedEntry, user: &ScimResource, account: &Account) -> bool {
    is_absent(account)
        && user.created() < last_removed(account)
        && AccountNames::of(entry, account).matched_by(user) == Some(MatchedAttribute::Email)
}

/// The user name and the primary address of `new`, as far as they are valid and `old` lacks them.
fn added_names<'a>(old: &ScimContent, new: &'a ScimContent) -> Vec<&'a String> {
    let mut names: Vec<&String> = [&new.name].into_iter().chain(new.emails.first()).collect();
    names.retain(|name| **name != old.name && !old.emails.contains(name));
    names.retain(|name| limits::check_text("name", name, limits::PRINCIPAL_BYTES_MAX).is_ok());
    names
}

fn is_active(user: &ScimResource) -> bool {
    !content_of(user).is_inactive
}

fn absence_of(user: &ScimResource) -> Absence {
    if is_active(user) { Absence::None } else { Absence::ScimDeactivated }
}

impl ScimTable {
    /// Links an account to a SCIM user, and takes it from its previous user.
    fn link(&mut self, user: u64, account: &str) {
        if let Some(mut previous_user) = self.user_of_account(account).cloned() {
            previous_user.accounts.retain(|other| other != account);
            self.set(previous_user);
        }
        if let Some(mut user) = self.get(ScimKind::User, user).cloned() {
            user.accounts.insert(0, account.to_owned());
            user.accounts.truncate(limits::LOCK_ACCOUNTS_MAX);
            self.set(user);
        }
    }
}

impl AccountHandler<'_> {
    /// Runs after the provider has sent a user. Links further matching accounts, and passes the
    /// user's activation or deactivation on to all linked accounts.
    pub(super) fn follow_scim_user(&mut self, connector: &str, user: &ScimResource) {
        for user_id in self.accounts_to_link(connector, user) {
            self.directories.of_mut(connector).scim.link(user.id, &user_id);
            self.set_scim_absence(connector, &user_id, absence_of(user));
        }
        for user_id in &user.accounts {
            self.set_scim_absence(connector, user_id, absence_of(user));
        }
    }

    /// Lets administrators find a renamed user by the new name. It is only an alias, because SCIM
    /// does not say which name the next login will have.
    pub(super) fn follow_scim_rename(
        &mut self,
        connector: &str,
        user: &ScimResource,
        new: &ScimContent,
    ) {
        if !self.entry.has(Feature::DirectoryCoverage) {
            return;
        }

        let new_names = added_names(content_of(user), new);
        if new.is_inactive || new_names.is_empty() {
            return;
        }

        for user_id in &user.accounts {
            let key = AccountRef { connector, user_id };
            let Some(mut account) = self.accounts().stored_account(key).cloned() else { continue };
            for name in &new_names {
                if !account.other_names.contains(name) {
                    account.other_names.truncate(limits::ACCOUNT_NAMES_MAX - 1);
                    account.other_names.push((*name).clone());
                }
            }
            self.identity.sign_ins.accounts.set(account);
        }
    }

    fn accounts_to_link(&self, connector: &str, user: &ScimResource) -> Vec<String> {
        let table = self.directory_view().scim_table(connector);
        let content = content_of(user);
        let names = [&content.external_id, &content.name].into_iter().chain(&content.emails);

        let mut user_ids = Vec::new();
        for account in names.flat_map(|name| self.accounts().accounts_named(name)) {
            let key = AccountRef::of_row(account);
            if key.connector == connector
                && !self.directory_view().is_other_leaver(user, key)
                && !is_leftover_of(self.entry, user, account)
                && AccountNames::of(self.entry, account).moves_to(user, &table)
            {
                user_ids.push(key.user_id.to_owned());
            }
        }
        user_ids.dedup();
        user_ids
    }

    /// Links an account after a login, because the provider may have sent the user before the
    /// account existed.
    pub(crate) fn link_to_scim_user(&mut self, account: &Account) {
        let key = AccountRef::of_row(account);
        let table = self.directory_view().scim_table(key.connector);
        let names = AccountNames::of(self.entry, account);

        if let Some(user) = names.best_match(&table)
            && !self.directory_view().is_other_leaver(user, key)
            && names.moves_to(user, &table)
        {
            self.directories.of_mut(key.connector).scim.link(user.id, key.user_id);
            self.set_scim_absence(key.connector, key.user_id, absence_of(user));
        }
    }

    pub(crate) fn is_id_of_active_scim_user(&self, key: AccountRef<'_>) -> bool {
        if !self.entry.has(Feature::ExactIdentities) {
            return false;
        }

        let table = self.directory_view().scim_table(key.connector);
        table.find(ScimKind::User, ScimKey::ExternalId(key.user_id.to_owned())).any(is_active)
    }

    /// Sets the absence in the account's pending removal, and keeps the groups in that removal.
    /// `Absence::None` readmits the user at once.
    pub(super) fn set_scim_absence(&mut self, connector: &str, user_id: &str, absence: Absence) {
        let key = AccountRef { connector, user_id };
        if absence == Absence::None {
            self.readmit(key);
        }

        let mut finding = self.directory_view().pending_finding(key);
        finding.set_absence(absence);
        self.set_pending(connector, finding, Source::Scim);
    }
}

impl DirectoryView<'_> {
    /// Whether `user` is inactive and has the exact ID of another account. A name or an address
    /// that it shares with this account then has a new owner.
    fn is_other_leaver(self, user: &ScimResource, key: AccountRef<'_>) -> bool {
        if !self.entry.has(Feature::ExactIdentities) {
            return false;
        }

        let owner = AccountRef { user_id: &content_of(user).external_id, ..key };
        !is_active(user) && owner != key && self.accounts().stored_account(owner).is_some()
    }

    /// Whether this is the first login of a deactivated user. No lock refuses such a user, who had
    /// no account that could be locked.
    pub(crate) fn is_first_login_of_leaver(self, grant: &Grant) -> bool {
        let key = AccountRef::of_grant(grant);
        let email = grant.person.as_ref().map_or("", |person| &person.email);
        self.accounts().stored_account(key).is_none() && self.is_deactivated(key, email)
    }

    /// Whether a login with this account and address would belong to a deactivated user.
    pub(crate) fn is_deactivated(self, key: AccountRef<'_>, email: &str) -> bool {
        let names =
            AccountNames { user_id: key.user_id, email, login_names: &[], entry: self.entry };
        names
            .best_match(&self.scim_table(key.connector))
            .is_some_and(|user| !is_active(user) && !self.is_other_leaver(user, key))
    }
}
