//! The table of locks. A locked person can neither log in nor use what they got earlier. A lock covers
//! the person's accounts and addresses; Muster refuses the same addresses whose tokens agents revoke.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_log::{Rejection, RejectionKind, UserLock};
use muster_text::case;

use crate::auth::principal::USER_PREFIX;
use crate::identity::accounts::AccountRef;
use crate::monitoring::attributes::invalid;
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
    FoldedSpelling(String),
    Account(String),
}

fn keys(lock: &UserLock) -> impl Iterator<Item = (Key, u64)> {
    let name = lock.folds_case.then(|| Key::FoldedName(case::fold(&lock.user)));
    let accounts = lock.accounts.iter().map(|id| Key::Account(AccountRef::of_id(id).text()));
    let blocked = if lock.blocks_spellings { lock.spellings.as_slice() } else { &[] };
    let blocked = blocked.iter().map(|name| Key::FoldedSpelling(case::fold(name)));
    accounts.chain(name).chain(blocked).map(|key| (key, lock.revision))
}

impl Locks {
    fn with_key(&self, key: Key) -> impl Iterator<Item = &UserLock> {
        let keys = self.by_key.range((key.clone(), 0)..=(key, u64::MAX));
        keys.filter_map(|(_, revision)| self.by_revision.get(revision)).map(Arc::as_ref)
    }

    /// There are several only if some are from below feature level 4.
    pub(super) fn spellings<'a>(
        &'a self,
        user: &str,
    ) -> impl Iterator<Item = &'a UserLock> + use<'a> {
        let exact = self.by_user.get(user.to_ascii_lowercase().as_str()).map(Arc::as_ref);
        self.with_key(Key::FoldedName(case::fold(user)))
            .chain(exact.filter(|lock| !lock.folds_case))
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

    /// The active locks that refuse this address, first those that are named after it.
    pub fn of_address<'a>(&'a self, user: &str) -> impl Iterator<Item = &'a UserLock> + use<'a> {
        let others = self.with_key(Key::FoldedSpelling(case::fold(user)));
        self.spellings(user).chain(others).filter(|lock| !lock.is_unlocked)
    }

    /// The lock of a principal in any spelling, also if it has ended.
    pub fn get(&self, user: &str) -> Option<&UserLock> {
        self.spellings(user).max_by_key(|lock| (!lock.is_unlocked, lock.locked_us))
    }

    pub fn is_locked(&self, user: &str) -> bool {
        self.of_address(user).next().is_some()
    }

    /// Whether a lock has ended a code or token of this user that was issued at this time.
    pub fn covers(&self, user: &str, issued: LogTime) -> bool {
        self.is_locked(user) || self.get(user).is_some_and(|it| issued.0 <= it.locked_us)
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
    pub(super) fn make_room(&mut self) -> Result<(), Rejection> {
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
