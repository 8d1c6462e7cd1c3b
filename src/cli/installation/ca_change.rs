//! Notices when the certificate that clients get comes from another CA than in the previous bundles.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;

use muster_text::pem;
use x509_parser::oid_registry::OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER;
use x509_parser::parse_x509_certificate;

use super::Installation;
use super::bundle::Bundle;
use super::site::Site;
use crate::output;

const PROCEDURE: &str = "Clusters and agents that do not trust the new CA cannot connect once you install the \
     certificate. First run `muster cluster ca announce`, as the runbook \"Move the clusters to a \
     new CA\" describes";

/// The successor of a CA often has the same name, but never the same key.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Issuer {
    name: String,
    key_id: Option<Vec<u8>>,
}

/// The CAs in the packed certificate chains for the public URL; empty if nothing is packed yet.
pub(super) fn packed_issuers(installation: &Installation, site: &Site) -> BTreeSet<Issuer> {
    let archives: Vec<PathBuf> = if site.proxies.is_empty() {
        site.hosts.iter().map(|host| installation.bundle_file(host)).collect()
    } else {
        vec![installation.0.join("proxy/nginx.tar"), installation.0.join("proxy/haproxy.tar")]
    };

    let mut issuers = BTreeSet::new();
    for bundle in archives.iter().filter_map(|path| Bundle::unpack(File::open(path).ok()?)) {
        let by_precedence = ["muster.pem", "public.crt", "api.crt"];
        let Some(name) = by_precedence.iter().find(|name| bundle.files.contains_key(**name)) else {
            continue;
        };
        let chain = pem::certificates(&bundle.text(name)).unwrap_or_default();
        issuers.extend(chain.iter().filter_map(|der| issuer_of(der)));
    }
    issuers
}

fn issuer_of(der: &[u8]) -> Option<Issuer> {
    let (_, certificate) = parse_x509_certificate(der).ok()?;
    let key_id = certificate.get_extension_unique(&OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER).ok()?;
    Some(Issuer {
        name: certificate.issuer().to_string(),
        key_id: key_id.map(|extension| extension.value.to_vec()),
    })
}

/// A renewal through another intermediate CA still shares the root, and gets no warning.
pub(super) fn warn_if_changed(previous: &BTreeSet<Issuer>, current: &BTreeSet<Issuer>) {
    if !previous.is_empty() && previous.is_disjoint(current) {
        output::write_stderr_line(&format!(
            "warning: the certificate for clients is from another CA than before. {PROCEDURE}"
        ));
    }
}
