//! Checks that the group has enough voters, and that further replicas can join it.

use std::time::Duration;

use futures::future::join_all;
use muster_base::net::address::Address;
use muster_base::net::dial::{self, DialError, TlsFailure, TrustedCertificates};
use muster_config::Config;
use muster_proto::v1::{DoctorFinding, GroupStatus, Report};

use super::availability::api_address;
use super::{Facts, warning};

/// A replica that takes longer, for example behind a firewall, is not checked.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn voters(Facts { config, group, .. }: &Facts) -> Vec<DoctorFinding> {
    if group.replicas.iter().filter(|replica| replica.voter).count() >= 3 {
        return Vec::new();
    }
    let text = "The group has fewer than three voters, so it stops when one fails.";

    let is_member = |name: &str| group.replicas.iter().any(|replica| replica.name == name);
    let configured = config.initial_cluster.iter().map(|member| member.name.as_str());
    let missing: Vec<&str> = configured.filter(|name| !is_member(name)).collect();
    if !missing.is_empty() {
        let remedy = format!(
            "Start the replicas that have not joined: {}. If one runs, its log says why it cannot \
             join.",
            missing.join(", ")
        );
        return vec![warning(text, &remedy, "")];
    }

    vec![warning(
        text,
        "Run three replicas. In Helm, set replicas. After muster init, extend initial-cluster and \
         run muster bundle. Otherwise, start each with --join and a join token from this command.",
        "muster replica token",
    )]
}

/// Connects to each replica as a joining replica would. Only the hosts of `muster init` join at each
/// other's addresses; the pods of the Helm chart share one certificate, and recognize it.
pub(super) async fn hosts_without_certificate(config: &Config, group: &GroupStatus) -> Vec<String> {
    if !config.has_setup_file || config.api_tls.is_none() {
        return Vec::new();
    }
    let Some(ca) = config.auto_join.as_ref().and_then(|join| join.ca.as_ref()) else {
        return Vec::new();
    };
    let Ok(trusted) = TrustedCertificates::read(ca) else { return Vec::new() };

    let checks = group.replicas.iter().map(|replica| host_if_not_covered(replica, &trusted));
    join_all(checks).await.into_iter().flatten().collect()
}

async fn host_if_not_covered(replica: &Report, trusted: &TrustedCertificates) -> Option<String> {
    replica.status.as_ref()?;
    let Address::Tcp { host, port, .. } = api_address(replica)? else { return None };
    let address = Address::Tcp { host: host.clone(), port, secured: true };
    let error = dial::connect(&address, trusted, HANDSHAKE_TIMEOUT, |_| ()).await.err()?;
    matches!(error, DialError::Untrusted { kind: TlsFailure::WrongName, .. }).then_some(host)
}

pub(super) fn host_certificates(facts: &Facts) -> Vec<DoctorFinding> {
    let hosts = &facts.hosts_without_certificate;
    if hosts.is_empty() {
        return Vec::new();
    }

    // The hosts that could not join have usually moved as well.
    let mut wanted = hosts.clone();
    for member in &facts.config.initial_cluster {
        let has_joined = facts.group.replicas.iter().any(|replica| replica.name == member.name);
        if !has_joined && let Ok(Address::Tcp { host, .. }) = member.address.parse() {
            wanted.push(host);
        }
    }
    vec![warning(
        &format!(
            "The certificate at {} lacks that address, so no replica with an empty disk can join \
             the group there.",
            hosts.join(", and at ")
        ),
        "Add the addresses to the certificates, and install the new bundles without --restore.",
        &format!("muster tls renew installation --client-host {}", wanted.join(",")),
    )]
}
