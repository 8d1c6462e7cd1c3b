//! The lease with which rollouts and stopping replicas take turns. The state only orders the grants.
//! Whether a lease is over depends on which replicas run, which the proposer of the next one observes.
//!
//! An upgrade that restarts no pod delays the next region by 30 seconds. Among stopping voters, the one
//! whose wait ends first goes first, and a voter stops anyway after 10 seconds without a quorum.

use std::sync::Arc;

use muster_log::{GrantRestartLease, Rejection, RejectionKind, RestartLease};

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::{State, limits, owner, rejection};

impl State {
    /// The last lease that was granted, which may be over.
    pub fn restart_lease(&self) -> Option<&RestartLease> {
        self.restart_lease.as_deref()
    }

    pub fn next_restart_lease_number(&self) -> u64 {
        self.restart_lease().map_or(1, |lease| lease.number.saturating_add(1))
    }
}

impl ReplicatedCommand for GrantRestartLease {
    type Owner = owner::Monitor;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::RestartLease)?;
        let lease = self.lease.clone().unwrap_or_default();
        limits::check_text("holder", &lease.holder, limits::TEXT_BYTES_MAX)?;
        limits::check_text("replicas", &lease.replicas.join(","), limits::TEXT_BYTES_MAX)?;
        if !lease.revision.is_empty() || !lease.pause_max().is_zero() {
            state.require(Feature::RolloutRevisions)?;
            limits::check_text("revision", &lease.revision, limits::TEXT_BYTES_MAX)?;
        }
        if lease.number != state.next_restart_lease_number() {
            return Err(rejection::with_subject(RejectionKind::VersionDiffers, "restart lease"));
        }

        let granted = state.time;
        state.restart_lease = Some(Arc::new(lease.with_granted(granted)));
        Ok(())
    }
}
