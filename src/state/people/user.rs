//! Finds all accounts and names of the person whom an administrator has named, so that a lock or a
//! revocation misses none of them.
//!
//! A person can have an account at each connector, and each account can have several addresses.
//! Accounts belong to one person if they hold the same address, or have links to each other.
//! `addresses` explains both, and what a spelling is.

use std::collections::BTreeSet;

use muster_log::{Account, AccountId, Rejection, RejectionKind};

use super::People;
use crate::auth::user_name::UserName;
use crate::identity::accounts::{AccountRef, User};
use crate::identity::addresses::current_address;
use crate::level::Feature;
use crate::rejection;

impl People<'_> {
    /// The person with any spelling of the address in the principal `name`.
    pub(crate) fn find_user(self, name: &str) -> User {
        if !self.entry.has(Feature::People) {
            return self.find_user_at_level_4(name);
        }
        let Some(email) = UserName::address_in(name) else { return User::default() };

        let accounts =
            self.accounts().linked_accounts(self.accounts().accounts_with_address(email));
        self.user_with(accounts, [name.to_owned()])
    }

    /// As `find_user`, but `name` can also be a login name, an alias, a user ID or
    /// `CONNECTOR:USER_ID`. Rejects a name that several people have.
    pub fn find_person(self, name: &str) -> Result<User, Rejection> {
        let by_address = self.find_user(name);
        let login_name = UserName::address_in(name).unwrap_or(name);
        if by_address.is_known || !self.entry.has(Feature::People) {
            return Ok(by_address);
        }

        let candidates = self.accounts().accounts_with_login_name(login_name);
        let Some(first) = candidates.first() else { return Ok(by_address) };
        // A name with `@` is an alias of the address. The user could log in with it later, so it
        // counts as one of their principals. A plain login name is no principal.
        let alias = login_name.contains('@').then(|| name.to_owned());
        let person = self.user_with(self.accounts().linked_accounts(vec![first]), alias);
        if let Some(other) =
            candidates.iter().find(|it| !person.has_account(AccountRef::of_row(it)))
        {
            return Err(ambiguous_name(first, other));
        }
        Ok(person)
    }

    /// Whether the person of this account has also signed in through another connector that still exists.
    pub fn has_other_account(self, account: &Account) -> bool {
        let own = AccountRef::of_row(account).connector;
        let accounts = self.accounts();
        let linked = accounts.linked_accounts(vec![account]);
        linked.iter().map(AccountRef::of_id).any(|other| {
            other.connector != own
                && self.identity.connectors().get(other.connector).is_some()
                && accounts.stored_account(other).is_some_and(|it| !it.is_reported)
        })
    }

    /// The user who has these accounts. The names of the user are the `given` principals and the
    /// addresses of the accounts, each in all known spellings.
    pub(crate) fn user_with(
        self,
        accounts: Vec<AccountId>,
        given: impl IntoIterator<Item = String>,
    ) -> User {
        let mut user =
            User { is_known: !accounts.is_empty(), accounts, names: given.into_iter().collect() };
        for address in
            self.accounts().accounts_of(&user).into_iter().flat_map(|account| &account.addresses)
        {
            // An unverified address counts only if no account holds it.
            let belongs_to_user =
                address.is_verified || self.accounts().holders_of(&address.email).is_empty();
            if belongs_to_user && !address.is_passed_on && !address.email.is_empty() {
                user.names.insert(UserName::of_address(&address.email).into_principal());
            }
        }

        // A user who logs in to this server without the built-in provider has no account, and is
        // known only by tokens and logins.
        let spellings = self.spellings_with_logins(&user.names);
        user.is_known |= !spellings.is_empty();
        user.names.extend(spellings);
        user
    }

    /// The spellings of these names that have a token, a finished login, or a record of a login.
    fn spellings_with_logins(self, names: &BTreeSet<String>) -> Vec<String> {
        let folded: BTreeSet<String> = names.iter().map(|name| UserName::folded(name)).collect();
        let mut spellings: Vec<&str> = self.auth.logins.finished_subjects().collect();
        spellings.retain(|name| folded.contains(&UserName::folded(name)));
        spellings.extend(names.iter().flat_map(|name| self.auth.tokens.spellings(name)));

        let recorded = names.iter().flat_map(|name| self.management.users().spellings(name));
        spellings.extend(recorded.map(|known| known.user.as_str()));
        spellings.into_iter().map(str::to_owned).collect()
    }
}

fn ambiguous_name(one: &Account, other: &Account) -> Rejection {
    let one = current_address(one).map_or("", |address| &address.email);
    let other = current_address(other).map_or("", |address| &address.email);
    let text =
        format!("user: several people have this name, such as {one} and {other}; give the address");
    rejection::with_subject(RejectionKind::FieldInvalid, &text)
}
