//! A restore discards the changes after its backup, but agents have applied them. Agents must not go
//! back to older policies unless an operator wants that.
//!
//! The log time between the backup and the restore is *discarded*. A lock is *orphaned* if an agent
//! enforces it and the server no longer has it. Protobuf messages and texts for users call both
//! "lost", as in `LostTime` and `lost_locks`.
//!
//! An agent with changes from a discarded time has *newer* state. An operator *confirms* the
//! policies to make all agents follow this server again. What an agent keeps is in force only in its own
//! cluster: Muster never adopts it by itself.

use muster_hooks::mutant;
use muster_log::{BoundRole, ConfirmPolicies, LostTime, ManagedCluster, Rejection, SyncReport};
use muster_types::v1::AccessFacts;

use super::{ADMINISTRATOR, AgentHandler, Agents, Management, policies, require_management};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::auth::user_name::UserName;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
use crate::rpcs::{self, Rpc};
use crate::{LogTime, State, limits, owner};

/// Which policies the agent of a cluster enforces.
#[derive(Clone, Copy, Debug)]
pub enum AgentPolicies<'a> {
    /// The agent follows the server, or the cluster is not enrolled.
    Current,
    /// The agent keeps policies that a restore has discarded, and has bound these roles. A long
    /// list is cut off.
    Newer(&'a [BoundRole]),
    /// The agent has not reported since a restore.
    Unknown,
}

impl Management {
    /// The span that the last restore has discarded. None once the policies are confirmed.
    pub fn unconfirmed_restore(&self) -> Option<&LostTime> {
        self.discarded.last()
    }

    /// The clusters whose agents keep orphaned locks, each with one such user. A user leaves this list by
    /// being locked or unlocked here.
    pub fn orphaned_locks(&self) -> impl Iterator<Item = (&str, &str)> {
        self.clusters.iter().flat_map(|row| {
            let users = row.report.iter().flat_map(|report| self.orphaned_locks_in(report));
            users.map(|user| (row.id.as_str(), user.as_str()))
        })
    }

    /// The users in a stored report whose locks are still orphaned.
    pub(super) fn orphaned_locks_in<'a>(
        &'a self,
        report: &'a SyncReport,
    ) -> impl Iterator<Item = &'a String> {
        report
            .lost_locks
            .iter()
            .filter(|user| self.is_lock_orphaned(user, report.lost_locks_revision))
    }

    /// Whether the server lacks a lock that an agent enforces. The agent has received all changes up
    /// to `revision`, which is 0 if unknown.
    pub(super) fn is_lock_orphaned(&self, user: &str, revision: u64) -> bool {
        if mutant!(LostLocksForgotten) && self.discarded.is_empty() {
            return false;
        }
        let Some(lock) = self.locks.get(user) else { return true };

        if lock.is_sign_out {
            return true;
        }

        // An unlock that the agent has yet to fetch will end the agent's lock.
        let has_yet_to_fetch = revision != 0 && lock.revision > revision;
        lock.is_unlocked && !has_yet_to_fetch
    }

    /// Whether this user has an orphaned lock, ignoring case.
    pub fn has_orphaned_lock(&self, user: &str) -> bool {
        // Feature levels up to 12 also have those of deleted clusters.
        let reported = self.orphaned_locks().map(|(_, name)| name);
        let mut all = reported.chain(self.locks_of_deleted_clusters.values().map(String::as_str));
        all.any(|name| UserName::are_same(name, user))
    }

    /// Whether this revision, which is a log time, lies in a span that a restore has discarded.
    pub(super) fn is_discarded(&self, revision: u64) -> bool {
        self.discarded.iter().any(|span| contains(span, LogTime::from_micros(revision)))
    }

    /// Whether the agent of this cluster got its policies, at this time, from a discarded state.
    pub(super) fn are_policies_discarded(&self, id: &str, time: u64) -> bool {
        let lost = self.clusters.get(id).and_then(ManagedCluster::lost_policies);
        let was_ahead = lost == Some(LogTime::from_micros(time));
        self.is_discarded(time) || (was_ahead && !self.discarded.is_empty())
    }

    /// At the limit, the new span is merged with the last one. A span that is too long is safe: it
    /// only makes more agents keep their policies.
    pub(super) fn discard(&mut self, mut span: LostTime) {
        self.history.note_unrecorded(span.after(), span.until());
        if self.discarded.len() >= limits::DISCARDED_SPANS_MAX
            && let Some(last) = self.discarded.pop_back()
        {
            // A rollback can be noticed after a later one.
            if span.until() < last.until() && span.after() < last.after() {
                span.set_until(last.until());
            } else {
                span.set_after(last.after());
            }
        }
        self.discarded.push_back(span);
    }
}

impl AgentHandler<'_> {
    /// Deletes the row of a cluster, and its enrollment tokens.
    pub(crate) fn remove_managed(&mut self, id: &str) {
        if !self.entry.has(Feature::OwnRows) {
            self.keep_orphaned_locks_at_level_12(id);
        }
        if self.entry.has(Feature::TokensEndWithClusters) {
            self.management.enrollment_tokens.retain(|token| token.cluster != id);
        } else if self.management.clusters.get(id).is_some() {
            self.management.enrollment_tokens.delete_used_reusable(id, None);
        }
        self.management.clusters.remove(id);
        if let Some(report) = self.management.access_reports.get(id) {
            self.management.history.note_report(
                id,
                Some(report.facts()),
                &AccessFacts::default(),
                self.entry,
            );
        }
        self.management.access_reports.remove(id);
    }

    /// Marks the time since the backup as discarded. The restore must have moved the time forward.
    pub(crate) fn record_discarded_time(&mut self, backup: LogTime) {
        if !self.entry.has(Feature::CentralManagement) {
            return;
        }

        // A revision can be ahead of the log time, and no revision in the backup is discarded.
        let after = backup.max(self.management.revision_time());
        self.management.discard(span(after, self.entry.time));
    }

    /// Lets agents fetch the policies after a change. After a restore, the change also confirms the
    /// policies. The operator can prevent that with `keep_newer`, so that
    /// agents keep their newer policies.
    pub(super) fn publish_policies(&mut self, keep_newer: bool) {
        self.management.next_revision(self.entry.time);

        let defers_confirmation = keep_newer && self.entry.has(Feature::KeptPolicies);
        if !defers_confirmation {
            self.confirm_policies();
        } else if let Some(span) = self.management.discarded.back_mut() {
            span.has_deferred_changes = true;
        }
    }

    /// Deletes the discarded spans, so that all agents follow the policies of this server again.
    fn confirm_policies(&mut self) {
        let spans = std::mem::take(&mut self.management.discarded);
        if spans.is_empty() {
            return;
        }

        for cluster in self.management.clusters.clone().iter() {
            if cluster.report.as_ref().is_some_and(|report| report.has_newer_state) {
                self.modify_managed(&cluster.id, |cluster| {
                    let report = cluster.report.get_or_insert_default();
                    report.has_newer_state = report.kept_policies().is_some();
                });
            }
        }
    }

    /// Makes the agents that keep policies from a gap of the log follow this server again. A change of
    /// a policy does not do that, because its author may not know of the loss.
    fn drop_kept_policies(&mut self) {
        for cluster in self.management.clusters.clone().iter() {
            if let Some(time) = cluster.report.as_ref().and_then(SyncReport::kept_policies) {
                self.modify_managed(&cluster.id, |cluster| {
                    cluster.set_dropped_policies(time);
                    let report = cluster.report.get_or_insert_default();
                    report.set_kept_policies(None);
                    report.has_newer_state = false;
                });
            }
        }
    }
}

impl<'a> Agents<'a> {
    /// The orphaned locks that outlast a report when it is replaced.
    pub(crate) fn lasting_orphaned_locks(self, report: &'a SyncReport) -> Vec<&'a String> {
        if !self.entry.has(Feature::Conditions) {
            return Vec::new();
        }
        self.management.orphaned_locks_in(report).collect()
    }

    /// Whether pachd has another secret of its OIDC client than the server, as after a lost rotation.
    pub fn has_wrong_client_secret(self, id: &str) -> bool {
        let report = self.management.clusters.report(id);
        let observation = report.and_then(|report| report.observation.as_ref());
        observation.is_some_and(|observation| observation.has_wrong_client_secret)
    }

    /// Whether the agent of this cluster got its policies at a time that the log has lost, and no operator
    /// has dropped them.
    pub(super) fn are_policies_lost(self, id: &str, time: LogTime) -> bool {
        let Some(row) = self.management.clusters.get(id) else { return false };
        // A time that was ahead of the log may lie in no gap once the log has passed it.
        let was_lost = row.report.as_ref().and_then(SyncReport::kept_policies) == Some(time);
        (was_lost || self.is_lost(time)) && row.dropped_policies() != Some(time)
    }

    /// Whether an agent keeps locks or policies that this state lacks.
    pub fn is_any_ahead(self) -> bool {
        let keeps_policies =
            |row: &ManagedCluster| matches!(self.agent_policies(&row.id), AgentPolicies::Newer(_));
        self.management.orphaned_locks().next().is_some()
            || self.management.clusters.iter().any(keeps_policies)
    }

    pub fn agent_policies(self, id: &str) -> AgentPolicies<'a> {
        let management = &self.management;
        if let Some(report) = management.clusters.report(id)
            && report.kept_policies().is_some()
        {
            return AgentPolicies::Newer(&report.bound_roles);
        }

        let Some(span) = management.unconfirmed_restore() else { return AgentPolicies::Current };
        let Some(row) = management.clusters.get(id) else { return AgentPolicies::Current };
        let Some(cluster) = self.fleet.get(id) else { return AgentPolicies::Current };
        let Some(report) = &row.report else { return AgentPolicies::Unknown };

        if report.has_newer_state
            && report.policies != policies::version(management.policies.of(id, cluster))
        {
            return AgentPolicies::Newer(&report.bound_roles);
        }

        let protection = cluster.health.protection();
        let has_reported_since_restore =
            protection.is_some_and(|protection| protection.renewed() >= span.until());
        if has_reported_since_restore { AgentPolicies::Current } else { AgentPolicies::Unknown }
    }
}

impl ReplicatedCommand for ConfirmPolicies {
    type Owner = owner::Management;
    type Reply = ();

    const ACCESS: AccessRule = ADMINISTRATOR;
    const RPC: Option<Rpc> = Some(rpcs::MANAGEMENT_CONFIRM_POLICIES);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("policies".to_owned())
    }

    fn has_effect(&self, before: &State, _: &State) -> bool {
        let mut reports = before.management.clusters.iter().flat_map(|row| &row.report);
        !before.management.discarded.is_empty() || reports.any(|it| it.kept_policies().is_some())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        require_management(state)?;

        state.management.next_revision(state.time);
        state.agent_handler().confirm_policies();
        state.agent_handler().drop_kept_policies();
        Ok(())
    }
}

pub(super) fn span(after: LogTime, until: LogTime) -> LostTime {
    LostTime::default().with_after(after).with_until(until)
}

pub(super) fn contains(span: &LostTime, time: LogTime) -> bool {
    span.after() < time && time < span.until()
}

impl AgentHandler<'_> {
    /// The accounts do not know the ID tokens that were issued in the lost time.
    pub(crate) fn note_lost_id_tokens(&mut self) {
        if !self.entry.has(Feature::ClusterKeys) {
            return self.note_lost_id_tokens_at_level_4();
        }

        self.identity.cluster_keys.note_unrecorded_tokens(self.entry.time);
    }
}
