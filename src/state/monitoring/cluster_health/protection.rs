//! When the failed conditions of a managed cluster, or the absence of its agent, make it unprotected.
//!
//! The agent renews its report once in each *period*, like a lease. Only reports make a failure
//! older, so an outage of the group never does. A failure is *lasting* once its tolerated time is
//! used up. The *cause* is the one condition that the incident of the cluster names.

use muster_hooks::mutant;
use muster_log::{ConditionKind, FailedCondition, Protection};

use crate::LogTime;
use crate::fleet::Cluster;
use crate::level::Feature;
use crate::management::conditions::{AGENT_SILENT, Condition, ConditionOutcome};
use crate::monitoring::Monitoring;
use crate::monitoring::cluster_health::evaluation::Earliest;
use crate::monitoring::cluster_health::record::ClusterHealth;
use crate::monitoring::cluster_health::status::Status;
use crate::monitoring::evidence::absence::Absence;
use crate::time::DurationExt as _;

/// For how many periods a report is believed.
const VALID_PERIODS: u64 = 2;

/// For how many periods a condition may fail without an incident, as during a restart.
const TOLERATED_PERIODS: u64 = 3;

pub(crate) fn is_expired(protection: &Protection, now: LogTime) -> bool {
    let age = now - protection.renewed();
    age > protection.period().times(VALID_PERIODS) && !mutant!(ReportEverlasting)
}

/// The failures after a report with these conditions, which has arrived at `now`.
pub(crate) fn failures(
    before: &Protection,
    conditions: Vec<Condition>,
    now: LogTime,
) -> Vec<FailedCondition> {
    let elapsed = (now - before.renewed()).min(before.period());
    let failure = |Condition { kind, outcome }| {
        let known = before.failures.iter().find(|failure| failure.kind() == kind);
        let detail = match outcome {
            ConditionOutcome::Ok => return None,
            ConditionOutcome::Unknown(_) => return known.cloned(),
            ConditionOutcome::Pending(detail) => detail.to_owned(),
            ConditionOutcome::Failed(detail) => detail,
        };
        let tolerated = match known {
            Some(known) if !mutant!(FailureTolerated) => known.tolerated().saturating_sub(elapsed),
            Some(_) | None => before.period().times(TOLERATED_PERIODS),
        };
        let failure = FailedCondition { kind: kind.into(), detail, ..FailedCondition::default() };
        Some(failure.with_tolerated(tolerated))
    };
    conditions.into_iter().filter_map(failure).collect()
}

/// Marks the failures that have become lasting while the cluster was unprotected for another cause.
/// An acknowledgement of that cause must not hide them.
pub(crate) fn mark_unannounced(before: &Protection, failures: &mut [FailedCondition]) {
    if before.cause() == ConditionKind::Unspecified {
        return;
    }
    for failure in failures {
        let known = before.failures.iter().find(|known| known.kind == failure.kind);
        let was_announced = failure.kind == before.cause
            || known.is_some_and(|known| known.tolerated().is_zero() && !known.is_unannounced);
        failure.is_unannounced = failure.tolerated().is_zero() && !was_announced;
    }
}

impl ClusterHealth {
    pub fn protection(&self) -> Option<&Protection> {
        self.irregular.as_ref()?.protection.as_deref()
    }

    fn protection_mut(&mut self) -> Option<&mut Protection> {
        self.irregular.as_mut()?.protection.as_deref_mut()
    }

    pub(crate) fn set_protection(&mut self, protection: Protection) {
        self.irregular.get_or_insert_default().protection = Some(Box::new(protection));
    }

    /// The condition that makes the cluster unprotected, as of the last evaluation.
    pub fn unprotected(&self) -> Option<ConditionKind> {
        let cause = self.protection()?.cause();
        if cause == ConditionKind::Unspecified { None } else { Some(cause) }
    }

    /// The detail of the condition that makes the cluster unprotected.
    pub(crate) fn unprotected_reason(&self) -> &str {
        let mut failures =
            self.protection().into_iter().flat_map(|protection| &protection.failures);
        failures
            .find(|failure| Some(failure.kind()) == self.unprotected())
            .map_or("", |failure| &failure.detail)
    }

    pub(crate) fn set_unprotected(&mut self, cause: Option<ConditionKind>) {
        let Some(protection) = self.protection_mut() else { return };
        if cause == Some(ConditionKind::Agent) && protection.cause() != ConditionKind::Agent {
            // The absence is stored as a failure, so that an outage cannot excuse it afterwards.
            let kind = ConditionKind::Agent.into();
            let detail = AGENT_SILENT.to_owned();
            protection
                .failures
                .insert(0, FailedCondition { kind, detail, ..FailedCondition::default() });
        }

        let cause = cause.unwrap_or_default();
        if cause != protection.cause() {
            // Failures that begin together have one incident, which names the most basic one.
            for failure in &mut protection.failures {
                failure.is_unannounced = false;
            }
        }
        protection.set_cause(cause);
    }
}

impl Monitoring {
    /// The condition that makes a cluster with this `status` unprotected at `now`.
    pub(crate) fn evaluate_protection(
        &self,
        cluster: &Cluster,
        status: Status,
        now: LogTime,
        next: &mut Earliest,
    ) -> Option<ConditionKind> {
        let protection = cluster.health.protection()?;
        let current = cluster.health.unprotected();
        let renewed = protection.renewed();
        let outages = self.outages.since(cluster.region(), renewed);
        let absence = Absence::new(renewed, protection.period(), self.grace(), outages);
        let missing = absence.next_status(Status::Late, LogTime::NEVER);
        let is_absent = missing.is_some_and(|(_, at)| next.has_come(at, now));

        // A cluster that is down has an incident of its own. When it returns, its agent needs a moment.
        let settled = cluster.health.since + protection.period();
        let has_reported_outage = !cluster.problem().is_empty() || status == Status::Recovering;
        let is_up = status < Status::Late && cluster.health.alarm().is_none();
        let can_be_cause = |kind: &ConditionKind| {
            !self.fails_in_outages(*kind, has_reported_outage)
                || current == Some(*kind)
                || (is_up && next.has_come(settled, now))
        };

        let lasting = self.lasting_failures(protection);
        let silent_agent = is_absent.then_some(ConditionKind::Agent);
        let mut causes =
            silent_agent.into_iter().chain(lasting.into_iter().map(FailedCondition::kind));
        let cause = causes.find(can_be_cause);

        // The cluster is protected again only when nothing fails.
        if cause.is_none() && !protection.failures.is_empty() {
            return current;
        }
        cause
    }

    /// Whether the condition fails as a mere consequence of an outage.
    fn fails_in_outages(&self, kind: ConditionKind, has_reported_outage: bool) -> bool {
        if !self.has(Feature::Timelines) {
            return self.fails_in_outages_at_level_7(kind, has_reported_outage);
        }
        // A login that cannot start fails both a probe and the condition `client`.
        if kind <= ConditionKind::Pachd || kind == ConditionKind::Client {
            return true;
        }
        // A read-only database fails a probe, and refuses locks and policies. The agent also
        // reports a pachd without a license as down.
        has_reported_outage
            && matches!(
                kind,
                ConditionKind::Locks | ConditionKind::Policies | ConditionKind::License
            )
    }

    /// A new failure comes first, then the current cause, and then the most basic one.
    fn lasting_failures<'p>(&self, protection: &'p Protection) -> Vec<&'p FailedCondition> {
        let mut lasting: Vec<&FailedCondition> =
            protection.failures.iter().filter(|failure| failure.tolerated().is_zero()).collect();
        if !self.has(Feature::CompleteConditions) {
            return lasting;
        }
        lasting.sort_by_key(|failure| (!failure.is_unannounced, failure.kind != protection.cause));
        lasting
    }
}
