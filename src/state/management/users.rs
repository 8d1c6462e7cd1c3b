//! The users who have logged in at the identity provider, with the groups that it saw last. A cluster
//! learns a user's groups only at a login there, so agents fetch the changes. `derived_groups.rs` fills this table.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_log::KnownUser;
use prost::Message as _;

use crate::limits;

/// The principal in lower case, and as it is spelled.
type Key = (Arc<str>, Arc<str>);

#[derive(Clone, Debug, Default)]
pub struct KnownUsers {
    by_name: OrdMap<Key, Arc<KnownUser>>,
    by_login: OrdSet<(u64, Key)>,
    /// Only those whose groups have changed.
    by_revision: OrdMap<u64, Arc<KnownUser>>,
    bytes: usize,
}

fn key(user: &str) -> Key {
    (Arc::from(user.to_ascii_lowercase()), Arc::from(user))
}

impl KnownUsers {
    /// A copy of the record with exactly this spelling, or a new one.
    pub(super) fn get_or_new(&self, user: &str) -> KnownUser {
        match self.by_name.get(&key(user)) {
            Some(known) => KnownUser::clone(known),
            None => KnownUser { user: user.to_owned(), ..KnownUser::default() },
        }
    }

    /// The records of all spellings of a principal.
    pub fn spellings(&self, user: &str) -> Vec<&KnownUser> {
        let (lower, _) = key(user);
        let from: Key = (Arc::clone(&lower), Arc::from(""));
        let records = self.by_name.range(from..).take_while(|((it, _), _)| *it == lower);
        records.map(|(_, record)| record.as_ref()).collect()
    }

    /// The spelling of the user's last login, if all logins had another one than this. Clusters
    /// compare names exactly.
    pub fn other_spelling(&self, user: &str) -> Option<&str> {
        let known = self.spellings(user);
        let last = known.iter().copied().max_by_key(|it| it.seen_us)?;
        known.iter().all(|it| it.user != user).then_some(last.user.as_str())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &KnownUser> {
        self.by_name.values().map(Arc::as_ref)
    }

    /// The users whose groups have changed after a revision, oldest change first.
    pub(super) fn after(&self, revision: u64) -> impl Iterator<Item = &KnownUser> {
        let newer = self.by_revision.range((Bound::Excluded(revision), Bound::Unbounded));
        newer.map(|(_, user)| user.as_ref())
    }

    /// Beyond the limits, it displaces the users with the oldest logins.
    pub(super) fn set(&mut self, user: KnownUser) {
        let key = key(&user.user);
        let user = Arc::new(user);
        self.remove(&key);
        self.bytes += user.encoded_len();
        self.by_login.insert((user.seen_us, key.clone()));
        if user.revision > 0 {
            self.by_revision.insert(user.revision, Arc::clone(&user));
        }
        self.by_name.insert(key, user);
        while (self.by_name.len() > limits::KNOWN_USERS_MAX
            || self.bytes > limits::KNOWN_USERS_BYTES_MAX)
            && let Some((_, oldest)) = self.by_login.remove_min()
        {
            self.remove(&oldest);
        }
    }

    fn remove(&mut self, key: &Key) {
        if let Some(user) = self.by_name.remove(key) {
            self.bytes = self.bytes.saturating_sub(user.encoded_len());
            self.by_login.remove(&(user.seen_us, key.clone()));
            self.by_revision.remove(&user.revision);
        }
    }

    pub(super) fn is_consistent(&self, revision: u64) -> bool {
        self.by_revision.len() == self.iter().filter(|it| it.revision > 0).count()
            && self.after(revision).next().is_none()
    }
}
