//! Evaluates the health of one cluster at a time.

use muster_hooks::mutant;
use muster_log::{ConditionKind, FleetEventKind, Severity};

use crate::fleet::Cluster;
use crate::level::Feature;
use crate::monitoring::Monitoring;
use crate::monitoring::health::{GAPS, INTERVAL_DEFAULT_MS, IntervalSource};
use crate::monitoring::outages::Outage;
use crate::monitoring::silence::Silence;
use crate::monitoring::status::Status;
use crate::time::LogTime;

/// The tier whose lost clusters are critical.
pub const PRODUCTION: &str = "production";

/// Whether somebody has probably meant [`PRODUCTION`], the only tier whose losses are critical.
pub fn resembles_production(tier: &str) -> bool {
    let lower = tier.to_ascii_lowercase();
    tier != PRODUCTION && (lower.starts_with("prod") || ["prd", "live"].contains(&lower.as_str()))
}

/// A cluster is unobserved after this many intervals and grace periods without a heartbeat: later
/// than it would be LOST after one excused heartbeat.
const UNOBSERVED_AFTER: (u64, u64) = (4, 15);

/// A cluster without an agent is restarting if it sends this many times more heartbeats than expected.
const RESTART_FACTOR: u64 = 6;

/// The health that a cluster should have. The fields are those of its stored health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct Evaluation {
    pub status: Status,
    pub in_maintenance: bool,
    /// If it fell silent during a maintenance: when that ended; [`LogTime::NEVER`] while it runs.
    pub maintenance_ended: Option<LogTime>,
    pub flapping: bool,
    pub alerted: bool,
    pub overdue: bool,
    pub restarting: bool,
    pub rejected: bool,
    pub unprotected: Option<ConditionKind>,
    pub has_incidents: bool,
    /// It has a downtime without an end.
    pub is_down: bool,
    /// The time for which it was muted is over.
    pub ends_muting: bool,
    /// The time of its maintenance by ID is over.
    pub ends_maintenance: bool,
}

/// The earliest of several times.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Earliest(Option<LogTime>);

impl Earliest {
    /// Whether `time` has come; otherwise it is added.
    pub(super) fn has_come(&mut self, time: LogTime, now: LogTime) -> bool {
        self.add((now < time).then_some(time));
        now >= time
    }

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
        let in_maintenance = status >= Status::Late && maintenance_end.is_some();
        let mut new = Evaluation { status, in_maintenance, flapping, ..Evaluation::default() };
        if in_maintenance && self.has(Feature::ExactDowntimes) && !mutant!(MaintenanceEndAlerts) {
            let was_healthy = health.status < Status::Late;
            new.maintenance_ended = if was_healthy {
                Some(LogTime::NEVER)
            } else {
                self.maintenance_ended(cluster, now)
            };
        }
        let mut has_problem = false;
        if self.has_incidents {
            new.is_down = status >= Status::Missing;
            new.overdue = status != Status::Lost
                && (health.overdue || next.has_come(self.overdue_at(cluster), now));
            new.restarting = self.restarts_until(cluster).is_some_and(|it| !next.has_come(it, now));
            new.rejected = self.rejected_until(cluster).is_some_and(|it| !next.has_come(it, now));
            new.unprotected = self.evaluate_protection(cluster, status, now, &mut next);
            let muted_until =
                cluster.attributes.as_ref().map_or(LogTime::NEVER, |it| it.muted_until);
            new.ends_muting = muted_until != LogTime::NEVER && next.has_come(muted_until, now);
            let planned = cluster.attributes.as_ref().and_then(|own| own.unfinished_maintenance());
            new.ends_maintenance = planned.is_some_and(|end| next.has_come(end, now));
            // The incident of a flapping cluster covers its short absences.
            let is_unheard = new.overdue
                || status == Status::Lost
                || (status == Status::Missing && (!flapping || health.alerted));
            let is_watched = maintenance_end.is_none() && (!cluster.is_muted() || new.ends_muting);
            has_problem = is_unheard
                || flapping
                || new.restarting
                || new.rejected
                || new.unprotected.is_some();
            new.alerted = is_unheard && is_watched;
            new.has_incidents = has_problem && is_watched;
        } else {
            let (alerted, end) = self.alerts_at_level_2(cluster, new, now);
            new.alerted = alerted;
            next.add(end);
        }
        if in_maintenance || has_problem {
            next.add(maintenance_end);
        }
        (new, next.0)
    }

    /// When the first heartbeat is overdue, or when a cluster is unobserved. For that, only long
    /// outages of the whole group are excused.
    fn overdue_at(&self, cluster: &Cluster) -> LogTime {
        if cluster.last_heartbeat == LogTime::NEVER {
            let silence = self.silence_since(cluster, cluster.created_at);
            let lost = silence.next_status(Status::Missing, LogTime::NEVER);
            return lost.map_or(LogTime::NEVER, |(_, at)| at);
        }
        self.unobserved_at(cluster, cluster.last_seen())
    }

    fn unobserved_at(&self, cluster: &Cluster, last_seen: LogTime) -> LogTime {
        let (intervals, periods) = UNOBSERVED_AFTER;
        let silence = Silence::new(last_seen, self.interval(cluster), (self.grace(), true), vec![]);
        let missing = silence.expected_at(intervals).0.saturating_add(silence.slack() + 1);
        let mut at = missing.max(last_seen.0.saturating_add(self.grace().saturating_mul(periods)));
        for outage in self.outages.since("", last_seen) {
            if outage.start.0 <= at && outage.duration() >= self.grace() {
                at = at.saturating_add(outage.end.0 - outage.start.max(last_seen).0);
                // The cluster needs time to notice that the group is back.
                at = at.max(outage.end.0.saturating_add(self.grace()));
            }
        }
        LogTime(at)
    }

    /// Until when a cluster counts as restarting. pachd sends a heartbeat at each start.
    pub(super) fn restarts_until(&self, cluster: &Cluster) -> Option<LogTime> {
        if cluster.report.is_some() || !self.has_incidents {
            return None;
        }
        let longest = self.interval(cluster) / RESTART_FACTOR;
        // Shorter gaps are retries, or come from several pods.
        let restarts = self.grace() / 12..longest;
        let gaps = cluster.health.gaps_ms().map(|gap| u64::from(gap) * 1000);
        (gaps.take_while(|gap| restarts.contains(gap)).count() == GAPS)
            .then(|| LogTime(cluster.last_heartbeat.0.saturating_add(longest)))
    }

    /// Until when a wrong secret counts: until the next heartbeat of its sender is missing. That takes
    /// at least an hour: pachd sends no more, whatever the interval of an agent beside it is.
    fn rejected_until(&self, cluster: &Cluster) -> Option<LogTime> {
        let rejected = cluster.health.secret_rejected();
        if rejected == LogTime::NEVER {
            return None;
        }

        let interval = self.interval(cluster).max(INTERVAL_DEFAULT_MS * 1000);
        Some(LogTime(rejected.0.saturating_add(interval + interval / 4)))
    }

    /// Whether a heartbeat with a wrong secret has arrived recently.
    pub fn is_secret_rejected(&self, cluster: &Cluster, now: LogTime) -> bool {
        cluster.health.is_locked_out() || self.rejected_until(cluster).is_some_and(|it| now < it)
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

    /// Why the problems of a cluster open no incident: `maintenance` or `muted`.
    pub fn silenced_by(&self, cluster: &Cluster, now: LogTime) -> Option<&'static str> {
        let maintenance = self.maintenance_end(cluster, now).map(|_| "maintenance");
        maintenance.or(cluster.is_muted().then_some("muted"))
    }

    /// The end of the maintenance of a cluster, if it is in maintenance at `now`. For a cluster that
    /// fell silent during it, a maintenance lasts until the next heartbeat is missing.
    pub fn maintenance_end(&self, cluster: &Cluster, now: LogTime) -> Option<LogTime> {
        self.planned_end(cluster, now).or_else(|| {
            let ended = self.maintenance_ended(cluster, now)?;
            let seen = cluster.last_seen();
            let interval = self.interval(cluster).max(1);
            let last_due = LogTime(ended.0 - ended.0.saturating_sub(seen.0) % interval);
            let (_, late) = self
                .silence_since(cluster, last_due)
                .next_status(Status::Healthy, LogTime::NEVER)?;
            // An agent that retries has lost its rhythm.
            let earliest = LogTime(ended.0.saturating_add(self.grace()));
            Some(late.min(self.unobserved_at(cluster, last_due)).max(earliest))
                .filter(|end| *end > now)
        })
    }

    fn planned_end(&self, cluster: &Cluster, now: LogTime) -> Option<LogTime> {
        self.maintenance.end_for(cluster).filter(|end| *end > now)
    }

    /// The stored [`Evaluation::maintenance_ended`], with an end that is noticed at `now`.
    fn maintenance_ended(&self, cluster: &Cluster, now: LogTime) -> Option<LogTime> {
        let stored = cluster.health.maintenance_ended()?;
        Some(if stored == LogTime::NEVER && self.planned_end(cluster, now).is_none() {
            now
        } else {
            stored
        })
    }

    /// The time since the last heartbeat of a cluster that is available.
    pub fn silence(&self, cluster: &Cluster) -> Silence {
        self.silence_since(cluster, cluster.last_seen())
    }

    /// When the first missing heartbeat was expected. An outage after it was missed does not excuse it.
    pub(super) fn down_since(&self, cluster: &Cluster) -> LogTime {
        if !self.has(Feature::ExactDowntimes) {
            return self.silence(cluster).expected_at(1);
        }
        let health = &cluster.health;
        let mut outages = self.excusing_outages(cluster, cluster.last_seen());
        outages.retain(|outage| health.status < Status::Late || outage.start < health.since);
        Silence::new(cluster.last_seen(), self.interval(cluster), (self.grace(), true), outages)
            .unexcused_at(1)
    }

    pub(super) fn silence_since(&self, cluster: &Cluster, last_heartbeat: LogTime) -> Silence {
        let outages = self.excusing_outages(cluster, last_heartbeat);
        Silence::new(
            last_heartbeat,
            self.interval(cluster),
            (self.grace(), self.has_incidents),
            outages,
        )
    }

    fn excusing_outages(&self, cluster: &Cluster, last_heartbeat: LogTime) -> Vec<Outage> {
        let mut outages = self.outages.since(cluster.region(), last_heartbeat);
        if self.has_incidents && !cluster.problem().is_empty() {
            // The agent has reported after them that the cluster is down.
            outages.retain(|outage| outage.end > cluster.last_heartbeat);
        }
        outages
    }

    /// The time in which flapping clusters change their state often, in microseconds.
    fn flapping_span(&self, cluster: &Cluster) -> u64 {
        self.interval(cluster).saturating_mul(10).max(self.grace().saturating_mul(60))
    }

    /// The expected time between two heartbeats, in microseconds.
    pub(super) fn interval(&self, cluster: &Cluster) -> u64 {
        self.interval_ms(cluster).0.saturating_mul(1000)
    }

    /// The expected time between two heartbeats in milliseconds, and where it comes from.
    pub fn interval_ms(&self, cluster: &Cluster) -> (u64, IntervalSource) {
        let configured = cluster.attributes.as_ref().map_or(0, |it| it.interval_ms);
        let report = cluster.report.as_deref();
        // Such an agent uses a shorter interval only after its next heartbeat.
        let adopts = report.is_some_and(|it| it.is_recommended) || !self.has_incidents;
        match (configured, report.map_or(0, |it| it.interval_ms)) {
            (0, 0) => match cluster.health.learned_interval_ms() {
                // Only a crash loop makes pachd send more often.
                (..INTERVAL_DEFAULT_MS, _) if self.has_incidents => {
                    (INTERVAL_DEFAULT_MS, IntervalSource::Default)
                }
                learned => learned,
            },
            (_, reported) if configured == 0 || (adopts && reported > configured) => {
                (reported, IntervalSource::Reported)
            }
            _ => (configured, IntervalSource::Configured),
        }
    }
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

/// How urgent the loss of a cluster is.
pub fn loss_severity(tier: &str) -> Severity {
    if tier == PRODUCTION { Severity::Critical } else { Severity::Warning }
}
