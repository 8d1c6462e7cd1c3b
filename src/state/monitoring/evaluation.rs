//! Evaluates the health of one cluster at a time.

use muster_proto::muster::log::v1::{FleetEventKind, Severity};

use crate::state::fleet::Cluster;
use crate::state::limits;
use crate::state::monitoring::Monitoring;
use crate::state::monitoring::health::{INTERVAL_DEFAULT_MS, IntervalSource};
use crate::state::monitoring::silence::Silence;
use crate::state::monitoring::status::Status;
use crate::state::time::LogTime;

/// The tier whose lost clusters are critical.
const PRODUCTION: &str = "production";

/// The health that a cluster should have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Evaluation {
    pub status: Status,
    pub in_maintenance: bool,
    pub flapping: bool,
    /// Its problem should be notified, or was notified.
    pub alerted: bool,
}

/// Why the problem of a cluster is not notified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suppression {
    Maintenance,
    Muted,
    Flapping,
    /// Most clusters of the region have problems.
    Disruption,
}

impl Suppression {
    pub fn name(self) -> &'static str {
        match self {
            Suppression::Maintenance => "maintenance",
            Suppression::Muted => "muted",
            Suppression::Flapping => "flapping",
            Suppression::Disruption => "disruption",
        }
    }
}

/// The earliest of several times.
#[derive(Clone, Copy, Debug, Default)]
struct Earliest(Option<LogTime>);

impl Earliest {
    fn add(&mut self, time: Option<LogTime>) {
        self.0 = match (self.0, time) {
            (Some(own), Some(time)) => Some(own.min(time)),
            (own, time) => own.or(time),
        };
    }
}

impl Monitoring {
    /// Evaluates a cluster at `now`. Also returns when that must be repeated, if no heartbeat
    /// arrives and nothing else changes.
    pub fn evaluate(&self, cluster: &Cluster, now: LogTime) -> (Evaluation, Option<LogTime>) {
        let health = &cluster.health;
        let mut next = Earliest::default();
        let status = self.evaluate_status(cluster, now, &mut next);
        let maintenance_end = self.maintenance_end(cluster, now);
        let (flapping, flapping_end) = health.evaluate_flapping(self.flapping_span(cluster), now);
        next.add(flapping_end);
        let alerted = match status {
            // The event after a day without a first heartbeat.
            Status::Pending => {
                let end = cluster.created_at.plus_seconds(limits::PENDING_SECONDS);
                next.add((now < end).then_some(end));
                now >= end
            }
            Status::Missing | Status::Lost => {
                next.add(maintenance_end);
                // A cluster that is LOST does not change its state any more.
                let is_flapping = flapping && status != Status::Lost;
                let suppression = self.suppression(cluster, is_flapping, now);
                suppression.is_none()
                    || (suppression == Some(Suppression::Disruption) && health.alerted)
            }
            Status::Healthy | Status::Recovering | Status::Late => false,
        };
        let in_maintenance = status >= Status::Late && maintenance_end.is_some();
        if in_maintenance {
            next.add(maintenance_end);
        }
        (Evaluation { status, in_maintenance, flapping, alerted }, next.0)
    }

    fn evaluate_status(&self, cluster: &Cluster, now: LogTime, next: &mut Earliest) -> Status {
        if cluster.last_heartbeat == LogTime::NEVER {
            return Status::Pending;
        }
        let silence = self.silence(cluster);
        let current = cluster.health.status;
        let least = if cluster.health.is_locked_out() { Status::Missing } else { Status::Healthy };
        let status = silence.status(now).max(least);
        // Only a heartbeat ends a problem, not an outage.
        let status = if current >= Status::Late { status.max(current) } else { status };
        next.add(silence.next_status(status, now).map(|(_, at)| at));
        if status == Status::Healthy && cluster.health.status == Status::Recovering {
            let end = LogTime(cluster.health.since.0.saturating_add(silence.interval / 2));
            if now < end {
                next.add(Some(end));
                return Status::Recovering;
            }
        }
        status
    }

    /// Why a problem of the cluster is not notified.
    pub fn suppression(
        &self,
        cluster: &Cluster,
        flapping: bool,
        now: LogTime,
    ) -> Option<Suppression> {
        if self.maintenance_end(cluster, now).is_some() {
            Some(Suppression::Maintenance)
        } else if cluster.attributes.as_ref().is_some_and(|it| it.muted) {
            Some(Suppression::Muted)
        } else if flapping {
            Some(Suppression::Flapping)
        } else {
            self.disruptions.is_disrupted(cluster.region()).then_some(Suppression::Disruption)
        }
    }

    /// The end of the maintenance of a cluster, if it is in maintenance at `now`.
    pub fn maintenance_end(&self, cluster: &Cluster, now: LogTime) -> Option<LogTime> {
        let own = cluster.attributes.as_ref().map(|it| it.maintenance_until);
        let window = self.maintenance.end_for(cluster);
        own.max(window).filter(|end| *end > now)
    }

    /// The time since the last heartbeat of a cluster that is available.
    pub fn silence(&self, cluster: &Cluster) -> Silence {
        self.silence_since(cluster, cluster.last_seen())
    }

    pub(super) fn silence_since(&self, cluster: &Cluster, last_heartbeat: LogTime) -> Silence {
        let interval = interval_ms(cluster).0.saturating_mul(1000);
        let outages = self.outages.since(cluster.region(), last_heartbeat);
        Silence::new(last_heartbeat, interval, self.grace(), outages)
    }

    /// The time in which flapping clusters change their state often, in microseconds.
    fn flapping_span(&self, cluster: &Cluster) -> u64 {
        let intervals = interval_ms(cluster).0.saturating_mul(10 * 1000);
        intervals.max(self.grace().saturating_mul(60))
    }
}

/// The expected time between two heartbeats in milliseconds, and where it comes from.
pub fn interval_ms(cluster: &Cluster) -> (u64, IntervalSource) {
    let configured = cluster.attributes.as_ref().map_or(0, |it| it.interval_ms);
    let reported = cluster.report.as_ref().map_or(0, |it| it.interval_ms);
    match (configured, reported) {
        (0, 0) => cluster.health.learned_interval_ms(),
        // An agent uses a shorter interval only after its next heartbeat.
        (configured, reported) if reported > configured => (reported, IntervalSource::Reported),
        (configured, _) => (configured, IntervalSource::Configured),
    }
}

/// Whether a heartbeat with a wrong secret arrived within the last interval. That is at least an
/// hour: pachd sends no more, whatever the interval of an agent beside it is.
pub fn is_secret_rejected(cluster: &Cluster, now: LogTime) -> bool {
    let rejected = cluster.health.secret_rejected();
    let interval = interval_ms(cluster).0.max(INTERVAL_DEFAULT_MS).saturating_mul(1000);
    cluster.health.is_locked_out()
        || (rejected != LogTime::NEVER && rejected.0.saturating_add(interval) > now.0)
}

/// The event for a new state.
pub(super) fn event_kind(status: Status) -> FleetEventKind {
    match status {
        Status::Pending => FleetEventKind::ClusterSilent,
        Status::Healthy | Status::Recovering => FleetEventKind::ClusterRecovered,
        Status::Late => FleetEventKind::ClusterLate,
        Status::Missing => FleetEventKind::ClusterMissing,
        Status::Lost => FleetEventKind::ClusterLost,
    }
}

/// How urgent a notified problem is.
pub fn severity(status: Status, tier: &str) -> Severity {
    match status {
        Status::Lost if tier == PRODUCTION => Severity::Critical,
        Status::Lost | Status::Missing => Severity::Warning,
        Status::Pending | Status::Healthy | Status::Recovering | Status::Late => Severity::None,
    }
}
