//! Authorization codes. When a user has logged in, `IssueCode` stores the grant under the digest of
//! a code. The application then redeems the code for tokens, see `grants`.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_log::{CodeRecord, Grant, Rejection, RejectionKind};
use prost::Message as _;

use super::grants::grant_id_of;
use super::row_index::GrantIndex;
use crate::secret::Digest;
use crate::time::LogTime;
use crate::{limits, rejection};

/// Codes by digest, including redeemed ones, to detect reuse.
#[derive(Clone, Debug, Default)]
pub struct AuthorizationCodes {
    by_digest: OrdMap<Digest, Arc<CodeRecord>>,
    by_issue_time: OrdSet<(LogTime, Digest)>,
    index: GrantIndex<Digest>,
}

impl AuthorizationCodes {
    pub fn get(&self, digest: &Digest) -> Option<&CodeRecord> {
        self.by_digest.get(digest).map(Arc::as_ref)
    }

    /// The code of a grant, if it is not deleted yet.
    pub fn of_grant(&self, id: &str) -> Option<&CodeRecord> {
        // A grant ID is the start of its code's digest, in hex. Padded with zeros, it is the lowest
        // digest that the code can have.
        let mut lowest_digest = Digest::default();
        hex::decode_to_slice(id, lowest_digest.get_mut(..id.len() / 2)?).ok()?;
        let (digest, code) = self.by_digest.range(lowest_digest..).next()?;
        (grant_id_of(digest) == id).then_some(code.as_ref())
    }

    pub fn len(&self) -> usize {
        self.by_digest.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_digest.is_empty()
    }

    pub(super) fn has_expired(&self, now: LogTime) -> bool {
        self.by_issue_time.get_min().is_some_and(|(issued, _)| deletion_time(*issued) < now)
    }

    pub(super) fn delete_expired(&mut self, now: LogTime) {
        for _ in 0..limits::DELETED_PER_ENTRY_MAX {
            let Some((issued, digest)) = self.by_issue_time.get_min().copied() else { return };
            if deletion_time(issued) >= now {
                return;
            }
            self.remove(&digest);
        }
    }

    pub(crate) fn remove(&mut self, digest: &Digest) {
        if let Some(code) = self.by_digest.remove(digest) {
            self.by_issue_time.remove(&(code.issued(), *digest));
            self.index.remove(code.grant.as_ref(), digest);
        }
    }

    pub(crate) fn index(&self) -> &GrantIndex<Digest> {
        &self.index
    }

    /// Deletes expired codes if the table is full. Fails if the table is still full then.
    pub(crate) fn make_room(&mut self, now: LogTime) -> Result<(), Rejection> {
        if self.len() >= limits::CODES_MAX {
            self.delete_expired(now);
        }
        if self.len() >= limits::CODES_MAX {
            return Err(rejection::too_many("logins", limits::CODES_MAX));
        }
        Ok(())
    }

    pub(crate) fn set(&mut self, digest: Digest, code: CodeRecord) {
        self.remove(&digest);
        self.index.insert(code.grant.as_ref(), &digest);
        self.by_issue_time.insert((code.issued(), digest));
        self.by_digest.insert(digest, Arc::new(code));
    }

    pub(super) fn records(&self) -> impl Iterator<Item = CodeRecord> {
        self.by_digest.values().map(|code| code.as_ref().clone())
    }

    pub(super) fn last_digest(&self) -> Option<&Digest> {
        self.by_digest.get_max().map(|(digest, _)| digest)
    }

    pub(crate) fn is_consistent(&self) -> bool {
        self.by_digest.len() == self.by_issue_time.len() && self.len() <= limits::CODES_MAX
    }
}

fn deletion_time(issued: LogTime) -> LogTime {
    issued + limits::CODE_RETENTION
}

/// Whether the code is unused and has not expired.
pub(crate) fn is_redeemable(code: &CodeRecord, now: LogTime) -> bool {
    // `attempt` is the ID of the request that has redeemed the code.
    let is_unused = code.attempt.is_empty();
    is_unused && now <= code.issued() + limits::CODE_LIFETIME
}

/// Checks that a grant has a user, and is within the limits of size.
pub(crate) fn check(grant: &Grant) -> Result<(), Rejection> {
    let incomplete = |field| rejection::with_subject(RejectionKind::CommandIncomplete, field);
    let person = grant.person.as_ref().ok_or_else(|| incomplete("person"))?;
    for (field, text) in [
        ("user id", &person.user_id),
        ("name", &person.username),
        ("preferred name", &person.preferred_username),
        ("e-mail address", &person.email),
    ] {
        limits::check_text(field, text, limits::PRINCIPAL_BYTES_MAX)?;
    }
    if person.groups.len() > limits::GROUPS_PER_PRINCIPAL_MAX {
        return Err(rejection::too_many("groups", limits::GROUPS_PER_PRINCIPAL_MAX));
    }
    if grant.encoded_len() > limits::GRANT_BYTES_MAX {
        return Err(rejection::with_subject(RejectionKind::FieldTooLong, "grant"));
    }
    Ok(())
}
