//! Sums up the timeline of a cluster, and merges its oldest periods into daily totals.
//!
//! Days are in UTC, like the months of reports. Merging therefore never changes the figures of a month.

use std::ops::Range;

use muster_log::{DayTotals, Downtime};

use crate::limits;
use crate::monitoring::timeline::{Condition, Timeline};
use crate::time::LogTime;

const DAY_US: u64 = 24 * 60 * 60 * 1_000_000;

/// The time in which a cluster was not up, in microseconds. The four parts do not overlap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub down_us: u64,
    pub silent_us: u64,
    pub excused_us: u64,
    /// Down or silent during a maintenance.
    pub planned_us: u64,
    /// The number of downtimes in which the cluster was down or silent outside of a maintenance.
    pub downtimes: u32,
}

impl Totals {
    /// Millionths of a time span in which the cluster was up, rounded down. Planned and excused time
    /// count as neither up nor down. `None` if there is no other time.
    pub fn up_ppm(&self, span_us: u64) -> Option<u32> {
        let expected = span_us.saturating_sub(self.planned_us + self.excused_us);
        let up = expected.saturating_sub(self.down_us + self.silent_us);
        (u128::from(up) * 1_000_000).checked_div(expected.into())?.try_into().ok()
    }

    /// The parts of one downtime that lie in `range`.
    fn of_downtime(periods: &[Downtime], range: &Range<u64>) -> Totals {
        let mut totals = Totals::default();
        for period in periods {
            let end = if period.end_us == 0 { range.end } else { period.end_us.min(range.end) };
            let length = end.saturating_sub(period.start_us.max(range.start));
            match Condition::of(period) {
                _ if period.is_planned => totals.planned_us += length,
                Condition::Down(_) => totals.down_us += length,
                Condition::Silent => totals.silent_us += length,
                Condition::Excused => totals.excused_us += length,
                Condition::Up => {}
            }
        }
        totals.downtimes = u32::from(totals.down_us + totals.silent_us > 0);
        totals
    }

    /// The share of a day's totals that lies in `range`, as if they were spread evenly.
    fn of_day(day: &DayTotals, range: &Range<u64>) -> Totals {
        let overlap = day.end_us.min(range.end).saturating_sub(day.start_us.max(range.start));
        let length = day.end_us.saturating_sub(day.start_us).max(1);
        let share = |total: u64| {
            let share = (u128::from(total) * u128::from(overlap)).div_ceil(length.into());
            u64::try_from(share).unwrap_or(total)
        };
        Totals {
            down_us: share(day.down_us),
            silent_us: share(day.silent_us),
            excused_us: share(day.excused_us),
            planned_us: share(day.planned_us),
            downtimes: u32::try_from(share(day.downtimes.into())).unwrap_or(day.downtimes),
        }
    }

    fn add(&mut self, other: Totals) {
        self.down_us += other.down_us;
        self.silent_us += other.silent_us;
        self.excused_us += other.excused_us;
        self.planned_us += other.planned_us;
        self.downtimes = self.downtimes.saturating_add(other.downtimes);
    }
}

impl Timeline {
    /// The totals of a range, which must not end in the future.
    pub fn totals(&self, range: &Range<LogTime>) -> Totals {
        let range = range.start.0..range.end.0;
        let mut totals = Totals::default();

        let mut days = self.days_in(&range).peekable();
        // The downtime began before the range, so no day in the range has counted it.
        if days.peek().is_some_and(|first| first.is_continued) {
            totals.downtimes += 1;
        }
        for day in days {
            totals.add(Totals::of_day(day, &range));
        }

        for downtime in self.periods.chunk_by(are_adjacent) {
            totals.add(Totals::of_downtime(downtime, &range));
        }
        totals
    }

    /// The daily totals that overlap a range of microseconds.
    pub fn days_in(&self, range: &Range<u64>) -> impl Iterator<Item = &DayTotals> {
        self.days.iter().filter(|day| day.start_us < range.end && day.end_us > range.start)
    }

    /// Moves the periods of the oldest downtime into the daily totals.
    pub(super) fn merge_oldest_downtime(&mut self) {
        let length = self.periods.chunk_by(are_adjacent).next().map_or(0, <[Downtime]>::len);
        // Alarms need the recent periods. A downtime with very many therefore loses them one at a time,
        // and is counted with its remaining ones.
        let is_complete = length <= limits::DOWNTIMES_MAX / 2;
        let merged: Vec<Downtime> =
            self.periods.drain(..if is_complete { length } else { 1 }).collect();
        let (Some(first), Some(last)) = (merged.first(), merged.last()) else { return };

        let mut is_counted = false;
        let mut start = first.start_us;
        while start < last.end_us {
            let end = (start + 1).next_multiple_of(DAY_US).min(last.end_us);
            let totals = Totals::of_downtime(&merged, &(start..end));
            let mut day = self.take_day(start);
            day.end_us = end;
            day.down_us += totals.down_us;
            day.silent_us += totals.silent_us;
            day.excused_us += totals.excused_us;
            day.planned_us += totals.planned_us;

            if totals.downtimes > 0 && is_complete {
                if is_counted {
                    day.is_continued = true;
                } else {
                    day.downtimes += 1;
                }
                is_counted = true;
            }
            self.days.push(day);
            start = end;
        }

        let excess = self.days.len().saturating_sub(limits::DAY_TOTALS_MAX);
        if let Some(forgotten) = self.days.drain(..excess).next_back() {
            self.known_since = LogTime(forgotten.end_us);
        }
    }

    /// Removes and returns the totals of the day of `start_us`, or returns new ones.
    fn take_day(&mut self, start_us: u64) -> DayTotals {
        let same_day = self.days.pop_if(|day| day.start_us / DAY_US == start_us / DAY_US);
        same_day.unwrap_or(DayTotals { start_us, ..DayTotals::default() })
    }
}

fn are_adjacent(earlier: &Downtime, later: &Downtime) -> bool {
    earlier.end_us == later.start_us
}

#[cfg(test)]
mod tests {
    use muster_log::DowntimeCause;

    use super::*;

    const HOUR: u64 = DAY_US / 24;

    fn period(start_us: u64, cause: DowntimeCause) -> Downtime {
        let problem = "pachd does not respond".to_owned();
        Downtime { start_us, cause: cause.into(), problem, ..Downtime::default() }
    }

    fn days(range: Range<u64>) -> Range<LogTime> {
        LogTime(range.start * DAY_US)..LogTime(range.end * DAY_US)
    }

    #[test]
    fn adjacent_periods_are_one_downtime_and_each_counts_by_its_condition() {
        let mut timeline = Timeline::default();
        timeline.begin(period(10, DowntimeCause::Problem));
        timeline.begin(Downtime { is_planned: true, ..period(20, DowntimeCause::Problem) });
        timeline.begin(period(40, DowntimeCause::AgentSilent));
        timeline.end(LogTime(70));
        timeline.begin(period(100, DowntimeCause::Excused));

        let totals = timeline.totals(&(LogTime(0)..LogTime(140)));
        let expected =
            Totals { down_us: 10, planned_us: 20, silent_us: 30, excused_us: 40, downtimes: 1 };
        assert_eq!(totals, expected);
        assert_eq!(totals.up_ppm(140), Some(500_000), "40 of the 80 that count");
        assert_eq!(timeline.totals(&(LogTime(20)..LogTime(40))).up_ppm(20), None);
    }

    #[test]
    fn the_figures_of_a_month_stay_for_400_days_of_frequent_failures() {
        let mut timeline = Timeline::default();
        let mut second_month = None;
        for day in 1..=460 {
            // The last downtime of each day lasts past midnight, and so past the end of the month.
            for hour in [3, 9, 15, 23] {
                let start = day * DAY_US + hour * HOUR;
                timeline.begin(period(start, DowntimeCause::Problem));
                timeline.begin(period(start + HOUR / 2, DowntimeCause::AgentSilent));
                timeline.end(LogTime(start + 2 * HOUR));
            }

            if (61..430).contains(&day) {
                let totals = timeline.totals(&days(30..60));
                assert_eq!(totals, *second_month.get_or_insert(totals), "on day {day}");
            }
        }

        let expected = Totals {
            down_us: 30 * 2 * HOUR,
            silent_us: 30 * 6 * HOUR,
            downtimes: 30 * 4 + 1,
            ..Totals::default()
        };
        assert_eq!(second_month, Some(expected));
        assert_eq!(timeline.days.len(), limits::DAY_TOTALS_MAX);
        assert!(timeline.periods.len() <= limits::DOWNTIMES_MAX);
        assert!(timeline.known_since > LogTime::NEVER && timeline.known_since.0 <= 60 * DAY_US);
    }

    #[test]
    fn an_outage_whose_cause_keeps_changing_stays_one_downtime() {
        let mut timeline = Timeline::default();
        for step in 0..500 {
            let cause =
                [DowntimeCause::Problem, DowntimeCause::AgentSilent][usize::from(step % 2 == 1)];
            timeline.begin(period(DAY_US + step * HOUR, cause));
        }
        timeline.end(LogTime(DAY_US + 500 * HOUR));

        let totals = timeline.totals(&days(0..30));
        assert_eq!(
            (totals.down_us, totals.silent_us, totals.downtimes),
            (250 * HOUR, 250 * HOUR, 1)
        );
    }
}
