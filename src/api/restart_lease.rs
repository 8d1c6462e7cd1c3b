//! Takes the lease with which replicas restart in turns where nothing else orders them, as in several
//! Kubernetes clusters. `muster_replica::health::restarts` decides whose turn it is.
//!
//! Whoever wants a turn reads the lease, then observes the replicas, and proposes the next lease. The state
//! rejects that if somebody else was faster. Nobody has to return the lease, so a dead holder blocks nobody.

use std::time::Duration;

use muster_actors::context::ServerContext;
use muster_log::{GrantRestartLease, Internal, RejectionKind, RestartLease};
use muster_proto::v1::TakeRestartLeaseRequest;
use muster_replica::health::restarts::turns::Rollout;
use muster_replica::{Call, CallError};
use muster_state::State;
use muster_views::group_health::Redundancy;
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::services::replica::group_status;

const RETRY_DELAY: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than an election. After that, there is no quorum left to protect.
const NO_QUORUM_TIME: Duration = Duration::from_secs(10);
/// A smaller group stops with any of its voters, however long that waits.
const VOTERS_MIN: usize = 3;

/// Why somebody must wait, or `None` if it is their turn.
type Obstacle = Option<String>;

/// `state` must come from a linearizable read.
pub(crate) async fn take_for_rollout(
    server: &'static ServerContext,
    state: &State,
    rollout: &TakeRestartLeaseRequest,
) -> Result<Obstacle, Status> {
    if rollout.holder.is_empty() || rollout.replicas.is_empty() {
        return Err(Status::invalid_argument("holder and replicas must not be empty"));
    }

    let TakeRestartLeaseRequest { holder, replicas, pod_revision } = rollout.clone();
    let rollout = Rollout { holder, replicas, pod_revision };
    let now = server.now();
    let group = group_status(server).await;
    match Redundancy::of(&group).into_turns(state.restart_lease(), now).lease_for_rollout(&rollout)
    {
        Ok(lease) => Ok(grant(server, state, lease).await?),
        Err(obstacle) => Ok(Some(obstacle)),
    }
}

/// Returns when the group can do without this replica, or has no quorum anyway.
pub async fn wait_for_turn_to_stop(server: &'static ServerContext) {
    let own = server.replica.info();
    let voters: Vec<_> = own.members.iter().filter(|member| member.is_voter).collect();
    if voters.len() < VOTERS_MIN || voters.iter().all(|it| it.member.id.to_string() != own.id) {
        return;
    }

    server.replica.set_stop_deadline(server.now() + server.config.shutdown_wait);
    let mut quorum_seen = Instant::now();
    let mut logged = String::new();
    loop {
        match take_to_stop(server, &own.name).await {
            Ok(None) => return,
            Ok(Some(reason)) => {
                quorum_seen = Instant::now();
                if reason != logged {
                    tracing::info!(reason, "waiting for this replica's turn to stop");
                    logged = reason;
                }
            }
            Err(error) if quorum_seen.elapsed() >= NO_QUORUM_TIME => {
                tracing::warn!(%error, "cannot ask the group for a turn, stopping now");
                return;
            }
            Err(_) => {}
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn take_to_stop(server: &'static ServerContext, name: &str) -> Result<Obstacle, CallError> {
    let state = server.reader.read_linearizable(Instant::now() + REQUEST_TIMEOUT).await?;
    let now = server.now();
    let group = group_status(server).await;
    match Redundancy::of(&group).into_turns(state.restart_lease(), now).lease_for_stop(name) {
        Ok(lease) => grant(server, &state, lease).await,
        Err(obstacle) => Ok(Some(obstacle)),
    }
}

async fn grant(
    server: &'static ServerContext,
    state: &State,
    mut lease: RestartLease,
) -> Result<Obstacle, CallError> {
    lease.number = state.next_restart_lease_number();

    let call = Call::internal(Internal::LicenseServer, Instant::now() + REQUEST_TIMEOUT);
    match server.monitor.send(call, GrantRestartLease { lease: Some(lease) }).await {
        Ok(()) => Ok(None),
        Err(CallError::Rejected(rejection))
            if rejection.kind() == RejectionKind::VersionDiffers =>
        {
            Ok(Some("somebody else has just taken the restart lease".to_owned()))
        }
        Err(error) => Err(error),
    }
}
