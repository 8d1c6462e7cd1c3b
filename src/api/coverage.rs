//! Who is told if a cluster fails, and the gaps that leave a cluster without its pages or its policies.

use std::collections::BTreeSet;

use muster_log::{ReceiverRecord, Severity};
use muster_proto::v1::{Effect, EffectKind};
use muster_state::State;
use muster_state::fleet::Cluster;
use muster_state::fleet::silence::Silence;
use muster_state::management::policies::Policy;
use muster_state::notifications::{Route, name_of};
use muster_state::selector::dropped_terms;
use muster_state::selector::named_clusters::ClusterChoice;
use muster_system::saturating_cast;
use muster_types::sync_report::AGENT_ROBOT;
use muster_views::effects::clusters_text;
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

fn policy_gaps(state: &State, policy: &Policy) -> Vec<String> {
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

/// Names the policies and silences of files that a command changes.
pub(crate) fn changed_declarations(before: &State, after: &State) -> Vec<String> {
    let policies = before.management().policies().iter().map(|it| &it.definition).filter(|old| {
        let new = after.management().policies().get(&old.name);
        old.is_declared && new.is_none_or(|new| new.definition != **old)
    });
    let silences =
        before.monitoring().planned_silences().iter().map(|it| &it.silence).filter(|old| {
            let new = after.monitoring().planned_silences().get(&old.name);
            // The end of one occurrence leaves the schedule as it is.
            let is_kept = |new: &Silence| {
                new == *old || (new.recurs() && new.is_waiting() != old.is_waiting())
            };
            old.is_declared && !new.is_some_and(|new| is_kept(&new.silence))
        });
    let changed =
        policies.map(|it| ("policy", &it.name)).chain(silences.map(|it| ("silence", &it.name)));
    changed
        .map(|(kind, name)| {
            format!("a file declares the {kind} {name}, so the next muster apply restores it")
        })
        .collect()
}

pub(crate) fn all_gaps(state: &State) -> impl Iterator<Item = String> {
    let of_receivers = state.receivers().iter().flat_map(|it| receiver_gaps(state, it));
    of_receivers.chain(gaps_by_policy(state).flatten())
}

/// The gaps of everything that a change with these `effects` touches, and the restrictions that it drops.
pub(crate) fn warnings_of_change(before: &State, after: &State, effects: &[Effect]) -> Vec<String> {
    let has_effect = |kinds: &[EffectKind], name: &str| {
        effects.iter().any(|it| it.name == name && kinds.contains(&it.kind()))
    };
    let mut warnings = Vec::new();

    for new in after.receivers().iter() {
        let old = before.receivers().get(name_of(new));
        if old.is_none_or(|old| old.settings != new.settings) {
            warnings.extend(old.and_then(|old| dropped_by_receiver(old, new)));
        } else if !has_effect(&[EffectKind::RoutingEnds], name_of(new)) {
            continue;
        }
        warnings.extend(receiver_gaps(after, new));
    }

    let judge = Judge::new(before);
    for new in after.management().policies().iter() {
        let name = &new.definition.name;
        let old = before.management().policies().get(name);
        warnings.extend(
            added_principals(old, &new.definition.principals).filter_map(|it| judge.remark(it)),
        );
        let ends = [EffectKind::RolesEnd, EffectKind::RolesMayEnd, EffectKind::RolesStay];
        if old.is_none_or(|old| old.definition != new.definition) || has_effect(&ends, name) {
            warnings.extend(old.and_then(|old| dropped_by_policy(old, new)));
            warnings.extend(policy_gaps(after, new));
        }
        if old.is_none_or(|old| old.definition != new.definition)
            || has_effect(&[EffectKind::RolesBegin], name)
        {
            warnings.extend(hidden_administrators(new));
        }
    }

    warnings
}

pub(crate) fn added_principals<'a>(
    old: Option<&'a Policy>,
    new: &'a [String],
) -> impl Iterator<Item = &'a str> {
    let is_added =
        move |name: &&String| old.is_none_or(|old| !old.definition.principals.contains(name));
    new.iter().filter(is_added).map(String::as_str)
}

/// In a managed cluster, `robotUser` can create a token for the agent's robot.
fn hidden_administrators(policy: &Policy) -> Option<String> {
    let grants = |role: &str| policy.definition.roles.iter().any(|it| it == role);
    (grants("robotUser") && !grants("clusterAdmin")).then(|| {
        format!(
            "the policy {} grants robotUser, which equals clusterAdmin in a managed cluster: it can create a token for {AGENT_ROBOT}",
            policy.definition.name
        )
    })
}

fn dropped_by_receiver(old: &ReceiverRecord, new: &ReceiverRecord) -> Option<String> {
    let old = old.settings.as_ref()?;
    let new = new.settings.as_ref()?;
    let mut dropped =
        dropped_choices(&ClusterChoice::of(&old.selector), &ClusterChoice::of(&new.selector));
    if !old.regions.is_empty() && new.regions.is_empty() {
        dropped.push(format!("the regions {}", old.regions.join(", ")));
    }
    no_longer_limited(&format!("the receiver {}", new.name), &dropped)
}

fn dropped_by_policy(old: &Policy, new: &Policy) -> Option<String> {
    let old = &old.definition;
    let new = &new.definition;
    let mut dropped =
        dropped_choices(&ClusterChoice::of(&old.selector), &ClusterChoice::of(&new.selector));
    if !old.project.is_empty() && new.project.is_empty() {
        dropped.push(format!("the project {}", old.project));
    }
    no_longer_limited(&format!("the policy {}", new.name), &dropped)
}

pub(crate) fn dropped_choices(old: &ClusterChoice, new: &ClusterChoice) -> Vec<String> {
    let mut dropped = vec![dropped_terms(&old.labels, &new.labels)];
    if !old.ids.is_empty() && new.ids.is_empty() {
        dropped.push(clusters_text(saturating_cast::<u64>(old.ids.len()), &old.ids, 0));
    }
    dropped.retain(|it| !it.is_empty());
    dropped
}

pub(crate) fn no_longer_limited(subject: &str, dropped: &[String]) -> Option<String> {
    (!dropped.is_empty())
        .then(|| format!("{subject} is no longer limited to {}", dropped.join(", nor to ")))
}
