//! What an agent reports about its cluster, and how it renews that report.

use std::collections::BTreeSet;

use muster_log::{
    BoundRole, ClusterObservation, ConditionKind, PolicyDrift, Protection, RecordSyncs, Rejection,
    SyncRecord, SyncReport, reply,
};
use muster_types::sync_report::{BOUND_ROLES_BYTES_MAX, LOST_LOCKS_BYTES_MAX, within};
use muster_types::v1;
use muster_types::v1::SyncRequest;
use prost::Message as _;

use super::conditions::{Verdict, applied_locks};
use super::locks::check_user;
use super::require_feature;
use super::rotation::agent_name;
use crate::access::AccessRule;
use crate::audit::command_records::sanitized;
use crate::auth::principal::Principal;
use crate::command::{DONE, ReplicatedCommand};
use crate::level::Feature;
use crate::monitoring::protection;
use crate::monitoring::silence::GRACE_DEFAULT;
use crate::secret::cluster_secret_digest;
use crate::{LogTime, State, limits, secret};

/// Longer than an agent waits before it repeats a failed call.
const PERIOD_MIN_US: u64 = 4_000_000;

/// Limits the renewals of a very large fleet to 1,000 in a second.
const PERIOD_PER_CLUSTER_US: u64 = 2_000;

/// Whether pachd has a valid secret of its OIDC client. Only the holder of the data key can tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientSecret {
    Valid,
    Wrong,
    Unknown,
}

impl State {
    /// The time within which each agent must renew its report, in microseconds.
    pub fn report_period(&self) -> u64 {
        let clusters = u64::try_from(self.management.clusters.count()).unwrap_or(u64::MAX);
        self.fleet
            .monitoring
            .grace()
            .max(PERIOD_MIN_US)
            .max(clusters.saturating_mul(PERIOD_PER_CLUSTER_US))
    }

    fn protection(&self, id: &str) -> Option<&Protection> {
        self.fleet.get(id)?.health.protection()
    }

    /// How long the call of an agent may wait, so that the next one renews its report in time.
    pub fn sync_wait_us(&self, id: &str) -> u64 {
        let promised = self.protection(id).map_or(u64::MAX, |known| known.period_us);
        promised.min(self.report_period()) / 2
    }

    /// What must be stored of the request of an agent; none if the state has all of it.
    pub fn sync_record(
        &self,
        request: &SyncRequest,
        secret: ClientSecret,
        now: LogTime,
    ) -> Option<SyncRecord> {
        let id = request.id.as_str();
        let given = request.report.clone().unwrap_or_default();
        let report = self.report_record(request, &given, secret);

        let is_new = self.management.clusters.report(id) != Some(&report);
        let rotation = self.management.clusters.get(id).and_then(|row| row.rotation.as_ref());
        let finishes = rotation.is_some_and(|rotation| rotation.revision == given.rotation);
        let renews = self.protection(id).is_some_and(|known| {
            known.is_superseded || now.0.saturating_sub(known.renewed_us) >= self.sync_wait_us(id)
        });

        (is_new || finishes || renews).then(|| SyncRecord {
            id: id.to_owned(),
            secret_digest: cluster_secret_digest(id, &request.secret).to_vec().into(),
            report: (is_new || finishes).then_some(report),
            rotation: given.rotation,
        })
    }

    fn report_record(
        &self,
        request: &SyncRequest,
        given: &v1::SyncReport,
        secret: ClientSecret,
    ) -> SyncReport {
        let management = &self.management;
        let received = request.received.unwrap_or_default();
        let none = SyncReport::default();
        let stored = management.clusters.report(&request.id).unwrap_or(&none);
        // An agent cannot confirm a lock in advance.
        let locks = management.known_revision(given.locks).min(management.locks.revision());
        let has_newer_state = self.has_newer_state(&request.id, &received);

        let checks_locks = has_newer_state || given.observation.is_some();
        let locked_users: &[String] = if checks_locks { &given.locked_users } else { &[] };
        let mut report = SyncReport {
            policies: given.policies,
            locks: locks.max(stored.locks),
            license: given.license,
            problem: sanitized(&given.problem, limits::AGENT_PROBLEM_BYTES_MAX),
            drift: given.drift.iter().take(limits::DRIFT_MAX).map(drift_record).collect(),
            has_newer_state,
            lost_locks: self.lost_locks_record(stored, locked_users, received.locks),
            ..SyncReport::default()
        };
        if !self.has(Feature::Conditions) {
            return report;
        }

        if !report.lost_locks.is_empty() {
            report.lost_locks_revision = management.locks.revision().max(1);
        }
        if let Some(seen) = &given.observation {
            report.observation = Some(self.observation_to_store(seen, locks, secret));
        }

        if received.policies == 0 {
            // A new agent has not fetched the roles and the drift of its predecessor yet, so they stay.
            if has_newer_state {
                report.policies = stored.policies;
            }
            report.drift.clone_from(&stored.drift);
            report.bound_roles.clone_from(&stored.bound_roles);
        } else {
            report.bound_roles =
                within(BOUND_ROLES_BYTES_MAX, given.bound_roles.iter().map(role_record));
        }
        report
    }

    /// The users whose locks are lost, each once: first from the stored report, and then from the
    /// `locked_users` of an agent that has received the locks up to `revision`.
    fn lost_locks_record(
        &self,
        stored: &SyncReport,
        locked_users: &[String],
        revision: u64,
    ) -> Vec<String> {
        let management = &self.management;
        let mut known: Vec<&String> = Vec::new();
        if self.has(Feature::Conditions) {
            known.extend(management.lost_locks_of(stored));
        }
        let reported = locked_users.iter().filter(|user| {
            check_user(user).is_ok() && management.is_lock_lost(user, revision.max(1))
        });

        let mut listed = BTreeSet::new();
        let users = known.into_iter().chain(reported).filter(|user| listed.insert(*user));
        within(LOST_LOCKS_BYTES_MAX, users.cloned())
    }

    /// As much of an observation as the feature level allows.
    fn observation_to_store(
        &self,
        seen: &v1::ClusterObservation,
        locks: u64,
        secret: ClientSecret,
    ) -> ClusterObservation {
        let mut record = observation_record(seen, locks);
        if self.has(Feature::CompleteConditions) {
            record.has_wrong_client_secret = secret == ClientSecret::Wrong;
            record.redirect_uri = observed_name(&seen.redirect_uri);
            record.agent_instance = observed_name(&seen.agent_instance);
            record.license_server = observed_name(&seen.license_server);
            record.login_problem = observed_name(&seen.login_problem);
        }
        record
    }

    fn fresh_protection(&self) -> Protection {
        Protection {
            renewed_us: self.time.0,
            period_us: self.report_period(),
            ..Protection::default()
        }
    }

    /// Starts the first report periods when the group gets `Feature::Conditions`. Agents are then in
    /// calls that know no period, so the first period is never short.
    pub(crate) fn expect_reports(&mut self) {
        for row in self.management.clusters.clone().iter() {
            let seen = self.time.0;
            self.management.clusters.modify(&row.id, |row| row.pachd_seen_us = seen);
            if row.report.is_some() {
                let period_us = self.report_period().max(GRACE_DEFAULT);
                let protection = Protection { period_us, ..self.fresh_protection() };
                self.fleet.set_protection(&row.id, protection, true);
            }
        }
    }

    /// Marks the report as outdated, because the cluster has got another agent or deployment.
    pub(crate) fn supersede_report(&mut self, id: &str) {
        if let Some(known) = self.protection(id).cloned() {
            self.fleet.set_protection(id, Protection { is_superseded: true, ..known }, true);
        }
    }

    /// Returns the conditions for which the agent has applied further changes.
    fn store_report(&mut self, id: &str, mut report: SyncReport) -> Vec<ConditionKind> {
        let stored = self.management.clusters.report(id);
        let now = self.time;
        // The report may have been computed from an earlier state, or be a late one.
        report.locks = report.locks.max(stored.map_or(0, |stored| stored.locks));
        report.has_newer_state &= !self.management.discarded.is_empty();

        let mut progress = Vec::new();
        if stored.map(applied_locks) != Some(applied_locks(&report)) {
            progress.push(ConditionKind::Locks);
        }
        if stored.map(|stored| stored.policies) != Some(report.policies) {
            progress.push(ConditionKind::Policies);
        }

        if stored.is_none() {
            self.fleet.record_update(id, &agent_name(id), "managed by its agent");
        }
        self.modify_managed(id, |row| {
            row.report = Some(report);
            row.reported_us = now.0;
        });
        progress
    }

    fn renew_report(&mut self, id: &str, progress: &[ConditionKind]) {
        let fresh = self.fresh_protection();
        let now = self.time;
        let Some(mut conditions) = self.reported_conditions(id, now) else { return };
        // An agent that keeps up with a stream of changes is always a little behind.
        conditions.retain(|condition| {
            !(progress.contains(&condition.kind)
                && matches!(condition.verdict, Verdict::Pending(_)))
        });

        let before = self.protection(id).unwrap_or(&fresh);
        let mut failures = protection::failures(before, conditions, now);
        if self.has(Feature::CompleteConditions) {
            protection::mark_unannounced(before, &mut failures);
        }

        let after = Protection { failures, cause: before.cause, ..fresh.clone() };
        let is_news = protection::is_expired(before, now)
            || after != Protection { renewed_us: now.0, ..before.clone() };
        self.fleet.set_protection(id, after, is_news);
    }
}

fn observation_record(seen: &v1::ClusterObservation, locks: u64) -> ClusterObservation {
    let problem = |text: &str| sanitized(text, limits::AGENT_PROBLEM_BYTES_MAX);
    ClusterObservation {
        pachd_problem: problem(&seen.pachd_problem),
        deployment_id: observed_name(&seen.deployment_id),
        is_auth_off: seen.is_auth_off,
        is_token_refused: seen.is_token_refused,
        issuer: observed_name(&seen.issuer),
        client_id: observed_name(&seen.client_id),
        has_local_issuer: seen.has_local_issuer,
        license_state: problem(&seen.license_state),
        license_expires: seen.license_expires,
        locks_problem: problem(&seen.locks_problem),
        policies_problem: problem(&seen.policies_problem),
        locks,
        ..ClusterObservation::default()
    }
}

/// A name as a report stores it.
pub(super) fn observed_name(name: &str) -> String {
    sanitized(name, limits::OBSERVED_NAME_BYTES_MAX)
}

fn role_record(role: &v1::BoundRole) -> BoundRole {
    BoundRole {
        project: observed_name(&role.project),
        principal: observed_name(&role.principal),
        role: observed_name(&role.role),
        is_withdrawn: role.is_withdrawn,
    }
}

fn drift_record(drift: &v1::PolicyDrift) -> PolicyDrift {
    let text = |text: &str| sanitized(text, limits::DRIFT_TEXT_BYTES_MAX);
    PolicyDrift {
        kind: drift.kind().into(),
        policy: text(&drift.policy),
        project: text(&drift.project),
        principal: text(&drift.principal),
        role: text(&drift.role),
        detail: text(&drift.detail),
        since_seconds: drift.since.and_then(|it| u32::try_from(it.seconds).ok()).unwrap_or(0),
    }
}

impl ReplicatedCommand for RecordSyncs {
    const ACCESS: AccessRule = AccessRule::Internal;
    /// Locks must be confirmed when a disk is nearly full, and each cluster has one report.
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        require_feature(state)?;
        for report in self.records.iter().filter_map(|record| record.report.as_ref()) {
            limits::check_size("report", report.encoded_len(), limits::SYNC_REPORT_BYTES_MAX)?;
        }

        for SyncRecord { id, secret_digest, report, rotation } in &self.records {
            let secret = secret::read("secret_digest", secret_digest);
            if secret.and_then(|secret| state.authenticate_agent(id, &secret)).is_err() {
                continue;
            }
            let progress = report.clone().map(|report| state.store_report(id, report));
            state.finish_rotation(id, *rotation);
            if state.has(Feature::LastingEnrollments) {
                state.follow_cluster(id);
            }
            if state.has(Feature::Conditions) {
                state.renew_report(id, &progress.unwrap_or_default());
            }
        }
        Ok(DONE)
    }
}
