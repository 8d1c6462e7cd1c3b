//! Stores heartbeats, and acts on what they change: the counts, the timeline, the events and the
//! incidents. [`super::evidence`] decides what a heartbeat proves.

use std::time::Duration;

use muster_log::{Beat, BeatOutcome, FleetEventKind, Severity};

use super::evidence::observe_heartbeat::HeartbeatChange;
use super::{Evaluator, Monitor};
use crate::events::{Details, Event, OutageStage};
use crate::fleet::attributes::check_heartbeat;
use crate::fleet::health::status::Status;
use crate::fleet::{Cluster, SharedCluster};
use crate::level::Feature;
use crate::secret::{self, Digest};
use crate::time::LogTime;

impl Monitor<'_> {
    /// Checks first ID and secret, then the fields and the license, and stores the heartbeat. The
    /// cluster is usually looked up only once, because that is the largest cost in a large fleet.
    pub(crate) fn store_heartbeat(
        &mut self,
        heartbeat: &Beat,
        secret: &Digest,
        has_license: bool,
    ) -> BeatOutcome {
        let now = self.entry.time;
        let Some(cluster) = self.fleet.get(&heartbeat.id) else {
            return BeatOutcome::IdOrSecretInvalid;
        };
        if !cluster.accepts_secret(secret, now) {
            return BeatOutcome::IdOrSecretInvalid;
        }
        if check_heartbeat(heartbeat).is_err() {
            return BeatOutcome::FieldInvalid;
        }
        if !has_license {
            return BeatOutcome::LicenseAbsent;
        }

        if !self.entry.has(Feature::Incidents) {
            return self.store_heartbeat_at_level_2(heartbeat, secret);
        }

        let outage = self.monitoring.outages.report_heartbeat(now);
        let has_gap = self.evaluator().has_gap(cluster, now);
        let is_usual = outage.is_none()
            && !has_gap
            && !cluster.is_first_use(secret, heartbeat.report.is_some(), now);
        if is_usual
            && let Some(row) = cluster.arrival_row
            && let Some(arrivals) = self.evaluator().only_arrival(cluster, heartbeat, now)
        {
            self.monitoring.report_heard(cluster.region());
            self.fleet.arrivals.replace(row, arrivals);
            return BeatOutcome::Recorded;
        }

        if let Some(outage) = outage {
            self.record_outage(outage);
        }
        if has_gap {
            self.record_gap(&heartbeat.id, now);
        }
        self.change_cluster(heartbeat, secret);
        BeatOutcome::Recorded
    }

    /// Stores an accepted heartbeat that may change more than the times of arrival.
    fn change_cluster(&mut self, heartbeat: &Beat, secret: &Digest) {
        let now = self.entry.time;
        let Some(cluster) = self.fleet.clusters.get_mut(heartbeat.id.as_str()) else { return };
        let cluster = SharedCluster::make_mut(cluster);
        cluster.use_secret(secret, heartbeat.report.is_some(), now);

        let evaluator = Evaluator {
            entry: self.entry,
            arrivals: &self.fleet.arrivals,
            incidents: self.incidents,
            monitoring: self.monitoring,
        };
        let heartbeat = &evaluator.merge_senders(cluster, heartbeat, now);
        let (arrivals, change) = evaluator.observe_heartbeat(cluster, heartbeat, now);
        cluster.store_heartbeat(heartbeat);
        self.fleet.arrivals.store(cluster, arrivals);
        self.monitoring.report_heard(cluster.region());

        if let Some(change) = change {
            self.finish_heartbeat(&heartbeat.id, change);
        }
    }
}

/// The time of a wrong secret is stored at most this often, as anybody can send one.
const REJECTION_INTERVAL: Duration = Duration::from_mins(1);

impl Monitor<'_> {
    /// Updates counts and records events after a heartbeat changed more than its time.
    pub(crate) fn finish_heartbeat(&mut self, id: &str, change: HeartbeatChange) {
        let Some((id, cluster)) = self.fleet.get_shared(id) else { return };
        self.fleet.recount(&id, Some(change.counted_by.clone()), Some(cluster.counted_by()));

        let fact = arrival_event(&id, &cluster, &change);
        self.evaluate_after_heartbeat(&id, fact);

        if let Some(from) = change.version {
            let details = Details::VersionChanged { from, to: cluster.version().to_owned() };
            self.record_event(Event::of_cluster(&id, &cluster, details));
        }
        if change.auth_changed {
            let details = Details::AuthChanged { is_on: cluster.auth_enabled };
            self.record_event(Event::of_cluster(&id, &cluster, details));
        }
    }

    /// Records that a heartbeat with a wrong secret arrived for a registered cluster. Anybody can
    /// send such heartbeats, so only a secret that the cluster had locks it out. Of any other
    /// secret, only the time is stored.
    pub(crate) fn record_rejected_secret(&mut self, heartbeat: &Beat, now: LogTime) {
        let id = heartbeat.id.as_str();
        if !self.entry.has(Feature::Incidents) {
            return self.record_rejection_at_level_2(id, now);
        }
        let Some(cluster) = self.fleet.get(id) else { return };

        // A rejected agent was replaced by another one, or its cluster becomes LATE anyway.
        let is_former_secret = heartbeat.report.is_none()
            && secret::read("secret_digest", &heartbeat.secret_digest)
                .is_ok_and(|secret| cluster.had_secret(&secret));
        let last_rejection = cluster.health.secret_rejected();

        if is_former_secret {
            let last_seen = self.evaluator().last_seen(cluster);
            if !cluster.health.is_locked_out() {
                let event = Event::of_cluster(id, cluster, FleetEventKind::ClusterSecretRejected);
                self.record_event(event);
            }
            self.fleet.modify(id, |cluster| {
                let irregular = cluster.health.irregular.get_or_insert_default();
                irregular.locked_out = now;
                irregular.available_until = last_seen;
            });
            self.report_heartbeat(now);
            self.update_if_changed(id, now);
        } else if last_rejection == LogTime::NEVER || last_rejection + REJECTION_INTERVAL <= now {
            self.fleet
                .modify(id, |it| it.health.irregular.get_or_insert_default().secret_rejected = now);
        }
    }
}

/// The event for a cluster's first heartbeat, or for a heartbeat that ends its absence.
fn arrival_event(id: &str, cluster: &Cluster, change: &HeartbeatChange) -> Option<Event> {
    let old = change.counted_by.status;
    let new = cluster.health.status;
    if old == Status::Pending {
        return Some(Event::of_cluster(id, cluster, FleetEventKind::ClusterFirstHeartbeat));
    }

    let was_unobserved = change.was_overdue && !cluster.health.overdue;
    let has_recovered = old >= Status::Late && new < Status::Late;
    if !was_unobserved && !has_recovered {
        return None;
    }

    // Webhooks also get the recovery of a cluster that was muted after their notification.
    let severity = if change.notified { Severity::Info } else { Severity::None };
    let from = if was_unobserved { OutageStage::Unobserved } else { OutageStage::of_status(old)? };
    let event = Event::of_cluster(id, cluster, Details::Recovered { from, to: new });
    Some(event.with_severity(severity).with_duration(change.absence))
}
