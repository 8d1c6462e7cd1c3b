//! Detects addresses of this server. `pachctl license activate` always sends
//! `grpc://localhost:1653` as the address of the server. Requests to own addresses are handled in
//! process, without a connection.

use std::time::Duration;

use muster_base::net::address::{Address, AddressError};
use muster_base::net::dial;
use muster_base::net::error_reason::ErrorReason;
use muster_pachyderm::admin_v2::InspectClusterRequest;
use muster_pachyderm::admin_v2::api_client::ApiClient;
use tokio::time::Instant;
use tonic::Status;

/// Ports on localhost that always mean this server.
const OWN_PORTS: [u16; 2] = [1653, 653];

/// Timeout for requesting the ID of another server.
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The addresses of this server.
#[derive(Clone, Debug)]
pub(crate) struct OwnAddresses {
    port: u16,
    addresses: Vec<Address>,
}

impl OwnAddresses {
    /// `port` is the API port, `others` are further addresses. Invalid addresses are ignored.
    pub(crate) fn new(port: u16, others: &[String]) -> OwnAddresses {
        OwnAddresses {
            port,
            addresses: others.iter().filter_map(|text| text.parse().ok()).collect(),
        }
    }

    fn contains(&self, address: &Address) -> bool {
        let Address::Tcp { host, port, .. } = address else { return false };
        let here = matches!(host.as_str(), "localhost" | "127.0.0.1" | "::1");
        if here && (OWN_PORTS.contains(port) || *port == self.port) {
            return true;
        }
        self.addresses.iter().any(|own| match own {
            Address::Tcp { host: own_host, port: own_port, .. } => {
                own_host == host && own_port == port
            }
            Address::Unix { .. } => false,
        })
    }

    /// The address of `license_server`, or `None` if it is this server. For unknown addresses, it
    /// requests the cluster ID from the server.
    ///
    /// # Errors
    /// If the address is invalid or the server does not respond in time.
    pub(crate) async fn find_remote(
        &self,
        license_server: &str,
        cluster_id: &str,
        deadline: Instant,
    ) -> Result<Option<Address>, Status> {
        let address: Address = license_server.parse().map_err(|error: AddressError| {
            let reason = error.reason();
            Status::invalid_argument(format!("could not parse the pachd address: {reason}"))
        })?;
        if self.contains(&address) {
            return Ok(None);
        }
        let deadline = deadline.min(Instant::now() + DIAL_TIMEOUT);
        let response = tokio::time::timeout_at(deadline, fetch_cluster_id(&address)).await;
        let id = response.map_err(|_| unreachable_server("context deadline exceeded"))??;
        let is_this_one = id == cluster_id && !id.is_empty();
        Ok((!is_this_one).then_some(address))
    }
}

/// Requests the cluster ID of the server at `address`.
async fn fetch_cluster_id(address: &Address) -> Result<String, Status> {
    let channel = dial::connect_outbound(address, DIAL_TIMEOUT)
        .await
        .map_err(|_| unreachable_server("connection failed"))?;
    let info = ApiClient::new(channel)
        .inspect_cluster(InspectClusterRequest::default())
        .await
        .map_err(|_| unreachable_server("the request for its cluster ID failed"))?;
    Ok(info.into_inner().id)
}

/// The status never contains the error text of the other server, which may be a text that clients
/// match.
fn unreachable_server(reason: &str) -> Status {
    ErrorReason::LicenseServerFailed
        .attach_to(Status::unavailable(format!("cannot reach the license server: {reason}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_own(text: &str) -> bool {
        let own = ["grpcs://muster.example".to_owned(), "pach-enterprise.ns:31650".to_owned()];
        OwnAddresses::new(31650, &own).contains(&text.parse().unwrap())
    }

    #[test]
    fn pachyderms_localhost_addresses_are_own_addresses() {
        assert!(is_own("grpc://localhost:1653"));
        assert!(is_own("grpc://localhost:653"));
        assert!(is_own("127.0.0.1:31650"));
        assert!(!is_own("grpc://localhost:1650"));
    }

    #[test]
    fn own_addresses_match_with_any_scheme_and_their_port() {
        assert!(is_own("muster.example"));
        assert!(is_own("grpc://pach-enterprise.ns:31650"));
        assert!(!is_own("grpc://pach-enterprise.ns"));
        assert!(!is_own("grpc://elsewhere:1653"));
    }

    #[tokio::test]
    async fn invalid_addresses_are_rejected_with_a_reason() {
        let own = OwnAddresses::new(1, &[]);
        let error = own.find_remote("", "id", Instant::now()).await.unwrap_err();
        assert_eq!(
            error.message(),
            "could not parse the pachd address: no pachd address specified"
        );
    }

    #[tokio::test]
    async fn an_unreachable_server_is_unavailable() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("grpc://{}", listener.local_addr().unwrap());
        drop(listener);
        let own = OwnAddresses::new(1, &[]);
        let deadline = Instant::now() + Duration::from_millis(300);
        let error = own.find_remote(&address, "id", deadline).await.unwrap_err();
        assert_eq!(error.code(), tonic::Code::Unavailable);
    }
}
