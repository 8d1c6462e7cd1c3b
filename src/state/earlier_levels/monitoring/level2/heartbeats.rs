//! How heartbeats are stored, and when the next one is expected. Level 1 monitors nothing.

use std::time::Duration;

use muster_log::{Beat, BeatOutcome};

use crate::fleet::arrivals::Arrivals;
use crate::fleet::health::record::IntervalSource;
use crate::fleet::health::status::Status;
use crate::fleet::{Cluster, SharedCluster};
use crate::level::Feature;
use crate::monitoring::evidence::absence::Absence;
use crate::monitoring::evidence::observe_heartbeat::HeartbeatChange;
use crate::monitoring::{Evaluator, Monitor};
use crate::secret::Digest;
use crate::time::LogTime;

impl Monitor<'_> {
    /// The heartbeat has passed all checks.
    pub(crate) fn store_heartbeat_at_level_2(
        &mut self,
        heartbeat: &Beat,
        secret: &Digest,
    ) -> BeatOutcome {
        let now = self.entry.time;
        let Some(cluster) =
            self.fleet.clusters.get_mut(heartbeat.id.as_str()).map(SharedCluster::make_mut)
        else {
            return BeatOutcome::IdOrSecretInvalid;
        };
        cluster.use_secret(secret, false, now);
        let (arrivals, change) = if self.entry.has(Feature::FleetMonitoring) {
            let evaluator = Evaluator {
                entry: self.entry,
                arrivals: &self.fleet.arrivals,
                incidents: self.incidents,
                monitoring: self.monitoring,
            };
            evaluator.observe_heartbeat(cluster, heartbeat, now)
        } else {
            (Arrivals::only(now), observe_heartbeat_at_level_1(cluster))
        };
        cluster.store_heartbeat(heartbeat);
        self.fleet.arrivals.store(cluster, arrivals);
        if let Some(change) = change {
            self.finish_heartbeat(&heartbeat.id, change);
        }
        BeatOutcome::Recorded
    }
}

fn observe_heartbeat_at_level_1(cluster: &mut Cluster) -> Option<HeartbeatChange> {
    let before = cluster.counted_by();
    cluster.health.status = Status::Healthy;
    let has_changed = before.status != Status::Healthy;
    has_changed.then(|| HeartbeatChange::new(before, cluster))
}

impl Evaluator<'_> {
    /// No outage is short, and each one is an excuse.
    pub(crate) fn absence_at_level_2(self, cluster: &Cluster, last_heartbeat: LogTime) -> Absence {
        let outages = self.monitoring.outages.since(cluster.region(), last_heartbeat);
        Absence::with_short_limit(
            last_heartbeat,
            self.interval(cluster),
            self.grace(),
            outages,
            Duration::ZERO,
        )
    }
}

/// Any learned interval counts, and so does a reported one that is longer than the configured one.
pub(crate) fn interval_ms_at_level_2(cluster: &Cluster) -> (u64, IntervalSource) {
    let configured = cluster.attributes.as_ref().map_or(0, |it| it.interval_ms);
    let reported = cluster.report.as_ref().map_or(0, |it| it.interval_ms);
    if configured == 0 && reported == 0 {
        cluster.health.learned_interval_ms()
    } else if reported > configured {
        (reported, IntervalSource::Reported)
    } else {
        (configured, IntervalSource::Configured)
    }
}
