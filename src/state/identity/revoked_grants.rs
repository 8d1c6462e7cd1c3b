//! Revocations of signed tokens. These tokens are not stored, so a revocation is kept until all of
//! them have expired.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_log::{EndedGrant, EndedGrants, RevokedUser};

use crate::limits;
use crate::snapshot::RecordChunks;
use crate::time::LogTime;

#[derive(Clone, Debug, Default)]
pub struct RevokedGrants {
    /// Single grants by ID, with the expiry of their last access token.
    grants: TimedNames,
    /// Users whose grants were all revoked, with the time of the last revocation.
    users: TimedNames,
}

impl RevokedGrants {
    pub fn contains(&self, id: &str) -> bool {
        self.grants.by_name.contains_key(id)
    }

    /// When all tokens of a user were last revoked.
    pub fn user_revoked_at(&self, user: &str) -> Option<LogTime> {
        self.users.by_name.get(user).copied()
    }

    /// Whether a code or token of this user that was issued at this time is revoked.
    pub fn covers(&self, user: &str, issued: LogTime) -> bool {
        self.user_revoked_at(user).is_some_and(|revoked| issued <= revoked)
    }

    /// Number of grants plus users.
    pub fn len(&self) -> usize {
        self.grants.by_name.len() + self.users.by_name.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn insert(&mut self, id: &str, until: LogTime) {
        self.grants.insert(id, until, limits::REVOKED_GRANTS_MAX);
    }

    pub(super) fn insert_user(&mut self, user: &str, revoked: LogTime) {
        self.users.insert(user, revoked, limits::REVOKED_USERS_MAX);
    }

    pub(super) fn delete_users(&mut self) {
        self.users = TimedNames::default();
    }

    pub(super) fn has_expired(&self, now: LogTime) -> bool {
        self.grants.has_older(0, now) || self.users.has_older(limits::ID_TOKEN_SECONDS_MAX, now)
    }

    pub(super) fn delete_expired(&mut self, now: LogTime) {
        while self.grants.has_older(0, now) {
            self.grants.remove_oldest();
        }
        for _ in 0..limits::DELETED_PER_ENTRY_MAX {
            if !self.users.has_older(limits::ID_TOKEN_SECONDS_MAX, now) {
                return;
            }
            self.users.remove_oldest();
        }
    }

    pub(super) fn records(&self) -> impl Iterator<Item = EndedGrants> {
        let grants = self.grants.by_name.iter();
        let grants =
            grants.map(|(id, until)| EndedGrant { grant_id: id.to_string(), until_us: until.0 });
        let users = self.users.by_name.iter();
        let users =
            users.map(|(user, time)| RevokedUser { subject: user.to_string(), revoked_us: time.0 });
        let users = RecordChunks::of(users).map(|users| EndedGrants { ended: Vec::new(), users });
        RecordChunks::of(grants).map(|ended| EndedGrants { ended, users: Vec::new() }).chain(users)
    }

    pub(crate) fn is_consistent(&self) -> bool {
        self.grants.is_consistent(limits::REVOKED_GRANTS_MAX)
            && self.users.is_consistent(limits::REVOKED_USERS_MAX)
    }
}

#[derive(Clone, Debug, Default)]
struct TimedNames {
    by_name: OrdMap<Arc<str>, LogTime>,
    by_time: OrdSet<(LogTime, Arc<str>)>,
}

impl TimedNames {
    /// Beyond `max`, the oldest name is deleted: its tokens are valid again until they expire.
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

    /// Whether a time is more than `seconds` before `now`.
    fn has_older(&self, seconds: u64, now: LogTime) -> bool {
        self.by_time.get_min().is_some_and(|(time, _)| time.plus_seconds(seconds) < now)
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
            names.insert(name, LogTime(time), 2);
        }
        assert_eq!(names.by_name.keys().map(AsRef::as_ref).collect::<Vec<&str>>(), ["a", "c"]);
        assert!(names.is_consistent(2));
    }
}
