//! When a cluster was down: from its first missing heartbeat until the next one arrives, if it
//! became MISSING in between. The part of a downtime that lies in a maintenance is *planned*, and
//! is a period of its own.

use std::time::Duration;

use muster_log::Downtime;

use crate::fleet::Cluster;
use crate::fleet::health::record::ClusterHealth;
use crate::fleet::health::status::Status;
use crate::fleet::health::timeline::{CurrentDowntime, Outage, Timeline};
use crate::level::Feature;
use crate::limits;
use crate::monitoring::cluster_health::evaluation::Evaluation;
use crate::monitoring::evidence::absence::Absence;
use crate::monitoring::evidence::causes::Cause;
use crate::monitoring::{Evaluator, Monitor};
use crate::time::{DurationExt as _, LogTime};

impl Timeline {
    fn push_and_forget_oldest(&mut self, downtime: Downtime) {
        if self.periods.len() >= limits::DOWNTIMES_MAX {
            self.known_since = self.periods.remove(0).end().unwrap_or(LogTime::NEVER);
        }
        self.periods.push(downtime);
    }
}

impl Evaluator<'_> {
    /// When the first missing heartbeat was expected. An outage after it was missed does not excuse it.
    fn down_since(self, cluster: &Cluster) -> LogTime {
        if !self.entry.has(Feature::ExactDowntimes) {
            return self.absence(cluster).expected_at(1);
        }
        let health = &cluster.health;
        let mut outages = self.excusing_outages(cluster, self.last_seen(cluster));
        outages.retain(|outage| health.status < Status::Late || outage.start < health.since);
        Absence::new(self.last_seen(cluster), self.interval(cluster), self.grace(), outages)
            .unexcused_at(1)
    }
}

impl ClusterHealth {
    /// The downtime that the cluster has in this state.
    pub(crate) fn downtime_at_level_7(&self, status: Status) -> CurrentDowntime {
        if status < Status::Missing {
            CurrentDowntime::None
        } else if self.timeline().is_planned() {
            CurrentDowntime::Planned
        } else {
            CurrentDowntime::Unplanned
        }
    }

    /// Starts or ends a downtime after the state or the maintenance has changed. `due` is the time of
    /// the first missing heartbeat, and `planned_since` the start of the maintenance.
    pub(crate) fn update_downtime(
        &mut self,
        due: LogTime,
        planned_since: LogTime,
        now: LogTime,
        cause: &Cause,
    ) {
        let is_down = self.status >= Status::Missing;
        let is_planned = self.in_maintenance;
        let is_unchanged = match self.timeline().current() {
            Some(current) => is_down && current.is_planned == is_planned,
            None => !is_down,
        };
        if is_unchanged {
            return;
        }

        let downtimes = &mut self.irregular.get_or_insert_default().timeline;
        let mut start = due.min(now);
        if let Some(last) = downtimes.periods.last_mut() {
            if last.end().is_none() {
                last.set_end(now);
            }
            start = start.max(last.end().unwrap_or(now));
        }
        if !is_down {
            return;
        }

        let period = |start: LogTime, end: LogTime, is_planned| {
            Downtime {
                is_planned,
                cause: cause.kind.into(),
                problem: cause.problem.clone(),
                ..Downtime::default()
            }
            .with_start(start)
            .with_end(end)
        };
        // The time before the start of the maintenance stays unplanned.
        if is_planned && start < planned_since && planned_since <= now {
            downtimes.push_and_forget_oldest(period(start, planned_since, false));
            start = planned_since;
        }
        downtimes.push_and_forget_oldest(period(start, LogTime::NEVER, is_planned));
    }
}

/// Moves the start of a downtime to the first heartbeat that was due after the outage. Returns
/// whether the remainder still counts as a downtime.
fn shorten(period: &mut Downtime, outage: Outage, interval: Duration, now: LogTime) -> bool {
    let due = period.start() + interval.times((outage.end - period.start()).started(interval));
    period.set_start(due.min(now));

    // With a single missing heartbeat, the cluster would only have been LATE.
    period.end().is_none_or(|end| end > due + interval)
}

impl Monitor<'_> {
    /// A downtime that began in a declared outage begins with the first heartbeat that was due after it.
    pub(crate) fn excuse_absences_at_level_7(&mut self, region: &str, outage: Outage) {
        if !self.entry.has(Feature::ExactDowntimes) {
            return;
        }

        let is_excused = |period: &Downtime| (outage.start..outage.end).contains(&period.start());
        let affected = self.fleet.iter().filter(|(_, cluster)| {
            cluster.health.timeline().periods.iter().any(is_excused)
                && (region.is_empty() || cluster.region() == region)
        });
        let affected: Vec<_> = affected
            .map(|(id, cluster)| (id.to_owned(), self.evaluator().interval(cluster)))
            .collect();

        let now = self.entry.time;
        for (id, interval) in affected {
            let excuse = |period: &mut Downtime| {
                !is_excused(period) || shorten(period, outage, interval, now)
            };
            self.fleet.modify(&id, |cluster| {
                cluster
                    .health
                    .change_irregular(|stored| stored.timeline.periods.retain_mut(excuse));
            });
        }
    }

    /// Stores an evaluation, with the downtime that follows from its state.
    pub(crate) fn apply_at_level_7(&mut self, id: &str, new: Evaluation, now: LogTime) {
        let Some(cluster) = self.fleet.get(id) else { return };
        let due = self.evaluator().down_since(cluster);
        let planned_since = self.monitoring.planned_silences.start_for(cluster, now);
        let cause = self.evaluator().cause(cluster, now);
        self.fleet.modify(id, |cluster| {
            cluster.health.apply(new, now);
            cluster.health.update_downtime(due, planned_since, now, &cause);
        });
    }
}

impl Evaluator<'_> {
    /// A heartbeat without a problem ends the downtime at once, because no evaluation follows it.
    pub(crate) fn observe_working_at_level_7(self, cluster: &mut Cluster, now: LogTime) {
        cluster.health.note_working(now);
        if self.entry.has(Feature::Incidents) {
            cluster.health.update_downtime(now, now, now, &Cause::default());
        }
    }
}
