//! Tracks which clusters have not fetched the license since it was replaced. pachd gets the license
//! in the response to its own heartbeat, and not through the heartbeats of its agent.

use muster_log::{Beat, License, ManagedCluster, SyncReport};

use super::{AgentHandler, Management};
use crate::LogTime;
use crate::fleet::{Cluster, Fleet};
use crate::level::{AppliedEntry, Feature};

impl AgentHandler<'_> {
    /// Gives the license a new revision if the last command has replaced it. `before` is the
    /// license from before that command.
    pub(super) fn note_license(&mut self, before: Option<&License>) {
        let Some(before) = before else { return };
        let Some(after) = self.licensing.record() else { return };

        // The activation code is not compared, because its stored form also changes with the data key.
        let terms = |license: &License| (license.expires, license.grace_days, license.max_clusters);
        if terms(before) != terms(after) || before.customer != after.customer {
            self.management.counters.license_revision =
                self.management.next_revision(self.entry.time);
            self.management.counters.set_license_changed(self.entry.time);
        }
    }
}

impl Management {
    /// When the license was last replaced.
    pub fn license_changed(&self) -> LogTime {
        self.counters.license_changed()
    }

    /// Whether the pachd of a cluster has yet to fetch the current license.
    pub fn is_license_pending(&self, fleet: &Fleet, id: &str, cluster: &Cluster) -> bool {
        let changed_at = self.license_changed();
        if cluster.enterprise_server || cluster.created_at >= changed_at {
            return false;
        }

        // The last heartbeat of a managed cluster proves nothing, as its agent may have sent it.
        if let Some(row) = self.clusters.get(id)
            && let Some(report) = &row.report
        {
            return !self.has_current_license(row, report);
        }
        fleet.last_heartbeat(cluster) < changed_at
    }

    fn has_current_license(&self, row: &ManagedCluster, report: &SyncReport) -> bool {
        let revision = self.counters.license_revision;
        let has_fetched_from_this_server = row.fetched_license == revision;

        // The license state is empty if pachd needs no license, or if the agent cannot ask pachd.
        if let Some(observation) = &report.observation
            && !observation.license_state.is_empty()
        {
            // The agent's confirmation is not enough: pachd may have got the license of another
            // server, or may have dropped its license since.
            return has_fetched_from_this_server && observation.license_expires != 0;
        }
        has_fetched_from_this_server || report.license == revision
    }

    /// Runs after an accepted heartbeat, and notes that pachd has fetched the license.
    pub(crate) fn record_heartbeat(&mut self, heartbeat: &Beat, entry: AppliedEntry) {
        let is_from_agent = heartbeat.report.is_some();
        if is_from_agent || self.clusters.get(&heartbeat.id).is_none() {
            return;
        }

        let revision = self.counters.license_revision;
        self.clusters.modify(&heartbeat.id, |row| {
            row.fetched_license = revision;
            if entry.has(Feature::Conditions) {
                row.set_pachd_seen(entry.time);
            }
        });
    }
}
