//! Locked users, who can neither log in nor use what they got earlier. E-mail addresses are compared
//! without the case of ASCII letters.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_log::{
    FleetEventKind, LockApplied, LockUser, Person, Rejection, RejectionKind, RevokeTokensOf,
    UnlockUser, UserLock, reply,
};
use muster_pachyderm::auth_v2::Permission;

use super::policies::is_mistyped_user;
use super::require_feature;
use crate::access::AccessRule;
use crate::auth::principal::{Principal, USER_PREFIX};
use crate::command::{DONE, ReplicatedCommand};
use crate::identity::grants::principal_of;
use crate::monitoring::attributes::invalid;
use crate::names::check_visible;
use crate::{LogTime, State, limits, rejection};

/// Tokens of one spelling that the entry of a lock deletes. Further ones are invalid, and are deleted
/// later.
const DELETED_AT_ONCE: u32 = 128;

#[derive(Clone, Debug, Default)]
pub struct Locks {
    by_user: OrdMap<Arc<str>, Arc<UserLock>>,
    by_revision: OrdMap<u64, Arc<UserLock>>,
    /// The revisions of those that have ended.
    unlocked: OrdSet<u64>,
}

impl Locks {
    /// The lock of a principal in any spelling, also if it has ended.
    pub fn get(&self, user: &str) -> Option<&UserLock> {
        self.by_user.get(user.to_ascii_lowercase().as_str()).map(Arc::as_ref)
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
        }
        let lock = Arc::new(lock);
        self.by_revision.insert(lock.revision, Arc::clone(&lock));
        self.by_user.insert(Arc::from(lock.user.as_str()), lock);
    }

    fn remove(&mut self, user: &str) {
        if let Some(lock) = self.by_user.remove(user) {
            self.by_revision.remove(&lock.revision);
            self.unlocked.remove(&lock.revision);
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

/// Rejects everything but a user: root, in particular, cannot be locked.
pub fn check_user(user: &str) -> Result<(), Rejection> {
    limits::check_text("user", user, limits::PRINCIPAL_BYTES_MAX)?;
    match user.strip_prefix(USER_PREFIX) {
        Some(email) if !email.is_empty() && email.trim() == email => Ok(()),
        _ => Err(invalid("user", "it must be an e-mail address, or user:EMAIL")),
    }
}

impl State {
    /// The spellings of a user in all logins, tokens, grants and sessions. Locks are rare, so the
    /// tables have no index for this.
    fn spellings_of(&self, user: &str) -> BTreeSet<String> {
        let email = user.strip_prefix(USER_PREFIX).unwrap_or_default();
        let is_user = |person: &&Person| person.email.eq_ignore_ascii_case(email);
        let grants = self.identity.refresh_tokens().iter().filter_map(|it| it.grant.as_ref());
        let sessions = self.identity.sign_ins.sessions.iter().filter_map(|it| it.person.as_ref());
        let persons = grants.filter_map(|it| it.person.as_ref()).chain(sessions).filter(is_user);
        let subjects = self.auth.tokens.subjects().filter(|it| it.eq_ignore_ascii_case(user));
        let logins = self.management.users.spellings(user).into_iter().map(|it| it.user.clone());
        persons
            .map(|person| principal_of(Some(person)))
            .chain(subjects.map(str::to_owned))
            .chain(logins)
            .collect()
    }

    /// Ends all that one spelling of a user has at this server, and adds it to `ended`.
    fn end_access(&mut self, user: &str, caller: &Principal, ended: &mut LockApplied) {
        let sessions = &self.identity.sign_ins.sessions;
        let open = sessions.of_owner(user).filter_map(|id| sessions.get(id, self.time));
        ended.sessions += open.map(|_| 1).sum::<u64>();
        let revocation = RevokeTokensOf { subject: user.to_owned(), at_once: DELETED_AT_ONCE };
        while let Ok(reply::Kind::TokensRemoved(removed)) = revocation.execute(self, caller) {
            ended.tokens += removed.number;
            ended.refresh_tokens += removed.refresh_tokens;
            if !removed.more {
                break;
            }
        }
    }

    /// Lets all clusters apply and confirm the locks again. After the backup of a restore, a user may
    /// have been unlocked and got new tokens.
    pub(crate) fn repeat_locks(&mut self) {
        for lock in self.management.locks.clone().after(0).filter(|it| !it.is_unlocked) {
            let revision = self.management.next_revision(self.time);
            let id_tokens_until_us = self.id_tokens_until();
            self.management.locks.set(UserLock { id_tokens_until_us, revision, ..lock.clone() });
        }
    }

    /// When all ID tokens have expired that were issued until now.
    fn id_tokens_until(&self) -> u64 {
        let by_settings = self.time.plus_seconds(self.identity.id_token_seconds());
        by_settings.0.max(self.management.counters.id_tokens_until_us)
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
        let (user, known) =
            (self.user.to_ascii_lowercase(), state.management.locks.get(&self.user));
        let known = known.cloned();
        let mut spellings = state.spellings_of(&user);
        if known.is_none() {
            // A user who has logged in can be locked, however odd the connector's address is.
            if spellings.is_empty() && is_mistyped_user(&user) {
                return Err(invalid("user", "it must be one e-mail address, without a name"));
            }
            state.management.locks.make_room()?;
        }

        let mut applied = LockApplied { is_known: !spellings.is_empty(), ..LockApplied::default() };
        spellings.extend([user.clone(), self.user.clone()]);
        spellings.extend(known.iter().flat_map(|it| it.spellings.clone()));
        for spelling in &spellings {
            state.end_access(spelling, caller, &mut applied);
        }
        state.management.enrollment_tokens.retain(|it| !it.created_by.eq_ignore_ascii_case(&user));
        spellings.remove(&user);
        let active = known.filter(|it| !it.is_unlocked);
        applied.was_locked = active.is_some();
        if !applied.was_locked {
            state.record_change(FleetEventKind::UserLocked, &user, caller);
        }
        let mut lock = active.unwrap_or_else(|| UserLock {
            user,
            locked_by: caller.name().to_owned(),
            locked_us: state.time.0,
            id_tokens_until_us: state.id_tokens_until(),
            ..UserLock::default()
        });
        if !self.reason.is_empty() {
            lock.reason.clone_from(&self.reason);
        }
        lock.spellings = spellings.into_iter().take(limits::LOCK_SPELLINGS_MAX).collect();
        lock.revision = state.management.next_revision(state.time);
        state.management.locks.set(lock.clone());
        Ok(reply::Kind::LockApplied(LockApplied { lock: Some(lock), ..applied }))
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

        let active = state.management.locks.get(&self.user).filter(|it| !it.is_unlocked);
        if let Some(lock) = active.cloned() {
            state.record_change(FleetEventKind::UserUnlocked, &lock.user, caller);
            let revision = state.management.next_revision(state.time);
            let lock = UserLock { is_unlocked: true, unlocked_us: state.time.0, revision, ..lock };
            state.management.locks.set(lock);
        }
        Ok(DONE)
    }
}
