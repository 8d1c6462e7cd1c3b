//! Ends a lock, or takes a part out of it. [`crate::management::locks`] explains the terms.
//!
//! - `UnlockUser` gives a person their access back.
//! - `ReleaseFromLock` frees one address or account that belongs to somebody else, such as the
//!   address of a leaver that a new colleague has got. The locked person stays locked.

use std::collections::BTreeMap;

use muster_log::{FleetEventKind, LockUser, Rejection, ReleaseFromLock, UnlockUser, UserLock};

use super::{People, PeopleHandler};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::auth::user_name::{UserName, check_user};
use crate::command::ReplicatedCommand;
use crate::identity::accounts::{AccountRef, User};
use crate::identity::addresses::current_address;
use crate::level::Feature;
use crate::management::require_management;
use crate::rejection::invalid;
use crate::rpcs::{self, Rpc};
use crate::{LogTime, State, limits, owner};

impl ReplicatedCommand for UnlockUser {
    type Owner = owner::Session;
    type Reply = ();

    const ACCESS: AccessRule = LockUser::ACCESS;
    const RPC: Option<Rpc> = Some(rpcs::MANAGEMENT_UNLOCK_USER);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(self.user.to_ascii_lowercase())
    }

    fn has_effect(&self, before: &State, _: &State) -> bool {
        !before.people().locks_to_end(&self.user).is_empty()
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        require_management(state)?;
        check_user(&self.user)?;

        let mut ending_locks: Vec<UserLock> =
            state.people().locks_to_end(&self.user).into_iter().cloned().collect();
        for lock in &ending_locks {
            state.events.record_change(
                state.entry(),
                FleetEventKind::UserUnlocked,
                &lock.user,
                caller,
            );
        }
        if ending_locks.is_empty() {
            ending_locks.extend(state.people_handler().stand_in_for_orphaned_lock(&self.user));
        }

        for lock in ending_locks {
            state.people_handler().end_lock(lock);
        }
        state.management.locks_of_deleted_clusters.remove(&UserName::folded(&self.user));
        Ok(())
    }
}

impl PeopleHandler<'_> {
    pub(crate) fn end_lock(&mut self, lock: UserLock) {
        self.management.enrollment_tokens.resume_after(&lock);
        self.end_offboardings_of(&lock);
        self.publish_lock(
            UserLock { is_unlocked: true, is_sign_out: false, ..lock }
                .with_unlocked(self.entry.time),
        );
    }

    /// After a restore, agents may enforce a lock that this server no longer has. Agents learn of
    /// an unlock only from the record of a lock, so this function supplies such a record.
    ///
    /// Returns none if no unlock is to be published, or if the table is full of active locks.
    fn stand_in_for_orphaned_lock(&mut self, name: &str) -> Option<UserLock> {
        if !self.entry.has(Feature::People) {
            return self.stand_in_at_level_4(name);
        }
        if !self.management.has_orphaned_lock(name) {
            return None;
        }

        // With these times, agents treat the record like any other ended lock: they revoke the
        // user's tokens a last time, and confirm the unlock.
        let lock = self.management.locks.stored_or_new(name)?;
        Some(lock.with_locked(self.entry.time).with_id_tokens_until(self.entry.time))
    }

    /// Frees the address in `name` for its next owner. The former owner stays locked through their
    /// accounts, so each lock of the address must have an account.
    pub(crate) fn release_address(&mut self, name: &str) -> Result<(), Rejection> {
        // A lock can match by both its name and its spellings, and the map keeps it once.
        let matching_locks = self.management.locks.of_address(name);
        let locks: BTreeMap<_, _> =
            matching_locks.map(|lock| (lock.revision, lock.clone())).collect();
        let Some(locked_at) = locks.values().map(UserLock::locked).max() else {
            return self.release_without_lock(name);
        };
        if locks.values().any(|lock| lock.accounts.is_empty()) {
            return Err(invalid(
                "user",
                "its lock has no account that could stay locked, so unlock it",
            ));
        }
        // The freed address gets an ended lock of its own, which needs a place in the table.
        self.management.locks.make_room()?;

        for lock in locks.into_values() {
            self.remove_address_from_lock(lock, name, locked_at);
        }
        // An agent that was offline for the whole lock must still revoke the former owner's tokens.
        self.sign_out_of_clusters(name, locked_at, "the address has a new owner");
        self.end_offboarding(name);
        Ok(())
    }

    /// Takes an address from its holders, for a next owner who may have its roles.
    fn release_without_lock(&mut self, name: &str) -> Result<(), Rejection> {
        let is_held = self.accounts().is_held(UserName::without_prefix(name));
        let is_kept = is_held || self.management.is_being_withdrawn(name);
        if !is_kept || !self.entry.has(Feature::InheritedRoles) {
            return Err(invalid("user", "no lock refuses this address"));
        }

        self.management.cancel_withdrawals(name);
        self.take_from_all_holders(name);
        Ok(())
    }

    /// Takes an address that no lock refuses from its holders, and ends its tokens.
    pub(super) fn take_from_all_holders(&mut self, name: &str) {
        let email = UserName::without_prefix(name);
        let holders = self.accounts().holders_of(email);
        let accounts: Vec<_> =
            holders.iter().map(|it| AccountRef::of_row(it.account).to_id()).collect();
        self.take_address(&accounts, email);
        self.auth.tokens.revoke_subject(name, self.entry.index, limits::DELETED_PER_ENTRY_MAX);
        self.sign_out_of_clusters(name, self.entry.time, "the address has a new owner");
    }

    /// Takes the address in `name` from a lock and from the accounts of that lock, and publishes
    /// the lock. `locked_at` is the start of the newest lock of this address.
    fn remove_address_from_lock(&mut self, mut lock: UserLock, name: &str, locked_at: LogTime) {
        let email = UserName::without_prefix(name);
        self.take_address(&lock.accounts, email);
        lock.spellings.retain(|spelling| !UserName::are_same(spelling, name));

        // Agents revoke the tokens of the user after whom a lock is named, which would hit the next
        // owner. So the lock ends under that name, and continues under a placeholder.
        if UserName::are_same(&lock.user, name) {
            let freed_name =
                std::mem::replace(&mut lock.user, self.people().name_for_former_owner(email));
            let ended_lock =
                UserLock { user: freed_name, is_unlocked: true, ..UserLock::default() };
            self.publish_lock(ended_lock.with_locked(locked_at));
        }
        self.publish_lock(lock);
    }

    /// Takes an account, given as `CONNECTOR:USER_ID`, out of all active locks. Agents know only
    /// addresses, so the locks need no new revision.
    fn release_account(&mut self, name: &str, account_name: &str) -> Result<(), Rejection> {
        let mut locked_accounts =
            self.people().applying_lock(name).into_iter().flat_map(|lock| &lock.accounts);
        let account = locked_accounts.find(|id| AccountRef::of_id(id).name() == account_name);
        let Some(account) = account.cloned() else {
            return Err(invalid("account", "the lock of this user has no such account"));
        };

        let key = AccountRef::of_id(&account);
        for mut lock in self.management.locks.clone().of_account(key).cloned() {
            lock.accounts.retain(|locked| *locked != account);
            self.management.locks.set(lock);
        }
        // The stored account has the locked person's addresses and groups, which its next user must
        // not inherit.
        self.delete_account(key);
        Ok(())
    }
}

impl<'a> People<'a> {
    /// The active locks that an unlock of `name` ends:
    ///
    /// 1. The locks that are named after `name`.
    /// 2. The locks that share an account with one of these, or with the person whom `name` clearly
    ///    identifies.
    pub fn locks_to_end(self, name: &str) -> Vec<&'a UserLock> {
        let locks = &self.management.locks;
        let locks_by_name: Vec<&UserLock> =
            locks.named_after(name).filter(|lock| !lock.is_unlocked).collect();
        if !self.entry.has(Feature::People) {
            return locks_by_name;
        }

        let mut accounts: Vec<_> =
            locks_by_name.iter().flat_map(|lock| lock.accounts.clone()).collect();
        if let Ok(person) = self.find_person(name)
            && self.clearly_identifies(name, &person)
        {
            accounts.extend(person.accounts);
        }

        let locks_by_account =
            accounts.iter().flat_map(|id| locks.of_account(AccountRef::of_id(id)));
        let distinct_locks: BTreeMap<_, _> = locks_by_name
            .into_iter()
            .chain(locks_by_account)
            .map(|lock| (&lock.user, lock))
            .collect();
        distinct_locks.into_values().collect()
    }

    /// Whether `name` is a current address of the person, or a name that nobody holds as an
    /// address, such as a login name. An earlier address of the person is ambiguous, because the
    /// administrator may mean the next owner of that address.
    fn clearly_identifies(self, name: &str, person: &User) -> bool {
        let email = UserName::without_prefix(name);
        let mut addresses =
            self.accounts().accounts_of(person).into_iter().filter_map(current_address);
        let is_current_address = addresses.any(|address| UserName::are_same(&address.email, email));
        is_current_address || self.accounts().holders_of(email).is_empty()
    }

    /// A placeholder as the name of a lock whose person no longer has this address, such as
    /// `user:former/ann@example.com`. The prefix is repeated until no other lock has the name.
    pub(crate) fn name_for_former_owner(self, email: &str) -> String {
        let mut name = UserName::of_address(&format!("former/{}", email.to_ascii_lowercase()))
            .into_principal();
        while self.management.locks.get(&name).is_some() {
            name = name.replacen("former/", "former/former/", 1);
        }
        name
    }
}

impl ReplicatedCommand for ReleaseFromLock {
    type Owner = owner::Session;
    type Reply = ();

    const ACCESS: AccessRule = LockUser::ACCESS;
    const RPC: Option<Rpc> = Some(rpcs::MANAGEMENT_RELEASE_FROM_LOCK);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(self.user.to_ascii_lowercase())
    }

    fn audited_change(&self, _: &State) -> Option<String> {
        if self.account.is_empty() { None } else { Some(format!("account {}", self.account)) }
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::People)?;
        check_user(&self.user)?;
        limits::check_text("account", &self.account, limits::TEXT_BYTES_MAX)?;

        if !self.account.is_empty() {
            state.people_handler().release_account(&self.user, &self.account)?;
        } else if state.management.offboardings.active(&self.user).is_some() {
            // The earlier owner has returned with a new account.
            state.people_handler().give_to_next_owner(&self.user);
            state.people_handler().undo_offboarding(&self.user);
        } else {
            state.people_handler().release_address(&self.user)?;
        }
        Ok(())
    }
}
