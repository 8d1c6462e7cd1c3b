//! The client address of a request: from its connection, or from `x-forwarded-for` of a trusted
//! proxy.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::str::FromStr;
use std::sync::LazyLock;
use std::time::Instant;

use ipnet::Ipv6Net;
use parking_lot::Mutex;
use tonic::codegen::http::{Extensions, HeaderMap, HeaderValue};
use tonic::transport::server::TcpConnectInfo;

use crate::net::connection_limits::LogThrottle;

const FORWARDED: &str = "x-forwarded-for";

/// An IP network such as `10.0.0.0/8`, or a single address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network(Ipv6Net);

impl FromStr for Network {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Network, &'static str> {
        const INVALID_NETWORK: &str =
            "is not a network such as 10.0.0.0/8, 2001:db8::/32 or 192.0.2.1";
        let (address, prefix) = match text.split_once('/') {
            Some((address, prefix)) => {
                (address, Some(prefix.parse::<u8>().map_err(|_| INVALID_NETWORK)?))
            }
            None => (text, None),
        };
        let address: IpAddr = address.parse().map_err(|_| INVALID_NETWORK)?;
        let before = if address.is_ipv4() { 96 } else { 0 };
        let bits = prefix.map_or(128, |prefix| prefix.saturating_add(before));
        Ipv6Net::new(ipv6_bits(address).into(), bits).map(Network).map_err(|_| INVALID_NETWORK)
    }
}

impl Network {
    fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&Ipv6Addr::from(ipv6_bits(address)))
    }
}

/// An address as IPv6 bits, with IPv4 addresses mapped.
fn ipv6_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(four) => four.to_ipv6_mapped().to_bits(),
        IpAddr::V6(six) => six.to_bits(),
    }
}

/// Trusted proxies and addresses that are exempt from limits.
#[derive(Clone, Debug, Default)]
pub struct AddressRules {
    /// Proxies whose `x-forwarded-for` is trusted.
    pub proxies: Vec<Network>,
    /// Addresses that are exempt from limits.
    pub unlimited: Vec<Network>,
    /// Whether loopback addresses are limited.
    pub limit_loopback: bool,
}

impl AddressRules {
    /// The client address of a request, if it came over a network.
    pub fn client_address(&self, extensions: &Extensions, headers: &HeaderMap) -> Option<IpAddr> {
        let info = extensions.get::<TcpConnectInfo>();
        let peer = info?.remote_addr()?.ip().to_canonical();
        let forwarded = forwarded_for(headers.get_all(FORWARDED).iter().map(HeaderValue::as_bytes));
        Some(self.forwarded_address(peer, &forwarded))
    }

    /// The last address in `x-forwarded-for` that is not a trusted proxy. Clients can forge the
    /// addresses before it.
    pub fn forwarded_address(&self, peer: IpAddr, forwarded: &[&str]) -> IpAddr {
        if !forwarded.is_empty() && !self.is_proxy(peer) {
            warn_of_untrusted(peer);
        }
        let mut nearest = peer;
        for text in forwarded.iter().flat_map(|value| value.split(',')).rev() {
            if !self.is_proxy(nearest) {
                break;
            }
            let Some(address) = parse_address(text.trim()) else { break };
            nearest = address.to_canonical();
        }
        nearest
    }

    pub fn is_proxy(&self, address: IpAddr) -> bool {
        self.proxies.iter().any(|network| network.contains(address))
    }

    /// The key by which the connections of an address are limited. `None` for trusted proxies,
    /// which forward many clients, and for exempt addresses.
    pub fn connection_group(&self, peer: IpAddr) -> Option<u128> {
        (!self.is_proxy(peer) && !self.is_unlimited(peer)).then(|| address_key(peer))
    }

    pub(crate) fn is_unlimited(&self, address: IpAddr) -> bool {
        (address.is_loopback() && !self.limit_loopback) || self.is_listed_as_unlimited(address)
    }

    pub(crate) fn is_listed_as_unlimited(&self, address: IpAddr) -> bool {
        self.unlimited.iter().any(|network| network.contains(address))
    }
}

/// The entries of `x-forwarded-for` headers. A proxy appends to the line of its client, so bytes that
/// are not text must not hide the entries after them.
pub fn forwarded_for<'a>(lines: impl Iterator<Item = &'a [u8]>) -> Vec<&'a str> {
    let entries = lines.flat_map(|line| line.split(|byte| *byte == b','));
    entries.map(|entry| str::from_utf8(entry).unwrap_or_default()).collect()
}

fn warn_of_untrusted(sender: IpAddr) {
    static THROTTLE: LazyLock<Mutex<LogThrottle>> = LazyLock::new(Mutex::default);
    let is_due = THROTTLE.lock().is_due(Instant::now());
    if is_due {
        tracing::warn!(
            %sender,
            "ignoring x-forwarded-for of a sender that is not a trusted proxy, so its clients \
             share one rate limit: if it is your proxy, add it to --trusted-proxy"
        );
    }
}

/// Parses an address with or without a port; IPv6 with or without brackets.
fn parse_address(text: &str) -> Option<IpAddr> {
    let bare = text.trim_start_matches('[').split(']').next()?;
    let socket = || text.parse::<SocketAddr>().map(|it| it.ip());
    bare.parse().or_else(|_| socket()).ok()
}

/// An IPv4 address, or the /64 network of an IPv6 address, as text.
pub fn display_network(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(four) => four.to_string(),
        IpAddr::V6(six) => format!("{}/64", Ipv6Addr::from_bits(six.to_bits() >> 64 << 64)),
    }
}

/// The client in an audit record: `host:port` of the connection, or the address `from` of a trusted
/// proxy with port 0.
pub fn peer_name(connection: SocketAddr, from: IpAddr) -> String {
    if connection.ip().to_canonical() == from {
        connection.to_string()
    } else {
        SocketAddr::new(from, 0).to_string()
    }
}

/// The key by which an address is limited. For IPv6 it is the /64 network, because one customer can
/// use all of its addresses.
pub(crate) fn address_key(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(_) => ipv6_bits(address),
        IpAddr::V6(six) => Ipv6Addr::from_bits(six.to_bits() >> 64 << 64).to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn networks_contain_their_addresses() {
        let holds = |network: &str, address: &str| {
            network.parse::<Network>().unwrap().contains(ip(address))
        };
        assert!(holds("10.0.0.0/8", "10.255.0.1"));
        assert!(!holds("10.0.0.0/8", "11.0.0.1"));
        assert!(holds("10.1.2.3/8", "10.9.9.9"), "bits after the prefix are ignored");
        assert!(holds("192.0.2.1", "192.0.2.1") && !holds("192.0.2.1", "192.0.2.2"));
        assert!(holds("2001:db8::/32", "2001:db8:1::1"));
        assert!(holds("0.0.0.0/0", "9.9.9.9") && !holds("0.0.0.0/0", "2001:db8::1"));
        assert!(holds("::/0", "2001:db8::1"));
        for bad in ["", "10.0.0.0/33", "::/129", "10.0.0.0/", "ten", "10.0.0.0/-1"] {
            assert!(bad.parse::<Network>().is_err(), "{bad}");
        }
    }

    #[test]
    fn ipv6_addresses_are_limited_per_network() {
        assert_eq!(address_key(ip("2001:db8:1:2::1")), address_key(ip("2001:db8:1:2:ffff::9")));
        assert_ne!(address_key(ip("2001:db8:1:2::1")), address_key(ip("2001:db8:1:3::1")));
        assert_ne!(address_key(ip("192.0.2.1")), address_key(ip("192.0.2.2")));
        assert_eq!(display_network(ip("2001:db8:1:2:ffff::9")), "2001:db8:1:2::/64");
        assert_eq!(display_network(ip("::ffff:192.0.2.1")), "192.0.2.1");
    }

    #[test]
    fn the_peer_name_behind_a_proxy_has_port_zero() {
        let connection = "10.0.0.1:4711".parse().unwrap();
        assert_eq!(peer_name(connection, ip("10.0.0.1")), "10.0.0.1:4711");
        assert_eq!(peer_name(connection, ip("192.0.2.7")), "192.0.2.7:0");
    }

    #[test]
    fn only_trusted_proxies_can_set_the_client_address() {
        let origins = AddressRules {
            proxies: vec!["10.0.0.0/8".parse().unwrap()],
            ..AddressRules::default()
        };
        let behind = |peer: &str, forwarded: &[&str]| {
            origins.forwarded_address(ip(peer), forwarded).to_string()
        };
        assert_eq!(behind("192.0.2.1", &["198.51.100.7"]), "192.0.2.1", "not a trusted proxy");
        assert_eq!(behind("10.0.0.1", &["198.51.100.7"]), "198.51.100.7");
        assert_eq!(behind("10.0.0.1", &["1.1.1.1, 198.51.100.7, 10.0.0.2"]), "198.51.100.7");
        assert_eq!(behind("10.0.0.1", &["1.1.1.1", "198.51.100.7:4711"]), "198.51.100.7");
        assert_eq!(behind("10.0.0.1", &["[2001:db8::1]:5"]), "2001:db8::1");
        assert_eq!(behind("10.0.0.1", &["unknown"]), "10.0.0.1");
        assert_eq!(behind("10.0.0.1", &[]), "10.0.0.1");
        let not_text = forwarded_for([&b"\xff, 198.51.100.7"[..]].into_iter());
        assert_eq!(behind("10.0.0.1", &not_text), "198.51.100.7");
    }

    #[test]
    fn loopback_is_exempt_by_default() {
        assert!(AddressRules::default().is_unlimited(ip("127.0.0.1")));
        assert!(AddressRules::default().is_unlimited(ip("::1")));
        let strict = AddressRules { limit_loopback: true, ..AddressRules::default() };
        assert!(!strict.is_unlimited(ip("127.0.0.1")));
        assert!(!AddressRules::default().is_unlimited(ip("192.0.2.1")));
    }
}
