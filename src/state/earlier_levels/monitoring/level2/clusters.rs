//! Which problems of clusters are notified.

use std::time::Duration;

use muster_log::{FleetEventKind, Severity};

use crate::earlier_levels::monitoring::level11::loss_severity_at_level_11;
use crate::events::{Event, Outage, OutageStage, Suppression, non_empty};
use crate::fleet::Cluster;
use crate::fleet::health::status::Status;
use crate::level::Feature;
use crate::monitoring::cluster_health::evaluation::Evaluation;
use crate::monitoring::{Evaluator, Monitor};
use crate::time::LogTime;

/// Seconds without a first heartbeat until there is an event: a day.
const PENDING_TIME: Duration = Duration::from_hours(24);

impl Evaluator<'_> {
    /// Whether the problem of a cluster is notified, and when that must be evaluated again.
    pub(crate) fn alerts_at_level_2(
        self,
        cluster: &Cluster,
        Evaluation { status, flapping, .. }: Evaluation,
        now: LogTime,
    ) -> (bool, Option<LogTime>) {
        match status {
            Status::Pending => {
                let end = cluster.created_at + PENDING_TIME;
                (now >= end, (now < end).then_some(end))
            }
            Status::Missing | Status::Lost => {
                // A cluster that is LOST does not change its state any more.
                let is_flapping = flapping && status != Status::Lost;
                let suppression = self.suppression(cluster, is_flapping, now);
                let is_kept =
                    suppression == Some(Suppression::Disruption) && cluster.health.alerted;
                (suppression.is_none() || is_kept, None)
            }
            Status::Healthy | Status::Recovering | Status::Late => (false, None),
        }
    }

    /// Why a problem of the cluster is not notified.
    fn suppression(self, cluster: &Cluster, flapping: bool, now: LogTime) -> Option<Suppression> {
        self.silenced_by(cluster, now).or(flapping.then_some(Suppression::Flapping)).or(self
            .monitoring
            .level2
            .disruptions
            .is_disrupted(cluster.region())
            .then_some(Suppression::Disruption))
    }
}

impl Monitor<'_> {
    /// Records an event of a heartbeat. A disruption hides the recoveries that need no notification.
    pub(crate) fn record_arrival_at_level_2(&mut self, event: Event) {
        let is_hidden = event.kind() == FleetEventKind::ClusterRecovered
            && event.severity == Severity::None
            && self.monitoring.level2.disruptions.is_disrupted(&event.region);
        if !is_hidden {
            self.record_event(event);
        }
    }

    /// Changes the health of a cluster to what it should be now, and records an event about it.
    pub(crate) fn evaluate_at_level_2(&mut self, id: &str, now: LogTime) {
        let Some(cluster) = self.fleet.get(id) else { return };
        let (evaluation, _) = self.evaluator().evaluate(cluster, now);
        if evaluation == cluster.health.evaluation() {
            return;
        }

        let old = cluster.health.evaluation();
        let suppression = self.evaluator().suppression(cluster, evaluation.flapping, now);
        let is_disrupted = self.monitoring.level2.disruptions.is_disrupted(cluster.region());
        self.fleet.modify(id, |cluster| cluster.health.apply(evaluation, now));
        let Some((id, cluster)) = self.fleet.get_shared(id) else { return };

        if evaluation.flapping != old.flapping {
            let other = self.evaluator().suppression(&cluster, false, now);
            let (kind, severity) = if evaluation.flapping {
                (FleetEventKind::ClusterFlappingStarted, Severity::Warning)
            } else {
                (FleetEventKind::ClusterFlappingEnded, Severity::Info)
            };
            let severity = if other.is_none() { severity } else { Severity::None };
            let event = Event::of_cluster(&id, &cluster, kind);
            self.record_event(Event { severity, suppressed: other, ..event });
        }
        if old.in_maintenance && !evaluation.in_maintenance && evaluation.status >= Status::Late {
            // The overrun has no severity, because the event of the cluster's state is notified.
            let overrun = Event::of_cluster(&id, &cluster, FleetEventKind::MaintenanceOverrun);
            self.record_event(overrun);
        }

        let is_newly_alerted = evaluation.alerted && !old.alerted;
        let is_new_state =
            evaluation.status != old.status && evaluation.status != Status::Recovering;
        let ends_recovery =
            old.status == Status::Recovering && evaluation.status == Status::Healthy;
        let is_hidden = is_disrupted && !evaluation.alerted;
        if (!is_new_state && !is_newly_alerted) || ends_recovery || is_hidden {
            return;
        }

        let is_problem = evaluation.status >= Status::Missing;
        let severity = if evaluation.alerted {
            severity(evaluation.status, cluster.tier())
        } else {
            Severity::None
        };
        let suppressed = if is_problem && !evaluation.alerted { suppression } else { None };
        // Only a heartbeat ends a problem, so the new state is never that of a working cluster.
        let Some(stage) = OutageStage::of_status(evaluation.status) else { return };
        let problem = non_empty(cluster.problem());
        let outage = Outage { previous: Some(old.status), problem, ..Outage::at(stage) };
        self.record_event(Event {
            severity,
            suppressed,
            ..Event::of_cluster(&id, &cluster, outage)
        });
    }

    /// Records a heartbeat with a wrong secret, at most once per hour.
    pub(crate) fn record_rejection_at_level_2(&mut self, id: &str, now: LogTime) {
        let last = self.fleet.get(id).map(|cluster| cluster.health.secret_rejected());
        let is_due =
            |last: LogTime| last == LogTime::NEVER || last + Duration::from_hours(1) <= now;
        if !self.entry.has(Feature::FleetMonitoring) || !last.is_some_and(is_due) {
            return;
        }
        self.fleet.modify(id, |cluster| {
            cluster.health.irregular.get_or_insert_default().secret_rejected = now;
        });
        let Some(cluster) = self.fleet.get(id) else { return };
        let suppression = self.evaluator().suppression(cluster, cluster.health.flapping, now);
        let severity = if suppression.is_none() { Severity::Warning } else { Severity::None };
        let event = Event::of_cluster(id, cluster, FleetEventKind::ClusterSecretRejected);
        self.record_event(Event { severity, suppressed: suppression, ..event });
    }
}

fn severity(status: Status, tier: &str) -> Severity {
    match status {
        Status::Lost => loss_severity_at_level_11(tier),
        Status::Missing => Severity::Warning,
        Status::Pending | Status::Healthy | Status::Recovering | Status::Late => Severity::None,
    }
}
