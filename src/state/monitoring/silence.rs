//! How many heartbeats of a silent cluster are missing, and when the next one will be.
//!
//! The k-th heartbeat is expected k intervals after the last one. It is missing when its time plus
//! the slack has passed, unless the group was unavailable around that time: most clusters do not
//! retry, so such a heartbeat proves nothing. It is *excused*. Short outages, such as elections,
//! together excuse only as many heartbeats as their duration covers.

use muster_hooks::mutant;

use crate::monitoring::outages::Outage;
use crate::monitoring::status::Status;
use crate::time::LogTime;

const MINUTE: u64 = 60_000_000;

/// The default of the grace period, in microseconds.
pub const GRACE_DEFAULT: u64 = MINUTE;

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
pub struct Silence {
    /// The last heartbeat, or the end of a later outage that was longer than the interval: the
    /// cluster may have been restarted meanwhile, which changes when it sends heartbeats.
    pub last_seen: LogTime,
    /// The expected time between two heartbeats, in microseconds.
    pub interval: u64,
    /// The grace period, in microseconds.
    pub grace: u64,
    /// The outages since `last_seen`, ordered by start.
    pub outages: Vec<Outage>,
    /// Outages below this duration are short, in microseconds.
    short_below: u64,
}

impl Silence {
    /// Expects the `outages` since `last_heartbeat`. An outage below the grace period is short.
    pub fn new(
        last_heartbeat: LogTime,
        interval: u64,
        grace: u64,
        outages: Vec<Outage>,
    ) -> Silence {
        Silence::with_short_limit(last_heartbeat, interval, grace, outages, grace)
    }

    /// As [`Silence::new`], with the rule of feature level 2 that no outage is short.
    pub(super) fn at_level_2(
        last_heartbeat: LogTime,
        interval: u64,
        grace: u64,
        outages: Vec<Outage>,
    ) -> Silence {
        Silence::with_short_limit(last_heartbeat, interval, grace, outages, 0)
    }

    fn with_short_limit(
        last_heartbeat: LogTime,
        interval: u64,
        grace: u64,
        outages: Vec<Outage>,
        short_below: u64,
    ) -> Silence {
        let outages = if mutant!(OutageUnexcused) { Vec::new() } else { outages };

        let is_long = |outage: &&Outage| outage.duration() >= interval.max(short_below);
        let last_outage = outages.iter().filter(is_long).map(|outage| outage.end).max();
        let last_seen = last_outage.map_or(last_heartbeat, |end| end.max(last_heartbeat));

        let outages = outages.into_iter().filter(|outage| outage.end > last_seen).collect();
        Silence { last_seen, interval, grace, outages, short_below }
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
        let beyond_slack_us = now.0.saturating_sub(self.slack()).saturating_sub(self.last_seen.0);
        let expected = beyond_slack_us.saturating_sub(1) / self.interval();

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
        LogTime(self.last_seen.0.saturating_add(self.interval().saturating_mul(number)))
    }

    /// When the heartbeat is expected that is the `missed`-th one without an excuse.
    pub(super) fn unexcused_at(&self, missed: u64) -> LogTime {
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
    pub fn slack(&self) -> u64 {
        let most = self.grace.saturating_mul(15);
        (self.interval() / 4).clamp((self.grace / 4).min(most), most)
    }

    fn interval(&self) -> u64 {
        self.interval.max(1)
    }

    /// When the cluster reaches a threshold, unless a heartbeat arrives.
    fn deadline(&self, threshold: &Threshold) -> LogTime {
        let periods_us = self.grace.saturating_mul(threshold.periods);
        let mut periods_end = self.last_seen.0.saturating_add(periods_us);
        for outage in self.outages.iter().filter(|it| it.end > self.last_seen) {
            if outage.start.0 > periods_end {
                break;
            }
            let start = outage.start.max(self.last_seen).0;
            periods_end = periods_end.saturating_add(outage.end.0.saturating_sub(start));
        }

        let slack_end = self.unexcused_at(threshold.missed).0.saturating_add(self.slack());
        LogTime(slack_end.max(periods_end).saturating_add(1))
    }

    /// The numbers of excused heartbeats as inclusive ranges, ascending and without overlaps.
    fn excused_ranges(&self) -> Vec<(u64, u64)> {
        let mut ranges: Vec<(u64, u64)> = Vec::new();
        let mut short_duration = 0_u64;
        let mut short_excused = 0_u64;
        for outage in &self.outages {
            let (before, after) = self.margins(outage);
            let start = outage.start.0.saturating_sub(before).saturating_sub(self.last_seen.0);
            let end = outage.end.0.saturating_add(after).saturating_sub(self.last_seen.0);

            let first = start.div_ceil(self.interval()).max(1);
            let first = ranges.last().map_or(first, |(_, last)| first.max(last.saturating_add(1)));
            let mut last = end / self.interval();

            if outage.duration() < self.short_below {
                short_duration = short_duration.saturating_add(outage.duration().max(1));
                let allowance =
                    short_duration.div_ceil(self.interval()).saturating_sub(short_excused);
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
    fn margins(&self, outage: &Outage) -> (u64, u64) {
        if outage.duration() < self.grace {
            return (self.grace / 12, self.grace / 12);
        }
        (self.grace, self.grace.max(self.interval / 50))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 60 * MINUTE;
    const START: u64 = 1000 * HOUR;

    fn silence(interval: u64, outages: &[(u64, u64)]) -> Silence {
        let outage = |(start, end): &(u64, u64)| Outage {
            start: LogTime(START + start),
            end: LogTime(START + end),
        };
        let outages = outages.iter().map(outage).collect();
        Silence::new(LogTime(START), interval, GRACE_DEFAULT, outages)
    }

    /// Minutes after the last heartbeat at which the cluster becomes LATE, MISSING and LOST.
    fn deadlines(silence: &Silence) -> Vec<u64> {
        let (mut now, mut current) = (silence.last_seen, Status::Healthy);
        let mut minutes = Vec::new();
        while let Some((status, at)) = silence.next_status(current, now) {
            assert_eq!(silence.status(at), status);
            assert!(silence.status(LogTime(at.0 - 1)) < status);
            minutes.push((at.0 - START) / MINUTE);
            (now, current) = (at, status);
        }
        minutes
    }

    #[test]
    fn states_follow_from_the_interval() {
        assert_eq!(deadlines(&silence(HOUR, &[])), [75, 135, 195]);
        assert_eq!(deadlines(&silence(MINUTE / 2, &[])), [1, 3, 10]);
        assert_eq!(deadlines(&silence(24 * HOUR, &[])), [1455, 2895, 4335]);
    }

    #[test]
    fn heartbeats_during_an_outage_are_excused() {
        let outage = silence(HOUR, &[(55 * MINUTE, 65 * MINUTE)]);
        assert_eq!(deadlines(&outage), [135, 195, 255]);
        assert!(outage.is_excused(1) && !outage.is_excused(2));
        assert_eq!(
            deadlines(&silence(HOUR, &[(55 * MINUTE, 125 * MINUTE)])),
            [200, 260, 320],
            "a full interval after a long outage"
        );
        assert_eq!(deadlines(&silence(HOUR, &[(20 * MINUTE, 30 * MINUTE)])), [75, 135, 195]);
        let short =
            silence(HOUR, &[(60 * MINUTE - 1, 60 * MINUTE + 1), (120 * MINUTE, 121 * MINUTE)]);
        assert_eq!(deadlines(&short), [195, 255, 315]);
    }

    #[test]
    fn elections_excuse_only_as_many_heartbeats_as_they_took_time() {
        let second = MINUTE / 60;
        let elections: Vec<_> =
            (0..500).map(|n| (n * 12 * second, (n * 12 + 2) * second)).collect();
        assert_eq!(deadlines(&silence(MINUTE, &elections)), [2, 3, 12]);
    }

    #[test]
    fn outages_do_not_count_as_silence() {
        let minutes = deadlines(&silence(10 * MINUTE, &[(2 * MINUTE, 9 * MINUTE)]));
        assert_eq!(minutes, [22, 32, 42]);
        let minutes = deadlines(&silence(5 * MINUTE, &[(5 * MINUTE, 9 * MINUTE)]));
        assert_eq!(minutes, [16, 21, 26]);
    }

    #[test]
    fn missed_heartbeats_are_counted() {
        let at =
            |silence: &Silence, minutes: u64| silence.missed(LogTime(START + minutes * MINUTE));
        let plain = silence(HOUR, &[]);
        assert_eq!([60, 76, 136, 600].map(|minutes| at(&plain, minutes)), [0, 1, 2, 9]);
        let outage = silence(HOUR, &[(110 * MINUTE, 165 * MINUTE)]);
        assert_eq!([76, 136, 196, 256].map(|minutes| at(&outage, minutes)), [1, 1, 2, 3]);
    }
}
