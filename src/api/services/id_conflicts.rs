//! Warnings about two clusters with the same ID, such as the default of Pachyderm's chart.
//!
//! At each start, a member first tries to create its registration and its OIDC clients, and replaces
//! those that exist. The rejected attempt is the only sign before another cluster is locked out. The
//! replacement is not refused: a cluster that is installed again sends the same requests, and does
//! not start after an error.
//!
//! The chart generates a new deployment ID and new secrets at each upgrade, unless they are set. That
//! is no conflict if the address is the same, and one that only one cluster can have.

use muster_actors::license::ClusterRegistration;
use muster_base::net::metadata::WARNINGS;
use muster_log::RejectionKind;
use muster_pachyderm::identity_v2::OidcClient;
use muster_replica::CallError;
use muster_state::State;
use muster_state::fleet::{Cluster, Fleet};
use muster_state::secret::cluster_secret_digest;
use muster_types::heartbeat_metadata;
use tonic::Status;
use tonic::metadata::{MetadataMap, MetadataValue};

const CLUSTER_CONFLICT: &str = "cluster ID belongs to another cluster, whose heartbeats fail if \
                                the registration is replaced: give each cluster its own ID; after \
                                a Helm upgrade, set pachd.clusterDeploymentID";
const CLUSTER_TAKEN_OVER: &str = "cluster registration taken over by another deployment: give each \
                                  cluster its own ID; after a Helm upgrade, set \
                                  pachd.clusterDeploymentID";
const CLIENT_CONFLICT: &str = "OIDC client ID belongs to another application, whose logins fail if \
                               the client is replaced: give each cluster its own client IDs; after \
                               a Helm upgrade, set the values pachd.oauthClientSecret and \
                               console.config.oauthClientSecret";

/// The status of a failed registration, with a warning if another cluster has the ID. The status also
/// tells an agent whether it can have a secret of its own.
pub(crate) fn registration_error(
    error: CallError,
    new: &ClusterRegistration,
    state: &State,
) -> Status {
    let is_id_taken = is_rejection(&error, RejectionKind::ClusterIdTaken);
    let mut status = Status::from(error);
    if new.by_agent {
        heartbeat_metadata::insert_agent_secret(status.metadata_mut());
    }

    if is_id_taken
        && let Some(known) = state.fleet().get(&new.id)
        && is_other_cluster(state.fleet(), known, new)
    {
        metrics::counter!("muster_id_conflicts_total", "kind" => "cluster").increment(1);
        tracing::warn!(
            id = new.id,
            address = %known.address(),
            deployment = %known.deployment_id(),
            new_address = new.address,
            new_deployment = new.deployment_id,
            "{CLUSTER_CONFLICT}"
        );
        add_warning(status.metadata_mut(), CLUSTER_CONFLICT);
    }
    status
}

/// Warns after another deployment has taken over a registration: the previous one is deactivated as
/// soon as its secret becomes invalid. `before` is the fleet before the change.
pub(crate) fn warn_if_taken_over(
    before: &Fleet,
    new: &ClusterRegistration,
    response: &mut MetadataMap,
) {
    let Some(previous) = before.get(&new.id) else { return };
    if has_other_deployment(before, previous, new) == Some(true) {
        tracing::warn!(
            id = new.id,
            previous = %previous.deployment_id(),
            current = new.deployment_id,
            "{CLUSTER_TAKEN_OVER}"
        );
        add_warning(response, CLUSTER_TAKEN_OVER);
    }
}

/// The status of a failed creation of a client, with a warning if another application has the ID.
/// `known` is the stored client. The secret of `new` is empty if the caller chose none.
pub(crate) fn client_error(
    error: CallError,
    new: &OidcClient,
    known: Option<OidcClient>,
) -> Status {
    let is_id_taken = is_rejection(&error, RejectionKind::IdentityIdTaken);
    let mut status = Status::from(error);
    if is_id_taken
        && let Some(known) = known
        && is_other_application(&known, new)
    {
        metrics::counter!("muster_id_conflicts_total", "kind" => "client").increment(1);
        tracing::warn!(
            id = new.id,
            redirect_uris = ?known.redirect_uris,
            new_redirect_uris = ?new.redirect_uris,
            "{CLIENT_CONFLICT}"
        );
        add_warning(status.metadata_mut(), CLIENT_CONFLICT);
    }
    status
}

/// For a pachd that brings other values for a client which a setting of the replicas owns.
pub(crate) fn warn_if_other_application(declared: &OidcClient, new: &OidcClient) {
    let has_all_uris = new.redirect_uris.iter().all(|uri| declared.redirect_uris.contains(uri));
    if new.secret != declared.secret || !has_all_uris {
        metrics::counter!("muster_id_conflicts_total", "kind" => "client").increment(1);
        tracing::warn!(
            id = new.id,
            new_redirect_uris = ?new.redirect_uris,
            "a cluster's logins will fail, because a setting of the replicas declares its OIDC client \
             with other values: give the cluster its own client IDs, such as pachd.oauthClientID"
        );
    }
}

/// Whether the logins of the known client would fail. With the defaults of the chart or of
/// `auth activate`, only the secrets differ.
fn is_other_application(known: &OidcClient, new: &OidcClient) -> bool {
    let is_upgrade = !new.secret.is_empty() && known.redirect_uris.iter().any(|uri| is_unique(uri));
    (new.secret != known.secret && !is_upgrade)
        || !known.redirect_uris.iter().all(|uri| new.redirect_uris.contains(uri))
}

/// Deployment IDs decide; without them, the addresses.
fn is_other_cluster(fleet: &Fleet, known: &Cluster, new: &ClusterRegistration) -> bool {
    has_other_deployment(fleet, known, new).unwrap_or_else(|| known.address() != new.address)
}

/// `None` if one of the deployment IDs is unknown.
fn has_other_deployment(fleet: &Fleet, known: &Cluster, new: &ClusterRegistration) -> Option<bool> {
    // An agent with a valid secret is the registered one, also if it corrects the deployment ID.
    let secret = cluster_secret_digest(&new.id, &new.secret);
    if new.by_agent && known.accepts_secret(&secret, fleet.last_heartbeat(known)) {
        return Some(false);
    }

    let is_same_place = known.address() == new.address
        && (is_unique(&new.address)
            || (known.user_address() == new.user_address && is_unique(&new.user_address)));
    if !new.by_agent && is_same_place {
        return Some(false);
    }

    let known = known.deployment_id();
    let new = new.deployment_id.as_str();
    (!known.is_empty() && !new.is_empty()).then_some(known != new)
}

/// Whether an address means the same everywhere, unlike `localhost` and the names of Kubernetes
/// services, such as `pachd`, `pachd.default` and `pachd.default.svc.cluster.local`.
fn is_unique(address: &str) -> bool {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let host = rest.split([':', '/']).next().unwrap_or_default();
    let names: Vec<&str> = host.split('.').collect();
    match names.as_slice() {
        [_] | ["127" | "0", ..] | ["pachd" | "pachd-peer" | "pachyderm-proxy", _] => false,
        names => !names.iter().any(|name| ["svc", "localhost"].contains(name)),
    }
}

fn is_rejection(error: &CallError, kind: RejectionKind) -> bool {
    matches!(error, CallError::Rejected(rejection) if rejection.kind() == kind)
}

fn add_warning(metadata: &mut MetadataMap, warning: &str) {
    metadata.append_bin(WARNINGS, MetadataValue::from_bytes(warning.as_bytes()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_outside_of_a_cluster_identify_it() {
        for unique in
            ["grpc://emea.example:30650", "https://pachd.emea.example/cb", "10.1.2.3:30650"]
        {
            assert!(is_unique(unique), "{unique}");
        }
        let service = "grpc://pachd.default.svc.cluster.local:30650";
        let local = ["http://localhost:30657/a.b", "127.0.0.1:1650", "grpc://[::1]:1650"];
        for common in local.into_iter().chain(["", "grpc://pachd:30650", "pachd.ns:1650", service])
        {
            assert!(!is_unique(common), "{common}");
        }
    }
}
