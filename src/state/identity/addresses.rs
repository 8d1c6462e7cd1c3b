//! Which accounts hold an e-mail address. A cluster knows a user only by the address, so whoever
//! logs in with an address has its roles.
//!
//! - An account *holds* each verified address with which it has logged in, even after a move to
//!   another address. All holders of one address are one person.
//! - An address is *passed on* when its holder has moved to another address, and another account
//!   then logs in with it. From then on, the first account no longer holds it.
//! - *Spellings* of an address differ only in upper and lower case.
//! - A *link* records that two accounts are one person, after their common address was passed on.

use muster_log::{Account, AccountAddress};

use super::Accounts;
use super::accounts::AccountRef;
use crate::auth::user_name::UserName;
use crate::{LogTime, limits};

/// The address of the last login, or the one that the directory has given the user since.
pub fn current_address(account: &Account) -> Option<&AccountAddress> {
    account.addresses.iter().max_by_key(|address| address.seen())
}

pub(crate) fn last_login(account: &Account) -> LogTime {
    current_address(account).map_or(LogTime::NEVER, AccountAddress::seen)
}

pub(crate) fn held_addresses(account: &Account) -> impl Iterator<Item = &AccountAddress> {
    let is_held = |it: &&AccountAddress| it.is_verified && !it.is_passed_on && !it.email.is_empty();
    account.addresses.iter().filter(is_held)
}

/// Records a login of the account with this spelling of an address.
pub(crate) fn add_address(account: &mut Account, email: &str, is_verified: bool, now: LogTime) {
    let mut address =
        AccountAddress { email: email.to_owned(), is_verified, ..AccountAddress::default() }
            .with_seen(now);
    if let Some(known) = account.addresses.iter_mut().find(|known| known.email == email) {
        // An address that returns after it was passed on counts as new.
        if !known.is_passed_on {
            address.set_first_seen(known.first_seen());
        }
        *known = address;
        return;
    }

    // A full list keeps the first address and the newest ones.
    if account.addresses.len() >= limits::ACCOUNT_ADDRESSES_MAX {
        account.addresses.remove(1);
    }
    account.addresses.push(address);
}

/// Sets the time of the first use where an address has none yet. This is not part of
/// [`add_address`], because the field must stay empty below `Feature::People`.
pub(crate) fn note_first_uses(account: &mut Account) {
    for address in
        account.addresses.iter_mut().filter(|address| address.first_seen() == LogTime::NEVER)
    {
        address.set_first_seen(address.seen());
    }
}

/// An account with one spelling of an address that it holds.
#[derive(Clone, Copy)]
pub(crate) struct Holder<'a> {
    pub(crate) account: &'a Account,
    pub(crate) address: &'a AccountAddress,
}

impl Holder<'_> {
    /// Whether this account has moved away from `self.address`, and the account of `other` began to
    /// use that address afterwards.
    pub(crate) fn has_passed_to(self, other: Holder<'_>) -> bool {
        let Some(current) = current_address(self.account) else { return false };
        let has_moved = !UserName::are_same(&current.email, &self.address.email);
        if other.account.id == self.account.id || !has_moved {
            return false;
        }

        // A connector gives an address to one user at a time.
        let is_same_connector = AccountRef::of_row(self.account).connector
            == AccountRef::of_row(other.account).connector;
        if is_same_connector {
            return other.address.first_seen() > self.address.seen();
        }

        // At another connector, an account that had the address before the move belongs to the same
        // person. The time of the move is the first use of the next address.
        let first_uses = self.account.addresses.iter().map(AccountAddress::first_seen);
        let moved = first_uses.filter(|first| *first > self.address.seen()).min();
        other.address.first_seen() > moved.unwrap_or(current.seen())
    }
}

impl<'a> Accounts<'a> {
    /// The holders of all spellings of an address.
    pub(crate) fn holders_of(self, email: &str) -> Vec<Holder<'a>> {
        let mut holders = Vec::new();
        for account in self.accounts_named(email) {
            let spellings =
                held_addresses(account).filter(|address| UserName::are_same(&address.email, email));
            holders.extend(spellings.map(|address| Holder { account, address }));
        }
        holders
    }

    /// Whether an account has, or has had, this address, and has not passed it on.
    pub fn is_held(self, email: &str) -> bool {
        !self.holders_of(email).is_empty()
    }

    /// Whether an account signs in with this address.
    pub fn is_current(self, email: &str) -> bool {
        self.holders_of(email).iter().any(|holder| !has_given_up(holder.account, email))
    }

    /// The addresses with which nobody signs in any more, each with the present one of its holder.
    pub fn former_addresses(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let moved = self.identity.sign_ins.accounts.iter().filter(|it| it.addresses.len() > 1);
        moved.flat_map(move |account| {
            let former = held_addresses(account).filter(move |it| !self.is_current(&it.email));
            former.filter_map(|it| {
                Some((it.email.as_str(), current_address(account)?.email.as_str()))
            })
        })
    }

    /// The accounts that have or had this address, ID or other name.
    pub fn accounts_named(self, name: &str) -> Vec<&'a Account> {
        self.identity.sign_ins.accounts.named(&UserName::folded(name))
    }
}

/// Whether the account has had this address, and now has another one.
pub(crate) fn has_given_up(account: &Account, email: &str) -> bool {
    let is_current =
        current_address(account).is_some_and(|it| UserName::are_same(&it.email, email));
    !is_current && account.addresses.iter().any(|it| UserName::are_same(&it.email, email))
}
