//! Derives the groups of each address from the accounts that hold it: those that agents set in their
//! clusters, and those that Muster enforces itself.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use muster_log::{Account, KnownUser};
use muster_text::case;

use super::sorted;
use crate::State;
use crate::auth::principal::{GROUP_PREFIX, USER_PREFIX};
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::{Holder, current_address, held_addresses};

impl State {
    pub(crate) fn note_login(&mut self, account: &Account) {
        if let Some(current) = current_address(account)
            && !current.email.is_empty()
        {
            let known =
                self.management.users.get_or_new(&format!("{USER_PREFIX}{}", current.email));
            self.management.users.set(KnownUser { seen_us: self.time.0, ..known });
        }
    }

    /// Runs after each change of an account. `removed` are the groups that the change took from it.
    pub(crate) fn derive_groups(&mut self, key: AccountRef<'_>, removed: &BTreeSet<String>) {
        let Some(account) = self.stored_account(key).cloned() else { return };
        let Some(current) = current_address(&account).filter(|it| !it.email.is_empty()) else {
            return;
        };
        let current_name = format!("{USER_PREFIX}{}", current.email);
        if account.claimed_us == 0 {
            return;
        }

        for address in held_addresses(&account) {
            let decides = self.decides_groups(&account, &address.email);
            let name = format!("{USER_PREFIX}{}", address.email);
            // To a cluster and to Muster, each spelling is another user.
            let spellings =
                self.management.users.spellings(&name).into_iter().map(|known| known.user.clone());
            let spellings: BTreeSet<String> = spellings.chain([name]).collect();

            for spelling in &spellings {
                if decides && *spelling == current_name {
                    self.set_cluster_groups(spelling, &account);
                } else if decides {
                    self.reduce_cluster_groups(spelling, &account);
                }
                self.reduce_own_groups(spelling, &address.email, removed);
            }
        }
    }

    /// Clusters get the groups of the holder that has logged in to a cluster last, or else those from
    /// the first connector. So a login to another application through another connector changes nothing.
    fn decides_groups(&self, candidate: &Account, email: &str) -> bool {
        let rank = |holder: &Holder<'_>| {
            let account = holder.account;
            let is_current =
                current_address(account).is_some_and(|it| case::is_same(&it.email, email));
            // An account that has moved on has not logged in with this address since.
            let cluster_login_us = if is_current {
                account.cluster_login_us
            } else {
                account.cluster_login_us.min(holder.address.seen_us)
            };
            (cluster_login_us, Reverse(holder.address.first_seen_us))
        };
        let with_groups =
            self.holders_of(email).into_iter().filter(|holder| holder.account.claimed_us > 0);
        let Some(Holder { account: first, .. }) = with_groups.max_by_key(rank) else {
            return false;
        };

        if first.cluster_login_us > 0 {
            return first.id == candidate.id;
        }
        AccountRef::of_row(first).connector == AccountRef::of_row(candidate).connector
    }

    fn set_cluster_groups(&mut self, name: &str, account: &Account) {
        let mut user = self.management.users.get_or_new(name);
        let groups = sorted(&account.groups);
        let has_changed = user.groups_seen_us > 0 && user.groups != groups;
        // Other clusters may have groups from before their enrollment.
        let is_first_login = user.revision == 0 && account.cluster_login_us > 0;

        if has_changed || is_first_login {
            user.revision = self.management.next_revision(self.time);
            user.is_first_login = !has_changed;
        }
        self.management.users.set(KnownUser { groups, groups_seen_us: account.claimed_us, ..user });
    }

    /// An earlier address only loses groups, because its tokens must not get new roles.
    fn reduce_cluster_groups(&mut self, name: &str, account: &Account) {
        let mut user = self.management.users.get_or_new(name);
        let count = user.groups.len();
        user.groups.retain(|group| account.groups.contains(group));

        if user.groups.len() < count {
            user.revision = self.management.next_revision(self.time);
            self.management.users.set(KnownUser { is_first_login: false, ..user });
        }
    }

    /// Only a login to Muster adds a group there. It ends when an account loses it, or none has it.
    fn reduce_own_groups(&mut self, name: &str, email: &str, removed: &BTreeSet<String>) {
        let issuers = self.auth.configuration().zip(self.identity.config());
        if issuers.is_none_or(|(used, built_in)| used.issuer != built_in.issuer) {
            return;
        }

        let held = self.holders_of(email).into_iter().flat_map(|holder| &holder.account.groups);
        let kept = held
            .filter(|group| !removed.contains(*group))
            .map(|group| format!("{GROUP_PREFIX}{group}"));
        let kept: BTreeSet<String> = kept.collect();
        self.auth.groups.keep_claimed(name, &kept, self.time);
    }
}
