//! The address of Muster as people type it, which may be the URL of the installation.

use std::pin::pin;
use std::str::FromStr;
use std::time::Duration;

use tokio::time::timeout;

use super::address::{Address, AddressError};
use super::dial::{self, DialError, Route, TlsFailure, TrustedCertificates};

/// For both ports together.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long pachd's port can still answer after that of HTTPS has. A firewall often keeps it silent.
const PACHD_PORT_GRACE: Duration = Duration::from_millis(500);
/// The pages below the URL of an installation, which people paste with it.
const PAGES: [&str; 2] = ["console", "dex"];

/// In a browser, `https://HOST` means port 443. In Pachyderm's syntax, on which scripts rely, it means
/// port 30650. So it stands for the second if a server answers there, and otherwise for the first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MusterAddress {
    in_pachyderm_syntax: Address,
    /// Only for an `https` URL without a port.
    in_browser: Option<Address>,
}

impl FromStr for MusterAddress {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<MusterAddress, AddressError> {
        let url = text.split_once("://").filter(|(scheme, _)| scheme.eq_ignore_ascii_case("https"));
        let Some((_, rest)) = url else {
            return Ok(MusterAddress { in_pachyderm_syntax: text.parse()?, in_browser: None });
        };

        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let page = path.split(['/', '?']).next().unwrap_or_default();
        if !page.is_empty() && !PAGES.contains(&page) {
            return Err(AddressError::Path);
        }
        let origin = format!("https://{authority}");
        let in_pachyderm_syntax = origin.parse()?;
        let in_browser = Address::of_url(&origin).filter(|it| *it != in_pachyderm_syntax);
        Ok(MusterAddress { in_pachyderm_syntax, in_browser })
    }
}

impl MusterAddress {
    /// All addresses that it may stand for, the most likely first.
    pub fn candidates(&self) -> Vec<Address> {
        self.in_browser.iter().chain([&self.in_pachyderm_syntax]).cloned().collect()
    }

    /// The address at which a server answers now. If none does, both remain possible.
    pub async fn narrowed(&self) -> Vec<Address> {
        self.answering().await.map_or_else(|| self.candidates(), |address| vec![address.clone()])
    }

    /// For those who need one address, even while no server answers.
    pub async fn resolve(&self) -> Address {
        self.answering().await.unwrap_or(self.resolve_offline()).clone()
    }

    pub fn resolve_offline(&self) -> &Address {
        &self.in_pachyderm_syntax
    }

    /// Whether it is a URL that can mean two ports.
    pub fn is_ambiguous(&self) -> bool {
        self.in_browser.is_some()
    }

    /// None if it is a URL at whose two ports no server answers.
    pub async fn answering(&self) -> Option<&Address> {
        let pachd_port = &self.in_pachyderm_syntax;
        let Some(https_port) = &self.in_browser else { return Some(pachd_port) };

        let mut at_pachd_port = pin!(speaks_tls(pachd_port));
        let mut at_https_port = pin!(speaks_tls(https_port));
        tokio::select! {
            answers = &mut at_pachd_port => {
                if answers { Some(pachd_port) } else { at_https_port.await.then_some(https_port) }
            }
            answers = &mut at_https_port => {
                if !answers {
                    return at_pachd_port.await.then_some(pachd_port);
                }
                let late = timeout(PACHD_PORT_GRACE, at_pachd_port).await;
                Some(if late == Ok(true) { pachd_port } else { https_port })
            }
        }
    }
}

/// Sends no request. Any certificate counts, because the caller checks it when it connects.
async fn speaks_tls(address: &Address) -> bool {
    let route = Route::default();
    let attempt = Box::pin(dial::connect_once(address, &TrustedCertificates::System, route));
    match timeout(PROBE_TIMEOUT, attempt).await {
        Ok(Ok(_)) => true,
        Ok(Err(DialError::Untrusted { kind, .. })) => kind != TlsFailure::NoTls,
        Ok(Err(_)) | Err(_) => false,
    }
}

/// Narrows each address of a list with commas. What is no URL stays as it is written.
pub async fn narrow_list(list: &str) -> String {
    let mut addresses = Vec::new();
    for text in list.split(',') {
        match text.trim().parse::<MusterAddress>() {
            Ok(url) if url.is_ambiguous() => {
                addresses.extend(url.narrowed().await.iter().map(Address::to_string));
            }
            Ok(_) | Err(_) => addresses.push(text.to_owned()),
        }
    }
    addresses.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_https_url_without_a_port_has_two_meanings() {
        let both = "grpcs://m:443 grpcs://m:30650";
        for (text, expected) in [
            ("https://m", both),
            ("HTTPS://m/", both),
            ("https://m/console/clusters?text=a", both),
            ("https://m/dex", both),
            ("https://m:8443/", "grpcs://m:8443"),
            ("https://m:30650", "grpcs://m:30650"),
            ("grpcs://m", "grpcs://m:30650"),
            ("http://m", "grpc://m:30650"),
        ] {
            let candidates = text.parse::<MusterAddress>().unwrap().candidates();
            assert_eq!(
                candidates.iter().map(Address::to_string).collect::<Vec<_>>().join(" "),
                expected
            );
        }
        assert_eq!("https://m/other".parse::<MusterAddress>(), Err(AddressError::Path));
    }
}
