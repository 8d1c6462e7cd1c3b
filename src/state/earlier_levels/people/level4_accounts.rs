//! How feature level 4 finds a user, and the migration of its accounts to level 5. Logs of that
//! level are replayed with these rules, so they must not change.
//!
//! Level 4 does not store who holds an address (see `addresses`). It derives that at each search
//! from the addresses in accounts, sessions and refresh tokens.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use muster_log::Person;

use crate::auth::user_name::UserName;
use crate::identity::accounts::{AccountRef, User};
use crate::identity::addresses::{add_address, note_first_uses};
use crate::people::People;
use crate::{LogTime, State, limits};

/// An account has signed in with an address.
#[derive(Clone, Copy)]
struct AddressUse<'a> {
    account: AccountRef<'a>,
    email: &'a str,
    is_verified: bool,
    seen: LogTime,
}

impl<'a> AddressUse<'a> {
    fn of(connector: &'a str, person: Option<&'a Person>, seen: LogTime) -> Option<Self> {
        let account = AccountRef::new(connector, person);
        let person = person?;
        Some(Self { account, email: &person.email, is_verified: person.email_verified, seen })
    }

    /// Whether the same connector has since given the address to the account of `other`. Both uses
    /// must be of the same address.
    fn has_passed_to(&self, other: &AddressUse<'_>) -> bool {
        other.is_verified
            && other.seen > self.seen
            && other.account.connector == self.account.connector
            && other.account.user_id != self.account.user_id
    }
}

impl<'a> People<'a> {
    /// All known uses of addresses. Sessions and refresh tokens count too, because they may be
    /// older than the table of accounts.
    fn address_uses(self) -> impl Iterator<Item = AddressUse<'a>> {
        let accounts = self.identity.sign_ins.accounts.iter().flat_map(|row| {
            let account = AccountRef::of_row(row);
            row.addresses.iter().map(move |address| AddressUse {
                account,
                email: &address.email,
                is_verified: address.is_verified,
                seen: address.seen(),
            })
        });
        let sessions = self.identity.sign_ins.sessions.iter().filter_map(|session| {
            AddressUse::of(&session.connector_id, session.person.as_ref(), session.confirmed())
        });
        let grants = self.identity.refresh_tokens.iter().filter_map(|family| {
            let grant = family.grant.as_ref()?;
            AddressUse::of(&grant.connector_id, grant.person.as_ref(), family.created())
        });
        accounts.chain(sessions).chain(grants).filter(|used| !used.email.is_empty())
    }

    /// The user with any spelling of the principal `name`. Such searches are rare, so the tables
    /// have no index for them.
    pub(crate) fn find_user_at_level_4(self, name: &str) -> User {
        let Some(email) = UserName::address_in(name) else { return User::default() };
        let mut uses: Vec<_> =
            self.address_uses().filter(|used| UserName::are_same(used.email, email)).collect();
        // The number of accounts is limited, so verified and recent uses come first.
        uses.sort_by_key(|used| Reverse((used.is_verified, used.seen)));

        let lock = self.management.locks.get(name).filter(|lock| !lock.is_unlocked);
        let accounts = lock.map_or_default(|lock| lock.accounts.clone());
        let mut user = User { accounts, ..User::default() };
        for used in &uses {
            if user.accounts.len() < limits::LOCK_ACCOUNTS_MAX
                && !user.has_account(used.account)
                && !uses.iter().any(|other| used.has_passed_to(other))
            {
                user.accounts.push(used.account.to_id());
            }
        }

        let other_uses = self.uses_of_other_addresses(&user, email);
        user.names.extend(
            uses.iter()
                .chain(&other_uses)
                .map(|used| UserName::of_address(used.email).into_principal()),
        );
        user.is_known = !user.names.is_empty();
        user.names.insert(name.to_owned());

        // Tokens and logins at this server may have further spellings of these names.
        let logins = self.management.users().iter().map(|known| known.user.as_str());
        let spellings =
            self.auth.tokens.subjects().chain(self.auth.logins.finished_subjects()).chain(logins);
        let spellings: Vec<&str> = spellings.filter(|other| user.has_name(other)).collect();
        user.is_known |= !spellings.is_empty();
        user.names.extend(spellings.into_iter().map(str::to_owned));
        user
    }

    /// The uses of addresses other than `email` that belong to the user.
    ///
    /// An address that another person has used too counts only if it is verified for this user, and
    /// has not passed to that person. Anybody can claim an unverified address, and a lock of the
    /// claimant must not end the access of the real owner.
    fn uses_of_other_addresses(self, user: &User, email: &str) -> Vec<AddressUse<'a>> {
        let mut uses: Vec<_> = self
            .address_uses()
            .filter(|used| user.has_account(used.account) && !UserName::are_same(used.email, email))
            .collect();
        for other in self.address_uses().filter(|used| !user.has_account(used.account)) {
            uses.retain(|used| {
                let is_shared = UserName::are_same(used.email, other.email);
                !is_shared || (used.is_verified && !used.has_passed_to(&other))
            });
        }
        uses
    }
}

impl State {
    /// Makes the accounts the one source of addresses, when the group gets `Feature::People`.
    pub(crate) fn complete_accounts(&mut self) {
        // Add the addresses that only sessions and refresh tokens have.
        let before = self.clone();
        for used in before.people().address_uses() {
            let mut account = self.accounts().account_or_new(used.account);
            let is_missing = account.addresses.iter().all(|address| address.email != used.email);
            if is_missing && account.addresses.len() < limits::ACCOUNT_ADDRESSES_MAX {
                add_address(&mut account, used.email, used.is_verified, used.seen);
                self.identity.sign_ins.accounts.set(account);
            }
        }

        // Fill in the fields that level 4 does not have.
        let accounts = self.identity.sign_ins.accounts.clone();
        for mut account in accounts.iter().cloned() {
            note_first_uses(&mut account);
            // Level 4 does not record the last login for a cluster. The time of the last ID token
            // for a cluster stands in for it.
            account.set_cluster_login(account.cluster_token());
            self.identity.sign_ins.accounts.set(account);
        }

        // An address is *passed on* when its account has moved to a new address, and another
        // account logs in with the old one. So only accounts with several addresses are affected.
        let renamed: Vec<_> =
            accounts.iter().filter(|account| account.addresses.len() > 1).collect();
        for address in renamed.iter().flat_map(|account| &account.addresses) {
            self.people_handler().hand_over_address(&address.email);
        }
        for account in renamed {
            // The set of removed groups is empty, because the migration takes none from an account.
            self.people_handler().derive_groups(AccountRef::of_row(account), &BTreeSet::new());
        }
    }
}

impl User {
    /// Whether the user has exactly this spelling of an address.
    pub(crate) fn has_email(&self, email: &str) -> bool {
        self.names.iter().any(|name| UserName::address_in(name) == Some(email))
    }
}
