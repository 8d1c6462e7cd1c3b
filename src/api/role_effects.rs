//! The roles that begin and end in one cluster between two states.
//!
//! After a restore, an agent may enforce *newer* policies, which the restore has discarded at the
//! server. Changes at the server do not affect such a cluster until its agent follows the server again.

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

/// One cluster in the states before and after a change.
pub(crate) struct ClusterRoles<'a> {
    pub(crate) id: &'a str,
    pub(crate) before: &'a State,
    pub(crate) after: &'a State,
    /// None if no policies were in force in the cluster.
    pub(crate) old: Option<&'a Cluster>,
    pub(crate) new: &'a Cluster,
    /// Whether the attributes of the cluster or one of its policies change.
    pub(crate) is_touched: bool,
}

impl ClusterRoles<'_> {
    pub(crate) fn effects(&self) -> Vec<Effect> {
        let is_confirmed = self.after.management().unconfirmed_restore().is_none();
        let adoption = is_confirmed.then(|| named(EffectKind::NewerPoliciesEnd, ""));
        let delay = |roles: &[Effect]| {
            (!roles.is_empty()).then(|| named(EffectKind::NewerPoliciesStay, ""))
        };

        let agent_before = self.before.agents().agent_policies(self.id);
        let agent_after = self.after.agents().agent_policies(self.id);
        let (mut roles, warning) = match (agent_before, agent_after) {
            (Newer(bound), Current) => {
                let discarded = discarded_policies(bound);
                let had: Vec<&AccessPolicy> = discarded.iter().collect();
                (self.changes_from(&had), adoption)
            }
            (Unknown, Current) => (self.changes_at_server(), adoption),
            _ if !self.is_touched => return Vec::new(),
            (Newer(_), _) => (Vec::new(), delay(&self.changes_at_server())),
            (_, Unknown) => {
                let roles = self.changes_at_server();
                let warning = delay(&roles);
                (roles, warning)
            }
            _ => (self.changes_at_server(), None),
        };
        roles.extend(warning);
        roles
    }

    /// The changes if the cluster had the policies that the server stores for it.
    fn changes_at_server(&self) -> Vec<Effect> {
        let had = self.old.map_or_default(|old| policies(self.before, self.id, old));
        self.changes_from(&had)
    }

    fn changes_from(&self, had: &[&AccessPolicy]) -> Vec<Effect> {
        let has = policies(self.after, self.id, self.new);
        let unmanaged = u64::from(self.after.management().clusters().report(self.id).is_none());
        let unbound = not_bound_by_agent(self.before, self.id, had);
        let unbound: Vec<&AccessPolicy> = unbound.iter().collect();
        let remaining = [has.as_slice(), &unbound].concat();
        let fate_of_unbound = if is_report_conclusive(self.before, self.id) {
            EffectKind::RolesStay
        } else {
            EffectKind::RolesMayEnd
        };

        let mut roles = roles_only_in(EffectKind::RolesBegin, &has, had);
        roles.extend(roles_only_in(EffectKind::RolesEnd, had, &remaining));
        roles.extend(roles_only_in(fate_of_unbound, &unbound, &has));
        roles.into_iter().map(|effect| Effect { unmanaged, ..effect }).collect()
    }
}

/// Whether a role of a policy that the agent's report lacks must have been given by hand. Otherwise
/// the agent may be about to bind it, or its list may be cut off.
fn is_report_conclusive(state: &State, id: &str) -> bool {
    let Some(report) = state.management().clusters().report(id) else { return false };
    let Some(cluster) = state.fleet().get(id) else { return false };

    let is_applied = report.policies == version(state.management().policies().of(id, cluster));
    let bytes: usize = report.bound_roles.iter().map(|role| role.encoded_len() + 2).sum();
    is_applied && report.observation.is_some() && bytes < BOUND_ROLES_BYTES_MAX - ROLE_BYTES
}

/// The parts of `policies` that the agent has not reported as its own. It removes only its own roles.
fn not_bound_by_agent(state: &State, id: &str, policies: &[&AccessPolicy]) -> Vec<AccessPolicy> {
    let Some(report) = state.management().clusters().report(id) else { return Vec::new() };

    // A role with drift is one that the agent could not bind, or has bound again.
    let bound_by_agent = report.bound_roles.iter().filter(|bound| !bound.is_withdrawn);
    let mut explained: BTreeSet<_> =
        bound_by_agent.map(|bound| (&bound.project, &bound.role, &bound.principal)).collect();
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

fn policies<'a>(state: &'a State, id: &str, cluster: &Cluster) -> Vec<&'a AccessPolicy> {
    state
        .management()
        .policies()
        .of(id, cluster)
        .into_iter()
        .map(|policy| &policy.definition)
        .collect()
}

/// Policies without a name that grant what an agent has bound.
fn discarded_policies(roles: &[BoundRole]) -> Vec<AccessPolicy> {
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
            let roles = exclusive_roles(policy, principal, others);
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

/// The roles that `policy` grants to the principal, and `others` do not.
fn exclusive_roles(
    policy: &AccessPolicy,
    principal: &str,
    others: &[&AccessPolicy],
) -> Vec<String> {
    let mut roles = policy.roles.clone();
    for other in others.iter().filter(|other| other.project == policy.project) {
        if other.principals.binary_search_by(|name| name.as_str().cmp(principal)).is_ok() {
            roles.retain(|role| !other.roles.contains(role));
        }
    }
    roles
}
