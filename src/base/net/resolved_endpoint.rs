//! Finds out whether an address leads to only one of several replicas, under whatever name.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::timeout;

use super::address::Address;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub struct ResolvedEndpoint {
    host: String,
    port: u16,
    /// Empty if this machine cannot resolve the host.
    ips: BTreeSet<IpAddr>,
}

impl ResolvedEndpoint {
    pub async fn of(address: &Address) -> ResolvedEndpoint {
        match address {
            Address::Tcp { host, port, .. } => ResolvedEndpoint::resolve(host, *port).await,
            Address::Unix { .. } => ResolvedEndpoint::default(),
        }
    }

    async fn resolve(host: &str, port: u16) -> ResolvedEndpoint {
        let ips = match timeout(LOOKUP_TIMEOUT, lookup_host((host, port))).await {
            Ok(Ok(sockets)) => sockets.map(|socket| socket.ip()).collect(),
            Ok(Err(_)) | Err(_) => BTreeSet::new(),
        };
        ResolvedEndpoint { host: host.to_lowercase(), port, ips }
    }

    /// A proxy on the host of one replica fails with that host, so the port counts only among replicas
    /// that share a host.
    pub fn is_one_of(&self, replicas: &[ResolvedEndpoint]) -> bool {
        let on_host = replicas
            .iter()
            .filter(|replica| replica.host == self.host || !replica.ips.is_disjoint(&self.ips));
        let ports: Vec<u16> = on_host.map(|replica| replica.port).collect();
        ports.len() == 1 || ports.iter().filter(|port| **port == self.port).count() == 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(host: &str, port: u16, machines: &[u8]) -> ResolvedEndpoint {
        let ips = machines.iter().map(|machine| IpAddr::from([192, 0, 2, *machine])).collect();
        ResolvedEndpoint { host: host.to_owned(), port, ips }
    }

    #[test]
    fn an_address_is_that_of_one_replica_under_any_name() {
        let replicas = [endpoint("a", 1, &[1]), endpoint("b", 1, &[2]), endpoint("c", 1, &[])];
        assert!(endpoint("alias", 443, &[1]).is_one_of(&replicas));
        assert!(endpoint("c", 1, &[]).is_one_of(&replicas));
        assert!(!endpoint("all", 1, &[1, 2]).is_one_of(&replicas));
        assert!(!endpoint("balancer", 1, &[9]).is_one_of(&replicas));

        let on_one_host = [endpoint("a", 1, &[1]), endpoint("a", 2, &[1])];
        assert!(endpoint("a", 2, &[1]).is_one_of(&on_one_host));
        assert!(!endpoint("a", 443, &[1]).is_one_of(&on_one_host));
    }
}
