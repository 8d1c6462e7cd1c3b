//! What earlier levels store of the report of an agent.

use muster_log::ClusterObservation;

use crate::level::{AppliedEntry, Feature};
use crate::management::AgentHandler;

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
