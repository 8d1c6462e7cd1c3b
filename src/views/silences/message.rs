//! A stored silence as a message of the API, and back.

use std::collections::BTreeSet;
use std::iter::successors;
use std::time::Duration;

use muster_log::Silence;
use muster_monitoring::recurrence::{Zone, next_start};
use muster_proto::v1::MaintenanceWindow;
use muster_state::time::DurationExt as _;
use muster_state::{LogTime, versions};
use prost_types::Timestamp;
use tonic::Status;

use super::{is_maintenance, refusal};

/// Starts in a response: enough to notice a schedule that means something else than intended.
const NEXT_STARTS: usize = 3;

pub fn to_message(silence: &Silence, now: LogTime) -> MaintenanceWindow {
    let (start, end) = occurrence(silence, now);
    let next = upcoming_start(silence, now);
    let local =
        |time: Option<LogTime>| time.and_then(|it| local_text(silence, it)).unwrap_or_default();
    MaintenanceWindow {
        name: silence.name.clone(),
        author: silence.author.clone(),
        reason: silence.reason.clone(),
        selector: silence.selector.clone(),
        clusters: silence.clusters.clone(),
        start: start.to_proto(),
        end: end.to_proto(),
        end_local: local(end.known()),
        schedule: silence.schedule.clone(),
        time_zone: silence.time_zone.clone(),
        duration: if silence.recurs() { silence.duration().try_into().ok() } else { None },
        maintenance: Some(silence.is_maintenance()),
        immediate: silence.is_immediate,
        waiting: silence.is_waiting,
        version: versions::of(silence),
        next_start: next.and_then(LogTime::to_proto),
        next_start_local: local(next),
    }
}

pub fn from_message(message: &MaintenanceWindow) -> Silence {
    let duration = message.duration.and_then(|it| Duration::try_from(it).ok());
    Silence {
        name: message.name.clone(),
        author: message.author.clone(),
        reason: message.reason.clone(),
        selector: message.selector.clone(),
        clusters: sorted(&message.clusters),
        start_us: log_time(message.start.unwrap_or_default()).as_micros(),
        end_us: log_time(message.end.unwrap_or_default()).as_micros(),
        schedule: plain_schedule(&message.schedule),
        time_zone: message.time_zone.clone(),
        duration_us: duration.unwrap_or_default().to_micros(),
        is_without_maintenance: !is_maintenance(message),
        is_immediate: message.immediate,
        is_waiting: message.waiting,
    }
}

/// A time before 1970 becomes the start of that year.
pub fn log_time(time: Timestamp) -> LogTime {
    let seconds = u64::try_from(time.seconds).unwrap_or(0);
    let micros = u64::try_from(time.nanos).unwrap_or(0) / 1000;
    LogTime::from_micros(seconds.saturating_mul(1_000_000).saturating_add(micros))
}

pub(super) fn sorted(ids: &[String]) -> Vec<String> {
    BTreeSet::from_iter(ids).into_iter().cloned().collect()
}

pub(super) fn plain_schedule(schedule: &str) -> String {
    schedule.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The name as the time zone database spells it. An empty one stays empty.
pub fn zone_name(name: &str) -> Result<String, Status> {
    let zone: Zone = name.parse().map_err(|problem| refusal("time zone", problem))?;
    Ok(if name.is_empty() { "" } else { zone.name() }.to_owned())
}

/// The start and the end of the running occurrence, or else of the next one.
pub(super) fn occurrence(silence: &Silence, now: LogTime) -> (LogTime, LogTime) {
    if silence.is_waiting
        && silence.end() <= now
        && let Some(next) = next_start(silence, now)
    {
        return (next, next + silence.duration());
    }
    (silence.start(), silence.end())
}

fn upcoming_start(silence: &Silence, now: LogTime) -> Option<LogTime> {
    let is_stored = silence.is_waiting && silence.end() > now;
    if is_stored { Some(silence.start()) } else { next_start(silence, now) }
}

/// The upcoming starts in RFC 3339, with the offset of the silence's time zone.
pub fn next_starts(silence: &Silence, now: LogTime) -> Vec<String> {
    let starts = successors(upcoming_start(silence, now), |last| {
        next_start(&Silence { start_us: last.as_micros(), ..silence.clone() }, now)
    });
    starts.take(NEXT_STARTS).filter_map(|start| local_text(silence, start)).collect()
}

fn local_text(silence: &Silence, time: LogTime) -> Option<String> {
    silence.time_zone.parse::<Zone>().unwrap_or_default().format(time.as_micros())
}
