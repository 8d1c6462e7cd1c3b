//! A restore loses the changes after its backup, but agents have applied them. They must not go back
//! to older policies unless an operator wants that.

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
    /// It follows the server, or the cluster is not enrolled.
    Current,
    /// Those that a restore has lost. A long list of their roles is incomplete.
    Newer(&'a [BoundRole]),
    /// It has not reported since a restore.
    Unknown,
}

impl Management {
    /// The last restore, until the policies are confirmed.
    pub fn unconfirmed_restore(&self) -> Option<&LostTime> {
        self.lost.last()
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

    /// For a user whom an agent still has as locked, with all changes up to this revision; 0 = unknown.
    pub(super) fn is_lock_lost(&self, user: &str, revision: u64) -> bool {
        if mutant!(LostLocksForgotten) && self.lost.is_empty() {
            return false;
        }
        self.locks
            .get(user)
            .is_none_or(|lock| lock.is_unlocked && (revision == 0 || lock.revision <= revision))
    }

    pub fn has_lost_lock(&self, user: &str) -> bool {
        self.lost_locks().iter().any(|lost| case::is_same(lost, user))
    }

    /// Whether an agent can have this log time or revision only from a state that a restore has lost.
    pub(super) fn is_lost(&self, time: u64) -> bool {
        self.lost.iter().any(|it| it.after_us < time && time < it.until_us)
    }
}

impl State {
    /// Deletes the row of a cluster. It may have been the last witness of a lost lock.
    pub(crate) fn remove_managed(&mut self, id: &str) {
        let report = self.management.clusters.report(id).filter(|_| self.has(Feature::Conditions));
        let lost = report.into_iter().flat_map(|report| self.management.lost_locks_of(report));
        let lost = lost.cloned().collect();
        self.management.keep_lost_locks(lost);
        if self.management.clusters.get(id).is_some() {
            self.management.enrollment_tokens.end_reuse(id, None);
        }
        self.management.clusters.remove(id);
    }

    /// After a restore has moved the time forward from that of the backup.
    pub(crate) fn record_lost_time(&mut self, backup: LogTime) {
        if !self.has(Feature::CentralManagement) {
            return;
        }
        let after_us = backup.0.max(self.management.revision());
        let lost = &mut self.management.lost;
        // Beyond the limit, the last one grows: that only keeps more agents from changing anything.
        let merged = (lost.len() >= limits::LOST_TIMES_MAX).then(|| lost.pop_back()).flatten();
        let after_us = merged.map_or(after_us, |it| it.after_us);
        lost.push_back(LostTime { after_us, until_us: self.time.0, has_deferred_changes: false });
    }

    pub fn agent_policies(&self, id: &str) -> AgentPolicies<'_> {
        let management = &self.management;
        let Some(lost) = management.unconfirmed_restore() else { return AgentPolicies::Current };
        let Some((row, cluster)) = management.clusters.get(id).zip(self.fleet.get(id)) else {
            return AgentPolicies::Current;
        };
        let Some(report) = &row.report else { return AgentPolicies::Unknown };
        if report.has_newer_state && report.policies != version(management.policies.of(cluster)) {
            AgentPolicies::Newer(&report.bound_roles)
        } else if cluster.health.protection().is_none_or(|known| known.renewed_us < lost.until_us) {
            AgentPolicies::Unknown
        } else {
            AgentPolicies::Current
        }
    }

    /// Lets agents fetch the policies: all of them, or with `keep_newer` those that have no newer ones.
    pub(super) fn publish_policies(&mut self, keep_newer: bool) {
        self.management.next_revision(self.time);
        if keep_newer && self.has(Feature::KeptPolicies) {
            if let Some(lost) = self.management.lost.back_mut() {
                lost.has_deferred_changes = true;
            }
            return;
        }
        if std::mem::take(&mut self.management.lost).is_empty() {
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
        !before.management.lost.is_empty()
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        require_feature(state)?;

        state.publish_policies(false);
        Ok(DONE)
    }
}
