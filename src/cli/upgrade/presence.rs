//! Finds out whether a group serves at an address at which no replica has responded.
//!
//! A failed connection proves nothing in Kubernetes: a network policy or a mesh can refuse, drop or
//! accept it, as a Service without endpoints does. The cluster's DNS tells which pods exist and which
//! are ready, so the chart's headless Services decide.

use std::io;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use muster_base::net::address::Address;
use muster_base::net::dial;
use muster_base::net::lookup::is_unknown_name;
use tokio::time::timeout;

/// For a connection or a lookup within the cluster.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Each variant has its evidence, or what prevented a conclusion.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Absent(String),
    Present(String),
    Unknown(String),
}

/// `None` if the name does not exist.
type Lookup = io::Result<Option<Vec<IpAddr>>>;

/// What the DNS of Kubernetes has for a `StatefulSet`.
struct Records {
    /// The Service of the Kubernetes API, which exists unless the cluster domain is wrong.
    api: Lookup,
    /// The replicas that have an address.
    all: Lookup,
    /// The ready pods of the release, which include the pod of this process.
    ready: Lookup,
}

/// The group is absent only if it is absent at all addresses.
pub(super) async fn find(statefulset: &str, addresses: &[Address]) -> Presence {
    let mut found =
        Presence::Unknown("without --address, other replicas may be running".to_owned());
    for address in addresses {
        found = find_at(statefulset, address).await;
        if !matches!(found, Presence::Absent(_)) {
            break;
        }
    }
    found
}

async fn find_at(statefulset: &str, address: &Address) -> Presence {
    let Address::Tcp { host, port, .. } = address else {
        return Presence::Unknown(format!("{address} is not a TCP address"));
    };
    let connected = timeout(TIMEOUT, dial::tcp(host, *port)).await;
    let connected = connected.unwrap_or_else(|elapsed| Err(elapsed.into())).map(drop);
    if let Some((namespace, domain)) = service_domain(host) {
        // The final dot turns off the search list, whose other domains may fail.
        let (api, all, ready) = tokio::join!(
            look_up(format!("kubernetes.default.svc.{domain}.")),
            look_up(format!("{statefulset}-peers.{namespace}.svc.{domain}.")),
            look_up(format!("{statefulset}-ready.{namespace}.svc.{domain}.")),
        );
        return Records { api, all, ready }.presence(connected.is_ok(), is_own);
    }
    match connected {
        Ok(()) => Presence::Present(format!("{address} accepts connections")),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            Presence::Absent(format!("nothing listens at {address}"))
        }
        Err(error) => Presence::Unknown(format!("{address} may be blocked: {error}")),
    }
}

impl Records {
    fn presence(self, accepts_connections: bool, is_own: impl Fn(IpAddr) -> bool) -> Presence {
        let unknown = |text: &str| Presence::Unknown(text.to_owned());
        match (self.api, self.all, self.ready) {
            (.., Ok(Some(ready))) if ready.iter().all(|address| is_own(*address)) => {
                Presence::Absent("Kubernetes lists no ready replica".to_owned())
            }
            (.., Ok(Some(_))) => Presence::Present("Kubernetes lists ready pods".to_owned()),
            (Err(error), ..) | (_, Err(error), _) | (.., Err(error)) => {
                unknown(&format!("the DNS of the cluster does not work: {error}"))
            }
            (Ok(None), ..) => {
                unknown("the DNS has no Services in this domain: check clusterDomain")
            }
            (_, Ok(None), _) if !accepts_connections => {
                Presence::Absent("Kubernetes lists no pod of the group".to_owned())
            }
            _ => unknown("the DNS has no records of the Service that lists the ready pods"),
        }
    }
}

/// The namespace and the cluster domain of `SERVICE.NAMESPACE.svc.DOMAIN`.
fn service_domain(host: &str) -> Option<(&str, &str)> {
    let (namespace, rest) = host.split_once('.')?.1.split_once('.')?;
    Some((namespace, rest.strip_prefix("svc.")?.trim_end_matches('.')))
}

async fn look_up(name: String) -> Lookup {
    match timeout(TIMEOUT, tokio::net::lookup_host((name, 0))).await? {
        Ok(found) => Ok(Some(found.map(|it| it.ip()).collect())),
        Err(error) if is_unknown_name(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

fn is_own(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter for each lookup: `o` is the own address, `r` also a replica, `-` no name, `!` fails.
    fn presence(records: [char; 3], accepts_connections: bool) -> Presence {
        let (own, replica) = (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]));
        let [api, all, ready] = records.map(|letter| match letter {
            'o' => Ok(Some(vec![own])),
            'r' => Ok(Some(vec![own, replica])),
            '-' => Ok(None),
            _ => Err(io::ErrorKind::TimedOut.into()),
        });
        Records { api, all, ready }.presence(accepts_connections, |address| address == own)
    }

    #[test]
    fn only_an_answer_of_the_dns_shows_that_no_replica_serves() {
        let is_absent =
            |records, accepts| matches!(presence(records, accepts), Presence::Absent(_));
        assert!(is_absent(['r', '-', '-'], false), "before the installation");
        assert!(is_absent(['r', 'r', 'o'], false), "no pod is ready");
        assert!(is_absent(['r', 'r', 'o'], true), "the same behind a mesh");
        assert!(!is_absent(['r', 'r', 'r'], false), "a policy rejects this pod");
        assert!(!is_absent(['r', 'r', '-'], false), "a chart without the list of ready pods");
        assert!(!is_absent(['r', '-', '-'], true), "a server without the chart's Services");
        assert!(!is_absent(['-', '-', '-'], false), "another cluster domain");
        for failure in [['!', '-', '-'], ['r', '!', '-'], ['r', '-', '!']] {
            assert!(!is_absent(failure, false), "{failure:?}");
        }
    }

    #[tokio::test]
    async fn outside_of_kubernetes_every_address_must_refuse_connections() {
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let addresses: [Address; 2] = [closed.local_addr(), silent.local_addr()]
            .map(|address| address.unwrap().to_string().parse().unwrap());
        assert!(matches!(find("a", &addresses[..1]).await, Presence::Absent(_)));
        assert!(matches!(find("a", &addresses).await, Presence::Present(_)));
        assert!(matches!(find("a", &[]).await, Presence::Unknown(_)));
    }

    #[test]
    fn only_the_full_name_of_a_service_has_a_cluster_domain() {
        assert_eq!(service_domain("a.b.svc.cluster.local."), Some(("b", "cluster.local")));
        for other in ["a.b.svc", "a.b", "127.0.0.1", "a.b.c.svc.example"] {
            assert_eq!(service_domain(other), None, "{other}");
        }
    }
}
