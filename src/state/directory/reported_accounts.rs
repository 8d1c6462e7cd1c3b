//! Accounts of users who have never signed in through Muster.
//!
//! Say that ann@example.com had a token at a cluster before that cluster was enrolled. Up to feature
//! level 6, Muster created an account from the agent's report, so that the directory could lock her if
//! she left. Such a *reported* account has only an address.
//!
//! No new ones are created, and the leader deletes the stored ones unless they are locked. The
//! directory is still asked about a locked one, so that its user can return.

use muster_log::Account;

use super::findings::is_absent;
use super::{AccountHandler, DirectoryView};
use crate::LogTime;
use crate::auth::user_name::UserName;
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::held_addresses;
use crate::level::Feature;

/// The user ID of a reported account. A directory finds no entry with it, and so searches by the address.
pub fn reported_id(address: &str) -> String {
    format!("reported/{address}")
}

impl<'a> DirectoryView<'a> {
    /// The names of the directories' locks that have no other evidence than an address.
    pub fn locks_by_address_only(self) -> Vec<&'a str> {
        let mut names = Vec::new();
        for lock in self.management.locks().iter_after("") {
            let mut accounts = lock
                .accounts
                .iter()
                .map(|id| self.accounts().stored_account(AccountRef::of_id(id)));
            let is_reported =
                accounts.any(|it| it.is_some_and(|it| it.is_reported && is_absent(it)));
            if is_reported && !lock.is_unlocked && !lock.connector_id.is_empty() {
                names.push(lock.user.as_str());
            }
        }
        names
    }
}

impl AccountHandler<'_> {
    /// Stores an account that has lost groups. Its other groups come from unreliable reports, so
    /// the clusters do not get them.
    pub(super) fn take_groups_of_reported(&mut self, account: Account) {
        if !self.entry.has(Feature::ExactIdentities) {
            return self.take_groups_of_reported_at_level_6(account);
        }
        self.identity.sign_ins.accounts.set(account);
    }

    /// Takes back the groups that level 6 has sent to the clusters for a user without a login.
    fn withdraw_reported_groups(&mut self, account: &Account) {
        if !self.entry.has(Feature::ExactIdentities) {
            return;
        }

        for address in held_addresses(account) {
            let user = UserName::of_address(&address.email);
            let records = self.management.users().spellings(user.principal());
            if records.iter().all(|it| it.seen() == LogTime::NEVER)
                && records.iter().any(|it| !it.groups.is_empty())
            {
                self.people_handler().publish_cluster_groups(user.principal(), &[]);
            }
        }
    }

    /// Runs after a login. The new account stands for the user from now on.
    pub(crate) fn replace_reported_account(&mut self, connector: &str, address: &str) {
        let user_id = reported_id(address);
        let key = AccountRef { connector, user_id: &user_id };
        if self.accounts().stored_account(key).is_some_and(|it| it.is_reported && !is_absent(it)) {
            self.forget_reported_account(key);
        }
    }

    pub(super) fn forget_reported_account(&mut self, key: AccountRef<'_>) {
        if let Some(account) = self.accounts().stored_account(key).cloned() {
            self.withdraw_reported_groups(&account);
        }
        self.people_handler().delete_account(key);
        self.directories.of_mut(key.connector).pending.remove(key.user_id);
    }
}
