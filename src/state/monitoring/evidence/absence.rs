//! How many heartbeats of a silent cluster are missing, and when the next one will be.
//!
//! The k-th heartbeat is expected k intervals after the last one. It is missing when its time plus
//! the slack has passed, unless the group was unavailable around that time: most clusters do not
//! retry, so such a heartbeat proves nothing. It is *excused*. Short outages, such as elections,
//! together excuse only as many heartbeats as their duration covers.

use std::time::Duration;

use muster_hooks::mutant;

use crate::fleet::health::status::Status;
use crate::fleet::health::timeline::Outage;
use crate::time::{DurationExt as _, LogTime, TICK};

pub const GRACE_DEFAULT: Duration = Duration::from_mins(1);

/// A cluster reaches a state when both of these amounts are reached.
struct Threshold {
    status: Status,
    /// The number of missing heartbeats.
    missed: u64,
    /// The number of grace periods without a heartbeat, not counting outages.
    periods: u64,
}

const THRESHOLDS: [Threshold; 3] = [
    Threshold { status: Status::Late, missed: 1, periods: 1 },
    Threshold { status: Status::Missing, missed: 2, periods: 3 },
    Threshold { status: Status::Lost, missed: 3, periods: 10 },
];

/// The time since the last heartbeat of a cluster.
#[derive(Clone, Debug)]
pub struct Absence {
    /// The last heartbeat, or the end of a later outage that was longer than the interval: the
    /// cluster may have been restarted meanwhile, which changes when it sends heartbeats.
    pub last_seen: LogTime,
    /// The expected time between two heartbeats.
    pub interval: Duration,
    /// The grace period.
    pub grace: Duration,
    /// The outages since `last_seen`, ordered by start.
    pub outages: Vec<Outage>,
    /// Outages below this duration are short.
    short_below: Duration,
}

impl Absence {
    /// Expects the `outages` since `last_heartbeat`. An outage below the grace period is short.
    pub fn new(
        last_heartbeat: LogTime,
        interval: Duration,
        grace: Duration,
        outages: Vec<Outage>,
    ) -> Absence {
        Absence::with_short_limit(last_heartbeat, interval, grace, outages, grace)
    }

    pub(crate) fn with_short_limit(
        last_heartbeat: LogTime,
        interval: Duration,
        grace: Duration,
        outages: Vec<Outage>,
        short_below: Duration,
    ) -> Absence {
        let outages = if mutant!(OutageUnexcused) { Vec::new() } else { outages };

        let is_long = |outage: &&Outage| outage.duration() >= interval.max(short_below);
        let last_outage = outages.iter().filter(is_long).map(|outage| outage.end).max();
        let last_seen = last_outage.map_or(last_heartbeat, |end| end.max(last_heartbeat));

        let outages = outages.into_iter().filter(|outage| outage.end > last_seen).collect();
        Absence { last_seen, interval, grace, outages, short_below }
    }

    /// The state at `now`: HEALTHY, LATE, MISSING or LOST.
    pub fn status(&self, now: LogTime) -> Status {
        let reached = THRESHOLDS.iter().rev().find(|threshold| now >= self.deadline(threshold));
        reached.map_or(Status::Healthy, |threshold| threshold.status)
    }

    /// The next state that is worse than `current`, and when it is reached without a heartbeat.
    pub fn next_status(&self, current: Status, now: LogTime) -> Option<(Status, LogTime)> {
        THRESHOLDS
            .iter()
            .filter(|threshold| threshold.status > current)
            .map(|threshold| (threshold.status, self.deadline(threshold)))
            .find(|(_, deadline)| *deadline > now)
    }

    /// The number of missing heartbeats at `now`.
    pub fn missed(&self, now: LogTime) -> u64 {
        let beyond_slack = now - self.slack() - TICK - self.last_seen;
        let expected = beyond_slack.whole(self.interval());

        let mut excused = 0;
        for (first, last) in self.excused_ranges() {
            if first <= expected {
                excused += last.min(expected) - first + 1;
            }
        }
        expected.saturating_sub(excused)
    }

    /// When the `number`-th heartbeat is expected.
    pub fn expected_at(&self, number: u64) -> LogTime {
        self.last_seen + self.interval().times(number)
    }

    /// When the heartbeat is expected that is the `missed`-th one without an excuse.
    pub(crate) fn unexcused_at(&self, missed: u64) -> LogTime {
        let mut number = missed;
        for (first, last) in self.excused_ranges() {
            if first > number {
                break;
            }
            number = number.saturating_add(last - first + 1);
        }
        self.expected_at(number)
    }

    pub fn is_excused(&self, number: u64) -> bool {
        self.excused_ranges().iter().any(|(first, last)| (*first..=*last).contains(&number))
    }

    /// How late a heartbeat may be: a quarter of the interval, within limits.
    pub fn slack(&self) -> Duration {
        self.interval().divided_by(4).clamp(self.grace.divided_by(4), self.grace.times(15))
    }

    fn interval(&self) -> Duration {
        self.interval.max(TICK)
    }

    /// When the cluster reaches a threshold, unless a heartbeat arrives.
    fn deadline(&self, threshold: &Threshold) -> LogTime {
        let mut periods_end = self.last_seen + self.grace.times(threshold.periods);
        for outage in self.outages.iter().filter(|it| it.end > self.last_seen) {
            if outage.start > periods_end {
                break;
            }
            periods_end += outage.end - outage.start.max(self.last_seen);
        }

        let slack_end = self.unexcused_at(threshold.missed) + self.slack();
        slack_end.max(periods_end) + TICK
    }

    /// The numbers of excused heartbeats as inclusive ranges, ascending and without overlaps.
    fn excused_ranges(&self) -> Vec<(u64, u64)> {
        let mut ranges: Vec<(u64, u64)> = Vec::new();
        let mut short_duration = Duration::ZERO;
        let mut short_excused = 0_u64;
        for outage in &self.outages {
            let (before, after) = self.margins(outage);
            let start = outage.start - before - self.last_seen;
            let end = outage.end + after - self.last_seen;

            let first = start.started(self.interval()).max(1);
            let first = ranges.last().map_or(first, |(_, last)| first.max(last.saturating_add(1)));
            let mut last = end.whole(self.interval());

            // Short outages together excuse one heartbeat for each started interval of their
            // duration.
            if outage.duration() < self.short_below {
                short_duration = short_duration.saturating_add(outage.duration().max(TICK));
                let allowance =
                    short_duration.started(self.interval()).saturating_sub(short_excused);
                last = last.min(first.saturating_add(allowance) - 1);
                short_excused += last.saturating_add(1).saturating_sub(first);
            }
            if first <= last {
                ranges.push((first, last));
            }
        }
        ranges
    }

    /// How far from the outage an expected heartbeat is still excused: before it, as the request
    /// may have waited for its timeout; after it, as the interval is not exact. Replicas delay
    /// requests during an election, so around a short outage few requests fail.
    fn margins(&self, outage: &Outage) -> (Duration, Duration) {
        if outage.duration() < self.grace {
            return (self.grace.divided_by(12), self.grace.divided_by(12));
        }
        (self.grace, self.grace.max(self.interval.divided_by(50)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_mins(1);
    const HOUR: Duration = Duration::from_hours(1);
    const START: LogTime = LogTime::from_seconds(3_600_000);

    fn absence(interval: Duration, outages: &[(Duration, Duration)]) -> Absence {
        let outage = |&(start, end): &(Duration, Duration)| Outage {
            start: START + start,
            end: START + end,
        };
        let outages = outages.iter().map(outage).collect();
        Absence::new(START, interval, GRACE_DEFAULT, outages)
    }

    /// Minutes after the last heartbeat at which the cluster becomes LATE, MISSING and LOST.
    fn deadlines(absence: &Absence) -> Vec<u64> {
        let (mut now, mut current) = (absence.last_seen, Status::Healthy);
        let mut minutes = Vec::new();
        while let Some((status, at)) = absence.next_status(current, now) {
            assert_eq!(absence.status(at), status);
            assert!(absence.status(at - TICK) < status);
            minutes.push((at - START).whole(MINUTE));
            (now, current) = (at, status);
        }
        minutes
    }

    #[test]
    fn states_follow_from_the_interval() {
        assert_eq!(deadlines(&absence(HOUR, &[])), [75, 135, 195]);
        assert_eq!(deadlines(&absence(MINUTE / 2, &[])), [1, 3, 10]);
        assert_eq!(deadlines(&absence(24 * HOUR, &[])), [1455, 2895, 4335]);
    }

    #[test]
    fn heartbeats_during_an_outage_are_excused() {
        let outage = absence(HOUR, &[(55 * MINUTE, 65 * MINUTE)]);
        assert_eq!(deadlines(&outage), [135, 195, 255]);
        assert!(outage.is_excused(1) && !outage.is_excused(2));
        assert_eq!(
            deadlines(&absence(HOUR, &[(55 * MINUTE, 125 * MINUTE)])),
            [200, 260, 320],
            "a full interval after a long outage"
        );
        assert_eq!(deadlines(&absence(HOUR, &[(20 * MINUTE, 30 * MINUTE)])), [75, 135, 195]);
        let short = absence(
            HOUR,
            &[(HOUR.saturating_sub(TICK), HOUR + TICK), (120 * MINUTE, 121 * MINUTE)],
        );
        assert_eq!(deadlines(&short), [195, 255, 315]);
    }

    #[test]
    fn elections_excuse_only_as_many_heartbeats_as_they_took_time() {
        let second = MINUTE / 60;
        let elections: Vec<_> =
            (0..500).map(|n| (n * 12 * second, (n * 12 + 2) * second)).collect();
        assert_eq!(deadlines(&absence(MINUTE, &elections)), [2, 3, 12]);
    }

    #[test]
    fn outages_do_not_count_as_absence() {
        let minutes = deadlines(&absence(10 * MINUTE, &[(2 * MINUTE, 9 * MINUTE)]));
        assert_eq!(minutes, [22, 32, 42]);
        let minutes = deadlines(&absence(5 * MINUTE, &[(5 * MINUTE, 9 * MINUTE)]));
        assert_eq!(minutes, [16, 21, 26]);
    }

    #[test]
    fn missed_heartbeats_are_counted() {
        let at = |absence: &Absence, minutes: u32| absence.missed(START + minutes * MINUTE);
        let plain = absence(HOUR, &[]);
        assert_eq!([60, 76, 136, 600].map(|minutes| at(&plain, minutes)), [0, 1, 2, 9]);
        let outage = absence(HOUR, &[(110 * MINUTE, 165 * MINUTE)]);
        assert_eq!([76, 136, 196, 256].map(|minutes| at(&outage, minutes)), [1, 1, 2, 3]);
    }
}
