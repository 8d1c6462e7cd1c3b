//! Derives the groups of each address from the accounts that hold it. Connectors give groups to
//! accounts, but roles are checked for addresses, and a person can have several of both.
//!
//! An address has two sets of groups: the *cluster groups*, which agents set in their clusters, and
//! the *Muster groups*, by which this server authorizes requests.
//!
//! An account *holds* the verified addresses with which it has logged in, see
//! [`crate::identity::addresses`]. *Spellings* of an address differ only in upper and lower case.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use muster_log::{Account, KnownUser};

use super::PeopleHandler;
use crate::auth::principal::GROUP_PREFIX;
use crate::auth::user_name::UserName;
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::{Holder, current_address, held_addresses};
use crate::level::Feature;
use crate::management::sorted_distinct;

impl PeopleHandler<'_> {
    /// Records the time of a login under the current address of the account.
    pub(crate) fn note_login(&mut self, account: &Account) {
        if let Some(current) = current_address(account)
            && !current.email.is_empty()
        {
            let known = self
                .management
                .users
                .get_or_new(&UserName::of_address(&current.email).into_principal());
            self.management.users.set(known.with_seen(self.entry.time));
        }
    }

    /// Runs after each change of an account. `removed` are the groups that the change took from it.
    pub(crate) fn derive_groups(&mut self, key: AccountRef<'_>, removed: &BTreeSet<String>) {
        let Some(account) = self.accounts().stored_account(key).cloned() else { return };
        let Some(current) = current_address(&account) else { return };
        let are_groups_known = account.claimed().is_some();
        if current.email.is_empty() || !are_groups_known {
            return;
        }

        let current_name = UserName::of_address(&current.email).into_principal();
        for address in held_addresses(&account) {
            let is_deciding_account = self.decides_groups(&account, &address.email);
            let name = UserName::of_address(&address.email).into_principal();
            // To a cluster and to Muster, each spelling is another user.
            let spellings =
                self.management.users.spellings(&name).into_iter().map(|known| known.user.clone());
            let spellings: BTreeSet<String> = spellings.chain([name]).collect();

            for spelling in &spellings {
                if is_deciding_account && *spelling == current_name {
                    self.set_cluster_groups(spelling, &account);
                } else if is_deciding_account {
                    self.reduce_cluster_groups(spelling, &account);
                }
                self.reduce_muster_groups(spelling, &address.email, removed);
            }
        }
    }

    /// Whether `candidate` decides the cluster groups of an address that several accounts may hold.
    /// A login to another application through another connector must not change these groups:
    ///
    /// 1. If a holder has logged in to a cluster, the holder with the last such login decides.
    /// 2. Otherwise, the accounts at the connector that has used the address first decide.
    fn decides_groups(&self, candidate: &Account, email: &str) -> bool {
        // The latest login to a cluster ranks highest, and then the earliest use of the address.
        let rank = |holder: &Holder<'_>| {
            let account = holder.account;
            let is_current = current_address(account)
                .is_some_and(|address| UserName::are_same(&address.email, email));
            // If the account now has another address, its later logins were not made with this one.
            let cluster_login = if is_current {
                account.cluster_login()
            } else {
                account.cluster_login().min(holder.address.seen().known())
            };
            (cluster_login, Reverse(holder.address.first_seen()))
        };
        let holders_with_groups = self
            .accounts()
            .holders_of(email)
            .into_iter()
            .filter(|holder| holder.account.claimed().is_some());
        let Some(Holder { account: top_account, .. }) = holders_with_groups.max_by_key(rank) else {
            return false;
        };

        let has_logged_in_to_cluster = top_account.cluster_login().is_some();
        if has_logged_in_to_cluster {
            return top_account.id == candidate.id;
        }
        AccountRef::of_row(top_account).connector == AccountRef::of_row(candidate).connector
    }

    fn set_cluster_groups(&mut self, name: &str, account: &Account) {
        let mut user = self.management.users.get_or_new(name);
        let groups = sorted_distinct(&account.groups);
        let were_groups_known = user.groups_seen().is_some();
        let has_changed = were_groups_known && user.groups != groups;
        // The first login to a cluster is published even without a change, because other clusters
        // may still have groups from before their enrollment.
        let is_first_login = user.revision == 0 && account.cluster_login().is_some();

        if has_changed || is_first_login {
            user.revision = self.management.next_revision(self.entry.time);
            user.is_first_login = !has_changed;
            user.only_removes = false;
        }
        self.management.users.set(KnownUser { groups, ..user }.with_groups_seen(account.claimed()));
    }

    /// Keeps agents from adding any group with the changes after `revision`.
    pub(crate) fn mark_as_removals(&mut self, revision: u64) {
        if !self.entry.has(Feature::ExactIdentities) {
            return;
        }
        for user in self.management.users.clone().changed_after(revision) {
            self.management.users.set(KnownUser { only_removes: true, ..user.clone() });
        }
    }

    /// For a user who has no login, and whose tokens have just ended.
    pub(crate) fn publish_cluster_groups(&mut self, name: &str, groups: &[String]) {
        let user = KnownUser {
            groups: sorted_distinct(groups),
            revision: self.management.next_revision(self.entry.time),
            is_first_login: false,
            ..self.management.users.get_or_new(name)
        }
        .with_groups_seen(self.entry.time);
        self.management.users.set(user);
    }

    /// `name` is an earlier address or another spelling of the account, and loses the groups that
    /// the account lacks. Such a name never gains a group, because its tokens must not get new
    /// roles.
    fn reduce_cluster_groups(&mut self, name: &str, account: &Account) {
        let mut user = self.management.users.get_or_new(name);
        let count_before = user.groups.len();
        user.groups.retain(|group| account.groups.contains(group));

        if user.groups.len() < count_before {
            user.revision = self.management.next_revision(self.entry.time);
            self.management.users.set(KnownUser { is_first_login: false, ..user });
        }
    }

    /// Removes the Muster groups that an account has just been `removed` from, or that no holder of
    /// the address has. Only a login to Muster adds such a group.
    fn reduce_muster_groups(&mut self, name: &str, email: &str, removed: &BTreeSet<String>) {
        // Accounts say nothing about the users who log in to Muster through another provider.
        let Some(login_config) = self.auth.configuration() else { return };
        let Some(built_in_provider) = self.identity.config() else { return };
        if login_config.issuer != built_in_provider.issuer {
            return;
        }

        let held_groups =
            self.accounts().holders_of(email).into_iter().flat_map(|holder| &holder.account.groups);
        let kept_groups: BTreeSet<String> = held_groups
            .filter(|group| !removed.contains(*group))
            .map(|group| format!("{GROUP_PREFIX}{group}"))
            .collect();
        self.auth.groups.keep_claimed(name, &kept_groups, self.entry.time);
    }
}
