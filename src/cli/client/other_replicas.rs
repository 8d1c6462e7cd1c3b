//! Connections to particular replicas, for a command that needs an answer from each.

use std::time::Duration;

use muster_base::net::address::Address;
use muster_pachyderm::admin_v2::InspectClusterRequest;
use muster_proto::v1::Report;

use super::connect::{Invocation, Server, with_timeout};
use super::remote::request_failure;
use super::target::Target;
use crate::output::Failure;

/// For the ID of a server, which needs no quorum.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The probable API address of a replica: the host of its peer address. `known` is the address of
/// another replica.
pub fn api_address(report: &Report, known: &Address) -> Option<Address> {
    let port = u16::try_from(report.status.as_ref()?.api_port).ok().filter(|port| *port > 0)?;
    let host = report.peer_address.rsplit_once(':')?.0.trim_matches(['[', ']']);
    let address = Address::Tcp { host: host.to_owned(), port, secured: known.is_secured() };
    // The loopback address of another machine would be this one.
    (!address.is_local() || known.is_local()).then_some(address)
}

pub async fn server_id(server: &Server) -> Result<String, Failure> {
    let mut admin = server.admin();
    let request = admin.inspect_cluster(InspectClusterRequest::default());
    let info = server.call(with_timeout(INSPECT_TIMEOUT, request)).await;
    info.map(|info| info.id).map_err(|status| request_failure(server, "no response from", &status))
}

/// Connects to an address that the user has not given. It may belong to another server by now, so
/// it gets the token only if it has the expected ID.
pub async fn connect(
    invocation: &Invocation,
    target: Target,
    expected_id: &str,
    token: &str,
) -> Result<Server, Failure> {
    let mut server = Server::open_replica(invocation, target).await?;
    if server_id(&server).await? != expected_id {
        return Err(Failure::new(format!("{} belongs to another group", server.address)));
    }
    server.set_token(token)?;
    Ok(server)
}

#[cfg(test)]
mod tests {
    use muster_proto::v1::ReplicaStatus;

    use super::*;

    #[test]
    fn the_api_is_on_the_host_of_the_peer_address() {
        let address = |peer: &str, api_port, known: &str| {
            let status = Some(ReplicaStatus { api_port, ..ReplicaStatus::default() });
            let report = Report { peer_address: peer.to_owned(), status, ..Report::default() };
            api_address(&report, &known.parse().unwrap()).map(|address| address.to_string())
        };
        assert_eq!(address("b.example:9", 5, "grpcs://a:1").unwrap(), "grpcs://b.example:5");
        assert_eq!(address("[::1]:9", 5, "localhost:1").unwrap(), "grpc://[::1]:5");
        assert_eq!(address("127.0.0.1:9", 5, "a.example:1"), None);
        assert_eq!(address("b.example:9", 0, "a.example:1"), None, "no port");
    }
}
