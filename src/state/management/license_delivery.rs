//! Which clusters have not fetched the license since it was replaced.

use muster_log::{Beat, License};

use super::Management;
use crate::fleet::Cluster;
use crate::{LogTime, State};

impl State {
    /// After a command, with the license from before it.
    pub(super) fn note_license(&mut self, before: Option<&License>) {
        let (Some(before), Some(after)) = (before, self.licensing.record()) else { return };
        // Not the code, whose stored form also changes with the data key.
        let terms = |it: &License| (it.expires, it.grace_days, it.max_clusters);
        if terms(before) != terms(after) || before.customer != after.customer {
            self.management.counters.license_revision = self.management.next_revision(self.time);
            self.management.counters.license_changed_us = self.time.0;
        }
    }
}

impl Management {
    /// When the license was last replaced.
    pub fn license_changed(&self) -> LogTime {
        LogTime(self.counters.license_changed_us)
    }

    pub fn is_license_pending(&self, id: &str, cluster: &Cluster) -> bool {
        let changed = self.license_changed();
        let revision = self.counters.license_revision;
        if cluster.enterprise_server || cluster.created_at >= changed {
            return false;
        }
        match self.clusters.get(id).and_then(|it| Some((it.report.as_ref()?, it.fetched_license))) {
            // The heartbeats of its agent do not reach pachd.
            Some((report, fetched)) => match &report.observation {
                // pachd may have got the license of another server, or have given it up.
                Some(seen) if !seen.license_state.is_empty() => {
                    fetched != revision || seen.license_expires == 0
                }
                _ => report.license != revision && fetched != revision,
            },
            None => cluster.last_heartbeat < changed,
        }
    }

    /// After an accepted heartbeat. Its time is stored from `Feature::Conditions` on.
    pub(crate) fn record_heartbeat(&mut self, heartbeat: &Beat, time: Option<LogTime>) {
        let seen = (self.counters.license_revision, time.map_or(0, |time| time.0));
        if heartbeat.report.is_none() && self.clusters.get(&heartbeat.id).is_some() {
            self.clusters
                .modify(&heartbeat.id, |row| (row.fetched_license, row.pachd_seen_us) = seen);
        }
    }
}
