//! The addresses of an installation: its URL, its hosts and its proxies.

use std::net::IpAddr;
use std::str::FromStr;

use muster_base::net::address::Address;

use super::settings;
use crate::output::Failure;
use crate::tls::{parse_host, replica_name};

/// The shared port of replicas behind a proxy, which may run on the same host.
const PORT_BEHIND_PROXY: u16 = 31660;

pub(super) struct Site {
    pub(super) url: PublicUrl,
    pub(super) hosts: Vec<Host>,
    pub(super) proxies: Vec<String>,
}

impl Site {
    /// `text` has the settings that all hosts share.
    pub(super) fn from_settings(text: &str) -> Result<Site, Failure> {
        let table = settings::parse(text)?;
        let invalid = |name: &str, reason| {
            Failure::new(format!("{name} in muster.toml is invalid")).cause(reason)
        };
        let url = settings::text(&table, "console-url").parse();
        let members = settings::list(&table, "initial-cluster");
        let hosts: Result<Vec<Host>, String> =
            members.iter().map(|member| Host::of_member(member)).collect();
        Ok(Site {
            url: url.map_err(|reason| invalid("console-url", reason))?,
            hosts: hosts.map_err(|reason| invalid("initial-cluster", reason))?,
            proxies: settings::list(&table, "trusted-proxy"),
        })
    }

    pub(super) fn shared_port(&self) -> u16 {
        if self.proxies.is_empty() { self.url.port } else { PORT_BEHIND_PROXY }
    }
}

/// The one address of users and clusters.
#[derive(Clone, Debug)]
pub(super) struct PublicUrl {
    /// As browsers write it: in lower case, and without the default port or a final slash.
    pub(super) origin: String,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) api: Address,
}

impl FromStr for PublicUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<PublicUrl, String> {
        let invalid = || "must be like https://muster.example, without a path".to_owned();
        let text = text.trim().trim_end_matches('/').to_lowercase();
        text.parse::<Address>().map_err(|_| invalid())?;
        let api = Address::of_url(&text).ok_or_else(invalid)?;
        let Address::Tcp { host, port, secured } = api.clone() else { return Err(invalid()) };
        if !secured && !api.is_local() {
            return Err("must start with https://, unless the host is this machine".to_owned());
        }

        let default_port = if secured { ":443" } else { ":80" };
        let origin = text.strip_suffix(default_port).unwrap_or(&text).to_owned();
        Ok(PublicUrl { origin, host: single_host(&host)?, port, api })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Host {
    /// The name of its replica.
    pub(super) name: String,
    /// A host name or an IP address.
    pub(super) address: String,
}

impl FromStr for Host {
    type Err = String;

    /// `NAME=HOST`, or a host name whose first label names the replica.
    fn from_str(text: &str) -> Result<Host, String> {
        let text = text.trim().to_lowercase();
        if text.parse::<IpAddr>().is_ok() {
            return Err(format!("an IP address needs a name, as in a={text}"));
        }
        let first_label = text.split('.').next().unwrap_or_default();
        let (name, address) = text.split_once('=').unwrap_or((first_label, &text));
        Ok(Host { address: single_host(address)?, name: replica_name(name)? })
    }
}

impl Host {
    /// From an entry of `initial-cluster`.
    fn of_member(member: &str) -> Result<Host, String> {
        let invalid = || format!("{member:?} must be NAME=HOST:PORT");
        let (host, _) = member.rsplit_once(':').ok_or_else(invalid)?;
        host.replace(['[', ']'], "").parse()
    }

    pub(super) fn is_local(&self) -> bool {
        self.address == "localhost" || self.address.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    /// Only the addresses of this machine can be bound.
    pub(super) fn is_this_machine(&self) -> bool {
        std::net::UdpSocket::bind(self.with_port(0)).is_ok()
    }

    pub(super) fn with_port(&self, port: u16) -> String {
        let address = &self.address;
        if address.contains(':') {
            format!("[{address}]:{port}")
        } else {
            format!("{address}:{port}")
        }
    }

    /// Replicas on this machine listen only on their own loopback address.
    pub(super) fn listen_address(&self, port: u16) -> String {
        if self.address == "localhost" {
            format!("127.0.0.1:{port}")
        } else if self.is_local() {
            self.with_port(port)
        } else if self.address.contains(':') {
            format!("[::]:{port}")
        } else {
            format!("0.0.0.0:{port}")
        }
    }
}

fn single_host(text: &str) -> Result<String, String> {
    if text.starts_with('*') {
        return Err(format!("{text:?} is not the name of one host"));
    }
    parse_host(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_people_write_them() {
        let url: PublicUrl = "HTTPS://Muster.Example:443/".parse().unwrap();
        assert_eq!(url.origin, "https://muster.example");
        assert_eq!(url.api.to_string(), "grpcs://muster.example:443");
        for invalid in
            ["muster.example", "http://muster.example", "https://a.example/muster", "https://a;b"]
        {
            invalid.parse::<PublicUrl>().unwrap_err();
        }

        assert_eq!("a.example".parse(), Host::of_member("a=a.example:31659"));
        assert_eq!(
            Host::of_member("a=[2001:db8::1]:31659").unwrap().with_port(1),
            "[2001:db8::1]:1"
        );
        for invalid in ["192.0.2.1", "a=", "a=a.example:22", "../a=b", "a=*.example"] {
            invalid.parse::<Host>().unwrap_err();
        }
    }
}
