//! Auth tokens, stored by digest. The *subject* of a token is the principal that owns it.
//!
//! A single revoked token is deleted at once. When all tokens of a subject are revoked, they become
//! invalid at once, but are deleted in batches, see `subject_revocations.rs`. In both cases the
//! digest moves to the *revocation list*, so that the token cannot be restored from a backup.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_hooks::mutant;
use muster_log::{Rejection, RejectionKind, TokensRemoved};
use muster_system::saturating_cast;

use crate::auth::revocation_list::{RevocationList, RevokedToken};
use crate::auth::subject_revocations::SubjectRevocations;
use crate::auth::user_name::UserName;
use crate::secret::Digest;
use crate::time::LogTime;
use crate::{limits, rejection};

/// All stored tokens, including expired and revoked ones that are not deleted yet.
#[derive(Clone, Debug, Default)]
pub struct AuthTokens {
    by_digest: OrdMap<Digest, AuthToken>,
    /// Ordered by subject and issue index, so that revoked tokens of a subject come first.
    by_subject: OrdSet<SubjectKey>,
    /// The tokens that expire, ordered by that time.
    by_expiry: OrdSet<(LogTime, Digest)>,
    /// The number of unrevoked tokens of each subject that has any.
    unrevoked_counts: OrdMap<Arc<str>, usize>,
    /// The keys of `unrevoked_counts` that differ from their case-folded form, ordered by that form.
    other_spellings: OrdSet<(String, Arc<str>)>,
    subject_revocations: SubjectRevocations,
    /// Revoked tokens that are deleted; none of them is in `by_digest`.
    revocation_list: RevocationList,
}

/// Subject, index of the log entry that issued the token, and digest.
type SubjectKey = (Arc<str>, u64, Digest);

/// A token. Only its digest is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthToken {
    /// The principal that owns the token.
    pub subject: Arc<str>,
    /// The last instant at which the token is valid; [`LogTime::NEVER`] = it never expires.
    pub expires: LogTime,
    /// Index of the log entry that issued the token; 0 = unknown, issued by an older release.
    pub issued_index: u64,
    /// Who has issued or restored the token. None for a login, for root, and below feature level 12.
    pub created_by: Option<Arc<str>>,
    /// [`LogTime::NEVER`] for root, for a restored token, and below feature level 13.
    pub issued: LogTime,
    /// The browser session of the login that has issued the token.
    pub browser_session: Option<Arc<str>>,
}

/// Two of a million tokens have the same ID with a probability of less than one in ten million.
pub const ID_BYTES: usize = 8;

/// Identifies a token, but cannot be used in its place.
pub fn id_of(digest: &Digest) -> String {
    format!("{:016x}", digest.first_chunk::<ID_BYTES>().map_or(0, |it| u64::from_be_bytes(*it)))
}

impl AuthToken {
    /// Whether `now` is strictly later than `expires`.
    pub fn is_expired(&self, now: LogTime) -> bool {
        self.expires != LogTime::NEVER && self.expires < now && !mutant!(ExpiryIgnored)
    }
}

/// The key of a subject in `other_spellings`, if it has one.
fn other_spelling(subject: &Arc<str>) -> Option<(String, Arc<str>)> {
    let folded = UserName::folded(subject);
    (folded != **subject).then(|| (folded, Arc::clone(subject)))
}

impl AuthTokens {
    /// The token with this digest, unless it is revoked.
    pub fn get(&self, digest: &Digest) -> Option<&AuthToken> {
        self.get_stored(digest)
            .filter(|token| !self.subject_revocations.covers(token) || mutant!(RevocationIgnored))
    }

    /// As [`AuthTokens::get`], but also revoked tokens that are not deleted yet.
    pub(super) fn get_stored(&self, digest: &Digest) -> Option<&AuthToken> {
        self.by_digest.get(digest)
    }

    /// Whether the token with this digest was revoked, whether or not it is deleted yet.
    pub fn is_revoked(&self, digest: &Digest) -> bool {
        let awaits_deletion =
            self.get_stored(digest).is_some_and(|token| self.subject_revocations.covers(token));
        awaits_deletion || self.revocation_list.contains(digest)
    }

    /// Number of stored tokens, including revoked ones that are not deleted yet.
    pub fn len(&self) -> usize {
        self.by_digest.len()
    }

    /// Number of revoked tokens that are not deleted yet.
    pub fn revoked_len(&self) -> usize {
        self.subject_revocations.undeleted_tokens()
    }

    pub fn is_empty(&self) -> bool {
        self.by_digest.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Digest, &AuthToken)> {
        self.by_digest.iter()
    }

    /// All tokens that are not revoked, ordered by digest.
    pub fn iter_unrevoked(&self) -> impl Iterator<Item = (&Digest, &AuthToken)> {
        self.by_digest.keys().filter_map(|digest| Some((digest, self.get(digest)?)))
    }

    /// The principals that have unrevoked tokens.
    pub(crate) fn subjects(&self) -> impl Iterator<Item = &str> {
        self.unrevoked_counts.keys().map(AsRef::as_ref)
    }

    /// The spellings of a principal that have unrevoked tokens.
    pub fn spellings(&self, principal: &str) -> Vec<&str> {
        let folded = UserName::folded(principal);
        let plain = self.unrevoked_counts.get_key_value(folded.as_str()).map(|(name, _)| name);
        let others = self.other_spellings.range((folded.clone(), Arc::<str>::from(""))..);
        let others = others.take_while(|(key, _)| *key == folded).map(|(_, name)| name);
        plain.into_iter().chain(others).map(AsRef::as_ref).collect()
    }

    pub(crate) fn subject_revocations_len(&self) -> usize {
        self.subject_revocations.len()
    }

    pub(super) fn subject_revocations(&self) -> &SubjectRevocations {
        &self.subject_revocations
    }

    pub fn revocation_list_len(&self) -> usize {
        self.revocation_list.len()
    }

    pub(super) fn revocation_list(&self) -> &RevocationList {
        &self.revocation_list
    }

    /// The unrevoked tokens whose subject starts with `prefix`, ordered by subject.
    pub fn by_subject_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a Digest, &'a AuthToken)> {
        self.by_subject_prefix_after(prefix, None)
    }

    /// As [`AuthTokens::by_subject_prefix`], but only the tokens after `after`: subject, issue
    /// index and digest of a token, which need not exist.
    pub fn by_subject_prefix_after<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<(&str, u64, Digest)>,
    ) -> impl Iterator<Item = (&'a Digest, &'a AuthToken)> {
        let after = after.filter(|(subject, ..)| *subject >= prefix);
        let after: Option<SubjectKey> =
            after.map(|(subject, issued, digest)| (Arc::from(subject), issued, digest));
        let first_subject: Arc<str> = match &after {
            Some((subject, ..)) => Arc::clone(subject),
            None => Arc::from(prefix),
        };

        self.unrevoked_counts
            .range(first_subject..)
            .map(|(subject, _)| subject)
            .take_while(move |subject| subject.starts_with(prefix))
            .flat_map(move |subject| self.subject_range(self.range_start(subject, after.as_ref())))
            .filter_map(|(_, _, digest)| self.by_digest.get_key_value(digest))
    }

    /// Start of the unrevoked tokens of one subject that follow `after`.
    fn range_start(&self, subject: &Arc<str>, after: Option<&SubjectKey>) -> Bound<SubjectKey> {
        let first_valid_index =
            self.subject_revocations.get(subject).map_or(0, |revocation| revocation.before_index);
        match after.filter(|(owner, issued, _)| owner == subject && *issued >= first_valid_index) {
            Some(key) => Bound::Excluded(key.clone()),
            None => Bound::Included((Arc::clone(subject), first_valid_index, Digest::default())),
        }
    }

    /// The keys from `start` to the last token of the same subject.
    fn subject_range(&self, start: Bound<SubjectKey>) -> impl Iterator<Item = &SubjectKey> {
        let subject = match &start {
            Bound::Included(key) | Bound::Excluded(key) => Some(Arc::clone(&key.0)),
            Bound::Unbounded => None,
        };
        self.by_subject
            .range((start, Bound::Unbounded))
            .take_while(move |(owner, ..)| Some(owner) == subject.as_ref())
    }

    /// Whether `DeleteExpiredTokens` would delete anything at `now`.
    pub fn has_expired(&self, now: LogTime) -> bool {
        self.by_expiry.get_min().is_some_and(|(expires, _)| *expires < now)
            || self.revocation_list.has_expired(now)
    }

    pub(super) fn last_digest(&self) -> Option<&Digest> {
        self.by_digest.get_max().map(|(digest, _)| digest)
    }

    /// Rejects a new token if the limit is reached or the digest exists. Revoked tokens count until
    /// they are deleted, so that they cannot be issued again.
    pub(crate) fn check_new(&self, digest: &Digest) -> Result<(), Rejection> {
        if self.by_digest.contains_key(digest) && !mutant!(RestoreUnchecked) {
            return Err(rejection::new(RejectionKind::TokenTaken));
        }
        if self.len() >= limits::TOKENS_MAX {
            return Err(rejection::too_many("tokens", limits::TOKENS_MAX));
        }
        Ok(())
    }

    /// As [`AuthTokens::check_new`], but also rejects revoked tokens: a backup may be older than
    /// the revocation.
    pub(crate) fn check_restored(&self, digest: &Digest) -> Result<(), Rejection> {
        if self.is_revoked(digest) && !mutant!(RevokedRestored) {
            return Err(rejection::new(RejectionKind::TokenRevoked));
        }
        self.check_new(digest)
    }

    /// Adds a token that the log entry at index `issued` issues. A revoked token becomes valid
    /// again: the caller has the token itself, not only a backup of its digest.
    pub(crate) fn insert(&mut self, digest: Digest, subject: &str, expires: LogTime, issued: u64) {
        self.revocation_list.remove(&digest);
        let subject = self.shared_subject(subject);
        let token = AuthToken {
            subject: Arc::clone(&subject),
            expires,
            issued_index: issued,
            created_by: None,
            issued: LogTime::NEVER,
            browser_session: None,
        };
        self.by_subject.insert((Arc::clone(&subject), issued, digest));
        if expires != LogTime::NEVER {
            self.by_expiry.insert((expires, digest));
        }

        // A token from a snapshot may be revoked already, and then counts as waiting for its
        // deletion.
        if self.subject_revocations.covers(&token) {
            let before = self
                .subject_revocations
                .get(&subject)
                .map_or(0, |revocation| revocation.before_index);
            self.subject_revocations.revoke(subject, before, 1);
        } else {
            self.other_spellings.extend(other_spelling(&subject));
            *self.unrevoked_counts.entry(subject).or_default() += 1;
        }
        self.by_digest.insert(digest, token);
    }

    pub(crate) fn set_creator(&mut self, digest: &Digest, creator: &str) {
        if let Some(token) = self.by_digest.get_mut(digest) {
            token.created_by = (!creator.is_empty()).then(|| Arc::from(creator));
        }
    }

    pub(crate) fn set_origin(&mut self, digest: &Digest, issued: LogTime, browser_session: &str) {
        if let Some(token) = self.by_digest.get_mut(digest) {
            token.issued = issued;
            token.browser_session =
                (!browser_session.is_empty()).then(|| Arc::from(browser_session));
        }
    }

    /// Shares the string of a subject that has tokens already.
    fn shared_subject(&self, subject: &str) -> Arc<str> {
        match self.unrevoked_counts.get_key_value(subject) {
            Some((known, _)) => Arc::clone(known),
            None => Arc::from(subject),
        }
    }

    /// Revokes a token with the log entry at `index`. Returns whether the token was valid or
    /// expired, but not revoked.
    pub(crate) fn revoke(&mut self, digest: &Digest, index: u64) -> bool {
        self.get(digest).is_some() && self.remove_revoked(digest, index)
    }

    /// Adds a digest to the revocation list, unless it belongs to a stored token.
    pub(super) fn revoke_unissued(&mut self, digest: Digest, revoked_index: u64) {
        if self.get_stored(&digest).is_none() {
            let token = RevokedToken { expires: LogTime::NEVER, revoked_index };
            self.revocation_list.insert(digest, token);
        }
    }

    /// Adds the revocation list of another state, except for the tokens that this one still has.
    pub(crate) fn add_revocations_of(&mut self, other: &AuthTokens, revoked_index: u64) {
        for (digest, token) in other.revocation_list.iter() {
            if self.get_stored(digest).is_none() && !self.revocation_list.contains(digest) {
                self.revocation_list.insert(*digest, RevokedToken { revoked_index, ..*token });
            }
        }
    }

    /// As [`AuthTokens::remove`], and adds the token to the revocation list.
    fn remove_revoked(&mut self, digest: &Digest, revoked_index: u64) -> bool {
        if let Some(token) = self.get_stored(digest) {
            self.revocation_list
                .insert(*digest, RevokedToken { expires: token.expires, revoked_index });
        }
        self.remove(digest)
    }

    /// Deletes a token from all indexes. Returns whether it existed and was not revoked.
    fn remove(&mut self, digest: &Digest) -> bool {
        let Some(token) = self.by_digest.remove(digest) else {
            return false;
        };
        let was_unrevoked = !self.subject_revocations.covers(&token);
        if was_unrevoked {
            self.decrement_count(&token.subject);
        } else {
            self.subject_revocations.count_deleted(&token.subject);
        }
        self.by_expiry.remove(&(token.expires, *digest));
        self.by_subject.remove(&(token.subject, token.issued_index, *digest));
        was_unrevoked
    }

    fn decrement_count(&mut self, subject: &str) {
        if let Some(count) = self.unrevoked_counts.get_mut(subject) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                self.remove_count(subject);
            }
        }
    }

    /// Returns the shared string of the subject, and the number of its unrevoked tokens.
    fn remove_count(&mut self, subject: &str) -> Option<(Arc<str>, usize)> {
        let (subject, count) = self.unrevoked_counts.remove_with_key(subject)?;
        if let Some(key) = other_spelling(&subject) {
            self.other_spellings.remove(&key);
        }
        Some((subject, count))
    }

    /// Revokes all tokens of a subject that were issued before an index, and returns their number.
    /// `at_once` of them are deleted now, the remaining ones later.
    pub(crate) fn revoke_subject(&mut self, subject: &str, before: u64, at_once: usize) -> u64 {
        let Some((subject, count)) = self.remove_count(subject) else {
            return 0;
        };
        // A revocation must not fail. Beyond the limit, all tokens are deleted by the same entry.
        let deletes_all = !self.subject_revocations.is_within_limit(&subject);
        self.subject_revocations.revoke(Arc::clone(&subject), before, count);
        self.delete_revoked_of(subject, if deletes_all { usize::MAX } else { at_once });
        saturating_cast::<u64>(count)
    }

    /// Deletes up to `max` revoked tokens of a subject, and returns their number.
    fn delete_revoked_of(&mut self, subject: Arc<str>, max: usize) -> usize {
        let Some(revocation) = self.subject_revocations.get(&subject) else {
            return 0;
        };
        let first_key = (Arc::clone(&subject), 0, Digest::default());
        let first_valid_key = (subject, revocation.before_index, Digest::default());
        let revoked = self
            .by_subject
            .range(first_key..first_valid_key)
            .take(max)
            .map(|(_, _, digest)| *digest);
        let revoked: Vec<Digest> = revoked.collect();
        for digest in &revoked {
            self.remove_revoked(digest, revocation.before_index);
        }
        revoked.len()
    }

    /// Deletes up to `max` revoked tokens of the next subject.
    pub(super) fn delete_revoked(&mut self, max: usize) -> TokensRemoved {
        let number = self
            .subject_revocations
            .first()
            .map_or(0, |subject| self.delete_revoked_of(subject, max));
        let number = saturating_cast::<u64>(number);
        TokensRemoved { number, more: self.has_revoked(), refresh_tokens: 0 }
    }

    /// Deletes the tokens of all other subjects. The revocation list stays.
    pub(super) fn delete_all_except(&mut self, is_kept: impl Fn(&str) -> bool) {
        for _ in 0..self.subject_revocations.len() {
            self.delete_revoked(usize::MAX);
        }
        let other_tokens = self.by_digest.iter().filter(|(_, token)| !is_kept(&token.subject));
        let other_tokens: Vec<Digest> = other_tokens.map(|(digest, _)| *digest).collect();
        for digest in &other_tokens {
            self.remove(digest);
        }
    }

    /// Whether there are revoked tokens to delete.
    pub fn has_revoked(&self) -> bool {
        self.subject_revocations.len() > 0
    }

    /// Must be called before the subject's tokens are loaded.
    pub(super) fn load_subject_revocation(&mut self, subject: &str, before: u64) {
        if !mutant!(RevocationUnsaved) {
            self.subject_revocations.revoke(Arc::from(subject), before, 0);
        }
    }

    pub(super) fn load_revoked_token(&mut self, digest: Digest, token: RevokedToken) {
        self.revocation_list.insert(digest, token);
    }

    /// Deletes up to `max` expired tokens, oldest first, including those in the revocation list.
    /// The returned number counts only tokens that were not revoked.
    pub(super) fn delete_expired(&mut self, now: LogTime, max: usize) -> TokensRemoved {
        let mut due = self.by_expiry.iter().take_while(|(expires, _)| *expires < now);
        let digests: Vec<Digest> = due.by_ref().take(max).map(|(_, digest)| *digest).collect();
        let more = due.next().is_some();

        let mut number: usize = 0;
        for digest in &digests {
            if self.remove(digest) {
                number += 1;
            }
        }
        self.revocation_list.delete_expired(now, max.saturating_sub(digests.len()));
        TokensRemoved {
            number: saturating_cast::<u64>(number),
            more: more || self.revocation_list.has_expired(now),
            refresh_tokens: 0,
        }
    }

    pub(crate) fn is_consistent(&self) -> bool {
        let expiring =
            self.by_digest.values().filter(|token| token.expires != LogTime::NEVER).count();
        let revoked =
            self.by_digest.values().filter(|token| self.subject_revocations.covers(token)).count();
        let unrevoked: usize = self.unrevoked_counts.values().sum();
        self.by_subject.len() == self.len()
            && self.by_expiry.len() == expiring
            && self.revoked_len() == revoked
            && unrevoked + revoked == self.len()
    }

    /// Whether each subject revocation has undeleted tokens, and none is later than `index`.
    pub(crate) fn are_subject_revocations_consistent(&self, index: u64) -> bool {
        self.subject_revocations.len() <= limits::SUBJECT_REVOCATIONS_MAX
            && self
                .subject_revocations
                .iter()
                .all(|(_, revocation)| revocation.undeleted > 0 && revocation.before_index <= index)
    }

    /// Whether the revocation list is consistent, and none of its tokens is stored.
    pub(crate) fn is_revocation_list_consistent(&self, index: u64) -> bool {
        self.revocation_list.is_consistent(index)
            && self.revocation_list.iter().all(|(digest, _)| !self.by_digest.contains_key(digest))
    }
}
