//! Server addresses in the format of Pachyderm's clients and servers: `[scheme://]host[:port]`.
//!
//! `grpc` (default) and `http` are plaintext, `grpcs` and `https` are TLS, `unix` is a socket file.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// The default port, also for TLS.
pub const DEFAULT_PORT: u16 = 30650;

/// The address of a gRPC server. Displays in the canonical form of config files:
/// `grpc://HOST:PORT`, `grpcs://HOST:PORT`, or a `unix:` address unchanged.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Address {
    /// A host name or IP literal (IPv6 without brackets).
    Tcp {
        /// Looked up in DNS, and compared with the server's certificate.
        host: String,
        port: u16,
        secured: bool,
    },
    /// A Unix socket; always plaintext.
    Unix {
        /// The whole address, including `unix://`.
        text: String,
    },
}

/// Why an address is invalid. The texts are Pachyderm's own.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("no pachd address specified")]
    Empty,
    #[error("unrecognized scheme in pachd address: {0}")]
    Scheme(String),
    #[error("pachd address should not include login credentials")]
    Credentials,
    #[error("pachd address should not include a query string")]
    Query,
    #[error("pachd address should not include a fragment")]
    Fragment,
    /// Anything after the port, even a lone `/`.
    #[error("pachd address should not include a path")]
    Path,
    #[error("could not parse pachd address: {0}")]
    Malformed(String),
}

impl AddressError {
    /// The error without any part of the input, which could contain a text that clients match.
    pub fn reason(&self) -> String {
        match self {
            AddressError::Scheme(_) => "unrecognized scheme in pachd address".to_owned(),
            AddressError::Malformed(_) => "invalid host or port".to_owned(),
            AddressError::Empty
            | AddressError::Credentials
            | AddressError::Query
            | AddressError::Fragment
            | AddressError::Path => self.to_string(),
        }
    }
}

impl Address {
    /// The host and the port of an HTTP URL, for a server that has gRPC on the same port.
    pub fn of_url(url: &str) -> Option<Address> {
        let uri: tonic::transport::Uri = url.parse().ok()?;
        let secured = match uri.scheme_str()? {
            "https" => true,
            "http" => false,
            _ => return None,
        };

        let authority = uri.authority()?;
        let default_port = if secured { 443 } else { 80 };
        let scheme = if secured { "grpcs" } else { "grpc" };
        if authority.as_str() == authority.host() {
            return format!("{scheme}://{authority}:{default_port}").parse().ok();
        }
        format!("{scheme}://{authority}").parse().ok()
    }

    pub fn is_secured(&self) -> bool {
        matches!(self, Address::Tcp { secured: true, .. })
    }

    /// Whether it names this machine, wherever it is used.
    pub fn is_local(&self) -> bool {
        let Address::Tcp { host, .. } = self else { return true };
        let is_local_ip = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified();
        host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(is_local_ip)
    }

    /// The URI for an HTTP/2 client: `http://…`, `https://…` or `unix:…`.
    pub fn uri(&self) -> String {
        match self {
            Address::Tcp { host, port, secured } => {
                let scheme = if *secured { "https" } else { "http" };
                format!("{scheme}://{}:{port}", HostDisplay(host))
            }
            Address::Unix { text } => text.clone(),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Tcp { host, port, secured } => {
                let scheme = if *secured { "grpcs" } else { "grpc" };
                write!(f, "{scheme}://{}:{port}", HostDisplay(host))
            }
            Address::Unix { text } => f.write_str(text),
        }
    }
}

struct HostDisplay<'a>(&'a str);

impl fmt::Display for HostDisplay<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.contains(':') { write!(f, "[{}]", self.0) } else { f.write_str(self.0) }
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        if text.is_empty() {
            return Err(AddressError::Empty);
        }
        let (scheme, rest) = text.split_once("://").unwrap_or(("grpc", text));
        let secured = match scheme.to_ascii_lowercase().as_str() {
            "grpc" | "http" => false,
            "grpcs" | "https" => true,
            "unix" => return Ok(Address::Unix { text: text.to_owned() }),
            _ => return Err(AddressError::Scheme(scheme.to_owned())),
        };

        let (rest, has_fragment) = cut_at(rest, '#');
        let (rest, has_query) = cut_at(rest, '?');
        let (authority, has_path) = cut_at(rest, '/');
        if authority.contains('@') {
            return Err(AddressError::Credentials);
        }
        if has_query {
            return Err(AddressError::Query);
        }
        if has_fragment {
            return Err(AddressError::Fragment);
        }
        if has_path {
            return Err(AddressError::Path);
        }

        let (host, port) = parse_authority(authority)?;
        Ok(Address::Tcp { host: host.to_owned(), port, secured })
    }
}

/// The text before the first `separator`, and whether there is one.
fn cut_at(text: &str, separator: char) -> (&str, bool) {
    match text.split_once(separator) {
        Some((before, _)) => (before, true),
        None => (text, false),
    }
}

fn parse_authority(authority: &str) -> Result<(&str, u16), AddressError> {
    let (host, port) = match authority.strip_prefix('[') {
        Some(rest) => {
            let (host, port) = rest
                .split_once(']')
                .ok_or_else(|| AddressError::Malformed("missing ']' in host".to_owned()))?;
            if host.parse::<std::net::Ipv6Addr>().is_err() {
                return Err(AddressError::Malformed(format!("invalid host {host:?}")));
            }
            (host, port.strip_prefix(':').or_else(|| port.is_empty().then_some("")))
        }
        None => match authority.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (authority, Some("")),
        },
    };

    let allowed = |c: char| c.is_alphanumeric() || "-._~%:".contains(c);
    if host.is_empty() || !host.chars().all(allowed) {
        return Err(AddressError::Malformed(format!("invalid host {host:?}")));
    }
    let port = port.ok_or_else(|| {
        AddressError::Malformed(format!("only a port may follow the host in {authority:?}"))
    })?;
    Ok((host, parse_port(port)?))
}

fn parse_port(port: &str) -> Result<u16, AddressError> {
    if port.is_empty() {
        return Ok(DEFAULT_PORT);
    }
    // `parse` alone would accept a leading `+`.
    if port.chars().all(|c| c.is_ascii_digit())
        && let Ok(number) = port.parse()
    {
        return Ok(number);
    }
    Err(AddressError::Malformed(format!("invalid port {port:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_displayed_in_canonical_form() {
        let table = [
            ("host", "grpc://host:30650"),
            ("host:31650", "grpc://host:31650"),
            ("host:", "grpc://host:30650"),
            ("grpc://host", "grpc://host:30650"),
            ("http://host:80", "grpc://host:80"),
            ("grpcs://host", "grpcs://host:30650"),
            ("https://host:443", "grpcs://host:443"),
            ("GRPC://host", "grpc://host:30650"),
            ("127.0.0.1:1", "grpc://127.0.0.1:1"),
            ("[::1]", "grpc://[::1]:30650"),
            ("grpcs://[::1]:80", "grpcs://[::1]:80"),
            ("unix:///run/pachd.sock", "unix:///run/pachd.sock"),
        ];
        for (text, canonical) in table {
            let address: Address = text.parse().expect(text);
            assert_eq!(address.to_string(), canonical, "{text}");
            assert_eq!(canonical.parse::<Address>().as_ref(), Ok(&address), "{text}");
        }
    }

    #[test]
    fn invalid_addresses_are_rejected_with_the_reason() {
        let table = [
            ("", "no pachd address specified"),
            ("ftp://host", "unrecognized scheme in pachd address: ftp"),
            ("host/", "pachd address should not include a path"),
            ("grpc://host:1/x", "pachd address should not include a path"),
            ("grpc://me@host", "pachd address should not include login credentials"),
            ("host?a=b", "pachd address should not include a query string"),
            ("host#a", "pachd address should not include a fragment"),
            ("host:port", "could not parse pachd address: invalid port \"port\""),
            ("host:65536", "could not parse pachd address: invalid port \"65536\""),
            ("::1", "could not parse pachd address: invalid host \"\""),
            ("grpc://:80", "could not parse pachd address: invalid host \"\""),
            ("a b", "could not parse pachd address: invalid host \"a b\""),
            ("[::1", "could not parse pachd address: missing ']' in host"),
        ];
        for (text, reason) in table {
            assert_eq!(text.parse::<Address>().unwrap_err().to_string(), reason, "{text}");
        }
    }

    #[test]
    fn the_uri_scheme_depends_on_tls() {
        let uri = |text: &str| text.parse::<Address>().expect(text).uri();
        assert_eq!(uri("host"), "http://host:30650");
        assert_eq!(uri("grpcs://[::1]:1"), "https://[::1]:1");
        assert_eq!(uri("unix:///a/b"), "unix:///a/b");
    }
}
