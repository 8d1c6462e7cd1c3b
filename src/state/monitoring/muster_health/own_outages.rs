//! When the group did not accept heartbeats. Accepted heartbeats and the regular reports of the leader
//! show that the group is available. A long gap between them is an outage, and so is the longest one
//! around a change of the leader.

use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use muster_log as log;

use crate::fleet::health::timeline::Outage;
use crate::limits;
use crate::time::LogTime;

/// The longest time between two reports of one leader without an outage. The leader
/// reports every five seconds.
pub(crate) const GAP_MAX: Duration = Duration::from_secs(15);

/// A gap of this length shows that a report of the leader is missing.
const MISSED_REPORT_GAP: Duration = Duration::from_secs(6);

#[derive(Clone, Debug, Default)]
pub struct Outages {
    /// For each region, a map from the end of each outage to its start. The empty region stands for
    /// the whole group. The outages of one region do not overlap.
    by_region: OrdMap<Arc<str>, OrdMap<LogTime, LogTime>>,
    available_until: LogTime,
    /// The Raft term of the last report.
    term: u64,
    /// The longest time before a heartbeat since the last report.
    longest_gap: Option<Outage>,
}

impl Outages {
    /// Records a report of the leader. Returns the outage before this report, if any.
    ///
    /// 1. A long gap is an outage even under one leader: there was no quorum, or log time has
    ///    stepped to the clocks of the replicas.
    /// 2. In a new term, the longest gap since the last report is an outage, however short it is.
    pub(crate) fn report_available(&mut self, term: u64, now: LogTime) -> Option<Outage> {
        let gap = self.end_gap(now);
        let longest = match self.longest_gap.take() {
            Some(earlier) if earlier.duration() > gap.duration() => earlier,
            Some(_) | None => gap,
        };
        let is_new_term = self.term != term;
        self.term = term;

        // The heartbeat that ended an earlier long gap has recorded that outage already.
        let outage = if gap.duration() > GAP_MAX {
            gap
        } else if is_new_term && longest.duration() <= GAP_MAX {
            longest
        } else {
            return None;
        };
        self.insert("", outage);
        Some(outage)
    }

    /// Records the longest gap since the last report as an outage, if it exceeds `gap_max`. The leader
    /// can stall for long enough to lose heartbeats, and still keep its term.
    pub(crate) fn excuse_stall(&mut self, gap_max: Duration, now: LogTime) {
        let last = Outage { start: self.available_until, end: now };
        let longest = self.longest_gap.filter(|it| it.duration() > last.duration()).unwrap_or(last);
        if longest.duration() > gap_max {
            self.insert("", longest);
        }
    }

    /// Records that the group has accepted a heartbeat. Returns the outage before it, if any.
    pub(crate) fn report_heartbeat(&mut self, now: LogTime) -> Option<Outage> {
        if self.available_until == now || self.available_until == LogTime::NEVER {
            return None;
        }
        let gap = self.end_gap(now);
        if self.longest_gap.is_none_or(|longest| gap.duration() > longest.duration()) {
            self.longest_gap = Some(gap);
        }
        if gap.duration() <= GAP_MAX {
            return None;
        }

        self.insert("", gap);
        Some(gap)
    }

    fn end_gap(&mut self, now: LogTime) -> Outage {
        Outage { start: std::mem::replace(&mut self.available_until, now), end: now }
    }

    /// Removes the regions whose outages have all expired.
    pub(crate) fn remove_expired_regions(&mut self, now: LogTime) {
        let is_current = |&end: &LogTime| end + limits::OUTAGE_AGE_MAX >= now;
        let regions = std::mem::take(&mut self.by_region).into_iter();
        self.by_region =
            regions.filter(|(region, it)| region.is_empty() || it.keys().any(is_current)).collect();
    }

    /// Adds an outage of the clusters in `region`, and merges it with those that it overlaps.
    pub(crate) fn insert(&mut self, region: &str, outage: Outage) {
        let count_max =
            if region.is_empty() { limits::OUTAGES_MAX } else { limits::REGION_OUTAGES_MAX };
        let outages = self.by_region.entry(Arc::from(region)).or_default();

        let mut merged = outage;
        while let Some((end, start)) = outages.range(merged.start..).next().map(|(e, s)| (*e, *s))
            && start <= merged.end
        {
            merged = Outage { start: merged.start.min(start), end: merged.end.max(end) };
            outages.remove(&end);
        }
        outages.insert(merged.end, merged.start);

        while let Some((end, _)) = outages.get_min().copied()
            && (outages.len() > count_max || end + limits::OUTAGE_AGE_MAX < merged.end)
        {
            outages.remove(&end);
        }
    }

    /// The outages for clusters in `region` that ended after `time`, ordered by start.
    pub fn since(&self, region: &str, time: LogTime) -> Vec<Outage> {
        let mut found = self.ended_since("", time);
        if !region.is_empty() {
            let regional = self.ended_since(region, time);
            if !regional.is_empty() {
                found.extend(regional);
                found.sort_by_key(|outage| (outage.start, outage.end));
            }
        }
        found
    }

    /// The time from `start` to `end` in which the clusters of `region` could reach the group.
    pub(crate) fn available_time(&self, region: &str, start: LogTime, end: LogTime) -> Duration {
        let mut available = Duration::ZERO;
        let mut counted_until = start;
        for outage in self.since(region, start) {
            available += outage.start.min(end) - counted_until;
            counted_until = counted_until.max(outage.end);
        }
        available + (end - counted_until)
    }

    fn ended_since(&self, region: &str, time: LogTime) -> Vec<Outage> {
        let outages = self.of_region(region).into_iter();
        let outages = outages.flat_map(|outages| outages.range(time..));
        outages.map(|(end, start)| Outage { start: *start, end: *end }).collect()
    }

    fn of_region(&self, region: &str) -> Option<&OrdMap<LogTime, LogTime>> {
        if !region.is_empty() {
            return self.by_region.get(region);
        }
        // Comparing with an empty text is slow on some processors, and each heartbeat would do it.
        self.by_region.get_min().filter(|(first, _)| first.is_empty()).map(|(_, outages)| outages)
    }

    /// Whether the group was available for all clusters from `start` to `end`.
    pub(crate) fn is_available(&self, region: &str, start: LogTime, end: LogTime) -> bool {
        let overlaps = |region: &str| {
            let outage = self.of_region(region).and_then(|it| it.range(start..).next());
            outage.is_some_and(|(_, outage_start)| *outage_start <= end)
        };
        !overlaps("") && (region.is_empty() || !overlaps(region))
    }

    /// Whether a gap has ended since `time` that the next report of a new leader would record as an outage.
    /// Heartbeats can be applied before that report.
    pub(crate) fn has_unreported_gap(&self, time: LogTime) -> bool {
        self.longest_gap.is_some_and(|gap| gap.end >= time && gap.duration() >= MISSED_REPORT_GAP)
    }

    /// The longest time without a heartbeat since the last report of the leader.
    pub(crate) fn unreported_gap(&self) -> Option<Outage> {
        self.longest_gap
    }

    /// All outages with their regions, ordered by region, then by end.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Outage)> {
        self.by_region.iter().flat_map(|(region, outages)| {
            let outages = outages.iter().map(|(end, start)| Outage { start: *start, end: *end });
            outages.map(move |outage| (region.as_ref(), outage))
        })
    }

    /// The time of the last report or heartbeat.
    pub fn available_until(&self) -> LogTime {
        self.available_until
    }

    /// The Raft term of the leader that has reported last.
    pub fn term(&self) -> u64 {
        self.term
    }

    pub(crate) fn regions(&self) -> usize {
        self.by_region.len()
    }

    pub(crate) fn has_region(&self, region: &str) -> bool {
        self.by_region.contains_key(region)
    }

    pub(crate) fn load(record: &log::MonitoringRecord) -> Outages {
        let mut outages = Outages {
            by_region: OrdMap::new(),
            available_until: record.available_until(),
            term: record.term,
            longest_gap: record
                .longest_gap
                .as_ref()
                .map(|it| Outage { start: it.start(), end: it.end() }),
        };
        for it in &record.outages {
            let region = outages.by_region.entry(Arc::from(it.region.as_str())).or_default();
            region.insert(it.end(), it.start());
        }
        outages
    }

    pub(crate) fn records(&self) -> Vec<log::Outage> {
        self.iter().map(|(region, outage)| record(region, outage)).collect()
    }

    pub(crate) fn longest_gap_record(&self) -> Option<log::Outage> {
        self.longest_gap.map(|gap| record("", gap))
    }
}

fn record(region: &str, outage: Outage) -> log::Outage {
    log::Outage {
        start_us: outage.start.as_micros(),
        end_us: outage.end.as_micros(),
        region: region.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spans(outages: &[Outage]) -> Vec<(u64, u64)> {
        outages.iter().map(|outage| (outage.start.as_micros(), outage.end.as_micros())).collect()
    }

    fn seconds(outages: &Outages) -> Vec<(u64, u64)> {
        let outages = outages.since("eu", LogTime::NEVER).into_iter();
        outages.map(|it| (it.start.as_seconds(), it.end.as_seconds())).collect()
    }

    #[test]
    fn new_leaders_and_late_reports_are_outages() {
        let mut outages = Outages::default();
        for (term, now) in [(1, 10), (1, 15), (1, 20), (2, 22), (2, 27), (2, 90)] {
            outages.report_available(term, LogTime::from_seconds(now));
        }
        assert_eq!(seconds(&outages), [(0, 10), (20, 22), (27, 90)]);
        assert!(outages.is_available("", LogTime::from_seconds(11), LogTime::from_seconds(19)));
        assert!(!outages.is_available("", LogTime::from_seconds(11), LogTime::from_seconds(21)));
    }

    #[test]
    fn a_stall_without_an_election_is_an_outage() {
        let mut outages = Outages::default();
        let report = |outages: &mut Outages, second| {
            outages.excuse_stall(Duration::from_secs(7), LogTime::from_seconds(second));
            outages.report_available(1, LogTime::from_seconds(second));
        };
        for second in [10, 15, 27, 32] {
            report(&mut outages, second);
        }
        outages.report_heartbeat(LogTime::from_seconds(43));
        report(&mut outages, 44);
        assert_eq!(seconds(&outages), [(0, 10), (15, 27), (32, 43)]);
    }

    #[test]
    fn the_time_in_which_heartbeats_arrive_is_no_outage() {
        let mut outages = Outages::default();
        outages.report_available(1, LogTime::from_seconds(10));
        for now in [11, 12, 15, 16].into_iter().chain(17..60) {
            assert_eq!(outages.report_heartbeat(LogTime::from_seconds(now)), None);
        }
        outages.report_available(7, LogTime::from_seconds(60));
        assert!(outages.report_heartbeat(LogTime::from_seconds(100)).is_some());
        assert_eq!(outages.report_available(8, LogTime::from_seconds(101)), None);
        assert_eq!(seconds(&outages), [(0, 10), (12, 15), (60, 100)]);
    }

    #[test]
    fn regions_with_only_old_outages_are_removed() {
        let mut outages = Outages::default();
        let now = LogTime::from_micros(20) + limits::OUTAGE_AGE_MAX;
        outages.insert(
            "old",
            Outage { start: LogTime::from_micros(1), end: LogTime::from_micros(19) },
        );
        outages
            .insert("eu", Outage { start: LogTime::from_micros(1), end: LogTime::from_micros(20) });
        outages.remove_expired_regions(now);
        assert!(outages.has_region("eu") && !outages.has_region("old"));
    }

    #[test]
    fn overlapping_outages_are_merged() {
        let mut outages = Outages::default();
        for (start, end) in [(10, 20), (30, 40), (50, 60), (15, 35)] {
            outages.insert(
                "eu",
                Outage { start: LogTime::from_micros(start), end: LogTime::from_micros(end) },
            );
        }
        assert_eq!(spans(&outages.since("eu", LogTime::NEVER)), [(10, 40), (50, 60)]);
        assert!(outages.since("us", LogTime::NEVER).is_empty());
        assert!(!outages.is_available("eu", LogTime::from_micros(41), LogTime::from_micros(50)));
        assert!(outages.is_available("us", LogTime::NEVER, LogTime::from_micros(50)));
    }
}
