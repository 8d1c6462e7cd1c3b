//! The requests that a drill refuses, because they would take its old state to the outside.

use muster_actors::context::ServerContext;
use tonic::Status;

/// Their callers keep what they have, and try again.
const OF_CLUSTERS: [&str; 3] =
    ["/license_v2.API/Heartbeat", "/muster.v1.Agent/Sync", "/muster.v1.Agent/SubmitSecrets"];

const OF_OPERATORS: [&str; 4] = [
    "/muster.v1.Management/Enroll",
    "/muster.v1.Membership/Join",
    "/muster.v1.Notification/Test",
    "/muster.v1.Replica/FetchSnapshot",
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_refused_methods_exist() {
        for path in OF_CLUSTERS.iter().chain(&OF_OPERATORS) {
            assert!(muster_state::rpcs::find(path).is_some(), "{path}");
        }
    }
}
