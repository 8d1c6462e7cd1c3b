//! The times that a request gives to a silence.

use std::time::Duration;

use muster_log::Silence;
use muster_monitoring::recurrence::first_start;
use muster_proto::v1::{SetSilenceRequest, set_silence_request};
use muster_replica::CallError;
use muster_state::LogTime;
use muster_state::time::DurationExt as _;
use tonic::Status;

use super::message::{log_time, occurrence};
use super::refusal;

/// The end of the year 9999, which is the last time that messages can carry.
const END_MAX: LogTime = LogTime::from_seconds(253_402_300_800);

#[derive(Clone, Copy)]
enum Length {
    Unchanged,
    Until(LogTime),
    For(Duration),
    LongerBy(Duration),
}

impl Length {
    fn of(request: &SetSilenceRequest) -> Result<Length, Status> {
        let checked = |duration: prost_types::Duration| {
            Duration::try_from(duration).map_err(|_| refusal("duration", "it must not be negative"))
        };
        Ok(match request.length {
            None => Length::Unchanged,
            Some(set_silence_request::Length::End(end)) => Length::Until(log_time(end)),
            Some(set_silence_request::Length::Duration(it)) => Length::For(checked(it)?),
            Some(set_silence_request::Length::Extension(it)) => Length::LongerBy(checked(it)?),
        })
    }
}

/// Sets the times of the `new` silence, which has its schedule and its zone already.
pub(super) fn set_times(
    new: &mut Silence,
    old: &Silence,
    request: &SetSilenceRequest,
    now: LogTime,
) -> Result<(), Status> {
    let length = Length::of(request)?;
    if old.is_endless() && matches!(length, Length::Unchanged | Length::LongerBy(_)) {
        return Ok(());
    }

    let (start, end) = if new.recurs() {
        if request.start.is_some() {
            return Err(refusal(
                "start",
                "the schedule determines it; change or remove the schedule",
            ));
        }
        new.duration_us = occurrence_length(old, length).to_micros();
        recurring_times(new, old, length, now)?
    } else {
        new.duration_us = 0;
        single_times(old, request.start.map(log_time), length, now)
    };
    if end <= now {
        return Err(refusal("end", "it is in the past"));
    }
    if end >= END_MAX {
        return Err(refusal("end", "it must be before the year 10000"));
    }

    new.start_us = start.as_micros();
    new.end_us = end.as_micros();
    new.is_waiting = start > now;
    Ok(())
}

fn single_times(
    old: &Silence,
    new_start: Option<LogTime>,
    length: Length,
    now: LogTime,
) -> (LogTime, LogTime) {
    let (old_start, old_end) = occurrence(old, now);
    let moved_end = match new_start {
        Some(start) => start + (old_end - old_start.known().unwrap_or(now)),
        None => old_end,
    };
    let end = match length {
        Length::Unchanged => moved_end,
        Length::Until(end) => end,
        Length::For(duration) => new_start.unwrap_or(old_start.max(now)) + duration,
        Length::LongerBy(duration) => moved_end + duration,
    };
    (new_start.map_or(old_start, |start| start.max(now)), end)
}

fn occurrence_length(old: &Silence, length: Length) -> Duration {
    match length {
        Length::For(duration) => duration,
        Length::Unchanged | Length::Until(_) | Length::LongerBy(_) if old.recurs() => {
            old.duration()
        }
        Length::Unchanged | Length::Until(_) => whole_seconds(old.end() - old.start()),
        Length::LongerBy(duration) => whole_seconds(old.end() - old.start()) + duration,
    }
}

fn whole_seconds(duration: Duration) -> Duration {
    Duration::from_secs(duration.started_seconds())
}

fn recurring_times(
    new: &Silence,
    old: &Silence,
    length: Length,
    now: LogTime,
) -> Result<(LogTime, LogTime), Status> {
    let first =
        first_start(&Silence { start_us: 0, ..new.clone() }, now).map_err(CallError::Rejected)?;
    let scheduled = (first, first + new.duration());
    // An occurrence that somebody has prolonged or ended early stays like that.
    let keeps_schedule = has_same_schedule(old, new);
    let (start, end) = if keeps_schedule { occurrence(old, now) } else { scheduled };
    let continues = keeps_schedule && old.is_running(now);

    Ok(match length {
        Length::Until(end) => (start, end),
        Length::LongerBy(duration) if old.recurs() => (start, end + duration),
        Length::Unchanged | Length::LongerBy(_) => (start, end),
        Length::For(duration) if duration == old.duration() => (start, end),
        // Counted from its start, the running occurrence could end at once.
        Length::For(duration) if continues && duration < old.duration() => (start, now + duration),
        Length::For(duration) if continues && first <= now => (start, end.max(first + duration)),
        Length::For(_) if continues => (start, end),
        Length::For(_) => scheduled,
    })
}

fn has_same_schedule(old: &Silence, new: &Silence) -> bool {
    let is_utc = |it: &Silence| it.time_zone.is_empty() || it.time_zone == "UTC";
    old.schedule == new.schedule && (old.time_zone == new.time_zone || (is_utc(old) && is_utc(new)))
}

/// Whether there is a time in the future at which the `old` silence runs, and the `new` one may not.
pub(super) fn removes_time(old: &Silence, new: &Silence, now: LogTime) -> bool {
    if old.recurs() && (!has_same_schedule(old, new) || new.duration() < old.duration()) {
        return true;
    }
    let (start, end) = occurrence(old, now);
    if old.recurs() && new.end() <= start {
        // An earlier occurrence runs again, and the old one follows it.
        return false;
    }
    new.start() > start.max(now) || new.lasts_until() < end.max(old.lasts_until())
}
