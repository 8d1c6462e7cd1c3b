//! Finds the accounts of one person. Accounts belong together if they hold the same address, or
//! have links to each other. [`super::addresses`] explains both.

use std::collections::BTreeSet;

use muster_log::{Account, AccountId};

use super::Accounts;
use super::accounts::{AccountRef, User};
use super::addresses::held_addresses;
use crate::auth::user_name::UserName;
use crate::limits;

impl<'a> Accounts<'a> {
    pub fn accounts_of(self, user: &User) -> Vec<&'a Account> {
        user.accounts.iter().filter_map(|id| self.stored_account(AccountRef::of_id(id))).collect()
    }

    /// The accounts that hold an address. Anybody can claim an unverified address, so accounts with
    /// such a claim count only if the address has no holder.
    pub(crate) fn accounts_with_address(self, email: &str) -> Vec<&'a Account> {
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
    pub(crate) fn accounts_with_login_name(self, name: &str) -> Vec<&'a Account> {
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
    pub(crate) fn linked_accounts(self, mut unvisited: Vec<&'a Account>) -> Vec<AccountId> {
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
    fn directly_linked_accounts(self, account: &'a Account) -> Vec<&'a Account> {
        let holders = held_addresses(account).flat_map(|address| self.holders_of(&address.email));
        let mut accounts: Vec<&Account> = holders.map(|holder| holder.account).collect();

        // A link counts only if both accounts have it, as the ID of a deleted account may be used again.
        let id = AccountRef::of_row(account).to_id();
        let others =
            account.linked.iter().filter_map(|other| self.stored_account(AccountRef::of_id(other)));
        accounts.extend(others.filter(|other| other.linked.contains(&id)));
        accounts
    }
}
