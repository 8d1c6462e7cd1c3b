//! Refuses changes from a command line that is more than one release away. One side would ignore fields
//! of the other, such as the end of a temporary role.

use muster_base::release::Release;
use muster_state::rpcs::{self, Rpc};
use tonic::Status;
use tonic::codegen::http::HeaderMap;
use tonic::codegen::http::header::USER_AGENT;

/// An old agent needs these to keep sending heartbeats.
const OF_AGENTS: [&str; 3] = [
    rpcs::AGENT_SUBMIT_SECRETS.path,
    rpcs::LICENSE_ADD_CLUSTER.path,
    rpcs::LICENSE_UPDATE_CLUSTER.path,
];

pub(crate) fn check(rpc: &Rpc, headers: &HeaderMap) -> Result<(), Status> {
    if !rpc.is_change() || OF_AGENTS.contains(&rpc.path) {
        return Ok(());
    }
    let server = Release::current();
    let client = headers.get(USER_AGENT).and_then(|it| Release::of_user_agent(it.to_str().ok()?));
    let Some(client) = client.filter(|client| !client.works_with(server)) else { return Ok(()) };
    Err(Status::failed_precondition(format!(
        "nothing was changed, because this client is Muster {client} and the server is {server}, \
         which is more than one release apart: use muster {server}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distant_release_can_only_read_and_send_heartbeats() {
        let allows = |rpc: &Rpc, agent: &str| {
            check(rpc, &HeaderMap::from_iter([(USER_AGENT, agent.parse().unwrap())])).is_ok()
        };
        let current = format!("muster/{}", Release::current());
        assert!(allows(&rpcs::MANAGEMENT_SET_POLICY, &current));
        assert!(allows(&rpcs::MANAGEMENT_SET_POLICY, "grpc-go/0.5.0"));
        assert!(!allows(&rpcs::MANAGEMENT_SET_POLICY, "muster/0.5.0 tonic/0.14.2"));
        assert!(!allows(&rpcs::MANAGEMENT_SET_POLICY, "muster/99.0.0"));
        for rpc in [rpcs::MANAGEMENT_LIST_POLICIES, rpcs::LICENSE_HEARTBEAT, rpcs::AGENT_SYNC] {
            assert!(allows(&rpc, "muster/0.5.0"), "{}", rpc.path);
        }
    }
}
