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

/// The missing heartbeats, and the grace periods without a heartbeat, that each state requires.
const REQUIREMENTS: [(Status, u64, u64); 3] =
    [(Status::Late, 1, 1), (Status::Missing, 2, 3), (Status::Lost, 3, 10)];

/// The time since the last heartbeat of a cluster.
#[derive(Clone, Debug)]
pub struct Silence {
    /// The last heartbeat, or the end of a later outage that was longer than the interval: the
    /// cluster may have been restarted meanwhile, which changes when it sends heartbeats.
    pub last_seen: LogTime,
    /// The expected time between two heartbeats, in microseconds.
    pub interval: u64,
    /// In microseconds.
    pub grace: u64,
    /// Since `last_seen`, ordered by start.
    pub outages: Vec<Outage>,
    /// Outages below this duration are short, in microseconds.
    short_below: u64,
}

impl Silence {
    /// `outages` are those since `last_heartbeat`. At feature level 2, none counts as short.
    pub fn new(
        last_heartbeat: LogTime,
        interval: u64,
        (grace, has_short_outages): (u64, bool),
        outages: Vec<Outage>,
    ) -> Silence {
        let outages = if mutant!(OutageUnexcused) { Vec::new() } else { outages };
        let short_below = if has_short_outages { grace } else { 0 };
        let is_long = |outage: &&Outage| outage.duration() >= interval.max(short_below);
        let last_outage = outages.iter().filter(is_long).map(|outage| outage.end).max();
        let last_seen = last_outage.map_or(last_heartbeat, |end| end.max(last_heartbeat));
        let outages = outages.into_iter().filter(|outage| outage.end > last_seen).collect();
        Silence { last_seen, interval, grace, outages, short_below }
    }

    /// The state at `now`: HEALTHY, LATE, MISSING or LOST.
    pub fn status(&self, now: LogTime) -> Status {
        let reached = REQUIREMENTS.iter().rev().find(|it| now >= self.deadline(it.1, it.2));
        reached.map_or(Status::Healthy, |(status, ..)| *status)
    }

    /// The next state that is worse than `current`, and when it is reached without a heartbeat.
    pub fn next_status(&self, current: Status, now: LogTime) -> Option<(Status, LogTime)> {
        let worse = REQUIREMENTS.iter().filter(|(status, ..)| *status > current);
        worse.map(|it| (it.0, self.deadline(it.1, it.2))).find(|(_, at)| *at > now)
    }

    /// The number of missing heartbeats at `now`.
    pub fn missed(&self, now: LogTime) -> u64 {
        let expected =
            now.0.saturating_sub(self.slack()).saturating_sub(self.last_seen.0).saturating_sub(1)
                / self.interval();
        let excused = self.excused_ranges().into_iter().map(|(first, last)| {
            last.min(expected).saturating_sub(first).saturating_add(u64::from(first <= expected))
        });
        expected.saturating_sub(excused.sum())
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

    /// When `missed` heartbeats are missing and the cluster was silent for `periods` grace periods,
    /// not counting outages.
    fn deadline(&self, missed: u64, periods: u64) -> LogTime {
        let mut silent = self.last_seen.0.saturating_add(self.grace.saturating_mul(periods));
        for outage in self.outages.iter().filter(|it| it.end > self.last_seen) {
            if outage.start.0 > silent {
                break;
            }
            let start = outage.start.max(self.last_seen).0;
            silent = silent.saturating_add(outage.end.0.saturating_sub(start));
        }
        let missing = self.unexcused_at(missed).0.saturating_add(self.slack());
        LogTime(missing.max(silent).saturating_add(1))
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
                let left = short_duration.div_ceil(self.interval()).saturating_sub(short_excused);
                last = last.min(first.saturating_add(left) - 1);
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
    /// requests during an election, so around a short outage few are lost.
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
        Silence::new(LogTime(START), interval, (GRACE_DEFAULT, true), outages)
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
