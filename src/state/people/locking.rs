//! Locks a person: ends their access at Muster, and publishes the lock, so that agents revoke their
//! tokens in all managed clusters. [`crate::management::locks`] explains the terms.
//!
//! A *person* is a [`User`]: all accounts and principals that belong to one human.

use muster_log::{EnrollmentToken, FleetEventKind, LockApplied, LockUser, Rejection, UserLock};
use muster_pachyderm::auth_v2::Permission;

use super::end_access::Scope;
use super::{People, PeopleHandler};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::auth::user_name::{UserName, check_user};
use crate::command::ReplicatedCommand;
use crate::earlier_levels::people::level4_locks;
use crate::identity::accounts::{AccountRef, User};
use crate::identity::addresses::current_address;
use crate::level::Feature;
use crate::management::policies::is_mistyped_user;
use crate::management::require_management;
use crate::names::NoteRule;
use crate::rejection::invalid;
use crate::rpcs::{self, Rpc};
use crate::time::TICK;
use crate::{LogTime, State, limits, owner};

impl ReplicatedCommand for LockUser {
    type Owner = owner::Session;
    type Reply = LockApplied;

    const ACCESS: AccessRule =
        AccessRule::PermissionIfAuthOn(Permission::ClusterAuthRevokeUserTokens);
    const RPC: Option<Rpc> = Some(rpcs::MANAGEMENT_LOCK_USER);
    const SETTING_MAY_OWN: bool = false;
    /// Revoking access must also work when a disk is nearly full.
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(self.user.to_ascii_lowercase())
    }

    fn audited_change(&self, state: &State) -> Option<String> {
        let mut parts = Vec::new();
        if !self.reason.is_empty() {
            parts.push(self.reason.clone());
        }
        parts.extend(describe_ended_tokens(state, &self.user));
        if parts.is_empty() { None } else { Some(parts.join("; ")) }
    }

    fn check_names(&self, state: &State) -> Result<(), Rejection> {
        NoteRule::of(state).check("reason", &self.reason)
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<LockApplied, Rejection> {
        require_management(state)?;
        check_user(&self.user)?;
        limits::check_text("reason", &self.reason, limits::NOTE_BYTES_MAX)?;
        if !state.has(Feature::People) {
            return level4_locks::lock(self, state, caller);
        }

        let person = state.people().find_person(&self.user)?;
        let active_lock = state.people().lock_of_person(&self.user, &person).cloned();
        let was_locked = active_lock.is_some();
        let mut lock = match active_lock {
            Some(lock) => lock,
            None => state.people_handler().new_lock(&self.user, &person, caller)?,
        };

        // A connector's lock ends when the user returns to the directory. The caller takes such a
        // lock over, so that it outlasts the return.
        let keeps_record = was_locked && state.has(Feature::WholeLocks);
        if !std::mem::take(&mut lock.connector_id).is_empty() && !keeps_record {
            caller.name().clone_into(&mut lock.locked_by);
        }
        if !self.reason.is_empty() && !keeps_record {
            lock.reason.clone_from(&self.reason);
        }
        state.management.locks_of_deleted_clusters.remove(&UserName::folded(&self.user));

        let applied = state.people_handler().enforce_lock(lock, person);
        Ok(LockApplied { was_locked, ..applied })
    }
}

fn describe_ended_tokens(state: &State, user: &str) -> Option<String> {
    if !state.has(Feature::SuspendedTokens) {
        return None;
    }
    let mut tokens = state.people().enrollment_tokens_of(user);
    tokens.retain(|token| token.is_reusable);
    if tokens.is_empty() {
        return None;
    }
    let clusters: Vec<&str> = tokens.iter().map(|token| token.cluster.as_str()).collect();
    Some(format!("ends the enrollment tokens for {}", clusters.join(", ")))
}

impl<'a> People<'a> {
    /// The active lock that refuses the person with this name, or that has refused a login with it.
    pub fn applying_lock(self, name: &str) -> Option<&'a UserLock> {
        let locks = &self.management.locks;
        if let Some(lock) = locks.covering(name) {
            return Some(lock);
        }
        let person = self.find_person(name).ok()?;
        if !person.accounts.is_empty() {
            return self.lock_of_person(name, &person);
        }

        // No account has this address, but a locked account may have tried to log in with it.
        let email = UserName::address_in(name)?;
        let mut refused_accounts = self.accounts().accounts_named(email);
        refused_accounts.retain(|account| UserName::are_same(&account.refused_address, email));
        refused_accounts
            .into_iter()
            .find_map(|account| locks.of_account(AccountRef::of_row(account)).next())
    }

    /// The first active lock that covers `name`, an account of the person, or another of their
    /// addresses.
    pub(crate) fn lock_of_person(self, name: &str, person: &User) -> Option<&'a UserLock> {
        let locks = &self.management.locks;
        let by_account =
            person.accounts.iter().flat_map(|id| locks.of_account(AccountRef::of_id(id)));
        let by_address = person.names.iter().flat_map(|other| locks.of_address(other));
        locks.of_address(name).chain(by_account).chain(by_address).next()
    }

    /// The tokens that a lock of the person with this name would end.
    pub fn enrollment_tokens_of(self, name: &str) -> Vec<&'a EnrollmentToken> {
        let Ok(person) = self.find_person(name) else { return Vec::new() };
        let is_own = |token: &&EnrollmentToken| {
            self.entry.time <= token.expires() && person.has_name(&token.created_by)
        };
        self.management.enrollment_tokens.iter().filter(is_own).collect()
    }
}

impl PeopleHandler<'_> {
    /// Prepares a lock and records its event. The caller stores the lock with `enforce_lock`, where
    /// it replaces an ended lock of the same name.
    pub(crate) fn new_lock(
        &mut self,
        name: &str,
        person: &User,
        caller: &Principal,
    ) -> Result<UserLock, Rejection> {
        let principal = self.principal_for_lock(name, person);
        let lock_name = if let Some(ended_lock) = self.management.locks.get(&principal) {
            ended_lock.user.clone()
        } else {
            // A user who has logged in can be locked, however odd the connector's address is.
            if !person.is_known && is_mistyped_user(name) {
                return Err(invalid("user", "it must be one e-mail address, without a name"));
            }
            self.management.locks.make_room()?;
            principal.to_ascii_lowercase()
        };

        self.events.record_change(self.entry, FleetEventKind::UserLocked, &lock_name, caller);
        let lock = UserLock {
            user: lock_name,
            locked_by: caller.name().to_owned(),
            // `enforce_lock` clears this flag if a login of the person is known.
            has_no_match: true,
            ..UserLock::default()
        };
        Ok(lock
            .with_locked(self.entry.time)
            .with_id_tokens_until(self.management.id_token_expiry(self.identity, self.entry.time)))
    }

    /// The name of a new lock. Clusters know users only by address, so a login name is replaced
    /// with the person's newest address, if they still have that address.
    fn principal_for_lock(&self, name: &str, person: &User) -> String {
        if person.has_name(name) {
            return name.to_owned();
        }

        let addresses = self.accounts().accounts_of(person).into_iter().filter_map(current_address);
        let Some(newest_address) = addresses.max_by_key(|address| address.seen()) else {
            return name.to_owned();
        };
        let principal = UserName::of_address(&newest_address.email).into_principal();
        if person.has_name(&principal) { principal } else { name.to_owned() }
    }

    /// Adds a person to a lock, ends all their access at Muster, and publishes the lock to the
    /// agents.
    pub(crate) fn enforce_lock(&mut self, mut lock: UserLock, mut person: User) -> LockApplied {
        for account in std::mem::take(&mut person.accounts) {
            if !lock.accounts.contains(&account) && lock.accounts.len() < limits::LOCK_ACCOUNTS_MAX
            {
                lock.accounts.push(account);
            }
        }

        // Access also ends for the accounts and addresses that the lock already had.
        person.accounts.clone_from(&lock.accounts);
        person.names.extend(lock.spellings.iter().chain([&lock.user]).cloned());
        let ended = if lock.connector_id.is_empty() {
            self.end_access(Scope::Lock(&person))
        } else {
            self.end_access(Scope::DirectoryLock(&person))
        };

        person.names.remove(&lock.user);
        lock.spellings = person.names.into_iter().take(limits::LOCK_SPELLINGS_MAX).collect();
        lock.folds_case = true;
        lock.blocks_spellings = true;
        if person.is_known {
            lock.has_no_match = false;
        }
        lock.set_id_tokens_ended(self.entry.time);

        LockApplied {
            is_known: !lock.has_no_match,
            lock: Some(self.publish_lock(lock)),
            // Only the caller knows whether the lock is new, and overrides this field.
            was_locked: false,
            tokens: ended.tokens,
            refresh_tokens: ended.refresh_tokens,
            sessions: ended.sessions,
            has_withdrawn_keys: ended.has_withdrawn_keys,
        }
    }

    /// Stores a lock under a new revision, so that agents fetch it.
    pub(crate) fn publish_lock(&mut self, mut lock: UserLock) -> UserLock {
        lock.revision = self.management.next_revision(self.entry.time);
        self.management.locks.set(lock.clone());
        lock
    }

    /// Makes all managed clusters revoke the tokens of `name` once, by publishing a lock that has
    /// already ended. Muster itself then refuses the signed tokens that were issued to `name` up to
    /// the time `until`.
    pub(crate) fn sign_out_of_clusters(&mut self, name: &str, until: LogTime, reason: &str) {
        // Agents already revoke the tokens of a locked user, and would take the ended lock for an
        // unlock. Only the clusters that keep an orphaned lock are spared, except at lower levels.
        let is_sign_out = self.entry.has(Feature::OwnRows);
        if self.management.locks.is_locked(name)
            || (!is_sign_out && self.management.has_orphaned_lock(name))
        {
            return;
        }
        let Some(earlier_lock) = self.management.locks.stored_or_new(name) else { return };
        // Agents tell a new lock from a repeated one by this time, so it must increase.
        let locked = until.max(earlier_lock.locked() + TICK);
        let lock = UserLock {
            user: earlier_lock.user,
            spellings: vec![name.to_owned()],
            reason: format!("signed out, because {reason}"),
            is_unlocked: true,
            folds_case: true,
            is_sign_out,
            ..UserLock::default()
        };
        self.publish_lock(
            lock.with_locked(locked)
                .with_unlocked(self.entry.time)
                .with_id_tokens_until(self.entry.time),
        );
    }
}
