//! Revocations of signed tokens: for one grant, for one browser session, or for a whole user.
//! Signed tokens are not stored, so a revocation is kept until all tokens that it covers have
//! expired.
//!
//! Each of the three lists has a limit. A full list deletes its oldest revocation, and the tokens
//! of that revocation are then valid again until they expire.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_log::{EndedGrant, EndedGrants, RevokedUser};

use crate::auth::user_name::UserName;
use crate::limits;
use crate::snapshot::RecordChunks;
use crate::time::LogTime;

#[derive(Clone, Debug, Default)]
pub struct RevokedGrants {
    /// Single grants by ID, with the expiry of their last access token.
    grants: TimedNames,
    /// Users whose grants were all revoked, with the time of the last revocation.
    users: TimedNames,
    /// Ended browser sessions by ID, with the expiry of their last ID token.
    sessions: TimedNames,
}

/// The key of a revocation that covers a principal in any upper and lower case. No principal begins
/// with `~`, so the key differs from every key for a single spelling.
fn any_spelling_key(user: &str) -> String {
    format!("~{}", UserName::folded(user))
}

impl RevokedGrants {
    /// Whether the grant with this ID is revoked.
    pub fn contains(&self, id: &str) -> bool {
        self.grants.by_name.contains_key(id)
    }

    pub fn contains_session(&self, id: &str) -> bool {
        self.sessions.by_name.contains_key(id)
    }

    /// When all tokens of a user were last revoked.
    pub fn user_revoked_at(&self, user: &str) -> Option<LogTime> {
        let exact_spelling = self.users.by_name.get(user);
        let any_spelling = self.users.by_name.get(any_spelling_key(user).as_str());
        exact_spelling.into_iter().chain(any_spelling).max().copied()
    }

    /// Whether a code or token of this user that was issued at this time is revoked.
    pub fn covers(&self, user: &str, issued: LogTime) -> bool {
        self.user_revoked_at(user).is_some_and(|revoked| issued <= revoked)
    }

    /// Number of grants, users and sessions.
    pub fn len(&self) -> usize {
        self.grants.by_name.len() + self.users.by_name.len() + self.sessions.by_name.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn insert(&mut self, id: &str, until: LogTime) {
        self.grants.insert(id, until, limits::REVOKED_GRANTS_MAX);
    }

    pub(crate) fn insert_user(&mut self, user: &str, revoked: LogTime) {
        self.users.insert(user, revoked, limits::REVOKED_USERS_MAX);
    }

    pub(crate) fn insert_all_spellings(&mut self, user: &str, revoked: LogTime) {
        self.insert_user(&any_spelling_key(user), revoked);
    }

    pub(crate) fn insert_session(&mut self, id: &str, until: LogTime) {
        self.sessions.insert(id, until, limits::SESSIONS_MAX);
    }

    /// Prepares for setting the clock back. Revoked grants stay, because `clock_reset` adjusts
    /// their expiry. It does not adjust the times of users and sessions.
    pub(super) fn delete_users_and_sessions(&mut self) {
        self.sessions = TimedNames::default();
        self.users = TimedNames::default();
    }

    /// Whether a revocation can be deleted.
    pub(super) fn has_expired(&self, now: LogTime) -> bool {
        self.grants.has_time_before(now)
            || self.sessions.has_time_before(now)
            || self.has_expired_user(now)
    }

    /// The revocation of a user expires after the longest lifetime of an ID token.
    fn has_expired_user(&self, now: LogTime) -> bool {
        let Some(revoked) = self.users.oldest_time() else { return false };
        revoked + limits::ID_TOKEN_LIFETIME_MAX < now
    }

    /// Deletes all expired revocations of grants and sessions, but only one batch of users. All
    /// replicas must delete the same revocations, so a change of this needs a feature level.
    pub(super) fn delete_expired(&mut self, now: LogTime) {
        for names in [&mut self.grants, &mut self.sessions] {
            while names.has_time_before(now) {
                names.remove_oldest();
            }
        }
        for _ in 0..limits::DELETED_PER_ENTRY_MAX {
            if !self.has_expired_user(now) {
                return;
            }
            self.users.remove_oldest();
        }
    }

    pub(super) fn records(&self) -> impl Iterator<Item = EndedGrants> {
        let users = self.users.by_name.iter().map(|(user, time)| RevokedUser {
            subject: user.to_string(),
            revoked_us: time.as_micros(),
        });
        let users =
            RecordChunks::of(users).map(|users| EndedGrants { users, ..EndedGrants::default() });
        let grants =
            self.grants.chunks().map(|ended| EndedGrants { ended, ..EndedGrants::default() });
        let sessions = self
            .sessions
            .chunks()
            .map(|sessions| EndedGrants { sessions, ..EndedGrants::default() });
        grants.chain(users).chain(sessions)
    }

    pub(crate) fn is_consistent(&self) -> bool {
        self.grants.is_consistent(limits::REVOKED_GRANTS_MAX)
            && self.sessions.is_consistent(limits::SESSIONS_MAX)
            && self.users.is_consistent(limits::REVOKED_USERS_MAX)
    }
}

/// Names with one time each, which can be found by name and deleted in the order of their times.
#[derive(Clone, Debug, Default)]
struct TimedNames {
    by_name: OrdMap<Arc<str>, LogTime>,
    by_time: OrdSet<(LogTime, Arc<str>)>,
}

impl TimedNames {
    /// Sets the time of a name. Beyond `max` names, the name with the oldest time is deleted.
    fn insert(&mut self, name: &str, time: LogTime, max: usize) {
        let name: Arc<str> = Arc::from(name);
        if let Some(before) = self.by_name.insert(Arc::clone(&name), time) {
            self.by_time.remove(&(before, Arc::clone(&name)));
        }
        self.by_time.insert((time, name));
        while self.by_time.len() > max {
            self.remove_oldest();
        }
    }

    fn oldest_time(&self) -> Option<LogTime> {
        self.by_time.get_min().map(|(time, _)| *time)
    }

    fn has_time_before(&self, now: LogTime) -> bool {
        self.oldest_time().is_some_and(|time| time < now)
    }

    /// The snapshot records of grants or sessions. Sessions use the message `EndedGrant` too, with
    /// the session ID in `grant_id`.
    fn chunks(&self) -> impl Iterator<Item = Vec<EndedGrant>> {
        RecordChunks::of(self.by_name.iter().map(|(id, until)| EndedGrant {
            grant_id: id.to_string(),
            until_us: until.as_micros(),
        }))
    }

    fn remove_oldest(&mut self) {
        if let Some((_, name)) = self.by_time.remove_min() {
            self.by_name.remove(&name);
        }
    }

    fn is_consistent(&self, max: usize) -> bool {
        self.by_name.len() == self.by_time.len() && self.by_name.len() <= max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_name_is_deleted_beyond_the_limit() {
        let mut names = TimedNames::default();
        for (name, time) in [("a", 1), ("b", 2), ("a", 3), ("c", 4)] {
            names.insert(name, LogTime::from_micros(time), 2);
        }
        assert_eq!(names.by_name.keys().map(AsRef::as_ref).collect::<Vec<&str>>(), ["a", "c"]);
        assert!(names.is_consistent(2));
    }
}
