//! Which accounts hold an e-mail address. A cluster knows a user only by the address, so whoever
//! logs in with an address has its roles.
//!
//! - An account *holds* each verified address with which it has logged in, even after a move to
//!   another address. All holders of one address are one person.
//! - An address is *passed on* when its holder has moved to another address, and another account
//!   then logs in with it. From then on, the first account no longer holds it.
//! - *Spellings* of an address differ only in upper and lower case.
//! - A *link* records that two accounts are one person, after their common address was passed on.

use muster_log::{Account, AccountAddress, AccountId};

use super::accounts::AccountRef;
use crate::auth::user_name::UserName;
use crate::{LogTime, State, limits};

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
    fn has_passed_to(self, other: Holder<'_>) -> bool {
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
        let first_uses = self.account.addresses.iter().map(|address| address.first_seen());
        let moved = first_uses.filter(|first| *first > self.address.seen()).min();
        other.address.first_seen() > moved.unwrap_or(current.seen())
    }
}

impl State {
    /// The holders of all spellings of an address.
    pub(crate) fn holders_of(&self, email: &str) -> Vec<Holder<'_>> {
        let mut holders = Vec::new();
        for account in self.accounts_named(email) {
            let spellings =
                held_addresses(account).filter(|address| UserName::are_same(&address.email, email));
            holders.extend(spellings.map(|address| Holder { account, address }));
        }
        holders
    }

    /// The accounts that have or had this address, ID or other name.
    pub(crate) fn accounts_named(&self, name: &str) -> Vec<&Account> {
        self.identity.sign_ins.accounts.named(&UserName::folded(name))
    }

    /// Takes an address from the holders who have passed it on. Returns the last use of the address
    /// by such a holder, or none if the address has no new owner.
    fn take_from_earlier_holders(&mut self, email: &str) -> Option<AccountAddress> {
        let holders = self.holders_of(email);
        let has_passed_on =
            |holder: &&Holder<'_>| holders.iter().any(|other| holder.has_passed_to(*other));
        let earlier: Vec<Holder<'_>> = holders.iter().filter(has_passed_on).copied().collect();
        let last_use =
            earlier.iter().map(|holder| holder.address).max_by_key(|it| it.seen())?.clone();

        // The earlier owner may have further accounts, which have not logged in since the move. So
        // the address is taken from every account that last used it before the new owner came.
        let is_new_owner =
            |other: &&Holder<'_>| earlier.iter().all(|holder| holder.has_passed_to(**other));
        let handover =
            holders.iter().filter(is_new_owner).map(|it| it.address.first_seen()).min()?;
        let outdated = holders.iter().filter(|holder| holder.address.seen() < handover);
        let accounts: Vec<_> =
            outdated.map(|holder| AccountRef::of_row(holder.account).to_id()).collect();
        self.take_address(&accounts, email);
        Some(last_use)
    }

    /// If an address has a new owner, ends the tokens that the earlier owner has under that
    /// address. These tokens would have the new owner's roles, and no lock of the earlier owner
    /// would end them.
    pub(crate) fn hand_over_address(&mut self, email: &str) {
        let Some(last_use) = self.take_from_earlier_holders(email) else { return };
        let tokens_expire = last_use.seen() + limits::CLUSTER_SESSION_LIFETIME;
        if self.time > tokens_expire {
            return;
        }

        let name = UserName::of_address(&last_use.email).into_principal();
        self.auth.tokens.revoke_subject(&name, self.index, limits::DELETED_PER_ENTRY_MAX);
        self.sign_out_of_clusters(&name, last_use.seen(), "the address has a new owner");
    }

    /// Takes an address from the accounts of one person. The address no longer shows that these
    /// accounts belong together, so they get links to each other.
    pub(crate) fn take_address(&mut self, accounts: &[AccountId], email: &str) {
        for id in accounts {
            let Some(mut account) = self.stored_account(AccountRef::of_id(id)).cloned() else {
                continue;
            };
            for address in &mut account.addresses {
                if UserName::are_same(&address.email, email) {
                    address.is_passed_on = true;
                }
            }
            account.other_names.retain(|name| !UserName::are_same(name, email));

            // Accounts of the same connector get no link, because they may be two different people
            // who had the address one after the other.
            for other in accounts.iter().filter(|other| other.connector_id != id.connector_id) {
                if !account.linked.contains(other)
                    && account.linked.len() < limits::LOCK_ACCOUNTS_MAX
                {
                    account.linked.push(other.clone());
                }
            }
            self.identity.sign_ins.accounts.set(account);
        }
    }
}
