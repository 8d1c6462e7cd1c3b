//! Evaluates the health of one cluster at a time.
//!
//! An evaluation changes nothing. It returns the health that the cluster should have, and the time
//! at which that result may change. The leader uses that time to schedule the next evaluation.
//!
//! A cluster is *overdue* if it was not heard for too long although it is not LOST. Either it has
//! never sent a heartbeat, or it is *unobserved*, because outages keep excusing its absence.

use std::time::Duration;

use muster_log::ConditionKind;

use crate::earlier_levels::monitoring::level2::heartbeats::interval_ms_at_level_2;
use crate::fleet::Cluster;
use crate::fleet::arrivals::{Arrivals, GAPS};
use crate::fleet::health::alarm::Alarm;
use crate::fleet::health::record::{
    ClusterHealth, INTERVAL_DEFAULT_MS, IntervalSource, LastSilence,
};
use crate::fleet::health::status::Status;
use crate::fleet::health::timeline::{CurrentDowntime, Liveness, Outage};
use crate::level::Feature;
use crate::monitoring::Evaluator;
use crate::monitoring::evidence::absence::Absence;
use crate::time::{DurationExt as _, LogTime, TICK};

/// A cluster is unobserved after this many intervals and grace periods without a heartbeat: later
/// than it would be LOST after one excused heartbeat.
const UNOBSERVED_INTERVALS: u64 = 4;
const UNOBSERVED_PERIODS: u64 = 15;

/// A cluster without an agent is restarting if it sends this many times more heartbeats than expected.
const RESTART_FACTOR: u64 = 6;

/// The health that a cluster should have. [`ClusterHealth`] stores
/// it, and explains the fields that both have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct Evaluation {
    pub status: Status,
    pub in_maintenance: bool,
    pub last_silence: LastSilence,
    pub maintenance_at_level_10: LastSilence,
    pub flapping: bool,
    pub alerted: bool,
    pub overdue: bool,
    pub restarting: bool,
    pub rejected: bool,
    pub has_probe_warning: bool,
    pub unprotected: Option<ConditionKind>,
    pub has_incidents: bool,
    pub liveness: Liveness,
    pub downtime: CurrentDowntime,
    pub(crate) alarm: Option<Alarm>,
    /// The time for which the cluster was muted is over.
    pub clears_muted: bool,
    /// The attributes do not have the cluster's current muting yet.
    pub sets_muted: bool,
    /// The time of one of the cluster's immediate silences is over.
    pub ends_silence: bool,
}

impl Evaluation {
    /// Whether the cluster has a problem other than missing heartbeats.
    pub(crate) fn has_other_problem(&self) -> bool {
        self.flapping
            || self.restarting
            || self.rejected
            || self.has_probe_warning
            || self.unprotected.is_some()
    }

    pub(crate) fn is_long_unheard(&self) -> bool {
        self.status >= Status::Missing || self.overdue
    }
}

/// Collects the earliest time at which the result of an evaluation may change.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Earliest(Option<LogTime>);

impl Earliest {
    /// Whether `time` has come. A time in the future is collected.
    pub(crate) fn is_due_or_schedule(&mut self, time: LogTime, now: LogTime) -> bool {
        self.add((now < time).then_some(time));
        now >= time
    }

    pub(crate) fn time(self) -> Option<LogTime> {
        self.0
    }

    pub(crate) fn add(&mut self, time: Option<LogTime>) {
        self.0 = match (self.0, time) {
            (Some(earliest), Some(time)) => Some(earliest.min(time)),
            (earliest, time) => earliest.or(time),
        };
    }
}

impl Evaluator<'_> {
    /// Evaluates a cluster at `now`. Also returns when that must be repeated, if no heartbeat
    /// arrives and nothing else changes.
    pub fn evaluate(self, cluster: &Cluster, now: LogTime) -> (Evaluation, Option<LogTime>) {
        if !self.entry.has(Feature::Timelines) {
            return self.evaluate_at_level_7(cluster, now);
        }
        let mut next = Earliest::default();
        let maintenance_end = self.maintenance_end(cluster, now);

        let mut new = self.evaluate_state(cluster, maintenance_end, now, &mut next);
        self.evaluate_problems(cluster, &mut new, now, &mut next);
        let is_muted = self.evaluate_silences(cluster, &mut new, now, &mut next);
        self.evaluate_timeline(cluster, &mut new, maintenance_end, now, &mut next);

        new.last_silence = self.evaluate_last_silence(cluster, is_muted, now, &mut next);
        let is_watched =
            maintenance_end.is_none() && !is_muted && new.last_silence == LastSilence::None;
        new.alarm = self.evaluate_alarm(cluster, &new, is_watched, now, &mut next);
        // The incident about a confirmed outage covers its changes.
        new.flapping &= !new.alarm.is_some_and(Alarm::is_confirmed);

        let has_outage_incident =
            is_watched && new.alarm.is_some_and(|it| it.silence_ended.is_none());
        if new.alarm.is_some() || new.has_other_problem() {
            new.has_incidents = has_outage_incident || (is_watched && new.has_other_problem());
            next.add(maintenance_end);
        }
        new.alerted = has_outage_incident && new.is_long_unheard();
        (new, next.time())
    }

    /// The start of an evaluation: what follows from the times of the heartbeats alone.
    pub(crate) fn evaluate_state(
        self,
        cluster: &Cluster,
        maintenance_end: Option<LogTime>,
        now: LogTime,
        next: &mut Earliest,
    ) -> Evaluation {
        let health = &cluster.health;
        let status = self.evaluate_status(cluster, now, next);
        let (flapping, flapping_end) = health.evaluate_flapping(self.flapping_span(cluster), now);
        next.add(flapping_end);

        let liveness = health.timeline().liveness();
        let mut new = Evaluation { status, flapping, liveness, ..Evaluation::default() };
        if status >= Status::Late && maintenance_end.is_some() {
            new.in_maintenance = true;
            new.maintenance_at_level_10 = self.evaluate_maintenance_at_level_10(cluster, now);
            next.add(maintenance_end);
        }
        new
    }

    fn evaluate_timeline(
        self,
        cluster: &Cluster,
        new: &mut Evaluation,
        maintenance_end: Option<LogTime>,
        now: LogTime,
        next: &mut Earliest,
    ) {
        new.liveness = self.evaluate_liveness(cluster, now, next);
        new.downtime = match new.liveness {
            Liveness::Up => CurrentDowntime::None,
            Liveness::Down(_) | Liveness::Absent
                if maintenance_end.is_some() && !self.stays_downtime(cluster) =>
            {
                CurrentDowntime::Planned
            }
            Liveness::Down(_) | Liveness::Absent | Liveness::Excused => CurrentDowntime::Unplanned,
        };
        if new.downtime == CurrentDowntime::Planned {
            next.add(maintenance_end);
        }
    }

    /// Adds the problems that the state of the cluster does not show to the `new` evaluation.
    pub(crate) fn evaluate_problems(
        self,
        cluster: &Cluster,
        new: &mut Evaluation,
        now: LogTime,
        next: &mut Earliest,
    ) {
        new.overdue = new.status != Status::Lost
            && (cluster.health.overdue || next.is_due_or_schedule(self.overdue_at(cluster), now));
        new.restarting = self
            .restarts_until(cluster, self.arrivals.of(cluster))
            .is_some_and(|end| !next.is_due_or_schedule(end, now));
        new.rejected =
            self.rejected_until(cluster).is_some_and(|end| !next.is_due_or_schedule(end, now));
        new.has_probe_warning = cluster.needs_probe_warning();
        new.unprotected = self.evaluate_protection(cluster, new.status, now, next);
    }

    /// When a cluster becomes overdue. Without any heartbeat, that is when it would be LOST if its
    /// registration had been a heartbeat.
    fn overdue_at(self, cluster: &Cluster) -> LogTime {
        if !cluster.has_sent_heartbeat() {
            let absence = self.absence_since(cluster, cluster.created_at);
            let lost = absence.next_status(Status::Missing, LogTime::NEVER);
            return lost.map_or(LogTime::NEVER, |(_, at)| at);
        }
        self.unobserved_at(cluster, self.last_seen(cluster))
    }

    /// When a silent cluster becomes unobserved. Only long outages of the whole group delay that.
    pub(crate) fn unobserved_at(self, cluster: &Cluster, last_seen: LogTime) -> LogTime {
        let grace = self.grace();
        let absence = Absence::new(last_seen, self.interval(cluster), grace, Vec::new());
        let intervals_end = absence.expected_at(UNOBSERVED_INTERVALS) + absence.slack() + TICK;
        let periods_end = last_seen + grace.times(UNOBSERVED_PERIODS);

        let mut deadline = intervals_end.max(periods_end);
        for outage in self.monitoring.outages.since("", last_seen) {
            if outage.start <= deadline && outage.duration() >= grace {
                deadline += outage.end - outage.start.max(last_seen);
                // The cluster needs time to notice that the group is back.
                deadline = deadline.max(outage.end + grace);
            }
        }
        deadline
    }

    /// Until when a cluster counts as restarting. pachd sends a heartbeat at each start.
    pub(crate) fn restarts_until(self, cluster: &Cluster, arrivals: Arrivals) -> Option<LogTime> {
        if cluster.report.is_some() || !self.entry.has(Feature::Incidents) {
            return None;
        }

        let longest = self.interval(cluster).divided_by(RESTART_FACTOR);
        // Shorter gaps are retries, or come from several pods.
        let restarts = self.grace().divided_by(12)..longest;
        let gaps = arrivals.gaps_ms().map(|gap| Duration::from_millis(gap.into()));
        let is_restarting = gaps.take_while(|gap| restarts.contains(gap)).count() == GAPS;
        is_restarting.then(|| arrivals.last + longest)
    }

    /// Until when a wrong secret counts: until the next heartbeat of its sender is missing. That takes
    /// at least an hour: pachd sends no more, whatever the interval of an agent beside it is.
    fn rejected_until(self, cluster: &Cluster) -> Option<LogTime> {
        let rejected = cluster.health.secret_rejected();
        if rejected == LogTime::NEVER {
            return None;
        }

        let interval = self.interval(cluster).max(Duration::from_millis(INTERVAL_DEFAULT_MS));
        Some(rejected + interval + interval.divided_by(4))
    }

    /// Whether a heartbeat with a wrong secret has arrived recently.
    pub fn is_secret_rejected(self, cluster: &Cluster, now: LogTime) -> bool {
        cluster.health.is_locked_out() || self.rejected_until(cluster).is_some_and(|it| now < it)
    }

    fn evaluate_status(self, cluster: &Cluster, now: LogTime, next: &mut Earliest) -> Status {
        if !cluster.has_sent_heartbeat() {
            return Status::Pending;
        }

        let absence = self.absence(cluster);
        let current = cluster.health.status;
        let least = if cluster.health.is_locked_out() { Status::Missing } else { Status::Healthy };
        let status = self.proven_status(cluster, &absence, now).max(least);
        // Only a heartbeat ends a problem, not an outage.
        let status = if current >= Status::Late { status.max(current) } else { status };
        next.add(absence.next_status(status, now).map(|(_, at)| at));

        if status == Status::Healthy && cluster.health.status == Status::Recovering {
            let end = cluster.health.since + absence.interval.divided_by(2);
            if now < end {
                next.add(Some(end));
                return Status::Recovering;
            }
        }
        status
    }

    /// The state for the time since a cluster last worked, as far as its heartbeats prove it.
    fn proven_status(self, cluster: &Cluster, absence: &Absence, now: LogTime) -> Status {
        let status = absence.status(now);
        if !self.loss_needs_report(cluster) {
            return status;
        }

        let at_last_report = absence.status(self.last_report(cluster));
        if at_last_report == Status::Lost { status } else { status.min(Status::Missing) }
    }

    /// LOST notifies, and pages for a pause. A cluster that reports failures may work again by that
    /// time, so only a later report makes it LOST.
    fn loss_needs_report(self, cluster: &Cluster) -> bool {
        self.entry.has(Feature::FreshEvidence) && cluster.health.reports_failures()
    }

    /// The next state of a cluster that sends no good heartbeat, and when that is expected.
    pub fn next_status(self, cluster: &Cluster, now: LogTime) -> Option<(Status, LogTime)> {
        let absence = self.absence(cluster);
        let current = cluster.health.status;
        if current != Status::Missing || !self.loss_needs_report(cluster) {
            return absence.next_status(current, now);
        }

        let (lost, earliest) = absence.next_status(current, LogTime::NEVER)?;
        let next_report = self.last_report(cluster) + self.interval(cluster);
        Some((lost, earliest.max(next_report).max(now)))
    }

    /// The time since the last heartbeat of a cluster that is available.
    pub fn absence(self, cluster: &Cluster) -> Absence {
        self.absence_since(cluster, self.last_seen(cluster))
    }

    pub(crate) fn absence_since(self, cluster: &Cluster, last_heartbeat: LogTime) -> Absence {
        if !self.entry.has(Feature::Incidents) {
            return self.absence_at_level_2(cluster, last_heartbeat);
        }

        let outages = self.excusing_outages(cluster, last_heartbeat);
        Absence::new(last_heartbeat, self.interval(cluster), self.grace(), outages)
    }

    pub(crate) fn excusing_outages(
        self,
        cluster: &Cluster,
        last_heartbeat: LogTime,
    ) -> Vec<Outage> {
        let mut outages = self.monitoring.outages.since(cluster.region(), last_heartbeat);
        if !cluster.problem().is_empty() {
            // An outage is no excuse if the agent has reported since then that the cluster is down.
            outages.retain(|outage| outage.end > self.last_report(cluster));
        }
        outages
    }

    /// The time in which flapping clusters change their state often.
    fn flapping_span(self, cluster: &Cluster) -> Duration {
        self.interval(cluster).times(10).max(self.grace().times(60))
    }

    /// The expected time between two heartbeats.
    pub(crate) fn interval(self, cluster: &Cluster) -> Duration {
        Duration::from_millis(self.interval_ms(cluster).0)
    }

    /// The expected time between two heartbeats in milliseconds, and where it comes from.
    pub fn interval_ms(self, cluster: &Cluster) -> (u64, IntervalSource) {
        if !self.entry.has(Feature::Incidents) {
            return interval_ms_at_level_2(cluster);
        }

        let configured = cluster.attributes.as_ref().map_or(0, |it| it.interval_ms);
        let report = cluster.report.as_deref();
        let reported = report.map_or(0, |it| it.interval_ms);

        if configured == 0 && reported == 0 {
            let (learned, source) = cluster.health.learned_interval_ms();
            // Only a crash loop makes pachd send more often than by default.
            if learned < INTERVAL_DEFAULT_MS {
                return (INTERVAL_DEFAULT_MS, IntervalSource::Default);
            }
            return (learned, source);
        }

        // An agent that follows the server adopts a shorter interval only after its next heartbeat.
        let follows_server = report.is_some_and(|it| it.is_recommended);
        if configured == 0 || (follows_server && reported > configured) {
            (reported, IntervalSource::Reported)
        } else {
            (configured, IntervalSource::Configured)
        }
    }
}

impl ClusterHealth {
    pub fn evaluation(&self) -> Evaluation {
        Evaluation {
            status: self.status,
            in_maintenance: self.in_maintenance,
            flapping: self.flapping,
            alerted: self.alerted,
            overdue: self.overdue,
            restarting: self.restarting,
            rejected: self.rejected,
            has_probe_warning: self.has_probe_warning,
            has_incidents: self.has_incidents,
            unprotected: self.unprotected_cause(),
            liveness: self.timeline().liveness(),
            downtime: self.timeline().current_downtime(),
            alarm: self.alarm(),
            clears_muted: false,
            sets_muted: false,
            ends_silence: false,
            last_silence: self.last_silence(),
            maintenance_at_level_10: self.maintenance_at_level_10(),
        }
    }

    pub(crate) fn apply(&mut self, evaluation: Evaluation, now: LogTime) {
        self.set_status(evaluation.status, now);
        self.in_maintenance = evaluation.in_maintenance;
        if evaluation.last_silence != LastSilence::None {
            self.irregular.get_or_insert_default();
        }
        self.change_irregular(|stored| {
            stored.last_silence = evaluation.last_silence;
            stored.maintenance_at_level_10 = evaluation.maintenance_at_level_10;
        });
        self.record_unprotected_cause(evaluation.unprotected);
        self.set_alarm(evaluation.alarm);
        if self.has_confirmed_outage() {
            // The incident about the outage covers these changes, also after its end.
            self.change_irregular(|stored| stored.changes.clear());
        }
        self.flapping = evaluation.flapping;
        self.alerted = evaluation.alerted;
        self.overdue = evaluation.overdue;
        self.restarting = evaluation.restarting;
        self.rejected = evaluation.rejected;
        self.has_probe_warning = evaluation.has_probe_warning;
        self.has_incidents = evaluation.has_incidents;
        self.notified |= evaluation.alerted && evaluation.status >= Status::Missing;
    }
}
