//! The availability of a cluster in a period, as messages.

use std::ops::Range;
use std::time::Duration;

use muster_log::Downtime;
use muster_proto::v1::{Availability, ClusterDowntime, ClusterReport, DailyTotal};
use muster_state::LogTime;
use muster_state::fleet::health::timeline::{Liveness, Timeline};
use muster_state::monitoring::sentences::downtime_cause;

/// `None` if nothing is known about the period, which must not end in the future.
pub(super) fn availability(
    timeline: &Timeline,
    registered: LogTime,
    period: &Range<LogTime>,
) -> Option<Availability> {
    let since = period.start.max(registered).max(timeline.known_since);
    if since >= period.end {
        return None;
    }

    let totals = timeline.totals(&(since..period.end));
    Some(Availability {
        since: since.to_proto(),
        downtime: (totals.down + totals.absent).try_into().ok(),
        planned_downtime: totals.planned.try_into().ok(),
        downtimes: totals.downtimes,
        up_ppm: totals.up_ppm(period.end - since),
        confirmed_downtime: totals.down.try_into().ok(),
        unknown_time: (totals.absent + totals.excused).try_into().ok(),
    })
}

/// Adds the parts of the timeline that overlap the period, with their real start and end.
pub(super) fn add_history(
    report: &mut ClusterReport,
    timeline: &Timeline,
    period: &Range<LogTime>,
) {
    for day in timeline.days_in(period) {
        report.daily_totals.push(DailyTotal {
            start: day.start().to_proto(),
            end: day.end().to_proto(),
            confirmed_downtime: duration(day.down_us),
            unknown_time: duration(day.silent_us + day.excused_us),
            planned_downtime: duration(day.planned_us),
        });
    }

    for part in &timeline.periods {
        let has_ended_before = part.end().is_some_and(|end| end <= period.start);
        if has_ended_before || part.start() >= period.end {
            continue;
        }
        if Liveness::of(part) == Liveness::Excused {
            report.excused.push(downtime_message(part));
        } else {
            report.downtimes.push(downtime_message(part));
        }
    }
}

fn downtime_message(part: &Downtime) -> ClusterDowntime {
    ClusterDowntime {
        start: part.start().to_proto(),
        end: LogTime::from_micros(part.end_us).to_proto(),
        planned: part.is_planned,
        cause: downtime_cause(part).to_owned(),
        component: component_name(Liveness::of(part)).to_owned(),
    }
}

/// Empty unless the cluster is down.
pub(super) fn component_name(liveness: Liveness) -> &'static str {
    match liveness {
        Liveness::Down(component) => component.name(),
        Liveness::Up | Liveness::Absent | Liveness::Excused => "",
    }
}

fn duration(microseconds: u64) -> Option<prost_types::Duration> {
    Duration::from_micros(microseconds).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The start, downtime, planned downtime, number of downtimes and share; in seconds.
    type Figures = (i64, i64, i64, u32, Option<u32>);

    fn figures(known_since: u64, registered: u64, since: u64, until: u64) -> Option<Figures> {
        let at = |seconds: u64| LogTime::from_seconds(seconds);
        let periods = [(100, 200, false), (400, 600, true), (900, 0, false)].map(
            |(start, end, is_planned)| Downtime {
                start_us: at(start).as_micros(),
                end_us: at(end).as_micros(),
                is_planned,
                ..Downtime::default()
            },
        );
        let downtimes =
            Timeline { periods: periods.to_vec(), days: Vec::new(), known_since: at(known_since) };
        let it = availability(&downtimes, at(registered), &(at(since)..at(until)))?;
        let (down, planned) = (it.downtime?.seconds, it.planned_downtime?.seconds);
        Some((it.since?.seconds, down, planned, it.downtimes, it.up_ppm))
    }

    #[test]
    fn planned_downtime_is_neither_up_nor_down() {
        assert_eq!(figures(0, 1, 50, 1050), Some((50, 250, 200, 2, Some(687_500))));
        assert_eq!(figures(0, 1, 300, 700), Some((300, 0, 200, 0, Some(1_000_000))));
        assert_eq!(figures(0, 1, 450, 550), Some((450, 0, 100, 0, None)));
    }

    #[test]
    fn a_silence_around_a_maintenance_counts_once() {
        let periods = [(10, 20, false), (20, 30, true), (30, 40, false), (50, 0, false)].map(
            |(start_us, end_us, is_planned)| Downtime {
                start_us,
                end_us,
                is_planned,
                ..Downtime::default()
            },
        );
        let downtimes = Timeline { periods: periods.to_vec(), ..Timeline::default() };
        for since in [1, 25] {
            let found = availability(
                &downtimes,
                LogTime::from_micros(1),
                &(LogTime::from_micros(since)..LogTime::from_micros(60)),
            );
            assert_eq!(found.unwrap().downtimes, 2);
        }
    }

    #[test]
    fn only_the_known_part_of_the_period_counts() {
        assert_eq!(figures(0, 1, 150, 300), Some((150, 50, 0, 1, Some(666_666))));
        assert_eq!(figures(0, 50, 1, 150), Some((50, 50, 0, 1, Some(500_000))));
        assert_eq!(figures(75, 50, 1, 175), Some((75, 75, 0, 1, Some(250_000))));
        assert_eq!(figures(0, 50, 1, 50), None);
    }
}
