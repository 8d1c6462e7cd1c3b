//! The results of a change that its author may not expect.

use muster_log::ReceiverRecord;
use muster_proto::v1::{Effect, EffectKind, Warning, WarningKind};
use muster_state::State;
use muster_state::management::policies::Policy;
use muster_state::notifications::name_of;
use muster_state::selector::dropped_terms;
use muster_state::selector::named_clusters::ClusterChoice;
use muster_system::saturating_cast;
use muster_types::sync_report::AGENT_ROBOT;
use muster_views::effects::clusters_text;

use crate::coverage::{gaps_by_policy, policy_gaps, receiver_gaps};
use crate::principals::Judge;

/// A warning whose subject is `noun:name`.
pub(crate) fn about(kind: WarningKind, noun: &str, name: &str, text: String) -> Warning {
    Warning { kind: kind.into(), subject: format!("{noun}:{name}"), text }
}

pub(crate) fn about_request(kind: WarningKind, text: &str) -> Warning {
    Warning { kind: kind.into(), subject: String::new(), text: text.to_owned() }
}

pub(crate) fn unknown_principal(judge: &Judge<'_>, principal: &str) -> Option<Warning> {
    let kind = WarningKind::UnknownPrincipal.into();
    judge.remark(principal).map(|text| Warning { kind, subject: principal.to_owned(), text })
}

fn gaps<'a>(noun: &'a str, name: &'a str, texts: Vec<String>) -> impl Iterator<Item = Warning> {
    texts.into_iter().map(|text| about(WarningKind::MissingClusters, noun, name, text))
}

pub(crate) fn all_gaps(state: &State) -> impl Iterator<Item = Warning> {
    let receivers = state.receivers().iter();
    let policies = state.management().policies().iter().zip(gaps_by_policy(state));
    receivers
        .flat_map(|it| gaps("receiver", name_of(it), receiver_gaps(state, it)))
        .chain(policies.flat_map(|(it, texts)| gaps("policy", &it.definition.name, texts)))
}

/// The gaps of everything that a change with these `effects` touches, and the restrictions that it drops.
pub(crate) fn warnings_of_change(
    before: &State,
    after: &State,
    effects: &[Effect],
) -> Vec<Warning> {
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
        warnings.extend(gaps("receiver", name_of(new), receiver_gaps(after, new)));
    }

    let judge = Judge::new(before);
    for new in after.management().policies().iter() {
        let name = &new.definition.name;
        let old = before.management().policies().get(name);
        warnings.extend(
            added_principals(old, &new.definition.principals)
                .filter_map(|it| unknown_principal(&judge, it)),
        );
        let ends = [EffectKind::RolesEnd, EffectKind::RolesMayEnd, EffectKind::RolesStay];
        if old.is_none_or(|old| old.definition != new.definition) || has_effect(&ends, name) {
            warnings.extend(old.and_then(|old| dropped_by_policy(old, new)));
            warnings.extend(gaps("policy", name, policy_gaps(after, new)));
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
fn hidden_administrators(policy: &Policy) -> Option<Warning> {
    let grants = |role: &str| policy.definition.roles.iter().any(|it| it == role);
    (grants("robotUser") && !grants("clusterAdmin")).then(|| {
        let name = &policy.definition.name;
        let text = format!(
            "the policy {name} grants robotUser, which equals clusterAdmin in a managed cluster: it can create a token for {AGENT_ROBOT}"
        );
        about(WarningKind::HiddenAdministrator, "policy", name, text)
    })
}

fn dropped_by_receiver(old: &ReceiverRecord, new: &ReceiverRecord) -> Option<Warning> {
    let old = old.settings.as_ref()?;
    let new = new.settings.as_ref()?;
    let mut dropped =
        dropped_choices(&ClusterChoice::of(&old.selector), &ClusterChoice::of(&new.selector));
    if !old.regions.is_empty() && new.regions.is_empty() {
        dropped.push(format!("the regions {}", old.regions.join(", ")));
    }
    no_longer_limited("receiver", &new.name, &dropped)
}

fn dropped_by_policy(old: &Policy, new: &Policy) -> Option<Warning> {
    let old = &old.definition;
    let new = &new.definition;
    let mut dropped =
        dropped_choices(&ClusterChoice::of(&old.selector), &ClusterChoice::of(&new.selector));
    if !old.project.is_empty() && new.project.is_empty() {
        dropped.push(format!("the project {}", old.project));
    }
    no_longer_limited("policy", &new.name, &dropped)
}

pub(crate) fn dropped_choices(old: &ClusterChoice, new: &ClusterChoice) -> Vec<String> {
    let mut dropped = vec![dropped_terms(&old.labels, &new.labels)];
    if !old.ids.is_empty() && new.ids.is_empty() {
        dropped.push(clusters_text(saturating_cast::<u64>(old.ids.len()), &old.ids, 0));
    }
    dropped.retain(|it| !it.is_empty());
    dropped
}

pub(crate) fn no_longer_limited(noun: &str, name: &str, dropped: &[String]) -> Option<Warning> {
    let text = format!("the {noun} {name} is no longer limited to {}", dropped.join(", nor to "));
    (!dropped.is_empty()).then(|| about(WarningKind::WiderScope, noun, name, text))
}
