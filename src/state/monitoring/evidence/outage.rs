//! When the outage of a cluster began. Events, incidents and views all count from this time.
//!
//! An outage lasts until the cluster works again. A gap in its heartbeats, another cause or a silence
//! does not start a new one.

use crate::LogTime;
use crate::fleet::Cluster;
use crate::fleet::health::timeline::Liveness;
use crate::level::Feature;
use crate::monitoring::Evaluator;

impl Evaluator<'_> {
    /// The first failed heartbeat, or the last good one if the outage began with an absence. `None`
    /// while the cluster is up.
    pub fn outage_start(self, cluster: &Cluster) -> Option<LogTime> {
        let mut outages = cluster.health.timeline().outages().rev();
        let periods = outages.next()?;
        if periods.last()?.end().is_some() {
            return None;
        }
        let first = periods.first()?;
        if !Liveness::of(first).is_unknown() {
            return Some(first.start());
        }

        let last_report = self.last_report(cluster);
        if last_report <= first.start() {
            return last_report.known();
        }
        // The timeline has an absence from the time at which the next heartbeat was due.
        let previous_end = outages.next().and_then(|periods| periods.last()?.end());
        Some(
            (first.start() - self.interval(cluster))
                .max(previous_end.unwrap_or(cluster.created_at)),
        )
    }

    /// The start of the outage for the records of the state, which earlier levels write without it.
    pub(crate) fn recorded_outage_start(self, cluster: &Cluster) -> Option<LogTime> {
        if !self.entry.has(Feature::WholeOutages) {
            return None;
        }
        self.outage_start(cluster)
    }
}
