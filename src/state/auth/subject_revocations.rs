//! Revocations of all tokens of a principal. The log entry only stores an index: tokens that were
//! issued before it are invalid. Further entries delete these tokens in batches.

use std::sync::Arc;

use imbl::OrdMap;
use muster_hooks::mutant;

use crate::auth::tokens::AuthToken;
use crate::limits;

/// Revocations by subject. Each is stored until all of its tokens are deleted.
#[derive(Clone, Debug, Default)]
pub(super) struct SubjectRevocations {
    by_subject: OrdMap<Arc<str>, SubjectRevocation>,
}

/// Revocation of all tokens that a principal had.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SubjectRevocation {
    /// Tokens that were issued before this log index are revoked.
    pub(super) before_index: u64,
    /// How many of the revoked tokens are still stored.
    pub(super) undeleted: usize,
}

impl SubjectRevocations {
    pub(super) fn get(&self, subject: &str) -> Option<SubjectRevocation> {
        self.by_subject.get(subject).copied()
    }

    pub(super) fn len(&self) -> usize {
        self.by_subject.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &SubjectRevocation)> {
        self.by_subject.iter()
    }

    /// The subject whose tokens are deleted next.
    pub(super) fn first(&self) -> Option<Arc<str>> {
        self.by_subject.get_min().map(|(subject, _)| Arc::clone(subject))
    }

    pub(super) fn last(&self) -> Option<&Arc<str>> {
        self.by_subject.get_max().map(|(subject, _)| subject)
    }

    pub(super) fn undeleted_tokens(&self) -> usize {
        self.by_subject.values().map(|revocation| revocation.undeleted).sum()
    }

    /// Whether a revocation of this subject can be stored without exceeding the limit.
    pub(super) fn is_within_limit(&self, subject: &str) -> bool {
        self.len() < limits::SUBJECT_REVOCATIONS_MAX || self.by_subject.contains_key(subject)
    }

    pub(super) fn covers(&self, token: &AuthToken) -> bool {
        let Some(revocation) = self.by_subject.get(token.subject.as_ref()) else { return false };
        token.issued_index < revocation.before_index || mutant!(RevocationSpreads)
    }

    /// Revokes the tokens that were issued before an index. `token_count` is the number of these
    /// tokens that no earlier revocation has counted.
    pub(super) fn revoke(&mut self, subject: Arc<str>, before_index: u64, token_count: usize) {
        let revocation = self.by_subject.entry(subject).or_default();
        revocation.before_index = before_index;
        revocation.undeleted += token_count;
    }

    /// Counts the deletion of a revoked token. After the last one, the revocation is deleted.
    pub(super) fn count_deleted(&mut self, subject: &str) {
        if let Some(revocation) = self.by_subject.get_mut(subject) {
            revocation.undeleted = revocation.undeleted.saturating_sub(1);
            if revocation.undeleted == 0 {
                self.by_subject.remove(subject);
            }
        }
    }
}
