//! DNS lookups and connections to hosts that administrators configure. Link-local addresses and the
//! IPv6 metadata addresses of EC2 and Compute Engine are blocked, to protect the machine's cloud
//! credentials from server-side request forgery (SSRF).

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use muster_system::tcp::{self, CachingResolver};
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::net::TcpStream;

/// After this time the addresses of the previous successful lookup are used.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// For each address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) const BLOCKED: &str =
    "the host has only link-local or cloud metadata addresses, which are blocked";

/// Metadata services of EC2 and Google Compute Engine.
const CLOUD_METADATA_ADDRESSES: [Ipv6Addr; 2] = [
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254),
    Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254),
];

/// Whether outbound connections to this address are allowed.
pub(crate) fn is_allowed_address(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => !address.is_link_local(),
        IpAddr::V6(address) => {
            !address.is_unicast_link_local() && !CLOUD_METADATA_ADDRESSES.contains(&address)
        }
    }
}

/// Resolves hosts to their allowed addresses. Cheap to clone.
#[derive(Clone, Debug)]
pub struct OutboundResolver(CachingResolver);

impl Default for OutboundResolver {
    fn default() -> OutboundResolver {
        OutboundResolver(CachingResolver::with_patience(LOOKUP_TIMEOUT))
    }
}

impl OutboundResolver {
    /// Fails if the lookup fails and there is no earlier result, or if no address is allowed.
    pub async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        let mut found = match host.parse() {
            Ok(address) => vec![address],
            Err(_) => {
                self.0.addresses(&format!("{host}:0")).await?.iter().map(SocketAddr::ip).collect()
            }
        };
        found.retain(|address| is_allowed_address(*address));
        if found.is_empty() {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, BLOCKED));
        }
        Ok(found)
    }
}

/// Connects to the address that responds first. Each address has its own timeout, and the next
/// attempt starts before the previous one has timed out (RFC 8305).
pub async fn connect(addresses: &[IpAddr], port: u16) -> io::Result<TcpStream> {
    let addresses: Vec<SocketAddr> =
        addresses.iter().map(|address| SocketAddr::new(*address, port)).collect();
    let stream = tcp::connect(&addresses, tcp::NEXT_ADDRESS_AFTER, CONNECT_TIMEOUT).await?;
    // Nagle's algorithm would delay small requests.
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// The reason if `error` is an invalid server certificate, which a retry does not fix.
pub fn certificate_error(error: &(dyn Error + 'static)) -> Option<String> {
    let mut next = Some(error);
    while let Some(error) = next {
        // `io::Error::source` skips the error that it wraps.
        let held = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        if let Some(held) = held
            && let Some(reason) = certificate_error(held)
        {
            return Some(reason);
        }
        if let Some(rustls::Error::InvalidCertificate(reason)) = error.downcast_ref() {
            return Some(reason.to_string());
        }
        next = error.source();
    }
    None
}

/// DNS resolver of the HTTP client. It is called for host names only, not for IP addresses.
#[derive(Clone, Debug, Default)]
pub(crate) struct HttpResolver {
    names: OutboundResolver,
    /// Ports of the hosts of requests. Not set for proxies.
    ports: Arc<Mutex<BTreeMap<String, u16>>>,
}

impl HttpResolver {
    /// Sets the port at which `host` is tested for reachability.
    pub(crate) fn set_port(&self, host: &str, port: u16) {
        let mut ports = self.ports.lock();
        ports.insert(host.to_ascii_lowercase(), port);
    }

    /// The addresses of a host, the first reachable one first: the HTTP client tries them one after
    /// the other, and would wait for the timeout of an unreachable one.
    async fn resolve_reachable_first(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        let mut found = self.names.resolve(host).await?;
        let port = {
            let ports = self.ports.lock();
            ports.get(&host.to_ascii_lowercase()).copied()
        };
        if found.len() > 1
            && let Some(port) = port
            && let Ok(tcp) = connect(&found, port).await
        {
            let peer_ip = tcp.peer_addr()?.ip();
            found.sort_by_key(|address| *address != peer_ip);
        }
        Ok(found)
    }
}

impl Resolve for HttpResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let resolver = self.clone();
        Box::pin(async move {
            let found = resolver.resolve_reachable_first(name.as_str()).await?;
            let found = found.into_iter().map(|address| SocketAddr::new(address, 0));
            Ok::<Addrs, _>(Box::new(found))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn link_local_and_metadata_addresses_are_blocked() {
        for host in ["169.254.169.254", "::ffff:169.254.169.254", "fe80::1", "fd00:ec2::254"] {
            let error = OutboundResolver::default().resolve(host).await.unwrap_err();
            assert!(error.to_string().contains("link-local"), "{host}: {error}");
        }
        for host in ["127.0.0.1", "10.0.0.1", "::1"] {
            assert_eq!(OutboundResolver::default().resolve(host).await.unwrap().len(), 1, "{host}");
        }
    }

    /// A local address that drops new connections, because its accept queue is full.
    async fn unreachable_address(port: u16) -> (IpAddr, Vec<TcpStream>, TcpListener) {
        let address: IpAddr = "127.0.0.2".parse().unwrap();
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind((address, port).into()).unwrap();
        let listener = socket.listen(1).unwrap();
        let mut held = Vec::new();
        let opened = || TcpStream::connect((address, port));
        while let Ok(Ok(stream)) = tokio::time::timeout(Duration::from_millis(200), opened()).await
        {
            held.push(stream);
        }
        (address, held, listener)
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn unreachable_address_does_not_delay_the_next() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let good = listener.local_addr().unwrap();
        let (silent, _held, _listener) = unreachable_address(good.port()).await;
        let begun = Instant::now();
        let tcp = connect(&[silent, good.ip()], good.port()).await.unwrap();
        assert_eq!(tcp.peer_addr().unwrap(), good);
        assert!(tcp.nodelay().unwrap());
        assert!(begun.elapsed() < CONNECT_TIMEOUT / 2, "{:?}", begun.elapsed());
        let refused = connect(&["127.0.0.3".parse().unwrap()], good.port()).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        connect(&[], 1).await.unwrap_err();

        let resolver = HttpResolver::default();
        resolver.set_port("Directory..example", good.port());
        let both = vec![(silent, 0).into(), (good.ip(), 0).into()];
        resolver.names.0.finish_lookup("directory..example:0", Ok(both)).unwrap();
        let sorted = resolver.resolve_reachable_first("directory..example").await.unwrap();
        assert_eq!(sorted, [good.ip(), silent], "cached addresses are used when a lookup fails");
    }
}
