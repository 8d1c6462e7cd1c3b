//! Without auth, every caller is an administrator. So until auth is active, other hosts can only activate
//! the server, unless it runs with `--insecure`. If it listens for other hosts, that includes callers from
//! 127.0.0.1, because a sidecar or a relay on this host looks the same.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use muster_actors::context::ServerContext;
use muster_base::net::error_reason::ErrorReason;
use muster_state::access::AccessRule;
use muster_state::rpcs::{self, Rpc};
use tokio::time::Instant;
use tonic::Status;
use tonic::codegen::http::HeaderMap;

/// Those of `license activate`, heartbeats, and those with which an operator sees that the group runs.
/// The handler of `AddCluster` serves only the registration of this server itself.
const SERVED: [&str; 6] = [
    rpcs::LICENSE_HEARTBEAT.path,
    rpcs::ENTERPRISE_ACTIVATE.path,
    rpcs::LICENSE_ACTIVATE.path,
    rpcs::LICENSE_ADD_CLUSTER.path,
    rpcs::REPLICA_GROUP.path,
    rpcs::REPLICA_STATUS.path,
];

/// A proxy on this host would make all its clients look local.
pub(crate) const FORWARDED: &str = "x-forwarded-for";

pub(crate) async fn check(
    server: &ServerContext,
    rpc: &Rpc,
    client: Option<IpAddr>,
    headers: &HeaderMap,
) -> Result<(), Status> {
    // These rules do not depend on auth, or fail without it with a text that clients match.
    let is_guarded =
        matches!(rpc.access, AccessRule::Open | AccessRule::Token | AccessRule::Permission(_));
    // It is open for the holders of enrollment tokens, but without auth it would not need one.
    let is_enrollment = rpc.path == rpcs::MANAGEMENT_ENROLL.path;
    if (is_guarded && !is_enrollment) || SERVED.contains(&rpc.path) {
        return Ok(());
    }
    require_auth(server, client, headers.contains_key(FORWARDED)).await
}

/// Refuses a client on another host while auth is off.
pub(crate) async fn require_auth(
    server: &ServerContext,
    client: Option<IpAddr>,
    is_forwarded: bool,
) -> Result<(), Status> {
    let is_local =
        client.is_none_or(|it| is_own_host(it) && server.config.is_private()) && !is_forwarded;
    if is_local || server.config.insecure || server.reader.with_local(|it| it.auth().is_on()) {
        return Ok(());
    }

    // Auth may just have been activated at another replica. Boxed, because it is large and rare.
    let deadline = Instant::now() + server.config.request_timeout;
    if Box::pin(server.reader.read_linearizable(deadline)).await?.auth().is_on() {
        return Ok(());
    }
    Err(ErrorReason::AuthInactive.attach_to(Status::permission_denied(
        "other hosts can only activate this server until it has auth, and so can its own host if it \
         listens for others: activate the license, and run muster auth activate --enterprise",
    )))
}

/// Other loopback addresses do not count, because Istio's sidecar passes on all clients from 127.0.0.6.
fn is_own_host(address: IpAddr) -> bool {
    let address = address.to_canonical();
    address == Ipv4Addr::LOCALHOST || address == Ipv6Addr::LOCALHOST
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clients_of_a_sidecar_are_on_other_hosts() {
        let addresses = ["127.0.0.1", "::1", "::ffff:127.0.0.1", "127.0.0.6", "192.0.2.1"];
        let found = addresses.map(|address| is_own_host(address.parse().unwrap()));
        assert_eq!(found, [true, true, true, false, false]);
    }
}
