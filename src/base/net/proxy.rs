//! Which connections go through a proxy. The rule is that of Go, so that the variables mean the same to
//! Muster as to the pachd and pachctl beside it.

use std::net::IpAddr;
use std::sync::LazyLock;

use ipnet::IpNet;
use reqwest::Url;

static OF_PROCESS: LazyLock<ProxyRule> = LazyLock::new(ProxyRule::from_environment);

/// What is sent to the host. As in Go, gRPC counts as HTTPS even without TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Traffic {
    Http,
    Https,
}

#[derive(Debug)]
struct ProxyRule {
    http: Option<String>,
    https: Option<String>,
    exceptions: Vec<Exception>,
}

/// An entry of `no_proxy`.
#[derive(Debug)]
struct Exception {
    hosts: Hosts,
    port: Option<u16>,
}

#[derive(Debug)]
enum Hosts {
    All,
    Network(IpNet),
    /// With its subdomains.
    Domain(String),
    /// The suffix starts with a dot.
    Subdomains(String),
}

/// The URL of the proxy for this destination, if it has one.
pub(super) fn for_host(traffic: Traffic, host: &str, port: u16) -> Option<&'static str> {
    OF_PROCESS.proxy_for(traffic, host, port)
}

/// Replaces the rule that the HTTP client has by default.
pub fn for_http_client() -> reqwest::Proxy {
    reqwest::Proxy::custom(for_url)
}

fn for_url(url: &Url) -> Option<&'static str> {
    let traffic = if url.scheme() == "https" { Traffic::Https } else { Traffic::Http };
    for_host(traffic, url.host_str()?, url.port_or_known_default()?)
}

/// The host and port of the proxy for this URL, if it has one. Its password must stay out of errors.
pub fn name_for_url(url: &Url) -> Option<String> {
    let proxy = Url::parse(for_url(url)?).ok()?;
    Some(format!("{}:{}", proxy.host_str()?, proxy.port_or_known_default()?))
}

impl ProxyRule {
    #[expect(clippy::disallowed_methods, reason = "these variables apply to every command")]
    fn from_environment() -> ProxyRule {
        ProxyRule::new(|name| std::env::var(name).ok())
    }

    fn new(variable: impl Fn(&str) -> Option<String>) -> ProxyRule {
        let either_case = |name: &str| {
            let values = [name.to_uppercase(), name.to_owned()].map(|name| variable(&name));
            values.into_iter().flatten().find(|value| !value.trim().is_empty())
        };
        // Go ignores `all_proxy`, but Muster's HTTP client has always read it.
        let proxy = |name| {
            let url = either_case(name).or_else(|| either_case("all_proxy"))?.trim().to_owned();
            Some(if url.contains("://") { url } else { format!("http://{url}") })
        };

        let exceptions = either_case("no_proxy").unwrap_or_default().to_lowercase();
        ProxyRule {
            http: proxy("http_proxy"),
            https: proxy("https_proxy"),
            exceptions: exceptions.split(',').filter_map(Exception::parse).collect(),
        }
    }

    fn proxy_for(&self, traffic: Traffic, host: &str, port: u16) -> Option<&str> {
        let host = host.trim_matches(['[', ']']).trim_end_matches('.').to_lowercase();
        let ip = host.parse::<IpAddr>().ok().map(|ip| ip.to_canonical());
        let is_loopback = host == "localhost" || ip.is_some_and(|ip| ip.is_loopback());
        if is_loopback || self.exceptions.iter().any(|it| it.covers(&host, ip, port)) {
            return None;
        }

        match traffic {
            Traffic::Http => self.http.as_deref(),
            Traffic::Https => self.https.as_deref(),
        }
    }
}

impl Exception {
    fn parse(entry: &str) -> Option<Exception> {
        let entry = entry.trim();
        // An IPv6 address has colons of its own.
        let is_address = entry.parse::<IpAddr>().is_ok();
        let split = if is_address { None } else { entry.rsplit_once(':') };
        let (host, port) = match split.map(|(host, port)| (host, port.parse())) {
            Some((host, Ok(port))) => (host, Some(port)),
            Some((_, Err(_))) | None => (entry, None),
        };
        let host = host.trim_matches(['[', ']']);

        let hosts = if host.is_empty() {
            return None;
        } else if host == "*" {
            Hosts::All
        } else if let Ok(network) = host.parse() {
            Hosts::Network(network)
        } else if let Ok(ip) = host.parse::<IpAddr>() {
            Hosts::Network(ip.into())
        } else if let Some(domain) = host.strip_prefix("*.") {
            Hosts::Subdomains(format!(".{domain}"))
        } else {
            // For Go, `.example` lacks the domain itself. Muster has always included it, as curl does.
            Hosts::Domain(host.trim_start_matches('.').to_owned())
        };
        Some(Exception { hosts, port })
    }

    fn covers(&self, host: &str, ip: Option<IpAddr>, port: u16) -> bool {
        let covers_host = match &self.hosts {
            Hosts::All => true,
            Hosts::Network(network) => ip.is_some_and(|ip| network.contains(&ip)),
            Hosts::Domain(domain) => {
                host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
            }
            Hosts::Subdomains(suffix) => host.ends_with(suffix),
        };
        covers_host && self.port.is_none_or(|own| own == port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(variables: &[(&str, &str)]) -> ProxyRule {
        ProxyRule::new(|name| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn all_forms_of_no_proxy_apply() {
        for (no_proxy, direct, proxied) in [
            ("", "localhost 127.0.0.9 [::1]", "a.example a.localhost 10.0.0.1"),
            ("*", "a.example 10.0.0.1", ""),
            ("example", "example A.Example a.b.example.", "anexample example.org"),
            (".example", "example a.example", "anexample"),
            ("*.example", "a.example", "example"),
            ("a.example:443, b.example:80,", "a.example x.a.example", "b.example"),
            ("10.0.0.0/8,fd00::/8", "10.1.2.3 [fd00::1]", "11.0.0.1 10.example"),
            (
                "10.0.0.1:443,10.0.0.2:80,fd00::1,[fd00::2]:443",
                "10.0.0.1 fd00::1 fd00::2",
                "10.0.0.2",
            ),
        ] {
            let rule = rule(&[("https_proxy", "proxy:3128"), ("NO_PROXY", no_proxy)]);
            let proxy_for = |host| rule.proxy_for(Traffic::Https, host, 443);
            for host in direct.split_whitespace() {
                assert_eq!(proxy_for(host), None, "{host} with {no_proxy}");
            }
            for host in proxied.split_whitespace() {
                assert_eq!(proxy_for(host), Some("http://proxy:3128"), "{host} with {no_proxy}");
            }
        }
    }

    #[test]
    fn each_kind_of_traffic_has_its_variable_and_capitals_win() {
        let rule =
            rule(&[("HTTPS_PROXY", "http://a"), ("https_proxy", "http://b"), ("HTTP_PROXY", "")]);
        assert_eq!(rule.proxy_for(Traffic::Https, "m.example", 443), Some("http://a"));
        assert_eq!(rule.proxy_for(Traffic::Http, "m.example", 80), None);
    }
}
