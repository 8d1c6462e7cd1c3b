//! Invariants of the state. A replica that finds a broken one stops.
//!
//! Each invariant has a name such as `FLEET-1`, and is described above its check. The checks of
//! `MANAGEMENT-1` to `MANAGEMENT-3` are in `management/records.rs`.
//!
//! A violation names its invariant by one of these IDs:
//!
//! - FLEET-1: cluster IDs have 1 to 4096 bytes without control characters; addresses are not empty.
//! - FLEET-2: the number of clusters is within its limit.
//! - FLEET-3: no time is in the future, and no heartbeat is older than the registration of its cluster.
//! - FLEET-4: the numbers of clusters by state and the rows of arrivals agree with the clusters; events are
//!   within their limit.
//! - INCIDENT-1: an incident's first update opens it, and no update comes after its resolution; a subject
//!   has at most one open incident of a kind; updates are queued only for receivers that exist.
//! - LICENSE-1: a license has an expiry and an activation code, either in plaintext or encrypted.
//! - ENTERPRISE-1: the server's own registration has an ID.
//! - ANSWERS-1, ANSWERS-2: the indexes of the idempotency cache agree, and its size is within its limit; it
//!   is ordered by time.
//! - QUARANTINE-1: the number of unknown clusters is within its limit, and none has a heartbeat in the
//!   future.
//! - AUTH-1: while auth is on, root has the role `clusterAdmin` on the cluster.
//! - AUTH-2: while auth is off, there are no tokens, revoked tokens or groups.
//! - AUTH-3: the indexes of tokens agree, and so do those of groups.
//! - AUTH-4: a revocation of all of a principal's tokens is stored only while some of them await deletion;
//!   the number of such revocations is limited.
//! - AUTH-5: no token in the revocation list is stored as a token; the list is within its limit.
//! - IDENTITY-1: connectors and clients are complete and within their limits.
//! - IDENTITY-2: the numbers of connectors and clients are within their limits.
//! - IDENTITY-3: the indexes of codes, refresh tokens and revoked grants agree; their numbers are within
//!   the limits; key IDs are unique.
//! - NOTIFY-1: receivers of notifications are complete and within their limits; no receiver's delivery
//!   position is past the newest event.
//! - MANAGEMENT-1: managed clusters exist; no client is linked to two clusters.
//! - MANAGEMENT-2: revisions of locks and of groups are unique, and none is in the future; locks, policies
//!   and enrollment tokens are within their limits.
//! - MANAGEMENT-3: no locked user has a valid token.
//! - AUDIT-1: audit records are numbered without gaps, and the hash chain of the newest is valid; evicted
//!   records are older than the chain.
//! - AUDIT-2: the numbers of audit records and of aggregated calls are within their limits.

use crate::audit::AuditLog;
use crate::auth::bindings::Resource;
use crate::auth::{principal, roles};
use crate::identity::{IdentityState, clients, connectors};
use crate::{State, limits};

/// The name of the first broken invariant, or none.
pub fn first_broken(state: &State) -> Option<&'static str> {
    first_broken_of_fleet(state)
        .or_else(|| first_broken_of_license(state))
        .or_else(|| first_broken_of_cache(state))
        .or_else(|| first_broken_of_quarantine(state))
        .or_else(|| first_broken_of_notifications(state))
        .or_else(|| first_broken_of_auth(state))
        .or_else(|| first_broken_of_identity(state.identity()))
        .or_else(|| state.management.first_broken(state))
        .or_else(|| first_broken_of_audit(state.audit()))
}

fn first_broken_of_fleet(state: &State) -> Option<&'static str> {
    let now = state.time();
    for (id, cluster) in state.fleet().iter() {
        // Cluster IDs have 1 to 4096 bytes without control characters; addresses are not empty.
        if id.is_empty()
            || cluster.address().is_empty()
            || limits::check_text("id", id, limits::TEXT_BYTES_MAX).is_err()
        {
            return Some("FLEET-1");
        }

        // No time is in the future, and no heartbeat is older than its cluster's registration.
        let last_heartbeat = state.fleet().last_heartbeat(cluster);
        let is_heartbeat_early =
            cluster.has_sent_heartbeat() && last_heartbeat < cluster.created_at;
        if cluster.created_at > now || last_heartbeat > now || is_heartbeat_early {
            return Some("FLEET-3");
        }
    }

    // The number of clusters is within its limit.
    if state.fleet().len() > limits::CLUSTERS_MAX {
        return Some("FLEET-2");
    }

    // The numbers of clusters by state and the rows of arrivals agree with the clusters; events are within their limit.
    if !state.fleet().is_consistent() || !state.events.is_consistent() {
        return Some("FLEET-4");
    }
    None
}

fn first_broken_of_license(state: &State) -> Option<&'static str> {
    // A license has an expiry and an activation code, either plaintext or encrypted.
    if let Some(license) = state.licensing().record()
        && (license.activation_code.is_empty() == license.activation_code_sealed.is_empty()
            || license.expires.is_none())
    {
        return Some("LICENSE-1");
    }

    // The server's own registration has an ID.
    if let Some(registration) = state.enterprise().registration()
        && registration.id.is_empty()
    {
        return Some("ENTERPRISE-1");
    }
    None
}

fn first_broken_of_cache(state: &State) -> Option<&'static str> {
    // The indexes of the idempotency cache agree, and its size is within its limit.
    if !state.idempotency_cache.is_consistent()
        || state.idempotency_cache.len() > limits::CACHED_RESPONSES_MAX
    {
        return Some("ANSWERS-1");
    }

    // Cached responses are ordered by time.
    let mut last = None;
    for (_, response) in state.idempotency_cache.iter() {
        if Some(response.at) < last || response.at > state.time() {
            return Some("ANSWERS-2");
        }
        last = Some(response.at);
    }
    None
}

fn first_broken_of_quarantine(state: &State) -> Option<&'static str> {
    // The number of unknown clusters is within its limit, and no heartbeat is in the future.
    let mut unknown = state.unknown_clusters().iter();
    if state.unknown_clusters().count() > limits::UNKNOWN_CLUSTERS_MAX
        || unknown.any(|(_, it)| it.last_heartbeat > state.time())
    {
        return Some("QUARANTINE-1");
    }
    None
}

fn first_broken_of_notifications(state: &State) -> Option<&'static str> {
    // Receivers of notifications are complete and within their limits, and none is ahead of the
    // events.
    if !state.receivers.is_consistent(&state.events) {
        return Some("NOTIFY-1");
    }

    // Incidents begin with their opening and end with their resolution, a subject has one open
    // incident of a kind at most, and only existing receivers wait for updates.
    if !state.incidents().is_consistent(state.receivers.slots()) {
        return Some("INCIDENT-1");
    }
    None
}

fn first_broken_of_identity(identity: &IdentityState) -> Option<&'static str> {
    let connectors = identity.connectors();
    let clients = identity.clients();

    // Connectors and clients are complete and within their limits.
    let is_any_invalid = connectors.iter().any(|it| connectors::check(it).is_err())
        || clients.iter().any(|it| clients::check(it).is_err());
    if is_any_invalid {
        return Some("IDENTITY-1");
    }

    // The numbers of connectors and clients are within their limits.
    let exceeds_limit =
        connectors.len() > limits::CONNECTORS_MAX || clients.len() > limits::CLIENTS_MAX;
    if exceeds_limit {
        return Some("IDENTITY-2");
    }

    // The indexes of codes, refresh tokens and revoked grants agree, their numbers are within their
    // limits, and signing keys have unique IDs.
    let is_consistent = identity.keys.is_consistent()
        && identity.cluster_keys.is_consistent()
        && identity.codes().is_consistent()
        && identity.refresh_tokens().is_consistent()
        && identity.revoked_grants().is_consistent();
    if !is_consistent {
        return Some("IDENTITY-3");
    }
    None
}

fn first_broken_of_audit(audit: &AuditLog) -> Option<&'static str> {
    // Audit records are numbered without gaps, and the hash chain of the newest is valid.
    if !audit.is_consistent() {
        return Some("AUDIT-1");
    }

    // The numbers of audit records and of aggregated calls are within their limits.
    if !audit.is_bounded() {
        return Some("AUDIT-2");
    }
    None
}

fn first_broken_of_auth(state: &State) -> Option<&'static str> {
    let auth = state.auth();

    // While auth is on, root has the role clusterAdmin on the cluster.
    let cluster = auth.bindings().get(&Resource::Cluster);
    let admin = roles::role("clusterAdmin");
    let is_root_admin = cluster
        .and_then(|binding| binding.get(principal::ROOT))
        .is_some_and(|roles| roles.iter().any(|role| Some(*role) == admin));
    if auth.is_on() && !is_root_admin {
        return Some("AUTH-1");
    }

    // While auth is off, there are no tokens, revoked tokens or groups.
    let is_empty = auth.tokens().is_empty()
        && auth.tokens().revocation_list_len() == 0
        && auth.groups().size() == 0;
    if !auth.is_on() && !is_empty {
        return Some("AUTH-2");
    }

    // The indexes of tokens agree, and so do the indexes of groups.
    if !auth.tokens().is_consistent() || !auth.groups().is_consistent() {
        return Some("AUTH-3");
    }

    // Each subject revocation has tokens that are not deleted yet; their number is within its
    // limit.
    if !auth.tokens().are_subject_revocations_consistent(state.index()) {
        return Some("AUTH-4");
    }

    // No token in the revocation list is stored as a token; the list is within its limit.
    if !auth.tokens().is_revocation_list_consistent(state.index()) {
        return Some("AUTH-5");
    }
    None
}
