//! The certificates of a Helm release, which all its pods share.

use std::path::Path;

use muster_base::net::client_tls::TrustedRoots;
use muster_text::pem;

use super::ca::CertificateUse;
use super::renew::{self, NameChange};
use super::{Authorities, CertificateArgs, Replica, read_pem};
use crate::output::Failure;

const PODS_MAX: usize = 7;

/// Issues the certificates of the release `name` in `folder`, or adds the `hosts` that they lack.
pub(crate) fn complete_for_pods(
    folder: &Path,
    name: &str,
    hosts: &[String],
) -> Result<(), Failure> {
    let first = format!("{name}-0");
    let certificate = folder.join(&first).join("api.crt");
    if !folder.join(&first).exists() {
        let others = (1..PODS_MAX).map(|number| format!("{name}-{number}")).collect();
        // Clients reach a further region by the names of the others.
        let client_hosts = hosts.iter().cloned().chain(renew::client_hosts(folder)).collect();
        let wanted = CertificateArgs {
            replicas: vec![Replica { name: first, hosts: others }],
            client_hosts,
        };
        return wanted.add_to(folder, &Authorities::load(folder)?);
    }

    let names = renew::names_in(&certificate).unwrap_or_default();
    let is_from_ca = || -> Option<bool> {
        let roots =
            TrustedRoots::from_pem(read_pem(&folder.join("api-ca.crt")).ok()?.as_bytes()).ok()?;
        let chain = pem::certificates(&read_pem(&certificate).ok()?).ok()?;
        Some(roots.verify(&chain, &first).is_ok())
    };
    if is_from_ca() != Some(true) {
        return Err(Failure::new(format!("clients would refuse {}", certificate.display()))
            .cause("it has expired, or is not from api-ca.crt")
            .hint("renew it with muster tls renew"));
    }

    let change = NameChange {
        added: hosts.iter().filter(|it| !names.contains(it)).cloned().collect(),
        removed: Vec::new(),
    };
    if !change.added.is_empty() {
        change.renew(&certificate, CertificateUse::Server, &Authorities::load(folder)?)?;
    }
    Ok(())
}
