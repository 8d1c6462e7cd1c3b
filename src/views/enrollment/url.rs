//! The address of a cluster for its users, and the redirect URIs that follow from it.

use std::fmt;
use std::str::FromStr;

use muster_base::net::address::Address;

/// The path to which a login returns in Pachyderm's Console.
const CONSOLE_CALLBACK: &str = "/oauth/callback/?inline=true";

/// Where `pachctl port-forward` serves Console. Pachyderm's chart expects that without its proxy.
const FORWARDED_CONSOLE: &str = "http://localhost:4000";

/// Where users reach a cluster.
#[derive(Clone, Debug)]
pub struct ClusterUrl {
    pub address: Address,
    /// The URL of Pachyderm's proxy; none if users reach pachd itself.
    pub(super) proxy: Option<String>,
}

impl fmt::Display for ClusterUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.proxy {
            Some(url) => f.write_str(url),
            None => self.address.fmt(f),
        }
    }
}

impl ClusterUrl {
    /// None if pachd serves its login on the default port.
    pub fn redirect(&self) -> Option<String> {
        self.proxy.as_ref().map(|proxy| format!("{proxy}/authorization-code/callback"))
    }

    pub fn console_redirect(&self) -> String {
        format!("{}{CONSOLE_CALLBACK}", self.proxy.as_deref().unwrap_or(FORWARDED_CONSOLE))
    }
}

impl FromStr for ClusterUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<ClusterUrl, Self::Err> {
        let invalid =
            "must be https://HOST for Pachyderm's proxy, or grpc[s]://HOST:PORT for pachd";
        let text = text.trim().trim_end_matches('/');
        let address: Address = text.parse().map_err(|_| invalid)?;
        if text.starts_with("grpc://") || text.starts_with("grpcs://") {
            return Ok(ClusterUrl { address, proxy: None });
        }

        Ok(ClusterUrl {
            address: Address::of_url(text).ok_or(invalid)?,
            proxy: Some(text.to_owned()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_gives_the_address_and_the_redirect() {
        let proxy: ClusterUrl = "https://a.example/".parse().unwrap();
        assert_eq!(proxy.address.to_string(), "grpcs://a.example:443");
        assert_eq!(proxy.redirect().unwrap(), "https://a.example/authorization-code/callback");
        assert_eq!(proxy.console_redirect(), "https://a.example/oauth/callback/?inline=true");
        assert_eq!("grpc://a.example:30650".parse::<ClusterUrl>().unwrap().redirect(), None);
        for invalid in ["a.example", "CLUSTER_URL", "https://a.example/console", "https://a:b"] {
            invalid.parse::<ClusterUrl>().unwrap_err();
        }
    }
}
