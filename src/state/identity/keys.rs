//! Signing keys. A key passes through three stages:
//!
//! 1. The *next* key is published, so that clients have it in their caches before it signs.
//! 2. The *current* key signs.
//! 3. A *retired* key stays published until all tokens that it signed have expired.
//!
//! The lock of a user can *withdraw* keys, which are then no longer published. Nothing else ends an
//! ID token early at a pachd. So tokens for clusters have keys of their own, which a lock can
//! withdraw without disturbing other applications.
//!
//! A `kid` is the ID of a key, as in the header of a JSON Web Token.

use std::sync::Arc;

use muster_log::{
    PublishSigningKey, Rejection, RejectionKind, RetiredKey, SigningKey, SigningKeysRecord,
    TurnSigningKeys,
};
use muster_pachyderm::auth_v2::Permission;

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::time::LogTime;
use crate::{State, limits, owner, rejection};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyUse {
    /// All access tokens and logout tokens, and the ID tokens that no cluster accepts.
    Applications,
    /// ID tokens that a cluster accepts.
    Clusters,
}

impl KeyUse {
    pub const ALL: [KeyUse; 2] = [KeyUse::Applications, KeyUse::Clusters];

    pub(super) fn of_record(for_clusters: bool) -> KeyUse {
        if for_clusters { KeyUse::Clusters } else { KeyUse::Applications }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct SigningKeys {
    pub(crate) current: Option<PublishedKey>,
    next: Option<PublishedKey>,
    /// Ordered by expiry.
    pub(crate) retired: Vec<RetiredSigningKey>,
    /// When a lock last withdrew the keys.
    withdrawn: LogTime,
    /// ID tokens that were signed up to this time may be missing from their users' accounts.
    unrecorded_until: LogTime,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PublishedKey {
    key: Arc<SigningKey>,
    /// When the key became the next or the current key.
    pub(crate) since: LogTime,
}

/// A key that only verifies.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RetiredSigningKey {
    key: Arc<SigningKey>,
    until: LogTime,
    is_withdrawn: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyRotationStep {
    /// Generate and publish a new key.
    Publish,
    /// Make the next key the current one.
    Rotate,
}

impl SigningKeys {
    /// The key that signs. None before the first key is published, and after a withdrawal that
    /// found no next key.
    pub fn current(&self) -> Option<&SigningKey> {
        self.current.as_ref().map(|it| it.key.as_ref())
    }

    /// The key that signs after the next rotation.
    pub fn next(&self) -> Option<&SigningKey> {
        self.next.as_ref().map(|it| it.key.as_ref())
    }

    /// The keys with which clusters and applications verify: the current one first, then the next one
    /// and the retired ones.
    pub fn published(&self) -> impl Iterator<Item = &SigningKey> {
        let retired = self.retired.iter().filter(|retired| !retired.is_withdrawn);
        self.current()
            .into_iter()
            .chain(self.next())
            .chain(retired.map(|retired| retired.key.as_ref()))
    }

    /// The keys with which this server verifies. They include withdrawn keys, because this server
    /// checks locks itself.
    pub fn all(&self) -> impl Iterator<Item = &SigningKey> {
        let retired = self.retired.iter().map(|it| it.key.as_ref());
        self.current().into_iter().chain(self.next()).chain(retired)
    }

    /// The step of the key rotation that is due at `now`.
    pub fn due_step(&self, key_use: KeyUse, now: LogTime) -> Option<KeyRotationStep> {
        let Some(current) = &self.current else { return Some(KeyRotationStep::Publish) };
        if let Some(next) = &self.next {
            // The applications' next key is published just in time for the rotation. The clusters'
            // next key is published early, and must wait until the current key is old enough.
            let rotation_time = current.since + limits::KEY_ROTATION_INTERVAL;
            let may_retire = key_use == KeyUse::Applications || now >= rotation_time;
            return (may_retire && now >= signing_start(next)).then_some(KeyRotationStep::Rotate);
        }

        // A lock can withdraw the clusters' key at any time, so its successor is always published.
        let publish_time =
            current.since + limits::KEY_ROTATION_INTERVAL - limits::KEY_PREPUBLISH_TIME;
        let needs_successor = key_use == KeyUse::Clusters || now >= publish_time;
        needs_successor.then_some(KeyRotationStep::Publish)
    }

    /// Whether a retired key can be deleted.
    pub fn has_expired(&self, now: LogTime) -> bool {
        self.retired.first().is_some_and(|it| it.until < now)
    }

    pub(super) fn delete_expired(&mut self, now: LogTime) {
        self.retired.retain(|it| it.until >= now);
    }

    /// Makes this the current key and retires the previous one. Beyond the limit, the oldest
    /// retired key is deleted.
    fn set_current(&mut self, key: PublishedKey) {
        self.retire_current(key.since);
        self.current = Some(key);
        self.next = None;
    }

    fn retire_current(&mut self, now: LogTime) {
        self.delete_expired(now);
        if let Some(PublishedKey { key, .. }) = self.current.take() {
            let until = now + limits::RETIRED_KEY_RETENTION;
            self.retired.push(RetiredSigningKey { key, until, is_withdrawn: false });
        }
        let excess = self.retired.len().saturating_sub(limits::KEYS_RETIRED_MAX);
        self.retired.drain(..excess);
    }

    /// Stops publishing all keys that have signed. Without a next key, the leader generates one.
    pub(crate) fn withdraw(&mut self, now: LogTime) {
        self.retire_current(now);
        for retired in &mut self.retired {
            retired.is_withdrawn = true;
        }
        self.current = self.next.take().map(|next| PublishedKey { since: now, ..next });
        self.withdrawn = now;
        self.unrecorded_until = LogTime::NEVER;
    }

    /// Notes that any user may have got an ID token until `now` without a record in their account.
    /// That is so after a restore, and when the group begins to record ID tokens.
    pub(crate) fn note_unrecorded_tokens(&mut self, now: LogTime) {
        if self.current.is_some() {
            self.unrecorded_until = now;
        }
    }

    /// The latest time at which a key that is still published may have signed an ID token for a
    /// user. `recorded` is the time of the last token in the user's accounts. None if no such key
    /// can have signed for the user.
    pub(crate) fn last_published_use(&self, recorded: Option<LogTime>) -> Option<LogTime> {
        // Without a current key, no key is published at all.
        self.current()?;

        // The key of a token from before the last withdrawal is no longer published.
        let recorded = recorded.filter(|issued| *issued >= self.withdrawn);
        let last_use = recorded.unwrap_or(LogTime::NEVER).max(self.unrecorded_until);
        (last_use != LogTime::NEVER).then_some(last_use)
    }

    pub(crate) fn is_consistent(&self) -> bool {
        let mut kids: Vec<&str> = self.all().map(|key| key.kid.as_str()).collect();
        let count = kids.len();
        kids.sort_unstable();
        kids.dedup();
        let are_kids_unique = kids.len() == count;
        are_kids_unique
            && self.retired.len() <= limits::KEYS_RETIRED_MAX
            && (self.next.is_none() || self.current.is_some())
    }

    pub(super) fn record(&self, key_use: KeyUse) -> Option<SigningKeysRecord> {
        if *self == SigningKeys::default() {
            return None;
        }
        let retired = self.retired.iter().map(|it| RetiredKey {
            key: Some(it.key.as_ref().clone()),
            until_us: it.until.as_micros(),
            is_withdrawn: it.is_withdrawn,
        });
        Some(SigningKeysRecord {
            for_clusters: key_use == KeyUse::Clusters,
            current: self.current().cloned(),
            current_since_us: self.current.as_ref().map_or(0, |it| it.since.as_micros()),
            withdrawn_us: self.withdrawn.as_micros(),
            unrecorded_until_us: self.unrecorded_until.as_micros(),
            next: self.next().cloned(),
            next_since_us: self.next.as_ref().map_or(0, |it| it.since.as_micros()),
            retired: retired.collect(),
        })
    }

    pub(super) fn from_record(record: SigningKeysRecord) -> SigningKeys {
        let published = |key: Option<SigningKey>, since_us| {
            key.map(|key| PublishedKey {
                key: Arc::new(key),
                since: LogTime::from_micros(since_us),
            })
        };
        let retired = record.retired.into_iter().filter_map(|it| {
            it.key.map(|key| RetiredSigningKey {
                key: Arc::new(key),
                until: LogTime::from_micros(it.until_us),
                is_withdrawn: it.is_withdrawn,
            })
        });
        SigningKeys {
            current: published(record.current, record.current_since_us),
            next: published(record.next, record.next_since_us),
            withdrawn: LogTime::from_micros(record.withdrawn_us),
            unrecorded_until: LogTime::from_micros(record.unrecorded_until_us),
            retired: retired.collect(),
        }
    }
}

/// When a published key may sign: by then, the caches of all clients have expired.
fn signing_start(next: &PublishedKey) -> LogTime {
    next.since + limits::KEY_PREPUBLISH_TIME
}

fn describe(kid: &str) -> String {
    format!("signing key:{kid}")
}

fn keys_of_command(state: &mut State, for_clusters: bool) -> Result<&mut SigningKeys, Rejection> {
    if for_clusters {
        state.require(Feature::ClusterKeys)?;
    }
    Ok(state.identity.keys_mut(KeyUse::of_record(for_clusters)))
}

/// The key of a command, if all its parts are present and within the limit of size.
fn validated(key: Option<&SigningKey>) -> Result<&SigningKey, Rejection> {
    let key =
        key.ok_or_else(|| rejection::with_subject(RejectionKind::CommandIncomplete, "key"))?;
    let lengths = [key.kid.len(), key.modulus.len(), key.exponent.len(), key.private_sealed.len()];
    if lengths.contains(&0) {
        return Err(rejection::with_subject(RejectionKind::CommandIncomplete, "key"));
    }
    if lengths.iter().any(|length| *length > limits::ENCRYPTED_BYTES_MAX) {
        return Err(rejection::with_subject(RejectionKind::FieldTooLong, "key"));
    }
    Ok(key)
}

fn keys_changed() -> Rejection {
    rejection::new(RejectionKind::SigningKeysChanged)
}

/// Publishes a key. Rejected if the keys have changed since the command was proposed, for example
/// by the previous leader.
impl ReplicatedCommand for PublishSigningKey {
    type Owner = owner::Identity;
    type Reply = ();

    /// Only the server publishes single keys. `access` lets administrators replace all keys.
    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(describe(self.key.as_ref().map_or("", |key| &key.kid)))
    }

    fn access(&self) -> AccessRule {
        if self.replaces_all {
            AccessRule::Permission(Permission::ClusterIdentitySetConfig)
        } else {
            Self::ACCESS
        }
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let now = state.time;
        let keys = keys_of_command(state, self.for_clusters)?;
        let key = validated(self.key.as_ref())?;

        // The proposer sets `at_once` if a key in use is not encrypted with its data key.
        let replaces_current = self.at_once;
        let current_kid = keys.current().map_or("", |it| it.kid.as_str());
        let is_as_proposed =
            current_kid == self.current_kid && (replaces_current || keys.next.is_none());
        let may_publish = is_as_proposed || self.replaces_all;
        let is_known = keys.all().any(|it| it.kid == key.kid);
        if is_known || !may_publish {
            return Err(keys_changed());
        }

        let published = PublishedKey { key: Arc::new(key.clone()), since: now };
        if self.replaces_all {
            // The other keys may be compromised, so none of them stays published.
            *keys = SigningKeys { current: Some(published), ..SigningKeys::default() };
            state.identity.cluster_keys = SigningKeys::default();
        } else if replaces_current || keys.current.is_none() {
            // This also deletes the next key, which was encrypted with the same data key as the
            // current one.
            keys.set_current(published);
        } else {
            keys.next = Some(published);
        }
        Ok(())
    }
}

/// Rotates the keys: the next key begins to sign, and the current key is retired.
impl ReplicatedCommand for TurnSigningKeys {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(describe(&self.next_kid))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let now = state.time;
        let keys = keys_of_command(state, self.for_clusters)?;
        let current = keys.current.as_ref().ok_or_else(keys_changed)?;
        let next = keys.next.as_ref().ok_or_else(keys_changed)?;
        let is_unchanged = current.key.kid == self.current_kid && next.key.kid == self.next_kid;
        if !is_unchanged || now < signing_start(next) {
            return Err(keys_changed());
        }

        let key = Arc::clone(&next.key);
        keys.set_current(PublishedKey { key, since: now });
        Ok(())
    }
}
