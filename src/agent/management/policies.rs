//! Decides which roles to bind and to remove, and tracks which ones the agent has bound. No IO.
//!
//! - A *grant* is one role of one principal, on the cluster or on a project. It has nothing to do
//!   with the OAuth grants of Muster's identity provider.
//! - The *origin* of a grant says who has bound the role. The agent removes only what it has bound
//!   itself, or what a policy with `take_over` has contained.
//! - A grant is *withdrawn* when no policy contains it any more. The agent then *watches* it for a
//!   while, and reports the role if it exists.
//! - *Drift* is a difference between the policies and the cluster.

use std::collections::{BTreeMap, BTreeSet};

use muster_base::runtime::clock;
use muster_system::Timestamp;
use muster_types::sync_report::ROLE_RETURNED;
use muster_types::v1::{AccessPolicy, BoundRole, DriftKind, PolicyDrift};
use serde::{Deserialize, Serialize};

use crate::ROBOT;

const CLUSTER_ADMIN: &str = "clusterAdmin";

const BOUND_IN_CLUSTER: &str =
    "it was also bound in the cluster itself, or came back with a restore";

/// The server stores at most this many drifts for a cluster.
const DRIFT_MAX: usize = 20;

/// A repair binds a role again that was removed in the cluster. It is reported as drift for a day,
/// so that operators can see it.
const REPAIR_SHOWN_US: u64 = 24 * 3600 * 1_000_000;

/// For how long a withdrawn role is watched: a restore of the cluster can bring it back.
const WATCH_PERIOD_US: u64 = 90 * 24 * 3600 * 1_000_000;

/// The roles of each principal on one resource.
pub type Binding = BTreeMap<String, BTreeSet<String>>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Grant {
    /// Empty for the cluster.
    pub(super) project: String,
    pub(super) principal: String,
    pub(super) role: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Origin {
    /// Someone else has bound the role, so the agent never removes it.
    Found,
    /// If the role exists, it counts as bound by the agent. The agent stores a claim before it
    /// binds a role, so that it recognizes the role after a crash. It also claims the roles of a
    /// policy with `take_over`, and the roles that a previous agent has bound.
    Claimed,
    /// The agent has claimed the role, and has then seen it in the cluster.
    Bound,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Drift {
    /// A [`DriftKind`].
    kind: i32,
    detail: String,
    since_us: u64,
}

/// What the agent knows about a grant that a policy contains, or has contained.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tracked {
    /// The name of the first policy that contains the grant; `None` if the grant is withdrawn.
    policy: Option<String>,
    /// `None` until the role is found or claimed, and again once it is removed or refused.
    pub(super) origin: Option<Origin>,
    drift: Option<Drift>,
    /// The start of the watch period, which matters only while `policy` is `None`. Grants that are
    /// still in a policy can have it too, because [`Policies::replace`] first withdraws them all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    withdrawn_us: Option<u64>,
    /// When the last policy with this grant ends, by the agent's clock; `None` if one has no end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ends_us: Option<u64>,
    /// The same end as Muster has sent it, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    server_end: Option<i64>,
    /// The last `server_end` that has passed. A policy that ends no later is over, even if the clock
    /// of Muster is behind and says otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    passed_server_end: Option<i64>,
}

/// What the agent must do about one grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A policy contains the grant, and the role is missing.
    Add,
    /// A policy contains the grant, and the role exists with this origin.
    Keep(Origin),
    /// The grant is withdrawn, and the agent has bound the role.
    Remove,
    /// The grant is withdrawn, but someone else may have bound the role. It is only reported.
    LeaveBehind,
    /// The grant is withdrawn, and the role does not exist.
    AlreadyGone,
    /// The grant is withdrawn, but the agent needs this role to administer the cluster.
    KeepForAgent,
}

impl Tracked {
    /// Whether the report lists the role as bound by the agent.
    fn counts_as_bound(&self) -> bool {
        match self.origin {
            Some(Origin::Bound) => true,
            // pachd may have bound a claimed role already. But a role that pachd keeps refusing is
            // also claimed in each round, so a claim with drift does not count.
            Some(Origin::Claimed) => self.drift.is_none(),
            Some(Origin::Found) | None => false,
        }
    }

    fn withdraw(&mut self, now: Timestamp) {
        // A role without an origin is neither found nor claimed, so it need not be watched.
        if self.policy.is_some() && self.origin.is_some() {
            self.withdrawn_us = Some(now.0);
        }
        self.policy = None;
        self.ends_us = None;
        self.server_end = None;
    }

    pub(super) fn step(&self, grant: &Grant, binding: &Binding) -> Step {
        let exists = binding.get(&grant.principal).is_some_and(|roles| roles.contains(&grant.role));
        let is_bound_by_agent = matches!(self.origin, Some(Origin::Claimed | Origin::Bound));

        if self.policy.is_some() {
            if !exists {
                return Step::Add;
            }
            let origin = if is_bound_by_agent { Origin::Bound } else { Origin::Found };
            return Step::Keep(origin);
        }

        // No policy grants the role any more.
        if !exists {
            Step::AlreadyGone
        } else if is_role_of_agent(grant) {
            Step::KeepForAgent
        } else if is_bound_by_agent {
            Step::Remove
        } else {
            Step::LeaveBehind
        }
    }

    /// Notes that the role exists, as a policy demands. Any drift ends, except for a recent repair.
    pub(super) fn mark_present(&mut self, origin: Origin, now: Timestamp) {
        self.origin = Some(origin);

        let is_recent_repair = self.drift.as_ref().is_some_and(|drift| {
            drift.kind == i32::from(DriftKind::Repaired)
                && now.0.saturating_sub(drift.since_us) <= REPAIR_SHOWN_US
        });
        if !is_recent_repair {
            self.drift = None;
        }
    }

    /// Notes that a withdrawn grant leaves nothing to remove or to report.
    pub(super) fn finish_withdrawal(&mut self) {
        self.origin = None;
        self.drift = None;
    }

    /// Notes that a withdrawn role exists. If it was gone in between, Muster opens an incident. The agent
    /// does not remove it again, because an administrator of the cluster may have given it on purpose.
    pub(super) fn mark_left_behind(&mut self, now: Timestamp) {
        if self.drift.as_ref().is_some_and(|it| it.kind == i32::from(DriftKind::LeftBehind)) {
            return;
        }
        let detail = if self.origin.is_none() { ROLE_RETURNED } else { BOUND_IN_CLUSTER };
        self.set_drift(DriftKind::LeftBehind, detail.to_owned(), now);
    }

    /// Drift that keeps its kind also keeps the time at which it was first seen.
    pub(super) fn set_drift(&mut self, kind: DriftKind, detail: String, now: Timestamp) {
        let kind = kind.into();
        let same_kind = self.drift.as_ref().filter(|drift| drift.kind == kind);
        let since_us = same_kind.map_or(now.0, |drift| drift.since_us);
        self.drift = Some(Drift { kind, detail, since_us });
    }
}

/// Whether this role makes the agent an administrator of the cluster. The enrollment has bound it.
fn is_role_of_agent(grant: &Grant) -> bool {
    grant.project.is_empty() && grant.principal == ROBOT && grant.role == CLUSTER_ADMIN
}

/// The position of a [`DriftKind`] in the report. More serious kinds have lower ranks.
fn report_rank(kind: i32) -> u8 {
    match DriftKind::try_from(kind) {
        Ok(DriftKind::Refused | DriftKind::Kept | DriftKind::Unspecified) | Err(_) => 0,
        Ok(DriftKind::LeftBehind) => 1,
        Ok(DriftKind::MissingProject) => 2,
        Ok(DriftKind::Repaired) => 3,
    }
}

/// The policies of the cluster, split into their grants, together with the withdrawn grants. The
/// record stores them as a list, because keys in JSON must be text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<(Grant, Tracked)>", into = "Vec<(Grant, Tracked)>")]
pub(super) struct Policies(BTreeMap<Grant, Tracked>);

impl From<Vec<(Grant, Tracked)>> for Policies {
    fn from(grants: Vec<(Grant, Tracked)>) -> Policies {
        Policies(grants.into_iter().collect())
    }
}

impl From<Policies> for Vec<(Grant, Tracked)> {
    fn from(policies: Policies) -> Self {
        policies.0.into_iter().collect()
    }
}

impl Policies {
    /// Withdraws all grants, and then tracks the grants of `policies`. Origins and drift carry over.
    /// The clock of the agent is `seconds_ahead` of Muster's, by which the policies end.
    pub(super) fn replace(
        &mut self,
        policies: Vec<AccessPolicy>,
        seconds_ahead: i64,
        now: Timestamp,
    ) {
        self.withdraw_all(now);
        for policy in policies {
            self.track(policy, seconds_ahead);
        }
        self.withdraw_ended(now);
    }

    /// Detaches every grant from its policy. Also ends the watch periods that have run out.
    fn withdraw_all(&mut self, now: Timestamp) {
        for tracked in self.0.values_mut() {
            if tracked.withdrawn_us.is_some_and(|time| now.0.saturating_sub(time) > WATCH_PERIOD_US)
            {
                tracked.withdrawn_us = None;
                tracked.passed_server_end = None;
            }
            tracked.withdraw(now);
        }
    }

    /// Keeps the remaining time of each grant when the agent's clock has been set by this amount.
    pub(super) fn shift_ends(&mut self, step_us: i64) {
        for ends_us in self.0.values_mut().filter_map(|tracked| tracked.ends_us.as_mut()) {
            *ends_us = ends_us.saturating_add_signed(step_us);
        }
    }

    /// The earliest end of a grant.
    pub(super) fn next_end(&self) -> Option<Timestamp> {
        self.0.values().filter_map(|tracked| tracked.ends_us).min().map(Timestamp)
    }

    /// Withdraws the grants whose policies have ended. The agent does not wait for Muster to say so.
    pub(super) fn withdraw_ended(&mut self, now: Timestamp) {
        for tracked in self.0.values_mut() {
            if tracked.ends_us.is_some_and(|ends_us| ends_us <= now.0) {
                // Only a role that has existed is watched, and forgotten after that.
                if tracked.origin.is_some() {
                    tracked.passed_server_end = tracked.server_end;
                }
                tracked.withdraw(now);
            }
        }
        self.forget_unused();
    }

    /// Tracks a grant for each principal and role of the policy.
    fn track(&mut self, policy: AccessPolicy, seconds_ahead: i64) {
        let AccessPolicy { name, principals, roles, project, take_over, end, .. } = policy;
        let server_end = end.map(|end| end.seconds);
        let own_end = server_end.map(|end| end.saturating_add(seconds_ahead));
        let ends_us = own_end.map(|end| u64::try_from(end).unwrap_or(0).saturating_mul(1_000_000));

        for principal in &principals {
            for role in roles.iter().cloned() {
                let grant = Grant { project: project.clone(), principal: principal.clone(), role };
                let tracked = self.0.entry(grant).or_default();
                if server_end.is_some() && server_end <= tracked.passed_server_end {
                    continue;
                }

                let outlasts_others = match tracked.ends_us {
                    Some(other) => ends_us.is_none_or(|own| own > other),
                    None => tracked.policy.is_none(),
                };
                if outlasts_others {
                    tracked.ends_us = ends_us;
                    tracked.server_end = server_end;
                }
                tracked.policy.get_or_insert_with(|| name.clone());
                // With `take_over`, a role that was bound by hand also ends with the policy.
                if take_over && tracked.origin != Some(Origin::Bound) {
                    tracked.origin = Some(Origin::Claimed);
                }
            }
        }
    }

    /// Deletes the grants that have no policy, no origin and no drift, and are not watched.
    fn forget_unused(&mut self) {
        self.0.retain(|_, tracked| *tracked != Tracked::default());
    }

    /// Grants with drift come last, so that what pachd keeps refusing does not delay the others.
    pub(super) fn grants(&self) -> Vec<(Grant, Tracked)> {
        let mut grants: Vec<(Grant, Tracked)> = self.clone().into();
        grants.sort_by_key(|(_, tracked)| tracked.drift.is_some());
        grants
    }

    /// Whether the role, if it exists, counts as bound by the agent.
    pub(super) fn has_bound(&self, grant: &Grant) -> bool {
        self.0.get(grant).is_some_and(Tracked::counts_as_bound)
    }

    pub(super) fn grants_now(&self, grant: &Grant) -> bool {
        self.0.get(grant).is_some_and(|tracked| tracked.policy.is_some())
    }

    /// The roles count as bound by somebody else, so the agent never removes them.
    pub(super) fn disown(&mut self, grants: impl Iterator<Item = Grant>) {
        for grant in grants {
            if self.grants_now(&grant) {
                self.0.entry(grant).or_default().origin = Some(Origin::Found);
            } else {
                self.0.remove(&grant);
            }
        }
    }

    pub(super) fn claim<'a>(&mut self, grants: impl Iterator<Item = &'a Grant>) {
        for grant in grants {
            self.0.entry(grant.clone()).or_default().origin = Some(Origin::Claimed);
        }
    }

    /// Continues from the report of a previous agent, whose record no longer exists. `reported` is
    /// its [`Policies::roles_for_successor`], and `left_behind` its drift of that kind. Grants that
    /// are tracked already stay as they are.
    pub(super) fn adopt(
        &mut self,
        reported: Vec<BoundRole>,
        left_behind: Vec<BoundRole>,
        now: Timestamp,
    ) {
        let watched = Tracked { withdrawn_us: Some(now.0), ..Tracked::default() };
        // A claimed role is also watched, because its policy may have ended in the meantime.
        let claimed = Tracked { origin: Some(Origin::Claimed), ..watched.clone() };
        let mut watched_with_drift = watched.clone();
        watched_with_drift.set_drift(DriftKind::LeftBehind, BOUND_IN_CLUSTER.to_owned(), now);

        // These roles come first, so that a role in both lists keeps its drift.
        for role in left_behind {
            let tracked = if role.is_withdrawn { &watched_with_drift } else { &claimed };
            self.insert_if_new(role, tracked);
        }
        for role in reported {
            let tracked = if role.is_withdrawn { &watched } else { &claimed };
            self.insert_if_new(role, tracked);
        }
    }

    fn insert_if_new(&mut self, role: BoundRole, tracked: &Tracked) {
        let BoundRole { project, principal, role, .. } = role;
        self.0.entry(Grant { project, principal, role }).or_insert_with(|| tracked.clone());
    }

    /// The roles that the server keeps for a later agent without this record. The report may cut
    /// the list, so the roles that the agent has bound come before the ones that it only watches.
    pub(super) fn roles_for_successor(&self) -> impl Iterator<Item = BoundRole> {
        let bound = self.0.iter().filter(|(_, tracked)| tracked.counts_as_bound());
        let withdrawn = self.0.iter().filter(|(_, tracked)| {
            !tracked.counts_as_bound() && tracked.policy.is_none() && tracked.withdrawn_us.is_some()
        });
        bound.chain(withdrawn).map(|(grant, tracked)| {
            let Grant { project, principal, role } = grant.clone();
            BoundRole { project, principal, role, is_withdrawn: !tracked.counts_as_bound() }
        })
    }

    /// Writes back the copies from [`Policies::grants`]. Only origin and drift are written, because
    /// the policies may have been replaced in the meantime.
    pub(super) fn update(&mut self, grants: Vec<(Grant, Tracked)>) {
        for (grant, Tracked { origin, drift, .. }) in grants {
            let tracked = self.0.entry(grant).or_default();
            tracked.origin = origin;
            tracked.drift = drift;
        }
        self.forget_unused();
    }

    /// Like [`Policies::update`], for what a comparison of `compared` with the cluster has found. A role that
    /// a policy has taken over since then keeps its claim, and the next round compares it again.
    pub(super) fn update_after_comparison(
        &mut self,
        compared: &Policies,
        mut grants: Vec<(Grant, Tracked)>,
    ) {
        grants.retain(|(grant, _)| self.origin(grant) == compared.origin(grant));
        self.update(grants);
    }

    fn origin(&self, grant: &Grant) -> Option<Origin> {
        self.0.get(grant)?.origin
    }

    /// The drift to report, the most serious first.
    pub(super) fn drift(&self) -> Vec<PolicyDrift> {
        let mut drifted = Vec::new();
        for (grant, tracked) in &self.0 {
            if let Some(drift) = &tracked.drift {
                drifted.push((grant, tracked, drift));
            }
        }
        drifted.sort_by_key(|(_, _, drift)| report_rank(drift.kind));

        let messages = drifted.into_iter().map(|(grant, tracked, drift)| PolicyDrift {
            kind: drift.kind,
            policy: tracked.policy.clone().unwrap_or_default(),
            project: grant.project.clone(),
            principal: grant.principal.clone(),
            role: grant.role.clone(),
            detail: drift.detail.clone(),
            since: Some(clock::to_message(Timestamp(drift.since_us))),
        });
        messages.take(DRIFT_MAX).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_withdrawn_role_is_removed_also_from_the_last_administrator() {
        let step = |principal: &str, origin| {
            let binding = [(principal.to_owned(), [CLUSTER_ADMIN.to_owned()].into())].into();
            let (principal, role) = (principal.to_owned(), CLUSTER_ADMIN.to_owned());
            let tracked = Tracked { origin: Some(origin), ..Tracked::default() };
            tracked.step(&Grant { project: String::new(), principal, role }, &binding)
        };
        assert_eq!(step("group:ops", Origin::Bound), Step::Remove);
        assert_eq!(step("group:ops", Origin::Found), Step::LeaveBehind);
        assert_eq!(step(ROBOT, Origin::Bound), Step::KeepForAgent);
    }

    #[test]
    fn grants_are_forgotten_with_their_policy_unless_they_may_be_bound() {
        let roles = vec!["debugger".to_owned(), "repoReader".to_owned()];
        let principals = vec!["group:ops".to_owned()];
        let mut policies = Policies::default();
        policies.replace(
            vec![AccessPolicy { principals, roles, ..AccessPolicy::default() }],
            0,
            Timestamp(0),
        );
        let (grant, unclaimed) = policies.grants().remove(0);
        policies.claim([&grant].into_iter());
        policies.replace(Vec::new(), 0, Timestamp(0));
        assert_eq!(policies.0.keys().collect::<Vec<_>>(), [&grant]);
        policies.update(vec![(grant, unclaimed)]);
        assert_eq!(
            policies.roles_for_successor().map(|role| role.is_withdrawn).collect::<Vec<_>>(),
            [true]
        );
        policies.replace(Vec::new(), 0, Timestamp(WATCH_PERIOD_US + 1));
        assert_eq!(policies, Policies::default());
    }

    #[test]
    fn a_role_that_is_taken_over_during_a_comparison_stays_claimed() {
        let policy = |take_over| AccessPolicy {
            principals: vec!["group:ops".to_owned()],
            roles: vec!["debugger".to_owned()],
            take_over,
            ..AccessPolicy::default()
        };
        for (take_over, expected) in [(false, Origin::Found), (true, Origin::Claimed)] {
            let mut policies = Policies::default();
            policies.replace(vec![policy(false)], 0, Timestamp(0));
            let compared = policies.clone();
            let (grant, mut found) = compared.grants().remove(0);
            found.mark_present(Origin::Found, Timestamp(0));

            policies.replace(vec![policy(take_over)], 0, Timestamp(0));
            policies.update_after_comparison(&compared, vec![(grant.clone(), found)]);
            assert_eq!(policies.origin(&grant), Some(expected));
        }
    }

    #[test]
    fn a_role_ends_with_the_last_of_its_policies() {
        let policy = |role: &str, end: Option<i64>| AccessPolicy {
            principals: vec!["group:ops".to_owned()],
            roles: vec![role.to_owned()],
            end: end.map(|seconds| prost_types::Timestamp { seconds, nanos: 0 }),
            ..AccessPolicy::default()
        };
        let ends =
            [("a", Some(20)), ("a", Some(10)), ("b", Some(10)), ("b", None), ("c", Some(10))];
        let mut policies = Policies::default();
        policies.replace(ends.map(|(role, end)| policy(role, end)).into(), 0, Timestamp(0));

        for (seconds, roles) in [(9, "abc"), (10, "ab"), (20, "b")] {
            policies.withdraw_ended(Timestamp(seconds * 1_000_000));
            assert_eq!(policies.0.keys().map(|it| it.role.as_str()).collect::<String>(), roles);
        }
        assert_eq!(policies.next_end(), None);
    }

    #[test]
    fn an_ended_role_does_not_return_with_a_server_whose_clock_is_behind() {
        let until = |seconds| {
            vec![AccessPolicy {
                principals: vec!["group:ops".to_owned()],
                roles: vec![CLUSTER_ADMIN.to_owned()],
                end: Some(prost_types::Timestamp { seconds, nanos: 0 }),
                ..AccessPolicy::default()
            }]
        };
        let mut policies = Policies::default();
        policies.replace(until(100), 0, Timestamp(0));
        let (grant, _) = policies.grants().remove(0);
        policies.claim([&grant].into_iter());

        // Muster has stopped at second 10, and continues from there.
        let now = Timestamp(1000 * 1_000_000);
        policies.withdraw_ended(now);
        policies.replace(until(100), 990, now);
        assert_eq!(policies.0[&grant].policy, None);

        policies.replace(until(200), 990, now);
        assert_eq!(policies.next_end(), Some(Timestamp(1190 * 1_000_000)));
    }

    #[test]
    fn a_repair_is_reported_for_a_day_and_other_drift_while_it_lasts() {
        let is_reported = |kind, after| {
            let mut tracked = Tracked::default();
            tracked.set_drift(kind, String::new(), Timestamp(5));
            tracked.mark_present(Origin::Bound, Timestamp(5 + after));
            tracked.drift.is_some()
        };
        assert!(is_reported(DriftKind::Repaired, REPAIR_SHOWN_US));
        assert!(!is_reported(DriftKind::Repaired, REPAIR_SHOWN_US + 1));
        assert!(!is_reported(DriftKind::MissingProject, 0));
    }
}
