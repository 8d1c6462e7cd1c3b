//! The users who have logged in at the identity provider, with their newest groups. A cluster
//! learns a user's groups only at a login there, so agents fetch the changes from this table, which
//! `derived_groups.rs` fills.
//!
//! Clusters compare names exactly. So each *spelling* of an address, such as `Ann@example.com` and
//! `ann@example.com`, has its own record.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_log::KnownUser;
use prost::Message as _;

use crate::{LogTime, limits};

/// The key in `KnownUser.cluster_logins_us` for logins whose clusters are not stored.
pub(crate) const ANY_CLUSTER: &str = "";

/// Sorts all spellings of a principal next to each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    lower_case: Arc<str>,
    spelling: Arc<str>,
}

#[derive(Clone, Debug, Default)]
pub struct KnownUsers {
    by_name: OrdMap<Key, Arc<KnownUser>>,
    /// The users in the order of their last logins.
    by_login: OrdSet<(LogTime, Key)>,
    /// The users who have a change of groups for agents to fetch.
    by_revision: OrdMap<u64, Arc<KnownUser>>,
    /// The encoded size of all records.
    bytes: usize,
}

fn key(user: &str) -> Key {
    Key { lower_case: Arc::from(user.to_ascii_lowercase()), spelling: Arc::from(user) }
}

impl KnownUsers {
    /// A copy of the record with exactly this spelling, or a new one.
    pub(crate) fn get_or_new(&self, user: &str) -> KnownUser {
        match self.by_name.get(&key(user)) {
            Some(known) => KnownUser::clone(known),
            None => KnownUser { user: user.to_owned(), ..KnownUser::default() },
        }
    }

    /// The records of all spellings of a principal.
    pub fn spellings(&self, user: &str) -> Vec<&KnownUser> {
        let lower_case = key(user).lower_case;
        let first_key = Key { lower_case: Arc::clone(&lower_case), spelling: Arc::from("") };
        let records =
            self.by_name.range(first_key..).take_while(|(key, _)| key.lower_case == lower_case);
        records.map(|(_, record)| record.as_ref()).collect()
    }

    /// The spelling of the user's last login, if no login has had exactly the spelling `user`.
    pub fn other_spelling(&self, user: &str) -> Option<&str> {
        let records = self.spellings(user);
        if records.iter().any(|record| record.user == user) {
            return None;
        }
        let newest_record = records.into_iter().max_by_key(|record| record.seen())?;
        Some(newest_record.user.as_str())
    }

    /// Whether the user may have signed in at the cluster, in any spelling.
    pub(super) fn has_signed_in(&self, user: &str, cluster: &str, now: LogTime) -> bool {
        self.spellings(user).into_iter().any(|known| {
            let logins = &known.cluster_logins_us;
            logins.contains_key(cluster)
                || logins.get(ANY_CLUSTER).is_some_and(|until| now.as_micros() <= *until)
        })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &KnownUser> {
        self.by_name.values().map(Arc::as_ref)
    }

    /// The users whose groups have changed after a revision, oldest change first.
    pub(crate) fn changed_after(&self, revision: u64) -> impl Iterator<Item = &KnownUser> {
        let newer = self.by_revision.range((Bound::Excluded(revision), Bound::Unbounded));
        newer.map(|(_, user)| user.as_ref())
    }

    /// Adds or replaces a record. If the table is then too large, the users with the oldest logins
    /// are deleted.
    pub(crate) fn set(&mut self, user: KnownUser) {
        let key = key(&user.user);
        let user = Arc::new(user);
        self.remove(&key);

        self.bytes += user.encoded_len();
        self.by_login.insert((user.seen(), key.clone()));
        // The revision is 0 until agents have something to fetch about the user.
        if user.revision > 0 {
            self.by_revision.insert(user.revision, Arc::clone(&user));
        }
        self.by_name.insert(key, user);

        while self.is_too_large()
            && let Some((_, oldest)) = self.by_login.remove_min()
        {
            self.remove(&oldest);
        }
    }

    fn is_too_large(&self) -> bool {
        self.by_name.len() > limits::KNOWN_USERS_MAX || self.bytes > limits::KNOWN_USERS_BYTES_MAX
    }

    fn remove(&mut self, key: &Key) {
        if let Some(user) = self.by_name.remove(key) {
            self.bytes = self.bytes.saturating_sub(user.encoded_len());
            self.by_login.remove(&(user.seen(), key.clone()));
            self.by_revision.remove(&user.revision);
        }
    }

    /// Whether no two users share a revision, and no revision is in the future.
    pub(super) fn is_consistent(&self, newest_revision: u64) -> bool {
        self.by_revision.len() == self.iter().filter(|user| user.revision > 0).count()
            && self.changed_after(newest_revision).next().is_none()
    }
}
