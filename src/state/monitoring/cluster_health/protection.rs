//! When the failed conditions of a managed cluster, or the absence of its agent, make it unprotected.
//!
//! The agent renews its report once in each *period*, like a lease. Only reports make a failure
//! older, so an outage of the group never does. A failure is *lasting* once its tolerated time is
//! used up. The *cause* is the one condition that the incident of the cluster names.

use muster_log::{ConditionKind, FailedCondition, Protection};

use super::evaluation::Earliest;
use crate::LogTime;
use crate::fleet::Cluster;
use crate::fleet::health::status::Status;
use crate::level::Feature;
use crate::monitoring::Evaluator;
use crate::monitoring::evidence::absence::Absence;
use crate::time::DurationExt as _;

impl Evaluator<'_> {
    /// The condition that makes a cluster with this `status` unprotected at `now`.
    pub(crate) fn evaluate_protection(
        self,
        cluster: &Cluster,
        status: Status,
        now: LogTime,
        next: &mut Earliest,
    ) -> Option<ConditionKind> {
        let protection = cluster.health.protection()?;
        let current = cluster.health.unprotected_cause();
        let renewed = protection.renewed();
        let outages = self.monitoring.outages.since(cluster.region(), renewed);
        let absence = Absence::new(renewed, protection.period(), self.grace(), outages);
        let missing = absence.next_status(Status::Late, LogTime::NEVER);
        let is_absent = missing.is_some_and(|(_, at)| next.is_due_or_schedule(at, now));

        // A cluster that is down has an incident of its own. When it returns, its agent needs a moment.
        let settled = cluster.health.since + protection.period();
        let has_reported_outage = !cluster.problem().is_empty() || status == Status::Recovering;
        let is_up = status < Status::Late && cluster.health.alarm().is_none();
        let can_be_cause = |kind: &ConditionKind| {
            if current == Some(*kind) {
                return true;
            }
            let may_be_consequence = self.fails_in_outages(*kind, has_reported_outage)
                && !(is_up && next.is_due_or_schedule(settled, now));
            if may_be_consequence {
                return false;
            }
            let is_confirmed = self.has_worked_since_failure(cluster, protection, *kind);
            if !is_confirmed {
                // A routine heartbeat causes no evaluation.
                next.add(Some(now + protection.period()));
            }
            is_confirmed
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

    /// Whether a good heartbeat shows that the condition does not fail because of an outage. With a
    /// long interval, the condition fails well before the heartbeats reveal that outage.
    fn has_worked_since_failure(
        self,
        cluster: &Cluster,
        protection: &Protection,
        kind: ConditionKind,
    ) -> bool {
        let needs_proof = self.entry.has(Feature::ConfirmedConditions)
            && cluster.has_agent()
            && self.fails_in_outages(kind, true);
        if !needs_proof {
            return true;
        }

        // A silent agent has missed its renewal by this time. Any other lasting failure began at
        // least three periods before the last renewal.
        let margin = protection.period().times(2);
        let renewed = protection.renewed();
        let failing =
            if kind == ConditionKind::Agent { renewed + margin } else { renewed - margin };
        cluster.problem().is_empty() && self.last_report(cluster) >= failing
    }

    /// Whether the condition fails as a mere consequence of an outage.
    fn fails_in_outages(self, kind: ConditionKind, has_reported_outage: bool) -> bool {
        if !self.entry.has(Feature::Timelines) {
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
    fn lasting_failures(self, protection: &Protection) -> Vec<&FailedCondition> {
        let mut lasting: Vec<&FailedCondition> =
            protection.failures.iter().filter(|failure| failure.tolerated().is_zero()).collect();
        if !self.entry.has(Feature::CompleteConditions) {
            return lasting;
        }
        lasting.sort_by_key(|failure| (!failure.is_unannounced, failure.kind != protection.cause));
        lasting
    }
}
