//! Refresh tokens. All refresh tokens of one grant are a *family*, which has one record. Each
//! refresh replaces the token, and the *generation* numbers these tokens from 1. Only the current
//! generation is stored; the token itself is derived with the data key.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_log::{Grant, RefreshRecord};

use super::accounts::AccountRef;
use super::grants::user_of;
use super::row_index::GrantIndex;
use crate::limits;
use crate::time::LogTime;

#[derive(Clone, Debug, Default)]
pub struct RefreshTokens {
    /// The families by grant ID. Each entry of the indexes below ends with such an ID.
    families: OrdMap<Arc<str>, Arc<RefreshRecord>>,
    by_expiry: OrdSet<(LogTime, Arc<str>)>,
    /// Ordered by owner and creation time.
    by_owner: OrdSet<(Owner, LogTime, Arc<str>)>,
    /// Ordered by the user's principal.
    by_user: OrdSet<(Arc<str>, Arc<str>)>,
    index: GrantIndex<Arc<str>>,
}

/// One account at one client. Each owner can have a limited number of families.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Owner {
    connector: Arc<str>,
    user_id: Arc<str>,
    client: Arc<str>,
}

impl RefreshTokens {
    /// The family of a grant, unless it has expired.
    pub fn get(&self, id: &str, now: LogTime) -> Option<&RefreshRecord> {
        self.families.get(id).map(Arc::as_ref).filter(|it| now <= it.ends())
    }

    /// All families, ordered by grant ID.
    pub fn iter(&self) -> impl Iterator<Item = &RefreshRecord> {
        self.families.values().map(Arc::as_ref)
    }

    /// The grant IDs of a user's families, including expired ones that are not deleted yet.
    pub(crate) fn of_user(&self, user: &str) -> impl Iterator<Item = &Arc<str>> {
        let lowest_key: (Arc<str>, Arc<str>) = (Arc::from(user), Arc::from(""));
        self.by_user.range(lowest_key..).take_while(move |(it, _)| **it == *user).map(|(_, id)| id)
    }

    /// As `of_user`, but the families of an account, whichever address it had.
    pub(crate) fn of_account(&self, account: AccountRef<'_>) -> Vec<&Arc<str>> {
        let lowest_owner = Owner {
            connector: Arc::from(account.connector),
            user_id: Arc::from(account.user_id),
            client: Arc::from(""),
        };
        let keys = self.by_owner.range((lowest_owner, LogTime::NEVER, Arc::<str>::from(""))..);
        let keys = keys.take_while(|(owner, ..)| {
            *owner.connector == *account.connector && *owner.user_id == *account.user_id
        });
        keys.map(|(.., id)| id).collect()
    }

    pub(crate) fn index(&self) -> &GrantIndex<Arc<str>> {
        &self.index
    }

    pub fn len(&self) -> usize {
        self.families.len()
    }

    pub fn is_empty(&self) -> bool {
        self.families.is_empty()
    }

    pub(super) fn has_expired(&self, now: LogTime) -> bool {
        self.by_expiry.get_min().is_some_and(|(end, _)| *end < now)
    }

    pub(crate) fn delete_expired(&mut self, now: LogTime) {
        for _ in 0..limits::DELETED_PER_ENTRY_MAX {
            let Some((end, id)) = self.by_expiry.get_min().cloned() else { return };
            if end >= now {
                return;
            }
            self.remove(&id);
        }
    }

    /// Deletes the oldest families of the grant's `Owner` until one more family fits its limit.
    pub(crate) fn evict_oldest(&mut self, grant: &Grant) {
        let owner = owner(grant);
        let lowest_key = (owner.clone(), LogTime::NEVER, Arc::from(""));
        let oldest_first: Vec<Arc<str>> = self
            .by_owner
            .range(lowest_key..)
            .take_while(|(other, ..)| *other == owner)
            .map(|(.., id)| Arc::clone(id))
            .collect();
        let excess = (oldest_first.len() + 1).saturating_sub(limits::REFRESH_TOKENS_PER_USER_MAX);
        for id in oldest_first.iter().take(excess) {
            self.remove(id);
        }
    }

    pub(crate) fn set(&mut self, family: RefreshRecord) {
        self.remove(&family.grant_id);
        let id: Arc<str> = Arc::from(family.grant_id.as_str());
        let (owner, user) = index_keys(&family);
        self.by_expiry.insert((family.ends(), Arc::clone(&id)));
        self.by_owner.insert((owner, family.created(), Arc::clone(&id)));
        self.by_user.insert((user, Arc::clone(&id)));
        self.index.insert(family.grant.as_ref(), &id);
        self.families.insert(id, Arc::new(family));
    }

    pub(crate) fn remove(&mut self, id: &str) -> Option<Arc<RefreshRecord>> {
        let (id, family) = self.families.remove_with_key(id)?;
        let (owner, user) = index_keys(&family);
        self.index.remove(family.grant.as_ref(), &id);
        self.by_user.remove(&(user, Arc::clone(&id)));
        self.by_expiry.remove(&(family.ends(), Arc::clone(&id)));
        self.by_owner.remove(&(owner, family.created(), id));
        Some(family)
    }

    pub(super) fn records(&self) -> impl Iterator<Item = RefreshRecord> {
        self.families.values().map(|family| family.as_ref().clone())
    }

    pub(super) fn last_id(&self) -> Option<&str> {
        self.families.get_max().map(|(id, _)| id.as_ref())
    }

    pub(crate) fn is_consistent(&self) -> bool {
        let count = self.families.len();
        count == self.by_expiry.len()
            && count == self.by_owner.len()
            && count == self.by_user.len()
            && count <= limits::REFRESH_TOKENS_MAX
    }
}

/// The keys of a family in `by_owner` and in `by_user`.
fn index_keys(family: &RefreshRecord) -> (Owner, Arc<str>) {
    let empty_grant = Grant::default();
    let grant = family.grant.as_ref().unwrap_or(&empty_grant);
    (owner(grant), Arc::from(user_of(grant)))
}

fn owner(grant: &Grant) -> Owner {
    let user = grant.person.as_ref().map_or("", |it| it.user_id.as_str());
    Owner {
        connector: Arc::from(grant.connector_id.as_str()),
        user_id: Arc::from(user),
        client: Arc::from(grant.client_id.as_str()),
    }
}
