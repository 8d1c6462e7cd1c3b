//! The address at which users reach a cluster. Whoever registers a cluster chooses that text, so
//! the link and the command contain only its parsed host and port.

use muster_base::net::address::Address;

use crate::shell::quote;

/// A gRPC address with such a port is that of Pachyderm's proxy. pachd itself serves no pages.
const WEB_PORTS: [u16; 4] = [80, 443, 8080, 8443];

/// The placeholder in the command for the repair. Pasting it unchanged repairs nothing.
const EXAMPLE: &str = "grpcs://HOST:443";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserAddress {
    address: Address,
    serves_pages: bool,
}

impl UserAddress {
    /// Without a port, a URL has that of the web. pachctl would take 30650 instead.
    pub fn parse(text: &str) -> Option<UserAddress> {
        let text = text.trim().trim_end_matches('/');
        if text == EXAMPLE {
            return None;
        }
        if let Some(address) = Address::of_url(text) {
            return Some(UserAddress { address, serves_pages: true });
        }
        let address: Address = text.parse().ok()?;
        let Address::Tcp { port, .. } = address else { return None };
        Some(UserAddress { address, serves_pages: WEB_PORTS.contains(&port) })
    }

    /// `None` if the address is invalid, or leads to the own machine of a user who is not at Muster's.
    pub fn offered(text: &str, is_user_local: bool) -> Option<UserAddress> {
        UserAddress::parse(text).filter(|it| is_user_local || !it.address.is_local())
    }

    /// The commands that connect and sign in.
    pub fn command(&self) -> String {
        format!("pachctl connect {} && pachctl auth login", quote(&self.address.to_string()))
    }

    /// The cluster in a browser.
    pub fn link(&self) -> Option<String> {
        self.serves_pages.then(|| format!("{}/", self.address.uri()))
    }
}

/// Whether users on other machines can use the address.
pub fn is_public(text: &str) -> bool {
    UserAddress::offered(text, false).is_some()
}

/// Whether an operator must be told that users cannot reach a cluster at `user_address`. That is no
/// fault in a trial, in which Muster's `issuer` and the cluster's own `address` are on one machine.
pub fn needs_repair(user_address: &str, address: &str, issuer: &str) -> bool {
    let is_trial = !is_public(issuer) && !is_public(address);
    !is_public(user_address) && !is_trial
}

pub fn repair_command(id: &str) -> String {
    format!("muster license update-cluster --id={} --user-address {EXAMPLE}", quote(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_link_and_the_command_have_the_same_port() {
        for (text, connected, link) in [
            ("https://a.example", "grpcs://a.example:443", Some("https://a.example:443/")),
            (" https://a.example/ ", "grpcs://a.example:443", Some("https://a.example:443/")),
            ("http://a.example:81/console", "grpc://a.example:81", Some("http://a.example:81/")),
            ("grpcs://a.example:443/", "grpcs://a.example:443", Some("https://a.example:443/")),
            ("a.example", "grpc://a.example:30650", None),
            ("-a:1650", "grpc://-a:1650", None),
        ] {
            let address = UserAddress::parse(text).unwrap();
            assert_eq!(
                address.command(),
                format!("pachctl connect {connected} && pachctl auth login")
            );
            assert_eq!(address.link().as_deref(), link, "{text}");
        }
    }

    #[test]
    fn a_user_elsewhere_gets_no_invalid_or_local_address() {
        for text in
            ["javascript://a:1", "https://a.example@b.example", "a;$(b)", "unix:///a", EXAMPLE, ""]
        {
            assert_eq!(UserAddress::offered(text, true), None, "{text}");
        }
        for text in
            ["grpc://localhost:30650", "LOCALHOST", "127.0.0.2:1", "http://[::1]", "0.0.0.0"]
        {
            assert!(UserAddress::offered(text, true).is_some() && !is_public(text), "{text}");
        }
    }
}
