//! The evaluation of a cluster that has neither a timeline nor an alarm.

use std::time::Duration;

use muster_log::ConditionKind;

use crate::events::Event;
use crate::fleet::Cluster;
use crate::fleet::health::status::Status;
use crate::level::Feature;
use crate::monitoring::cluster_health::evaluation::{Earliest, Evaluation};
use crate::monitoring::{Evaluator, Monitor};
use crate::time::LogTime;

impl Evaluator<'_> {
    pub(crate) fn evaluate_at_level_7(
        self,
        cluster: &Cluster,
        now: LogTime,
    ) -> (Evaluation, Option<LogTime>) {
        let mut next = Earliest::default();
        let maintenance_end = self.maintenance_end(cluster, now);
        let mut new = self.evaluate_state(cluster, maintenance_end, now, &mut next);
        if !self.entry.has(Feature::Incidents) {
            let (alerted, end) = self.alerts_at_level_2(cluster, new, now);
            next.add(end);
            return (Evaluation { alerted, ..new }, next.time());
        }

        self.evaluate_problems(cluster, &mut new, now, &mut next);
        let is_muted = self.evaluate_silences(cluster, &mut new, now, &mut next);
        new.downtime = cluster.health.downtime_at_level_7(new.status);

        let is_watched = maintenance_end.is_none() && !is_muted;
        let is_unheard = self.is_unheard(cluster, &new);
        if is_unheard || new.has_other_problem() {
            new.has_incidents = is_watched;
            next.add(maintenance_end);
        }
        new.alerted = is_unheard && is_watched && new.is_long_unheard();
        (new, next.time())
    }

    pub(crate) fn is_absent_at_level_7(self, cluster: &Cluster, now: LogTime) -> bool {
        self.report_absence(cluster).status(now) >= Status::Late
    }

    pub(crate) fn fails_in_outages_at_level_7(
        self,
        kind: ConditionKind,
        has_reported_outage: bool,
    ) -> bool {
        let needs_writes = matches!(kind, ConditionKind::Locks | ConditionKind::Policies);
        let fails_with_probe =
            kind == ConditionKind::Client || (needs_writes && has_reported_outage);
        kind <= ConditionKind::Pachd || (fails_with_probe && self.entry.has(Feature::Probes))
    }
}

impl Monitor<'_> {
    pub(crate) fn update_health_at_level_7(&mut self, id: &str, now: LogTime) {
        if !self.entry.has(Feature::Incidents) {
            return self.evaluate_at_level_2(id, now);
        }
        let Some(cluster) = self.fleet.get(id) else { return };
        let old = cluster.health.evaluation();
        let (new, _) = self.evaluator().evaluate(cluster, now);

        self.apply_at_level_7(id, new, now);
        self.record_facts(id, None, old);
        if new.clears_muted {
            self.clear_muted(id);
        }
    }

    /// A heartbeat causes no evaluation. Only its own event is recorded.
    pub(crate) fn record_arrival_at_level_7(&mut self, id: &str, arrival: Option<Event>) {
        if self.entry.has(Feature::Incidents) {
            self.update_incidents(id, Vec::from_iter(arrival));
        } else if let Some(arrival) = arrival {
            self.record_arrival_at_level_2(arrival.with_duration(Duration::ZERO));
        }
    }
}
