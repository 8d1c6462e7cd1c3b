//! Converts between silences and the messages of the API.

use std::collections::BTreeSet;
use std::iter::successors;
use std::time::Duration;

use muster_log::SilenceRecord;
use muster_monitoring::recurrence::{Zone, next_start, occurrence, start_after};
use muster_monitoring::silences::{Choice, Edit, Ending, Length, SilencePlan};
use muster_proto::v1::{
    EndSilenceRequest, MaintenanceWindow, SetSilenceRequest, SilenceResult, set_silence_request,
};
use muster_replica::CallError;
use muster_replica::status::required;
use muster_state::fleet::silence::{Silence, Target};
use muster_state::rejection::invalid;
use muster_state::time::DurationExt as _;
use muster_state::{LogTime, versions};
use muster_system::saturating_cast;
use prost_types::Timestamp;
use tonic::Status;

use super::is_maintenance;

/// Starts in a response: enough to notice a schedule that means something else than intended.
const NEXT_STARTS: usize = 3;

/// Entries and IDs in a result.
pub const RESULT_ITEMS_MAX: usize = 100;

pub fn to_message(silence: &Silence, now: LogTime) -> MaintenanceWindow {
    let (start, end) = occurrence(silence, now);
    let end = silence.end().map(|_| end);
    let record = silence.record();
    let next = upcoming_start(silence, now);
    let local =
        |time: Option<LogTime>| time.and_then(|it| local_text(silence, it)).unwrap_or_default();
    MaintenanceWindow {
        version: versions::of(&record),
        name: record.name,
        author: record.author,
        reason: record.reason,
        selector: record.selector,
        clusters: record.clusters,
        start: start.to_proto(),
        end: end.and_then(LogTime::to_proto),
        end_local: local(end),
        schedule: record.schedule,
        time_zone: record.time_zone,
        duration: silence.schedule().and_then(|it| it.duration.try_into().ok()),
        maintenance: Some(silence.is_maintenance),
        immediate: record.is_immediate,
        declared: record.is_declared,
        waiting: record.is_waiting,
        next_start: next.and_then(LogTime::to_proto),
        next_start_local: local(next),
    }
}

pub fn from_message(message: &MaintenanceWindow) -> Silence {
    Silence::load(&to_record(message))
}

/// Keeps fields that contradict each other, so that the state can reject them.
pub fn to_record(message: &MaintenanceWindow) -> SilenceRecord {
    let duration = message.duration.and_then(|it| Duration::try_from(it).ok());
    SilenceRecord {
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
        is_declared: message.declared,
        is_waiting: message.waiting,
    }
}

pub fn to_edit(request: &SetSilenceRequest) -> Result<Edit, Status> {
    use set_silence_request::Length as Given;
    let request = request.clone();
    let name = match request.clusters.as_slice() {
        _ if !request.name.is_empty() => request.name,
        [id] if !request.update => id.clone(),
        _ => return Err(required("SetSilenceRequest", "name")),
    };
    let target = match (request.selector, request.clusters.is_empty()) {
        (Some(_), false) => return Err(refusal("selector", "it cannot be combined with IDs")),
        (Some(selector), true) => Some(Target::Selector(selector)),
        (None, false) => Some(Target::Clusters(request.clusters)),
        (None, true) if request.update => None,
        (None, true) => return Err(required("SetSilenceRequest", "selector or clusters")),
    };
    let negative = |_| refusal("duration", "it must not be negative");
    let length = match request.length {
        Some(Given::End(end)) => Length::Until(log_time(end)),
        Some(Given::Duration(it)) => Length::For(it.try_into().map_err(negative)?),
        Some(Given::Extension(it)) => Length::LongerBy(it.try_into().map_err(negative)?),
        Some(Given::Permanent(_)) => Length::Permanent,
        None if request.update => Length::Unchanged,
        None => return Err(required("SetSilenceRequest", "end or duration")),
    };
    Ok(Edit {
        name,
        is_update: request.update,
        choice: choice(&request.author, &request.if_version),
        target,
        added: request.add_clusters,
        removed: request.remove_clusters,
        start: request.start.map(log_time),
        length,
        cron: request.schedule.as_deref().map(plain_schedule),
        time_zone: request.time_zone,
        reason: request.reason,
        is_maintenance: request.maintenance,
    })
}

pub fn to_ending(request: &EndSilenceRequest) -> Ending {
    Ending {
        name: request.name.clone(),
        clusters: request.clusters.iter().cloned().collect(),
        choice: choice(&request.author, &request.if_version),
        deletes_schedule: request.delete_schedule,
    }
}

fn choice(author: &str, version: &str) -> Choice {
    let unless_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    Choice { author: unless_empty(author), version: unless_empty(version) }
}

/// The result for the clusters with these IDs, without the effects.
pub fn to_result(plan: &SilencePlan, ids: &BTreeSet<&str>, now: LogTime) -> SilenceResult {
    let to_message = |silence| to_message(silence, now);
    SilenceResult {
        previous: plan.previous.iter().take(RESULT_ITEMS_MAX).map(to_message).collect(),
        current: plan.stored().take(RESULT_ITEMS_MAX).map(to_message).collect(),
        clusters: saturating_cast::<u64>(ids.len()),
        ids: ids.iter().take(RESULT_ITEMS_MAX).map(|id| (*id).to_owned()).collect(),
        removes_time: plan.removes_time,
        next_starts_local: plan.stored().flat_map(|it| next_starts(it, now)).collect(),
        effects: None,
    }
}

fn refusal(field: &str, problem: &'static str) -> Status {
    CallError::Rejected(invalid(field, problem)).into()
}

/// A time before 1970 becomes the start of that year.
pub fn log_time(time: Timestamp) -> LogTime {
    let seconds = u64::try_from(time.seconds).unwrap_or(0);
    let micros = u64::try_from(time.nanos).unwrap_or(0) / 1000;
    LogTime::from_micros(seconds.saturating_mul(1_000_000).saturating_add(micros))
}

fn sorted(ids: &[String]) -> Vec<String> {
    BTreeSet::from_iter(ids).into_iter().cloned().collect()
}

fn plain_schedule(schedule: &str) -> String {
    schedule.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn upcoming_start(silence: &Silence, now: LogTime) -> Option<LogTime> {
    let is_stored = silence.is_waiting() && silence.lasts_until() > now;
    if is_stored { Some(silence.start()) } else { next_start(silence, now) }
}

/// The next three starts of a schedule, or the one of a planned silence.
pub fn upcoming_starts(silence: &Silence, now: LogTime) -> Vec<LogTime> {
    let starts = successors(upcoming_start(silence, now), |last| {
        start_after(silence.schedule()?, silence.time_zone(), *last, now)
    });
    starts.take(NEXT_STARTS).collect()
}

/// The upcoming starts in RFC 3339, with the offset of the silence's time zone.
pub fn next_starts(silence: &Silence, now: LogTime) -> Vec<String> {
    upcoming_starts(silence, now).into_iter().filter_map(|it| local_text(silence, it)).collect()
}

/// The upcoming starts for people, in the silence's time zone. Empty without a schedule.
pub fn next_starts_text(message: &MaintenanceWindow, now: LogTime) -> String {
    if message.schedule.is_empty() {
        return String::new();
    }
    let zone = message.time_zone.parse::<Zone>().unwrap_or_default();
    let starts = upcoming_starts(&from_message(message), now).into_iter();
    let texts = starts.filter_map(|start| Some(zone.describe(start.to_proto()?.seconds)));
    texts.collect::<Vec<_>>().join(", ")
}

fn local_text(silence: &Silence, time: LogTime) -> Option<String> {
    silence.time_zone().parse::<Zone>().unwrap_or_default().format(time.as_micros())
}
