//! Replays activations that releases up to 0.11 have proposed with `root_token_generated`. Until such a
//! token was used, a repeated activation could replace it for a few minutes.

use muster_log::caller::Who;
use muster_log::{ActivateAuth, Caller, Rejection, RejectionKind, UnusedRootToken};

use super::{AuthState, principal};
use crate::level::AppliedEntry;
use crate::secret::{self, Digest};
use crate::snapshot::{self, StateLoadError};
use crate::time::LogTime;
use crate::{limits, rejection};

/// A generated root token that has not been used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnusedRoot {
    digest: Digest,
    /// The last instant at which it can be replaced.
    until: LogTime,
}

impl UnusedRoot {
    pub(super) fn new(digest: Digest, now: LogTime) -> UnusedRoot {
        UnusedRoot { digest, until: now + limits::ACTIVATION_RETRY_TIME }
    }

    pub(crate) fn record(self) -> UnusedRootToken {
        UnusedRootToken { digest: self.digest.to_vec().into(), until_us: self.until.as_micros() }
    }

    pub(crate) fn load(record: &UnusedRootToken) -> Result<UnusedRoot, StateLoadError> {
        let digest = snapshot::read_digest("digest", &record.digest)?;
        Ok(UnusedRoot { digest, until: record.until() })
    }
}

impl AuthState {
    /// Whether this is the digest of the unused root token.
    fn is_unused_root(&self, digest: &[u8]) -> bool {
        self.unused_root.is_some_and(|unused| unused.digest == digest)
    }

    /// Marks the root token as used if the caller has it.
    pub(crate) fn mark_root_used(&mut self, caller: Option<&Caller>) {
        if let Some(Who::TokenDigest(digest)) = caller.and_then(|caller| caller.who.as_ref())
            && self.is_unused_root(digest)
        {
            self.unused_root = None;
        }
    }

    /// Whether this is the only token, and auth has no groups and no configuration.
    fn is_unchanged_since_activation(&self, root: &Digest) -> bool {
        self.tokens.len() == 1
            && self.tokens.get(root).is_some()
            && self.groups.size() == 0
            && self.configuration.is_none()
    }

    /// Replaces an unused root token.
    pub(super) fn repeat_activation(
        &mut self,
        entry: AppliedEntry,
        command: &ActivateAuth,
    ) -> Result<(), Rejection> {
        let already_activated = || rejection::new(RejectionKind::AuthAlreadyActivated);
        let unused = self.unused_root.ok_or_else(already_activated)?;
        if entry.time > unused.until || !self.is_unchanged_since_activation(&unused.digest) {
            return Err(already_activated());
        }
        let digest = secret::read("root_token_digest", &command.root_token_digest)?;

        self.tokens.revoke(&unused.digest, entry.index);
        self.tokens.insert(digest, principal::ROOT, LogTime::NEVER, entry.index);
        // A repeated activation does not extend the time limit.
        self.unused_root = command.root_token_generated.then_some(UnusedRoot { digest, ..unused });
        Ok(())
    }
}
