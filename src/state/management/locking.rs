//! Locks a person.

use muster_log::{AccountId, FleetEventKind, LockApplied, LockUser, Rejection, UserLock, reply};
use muster_pachyderm::auth_v2::Permission;
use muster_text::case;

use super::locks::check_user;
use super::policies::is_mistyped_user;
use super::{level4, require_feature};
use crate::access::AccessRule;
use crate::auth::principal::{Principal, USER_PREFIX};
use crate::command::ReplicatedCommand;
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::current_address;
use crate::identity::end_access::Scope;
use crate::identity::user::User;
use crate::level::Feature;
use crate::monitoring::attributes::invalid;
use crate::names::NoteRule;
use crate::{LogTime, State, limits};

impl ReplicatedCommand for LockUser {
    const ACCESS: AccessRule =
        AccessRule::PermissionIfAuthOn(Permission::ClusterAuthRevokeUserTokens);
    /// As a revocation, it must work when a disk is nearly full.
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(self.user.to_ascii_lowercase())
    }

    fn audited_change(&self, _: &State) -> Option<String> {
        Some(self.reason.clone()).filter(|it| !it.is_empty())
    }

    fn check_names(&self, state: &State) -> Result<(), Rejection> {
        NoteRule::of(state).check("reason", &self.reason)
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        require_feature(state)?;
        check_user(&self.user)?;
        limits::check_text("reason", &self.reason, limits::NOTE_BYTES_MAX)?;
        if !state.has(Feature::People) {
            return level4::lock(self, state, caller);
        }

        let person = state.find_person(&self.user)?;
        let active = state.lock_of_person(&self.user, &person).cloned();
        let was_locked = active.is_some();
        let mut lock = match active {
            Some(lock) => lock,
            None => state.new_lock(&self.user, &person, caller)?,
        };

        // The lock of a directory becomes the caller's, so that it outlasts the user's return.
        if !lock.connector_id.is_empty() {
            lock.connector_id.clear();
            caller.name().clone_into(&mut lock.locked_by);
        }
        if !self.reason.is_empty() {
            lock.reason.clone_from(&self.reason);
        }
        state.management.orphaned_locks.remove(&case::fold(&self.user));
        Ok(reply::Kind::LockApplied(LockApplied { was_locked, ..state.enforce(lock, person) }))
    }
}

impl State {
    /// The active lock that refuses the person with this name, or that has refused a login with it.
    pub fn applying_lock(&self, name: &str) -> Option<&UserLock> {
        let locks = &self.management.locks;
        if let Some(lock) = locks.covering(name) {
            return Some(lock);
        }
        let person = self.find_person(name).ok()?;
        if !person.accounts.is_empty() {
            return self.lock_of_person(name, &person);
        }

        let email = name.strip_prefix(USER_PREFIX)?;
        let mut refused = self.accounts_named(email);
        refused.retain(|account| case::is_same(&account.refused_address, email));
        refused.into_iter().find_map(|account| locks.of_account(AccountRef::of_row(account)).next())
    }

    pub(super) fn lock_of_person(&self, name: &str, person: &User) -> Option<&UserLock> {
        let locks = &self.management.locks;
        let by_account =
            person.accounts.iter().flat_map(|id| locks.of_account(AccountRef::of_id(id)));
        let by_address = person.names.iter().flat_map(|other| locks.of_address(other));
        locks.of_address(name).chain(by_account).chain(by_address).next()
    }

    pub(super) fn new_lock(
        &mut self,
        name: &str,
        person: &User,
        caller: &Principal,
    ) -> Result<UserLock, Rejection> {
        let principal = self.principal_for_lock(name, person);
        let user = if let Some(ended) = self.management.locks.get(&principal) {
            ended.user.clone()
        } else {
            // A user who has logged in can be locked, however odd the connector's address is.
            if !person.is_known && is_mistyped_user(name) {
                return Err(invalid("user", "it must be one e-mail address, without a name"));
            }
            self.management.locks.make_room()?;
            principal.to_ascii_lowercase()
        };

        self.record_change(FleetEventKind::UserLocked, &user, caller);
        Ok(UserLock {
            user,
            locked_by: caller.name().to_owned(),
            locked_us: self.time.0,
            id_tokens_until_us: self.id_token_expiry(self.time).0,
            has_no_match: true,
            ..UserLock::default()
        })
    }

    /// A lock by a login name is named after the person's newest address.
    fn principal_for_lock(&self, name: &str, person: &User) -> String {
        if person.has_name(name) {
            return name.to_owned();
        }
        let newest = self
            .accounts_of(person)
            .into_iter()
            .filter_map(current_address)
            .max_by_key(|it| it.seen_us);
        let principal = newest.map(|address| format!("{USER_PREFIX}{}", address.email));
        principal.filter(|principal| person.has_name(principal)).unwrap_or_else(|| name.to_owned())
    }

    /// Adds a person to a lock, ends all their access at Muster, and publishes the lock to the agents.
    pub(super) fn enforce(&mut self, mut lock: UserLock, mut person: User) -> LockApplied {
        for account in std::mem::take(&mut person.accounts) {
            if !lock.accounts.contains(&account) && lock.accounts.len() < limits::LOCK_ACCOUNTS_MAX
            {
                lock.accounts.push(account);
            }
        }
        person.accounts.clone_from(&lock.accounts);
        person.names.extend(lock.spellings.iter().chain([&lock.user]).cloned());
        let ended = self.end_access(Scope::Lock(&person));

        person.names.remove(&lock.user);
        lock.spellings = person.names.into_iter().take(limits::LOCK_SPELLINGS_MAX).collect();
        lock.folds_case = true;
        lock.blocks_spellings = true;
        lock.has_no_match &= !person.is_known;
        lock.id_tokens_ended_us = self.time.0;
        LockApplied {
            is_known: !lock.has_no_match,
            lock: Some(self.publish_lock(lock)),
            was_locked: false,
            tokens: ended.tokens,
            refresh_tokens: ended.refresh_tokens,
            sessions: ended.sessions,
            has_withdrawn_keys: ended.has_withdrawn_keys,
        }
    }

    pub(super) fn publish_lock(&mut self, mut lock: UserLock) -> UserLock {
        lock.revision = self.management.next_revision(self.time);
        self.management.locks.set(lock.clone());
        lock
    }

    /// An account has just shown the locked address `user`. It joins the lock if it is probably the locked
    /// person, who may have tokens under an earlier address, and not the next owner of the address.
    pub(crate) fn extend_lock(&mut self, user: &str, account: AccountId) {
        if !self.has(Feature::People) {
            return self.extend_lock_to_anybody(user, account);
        }
        let Some(lock) = self.management.locks.of_address(user).next().cloned() else { return };
        if !lock.connector_id.is_empty() {
            return self.yield_address_to(AccountRef::of_id(&account), user);
        }

        let stored = self.stored_account(AccountRef::of_id(&account));
        let is_at_further_connector =
            lock.accounts.iter().all(|locked| locked.connector_id != account.connector_id);

        let accounts = match stored {
            Some(stored) if is_at_further_connector => self.linked_accounts(vec![stored]),
            None if lock.accounts.is_empty() => vec![account],
            Some(_) | None => return,
        };
        let person = self.user_with(accounts, []);
        self.enforce(lock, person);
    }

    /// Has all managed clusters revoke the tokens of a name once. Agents do that for a lock that has
    /// ended. Muster itself refuses the signed tokens that this name has got `until` that time.
    pub(crate) fn sign_out_of_clusters(&mut self, name: &str, until: LogTime, reason: &str) {
        if self.management.locks.is_locked(name) || self.management.has_lost_lock(name) {
            return;
        }
        let earlier = self.management.locks.get(name).cloned();
        if earlier.is_none() && self.management.locks.make_room().is_err() {
            return;
        }

        let earlier =
            earlier.unwrap_or(UserLock { user: name.to_ascii_lowercase(), ..UserLock::default() });
        self.publish_lock(UserLock {
            user: earlier.user,
            spellings: vec![name.to_owned()],
            reason: format!("signed out, because {reason}"),
            // Agents tell a new lock from a repeated one by this time.
            locked_us: until.0.max(earlier.locked_us.saturating_add(1)),
            is_unlocked: true,
            unlocked_us: self.time.0,
            id_tokens_until_us: self.time.0,
            folds_case: true,
            ..UserLock::default()
        });
    }
}
