//! The secrets with which heartbeats of a cluster are accepted.
//!
//! A cluster has the *current* secret of pachd, and may have one for its *agent*. A replaced secret
//! stays valid for a while as the *previous* one. A *retired* secret is rejected, but still
//! recognized.

use std::time::Duration;

use muster_hooks::mutant;

use super::Cluster;
use crate::level::{AppliedEntry, Feature};
use crate::limits;
use crate::secret::{self, Digest};
use crate::time::LogTime;

/// The secret of a cluster that an agent registered: no text has this digest.
pub(crate) const NO_SECRET: Digest = [0; 32];

/// What only some clusters have besides their secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OtherSecrets {
    pub(crate) previous: Option<PreviousSecret>,
    /// The secret of `muster agent`. The agent and pachd never replace each other's secret.
    pub(crate) agent: Option<Digest>,
    /// A secret that is no longer valid, although pachd has not used a newer one. A rejected
    /// heartbeat with this secret is known to come from the cluster itself.
    pub(crate) retired: Option<Digest>,
}

/// A replaced secret that is still valid: its heartbeats must not fail between the
/// change in the server and the change in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PreviousSecret {
    pub(crate) secret: Digest,
    pub(crate) valid_until: LogTime,
}

impl PreviousSecret {
    /// Whether an unfinished rotation keeps this secret valid. Nothing else sets so late an end.
    fn is_held(&self, now: LogTime) -> bool {
        self.valid_until > now + limits::PREVIOUS_SECRET_LIFETIME_MAX
    }
}

impl OtherSecrets {
    /// As a cluster stores them: nothing if there are none.
    pub(crate) fn boxed(self) -> Option<Box<OtherSecrets>> {
        (self != OtherSecrets::default()).then(|| Box::new(self))
    }

    /// Invalidates the previous secret. Of several, pachd has the oldest.
    fn retire_previous(&mut self) {
        let previous = self.previous.take();
        self.retired = self.retired.or(previous.map(|it| it.secret));
    }
}

fn is_secret(known: Option<Digest>, secret: &Digest) -> bool {
    known.is_some_and(|known| secret::is_same(&known, secret))
}

impl Cluster {
    pub fn accepts_secret(&self, secret: &Digest, now: LogTime) -> bool {
        secret::is_same(&self.secret, secret)
            || mutant!(BeatUnchecked)
            || self.other_secrets.as_deref().is_some_and(|other| {
                let previous = other.previous.filter(|it| now <= it.valid_until);
                is_secret(other.agent, secret) || is_secret(previous.map(|it| it.secret), secret)
            })
    }

    /// Changes when pachd or the agent gets a new secret.
    pub fn secret_digests(&self) -> [Digest; 2] {
        let agent = self.other_secrets.as_deref().and_then(|other| other.agent);
        [self.secret, agent.unwrap_or(NO_SECRET)]
    }

    /// Whether this was the secret of the cluster, which has not used a newer one.
    pub(crate) fn had_secret(&self, secret: &Digest) -> bool {
        self.other_secrets.as_deref().is_some_and(|other| {
            is_secret(other.retired, secret)
                || is_secret(other.previous.map(|it| it.secret), secret)
        })
    }

    /// Replaces the secret; the previous one stays valid for a limited time.
    pub(crate) fn change_secret(&mut self, secret: Digest, entry: AppliedEntry) {
        if secret::is_same(&self.secret, &secret) {
            return;
        }

        let previous = PreviousSecret {
            secret: std::mem::replace(&mut self.secret, secret),
            valid_until: entry.time + limits::PREVIOUS_SECRET_LIFETIME_MAX,
        };
        self.change_other_secrets(|other| {
            // An agent that shares the secret of pachd must not keep it valid. If pachd still has
            // an older one, this secret was only the agent's.
            let was_used_by_pachd = other.previous.is_none() && other.retired.is_none();
            other.agent.take_if(|it| was_used_by_pachd && secret::is_same(it, &previous.secret));
            if entry.has(Feature::AgentBesidePachd) {
                other.retire_previous();
            }
            other.previous = Some(previous);
        });
    }

    /// Whether it is the secret of pachd, and not one that someone has set, but pachd has never
    /// used.
    pub(crate) fn is_established_secret(&self, secret: &Digest) -> bool {
        let is_settled = |other: &OtherSecrets| other.previous.is_none() && other.retired.is_none();
        secret::is_same(&self.secret, secret)
            && self.other_secrets.as_deref().is_none_or(is_settled)
    }

    pub(crate) fn is_agent_secret(&self, secret: &Digest) -> bool {
        self.other_secrets.as_deref().is_some_and(|other| is_secret(other.agent, secret))
    }

    pub(crate) fn set_agent_secret(&mut self, secret: Digest) {
        self.change_other_secrets(|other| other.agent = Some(secret));
    }

    /// Keeps the previous secret during a rotation, even after a heartbeat with the new one: pachd
    /// tries a secret before it stores it.
    pub(crate) fn hold_previous_secret(&mut self, now: LogTime) {
        if let Some(previous) = self.previous_secret_mut() {
            previous.valid_until = now + limits::ROTATION_TIME_MAX;
        }
    }

    /// Lets the secret that a rotation has kept end after this time.
    pub(crate) fn release_previous_secret(&mut self, now: LogTime, overlap: Duration) {
        if let Some(previous) = self.previous_secret_mut().filter(|it| it.is_held(now)) {
            previous.valid_until = now + overlap;
        }
    }

    fn previous_secret_mut(&mut self) -> Option<&mut PreviousSecret> {
        self.other_secrets.as_mut()?.previous.as_mut()
    }

    /// After an accepted heartbeat: the first use of a new secret ends the previous one.
    pub(crate) fn use_secret(&mut self, secret: &Digest, by_agent: bool, now: LogTime) {
        if !self.is_first_use(secret, by_agent, now) {
            return;
        }

        self.change_other_secrets(|other| {
            if by_agent {
                other.retire_previous();
            } else {
                other.previous = None;
                other.retired = None;
            }
        });
    }

    /// Whether a heartbeat with this accepted secret ends an older one.
    pub(crate) fn is_first_use(&self, secret: &Digest, by_agent: bool, now: LogTime) -> bool {
        let Some(other) = &self.other_secrets else { return false };
        // Only pachd can show that it no longer has a retired secret.
        let has_older = other.previous.is_some() || (other.retired.is_some() && !by_agent);
        let is_agents_own = by_agent && is_secret(other.agent, secret);
        let is_rotating = other.previous.is_some_and(|previous| previous.is_held(now));
        has_older && secret::is_same(&self.secret, secret) && !is_agents_own && !is_rotating
    }

    fn change_other_secrets(&mut self, change: impl FnOnce(&mut OtherSecrets)) {
        let mut other = self.other_secrets.take().map_or_default(|it| *it);
        change(&mut other);
        self.other_secrets = other.boxed();
    }
}
