//! The command that checks and stores heartbeats.

use muster_log::{
    AgentKind, Beat, BeatOutcome, FleetEventKind, HeartbeatsRecorded, RecordHeartbeats, Rejection,
    RejectionKind,
};
use muster_system::saturating_cast;

use crate::access::AccessRule::{self, Open};
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::earlier_levels::registration::note_sender_at_level_2;
use crate::events::Event;
use crate::level::Feature;
use crate::names::check_visible;
use crate::rpcs::{self, Rpc};
use crate::{State, limits, owner, rejection, secret};

/// Records each heartbeat with a valid ID and secret; the reply contains the license as of this
/// entry. Without a license nothing is recorded.
impl ReplicatedCommand for RecordHeartbeats {
    type Owner = owner::Heartbeat;
    type Reply = HeartbeatsRecorded;

    /// Each heartbeat has its own credentials: ID and secret.
    const ACCESS: AccessRule = Open;
    const RPC: Option<Rpc> = Some(rpcs::LICENSE_HEARTBEAT);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;
    const IS_ROUTINE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<HeartbeatsRecorded, Rejection> {
        if self.beats.len() > limits::HEARTBEATS_PER_COMMAND_MAX {
            let limit = saturating_cast::<u64>(limits::HEARTBEATS_PER_COMMAND_MAX);
            return Err(rejection::limit_exceeded(RejectionKind::CommandTooLarge, limit));
        }

        let outcomes = self.beats.iter().map(|it| receive_heartbeat(state, it).into()).collect();
        let license = state.licensing.record().map(|license| license.as_ref().clone());
        Ok(HeartbeatsRecorded { outcomes, license })
    }
}

fn receive_heartbeat(state: &mut State, heartbeat: &Beat) -> BeatOutcome {
    let outcome = record_heartbeat(state, heartbeat);
    if outcome == BeatOutcome::IdOrSecretInvalid {
        return reject_credentials(state, heartbeat);
    }
    if outcome == BeatOutcome::Recorded {
        note_sender(state, heartbeat);
    }
    outcome
}

/// After a restore, the credentials may be newer than the state, so the sender must only retry.
fn reject_credentials(state: &mut State, heartbeat: &Beat) -> BeatOutcome {
    let now = state.time;
    let agent = if state.has(Feature::RestoreChecklist) {
        heartbeat.agent()
    } else {
        AgentKind::Unspecified
    };
    // The sender is not authenticated, so the ID can be any text.
    let is_visible = check_visible("id", &heartbeat.id).is_ok();
    if !state.quarantine.is_active() {
        if state.has(Feature::ListedUnknownClusters) && is_visible && !is_deleted(state, heartbeat)
        {
            state.unknown_clusters.record(state.entry(), &heartbeat.id, agent);
        }
        state.monitor().record_rejected_secret(heartbeat, now);
        return BeatOutcome::IdOrSecretInvalid;
    }

    if state.unknown_clusters.record(state.entry(), &heartbeat.id, agent) && is_visible {
        let event = Event::about(&heartbeat.id, FleetEventKind::UnknownClusterHeartbeat);
        state.events.record(state.entry(), event);
    }
    BeatOutcome::Quarantined
}

fn is_deleted(state: &State, heartbeat: &Beat) -> bool {
    secret::read("secret_digest", &heartbeat.secret_digest)
        .is_ok_and(|secret| state.is_registration_ended(&heartbeat.id, &secret))
}

/// An accepted heartbeat shows that its cluster is known, uses its OIDC client, and has the license.
fn note_sender(state: &mut State, heartbeat: &Beat) {
    if !state.has(Feature::CompletedActivations) {
        return note_sender_at_level_2(state, heartbeat);
    }
    state.unknown_clusters.resolve(&heartbeat.id);
    let linked_to = state.management.clusters.of_client(&heartbeat.client_id);
    if !state.has(Feature::OwnRows) || linked_to.is_none_or(|id| id == heartbeat.id) {
        state.identity.clients.record_heartbeat(&heartbeat.client_id, &heartbeat.id, state.time);
    }
    state.management.record_heartbeat(heartbeat, state.entry());
}

/// Checks first ID and secret, then the license, and records the heartbeat.
pub(crate) fn record_heartbeat(state: &mut State, heartbeat: &Beat) -> BeatOutcome {
    let Ok(secret) = secret::read("secret_digest", &heartbeat.secret_digest) else {
        return BeatOutcome::FieldInvalid;
    };
    let has_license = state.licensing.record().is_some();
    state.monitor().store_heartbeat(heartbeat, &secret, has_license)
}
