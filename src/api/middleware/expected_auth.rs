//! Refuses clients while a new group waits for its settings to activate auth.

use muster_actors::context::ServerContext;
use muster_replica::health::ServingMode;
use muster_state::rpcs;
use tokio::time::Instant;
use tonic::Status;

/// With these, replicas form the group, and an operator finds out why it is closed.
const ALWAYS_SERVED: [&str; 8] = [
    rpcs::ADMIN_INSPECT_CLUSTER.path,
    rpcs::ENTERPRISE_GET_STATE.path,
    rpcs::HEALTH_CHECK.path,
    rpcs::HEALTH_WATCH.path,
    rpcs::MEMBERSHIP_JOIN.path,
    rpcs::REPLICA_GROUP.path,
    rpcs::REPLICA_STATUS.path,
    rpcs::VERSION_GET_VERSION.path,
];
const ACTIVATE_AUTH: &str = rpcs::AUTH_ACTIVATE.path;

pub(crate) async fn check(server: &ServerContext, path: &str) -> Result<(), Status> {
    let serving_mode = server.reader.with_local(|state| server.replica.serving_mode(state));
    if serving_mode == ServingMode::Open || ALWAYS_SERVED.contains(&path) {
        return Ok(());
    }
    // Boxed, because it is large and rare.
    Box::pin(check_current_state(server, path)).await
}

/// The local state of a starting replica may be an early one from the log.
async fn check_current_state(server: &ServerContext, path: &str) -> Result<(), Status> {
    let deadline = Instant::now() + server.config.request_timeout;
    let state = server.reader.read_linearizable(deadline).await?;
    match server.replica.serving_mode(&state) {
        ServingMode::Open => Ok(()),
        ServingMode::OnlyToActivateAuth if path == ACTIVATE_AUTH => Ok(()),
        ServingMode::OnlyToActivateAuth | ServingMode::Closed => Err(Status::unavailable(
            "this new group rejects client requests until auth is activated: run muster status to \
             see what is missing",
        )),
    }
}
