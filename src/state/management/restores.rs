//! A restore discards the changes after its backup, but agents have applied them. Agents must not go
//! back to older policies unless an operator wants that.
//!
//! The log time between the backup and the restore is *discarded*. A lock is *lost* if an agent
//! enforces it and the server no longer has it.

use std::collections::BTreeSet;

use muster_hooks::mutant;
use muster_log::{BoundRole, ConfirmPolicies, LostTime, Rejection, SyncReport, reply};
use muster_text::case;

use super::policies::version;
use super::{ADMINISTRATOR, Management, require_feature};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::{DONE, ReplicatedCommand};
use crate::level::Feature;
use crate::{LogTime, State, limits};

/// Which policies the agent of a cluster enforces.
#[derive(Clone, Copy, Debug)]
pub enum AgentPolicies<'a> {
    /// The agent follows the server, or the cluster is not enrolled.
    Current,
    /// Policies that a restore has discarded. A long list of their roles is incomplete.
    Newer(&'a [BoundRole]),
    /// The agent has not reported since a restore.
    Unknown,
}

impl Management {
    /// The last restore, until the policies are confirmed.
    pub fn unconfirmed_restore(&self) -> Option<&LostTime> {
        self.discarded.last()
    }

    /// The users that agents have reported as locked, and that were neither locked nor unlocked since.
    pub fn lost_locks(&self) -> BTreeSet<&str> {
        let reports = self.clusters.iter().filter_map(|cluster| cluster.report.as_ref());
        let reported = reports.flat_map(|report| self.lost_locks_of(report));
        reported.chain(self.orphaned_locks.values()).map(String::as_str).collect()
    }

    pub(super) fn keep_lost_locks(&mut self, users: Vec<String>) {
        let room = limits::LOCKS_MAX.saturating_sub(self.orphaned_locks.len());
        self.orphaned_locks
            .extend(users.into_iter().take(room).map(|user| (case::fold(&user), user)));
    }

    pub(super) fn lost_locks_of<'a>(
        &'a self,
        report: &'a SyncReport,
    ) -> impl Iterator<Item = &'a String> {
        report.lost_locks.iter().filter(|user| self.is_lock_lost(user, report.lost_locks_revision))
    }

    /// Whether the server lacks a lock that an agent enforces. The agent has received all changes up
    /// to `revision`, which is 0 if unknown.
    pub(super) fn is_lock_lost(&self, user: &str, revision: u64) -> bool {
        if mutant!(LostLocksForgotten) && self.discarded.is_empty() {
            return false;
        }
        self.locks
            .get(user)
            .is_none_or(|lock| lock.is_unlocked && (revision == 0 || lock.revision <= revision))
    }

    pub fn has_lost_lock(&self, user: &str) -> bool {
        self.lost_locks().iter().any(|lost| case::is_same(lost, user))
    }

    /// Whether this log time or revision lies in a span that a restore has discarded.
    pub(super) fn is_discarded(&self, time: u64) -> bool {
        self.discarded.iter().any(|it| it.after_us < time && time < it.until_us)
    }
}

impl State {
    /// Deletes the row of a cluster. It may have been the last witness of a lost lock.
    pub(crate) fn remove_managed(&mut self, id: &str) {
        if self.has(Feature::Conditions)
            && let Some(report) = self.management.clusters.report(id)
        {
            let users = self.management.lost_locks_of(report).cloned().collect();
            self.management.keep_lost_locks(users);
        }

        if self.management.clusters.get(id).is_some() {
            self.management.enrollment_tokens.end_reuse(id, None);
        }
        self.management.clusters.remove(id);
    }

    /// Marks the time since the backup as discarded. The restore must have moved the time forward.
    pub(crate) fn record_lost_time(&mut self, backup: LogTime) {
        if !self.has(Feature::CentralManagement) {
            return;
        }

        let mut after_us = backup.0.max(self.management.revision());
        let spans = &mut self.management.discarded;
        // At the limit the last span grows, which only keeps more agents from changing anything.
        if spans.len() >= limits::LOST_TIMES_MAX
            && let Some(last) = spans.pop_back()
        {
            after_us = last.after_us;
        }
        spans.push_back(LostTime { after_us, until_us: self.time.0, has_deferred_changes: false });
    }

    pub fn agent_policies(&self, id: &str) -> AgentPolicies<'_> {
        let management = &self.management;
        let Some(span) = management.unconfirmed_restore() else { return AgentPolicies::Current };
        let Some((row, cluster)) = management.clusters.get(id).zip(self.fleet.get(id)) else {
            return AgentPolicies::Current;
        };
        let Some(report) = &row.report else { return AgentPolicies::Unknown };

        if report.has_newer_state && report.policies != version(management.policies.of(cluster)) {
            AgentPolicies::Newer(&report.bound_roles)
        } else if cluster.health.protection().is_none_or(|known| known.renewed_us < span.until_us) {
            AgentPolicies::Unknown
        } else {
            AgentPolicies::Current
        }
    }

    /// Lets agents fetch the policies: all of them, or with `keep_newer` those that have no newer ones.
    pub(super) fn publish_policies(&mut self, keep_newer: bool) {
        self.management.next_revision(self.time);
        if keep_newer && self.has(Feature::KeptPolicies) {
            if let Some(span) = self.management.discarded.back_mut() {
                span.has_deferred_changes = true;
            }
            return;
        }

        if std::mem::take(&mut self.management.discarded).is_empty() {
            return;
        }
        for cluster in self.management.clusters.clone().iter() {
            if cluster.report.as_ref().is_some_and(|it| it.has_newer_state) {
                self.modify_managed(&cluster.id, |cluster| {
                    cluster.report.get_or_insert_default().has_newer_state = false;
                });
            }
        }
    }
}

impl ReplicatedCommand for ConfirmPolicies {
    const ACCESS: AccessRule = ADMINISTRATOR;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("policies".to_owned())
    }

    fn has_effect(&self, before: &State, _: &State) -> bool {
        !before.management.discarded.is_empty()
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        require_feature(state)?;

        state.publish_policies(false);
        Ok(DONE)
    }
}
