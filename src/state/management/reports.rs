//! Stores what an agent reports about its cluster.
//!
//! Each call of an agent carries a report. [`Agents::sync_record`] decides whether the call needs a
//! log entry, and `RecordSyncs` applies that entry. An unchanged report is only *renewed*, which
//! shows that the agent still runs. The cluster's `Protection` holds the time of the last renewal
//! and the conditions that have failed. `stored_report` converts a report to its stored form.

use std::time::Duration;

use muster_log::{
    ConditionKind, LockConfirmation, ManagedCluster, Protection, RecordSyncs, Rejection,
    SyncRecord, SyncReport,
};
use muster_system::saturating_cast;
use muster_types::v1::SyncRequest;
use prost::Message as _;

use super::conditions::{Condition, ConditionOutcome, applied_locks};
use super::restores::AgentPolicies;
use super::rotation::agent_name;
use super::{AgentHandler, Agents, failures, require_management};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::fleet::health::protection;
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::secret::{self, cluster_secret_digest};
use crate::time::DurationExt as _;
use crate::{LogTime, State, limits, owner};

/// The shortest report period, which is longer than an agent waits before it repeats a failed call.
const PERIOD_MIN: Duration = Duration::from_secs(4);

/// The report period grows with a very large fleet. Each agent renews its report twice in a period,
/// so this value limits the fleet to 1,000 renewals in a second.
const PERIOD_PER_CLUSTER: Duration = Duration::from_millis(2);

/// Whether pachd has a valid secret of its OIDC client. Only the holder of the data key can tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientSecret {
    Valid,
    Wrong,
    Unknown,
}

impl<'a> Agents<'a> {
    /// The time within which each agent must renew its report.
    pub fn report_period(self) -> Duration {
        let clusters = saturating_cast::<u64>(self.management.clusters.count());
        self.monitoring.grace().max(PERIOD_MIN).max(PERIOD_PER_CLUSTER.times(clusters))
    }

    fn protection(self, id: &str) -> Option<&'a Protection> {
        self.fleet.get(id)?.health.protection()
    }

    /// How long the server may hold an agent's call while nothing is new: half a report period, so
    /// that the next call renews the report in time.
    pub fn sync_wait(self, id: &str) -> Duration {
        let stored_period = self.protection(id).map_or(Duration::MAX, Protection::period);
        stored_period.min(self.report_period()).divided_by(2)
    }

    /// The log record for the request of an agent. Returns none unless the report has changed,
    /// finishes a rotation, or is due for renewal.
    pub fn sync_record(
        self,
        request: &SyncRequest,
        secret: ClientSecret,
        now: LogTime,
    ) -> Option<SyncRecord> {
        let id = request.id.as_str();
        let mut sent_report = request.report.clone().unwrap_or_default();
        if self.second_agent(id, now).is_some() {
            // The previous secrets must not end, because the other agent may still use them.
            sent_report.rotation = 0;
        }
        let report = self.report_record(request, &sent_report, secret);

        let is_new = self.management.clusters.report(id) != Some(&report);
        let rotation = self.management.clusters.get(id).and_then(|row| row.rotation.as_ref());
        let finishes_rotation =
            rotation.is_some_and(|rotation| rotation.revision == sent_report.rotation);
        let is_renewal_due = self.protection(id).is_some_and(|protection| {
            protection.is_superseded || now - protection.renewed() >= self.sync_wait(id)
        });

        let stores_report = is_new || finishes_rotation;
        if !stores_report && !is_renewal_due {
            return None;
        }
        Some(SyncRecord {
            id: id.to_owned(),
            secret_digest: cluster_secret_digest(id, &request.secret).to_vec().into(),
            report: stores_report.then_some(report),
            rotation: sent_report.rotation,
        })
    }

    pub(crate) fn fresh_protection(self) -> Protection {
        Protection::default().with_renewed(self.entry.time).with_period(self.report_period())
    }
}

impl AgentHandler<'_> {
    /// Marks the report as outdated, because the cluster has got another agent or deployment.
    pub(crate) fn supersede_report(&mut self, id: &str) {
        if let Some(protection) = self.agents().protection(id).cloned() {
            self.fleet.set_protection(id, Protection { is_superseded: true, ..protection });
        }
    }

    /// Stores a report. Returns the conditions in which the agent has made progress since its
    /// previous report, by applying further locks or policies.
    fn store_report(&mut self, id: &str, mut report: SyncReport) -> Vec<ConditionKind> {
        let stored = self.management.clusters.report(id);
        let now = self.entry.time;
        // The report may have been computed from an earlier state, or have arrived late. It must
        // neither take back confirmed locks, nor claim newer state after the policies were
        // confirmed.
        let after_revision = stored.map_or(0, |stored| stored.locks);
        report.locks = report.locks.max(after_revision);
        let is_confirmation =
            report.locks > after_revision && self.entry.has(Feature::LockConfirmations);
        let confirmation = is_confirmation.then(|| LockConfirmation {
            after_revision,
            revision: report.locks,
            confirmed_us: now.as_micros(),
        });
        let dropped = self.management.clusters.get(id).and_then(ManagedCluster::dropped_policies);
        if report.kept_policies() == dropped || !self.entry.has(Feature::OwnRows) {
            report.set_kept_policies(None);
        }
        if self.management.discarded.is_empty() && report.kept_policies().is_none() {
            report.has_newer_state = false;
        }

        let mut progress = Vec::new();
        if stored.map(applied_locks) != Some(applied_locks(&report)) {
            progress.push(ConditionKind::Locks);
        }
        if stored.map(|stored| stored.policies) != Some(report.policies) {
            progress.push(ConditionKind::Policies);
        }

        if stored.is_none() {
            self.events.record_update(
                self.entry,
                self.fleet,
                id,
                &agent_name(id),
                "managed by its agent",
            );
        }
        self.modify_managed(id, |row| {
            super::withdrawals::forget_confirmed(row, &report);
            row.report = Some(report);
            row.set_reported(now);
            row.lock_confirmations.extend(confirmation);
            if row.lock_confirmations.len() > limits::LOCK_CONFIRMATIONS_MAX {
                row.lock_confirmations.remove(0);
            }
        });
        progress
    }

    /// Starts a new report period, and updates the failed conditions of the cluster.
    fn renew_report(&mut self, id: &str, progress: &[ConditionKind]) {
        if !self.entry.has(Feature::Conditions) {
            return;
        }

        let fresh = self.agents().fresh_protection();
        let now = self.entry.time;
        let Some(mut conditions) = self.agents().reported_conditions(id, now) else { return };

        // An agent that keeps up with a stream of changes is always a little behind. So a pending
        // condition is no failure while the agent makes progress in it.
        conditions.retain(|condition| {
            let is_pending = matches!(condition.outcome, ConditionOutcome::Pending(_));
            !is_pending || !progress.contains(&condition.kind)
        });

        // All clusters that know more than this state are one incident of the group.
        if self.entry.has(Feature::OwnRows) {
            let keeps_policies =
                matches!(self.agents().agent_policies(id), AgentPolicies::Newer(_));
            conditions.retain(|Condition { kind, outcome }| {
                let is_held_back = keeps_policies
                    && *kind == ConditionKind::Policies
                    && matches!(outcome, ConditionOutcome::Pending(_));
                *kind != ConditionKind::Restore && !is_held_back
            });
        }

        let before = self.agents().protection(id).unwrap_or(&fresh);
        let mut failures = failures::failures(before, conditions, now);
        if self.entry.has(Feature::CompleteConditions) {
            failures::mark_unannounced(before, &mut failures);
        }

        let after = Protection { failures, cause: before.cause, ..fresh.clone() };
        // The watchers of the fleet are notified unless only the time of the renewal has changed.
        let must_notify =
            protection::is_expired(before, now) || after != before.clone().with_renewed(now);
        if must_notify {
            self.fleet.set_protection(id, after);
        } else {
            self.fleet.renew_protection(id, after);
        }
    }
}

impl ReplicatedCommand for RecordSyncs {
    type Owner = owner::Management;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    /// Agents must be able to confirm locks when a disk is nearly full. The growth is bounded,
    /// because each cluster has only one report.
    const GROWS_STATE: bool = false;
    const IS_ROUTINE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        require_management(state)?;
        for report in self.records.iter().filter_map(|record| record.report.as_ref()) {
            limits::check_size("report", report.encoded_len(), limits::SYNC_REPORT_BYTES_MAX)?;
        }

        for SyncRecord { id, secret_digest, report, rotation } in &self.records {
            // One entry has the records of many agents, so a wrong secret skips only its own
            // record.
            let secret = secret::read("secret_digest", secret_digest);
            if secret.and_then(|secret| state.agents().authenticate_agent(id, &secret)).is_err() {
                continue;
            }

            let progress = match report {
                Some(report) => state.agent_handler().store_report(id, report.clone()),
                None => Vec::new(),
            };
            state.agent_handler().finish_rotation(id, *rotation);
            state.agent_handler().follow_cluster(id);
            state.agent_handler().renew_report(id, &progress);
        }
        Ok(())
    }
}
