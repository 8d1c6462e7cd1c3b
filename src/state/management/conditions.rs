//! The conditions under which a managed cluster enforces locks and policies. They are computed from
//! the last report of its agent, the age of that report, and the current state. The conditions in
//! turn decide whether locks and policies are shown as "applied".
//!
//! `checks` has the rule of each condition, and `docs/guides/management.md` lists them.

use muster_log::{ConditionKind as Kind, SyncReport};

use super::Agents;
use super::checks::Checks;
use crate::LogTime;
use crate::fleet::health::conditions::{AGENT_SILENT, CONDITIONS};
use crate::fleet::health::protection;

/// If one of these conditions fails, a locked user can use the cluster, whatever the agent has revoked.
const LOCK_BYPASSES: [Kind; 3] = [Kind::Auth, Kind::Deployment, Kind::Login];

/// If one of these conditions fails, neither locks nor policies count as enforced.
const BASICS: [Kind; 5] = [Kind::Agent, Kind::Pachd, Kind::Auth, Kind::Token, Kind::Deployment];

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConditionOutcome {
    Ok,
    /// The server has a change that the cluster has not applied yet.
    Pending(&'static str),
    Failed(String),
    /// The condition cannot be judged, for this reason. That is no failure.
    Unknown(&'static str),
}

#[derive(Clone, Debug)]
pub struct Condition {
    pub kind: Kind,
    pub outcome: ConditionOutcome,
}

#[derive(Clone, Debug)]
pub struct Conditions {
    /// All conditions, beginning with the most basic one.
    pub all: Vec<Condition>,
}

impl Conditions {
    /// The detail of the first failure among the basic conditions and these further ones.
    fn failure_in_basics_or(&self, further: &[Kind]) -> Option<&str> {
        for Condition { kind, outcome } in &self.all {
            if let ConditionOutcome::Failed(detail) = outcome
                && (BASICS.contains(kind) || further.contains(kind))
            {
                return Some(detail.as_str());
            }
        }
        None
    }

    fn is_ok(&self, kind: Kind) -> bool {
        self.all
            .iter()
            .any(|condition| condition.kind == kind && condition.outcome == ConditionOutcome::Ok)
    }

    /// The failure that keeps the cluster from enforcing further locks.
    pub fn lock_obstacle(&self) -> Option<&str> {
        self.failure_in_basics_or(&[Kind::Locks, Kind::Login])
    }

    /// The failure that keeps the agent from reading this cluster.
    pub fn basic_failure(&self) -> Option<&str> {
        self.failure_in_basics_or(&[])
    }

    pub fn are_locks_applied(&self) -> bool {
        self.is_ok(Kind::Locks) && self.lock_obstacle().is_none()
    }

    pub fn are_policies_applied(&self) -> bool {
        self.is_ok(Kind::Policies) && self.failure_in_basics_or(&[Kind::License]).is_none()
    }
}

/// The revision up to which the current agent has applied locks. `report.locks` never decreases, so
/// it may come from a previous agent, and counts only if the report has no observation.
pub(super) fn applied_locks(report: &SyncReport) -> u64 {
    report.observation.as_ref().map_or(report.locks, |observation| observation.locks)
}

impl Agents<'_> {
    /// The conditions of a cluster at the time `now`. Returns none unless the cluster is managed.
    pub fn conditions(self, id: &str, now: LogTime) -> Option<Conditions> {
        let mut all = self.reported_conditions(id, now)?;

        let agent_outcome = match self.fleet.get(id)?.health.protection() {
            // The time of the last report is stored only from feature level 4.
            None => ConditionOutcome::Unknown("not all replicas are upgraded"),
            Some(renewal) if renewal.is_superseded || protection::is_expired(renewal, now) => {
                for condition in &mut all {
                    condition.outcome = ConditionOutcome::Unknown("the last report is too old");
                }
                ConditionOutcome::Failed(AGENT_SILENT.to_owned())
            }
            Some(_) => ConditionOutcome::Ok,
        };

        // `Kind::Agent` is the first entry of `CONDITIONS`.
        all.first_mut()?.outcome = agent_outcome;
        Some(Conditions { all })
    }

    /// Whether the last report, however old it is, shows that locked users can get into the cluster. Nothing
    /// else takes a confirmation back: revoked tokens stay revoked while an agent is away.
    pub fn are_locks_bypassed(self, id: &str, now: LogTime) -> bool {
        Checks::new(self, id, now).is_some_and(|checks| {
            LOCK_BYPASSES
                .into_iter()
                .any(|kind| matches!(checks.outcome(kind), ConditionOutcome::Failed(_)))
        })
    }

    /// When a cluster has confirmed the lock or unlock with this revision, if that is still known.
    pub fn lock_confirmed_at(self, id: &str, revision: u64) -> Option<LogTime> {
        let mut all = self.management.clusters.get(id)?.lock_confirmations.iter();
        let confirmation =
            all.find(|it| it.after_revision < revision && revision <= it.revision)?;
        Some(LogTime::from_micros(confirmation.confirmed_us))
    }

    /// The conditions by the content of the last report, however old that report is.
    pub(super) fn reported_conditions(self, id: &str, now: LogTime) -> Option<Vec<Condition>> {
        let checks = Checks::new(self, id, now)?;
        Some(CONDITIONS.map(|(kind, ..)| Condition { kind, outcome: checks.outcome(kind) }).into())
    }

    /// Why a login to a managed cluster cannot be completed, although pachd can start it. `None` also if
    /// the last report of the agent is too old to tell.
    pub fn login_refusal(self, id: &str, now: LogTime) -> Option<String> {
        let renewal = self.fleet.get(id)?.health.protection()?;
        if renewal.is_superseded || protection::is_expired(renewal, now) {
            return None;
        }
        Checks::new(self, id, now)?.login_refusal()
    }

    /// Whether the agent should ask pachd for a heartbeat, whose arrival shows that pachd still
    /// gets its license from this server.
    pub(super) fn wants_heartbeat(self, id: &str, now: LogTime) -> bool {
        Checks::new(self, id, now).is_some_and(|checks| checks.wants_heartbeat())
    }
}
