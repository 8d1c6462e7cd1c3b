//! Locked users, who can neither log in nor use what they got earlier. A lock covers an e-mail
//! address in any case, and the accounts that have used it.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_log::{
    AccountId, FleetEventKind, LockApplied, LockUser, Rejection, RejectionKind, UnlockUser,
    UserLock, reply,
};
use muster_pachyderm::auth_v2::Permission;
use muster_text::case;

use super::policies::is_mistyped_user;
use super::require_feature;
use crate::access::AccessRule;
use crate::auth::principal::{Principal, USER_PREFIX};
use crate::command::{DONE, ReplicatedCommand};
use crate::identity::accounts::AccountRef;
use crate::identity::end_access::Scope;
use crate::identity::user::User;
use crate::level::Feature;
use crate::monitoring::attributes::invalid;
use crate::names::check_visible;
use crate::{LogTime, State, limits, rejection};

#[derive(Clone, Debug, Default)]
pub struct Locks {
    by_user: OrdMap<Arc<str>, Arc<UserLock>>,
    by_revision: OrdMap<u64, Arc<UserLock>>,
    /// The revisions of those that have ended.
    unlocked: OrdSet<u64>,
    /// Of each active lock: when the last earlier ID token expires, and its revision.
    by_expiry: OrdSet<(u64, u64)>,
    /// Further keys, each with the revision of its lock.
    by_key: OrdSet<(Key, u64)>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    FoldedName(String),
    Account(String),
}

fn keys(lock: &UserLock) -> impl Iterator<Item = (Key, u64)> {
    let name = lock.folds_case.then(|| Key::FoldedName(case::fold(&lock.user)));
    let accounts = lock.accounts.iter().map(|id| Key::Account(AccountRef::of_id(id).text()));
    accounts.chain(name).map(|key| (key, lock.revision))
}

impl Locks {
    fn with_key(&self, key: Key) -> impl Iterator<Item = &UserLock> {
        let keys = self.by_key.range((key.clone(), 0)..=(key, u64::MAX));
        keys.filter_map(|(_, revision)| self.by_revision.get(revision)).map(Arc::as_ref)
    }

    /// There are several only if some are from below feature level 4.
    fn spellings<'a>(&'a self, user: &str) -> impl Iterator<Item = &'a UserLock> + use<'a> {
        let exact = self.by_user.get(user.to_ascii_lowercase().as_str()).map(Arc::as_ref);
        self.with_key(Key::FoldedName(case::fold(user)))
            .chain(exact.filter(|lock| !lock.folds_case))
    }

    pub fn is_account_locked(&self, account: AccountRef<'_>) -> bool {
        self.with_key(Key::Account(account.text())).any(|lock| !lock.is_unlocked)
    }

    /// The lock of a principal in any spelling, also if it has ended.
    pub fn get(&self, user: &str) -> Option<&UserLock> {
        self.spellings(user).max_by_key(|lock| (!lock.is_unlocked, lock.locked_us))
    }

    pub fn is_locked(&self, user: &str) -> bool {
        self.get(user).is_some_and(|it| !it.is_unlocked)
    }

    /// Whether a lock has ended a code or token of this user that was issued at this time.
    pub fn covers(&self, user: &str, issued: LogTime) -> bool {
        self.get(user).is_some_and(|it| !it.is_unlocked || issued.0 <= it.locked_us)
    }

    /// The locks of the users after this one, including those that have ended, ordered by user.
    pub fn iter_after<'a>(&'a self, user: &'a str) -> impl Iterator<Item = &'a UserLock> {
        let later = self.by_user.range::<_, str>((Bound::Excluded(user), Bound::Unbounded));
        later.map(|(_, lock)| lock.as_ref())
    }

    /// The active lock that covers an address as its own, or as another one of its accounts.
    pub fn covering(&self, user: &str) -> Option<&UserLock> {
        let has_name =
            |lock: &&UserLock| lock.spellings.iter().any(|name| case::is_same(name, user));
        self.get(user)
            .into_iter()
            .chain(self.after(0).filter(has_name))
            .find(|lock| !lock.is_unlocked)
    }

    /// Whether all ID tokens from before some active lock have expired.
    pub(super) fn outlast_id_tokens(&self, now: LogTime) -> bool {
        self.by_expiry.get_min().is_some_and(|(expiry, _)| *expiry < now.0)
    }

    /// The revision of the last change; 0 = there is no lock.
    pub fn revision(&self) -> u64 {
        self.by_revision.get_max().map_or(0, |(revision, _)| *revision)
    }

    /// The locks that have changed after a revision, oldest change first.
    pub(super) fn after(&self, revision: u64) -> impl Iterator<Item = &UserLock> {
        let newer = self.by_revision.range((Bound::Excluded(revision), Bound::Unbounded));
        newer.map(|(_, lock)| lock.as_ref())
    }

    pub(crate) fn require_unlocked(&self, user: &str) -> Result<(), Rejection> {
        if self.is_locked(user) { Err(rejection::new(RejectionKind::UserLocked)) } else { Ok(()) }
    }

    pub(super) fn set(&mut self, lock: UserLock) {
        self.remove(&lock.user);
        if lock.is_unlocked {
            self.unlocked.insert(lock.revision);
        } else {
            self.by_expiry.insert((lock.id_tokens_until_us, lock.revision));
        }
        self.by_key.extend(keys(&lock));
        let lock = Arc::new(lock);
        self.by_revision.insert(lock.revision, Arc::clone(&lock));
        self.by_user.insert(Arc::from(lock.user.as_str()), lock);
    }

    fn remove(&mut self, user: &str) {
        if let Some(lock) = self.by_user.remove(user) {
            self.by_revision.remove(&lock.revision);
            self.unlocked.remove(&lock.revision);
            self.by_expiry.remove(&(lock.id_tokens_until_us, lock.revision));
            for key in keys(&lock) {
                self.by_key.remove(&key);
            }
        }
    }

    /// If the table is full, deletes the lock that ended first. An active one is never displaced.
    fn make_room(&mut self) -> Result<(), Rejection> {
        if self.by_user.len() >= limits::LOCKS_MAX {
            let oldest = self.unlocked.get_min().and_then(|it| self.by_revision.get(it)).cloned();
            let oldest = oldest.ok_or_else(|| rejection::too_many("locks", limits::LOCKS_MAX))?;
            self.remove(&oldest.user);
        }
        Ok(())
    }

    pub(super) fn is_consistent(&self, revision: u64) -> bool {
        self.by_user.len() == self.by_revision.len()
            && self.by_user.len() <= limits::LOCKS_MAX
            && self.revision() <= revision
    }
}

/// Otherwise the record only tells agents of an unlock.
pub fn was_locked(lock: &UserLock) -> bool {
    lock.id_tokens_until_us > 0 || lock.locked_us > 0
}

/// Rejects everything but a user: root, in particular, cannot be locked.
pub fn check_user(user: &str) -> Result<(), Rejection> {
    limits::check_text("user", user, limits::PRINCIPAL_BYTES_MAX)?;
    match user.strip_prefix(USER_PREFIX) {
        Some(email) if !email.is_empty() && email.trim() == email => Ok(()),
        _ => Err(invalid("user", "it must be an e-mail address, or user:EMAIL")),
    }
}

impl State {
    /// Extends the lock of `user`, if there is one, to an account that has just shown that address.
    pub(crate) fn extend_lock(&mut self, user: &str, account: AccountId) {
        let lock = self.management.locks.get(user).filter(|lock| {
            !lock.is_unlocked
                && lock.accounts.len() < limits::LOCK_ACCOUNTS_MAX
                && !lock.accounts.contains(&account)
        });
        let Some(mut lock) = lock.cloned() else { return };
        lock.accounts.push(account);
        self.management.locks.set(lock.clone());

        let mut found = self.find_user(user);
        self.end_access(Scope::Lock(&found));
        found.names.retain(|name| *name != lock.user && !lock.spellings.contains(name));
        lock.spellings.extend(found.names);
        lock.spellings.truncate(limits::LOCK_SPELLINGS_MAX);
        lock.id_tokens_ended_us = self.time.0;
        lock.revision = self.management.next_revision(self.time);
        self.management.locks.set(lock);
    }

    /// Lets all clusters apply and confirm the locks again. After the backup of a restore, a user may
    /// have been unlocked and got new tokens.
    pub(crate) fn repeat_locks(&mut self) {
        for lock in self.management.locks.clone().after(0).filter(|it| !it.is_unlocked) {
            let revision = self.management.next_revision(self.time);
            let id_tokens_until_us = self.id_token_expiry(self.time).0;
            self.management.locks.set(UserLock {
                id_tokens_until_us,
                id_tokens_ended_us: 0,
                revision,
                ..lock.clone()
            });
        }
    }

    /// When all ID tokens have expired that were issued until this time.
    pub(crate) fn id_token_expiry(&self, issued: LogTime) -> LogTime {
        let by_settings = issued.plus_seconds(self.identity.id_token_seconds());
        by_settings.max(LogTime(self.management.counters.id_tokens_until_us))
    }
}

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

    fn check_names(&self, _: &State) -> Result<(), Rejection> {
        check_visible("reason", &self.reason)
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        require_feature(state)?;
        check_user(&self.user)?;
        limits::check_text("reason", &self.reason, limits::NOTE_BYTES_MAX)?;
        let known = state.management.locks.get(&self.user).cloned();
        let user =
            known.as_ref().map_or_else(|| self.user.to_ascii_lowercase(), |lock| lock.user.clone());
        let has_accounts = state.has(Feature::Accounts);
        let mut found = if has_accounts {
            state.find_user(&self.user)
        } else {
            let names = state.spellings_of(&user);
            User { is_known: !names.is_empty(), names, accounts: Vec::new() }
        };
        if known.is_none() {
            // A user who has logged in can be locked, however odd the connector's address is.
            if !found.is_known && is_mistyped_user(&user) {
                return Err(invalid("user", "it must be one e-mail address, without a name"));
            }
            state.management.locks.make_room()?;
        }

        found.names.extend([user.clone(), self.user.clone()]);
        if let Some(lock) = &known {
            // After an unlock, the other addresses may have got new owners.
            let spellings = lock
                .spellings
                .iter()
                .filter(|name| !lock.is_unlocked || case::is_same(name, &user));
            found.names.extend(spellings.cloned());
        }
        let ended = if has_accounts {
            state.end_access(Scope::Lock(&found))
        } else {
            state.lock_spellings(&user, &found.names, caller)
        };
        found.names.remove(&user);

        let active = known.filter(|it| !it.is_unlocked);
        let was_locked = active.is_some();
        if !was_locked {
            state.record_change(FleetEventKind::UserLocked, &user, caller);
        }
        let mut lock = active.unwrap_or_else(|| UserLock {
            user,
            locked_by: caller.name().to_owned(),
            locked_us: state.time.0,
            id_tokens_until_us: state.id_token_expiry(state.time).0,
            ..UserLock::default()
        });
        if !self.reason.is_empty() {
            lock.reason.clone_from(&self.reason);
        }
        if has_accounts {
            (lock.folds_case, lock.id_tokens_ended_us) = (true, state.time.0);
        }
        lock.accounts = found.accounts;
        lock.spellings = found.names.into_iter().take(limits::LOCK_SPELLINGS_MAX).collect();
        lock.revision = state.management.next_revision(state.time);
        state.management.locks.set(lock.clone());
        state.management.orphaned_locks.remove(&case::fold(&self.user));
        Ok(reply::Kind::LockApplied(LockApplied {
            lock: Some(lock),
            was_locked,
            tokens: ended.tokens,
            refresh_tokens: ended.refresh_tokens,
            sessions: ended.sessions,
            is_known: found.is_known,
            has_withdrawn_keys: ended.has_withdrawn_keys,
        }))
    }
}

impl ReplicatedCommand for UnlockUser {
    const ACCESS: AccessRule = LockUser::ACCESS;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(self.user.to_ascii_lowercase())
    }

    fn has_effect(&self, before: &State, _: &State) -> bool {
        before.management.locks.is_locked(&self.user)
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        require_feature(state)?;
        check_user(&self.user)?;

        let locks = state.management.locks.clone();
        let mut ended: Vec<UserLock> =
            locks.spellings(&self.user).filter(|lock| !lock.is_unlocked).cloned().collect();
        for lock in &ended {
            state.record_change(FleetEventKind::UserUnlocked, &lock.user, caller);
        }
        // Agents may have a lock that a restore has lost.
        if ended.is_empty() && state.has(Feature::Accounts) {
            let known = locks.get(&self.user).cloned();
            if known.is_some() || state.management.locks.make_room().is_ok() {
                let user = self.user.to_ascii_lowercase();
                let mut lock = known.unwrap_or(UserLock { user, ..UserLock::default() });
                if state.management.has_lost_lock(&self.user) {
                    // It ends like any other lock, with a last revocation and with confirmations.
                    (lock.locked_us, lock.id_tokens_until_us) = (state.time.0, state.time.0);
                }
                ended.push(lock);
            }
        }
        for lock in ended {
            let revision = state.management.next_revision(state.time);
            let lock = UserLock { is_unlocked: true, unlocked_us: state.time.0, revision, ..lock };
            state.management.locks.set(lock);
        }
        state.management.orphaned_locks.remove(&case::fold(&self.user));
        Ok(DONE)
    }
}
