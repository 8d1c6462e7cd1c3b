//! The availability of a cluster as a picture.

use std::ops::Range;

use askama::Template;
use muster_proto::v1::{ClusterDowntime, ClusterReport, DailyTotal, ReportResponse};
use muster_text::format_seconds;
use prost_types::{Duration, Timestamp};

use crate::console::text::{Time, count};

/// In the default period, each part of the bar is one day.
const PARTS: i64 = 30;
/// Downtimes in one tooltip.
const DESCRIBED_MAX: usize = 3;

#[derive(Default, Template)]
#[template(path = "console/availability_bar.html")]
pub(super) struct AvailabilityBar {
    segments: Vec<Segment>,
    /// The text alternative of the picture.
    summary: String,
    pub(super) percent: String,
}

/// Adjacent parts that look the same. Joining them keeps a long list small.
struct Segment {
    start: i64,
    width: i64,
    state: PartState,
    tooltip: String,
}

/// A part shows the last of its states in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PartState {
    NoData,
    Up,
    Maintenance,
    /// No heartbeats arrived.
    Unknown,
    Down,
}

impl PartState {
    fn class(self) -> &'static str {
        match self {
            PartState::Up => "good",
            PartState::Down => "bad",
            PartState::Unknown => "warn",
            PartState::Maintenance => "info",
            PartState::NoData => "idle",
        }
    }

    /// An SVG path in a unit that is 1 wide and 10 high. Each state has its own shape, so that the
    /// colour is not needed.
    fn shape(self) -> &'static str {
        match self {
            PartState::Up => "M0 4h1v6H0z",
            PartState::Down => "M0 0h1v10H0z",
            PartState::Unknown => "M0 0h1v6H0zM0 8h1v2H0z",
            PartState::Maintenance => "M0 0h1v2H0zM0 4h1v2H0zM0 8h1v2H0z",
            PartState::NoData => "M0 9h1v1H0z",
        }
    }

    fn name(self) -> &'static str {
        match self {
            PartState::Up => "Up",
            PartState::Down => "Down",
            PartState::Unknown => "Unknown",
            PartState::Maintenance => "Maintenance",
            PartState::NoData => "No data",
        }
    }
}

#[derive(Template)]
#[template(path = "console/availability_legend.html")]
pub(super) struct Legend {
    states: [PartState; 5],
}

pub(super) const LEGEND: Legend = Legend {
    states: [
        PartState::Up,
        PartState::Down,
        PartState::Unknown,
        PartState::Maintenance,
        PartState::NoData,
    ],
};

impl AvailabilityBar {
    pub(super) fn new(cluster: &ClusterReport, report: &ReportResponse) -> AvailabilityBar {
        let since = report.since.unwrap_or_default().seconds;
        // Rounded up, so that the bar includes a downtime that has just begun.
        let until = report.until.map_or(0, |time| time.seconds + i64::from(time.nanos > 0));
        let start_of = |part: i64| since + (until - since) * part / PARTS;

        let mut segments: Vec<Segment> = Vec::new();
        for part in 0..PARTS {
            let (state, tooltip) = describe_part(cluster, &(start_of(part)..start_of(part + 1)));
            match segments.last_mut() {
                Some(last) if last.state == state && last.tooltip == tooltip => last.width += 1,
                Some(_) | None => segments.push(Segment { start: part, width: 1, state, tooltip }),
            }
        }

        let known = cluster.availability.unwrap_or_default();
        let percent = known.up_ppm.map_or_else(|| "–".to_owned(), percent_text);
        let summary = match known.up_ppm {
            Some(_) => format!("{percent} available, {}", count(known.downtimes.into(), "outage")),
            None => "Availability unknown".to_owned(),
        };
        AvailabilityBar { segments, summary, percent }
    }
}

/// The worst state within these seconds, and the downtimes there as text.
fn describe_part(cluster: &ClusterReport, part: &Range<i64>) -> (PartState, String) {
    let known_since = cluster.availability.and_then(|known| known.since);
    let is_deleted = cluster.deleted_at.is_some_and(|time| time.seconds < part.start);
    if is_deleted || known_since.is_none_or(|since| since.seconds >= part.end) {
        return (PartState::NoData, String::new());
    }

    let overlaps = |start: Option<Timestamp>, end: Option<Timestamp>| {
        start.is_some_and(|start| start.seconds < part.end)
            && end.is_none_or(|end| end.seconds > part.start)
    };
    let mut found: Vec<(PartState, String)> = Vec::new();
    for day in cluster.daily_totals.iter().filter(|day| overlaps(day.start, day.end)) {
        found.push(describe_day(day));
    }
    for downtime in cluster.downtimes.iter().chain(&cluster.excused) {
        if overlaps(downtime.start, downtime.end) {
            found.push((state_of(downtime), downtime_line(downtime)));
        }
    }

    let state = found.iter().map(|(state, _)| *state).max().unwrap_or(PartState::Up);
    let omitted = found.len().saturating_sub(DESCRIBED_MAX);
    let mut lines: Vec<String> =
        found.into_iter().take(DESCRIBED_MAX).map(|(_, line)| line).collect();
    if omitted > 0 {
        lines.push(format!("and {omitted} more"));
    }
    (state, lines.join("\n"))
}

fn state_of(downtime: &ClusterDowntime) -> PartState {
    if downtime.planned {
        PartState::Maintenance
    } else if downtime.component.is_empty() {
        PartState::Unknown
    } else {
        PartState::Down
    }
}

/// The worst state of a day whose downtimes are merged, and for how long the cluster had it.
fn describe_day(day: &DailyTotal) -> (PartState, String) {
    let seconds = |total: Option<Duration>| total.unwrap_or_default().seconds.unsigned_abs();
    let (state, total) = if seconds(day.confirmed_downtime) > 0 {
        (PartState::Down, day.confirmed_downtime)
    } else if seconds(day.unknown_time) > 0 {
        (PartState::Unknown, day.unknown_time)
    } else {
        (PartState::Maintenance, day.planned_downtime)
    };
    let start = Time::minute(day.start);
    (
        state,
        format!("From {}: {} in total on that day", start.text(), format_seconds(seconds(total))),
    )
}

fn downtime_line(downtime: &ClusterDowntime) -> String {
    let start = Time::minute(downtime.start);
    format!("{}, {}: {}", start.text(), duration_text(downtime), cause_text(downtime))
}

pub(super) fn duration_text(downtime: &ClusterDowntime) -> String {
    match downtime.end {
        Some(end) => {
            format_seconds(end.seconds.abs_diff(downtime.start.unwrap_or_default().seconds))
        }
        None => "ongoing".to_owned(),
    }
}

pub(super) fn cause_text(downtime: &ClusterDowntime) -> &str {
    if downtime.cause.is_empty() { "the cause was not recorded" } else { &downtime.cause }
}

/// Rounded down, so that only a cluster without a downtime has 100 %.
pub(super) fn percent_text(up_ppm: u32) -> String {
    format!("{}.{:02} %", up_ppm / 10_000, up_ppm % 10_000 / 100)
}

#[cfg(test)]
mod tests {
    use muster_proto::v1::Availability;
    use prost_types::Timestamp;

    use super::PartState::{Down, Maintenance, NoData, Up};
    use super::*;

    #[test]
    fn each_day_shows_its_worst_state() {
        let hour = |hours: i64| Some(Timestamp { seconds: hours * 3600, nanos: 0 });
        let downtime = |start, end, planned| ClusterDowntime {
            start,
            end,
            planned,
            cause: "<etcd>".to_owned(),
            component: "etcd".to_owned(),
        };
        let cluster = ClusterReport {
            availability: Some(Availability { since: hour(50), ..Availability::default() }),
            downtimes: vec![
                downtime(hour(100), hour(121), true),
                downtime(hour(121), hour(122), false),
                downtime(hour(690), None, false),
            ],
            ..ClusterReport::default()
        };
        let report =
            ReportResponse { since: hour(0), until: hour(720), ..ReportResponse::default() };

        let bar = AvailabilityBar::new(&cluster, &report);
        let days: Vec<_> = bar.segments.iter().map(|it| (it.state, it.width)).collect();
        assert_eq!(days, [(NoData, 2), (Up, 2), (Maintenance, 1), (Down, 1), (Up, 22), (Down, 2)]);
        assert_eq!(bar.segments[5].tooltip, "1970-01-29 18:00 UTC, ongoing: <etcd>");
        assert!(!bar.render().unwrap().contains("<etcd>"));
    }
}
