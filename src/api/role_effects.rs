//! The roles that begin and end in one cluster between two states.

use std::collections::{BTreeMap, BTreeSet};

use muster_log::{AccessPolicy, BoundRole};
use muster_proto::v1::{Effect, EffectKind};
use muster_state::State;
use muster_state::fleet::Cluster;
use muster_state::management::policies::version;
use muster_state::management::restores::AgentPolicies::{Current, Newer, Unknown};
use muster_types::sync_report::BOUND_ROLES_BYTES_MAX;
use prost::Message as _;

use crate::effects::named;

/// A list with less room than this may lack further roles.
const ROLE_BYTES: usize = 512;

/// `old` is none if no policies were in force. `is_touched`: its attributes or one of its policies change.
pub(crate) fn of_cluster(
    id: &str,
    (before, old): (&State, Option<&Cluster>),
    (after, new): (&State, &Cluster),
    is_touched: bool,
) -> Vec<Effect> {
    let of_server = || old.map(|old| policies(before, old)).unwrap_or_default();
    let changes = |had: Vec<&AccessPolicy>| -> Vec<Effect> {
        let has = policies(after, new);
        let unmanaged = u64::from(after.management().clusters().report(id).is_none());
        let by_hand = given_by_hand(before, id, &had);
        let by_hand: Vec<&AccessPolicy> = by_hand.iter().collect();
        let remaining = [has.as_slice(), &by_hand].concat();

        let mut roles = roles_only_in(EffectKind::RolesBegin, &has, &had);
        roles.extend(roles_only_in(EffectKind::RolesEnd, &had, &remaining));
        roles.extend(roles_only_in(EffectKind::RolesStay, &by_hand, &has));
        roles.into_iter().map(|effect| Effect { unmanaged, ..effect }).collect()
    };
    let is_confirmed = after.management().unconfirmed_restore().is_none();
    let adoption = is_confirmed.then(|| named(EffectKind::NewerPoliciesEnd, ""));
    let delay =
        |roles: &[Effect]| (!roles.is_empty()).then(|| named(EffectKind::NewerPoliciesStay, ""));
    let (mut roles, warning) = match (before.agent_policies(id), after.agent_policies(id)) {
        (Newer(bound), Current) => (changes(lost_policies(bound).iter().collect()), adoption),
        (Unknown, Current) => (changes(of_server()), adoption),
        _ if !is_touched => return Vec::new(),
        (Newer(_), _) => (Vec::new(), delay(&changes(of_server()))),
        (_, agent) => {
            let roles = changes(of_server());
            let warning = if matches!(agent, Unknown) { delay(&roles) } else { None };
            (roles, warning)
        }
    };
    roles.extend(warning);
    roles
}

/// The parts of the applied `policies` that the agent has found in its cluster, and never removes.
fn given_by_hand(state: &State, id: &str, policies: &[&AccessPolicy]) -> Vec<AccessPolicy> {
    let Some(report) = state.management().clusters().report(id) else { return Vec::new() };
    let Some(cluster) = state.fleet().get(id) else { return Vec::new() };
    let is_applied = report.policies == version(state.management().policies().of(cluster));
    let bytes: usize = report.bound_roles.iter().map(|role| role.encoded_len() + 2).sum();
    let is_list_complete =
        report.observation.is_some() && bytes < BOUND_ROLES_BYTES_MAX - ROLE_BYTES;
    if !is_applied || !is_list_complete {
        return Vec::new();
    }

    // A role with drift is one that the agent could not bind, or has bound again.
    let own = report.bound_roles.iter().filter(|bound| !bound.is_withdrawn);
    let mut explained: BTreeSet<_> =
        own.map(|bound| (&bound.project, &bound.role, &bound.principal)).collect();
    explained
        .extend(report.drift.iter().map(|drift| (&drift.project, &drift.role, &drift.principal)));

    let mut found = Vec::new();
    for policy in policies {
        for role in &policy.roles {
            let principals = policy
                .principals
                .iter()
                .filter(|name| !explained.contains(&(&policy.project, role, *name)));
            let principals: Vec<String> = principals.cloned().collect();
            if !principals.is_empty() {
                found.push(AccessPolicy {
                    principals,
                    roles: vec![role.clone()],
                    ..(*policy).clone()
                });
            }
        }
    }
    found
}

fn policies<'a>(state: &'a State, cluster: &Cluster) -> Vec<&'a AccessPolicy> {
    state.management().policies().of(cluster).into_iter().map(|policy| &policy.definition).collect()
}

/// Policies without a name that grant what an agent has bound.
fn lost_policies(roles: &[BoundRole]) -> Vec<AccessPolicy> {
    let mut by_role = BTreeMap::<_, BTreeSet<String>>::new();
    for bound in roles.iter().filter(|bound| !bound.is_withdrawn) {
        by_role.entry((&bound.project, &bound.role)).or_default().insert(bound.principal.clone());
    }
    let policies = by_role.into_iter().map(|((project, role), principals)| AccessPolicy {
        principals: principals.into_iter().collect(),
        roles: vec![role.clone()],
        project: project.clone(),
        ..AccessPolicy::default()
    });
    policies.collect()
}

/// What `policies` grant, and `others` do not.
fn roles_only_in(
    kind: EffectKind,
    policies: &[&AccessPolicy],
    others: &[&AccessPolicy],
) -> Vec<Effect> {
    let mut effects = Vec::new();
    let is_shared = |policy: &AccessPolicy| others.iter().any(|other| std::ptr::eq(*other, policy));
    for policy in policies.iter().filter(|policy| !is_shared(policy)) {
        let mut by_roles = BTreeMap::<Vec<String>, Vec<String>>::new();
        for principal in &policy.principals {
            let mut roles = policy.roles.clone();
            for other in others {
                if other.project == policy.project
                    && other.principals.binary_search(principal).is_ok()
                {
                    roles.retain(|role| !other.roles.contains(role));
                }
            }
            if !roles.is_empty() {
                by_roles.entry(roles).or_default().push(principal.clone());
            }
        }
        effects.extend(by_roles.into_iter().map(|(roles, principals)| Effect {
            principals,
            roles,
            project: policy.project.clone(),
            ..named(kind, &policy.name)
        }));
    }
    effects
}
