//! Signs users without an account out of a cluster, once.
//!
//! A directory can end only the access of accounts. A cluster can also have tokens from before its
//! enrollment, and a restore loses the newest accounts. An address does not prove who such a user
//! is, so the tokens are simply revoked: the next login creates an account, and a leaver cannot log
//! in.
//!
//! The agent receives each batch as a lock that has already ended, which agents of all releases
//! apply once. The next batch waits until the agent has confirmed that lock.
//!
//! A cluster's `SignOuts` has the last `batch` with its `revision`. Its field `done` has the
//! fingerprints of the users of all batches, sorted for a binary search.

use muster_log::{ConditionKind, Rejection, SignOutUsers, SignOuts};
use muster_types::v1::LockChange;

use super::checks::Checks;
use super::conditions::ConditionOutcome;
use super::{Agents, Management};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::auth::user_name::UserName;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::{LogTime, State, limits, owner, rejection};

/// The name of the lock that carries a batch. A lock with a user's own name would replace a real
/// lock of that user at the agent.
const BATCH_LOCK: &str = "user:muster/sign-out";

/// Why a user without an account may still have tokens at a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignOutDelay {
    /// The group's feature level has no sign-outs.
    UpgradePending,
    /// The cluster has another identity provider, so a new login would create no account.
    OtherProvider,
    /// The agent has not confirmed the sign-out, or the cluster's login does not work.
    Unconfirmed,
}

impl SignOutDelay {
    pub fn text(self) -> &'static str {
        match self {
            SignOutDelay::UpgradePending => "waits for muster upgrade finalize",
            SignOutDelay::OtherProvider => "the cluster does not use Muster's login",
            SignOutDelay::Unconfirmed => "waits for the agent, and for a working login",
        }
    }
}

impl Management {
    fn sign_outs(&self, cluster: &str) -> Option<&SignOuts> {
        self.clusters.get(cluster)?.sign_outs.as_ref()
    }

    /// The cluster's sign-outs, if its agent has not confirmed the last batch.
    fn unconfirmed_sign_outs(&self, cluster: &str) -> Option<&SignOuts> {
        let confirmed = self.clusters.report(cluster)?.locks;
        self.sign_outs(cluster).filter(|sign_outs| sign_outs.revision > confirmed)
    }

    /// The revision of the last lock, unlock or sign-out that concerns a cluster.
    pub(super) fn lock_revision_for(&self, cluster: &str) -> u64 {
        let last_batch = self.sign_outs(cluster).map_or(0, |sign_outs| sign_outs.revision);
        self.locks.revision().max(last_batch)
    }

    /// The number of users who have been signed out of a cluster.
    pub fn sign_out_count(&self, cluster: &str) -> usize {
        self.sign_outs(cluster).map_or(0, |sign_outs| sign_outs.done.len())
    }

    /// Stores a batch under a new revision, so that the cluster's agent fetches it.
    fn publish_sign_outs(&mut self, cluster: &str, users: &[UserName], now: LogTime) {
        let revision = self.next_revision(now);
        self.clusters.modify(cluster, |row| {
            let sign_outs = row.sign_outs.get_or_insert_default();
            sign_outs.revision = revision;
            sign_outs.batch = users.iter().map(|user| user.principal().to_owned()).collect();
            sign_outs.done.extend(users.iter().map(UserName::fingerprint));
            sign_outs.done.sort_unstable();
        });
    }

    /// Lets all users be signed out again. It runs after a restore, which may have lost the account
    /// that a user got after the sign-out.
    pub(crate) fn repeat_sign_outs(&mut self) {
        for row in self.clusters.clone().iter().filter(|row| row.sign_outs.is_some()) {
            self.clusters.modify(&row.id, |row| row.sign_outs.get_or_insert_default().done.clear());
        }
    }
}

impl Agents<'_> {
    /// Whether the users of a cluster log in through this server.
    pub fn provides_login_of(self, cluster: &str) -> bool {
        let report = self.management.clusters.report(cluster);
        let observation = report.and_then(|report| report.observation.as_ref());
        observation.is_some_and(|observation| self.uses_current_issuer(observation))
    }

    /// Whether the cluster can get another batch. Nobody is signed out where a new login would fail
    /// or create no account. The conditions `login` and `client` report such a cluster.
    pub fn is_ready_for_sign_outs(self, cluster: &str) -> bool {
        if !self.provides_login_of(cluster) {
            return false;
        }
        let Some(checks) = Checks::new(self, cluster, self.entry.time) else { return false };

        let has_working_client =
            matches!(checks.outcome(ConditionKind::Client), ConditionOutcome::Ok);
        let is_last_batch_confirmed = self.management.unconfirmed_sign_outs(cluster).is_none();
        let is_below_limit = self.management.sign_out_count(cluster) < limits::SIGN_OUTS_MAX;
        has_working_client && is_last_batch_confirmed && is_below_limit
    }

    /// Whether a user whom the cluster reports has yet to be signed out there.
    pub fn needs_sign_out(self, cluster: &str, user: &UserName) -> bool {
        if self.has_logged_in(user) || self.management.locks.is_locked(user.principal()) {
            return false;
        }
        let Some(sign_outs) = self.management.sign_outs(cluster) else { return true };
        let was_signed_out = sign_outs.done.binary_search(&user.fingerprint()).is_ok();
        !was_signed_out
    }

    /// Why the user's sign-out is outstanding. Returns `None` if the user needs none at the
    /// cluster, or the agent has confirmed it.
    pub fn sign_out_delay(self, cluster: &str, user: &UserName) -> Option<SignOutDelay> {
        let is_in_last_batch = self
            .management
            .unconfirmed_sign_outs(cluster)
            .is_some_and(|sign_outs| sign_outs.batch.iter().any(|name| name == user.principal()));
        let is_outstanding =
            self.needs_sign_out(cluster, user) || (is_in_last_batch && !self.has_logged_in(user));

        if !is_outstanding {
            return None;
        }
        if !self.provides_login_of(cluster) {
            return Some(SignOutDelay::OtherProvider);
        }
        if !self.entry.has(Feature::ExactIdentities) {
            return Some(SignOutDelay::UpgradePending);
        }
        Some(SignOutDelay::Unconfirmed)
    }

    /// Whether the user has an account from a login, and not only from a cluster's report.
    fn has_logged_in(self, user: &UserName) -> bool {
        self.accounts().accounts_that_used(user).iter().any(|account| !account.is_reported)
    }

    /// The batch for an agent that has `received` the locks up to that revision.
    pub(super) fn sign_outs_to_apply(self, cluster: &str, received: u64) -> Option<LockChange> {
        let sign_outs = self.management.unconfirmed_sign_outs(cluster)?;
        if sign_outs.revision <= self.management.known_revision(received) {
            return None;
        }

        // While the agent was away, some of the users may have got an account.
        let mut users = sign_outs.batch.clone();
        users.retain(|name| {
            UserName::of_principal(name).is_some_and(|user| !self.has_logged_in(&user))
        });

        let time = LogTime::from_micros(sign_outs.revision).to_proto();
        Some(LockChange {
            user: BATCH_LOCK.to_owned(),
            spellings: users,
            locked_at: time,
            id_tokens_expire_at: time,
            unlocked: true,
        })
    }
}

impl ReplicatedCommand for SignOutUsers {
    type Owner = owner::Directory;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    /// Revoking access must also work when a disk is nearly full.
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        let SignOutUsers { cluster, users } = self;
        Some(format!("cluster:{cluster}: {} without an account: {}", users.len(), users.join(", ")))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::ExactIdentities)?;
        if self.users.len() > limits::SIGN_OUTS_PER_COMMAND_MAX {
            return Err(rejection::too_many("users", limits::SIGN_OUTS_PER_COMMAND_MAX));
        }

        let users = self.users.iter().filter_map(|name| UserName::of_principal(name));
        let users: Vec<_> =
            users.filter(|user| state.agents().needs_sign_out(&self.cluster, user)).collect();
        if users.is_empty() || !state.agents().is_ready_for_sign_outs(&self.cluster) {
            return Ok(());
        }

        state.management.publish_sign_outs(&self.cluster, &users, state.time);
        Ok(())
    }
}
