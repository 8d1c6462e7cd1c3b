//! Ends a lock, or releases a part of it that belongs to somebody else.

use std::collections::BTreeMap;

use muster_log::{
    FleetEventKind, LockUser, Rejection, ReleaseFromLock, UnlockUser, UserLock, reply,
};
use muster_text::case;

use super::locks::check_user;
use super::require_feature;
use crate::access::AccessRule;
use crate::auth::principal::{Principal, USER_PREFIX};
use crate::command::{DONE, ReplicatedCommand};
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::current_address;
use crate::level::Feature;
use crate::monitoring::attributes::invalid;
use crate::{LogTime, State, limits};

impl ReplicatedCommand for UnlockUser {
    const ACCESS: AccessRule = LockUser::ACCESS;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(self.user.to_ascii_lowercase())
    }

    fn has_effect(&self, before: &State, _: &State) -> bool {
        !before.locks_to_end(&self.user).is_empty()
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        require_feature(state)?;
        check_user(&self.user)?;

        let mut ended: Vec<UserLock> =
            state.locks_to_end(&self.user).into_iter().cloned().collect();
        for lock in &ended {
            state.record_change(FleetEventKind::UserUnlocked, &lock.user, caller);
        }
        if ended.is_empty() {
            ended.extend(state.lock_of_agents(&self.user));
        }

        for lock in ended {
            state.publish_lock(UserLock { is_unlocked: true, unlocked_us: state.time.0, ..lock });
        }
        state.management.orphaned_locks.remove(&case::fold(&self.user));
        Ok(DONE)
    }
}

impl State {
    /// The active locks that an unlock of this name ends. An earlier address ends none, because the
    /// administrator may mean its next owner.
    pub fn locks_to_end(&self, name: &str) -> Vec<&UserLock> {
        let locks = &self.management.locks;
        let named: Vec<&UserLock> =
            locks.spellings(name).filter(|lock| !lock.is_unlocked).collect();
        if !self.has(Feature::People) {
            return named;
        }

        let mut accounts: Vec<_> = named.iter().flat_map(|lock| lock.accounts.clone()).collect();
        if let Ok(person) = self.find_person(name) {
            let email = name.trim_start_matches(USER_PREFIX);
            let mut current = self.accounts_of(&person).into_iter().filter_map(current_address);
            let is_current = current.any(|address| case::is_same(&address.email, email));
            if is_current || self.holders_of(email).is_empty() {
                accounts.extend(person.accounts);
            }
        }

        let of_accounts = accounts.iter().flat_map(|id| locks.of_account(AccountRef::of_id(id)));
        let by_user: BTreeMap<_, _> =
            named.into_iter().chain(of_accounts).map(|lock| (&lock.user, lock)).collect();
        by_user.into_values().collect()
    }

    /// A record for ending a lock that agents have, and that a restore has lost here.
    fn lock_of_agents(&mut self, name: &str) -> Option<UserLock> {
        let is_reported = self.management.has_lost_lock(name);
        if !self.has(Feature::Accounts) || (self.has(Feature::People) && !is_reported) {
            return None;
        }
        let known = self.management.locks.get(name).cloned();
        if known.is_none() {
            self.management.locks.make_room().ok()?;
        }

        let mut lock =
            known.unwrap_or(UserLock { user: name.to_ascii_lowercase(), ..UserLock::default() });
        if is_reported {
            // It ends like any other lock, with a last revocation and with confirmations.
            lock.locked_us = self.time.0;
            lock.id_tokens_until_us = self.time.0;
        }
        Some(lock)
    }

    pub(super) fn release_address(&mut self, name: &str) -> Result<(), Rejection> {
        let locks: BTreeMap<_, _> = self
            .management
            .locks
            .of_address(name)
            .map(|lock| (lock.revision, lock.clone()))
            .collect();
        let Some(locked_us) = locks.values().map(|lock| lock.locked_us).max() else {
            return Err(invalid("user", "no lock refuses this address"));
        };
        if locks.values().any(|lock| lock.accounts.is_empty()) {
            return Err(invalid(
                "user",
                "its lock has no account that could stay locked, so unlock it",
            ));
        }
        self.management.locks.make_room()?;

        let email = name.trim_start_matches(USER_PREFIX);
        for mut lock in locks.into_values() {
            self.take_address(&lock.accounts, email);
            lock.spellings.retain(|other| !case::is_same(other, name));
            if case::is_same(&lock.user, name) {
                // Agents revoke the name of a lock, so the lock continues under a name that nobody has.
                let user = std::mem::replace(&mut lock.user, self.name_for_former_owner(email));
                self.publish_lock(UserLock {
                    user,
                    locked_us,
                    is_unlocked: true,
                    ..UserLock::default()
                });
            }
            self.publish_lock(lock);
        }
        // An agent that was away for the whole lock must still end the tokens of the earlier owner.
        self.sign_out_of_clusters(name, LogTime(locked_us), "the address has a new owner");
        Ok(())
    }

    pub(super) fn name_for_former_owner(&self, email: &str) -> String {
        let mut name = format!("{USER_PREFIX}former/{}", email.to_ascii_lowercase());
        while self.management.locks.get(&name).is_some() {
            name = name.replacen("former/", "former/former/", 1);
        }
        name
    }

    fn release_account(&mut self, name: &str, account: &str) -> Result<(), Rejection> {
        let mut accounts = self.applying_lock(name).into_iter().flat_map(|lock| &lock.accounts);
        let Some(account) = accounts.find(|id| AccountRef::of_id(id).name() == account).cloned()
        else {
            return Err(invalid("account", "the lock of this user has no such account"));
        };

        let key = AccountRef::of_id(&account);
        for mut lock in self.management.locks.clone().of_account(key).cloned() {
            lock.accounts.retain(|locked| *locked != account);
            self.management.locks.set(lock);
        }
        // Its addresses and groups are those of the locked person.
        self.delete_account(key);
        Ok(())
    }
}

impl ReplicatedCommand for ReleaseFromLock {
    const ACCESS: AccessRule = LockUser::ACCESS;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(self.user.to_ascii_lowercase())
    }

    fn audited_change(&self, _: &State) -> Option<String> {
        if self.account.is_empty() { None } else { Some(format!("account {}", self.account)) }
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        state.require(Feature::People)?;
        check_user(&self.user)?;
        limits::check_text("account", &self.account, limits::TEXT_BYTES_MAX)?;

        if self.account.is_empty() {
            state.release_address(&self.user)?;
        } else {
            state.release_account(&self.user, &self.account)?;
        }
        Ok(DONE)
    }
}
