//! Links SCIM users to the accounts of their connector. A link outlasts a rename, because Entra ID
//! renames a user in the request that deactivates it.

use muster_log::{Absence, Account, Grant, ScimKind, ScimResource};
use muster_text::case;

use super::{ScimKey, ScimTable, content_of};
use crate::directory::findings::{Source, is_absent};
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::current_address;
use crate::{State, limits};

/// What shows that a SCIM user and an account are one person. The strongest is the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    Email,
    UserName,
    ExternalId,
}

/// What a login has told about a user.
struct Names<'a> {
    user_id: &'a str,
    email: &'a str,
    others: &'a [String],
}

impl<'a> Names<'a> {
    fn of(account: &'a Account) -> Names<'a> {
        Names {
            user_id: AccountRef::of_row(account).user_id,
            email: current_address(account).map_or("", |address| &address.email),
            others: &account.other_names,
        }
    }

    fn all(&self) -> impl Iterator<Item = &str> {
        [self.user_id, self.email].into_iter().chain(self.others.iter().map(String::as_str))
    }

    fn evidence(&self, user: &ScimResource) -> Option<Evidence> {
        let content = content_of(user);
        if !content.external_id.is_empty() && content.external_id == self.user_id {
            return Some(Evidence::ExternalId);
        }
        if self.all().any(|name| case::is_same(name, &content.name)) {
            return Some(Evidence::UserName);
        }
        if content.emails.iter().any(|email| case::is_same(email, self.email)) {
            return Some(Evidence::Email);
        }
        None
    }

    fn best_match<'t>(&self, table: &'t ScimTable) -> Option<&'t ScimResource> {
        let mut keys =
            vec![ScimKey::ExternalId(self.user_id.to_owned()), ScimKey::email(self.email)];
        keys.extend(self.all().map(ScimKey::name));

        let users = keys.into_iter().flat_map(|key| table.find(ScimKind::User, key));
        users.max_by_key(|user| (self.evidence(user), is_active(user)))
    }

    /// Whether the account belongs to `user` from now on.
    fn moves_to(&self, user: &ScimResource, table: &ScimTable) -> bool {
        let Some(evidence) = self.evidence(user) else { return false };
        let Some(linked) = table.user_of_account(self.user_id) else { return true };

        // The provider has created the user anew.
        if is_active(user) && !is_active(linked) {
            return Some(evidence) >= self.evidence(linked);
        }
        // A renamed user keeps the account, although somebody else has got the name.
        evidence > self.evidence(linked).unwrap_or(Evidence::UserName)
    }
}

/// A user that merely shared the address of a leaver, such as a second one for administration, must
/// not bring the leaver back.
fn is_leftover_of(user: &ScimResource, account: &Account) -> bool {
    let removed_us = account.last_removal.as_ref().map_or(0, |removal| removal.removed_us);
    is_absent(account)
        && user.created_us < removed_us
        && Names::of(account).evidence(user) == Some(Evidence::Email)
}

fn is_active(user: &ScimResource) -> bool {
    !content_of(user).is_inactive
}

fn absence_of(user: &ScimResource) -> Absence {
    if is_active(user) { Absence::None } else { Absence::ScimDeactivated }
}

impl ScimTable {
    fn link(&mut self, user: u64, account: &str) {
        if let Some(mut earlier) = self.user_of_account(account).cloned() {
            earlier.accounts.retain(|other| other != account);
            self.set(earlier);
        }
        if let Some(mut user) = self.get(ScimKind::User, user).cloned() {
            user.accounts.insert(0, account.to_owned());
            user.accounts.truncate(limits::LOCK_ACCOUNTS_MAX);
            self.set(user);
        }
    }
}

impl State {
    /// Runs after the provider has sent a user.
    pub(super) fn follow_scim_user(&mut self, connector: &str, user: &ScimResource) {
        for user_id in self.further_accounts_of(connector, user) {
            self.directory_mut(connector).scim.link(user.id, &user_id);
            self.set_scim_absence(connector, &user_id, absence_of(user));
        }
        for user_id in &user.accounts {
            self.set_scim_absence(connector, user_id, absence_of(user));
        }
    }

    fn further_accounts_of(&self, connector: &str, user: &ScimResource) -> Vec<String> {
        let table = self.scim_table(connector);
        let content = content_of(user);
        let names = [&content.external_id, &content.name].into_iter().chain(&content.emails);

        let mut user_ids = Vec::new();
        for account in names.flat_map(|name| self.accounts_named(name)) {
            let key = AccountRef::of_row(account);
            if key.connector == connector
                && !is_leftover_of(user, account)
                && Names::of(account).moves_to(user, &table)
            {
                user_ids.push(key.user_id.to_owned());
            }
        }
        user_ids.dedup();
        user_ids
    }

    /// Runs after a login, because the provider may have sent the user before the first one.
    pub(crate) fn link_to_scim_user(&mut self, account: &Account) {
        let key = AccountRef::of_row(account);
        let table = self.scim_table(key.connector);
        let names = Names::of(account);

        if let Some(user) = names.best_match(&table)
            && names.moves_to(user, &table)
        {
            self.directory_mut(key.connector).scim.link(user.id, key.user_id);
            self.set_scim_absence(key.connector, key.user_id, absence_of(user));
        }
    }

    /// A user who was deactivated before the first login has no account that could be locked.
    pub(crate) fn is_first_login_of_leaver(&self, grant: &Grant) -> bool {
        let key = AccountRef::of_grant(grant);
        let email = grant.person.as_ref().map_or("", |person| &person.email);
        self.stored_account(key).is_none() && self.is_deactivated(key, email)
    }

    /// Whether a login with this account and address would belong to a deactivated user.
    pub(crate) fn is_deactivated(&self, key: AccountRef<'_>, email: &str) -> bool {
        let names = Names { user_id: key.user_id, email, others: &[] };
        names.best_match(&self.scim_table(key.connector)).is_some_and(|user| !is_active(user))
    }

    pub(super) fn set_scim_absence(&mut self, connector: &str, user_id: &str, absence: Absence) {
        let key = AccountRef { connector, user_id };
        if absence == Absence::None {
            self.readmit(key);
        }

        let mut finding = self.pending_finding(key);
        finding.set_absence(absence);
        self.set_pending(connector, finding, Source::Scim);
    }
}
