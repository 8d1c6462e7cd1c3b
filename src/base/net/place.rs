//! Finds out whether an address leads to only one of several replicas, under whatever name.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::timeout;

use super::address::Address;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub struct Place {
    host: String,
    port: u16,
    /// Empty if this machine cannot resolve the host.
    ips: BTreeSet<IpAddr>,
}

impl Place {
    pub async fn of(address: &Address) -> Place {
        match address {
            Address::Tcp { host, port, .. } => Place::resolve(host, *port).await,
            Address::Unix { .. } => Place::default(),
        }
    }

    async fn resolve(host: &str, port: u16) -> Place {
        let ips = match timeout(LOOKUP_TIMEOUT, lookup_host((host, port))).await {
            Ok(Ok(sockets)) => sockets.map(|socket| socket.ip()).collect(),
            Ok(Err(_)) | Err(_) => BTreeSet::new(),
        };
        Place { host: host.to_lowercase(), port, ips }
    }

    /// A proxy on the host of one replica fails with that host, so the port counts only among replicas
    /// that share a host.
    pub fn is_one_of(&self, replicas: &[Place]) -> bool {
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

    fn place(host: &str, port: u16, machines: &[u8]) -> Place {
        let ips = machines.iter().map(|machine| IpAddr::from([192, 0, 2, *machine])).collect();
        Place { host: host.to_owned(), port, ips }
    }

    #[test]
    fn an_address_is_that_of_one_replica_under_any_name() {
        let replicas = [place("a", 1, &[1]), place("b", 1, &[2]), place("c", 1, &[])];
        assert!(place("alias", 443, &[1]).is_one_of(&replicas));
        assert!(place("c", 1, &[]).is_one_of(&replicas));
        assert!(!place("all", 1, &[1, 2]).is_one_of(&replicas));
        assert!(!place("balancer", 1, &[9]).is_one_of(&replicas));

        let on_one_host = [place("a", 1, &[1]), place("a", 2, &[1])];
        assert!(place("a", 2, &[1]).is_one_of(&on_one_host));
        assert!(!place("a", 443, &[1]).is_one_of(&on_one_host));
    }
}
