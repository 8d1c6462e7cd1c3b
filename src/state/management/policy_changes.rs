//! Who gains and loses roles through policies, for the audit log.

use std::collections::{BTreeMap, BTreeSet};

use muster_log::{AccessPolicy, RoleChange};

use crate::role_changes::{Grant, difference};
use crate::{LogTime, State};

fn grants(policy: &AccessPolicy, clusters: &str) -> BTreeSet<Grant> {
    let project = if policy.project.is_empty() {
        String::new()
    } else {
        format!("on project {} ", policy.project)
    };
    let end = policy
        .end()
        .and_then(LogTime::to_proto)
        .and_then(|end| muster_text::format_time(end.seconds, 0));
    let until = end.map_or_default(|end| format!(" until {end}"));
    let place = format!("{project}in {clusters}{until} (policy {})", policy.name);

    let pairs =
        policy.principals.iter().flat_map(|it| policy.roles.iter().map(move |role| (it, role)));
    pairs
        .map(|(principal, role)| Grant {
            place: place.clone(),
            principal: principal.clone(),
            role: role.clone(),
        })
        .collect()
}

pub(super) fn of_policy(name: &str, before: &State, after: &State) -> Vec<RoleChange> {
    let [old, new] = [before, after].map(|state| {
        state.management.policies.get(name).map_or_default(|it| {
            match it.definition.selector.as_str() {
                "" => grants(&it.definition, "all clusters"),
                selector => grants(&it.definition, &format!("the clusters with {selector}")),
            }
        })
    });
    difference(&old, &new)
}

/// For clusters whose attributes have changed. None if they have kept their policies.
pub(crate) fn of_clusters(
    ids: &[String],
    before: &State,
    after: &State,
) -> Option<Vec<RoleChange>> {
    let only_in = |one: &State, other: &State| -> BTreeSet<Grant> {
        let mut by_policy = BTreeMap::<&str, Vec<&str>>::new();
        for id in ids {
            let Some((cluster, twin)) = one.fleet.get(id).zip(other.fleet.get(id)) else {
                continue;
            };
            for policy in after
                .management
                .policies
                .of(id, cluster)
                .into_iter()
                .filter(|it| !it.selects(id, twin))
            {
                by_policy.entry(&policy.definition.name).or_default().push(id);
            }
        }
        let policies = by_policy
            .into_iter()
            .filter_map(|(name, ids)| Some((after.management.policies.get(name)?, ids)));
        policies.flat_map(|(policy, ids)| grants(&policy.definition, &ids.join(", "))).collect()
    };
    let changes = difference(&only_in(before, after), &only_in(after, before));
    (!changes.is_empty()).then_some(changes)
}
