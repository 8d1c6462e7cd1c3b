//! Converts the report of an agent to its stored form, with bounded texts and lists.
//!
//! The *observation* is the part of a report that says what the agent has read from pachd. The
//! fields `policies`, `locks`, `license` and `rotation` are versions or revisions. `lost_locks`
//! lists *orphaned* locks, which only the agent still has after a restore.

use std::collections::BTreeSet;

use muster_log::{AccessReading, BoundRole, ClusterObservation, PolicyDrift, SyncReport};
use muster_types::sync_report::{BOUND_ROLES_BYTES_MAX, LOST_LOCKS_BYTES_MAX, within};
use muster_types::v1::{self, SyncRequest};

use super::Agents;
use super::reports::ClientSecret;
use crate::auth::user_name::check_user;
use crate::earlier_levels::management::observation_at_level_5;
use crate::level::Feature;
use crate::limits;
use crate::texts::sanitized;

impl Agents<'_> {
    /// The report to store. It keeps confirmed and orphaned locks from the previous report.
    pub(super) fn report_record(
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
        let kept_policies = self.kept_policies(&request.id, &received);

        let mut report = SyncReport {
            policies: sent_report.policies,
            locks: confirmed_revision.max(stored_report.locks),
            license: sent_report.license,
            problem: sanitized(&sent_report.problem, limits::AGENT_PROBLEM_BYTES_MAX),
            drift: sent_report.drift.iter().take(limits::DRIFT_MAX).map(drift_record).collect(),
            has_newer_state,
            lost_locks: self.orphaned_locks_to_store(
                stored_report,
                &sent_report.locked_users,
                received.locks,
            ),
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

        if self.entry.has(Feature::OwnRows) {
            report.set_kept_policies(kept_policies);
            report.has_newer_state |= kept_policies.is_some();
        }

        let is_new_agent = received.policies == 0;
        if is_new_agent {
            inherit_from_predecessor(&mut report, stored_report);
        } else {
            report.bound_roles =
                within(BOUND_ROLES_BYTES_MAX, sent_report.bound_roles.iter().map(role_record));
        }
        report
    }

    /// The users whose locks are orphaned, each once: first from the stored report, and then from
    /// the `locked_users` of an agent that has received the locks up to `revision`.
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
        let mut record = ClusterObservation {
            locks: locks_revision,
            has_wrong_client_secret: secret == ClientSecret::Wrong,
            ..observation_record(observation)
        };
        if self.entry.has(Feature::ReportedUserAddresses) {
            record.user_address = stored_form(&observation.user_address);
        }
        if self.entry.has(Feature::RoleWithdrawals)
            && let Some((stored, sent)) = record.access.as_mut().zip(observation.access.as_ref())
        {
            // An agent cannot confirm a withdrawal in advance.
            stored.withdrawn = self.management.known_revision(sent.withdrawn);
        }
        if !self.entry.has(Feature::AgentSettings) {
            return observation_at_level_5(record, self.entry);
        }
        record
    }
}

/// A new agent has not fetched the roles and the drift of its predecessor yet, so they stay.
fn inherit_from_predecessor(report: &mut SyncReport, stored: &SyncReport) {
    if report.has_newer_state {
        report.policies = stored.policies;
        report.kept_policies_us = stored.kept_policies_us;
    }
    report.drift.clone_from(&stored.drift);
    report.bound_roles.clone_from(&stored.bound_roles);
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
            withdrawn: 0,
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
