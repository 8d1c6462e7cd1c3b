//! The availability of a cluster in a period.

use std::ops::Range;
use std::time::Duration;

use muster_proto::v1::{Availability, ClusterDowntime};
use muster_state::LogTime;
use muster_state::monitoring::downtime::Downtimes;
use muster_state::monitoring::sentences::downtime_cause;

/// `None` if nothing is known about the period, which must not end in the future.
pub(super) fn availability(
    downtimes: Option<&Downtimes>,
    registered: LogTime,
    period: &Range<LogTime>,
) -> Option<Availability> {
    let known_since = downtimes.map_or(LogTime::NEVER, |it| it.known_since);
    let since = period.start.max(registered).max(known_since);
    let until = period.end;
    if since >= until {
        return None;
    }

    let mut down_us = 0;
    let mut planned_us = 0;
    let mut count = 0;
    let mut previous_end_us = 0;
    let mut is_counted = false;
    for downtime in downtimes.iter().flat_map(|it| &it.periods) {
        // A maintenance divides one silence into adjacent periods.
        is_counted &= downtime.start_us == previous_end_us;
        previous_end_us = downtime.end_us;

        let end = if downtime.end_us == 0 { until.0 } else { downtime.end_us.min(until.0) };
        let length = end.saturating_sub(downtime.start_us.max(since.0));
        if downtime.is_planned {
            planned_us += length;
        } else if length > 0 {
            down_us += length;
            count += u32::from(!is_counted);
            is_counted = true;
        }
    }

    let expected = u128::from((until.0 - since.0).saturating_sub(planned_us));
    let up_ppm = (expected.saturating_sub(down_us.into()) * 1_000_000).checked_div(expected);
    Some(Availability {
        since: since.to_proto(),
        downtime: Duration::from_micros(down_us).try_into().ok(),
        planned_downtime: Duration::from_micros(planned_us).try_into().ok(),
        downtimes: count,
        up_ppm: up_ppm.and_then(|it| it.try_into().ok()),
    })
}

/// The downtimes that overlap the period, with their real start and end.
pub(super) fn downtimes_in(
    downtimes: Option<&Downtimes>,
    period: &Range<LogTime>,
) -> Vec<ClusterDowntime> {
    let mut found = Vec::new();
    for downtime in downtimes.iter().flat_map(|it| &it.periods) {
        let start = LogTime(downtime.start_us);
        let end = LogTime(downtime.end_us);
        if start < period.end && (end == LogTime::NEVER || end > period.start) {
            found.push(ClusterDowntime {
                start: start.to_proto(),
                end: end.to_proto(),
                planned: downtime.is_planned,
                cause: downtime_cause(downtime).to_owned(),
            });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use muster_log::Downtime;

    use super::*;

    /// The start, downtime, planned downtime, number of downtimes and share; in seconds.
    type Figures = (i64, i64, i64, u32, Option<u32>);

    fn figures(known_since: u64, registered: u64, since: u64, until: u64) -> Option<Figures> {
        let at = |seconds: u64| LogTime(seconds * 1_000_000);
        let periods = [(100, 200, false), (400, 600, true), (900, 0, false)].map(
            |(start, end, is_planned)| Downtime {
                start_us: at(start).0,
                end_us: at(end).0,
                is_planned,
                ..Downtime::default()
            },
        );
        let downtimes = Downtimes { periods: periods.to_vec(), known_since: at(known_since) };
        let it = availability(Some(&downtimes), at(registered), &(at(since)..at(until)))?;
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
        let downtimes = Downtimes { periods: periods.to_vec(), ..Downtimes::default() };
        for since in [1, 25] {
            let found = availability(Some(&downtimes), LogTime(1), &(LogTime(since)..LogTime(60)));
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
