//! Revocation list: digests of revoked tokens, which must not be restored from a backup.

use imbl::{OrdMap, OrdSet};

use crate::limits;
use crate::secret::Digest;
use crate::time::LogTime;

/// The newest revoked tokens, each until it would have expired.
#[derive(Clone, Debug, Default)]
pub(super) struct RevocationList {
    tokens: OrdMap<Digest, RevokedToken>,
    by_revocation: OrdSet<(u64, Digest)>,
    /// The tokens that expire, ordered by that time.
    by_expiry: OrdSet<(LogTime, Digest)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RevokedToken {
    /// Expiry of the token; [`LogTime::NEVER`] = it never expires.
    pub(super) expires: LogTime,
    pub(super) revoked_index: u64,
}

impl RevocationList {
    pub(super) fn contains(&self, digest: &Digest) -> bool {
        self.tokens.contains_key(digest)
    }

    pub(super) fn len(&self) -> usize {
        self.tokens.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Digest, &RevokedToken)> {
        self.tokens.iter()
    }

    pub(super) fn last(&self) -> Option<&Digest> {
        self.tokens.get_max().map(|(digest, _)| digest)
    }

    /// Adds an entry; deletes the oldest one beyond the limit.
    pub(super) fn insert(&mut self, digest: Digest, token: RevokedToken) {
        self.remove(&digest);
        self.tokens.insert(digest, token);
        self.by_revocation.insert((token.revoked_index, digest));
        if token.expires != LogTime::NEVER {
            self.by_expiry.insert((token.expires, digest));
        }
        self.keep_newest(limits::REVOCATION_LIST_MAX);
    }

    fn keep_newest(&mut self, max: usize) {
        while self.len() > max
            && let Some((_, oldest)) = self.by_revocation.get_min().copied()
        {
            self.remove(&oldest);
        }
    }

    pub(super) fn remove(&mut self, digest: &Digest) {
        if let Some(token) = self.tokens.remove(digest) {
            self.by_revocation.remove(&(token.revoked_index, *digest));
            self.by_expiry.remove(&(token.expires, *digest));
        }
    }

    pub(super) fn has_expired(&self, now: LogTime) -> bool {
        self.by_expiry.get_min().is_some_and(|(expires, _)| *expires < now)
    }

    pub(super) fn delete_expired(&mut self, now: LogTime, max: usize) {
        let due = self.by_expiry.iter().take_while(|(expires, _)| *expires < now).take(max);
        let due: Vec<Digest> = due.map(|(_, digest)| *digest).collect();
        for digest in &due {
            self.remove(digest);
        }
    }

    /// Whether the indexes agree, the limit holds, and no revocation is later than `index`.
    pub(super) fn is_consistent(&self, index: u64) -> bool {
        let expiring = self.tokens.values().filter(|token| token.expires != LogTime::NEVER).count();
        self.by_revocation.len() == self.len()
            && self.by_expiry.len() == expiring
            && self.len() <= limits::REVOCATION_LIST_MAX
            && self.by_revocation.get_max().is_none_or(|(revoked, _)| *revoked <= index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_revocations_are_deleted_beyond_the_limit() {
        let mut list = RevocationList::default();
        for (number, revoked, expires) in [(1, 7, 0), (2, 5, 90), (3, 6, 0), (4, 8, 10)] {
            list.insert(
                [number; 32],
                RevokedToken { expires: LogTime::from_micros(expires), revoked_index: revoked },
            );
        }
        list.keep_newest(2);
        let left: Vec<u8> = list.iter().map(|(digest, _)| digest[0]).collect();
        assert_eq!(left, [1, 4]);
        assert!(list.is_consistent(8) && !list.is_consistent(7));
    }
}
