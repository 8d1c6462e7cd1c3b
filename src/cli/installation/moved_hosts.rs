//! Finds what an operator has forgotten after giving a replica a new address in `initial-cluster`.
//!
//! A replica joins the group at the address of a peer. If the peer's certificate lacks that address,
//! a restored group stays at one replica, and a running group cannot replace a lost disk.

use muster_base::net::server_certificate::lacks_host;

use super::bundle::{Bundle, SETTINGS};
use super::settings;
use super::site::{Host, Site};

/// The replica of this bundle, if its API certificate lacks the address of its host.
fn host_without_certificate(bundle: &Bundle) -> Option<Host> {
    let text = bundle.text(SETTINGS);
    let site = Site::from_settings(&text).ok()?;
    let table = settings::parse(&text).ok()?;
    let name = settings::text(&table, "name");
    let host = site.hosts.into_iter().find(|host| host.name == name)?;

    let uses_certificate = settings::text(&table, "tls-cert").ends_with("/api.crt");
    (uses_certificate && lacks_host(&bundle.text("api.crt"), &host.address)).then_some(host)
}

/// `folder` is the directory of the installation, as a word of a command.
pub(super) fn certificate_warning(bundles: &[Bundle], folder: &str) -> Option<String> {
    let hosts: Vec<Host> = bundles.iter().filter_map(host_without_certificate).collect();
    if hosts.is_empty() {
        return None;
    }

    let faults: Vec<String> = hosts
        .iter()
        .map(|host| format!("the certificate of {} lacks {}", host.name, host.address))
        .collect();
    let addresses: Vec<&str> = hosts.iter().map(|host| host.address.as_str()).collect();
    Some(format!(
        "{}, so no other replica can join the group there. Run this command, and install the new \
         bundles:\n  muster tls renew {folder} --client-host {}",
        faults.join(", "),
        addresses.join(",")
    ))
}
