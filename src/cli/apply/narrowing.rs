//! Keeps `apply` from granting roles between its steps.
//!
//! Clusters change before policies. So the only combination that exists neither before nor after the
//! command is new labels together with an earlier policy. A policy that would gain a cluster in this way
//! is first narrowed to what both of its versions grant.

use std::collections::BTreeMap;

use muster_proto::v1::{AccessPolicy, RemovePolicyRequest, SetAttributesRequest, SetPolicyRequest};
use muster_state::limits;
use muster_state::selector::{REGION, Selector, TIER};
use muster_views::cluster::Cluster;
use prost::Message as _;

use super::plan::Change;
use super::request::{Request, attributes};

/// Returns the changes that must precede all others. A deletion moves there.
pub(super) fn prepare(
    changes: &mut [Change],
    clusters: &BTreeMap<String, Cluster>,
    policies: &BTreeMap<String, AccessPolicy>,
) -> Vec<Change> {
    let (cluster_changes, others): (Vec<_>, Vec<_>) =
        changes.iter_mut().partition(|change| attributes(change).is_some());

    let mut preparation = Vec::new();
    for change in others {
        let new = match change.requests.as_slice() {
            [Request::SetPolicy(request)] => request.policy.clone(),
            [Request::RemovePolicy(_)] => None,
            _ => continue,
        };
        let Some(old) = policies.get(&change.name) else { continue };
        if !gains_cluster(old, &cluster_changes, clusters) {
            continue;
        }

        if new.is_none() {
            change.requests.clear();
        }
        let request = match new.and_then(|new| intersection(old, &new)) {
            Some(policy) if policy == *old => continue,
            None => Request::RemovePolicy(RemovePolicyRequest {
                name: old.name.clone(),
                dry_run: false,
                keep_newer: false,
            }),
            policy => Request::SetPolicy(SetPolicyRequest {
                policy,
                dry_run: false,
                keep_newer: false,
                if_version: String::new(),
                force: false,
            }),
        };
        preparation.push(Change {
            kind: change.kind,
            name: old.name.clone(),
            ..Change::new(request)
        });
    }
    preparation
}

/// Whether new labels add a cluster to the policy. An invalid selector counts as such a gain.
fn gains_cluster(
    policy: &AccessPolicy,
    cluster_changes: &[&mut Change],
    clusters: &BTreeMap<String, Cluster>,
) -> bool {
    let Ok(selector) = Selector::parse(&policy.selector) else { return true };
    let mut changed = cluster_changes
        .iter()
        .filter_map(|change| clusters.get(&change.name).zip(attributes(change)));
    changed.any(|(cluster, request)| {
        !selector.matches(|key| cluster.assigned_label(key))
            && selector.matches(|key| new_label(cluster, request, key))
    })
}

/// None if the versions share no role, or if no policy can express it.
fn intersection(old: &AccessPolicy, new: &AccessPolicy) -> Option<AccessPolicy> {
    let mut both = old.clone();
    both.principals.retain(|principal| new.principals.contains(principal));
    both.roles.retain(|role| new.roles.contains(role));
    let is_implied = new.selector.is_empty()
        || old.selector.ends_with(&format!(",{}", new.selector))
        || new.selector == old.selector;
    if !is_implied {
        both.selector = format!("{},{}", old.selector, new.selector);
    }

    let shares_roles =
        old.project == new.project && !both.principals.is_empty() && !both.roles.is_empty();
    let is_valid =
        Selector::parse(&both.selector).is_ok() && both.encoded_len() <= limits::POLICY_BYTES_MAX;
    (shares_roles && is_valid).then_some(both)
}

fn new_label<'a>(
    cluster: &'a Cluster,
    request: &'a SetAttributesRequest,
    key: &str,
) -> Option<&'a str> {
    match (key, request.region.as_deref(), request.tier.as_deref()) {
        (REGION, Some(value), _) | (TIER, _, Some(value)) => non_empty(value),
        _ if request.remove_labels.iter().any(|removed| removed == key) => None,
        _ => {
            request.set_labels.get(key).map(String::as_str).or_else(|| cluster.assigned_label(key))
        }
    }
}

fn non_empty(value: &str) -> Option<&str> {
    (!value.is_empty()).then_some(value)
}

#[cfg(test)]
#[path = "narrowing_tests.rs"]
mod tests;
