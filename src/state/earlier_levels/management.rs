//! What earlier levels store of the report of an agent.

use muster_log::ClusterObservation;

use crate::auth::user_name::UserName;
use crate::level::{AppliedEntry, Feature};
use crate::limits;
use crate::management::AgentHandler;
use crate::management::Management;

/// Clears the fields that replicas of the group's level do not know.
pub(crate) fn observation_at_level_5(
    mut record: ClusterObservation,
    entry: AppliedEntry,
) -> ClusterObservation {
    record.settings_problem.clear();
    record.enrolls_itself = false;
    record.ca_revision = None;
    record.ca_problem.clear();
    record.access = None;
    if !entry.has(Feature::CompleteConditions) {
        record.has_wrong_client_secret = false;
        record.redirect_uri.clear();
        record.agent_instance.clear();
        record.license_server.clear();
        record.login_problem.clear();
    }
    record
}

impl AgentHandler<'_> {
    pub(crate) fn note_lost_id_tokens_at_level_4(&mut self) {
        if self.entry.has(Feature::Accounts) {
            self.identity.keys.note_unrecorded_tokens(self.entry.time);
        }
    }
}

impl AgentHandler<'_> {
    /// The orphaned locks of a cluster outlast its deletion.
    pub(crate) fn keep_orphaned_locks_at_level_12(&mut self, id: &str) {
        if let Some(report) = self.management.clusters().report(id) {
            let users = self.agents().lasting_orphaned_locks(report).into_iter().cloned().collect();
            self.management.keep_orphaned_locks(users);
        }
    }
}

impl Management {
    /// Users beyond [`limits::LOCKS_MAX`] are left out.
    pub(crate) fn keep_orphaned_locks(&mut self, users: Vec<String>) {
        let kept = &mut self.locks_of_deleted_clusters;
        let room = limits::LOCKS_MAX.saturating_sub(kept.len());
        kept.extend(users.into_iter().take(room).map(|user| (UserName::folded(&user), user)));
    }
}
