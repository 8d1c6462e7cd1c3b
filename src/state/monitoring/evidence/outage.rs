//! When the outage of a cluster began, and for how long it has lasted. Events, incidents and views
//! all count from this time.
//!
//! An outage lasts until the cluster works again. A gap in its heartbeats, another cause or a silence
//! does not start a new one. Time without Muster belongs to it only if the cluster was in trouble
//! before and after that time.

use std::time::Duration;

use muster_log::Downtime;

use crate::fleet::Cluster;
use crate::fleet::health::timeline::Liveness;
use crate::level::Feature;
use crate::monitoring::Evaluator;
use crate::{LogTime, limits};

fn is_trouble(period: &Downtime) -> bool {
    Liveness::of(period) != Liveness::Excused
}

impl Evaluator<'_> {
    /// The first failed heartbeat, or the time at which the first missing one was due. `None` while
    /// the cluster is up.
    pub fn outage_start(self, cluster: &Cluster) -> Option<LogTime> {
        let mut outages = cluster.health.timeline().outages().rev();
        let periods = outages.next()?;
        if periods.last()?.end().is_some() {
            return None;
        }
        let first = periods.first()?;
        if let Some(kept) = cluster.health.long_outage_start().known() {
            // The stored time is in the future after the clock was set back.
            return Some(kept.min(first.start()));
        }
        if self.entry.has(Feature::LastingOutages) {
            return Some(periods.iter().find(|period| is_trouble(period)).unwrap_or(first).start());
        }

        // Earlier levels count an absence from the last good heartbeat, unlike the report.
        if !Liveness::of(first).is_unknown() {
            return Some(first.start());
        }
        if !is_trouble(first)
            && self.entry.has(Feature::ObservedOutages)
            && let Some(trouble) = periods.iter().find(|period| is_trouble(period))
        {
            return Some(self.start_after_own_outage(cluster, trouble));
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

    /// The start of an outage with so many periods that the timeline may merge its first ones.
    /// `NEVER` for any other, and if the new `liveness` ends it.
    pub(super) fn start_to_keep(self, cluster: &Cluster, liveness: Liveness) -> LogTime {
        if liveness == Liveness::Up || !self.entry.has(Feature::LastingOutages) {
            return LogTime::NEVER;
        }
        let periods = cluster.health.timeline().outages().next_back().unwrap_or_default();
        if periods.len() <= limits::DOWNTIMES_MAX / 2 {
            return LogTime::NEVER;
        }
        self.outage_start(cluster).unwrap_or(LogTime::NEVER)
    }

    /// Whether an outage has begun outside of a maintenance, or has outlasted one. A maintenance that
    /// starts then must not raise the availability.
    pub(crate) fn stays_downtime(self, cluster: &Cluster) -> bool {
        self.entry.has(Feature::LastingOutages) && cluster.health.timeline().has_unplanned_outage()
    }

    /// The start of a `trouble` that directly follows an outage of Muster.
    fn start_after_own_outage(self, cluster: &Cluster, trouble: &Downtime) -> LogTime {
        if !Liveness::of(trouble).is_unknown() {
            return trouble.start();
        }
        // An absence counts from the last excused heartbeat, or from the return of Muster.
        let last_excused = trouble.start() - self.interval(cluster);
        let own_outages = self.monitoring.outages.since(cluster.region(), last_excused);
        let returns = own_outages.iter().map(|outage| outage.end);
        returns.filter(|end| *end <= trouble.start()).fold(last_excused, LogTime::max)
    }

    /// The start of the outage for the records of the state, which earlier levels write without it.
    pub(crate) fn recorded_outage_start(self, cluster: &Cluster) -> Option<LogTime> {
        if !self.entry.has(Feature::WholeOutages) {
            return None;
        }
        self.outage_start(cluster)
    }

    /// The length of the last outage, given its `start` and the first good heartbeat after it.
    pub(crate) fn outage_length(
        self,
        cluster: &Cluster,
        start: LogTime,
        recovered: LogTime,
    ) -> Duration {
        let mut outages = cluster.health.timeline().outages().rev();
        let last_trouble = outages.find_map(|periods| periods.iter().rfind(|it| is_trouble(it)));
        let Some(last_trouble) = last_trouble.filter(|it| it.end().is_none_or(|end| end > start))
        else {
            return recovered - start;
        };
        if !self.entry.has(Feature::ObservedOutages) {
            return recovered - start;
        }

        let end = last_trouble.end().unwrap_or(recovered).min(recovered);
        if Liveness::of(last_trouble) != Liveness::Absent {
            return end - start;
        }
        // An absence continues through an outage of Muster. If the first heartbeat after that outage
        // was good, the cluster may have worked all along.
        let first_chance = end - self.interval(cluster) - self.grace();
        let own_outages = self.monitoring.outages.since(cluster.region(), first_chance);
        let unobserved = own_outages.iter().map(|it| it.end.min(end) - it.start.max(start));
        (end - start).saturating_sub(unobserved.sum())
    }
}
