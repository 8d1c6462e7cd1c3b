//! The requests that a drill refuses, because they would take its old state to the outside.

use muster_actors::context::ServerContext;
use muster_state::rpcs;
use tonic::Status;

/// Their callers keep what they have, and try again.
const OF_CLUSTERS: [&str; 3] =
    [rpcs::LICENSE_HEARTBEAT.path, rpcs::AGENT_SYNC.path, rpcs::AGENT_SUBMIT_SECRETS.path];

const OF_OPERATORS: [&str; 4] = [
    rpcs::MANAGEMENT_ENROLL.path,
    rpcs::MEMBERSHIP_JOIN.path,
    rpcs::NOTIFICATION_TEST.path,
    rpcs::REPLICA_FETCH_SNAPSHOT.path,
];

pub(crate) fn check(server: &ServerContext, path: &str) -> Result<(), Status> {
    if !server.config.drill {
        return Ok(());
    }

    let text =
        "this server is a copy for a recovery drill: connect to the production server instead";
    if OF_CLUSTERS.contains(&path) {
        return Err(Status::unavailable(text));
    }
    if OF_OPERATORS.contains(&path) {
        return Err(Status::failed_precondition(text));
    }
    Ok(())
}
