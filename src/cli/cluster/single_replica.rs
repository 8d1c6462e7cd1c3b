//! Warns if a pachd, which cannot fail over, gets an address that leads to only one of several replicas.

use futures::future::join_all;
use muster_base::net::address::Address;
use muster_base::net::resolved_endpoint::ResolvedEndpoint;

use crate::client::connect::Server;

pub(crate) async fn warnings(
    server: &Server,
    license_server: Option<&Address>,
    issuer: Option<&str>,
) -> Vec<String> {
    let addresses = server.known_replicas().addresses();
    if addresses.len() < 2 {
        return Vec::new();
    }
    let replicas = join_all(addresses.iter().map(ResolvedEndpoint::of)).await;

    let mut warnings = Vec::new();
    if let Some(address) = license_server
        && ResolvedEndpoint::of(address).await.is_one_of(&replicas)
    {
        warnings.push(format!(
            "{address} is the address of a single replica, and pachd cannot fail over: while that \
             replica is down, pachd sends no heartbeats; give --enterprise-server-address the \
             address of a load balancer for all replicas"
        ));
    }
    if let Some(issuer) = issuer
        && let Some(address) = Address::of_url(issuer)
        && ResolvedEndpoint::of(&address).await.is_one_of(&replicas)
    {
        warnings.push(format!(
            "the issuer {issuer} is on the host of a single replica: while that replica is down, \
             nobody can log in at the cluster; add a load balancer's name to the certificates, and \
             run muster auth activate --enterprise --issuer URL --redirect URL with that name"
        ));
    }
    warnings
}
