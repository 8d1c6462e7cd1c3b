//! Stores what an agent reports about its cluster.
//!
//! Each call of an agent carries a report. [`Agents::sync_record`] decides whether the call needs a
//! log entry, and `RecordSyncs` applies that entry. An unchanged report is only *renewed*, which
//! shows that the agent still runs. The
//! cluster's `Protection` holds the time
//! of the last renewal and the conditions that have failed.
//!
//! The *observation* is the part of a report that says what the agent has read from pachd. The
//! fields `policies`, `locks`, `license` and `rotation` are versions or revisions. `lost_locks`
//! lists *orphaned* locks, which only the agent still has after a restore.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_log::{
    AccessReading, BoundRole, ClusterObservation, ConditionKind, PolicyDrift, Protection,
    RecordSyncs, Rejection, SyncRecord, SyncReport, reply,
};
use muster_types::sync_report::{BOUND_ROLES_BYTES_MAX, LOST_LOCKS_BYTES_MAX, within};
use muster_types::v1::{self, SyncRequest};
use prost::Message as _;

use super::conditions::{ConditionOutcome, applied_locks};
use super::rotation::agent_name;
use super::{AgentHandler, Agents, failures, require_management};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::auth::user_name::check_user;
use crate::command::{DONE, ReplicatedCommand};
use crate::earlier_levels::management::observation_at_level_5;
use crate::fleet::health::protection;
use crate::level::Feature;
use crate::secret::{self, cluster_secret_digest};
use crate::texts::sanitized;
use crate::time::DurationExt as _;
use crate::{LogTime, State, limits};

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
        let clusters = u64::try_from(self.management.clusters.count()).unwrap_or(u64::MAX);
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
        let sent_report = request.report.clone().unwrap_or_default();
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

    /// Converts a report to its stored form, with bounded texts and lists.
    fn report_record(
        self,
        request: &SyncRequest,
        sent_report: &v1::SyncReport,
        secret: ClientSecret,
    ) -> SyncReport {
        let management = &self.management;
        let received = request.received.unwrap_or_default();
        let empty_report = SyncReport::default();
        let stored_report = management.clusters.report(&request.id).unwrap_or(&empty_report);
        // An agent cannot confirm a lock in advance.
        let confirmed_revision = management
            .known_revision(sent_report.locks)
            .min(management.lock_revision_for(&request.id));
        let has_newer_state = self.has_newer_state(&request.id, &received);

        // The agent of an earlier release, which sends no observation, lists its locked users only
        // while it has newer state.
        let lists_locked_users = has_newer_state || sent_report.observation.is_some();
        let locked_users: &[String] =
            if lists_locked_users { &sent_report.locked_users } else { &[] };
        let mut report = SyncReport {
            policies: sent_report.policies,
            locks: confirmed_revision.max(stored_report.locks),
            license: sent_report.license,
            problem: sanitized(&sent_report.problem, limits::AGENT_PROBLEM_BYTES_MAX),
            drift: sent_report.drift.iter().take(limits::DRIFT_MAX).map(drift_record).collect(),
            has_newer_state,
            lost_locks: self.orphaned_locks_to_store(stored_report, locked_users, received.locks),
            ..SyncReport::default()
        };

        if !self.entry.has(Feature::Conditions) {
            return report;
        }

        if !report.lost_locks.is_empty() {
            // The revision is at least 1, because 0 would mean that it is unknown.
            report.lost_locks_revision = management.locks.revision().max(1);
        }
        if let Some(observation) = &sent_report.observation {
            report.observation =
                Some(self.observation_to_store(observation, confirmed_revision, secret));
        }

        let is_new_agent = received.policies == 0;
        if is_new_agent {
            // A new agent has not fetched the roles and the drift of its predecessor yet, so they stay.
            if has_newer_state {
                report.policies = stored_report.policies;
            }
            report.drift.clone_from(&stored_report.drift);
            report.bound_roles.clone_from(&stored_report.bound_roles);
        } else {
            report.bound_roles =
                within(BOUND_ROLES_BYTES_MAX, sent_report.bound_roles.iter().map(role_record));
        }
        report
    }

    /// The users whose locks are orphaned, each once: first from the stored report, and then from the
    /// `locked_users` of an agent that has received the locks up to `revision`.
    fn orphaned_locks_to_store(
        self,
        stored: &SyncReport,
        locked_users: &[String],
        revision: u64,
    ) -> Vec<String> {
        let management = &self.management;
        let stored_users = self.lasting_orphaned_locks(stored);
        // The revision is at least 1, because 0 would mean that it is unknown.
        let reported_users = locked_users.iter().filter(|user| {
            check_user(user).is_ok() && management.is_lock_orphaned(user, revision.max(1))
        });

        // `insert` returns false for a user who is already listed.
        let mut listed_users = BTreeSet::new();
        let users = stored_users
            .into_iter()
            .chain(reported_users)
            .filter(|user| listed_users.insert(*user));
        within(LOST_LOCKS_BYTES_MAX, users.cloned())
    }

    /// Converts an observation to its stored form.
    fn observation_to_store(
        self,
        observation: &v1::ClusterObservation,
        locks_revision: u64,
        secret: ClientSecret,
    ) -> ClusterObservation {
        let record = ClusterObservation {
            locks: locks_revision,
            has_wrong_client_secret: secret == ClientSecret::Wrong,
            ..observation_record(observation)
        };
        if !self.entry.has(Feature::AgentSettings) {
            return observation_at_level_5(record, self.entry);
        }
        record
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
        report.locks = report.locks.max(stored.map_or(0, |stored| stored.locks));
        if self.management.discarded.is_empty() {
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
            row.report = Some(report);
            row.set_reported(now);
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

fn observation_record(observation: &v1::ClusterObservation) -> ClusterObservation {
    let problem = |text: &str| sanitized(text, limits::AGENT_PROBLEM_BYTES_MAX);
    ClusterObservation {
        pachd_problem: problem(&observation.pachd_problem),
        deployment_id: stored_form(&observation.deployment_id),
        is_auth_off: observation.is_auth_off,
        is_token_refused: observation.is_token_refused,
        issuer: stored_form(&observation.issuer),
        client_id: stored_form(&observation.client_id),
        has_local_issuer: observation.has_local_issuer,
        license_state: problem(&observation.license_state),
        license_expires: observation.license_expires,
        locks_problem: problem(&observation.locks_problem),
        policies_problem: problem(&observation.policies_problem),
        redirect_uri: stored_form(&observation.redirect_uri),
        agent_instance: stored_form(&observation.agent_instance),
        license_server: stored_form(&observation.license_server),
        login_problem: stored_form(&observation.login_problem),
        ca_problem: stored_form(&observation.ca_problem),
        settings_problem: problem(&observation.settings_problem),
        enrolls_itself: observation.enrolls_itself,
        ca_revision: observation.ca_revision,
        access: observation.access.as_ref().map(|reading| AccessReading {
            digest: reading.digest,
            read_at: reading.read_at,
            request: reading.request,
            problem: problem(&reading.problem),
        }),
        ..ClusterObservation::default()
    }
}

/// An ID, a URL or another short text as a report stores it: sanitized and shortened. A value that
/// this server expects must pass through this function before it is compared with a reported one.
pub(super) fn stored_form(text: &str) -> String {
    sanitized(text, limits::OBSERVED_NAME_BYTES_MAX)
}

fn role_record(role: &v1::BoundRole) -> BoundRole {
    BoundRole {
        project: stored_form(&role.project),
        principal: stored_form(&role.principal),
        role: stored_form(&role.role),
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
        since_seconds: drift.since.and_then(|since| u32::try_from(since.seconds).ok()).unwrap_or(0),
    }
}

impl ReplicatedCommand for RecordSyncs {
    const ACCESS: AccessRule = AccessRule::Internal;
    /// Agents must be able to confirm locks when a disk is nearly full. The growth is bounded,
    /// because each cluster has only one report.
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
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
        Ok(DONE)
    }
}
