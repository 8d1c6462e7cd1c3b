//! Who is told if a cluster fails, and the gaps that leave a cluster without its pages or its policies.

use std::collections::BTreeSet;

use muster_log::{ReceiverRecord, Severity};
use muster_state::State;
use muster_state::fleet::Cluster;
use muster_state::management::policies::Policy;
use muster_state::notifications::{Route, name_of};
use muster_state::selector::named_clusters::ClusterChoice;
use muster_views::similar::closest;

use crate::principals::Judge;

/// The clusters among which a similar ID is searched, and the longest ID for which that is done.
const SIMILAR_CANDIDATES_MAX: usize = 1000;
const SIMILAR_ID_BYTES_MAX: usize = 64;
/// Unknown IDs that are named for one receiver or policy.
const UNKNOWN_IDS_MAX: usize = 5;

fn clusters(state: &State) -> impl Iterator<Item = (&str, &Cluster)> {
    state.fleet().iter().filter(|(id, cluster)| !cluster.is_own_registration(id))
}

/// The names of the receivers that get an outage of this cluster.
pub(crate) fn receivers_of(state: &State, id: &str, cluster: &Cluster) -> Vec<String> {
    let enabled = state.receivers().iter().filter(|it| !it.disabled);
    let told =
        enabled.filter(|it| Route::of(it).is_some_and(|route| route.gets_loss_of(id, cluster)));
    told.map(|it| name_of(it).to_owned()).collect()
}

/// The number of clusters whose outage the receiver gets; `None` for a watchdog, and during a pause.
pub(crate) fn count_clusters(state: &State, receiver: &ReceiverRecord) -> Option<u64> {
    let route = Route::of(receiver)?;
    Some(clusters(state).map(|(id, cluster)| u64::from(route.gets_loss_of(id, cluster))).sum())
}

pub(crate) fn receiver_gaps(state: &State, receiver: &ReceiverRecord) -> Vec<String> {
    let (Some(route), Some(settings)) = (Route::of(receiver), &receiver.settings) else {
        return Vec::new();
    };
    let subject = format!("the receiver {}", settings.name);
    let mut gaps = unknown_ids(state, &subject, &settings.selector);
    if clusters(state).any(|(id, cluster)| route.gets_loss_of(id, cluster)) {
        return gaps;
    }

    if clusters(state).any(|(id, cluster)| route.selects(id, cluster, Severity::Critical)) {
        gaps.push(format!(
            "{subject} matches no cluster: it gets only critical incidents, and none of its clusters is in production"
        ));
    } else if !settings.selector.is_empty() || !settings.regions.is_empty() {
        gaps.push(no_match(&subject, &settings.selector, &settings.regions));
    }
    gaps
}

pub(crate) fn policy_gaps(state: &State, policy: &Policy) -> Vec<String> {
    let has_clusters = clusters(state).any(|(id, cluster)| policy.selects(id, cluster));
    gaps_of_selector(state, policy, has_clusters)
}

/// The gaps of each policy. The fleet is read once, and not once for each.
pub(crate) fn gaps_by_policy(state: &State) -> impl Iterator<Item = Vec<String>> {
    let policies = state.management().policies();
    let selecting = clusters(state).flat_map(|(id, cluster)| policies.of(id, cluster));
    let used: BTreeSet<&String> = selecting.map(|policy| &policy.definition.name).collect();
    policies.iter().map(move |it| gaps_of_selector(state, it, used.contains(&it.definition.name)))
}

/// The gaps of a policy, for a caller who knows whether it selects a cluster.
pub(crate) fn gaps_of_selector(state: &State, policy: &Policy, has_clusters: bool) -> Vec<String> {
    let subject = format!("the policy {}", policy.definition.name);
    let selector = &policy.definition.selector;
    let mut gaps = unknown_ids(state, &subject, selector);
    if !selector.is_empty() && !has_clusters {
        gaps.push(no_match(&subject, selector, &[]));
    }
    gaps
}

/// The principals of a policy that nobody can be.
pub(crate) fn principal_gaps(judge: &Judge<'_>, policy: &Policy) -> Vec<String> {
    let place = format!("in policy {}", policy.definition.name);
    policy.definition.principals.iter().filter_map(|it| judge.problem(it, &place)).collect()
}

fn no_match(subject: &str, selector: &str, regions: &[String]) -> String {
    let ClusterChoice { ids, labels } = ClusterChoice::of(selector);
    let mut conditions = Vec::new();
    if !ids.is_empty() {
        conditions.push("have one of its IDs".to_owned());
    }
    if !labels.is_empty() {
        conditions.push(format!("match {labels}"));
    }
    if !regions.is_empty() {
        conditions.push(format!("be in the region {}", regions.join(" or ")));
    }
    format!("{subject} matches no cluster: a cluster must {}", conditions.join(" and also "))
}

fn unknown_ids(state: &State, subject: &str, selector: &str) -> Vec<String> {
    let unknown =
        ClusterChoice::of(selector).ids.into_iter().filter(|id| state.fleet().get(id).is_none());
    let sentence = |id: String| {
        let similar = similar_id(state, &id);
        format!("{subject} names the cluster {id:?}, which is not registered{similar}")
    };
    unknown.take(UNKNOWN_IDS_MAX).map(sentence).collect()
}

/// A sentence if no cluster has this ID.
pub(crate) fn unknown_id(state: &State, id: &str) -> Option<String> {
    let is_unknown = state.fleet().get(id).is_none();
    is_unknown.then(|| format!("no cluster is registered as {id:?}{}", similar_id(state, id)))
}

fn similar_id(state: &State, id: &str) -> String {
    let known = clusters(state).map(|(id, _)| id).take(SIMILAR_CANDIDATES_MAX);
    let similar = closest(id, known.filter(|it| it.len() <= SIMILAR_ID_BYTES_MAX));
    similar.map_or_default(|it| format!("; the closest ID is {it:?}"))
}
