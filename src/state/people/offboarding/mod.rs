//! An *offboarding* takes all roles from an address, and keeps them away until the address has a new owner.
//!
//! - While it is *active*, the lock stays on the address, nobody can grant the address a role, and the leader
//!   withdraws the roles that a restore brings back (`plan.rs`).
//! - It *ends* at the first login of another person, once no role is left (`provider/inheritance.rs`).
//! - Its record outlasts that end, because files may still name the earlier owner (`files.rs`).
//! - It is deleted if the earlier owner returns: by an unlock, or by a release that keeps the roles.

pub mod files;
pub mod plan;

use std::collections::{BTreeMap, BTreeSet};

use muster_hooks::mutant;
use muster_log::{AccountId, ChangeOffboarding, Offboarding, Rejection, UserLock};
use prost::Message as _;

use super::PeopleHandler;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::auth::user_name::{UserName, check_user};
use crate::command::ReplicatedCommand;
use crate::identity::accounts::{AccountRef, User};
use crate::identity::addresses::has_given_up;
use crate::level::Feature;
use crate::management::ADMINISTRATOR;
use crate::rpcs::{self, Rpc};
use crate::{State, limits, owner};

impl ReplicatedCommand for ChangeOffboarding {
    type Owner = owner::Management;
    type Reply = ();

    const ACCESS: AccessRule = ADMINISTRATOR;
    const RPC: Option<Rpc> = Some(rpcs::MANAGEMENT_RELEASE_FROM_LOCK);
    const SETTING_MAY_OWN: bool = false;
    /// Revoking access must also work when a disk is nearly full.
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        (self.begun.is_some() || self.ends).then(|| self.user.to_ascii_lowercase())
    }

    fn audited_change(&self, _: &State) -> Option<String> {
        self.ends.then(|| "the address has a new owner".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::Offboardings)?;
        check_user(&self.user)?;
        limits::check_size("offboarding", self.encoded_len(), limits::OFFBOARDING_BYTES_MAX)?;

        let offboardings = &mut state.management.offboardings;
        if let Some(begun) = &self.begun {
            let entries = offboardings.get(&self.user).map_or_default(|it| it.entries.clone());
            offboardings.set(Offboarding { user: self.user.clone(), entries, ..begun.clone() });
        }
        offboardings.modify(&self.user, |offboarding| {
            // A new entry may be a copy of the earlier owner's, or be meant for the present one.
            if offboarding.is_ended {
                let is_new = |entry: &&String| !offboarding.entries.contains(entry);
                offboarding
                    .unclear_entries
                    .extend(self.added_entries.iter().filter(is_new).cloned());
            }
            let all = offboarding.entries.iter().chain(&self.added_entries);
            let kept: BTreeSet<&String> =
                all.filter(|entry| !self.removed_entries.contains(entry)).collect();
            offboarding.entries =
                kept.into_iter().take(limits::POLICIES_MAX + 1).cloned().collect();
            offboarding.unclear_entries.retain(|entry| offboarding.entries.contains(entry));
        });
        if self.ends && offboardings.active(&self.user).is_some() {
            state.people_handler().give_to_next_owner(&self.user);
        }
        // A restore has brought back the offboarding of somebody who had returned.
        if self.begun.as_ref().is_some_and(|it| it.is_ended) {
            state.management.cancel_withdrawals(&self.user);
        }
        Ok(())
    }
}

impl PeopleHandler<'_> {
    /// Frees an offboarded address. The accounts of its earlier owner stay locked.
    pub(crate) fn give_to_next_owner(&mut self, name: &str) {
        let locks = self.management.locks.clone();
        for lock in locks.of_address(name) {
            if lock.accounts.is_empty() {
                self.end_lock(lock.clone());
            }
        }
        if self.management.locks.is_locked(name) {
            // This fails only if the table of locks is full, and the address then stays locked.
            drop(self.release_address(name));
            return;
        }

        self.take_from_all_holders(name);
        self.end_offboarding(name);
    }

    pub(crate) fn end_offboarding(&mut self, name: &str) {
        self.management.offboardings.modify(name, |offboarding| offboarding.is_ended = true);
    }

    /// A person who returns has their addresses again. If Muster knows no account of theirs, the unlock may
    /// also be meant for a newcomer, whom files must not take for the leaver.
    pub(crate) fn end_offboardings_of(&mut self, lock: &UserLock) {
        for name in lock.spellings.iter().chain([&lock.user]) {
            if lock.accounts.is_empty() {
                self.end_offboarding(name);
            } else if self.management.offboardings.active(name).is_some() {
                self.undo_offboarding(name);
            }
        }
    }

    /// The earlier owner has returned, and keeps what is left. An agent that is away would otherwise hand
    /// over the roles that they get from now on.
    pub(crate) fn undo_offboarding(&mut self, name: &str) {
        self.management.cancel_withdrawals(name);
        self.management.offboardings.undo(name);
    }

    /// For `Feature::Offboardings`. Earlier releases took the lock off a released address at once.
    pub(crate) fn protect_released_addresses(&mut self) {
        for (name, accounts) in self.vacant_addresses() {
            let email = UserName::without_prefix(&name);
            let keys = || accounts.iter().map(AccountRef::of_id);
            let lock = keys().find_map(|key| self.management.locks.of_account(key).next()).cloned();
            let mut stored = keys().filter_map(|key| self.accounts().stored_account(key));
            let is_move = lock.is_none() && stored.any(|account| has_given_up(account, email));
            // Its owner was unlocked since, and may want it back.
            if lock.is_none() && !is_move {
                continue;
            }

            if let Some(lock) = lock {
                let person = User { names: BTreeSet::from([name.clone()]), ..User::default() };
                self.enforce_lock(lock, person);
            }
            let offboarding =
                Offboarding { user: name, accounts, is_move, ..Offboarding::default() };
            self.management.offboardings.set(offboarding.with_begun(self.entry.time));
        }
    }

    /// The addresses that were taken from these accounts, and that nobody has used since.
    fn vacant_addresses(&self) -> BTreeMap<String, Vec<AccountId>> {
        let mut vacant = BTreeMap::<String, Vec<AccountId>>::new();
        for account in self.identity.sign_ins.accounts.iter() {
            for address in account.addresses.iter().filter(|it| it.is_verified && it.is_passed_on) {
                let name = UserName::of_address(&address.email).into_principal();
                // The account of a later owner may have been deleted with its connector.
                let known = self.management.users().spellings(&name);
                let was_used_later =
                    known.iter().any(|user| user.seen() > address.seen() + limits::CODE_LIFETIME);
                if !was_used_later && !self.accounts().is_held(&address.email) {
                    vacant.entry(name).or_default().push(AccountRef::of_row(account).to_id());
                }
            }
        }
        vacant
    }
}

/// The mutant frees the address at once.
pub(crate) fn is_lasting() -> bool {
    !mutant!(OffboardingForgotten)
}
