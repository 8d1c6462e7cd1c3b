//! Decides which roles to bind and to remove, and tracks which ones the agent has bound. No IO.

use std::collections::{BTreeMap, BTreeSet};

use muster_base::runtime::clock;
use muster_system::Timestamp;
use muster_types::v1::{AccessPolicy, BoundRole, DriftKind, PolicyDrift};
use serde::{Deserialize, Serialize};

use crate::ROBOT;

const ADMIN: &str = "clusterAdmin";

/// The server stores no more for a cluster.
const DRIFT_MAX: usize = 20;

/// A repair is reported for a day, so that operators can see it.
const REPAIR_SHOWN_US: u64 = 24 * 3600 * 1_000_000;

/// For how long a withdrawn role is watched: a restore of the cluster can bring it back.
const WATCHED_US: u64 = 90 * 24 * 3600 * 1_000_000;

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
    /// Someone else has bound it, so the agent never removes it.
    Found,
    /// Stored before the agent binds it: if it exists, it is the agent's.
    Claimed,
    Bound,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Drift {
    /// A [`DriftKind`].
    kind: i32,
    detail: String,
    since_us: u64,
}

/// A grant that a policy contains, or has contained.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tracked {
    /// The first policy that contains the grant.
    policy: Option<String>,
    pub(super) origin: Option<Origin>,
    drift: Option<Drift>,
    /// When its last policy ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    withdrawn_us: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Add,
    Remove,
    /// No policy grants it any more, but someone else may have bound it.
    Leave,
    /// The cluster is as it should be, and this is the origin of the role.
    Settle(Option<Origin>),
}

impl Tracked {
    fn is_bound(&self) -> bool {
        match self.origin {
            Some(Origin::Bound) => true,
            // A role that pachd keeps refusing is claimed in each round.
            Some(Origin::Claimed) => self.drift.is_none(),
            Some(Origin::Found) | None => false,
        }
    }

    pub(super) fn step(&self, grant: &Grant, binding: &Binding) -> Step {
        let exists = binding.get(&grant.principal).is_some_and(|roles| roles.contains(&grant.role));
        let is_own = matches!(self.origin, Some(Origin::Claimed | Origin::Bound));

        if self.policy.is_some() {
            if !exists {
                return Step::Add;
            }
            let origin = if is_own { Origin::Bound } else { Origin::Found };
            return Step::Settle(Some(origin));
        }

        // No policy grants the role any more.
        if !exists || is_role_of_agent(grant) {
            Step::Settle(None)
        } else if is_own {
            Step::Remove
        } else {
            Step::Leave
        }
    }

    /// Ends all drift but a recent repair.
    pub(super) fn settle(&mut self, origin: Option<Origin>, now: Timestamp) {
        self.origin = origin;
        self.drift.take_if(|drift| {
            origin.is_none()
                || drift.kind != i32::from(DriftKind::Repaired)
                || now.0.saturating_sub(drift.since_us) > REPAIR_SHOWN_US
        });
    }

    pub(super) fn leave(&mut self, now: Timestamp) {
        let detail = "it was also bound in the cluster itself, or came back with a restore";
        self.drifted(DriftKind::LeftBehind, detail.to_owned(), now);
    }

    pub(super) fn drifted(&mut self, kind: DriftKind, detail: String, now: Timestamp) {
        let kind = kind.into();
        let same = self.drift.as_ref().filter(|drift| drift.kind == kind);
        let since_us = same.map_or(now.0, |drift| drift.since_us);
        self.drift = Some(Drift { kind, detail, since_us });
    }
}

/// Whether this is the agent's own role, which the enrollment has bound and no policy removes.
fn is_role_of_agent(grant: &Grant) -> bool {
    grant.project.is_empty() && grant.principal == ROBOT && grant.role == ADMIN
}

/// A list in the file, because keys in JSON must be text.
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
    pub(super) fn replace(&mut self, policies: Vec<AccessPolicy>, now: Timestamp) {
        self.withdraw_all(now);
        for policy in policies {
            self.track(policy);
        }
        self.forget_unused();
    }

    /// Detaches every grant from its policy. The policies that still exist are tracked again.
    fn withdraw_all(&mut self, now: Timestamp) {
        for tracked in self.0.values_mut() {
            tracked.withdrawn_us.take_if(|time| now.0.saturating_sub(*time) > WATCHED_US);
            if tracked.policy.take().is_some() && tracked.origin.is_some() {
                tracked.withdrawn_us = Some(now.0);
            }
        }
    }

    /// Tracks a grant for each principal and role of the policy.
    fn track(&mut self, policy: AccessPolicy) {
        let AccessPolicy { name, principals, roles, project, take_over, .. } = policy;
        for principal in &principals {
            for role in roles.iter().cloned() {
                let grant = Grant { project: project.clone(), principal: principal.clone(), role };
                let tracked = self.0.entry(grant).or_default();
                tracked.policy.get_or_insert_with(|| name.clone());
                if take_over && tracked.origin != Some(Origin::Bound) {
                    tracked.origin = Some(Origin::Claimed);
                }
            }
        }
    }

    fn forget_unused(&mut self) {
        self.0.retain(|_, tracked| *tracked != Tracked::default());
    }

    /// Grants with drift come last, so that what pachd keeps refusing does not delay the others.
    pub(super) fn grants(&self) -> Vec<(Grant, Tracked)> {
        let mut grants: Vec<(Grant, Tracked)> = self.clone().into();
        grants.sort_by_key(|(_, tracked)| tracked.drift.is_some());
        grants
    }

    pub(super) fn claim<'a>(&mut self, grants: impl Iterator<Item = &'a Grant>) {
        for grant in grants {
            self.0.entry(grant.clone()).or_default().origin = Some(Origin::Claimed);
        }
    }

    /// Takes over the roles of an agent whose record is lost.
    pub(super) fn adopt(&mut self, bound: Vec<BoundRole>, left: Vec<BoundRole>, now: Timestamp) {
        let watched = Tracked { withdrawn_us: Some(now.0), ..Tracked::default() };
        // A claimed role is also watched, because its policy may have ended in the meantime.
        let claimed = Tracked { origin: Some(Origin::Claimed), ..watched.clone() };
        let mut foreign = watched.clone();
        foreign.leave(now);

        for (roles, withdrawn) in [(left, foreign), (bound, watched)] {
            for BoundRole { project, principal, role, is_withdrawn } in roles {
                let tracked = if is_withdrawn { &withdrawn } else { &claimed };
                self.0.entry(Grant { project, principal, role }).or_insert_with(|| tracked.clone());
            }
        }
    }

    /// What a successor without this record must know, the most important first.
    pub(super) fn bound(&self) -> impl Iterator<Item = BoundRole> {
        let own = self.0.iter().filter(|(_, tracked)| tracked.is_bound());
        let withdrawn = self.0.iter().filter(|(_, tracked)| {
            !tracked.is_bound() && tracked.policy.is_none() && tracked.withdrawn_us.is_some()
        });
        own.chain(withdrawn).map(|(grant, tracked)| {
            let Grant { project, principal, role } = grant.clone();
            BoundRole { project, principal, role, is_withdrawn: !tracked.is_bound() }
        })
    }

    /// Takes over origin and drift. The policies may have been replaced in the meantime.
    pub(super) fn update(&mut self, grants: Vec<(Grant, Tracked)>) {
        for (grant, Tracked { origin, drift, .. }) in grants {
            let tracked = self.0.entry(grant).or_default();
            tracked.origin = origin;
            tracked.drift = drift;
        }
        self.forget_unused();
    }

    /// The drift to report, the most serious first.
    pub(super) fn drift(&self) -> Vec<PolicyDrift> {
        let drifted = self
            .0
            .iter()
            .filter_map(|(grant, tracked)| Some((grant, tracked, tracked.drift.as_ref()?)));
        let mut drifted: Vec<_> = drifted.collect();

        // Kinds that are not listed have no position, and so come first.
        let lesser =
            [DriftKind::LeftBehind, DriftKind::MissingProject, DriftKind::Repaired].map(i32::from);
        drifted.sort_by_key(|(_, _, drift)| lesser.iter().position(|kind| *kind == drift.kind));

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
            let binding = [(principal.to_owned(), [ADMIN.to_owned()].into())].into();
            let (principal, role) = (principal.to_owned(), ADMIN.to_owned());
            let tracked = Tracked { origin: Some(origin), ..Tracked::default() };
            tracked.step(&Grant { project: String::new(), principal, role }, &binding)
        };
        assert_eq!(step("group:ops", Origin::Bound), Step::Remove);
        assert_eq!(step("group:ops", Origin::Found), Step::Leave);
        assert_eq!(step(ROBOT, Origin::Bound), Step::Settle(None));
    }

    #[test]
    fn grants_are_forgotten_with_their_policy_unless_they_may_be_bound() {
        let roles = vec!["debugger".to_owned(), "repoReader".to_owned()];
        let principals = vec!["group:ops".to_owned()];
        let mut policies = Policies::default();
        policies.replace(
            vec![AccessPolicy { principals, roles, ..AccessPolicy::default() }],
            Timestamp(0),
        );
        let (grant, unclaimed) = policies.grants().remove(0);
        policies.claim([&grant].into_iter());
        policies.replace(Vec::new(), Timestamp(0));
        assert_eq!(policies.0.keys().collect::<Vec<_>>(), [&grant]);
        policies.update(vec![(grant, unclaimed)]);
        assert_eq!(policies.bound().map(|role| role.is_withdrawn).collect::<Vec<_>>(), [true]);
        policies.replace(Vec::new(), Timestamp(WATCHED_US + 1));
        assert_eq!(policies, Policies::default());
    }

    #[test]
    fn a_repair_is_reported_for_a_day_and_other_drift_while_it_lasts() {
        let is_reported = |kind, after| {
            let mut tracked = Tracked::default();
            tracked.drifted(kind, String::new(), Timestamp(5));
            tracked.settle(Some(Origin::Bound), Timestamp(5 + after));
            tracked.drift.is_some()
        };
        assert!(is_reported(DriftKind::Repaired, REPAIR_SHOWN_US));
        assert!(!is_reported(DriftKind::Repaired, REPAIR_SHOWN_US + 1));
        assert!(!is_reported(DriftKind::MissingProject, 0));
    }
}
