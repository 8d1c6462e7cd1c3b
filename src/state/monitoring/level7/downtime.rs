//! When a cluster was down: from its first missing heartbeat until the next one arrives, if it
//! became MISSING in between. The part of a downtime that lies in a maintenance is *planned*, and
//! is a period of its own.

use muster_log::Downtime;

use crate::fleet::{Cluster, Fleet};
use crate::level::Feature;
use crate::limits;
use crate::monitoring::Monitoring;
use crate::monitoring::causes::Cause;
use crate::monitoring::evaluation::Evaluation;
use crate::monitoring::health::ClusterHealth;
use crate::monitoring::outages::Outage;
use crate::monitoring::silence::Silence;
use crate::monitoring::status::Status;
use crate::monitoring::timeline::Timeline;
use crate::time::LogTime;

impl Timeline {
    fn push_and_forget_oldest(&mut self, downtime: Downtime) {
        if self.periods.len() >= limits::DOWNTIMES_MAX {
            self.known_since = LogTime(self.periods.remove(0).end_us);
        }
        self.periods.push(downtime);
    }
}

impl Monitoring {
    /// When the first missing heartbeat was expected. An outage after it was missed does not excuse it.
    fn down_since(&self, cluster: &Cluster) -> LogTime {
        if !self.has(Feature::ExactDowntimes) {
            return self.silence(cluster).expected_at(1);
        }
        let health = &cluster.health;
        let mut outages = self.excusing_outages(cluster, cluster.last_seen());
        outages.retain(|outage| health.status < Status::Late || outage.start < health.since);
        Silence::new(cluster.last_seen(), self.interval(cluster), self.grace(), outages)
            .unexcused_at(1)
    }
}

impl ClusterHealth {
    /// Starts or ends a downtime after the state or the maintenance has changed. `due` is the time of
    /// the first missing heartbeat, and `planned_since` the start of the maintenance.
    pub(in crate::monitoring) fn update_downtime(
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
        let mut start_us = due.min(now).0;
        if let Some(last) = downtimes.periods.last_mut() {
            if last.end_us == 0 {
                last.end_us = now.0;
            }
            start_us = start_us.max(last.end_us);
        }
        if !is_down {
            return;
        }

        let period = |start_us, end_us, is_planned| Downtime {
            start_us,
            end_us,
            is_planned,
            cause: cause.kind.into(),
            problem: cause.problem.clone(),
        };
        // The time before the start of the maintenance stays unplanned.
        if is_planned && start_us < planned_since.0 && planned_since <= now {
            downtimes.push_and_forget_oldest(period(start_us, planned_since.0, false));
            start_us = planned_since.0;
        }
        downtimes.push_and_forget_oldest(period(start_us, 0, is_planned));
    }
}

/// Moves the start of a downtime to the first heartbeat that was due after the outage. Returns
/// whether the remainder still counts as a downtime.
fn shorten(period: &mut Downtime, outage: Outage, interval: u64, now: LogTime) -> bool {
    let due = period.start_us + (outage.end.0 - period.start_us).next_multiple_of(interval);
    period.start_us = due.min(now.0);

    // With a single missing heartbeat, the cluster would only have been LATE.
    period.end_us == 0 || period.end_us > due + interval
}

impl Fleet {
    /// A downtime that began in a declared outage begins with the first heartbeat that was due after it.
    pub(in crate::monitoring) fn excuse_downtimes(&mut self, region: &str, outage: Outage) {
        let is_excused =
            |period: &Downtime| (outage.start.0..outage.end.0).contains(&period.start_us);
        let affected = self.iter().filter(|(_, cluster)| {
            cluster.health.timeline().periods.iter().any(is_excused)
                && (region.is_empty() || cluster.region() == region)
        });
        let affected: Vec<_> = affected
            .map(|(id, cluster)| (id.to_owned(), self.monitoring.interval(cluster).max(1)))
            .collect();

        let now = self.monitoring.now();
        for (id, interval) in affected {
            let excuse = |period: &mut Downtime| {
                !is_excused(period) || shorten(period, outage, interval, now)
            };
            self.modify(&id, |cluster| {
                cluster
                    .health
                    .change_irregular(|stored| stored.timeline.periods.retain_mut(excuse));
            });
        }
    }

    /// Stores an evaluation, with the downtime that follows from its state.
    pub(in crate::monitoring) fn apply_at_level_7(
        &mut self,
        id: &str,
        new: Evaluation,
        now: LogTime,
    ) {
        let Some(cluster) = self.get(id) else { return };
        let due = self.monitoring.down_since(cluster);
        let planned_since = self.monitoring.maintenance.start_for(cluster, now);
        let cause = self.monitoring.cause(cluster, now);
        self.modify(id, |cluster| {
            cluster.health.apply(new, now);
            cluster.health.update_downtime(due, planned_since, now, &cause);
        });
    }
}
