//! Finds all accounts and names of the person whom an administrator has named, so that a lock or a
//! revocation misses none of them.
//!
//! A person can have an account at each connector, and each account can have several addresses.
//! Accounts belong to one person if they hold the same address, or have links to each other.
//! `addresses` explains both, and what a spelling is.

use std::collections::BTreeSet;

use muster_log::{Account, AccountId, Rejection, RejectionKind};

use super::accounts::AccountRef;
use super::addresses::{current_address, held_addresses};
use crate::auth::user_name::UserName;
use crate::level::Feature;
use crate::{State, limits, rejection};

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
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.names.iter().any(|known| UserName::are_same(known, name))
    }
}

impl State {
    /// The person with any spelling of the address in the principal `name`.
    pub(crate) fn find_user(&self, name: &str) -> User {
        if !self.has(Feature::People) {
            return self.find_user_at_level_4(name);
        }
        let Some(email) = UserName::address_in(name) else { return User::default() };

        let accounts = self.linked_accounts(self.accounts_with_address(email));
        self.user_with(accounts, [name.to_owned()])
    }

    /// As `find_user`, but `name` can also be a login name, an alias, a user ID or
    /// `CONNECTOR:USER_ID`. Rejects a name that several people have.
    pub fn find_person(&self, name: &str) -> Result<User, Rejection> {
        let by_address = self.find_user(name);
        let login_name = UserName::address_in(name).unwrap_or(name);
        if by_address.is_known || !self.has(Feature::People) {
            return Ok(by_address);
        }

        let candidates = self.accounts_with_login_name(login_name);
        let Some(first) = candidates.first() else { return Ok(by_address) };
        // A name with `@` is an alias of the address. The user could log in with it later, so it
        // counts as one of their principals. A plain login name is no principal.
        let alias = login_name.contains('@').then(|| name.to_owned());
        let person = self.user_with(self.linked_accounts(vec![first]), alias);
        if let Some(other) =
            candidates.iter().find(|it| !person.has_account(AccountRef::of_row(it)))
        {
            return Err(ambiguous_name(first, other));
        }
        Ok(person)
    }

    pub fn accounts_of(&self, user: &User) -> Vec<&Account> {
        user.accounts.iter().filter_map(|id| self.stored_account(AccountRef::of_id(id))).collect()
    }

    /// The accounts that hold an address. Anybody can claim an unverified address, so accounts with
    /// such a claim count only if the address has no holder.
    fn accounts_with_address(&self, email: &str) -> Vec<&Account> {
        let holders = self.holders_of(email);
        if !holders.is_empty() {
            return holders.into_iter().map(|holder| holder.account).collect();
        }

        let mut claimants = self.accounts_named(email);
        claimants.retain(|account| {
            account
                .addresses
                .iter()
                .any(|it| !it.is_passed_on && UserName::are_same(&it.email, email))
        });
        claimants
    }

    /// The accounts for a name, which is `CONNECTOR:USER_ID`, a user ID, a login name or an alias.
    fn accounts_with_login_name(&self, name: &str) -> Vec<&Account> {
        if let Some((connector, user_id)) = name.split_once(':')
            && let Some(account) = self.stored_account(AccountRef { connector, user_id })
        {
            return vec![account];
        }

        let mut candidates = self.accounts_named(name);
        candidates.retain(|account| {
            UserName::are_same(AccountRef::of_row(account).user_id, name)
                || account.other_names.iter().any(|other| UserName::are_same(other, name))
        });
        candidates
    }

    /// The given accounts, and every account that can be reached from them through shared addresses
    /// or links, up to a limit.
    pub(crate) fn linked_accounts<'a>(&'a self, mut unvisited: Vec<&'a Account>) -> Vec<AccountId> {
        let mut linked = BTreeSet::new();
        while !unvisited.is_empty() && linked.len() < limits::LOCK_ACCOUNTS_MAX {
            let account = unvisited.remove(0);
            if linked.insert(AccountRef::of_row(account)) {
                unvisited.extend(self.directly_linked_accounts(account));
            }
        }
        linked.into_iter().map(AccountRef::to_id).collect()
    }

    /// The accounts that hold an address of this account, and then the accounts with a link to it.
    fn directly_linked_accounts<'a>(&'a self, account: &'a Account) -> Vec<&'a Account> {
        let holders = held_addresses(account).flat_map(|address| self.holders_of(&address.email));
        let mut accounts: Vec<&Account> = holders.map(|holder| holder.account).collect();

        // A link counts only if both accounts have it, as the ID of a deleted account may be used again.
        let id = AccountRef::of_row(account).to_id();
        let others =
            account.linked.iter().filter_map(|other| self.stored_account(AccountRef::of_id(other)));
        accounts.extend(others.filter(|other| other.linked.contains(&id)));
        accounts
    }

    /// The user who has these accounts. The names of the user are the `given` principals and the
    /// addresses of the accounts, each in all known spellings.
    pub(crate) fn user_with(
        &self,
        accounts: Vec<AccountId>,
        given: impl IntoIterator<Item = String>,
    ) -> User {
        let mut user =
            User { is_known: !accounts.is_empty(), accounts, names: given.into_iter().collect() };
        for address in self.accounts_of(&user).into_iter().flat_map(|account| &account.addresses) {
            // An unverified address counts only if no account holds it.
            let belongs_to_user = address.is_verified || self.holders_of(&address.email).is_empty();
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
    fn spellings_with_logins(&self, names: &BTreeSet<String>) -> Vec<String> {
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
