//! The users and groups that an identity provider has sent through SCIM. They grant nothing: they
//! only tell which account a later deactivation or removal from a group concerns.

mod command;
mod links;
mod members;
mod names;

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_log::{ScimContent, ScimKind, ScimMembership, ScimResource};
use muster_text::case;
use prost::Message as _;

pub use self::names::GroupNames;

/// A value by which resources are found.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScimKey {
    FoldedName(String),
    FoldedEmail(String),
    ExternalId(String),
    /// The user ID of a linked account.
    Account(String),
}

impl ScimKey {
    pub fn name(name: &str) -> ScimKey {
        ScimKey::FoldedName(case::fold(name))
    }

    pub fn email(email: &str) -> ScimKey {
        ScimKey::FoldedEmail(case::fold(email))
    }
}

pub fn content_of(resource: &ScimResource) -> &ScimContent {
    static EMPTY: ScimContent = ScimContent {
        document: String::new(),
        name: String::new(),
        external_id: String::new(),
        emails: Vec::new(),
        is_inactive: false,
    };
    resource.content.as_ref().unwrap_or(&EMPTY)
}

fn keys_of(resource: &ScimResource) -> Vec<ScimKey> {
    let content = content_of(resource);
    let mut keys = vec![ScimKey::name(&content.name)];
    if !content.external_id.is_empty() {
        keys.push(ScimKey::ExternalId(content.external_id.clone()));
    }
    keys.extend(content.emails.iter().map(|email| ScimKey::email(email)));
    keys.extend(resource.accounts.iter().cloned().map(ScimKey::Account));
    keys
}

type ById = OrdMap<u64, Arc<ScimResource>>;

#[derive(Clone, Debug, Default)]
pub struct ScimTable {
    users: ById,
    groups: ById,
    by_key: OrdSet<(Arc<ScimKey>, u64)>,
    /// Each membership as the IDs of the group and the user.
    by_group: OrdSet<(u64, u64)>,
    /// Each membership as the IDs of the user and the group.
    by_member: OrdSet<(u64, u64)>,
    /// The encoded size of all users and groups.
    bytes: usize,
}

impl ScimTable {
    fn of_kind(&self, kind: ScimKind) -> &ById {
        match kind {
            ScimKind::User => &self.users,
            ScimKind::Group => &self.groups,
        }
    }

    pub fn get(&self, kind: ScimKind, id: u64) -> Option<&ScimResource> {
        self.of_kind(kind).get(&id).map(Arc::as_ref)
    }

    pub fn count(&self, kind: ScimKind) -> usize {
        self.of_kind(kind).len()
    }

    /// All users or all groups, ordered by ID.
    pub fn all(&self, kind: ScimKind) -> impl Iterator<Item = &ScimResource> {
        self.of_kind(kind).values().map(Arc::as_ref)
    }

    /// The users or groups with this key, ordered by ID.
    pub fn find(&self, kind: ScimKind, key: ScimKey) -> impl Iterator<Item = &ScimResource> {
        let key = Arc::new(key);
        let entries = self.by_key.range((Arc::clone(&key), 0)..=(key, u64::MAX));
        entries.filter_map(move |(_, id)| self.get(kind, *id))
    }

    pub fn user_of_account(&self, user_id: &str) -> Option<&ScimResource> {
        self.find(ScimKind::User, ScimKey::Account(user_id.to_owned())).next()
    }

    pub fn members(&self, group: u64) -> impl Iterator<Item = u64> {
        self.by_group.range((group, 0)..=(group, u64::MAX)).map(|(_, user)| *user)
    }

    pub fn is_member(&self, group: u64, user: u64) -> bool {
        self.by_group.contains(&(group, user))
    }

    fn groups_of(&self, user: u64) -> impl Iterator<Item = u64> {
        self.by_member.range((user, 0)..=(user, u64::MAX)).map(|(_, group)| *group)
    }

    pub(super) fn resources(&self) -> impl Iterator<Item = &ScimResource> {
        self.all(ScimKind::User).chain(self.all(ScimKind::Group))
    }

    pub(super) fn memberships(&self) -> impl Iterator<Item = ScimMembership> {
        self.by_group.iter().map(|&(group, user)| ScimMembership { group, user })
    }

    pub(super) fn set(&mut self, resource: ScimResource) {
        self.remove(resource.id);
        self.bytes += resource.encoded_len();
        for key in keys_of(&resource) {
            self.by_key.insert((Arc::new(key), resource.id));
        }
        match resource.kind() {
            ScimKind::User => self.users.insert(resource.id, Arc::new(resource)),
            ScimKind::Group => self.groups.insert(resource.id, Arc::new(resource)),
        };
    }

    /// Deletes a resource but not its memberships, which must survive when `set` replaces the
    /// resource.
    fn remove(&mut self, id: u64) {
        let Some(resource) = self.users.remove(&id).or_else(|| self.groups.remove(&id)) else {
            return;
        };
        self.bytes = self.bytes.saturating_sub(resource.encoded_len());
        for key in keys_of(&resource) {
            self.by_key.remove(&(Arc::new(key), id));
        }
    }

    pub(super) fn add_member(&mut self, group: u64, user: u64) {
        self.by_group.insert((group, user));
        self.by_member.insert((user, group));
    }

    fn remove_member(&mut self, group: u64, user: u64) {
        self.by_group.remove(&(group, user));
        self.by_member.remove(&(user, group));
    }
}
