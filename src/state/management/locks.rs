//! The table of locks. A locked person can neither log in nor use the tokens that they got earlier.
//!
//! - A lock is *named after* one principal, `user:EMAIL`, which is its field `user`.
//! - Its `spellings` are the person's further principals: the same address in another case, and
//!   their other addresses. Agents revoke the tokens of all of these, and Muster refuses them too.
//! - Its `accounts` are the person's IDs at connectors, which are refused with any address.
//! - A lock is *active* until it is unlocked. An *ended* lock stays in the table, for the agents
//!   that have not fetched it yet.

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};
use muster_log::{Rejection, RejectionKind, UserLock};

use super::{AgentHandler, Management};
use crate::auth::user_name::UserName;
use crate::identity::IdentityState;
use crate::identity::accounts::AccountRef;
use crate::{LogTime, limits, rejection};

#[derive(Clone, Debug, Default)]
pub struct Locks {
    by_user: OrdMap<Arc<str>, Arc<UserLock>>,
    by_revision: OrdMap<u64, Arc<UserLock>>,
    ended_revisions: OrdSet<u64>,
    /// For each active lock, the time when the last ID token from before the lock expires, and the
    /// lock's revision.
    by_expiry: OrdSet<(LogTime, u64)>,
    /// The index by name, spelling and account. Each key is paired with the revision of its lock.
    by_key: OrdSet<(Key, u64)>,
}

/// A *folded* text is the same for all combinations of upper and lower case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    FoldedName(String),
    FoldedSpelling(String),
    Account(String),
}

/// The entries of a lock in `by_key`. A lock from a lower feature level may lack `folds_case` or
/// `blocks_spellings`, and then matches fewer names.
fn keys(lock: &UserLock) -> impl Iterator<Item = (Key, u64)> {
    let name = lock.folds_case.then(|| Key::FoldedName(UserName::folded(&lock.user)));
    let accounts = lock.accounts.iter().map(|id| Key::Account(AccountRef::of_id(id).text()));
    let spellings = if lock.blocks_spellings { lock.spellings.as_slice() } else { &[] };
    let spellings =
        spellings.iter().map(|spelling| Key::FoldedSpelling(UserName::folded(spelling)));
    accounts.chain(name).chain(spellings).map(|key| (key, lock.revision))
}

impl Locks {
    fn with_key(&self, key: Key) -> impl Iterator<Item = &UserLock> {
        let keys = self.by_key.range((key.clone(), 0)..=(key, u64::MAX));
        keys.filter_map(|(_, revision)| self.by_revision.get(revision)).map(Arc::as_ref)
    }

    /// The active and ended locks that are named after this principal, ignoring case. There can be
    /// several, because a lock from below feature level 4 ignores only the case of ASCII letters.
    pub(crate) fn named_after<'a>(
        &'a self,
        user: &str,
    ) -> impl Iterator<Item = &'a UserLock> + use<'a> {
        let ascii_match = self.by_user.get(user.to_ascii_lowercase().as_str()).map(Arc::as_ref);
        let unindexed_lock = ascii_match.filter(|lock| !lock.folds_case);
        self.with_key(Key::FoldedName(UserName::folded(user))).chain(unindexed_lock)
    }

    pub fn is_account_locked(&self, account: AccountRef<'_>) -> bool {
        self.of_account(account).next().is_some()
    }

    /// The active locks that refuse this account.
    pub fn of_account<'a>(
        &'a self,
        account: AccountRef<'_>,
    ) -> impl Iterator<Item = &'a UserLock> + use<'a> {
        self.with_key(Key::Account(account.text())).filter(|lock| !lock.is_unlocked)
    }

    /// The active locks that refuse this address. A lock that is named after the address comes
    /// first, and may appear again for one of its spellings.
    pub fn of_address<'a>(&'a self, user: &str) -> impl Iterator<Item = &'a UserLock> + use<'a> {
        let by_spelling = self.with_key(Key::FoldedSpelling(UserName::folded(user)));
        self.named_after(user).chain(by_spelling).filter(|lock| !lock.is_unlocked)
    }

    /// The lock that is named after this principal, even if it has ended. Among several locks, an
    /// active one is preferred, and then the newest.
    pub fn get(&self, user: &str) -> Option<&UserLock> {
        self.named_after(user).max_by_key(|lock| (!lock.is_unlocked, lock.locked()))
    }

    pub fn is_locked(&self, user: &str) -> bool {
        self.of_address(user).next().is_some()
    }

    /// Whether a lock invalidates a code or token of this user that was issued at this time. What
    /// was issued before a lock stays invalid after the unlock.
    pub fn covers(&self, user: &str, issued: LogTime) -> bool {
        self.is_locked(user) || self.get(user).is_some_and(|lock| issued <= lock.locked())
    }

    /// All active and ended locks, ordered by name.
    pub(super) fn iter(&self) -> impl Iterator<Item = &UserLock> {
        // Every name sorts after the empty text.
        self.iter_after("")
    }

    /// The active locks, oldest change first.
    pub(crate) fn active(&self) -> impl Iterator<Item = &UserLock> {
        self.changed_after(0).filter(|lock| !lock.is_unlocked)
    }

    /// The active and ended locks whose names sort after `user`, ordered by name.
    pub fn iter_after<'a>(&'a self, user: &'a str) -> impl Iterator<Item = &'a UserLock> {
        let later = self.by_user.range::<_, str>((Bound::Excluded(user), Bound::Unbounded));
        later.map(|(_, lock)| lock.as_ref())
    }

    /// The active lock that has this address as its name or among its spellings. This may scan the
    /// whole table, and so also finds the spellings that a lock from below level 5 does not refuse.
    pub fn covering(&self, user: &str) -> Option<&UserLock> {
        let by_name = self.get(user);
        let by_spelling = self
            .active()
            .filter(|lock| lock.spellings.iter().any(|name| UserName::are_same(name, user)));
        by_name.into_iter().chain(by_spelling).find(|lock| !lock.is_unlocked)
    }

    /// Whether some active lock is so old that all ID tokens from before it have expired.
    pub(super) fn has_lock_older_than_id_tokens(&self, now: LogTime) -> bool {
        self.by_expiry.get_min().is_some_and(|(expiry, _)| *expiry < now)
    }

    /// The revision of the last lock or unlock, or 0 if the table is empty.
    pub fn revision(&self) -> u64 {
        self.by_revision.get_max().map_or(0, |(revision, _)| *revision)
    }

    /// The locks that have changed after a revision, oldest change first.
    pub(super) fn changed_after(&self, revision: u64) -> impl Iterator<Item = &UserLock> {
        let newer = self.by_revision.range((Bound::Excluded(revision), Bound::Unbounded));
        newer.map(|(_, lock)| lock.as_ref())
    }

    pub(crate) fn require_unlocked(&self, user: &str) -> Result<(), Rejection> {
        if self.is_locked(user) { Err(rejection::new(RejectionKind::UserLocked)) } else { Ok(()) }
    }

    /// Adds a lock, or replaces the lock with the same name.
    pub(crate) fn set(&mut self, lock: UserLock) {
        self.remove(&lock.user);
        if lock.is_unlocked {
            self.ended_revisions.insert(lock.revision);
        } else {
            self.by_expiry.insert((lock.id_tokens_until(), lock.revision));
        }
        self.by_key.extend(keys(&lock));
        let lock = Arc::new(lock);
        self.by_revision.insert(lock.revision, Arc::clone(&lock));
        self.by_user.insert(Arc::from(lock.user.as_str()), lock);
    }

    fn remove(&mut self, user: &str) {
        if let Some(lock) = self.by_user.remove(user) {
            self.by_revision.remove(&lock.revision);
            self.ended_revisions.remove(&lock.revision);
            self.by_expiry.remove(&(lock.id_tokens_until(), lock.revision));
            for key in keys(&lock) {
                self.by_key.remove(&key);
            }
        }
    }

    /// If the table is full, deletes the lock that ended first. An active one is never displaced.
    pub(crate) fn make_room(&mut self) -> Result<(), Rejection> {
        if self.by_user.len() < limits::LOCKS_MAX {
            return Ok(());
        }

        let first_ended =
            self.ended_revisions.get_min().and_then(|revision| self.by_revision.get(revision));
        let Some(lock) = first_ended.cloned() else {
            return Err(rejection::too_many("locks", limits::LOCKS_MAX));
        };
        self.remove(&lock.user);
        Ok(())
    }

    /// A copy of the lock that is named after this principal, or an empty one for which the table
    /// has room. None if the table is full of active locks.
    pub(crate) fn stored_or_new(&mut self, name: &str) -> Option<UserLock> {
        if let Some(stored) = self.get(name) {
            return Some(stored.clone());
        }
        self.make_room().ok()?;
        Some(UserLock { user: name.to_ascii_lowercase(), ..UserLock::default() })
    }

    pub(super) fn is_consistent(&self, newest_revision: u64) -> bool {
        self.by_user.len() == self.by_revision.len()
            && self.by_user.len() <= limits::LOCKS_MAX
            && self.revision() <= newest_revision
    }
}

/// Whether a record stands for a real lock. Feature level 4 also stores the unlock of a user who
/// was never locked, and that record has neither of these times.
pub fn was_locked(lock: &UserLock) -> bool {
    lock.id_tokens_until() != LogTime::NEVER || lock.locked() != LogTime::NEVER
}

impl AgentHandler<'_> {
    /// Makes all clusters apply and confirm the active locks again after a restore. Since the
    /// backup, a user may have been unlocked and got new tokens.
    pub(crate) fn repeat_locks(&mut self) {
        self.management.repeat_sign_outs();
        for lock in self.management.locks.clone().active() {
            let revision = self.management.next_revision(self.entry.time);
            let mut lock = UserLock { revision, ..lock.clone() };
            // Clusters may again accept ID tokens of the user.
            lock.set_id_tokens_until(
                self.management.id_token_expiry(self.identity, self.entry.time),
            );
            lock.set_id_tokens_ended(None);
            self.management.locks.set(lock);
        }
    }
}

impl Management {
    /// The time by which all ID tokens have expired that were issued up to `issued`. This includes
    /// tokens that were issued before their lifetime was shortened.
    pub(crate) fn id_token_expiry(&self, identity: &IdentityState, issued: LogTime) -> LogTime {
        let by_settings = issued + Duration::from_secs(identity.id_token_seconds());
        by_settings.max(self.counters.id_tokens_until())
    }
}
