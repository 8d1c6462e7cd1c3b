//! Sums up the timeline of a cluster, and merges its oldest periods into daily totals.
//!
//! Days are in UTC, like the months of reports. Merging therefore never changes the figures of a
//! month.

use std::ops::Range;
use std::time::Duration;

use muster_log::{DayTotals, Downtime};

use super::timeline::{Liveness, Timeline};
use crate::limits;
use crate::time::{DurationExt as _, LogTime, TICK};

/// The time in which a cluster was not up. The four parts do not overlap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub down: Duration,
    pub absent: Duration,
    pub excused: Duration,
    /// Down or silent during a maintenance.
    pub planned: Duration,
    /// The number of downtimes in which the cluster was down or silent outside of a maintenance.
    pub downtimes: u32,
}

impl Totals {
    /// Millionths of a time span in which the cluster was up, rounded down. Planned and excused
    /// time count as neither up nor down. `None` if there is no other time.
    pub fn up_ppm(&self, span: Duration) -> Option<u32> {
        let expected = span.saturating_sub(self.planned + self.excused);
        let up = expected.saturating_sub(self.down + self.absent);
        (up.as_micros() * 1_000_000).checked_div(expected.as_micros())?.try_into().ok()
    }

    /// The parts of one downtime that lie in `range`.
    fn of_downtime(periods: &[Downtime], range: &Range<LogTime>) -> Totals {
        let mut totals = Totals::default();
        for period in periods {
            let end = period.end().map_or(range.end, |end| end.min(range.end));
            let length = end - period.start().max(range.start);
            match Liveness::of(period) {
                _ if period.is_planned => totals.planned += length,
                Liveness::Down(_) => totals.down += length,
                Liveness::Absent => totals.absent += length,
                Liveness::Excused => totals.excused += length,
                Liveness::Up => {}
            }
        }
        totals.downtimes = u32::from(totals.down + totals.absent > Duration::ZERO);
        totals
    }

    /// The share of a day's totals that lies in `range`, as if they were spread evenly.
    fn of_day(day: &DayTotals, range: &Range<LogTime>) -> Totals {
        let overlap = day.end().min(range.end) - day.start().max(range.start);
        let length = (day.end() - day.start()).max(TICK);
        let share = |total: u64| {
            let share = (u128::from(total) * overlap.as_micros()).div_ceil(length.as_micros());
            u64::try_from(share).unwrap_or(total)
        };
        let share_of = |total: Duration| Duration::from_micros(share(total.to_micros()));
        Totals {
            down: share_of(day.down()),
            absent: share_of(day.silent()),
            excused: share_of(day.excused()),
            planned: share_of(day.planned()),
            downtimes: u32::try_from(share(day.downtimes.into())).unwrap_or(day.downtimes),
        }
    }

    fn add(&mut self, other: Totals) {
        self.down += other.down;
        self.absent += other.absent;
        self.excused += other.excused;
        self.planned += other.planned;
        self.downtimes = self.downtimes.saturating_add(other.downtimes);
    }
}

impl Timeline {
    /// The totals of a range, which must not end in the future.
    pub fn totals(&self, range: &Range<LogTime>) -> Totals {
        let mut totals = Totals::default();

        let mut days = self.days_in(range).peekable();
        // The downtime began before the range, so no day in the range has counted it.
        if days.peek().is_some_and(|first| first.is_continued) {
            totals.downtimes += 1;
        }
        for day in days {
            totals.add(Totals::of_day(day, range));
        }

        for downtime in self.periods.chunk_by(are_adjacent) {
            totals.add(Totals::of_downtime(downtime, range));
        }
        totals
    }

    /// The daily totals that overlap a range.
    pub fn days_in(&self, range: &Range<LogTime>) -> impl Iterator<Item = &DayTotals> {
        self.days.iter().filter(|day| day.start() < range.end && day.end() > range.start)
    }

    /// Moves the periods of the oldest downtime into the daily totals.
    pub(crate) fn merge_oldest_downtime(&mut self) {
        let length = self.periods.chunk_by(are_adjacent).next().map_or(0, <[Downtime]>::len);
        // Alarms need the recent periods. A downtime with very many therefore loses them one at a
        // time, and is counted with its remaining ones.
        let is_complete = length <= limits::DOWNTIMES_MAX / 2;
        let count = if is_complete { length } else { 1 };
        let merged: Vec<Downtime> = self.periods.drain(..count).collect();
        let (Some(first), Some(last)) = (merged.first(), merged.last()) else { return };

        let mut is_counted = false;
        let mut start = first.start();
        let last_end = last.end().unwrap_or(LogTime::NEVER);
        while start < last_end {
            let end = start.next_midnight().min(last_end);
            let totals = Totals::of_downtime(&merged, &(start..end));
            let mut day = self.take_day(start);
            day.set_end(end);
            add_durations(&mut day, &totals);

            // A downtime counts on its first day, and is marked as continued on the later ones.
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

        self.delete_excess_days();
    }

    /// Deletes the oldest daily totals beyond the limit.
    fn delete_excess_days(&mut self) {
        let excess = self.days.len().saturating_sub(limits::DAY_TOTALS_MAX);
        if let Some(forgotten) = self.days.drain(..excess).next_back() {
            self.known_since = forgotten.end();
        }
    }

    /// Removes and returns the totals of the day of `start`, or returns new ones.
    fn take_day(&mut self, start: LogTime) -> DayTotals {
        let same_day = self.days.pop_if(|day| day.start().next_midnight() == start.next_midnight());
        same_day.unwrap_or(DayTotals::default().with_start(start))
    }
}

fn add_durations(day: &mut DayTotals, totals: &Totals) {
    day.set_down(day.down() + totals.down);
    day.set_silent(day.silent() + totals.absent);
    day.set_excused(day.excused() + totals.excused);
    day.set_planned(day.planned() + totals.planned);
}

fn are_adjacent(earlier: &Downtime, later: &Downtime) -> bool {
    earlier.end() == Some(later.start())
}

#[cfg(test)]
mod tests {
    use muster_log::DowntimeCause;

    use super::*;

    const HOUR: u64 = 3_600_000_000;
    const DAY: u64 = 24 * HOUR;

    fn period(start_us: u64, cause: DowntimeCause) -> Downtime {
        let problem = "pachd does not respond".to_owned();
        Downtime { start_us, cause: cause.into(), problem, ..Downtime::default() }
    }

    fn days(range: Range<u64>) -> Range<LogTime> {
        LogTime::from_micros(range.start * DAY)..LogTime::from_micros(range.end * DAY)
    }

    #[test]
    fn adjacent_periods_are_one_downtime_and_each_counts_by_its_liveness() {
        let mut timeline = Timeline::default();
        timeline.begin(period(10, DowntimeCause::Problem));
        timeline.begin(Downtime { is_planned: true, ..period(20, DowntimeCause::Problem) });
        timeline.begin(period(40, DowntimeCause::AgentSilent));
        timeline.end(LogTime::from_micros(70));
        timeline.begin(period(100, DowntimeCause::Excused));

        let totals = timeline.totals(&(LogTime::NEVER..LogTime::from_micros(140)));
        let expected = Totals {
            down: Duration::from_micros(10),
            planned: Duration::from_micros(20),
            absent: Duration::from_micros(30),
            excused: Duration::from_micros(40),
            downtimes: 1,
        };
        assert_eq!(totals, expected);
        assert_eq!(
            totals.up_ppm(Duration::from_micros(140)),
            Some(500_000),
            "40 of the 80 that count"
        );
        assert_eq!(
            timeline
                .totals(&(LogTime::from_micros(20)..LogTime::from_micros(40)))
                .up_ppm(Duration::from_micros(20)),
            None
        );
    }

    #[test]
    fn the_figures_of_a_month_stay_for_400_days_of_frequent_failures() {
        let mut timeline = Timeline::default();
        let mut second_month = None;
        for day in 1..=460 {
            // The last downtime of each day lasts past midnight, and so past the end of the month.
            for hour in [3, 9, 15, 23] {
                let start = day * DAY + hour * HOUR;
                timeline.begin(period(start, DowntimeCause::Problem));
                timeline.begin(period(start + HOUR / 2, DowntimeCause::AgentSilent));
                timeline.end(LogTime::from_micros(start + 2 * HOUR));
            }

            if (61..430).contains(&day) {
                let totals = timeline.totals(&days(30..60));
                assert_eq!(totals, *second_month.get_or_insert(totals), "on day {day}");
            }
        }

        let expected = Totals {
            down: Duration::from_hours(30 * 2),
            absent: Duration::from_hours(30 * 6),
            downtimes: 30 * 4 + 1,
            ..Totals::default()
        };
        assert_eq!(second_month, Some(expected));
        assert_eq!(timeline.days.len(), limits::DAY_TOTALS_MAX);
        assert!(timeline.periods.len() <= limits::DOWNTIMES_MAX);
        assert!(
            timeline.known_since > LogTime::NEVER && timeline.known_since.as_micros() <= 60 * DAY
        );
    }

    #[test]
    fn an_outage_whose_cause_keeps_changing_stays_one_downtime() {
        let mut timeline = Timeline::default();
        for step in 0..500 {
            let cause =
                [DowntimeCause::Problem, DowntimeCause::AgentSilent][usize::from(step % 2 == 1)];
            timeline.begin(period(DAY + step * HOUR, cause));
        }
        timeline.end(LogTime::from_micros(DAY + 500 * HOUR));

        let totals = timeline.totals(&days(0..30));
        assert_eq!(
            (totals.down, totals.absent, totals.downtimes),
            (Duration::from_hours(250), Duration::from_hours(250), 1)
        );
    }
}
