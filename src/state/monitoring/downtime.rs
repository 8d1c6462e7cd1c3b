//! When a cluster was down: from its first missing heartbeat until the next one arrives, if it
//! became MISSING in between. The part of a downtime that lies in a maintenance is *planned*, and
//! is a period of its own.

use muster_log as log;
use muster_log::Downtime;

use crate::fleet::Fleet;
use crate::limits;
use crate::monitoring::causes::Cause;
use crate::monitoring::health::ClusterHealth;
use crate::monitoring::outages::Outage;
use crate::monitoring::status::Status;
use crate::time::LogTime;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Downtimes {
    /// Oldest first, without overlaps. Only the last one may have no end.
    pub periods: Vec<Downtime>,
    /// Downtimes up to this time were deleted, as there were too many.
    pub known_since: LogTime,
}

impl Downtimes {
    pub(super) fn load(record: &log::ClusterHealth) -> Downtimes {
        let known_since = LogTime(record.downtimes_known_since_us);
        Downtimes { periods: record.downtimes.clone(), known_since }
    }

    fn push(&mut self, downtime: Downtime) {
        if self.periods.len() >= limits::DOWNTIMES_MAX {
            self.known_since = LogTime(self.periods.remove(0).end_us);
        }
        self.periods.push(downtime);
    }
}

impl ClusterHealth {
    /// None if the cluster was never down.
    pub fn downtimes(&self) -> Option<&Downtimes> {
        self.irregular.as_ref().map(|it| &it.downtimes).filter(|it| !it.periods.is_empty())
    }

    pub(super) fn current_downtime(&self) -> Option<&Downtime> {
        self.downtimes()?.periods.last().filter(|it| it.end_us == 0)
    }

    /// Starts or ends a downtime after the state or the maintenance has changed. `due` is the time of
    /// the first missing heartbeat, and `planned_since` the start of the maintenance.
    pub(super) fn update_downtime(
        &mut self,
        due: LogTime,
        planned_since: LogTime,
        now: LogTime,
        cause: &Cause,
    ) {
        let is_down = self.status >= Status::Missing;
        let is_planned = self.in_maintenance;
        let is_unchanged = match self.current_downtime() {
            Some(current) => is_down && current.is_planned == is_planned,
            None => !is_down,
        };
        if is_unchanged {
            return;
        }

        let downtimes = &mut self.irregular.get_or_insert_default().downtimes;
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
            downtimes.push(period(start_us, planned_since.0, false));
            start_us = planned_since.0;
        }
        downtimes.push(period(start_us, 0, is_planned));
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
    pub(super) fn excuse_downtimes(&mut self, region: &str, outage: Outage) {
        let is_excused =
            |period: &Downtime| (outage.start.0..outage.end.0).contains(&period.start_us);
        let affected = self.iter().filter(|(_, cluster)| {
            cluster.health.downtimes().is_some_and(|all| all.periods.iter().any(is_excused))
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
                    .change_irregular(|stored| stored.downtimes.periods.retain_mut(excuse));
            });
        }
    }
}
