//! The times that a request gives to a silence.

use std::cmp::Ordering;
use std::time::Duration;

use muster_log::Rejection;
use muster_state::LogTime;
use muster_state::fleet::silence::{Occurrence, Schedule, Silence, Times};
use muster_state::rejection::invalid;
use muster_state::time::DurationExt as _;

use super::Edit;
use crate::recurrence::{first_start, occurrence, zone_name};

/// The end of the year 9999, which is the last time that messages can carry.
const END_MAX: LogTime = LogTime::from_seconds(253_402_300_800);

#[derive(Clone, Copy, Debug)]
pub enum Length {
    Unchanged,
    Until(LogTime),
    For(Duration),
    LongerBy(Duration),
    Permanent,
}

impl Edit {
    pub(super) fn with_times(&self, old: &Silence, now: LogTime) -> Result<Silence, Rejection> {
        let is_permanent = match self.length {
            Length::Permanent => true,
            Length::Unchanged | Length::LongerBy(_) => old.end().is_none(),
            Length::Until(_) | Length::For(_) => false,
        };
        if is_permanent {
            if self.needs_planning() || !old.is_immediate() {
                return Err(invalid(
                    "end",
                    "a silence with a selector, a start or a schedule needs one",
                ));
            }
            return Ok(old.between(old.start(), LogTime::MAX, now));
        }

        let mut new = old.clone();
        if self.needs_planning() || !old.is_immediate() {
            let occurrence = Occurrence { start: now, end: now, is_waiting: true };
            let time_zone = zone_name(self.time_zone.as_deref().unwrap_or(old.time_zone()))?;
            new.times = Times::Planned { occurrence, schedule: self.schedule(old), time_zone };
        }

        let (start, end) = match new.schedule() {
            Some(_) if self.start.is_some() => {
                let problem = "the schedule determines it; change or remove the schedule";
                return Err(invalid("start", problem));
            }
            Some(schedule) => {
                let first = first_start(schedule, new.time_zone(), now)?;
                let scheduled = new.between(first, first + schedule.duration, now);
                self.recurring_times(old, &kept_occurrence(old, scheduled, now))
            }
            None => self.single_times(old, now),
        };
        if end <= now {
            return Err(invalid("end", "it is in the past"));
        }
        if end >= END_MAX {
            return Err(invalid("end", "it must be before the year 10000"));
        }
        Ok(new.between(start, end, now))
    }

    fn schedule(&self, old: &Silence) -> Option<Schedule> {
        let cron = self.cron.as_ref().or(old.schedule().map(|it| &it.cron))?.clone();
        let single = Duration::from_secs((old.lasts_until() - old.start()).started_seconds());
        let duration = match (self.length, old.schedule()) {
            (Length::For(duration), _) => duration,
            (_, Some(schedule)) => schedule.duration,
            (Length::LongerBy(duration), None) => single + duration,
            (Length::Unchanged | Length::Until(_) | Length::Permanent, None) => single,
        };
        (!cron.is_empty()).then_some(Schedule { cron, duration })
    }

    fn single_times(&self, old: &Silence, now: LogTime) -> (LogTime, LogTime) {
        let (old_start, old_end) = occurrence(old, now);
        let old_length = old_end - old_start.known().unwrap_or(now);
        let moved_end = self.start.map_or(old_end, |start| start + old_length);
        let end = match self.length {
            Length::Unchanged | Length::Permanent => moved_end,
            Length::Until(end) => end,
            Length::For(duration) => self.start.unwrap_or(old_start.max(now)) + duration,
            Length::LongerBy(duration) => moved_end + duration,
        };
        (self.start.map_or(old_start, |start| start.max(now)), end)
    }

    /// Another end, or more time, changes only the running or next occurrence.
    fn recurring_times(&self, old: &Silence, new: &Silence) -> (LogTime, LogTime) {
        let end = match self.length {
            Length::Until(end) => end,
            Length::LongerBy(duration) if old.recurs() => new.lasts_until() + duration,
            Length::Unchanged | Length::For(_) | Length::LongerBy(_) | Length::Permanent => {
                new.lasts_until()
            }
        };
        (new.start(), end)
    }
}

/// The `new` silence has the first occurrence of its schedule. If that schedule is the old one, it
/// gets the old occurrence instead, which somebody may have prolonged or ended. A shorter duration
/// never prolongs it, and a longer one never shortens it.
pub fn kept_occurrence(old: &Silence, new: Silence, now: LogTime) -> Silence {
    let Some((old_duration, duration)) = durations_of_same_schedule(old, &new) else { return new };
    let (start, end) = occurrence(old, now);
    let end = match duration.cmp(&old_duration) {
        _ if end <= now => return new,

        // Counted from its start, the running occurrence could end at once.
        Ordering::Less => end.min(start.max(now) + duration),
        Ordering::Greater if start > now => end.max(start + duration),
        // The stored start can be later than the scheduled one.
        Ordering::Greater if new.start() <= now => end.max(new.lasts_until()),
        Ordering::Equal | Ordering::Greater => end,
    };
    new.between(start, end, now)
}

fn durations_of_same_schedule(old: &Silence, new: &Silence) -> Option<(Duration, Duration)> {
    let is_utc = |it: &Silence| ["", "UTC"].contains(&it.time_zone());
    let has_same_zone = old.time_zone() == new.time_zone() || (is_utc(old) && is_utc(new));
    let (old, new) = old.schedule().zip(new.schedule())?;
    (has_same_zone && old.cron == new.cron).then_some((old.duration, new.duration))
}

/// Whether there is a time in the future at which the `old` silence runs, and the `new` one may not.
pub(super) fn removes_time(old: &Silence, new: &Silence, now: LogTime) -> bool {
    if old.recurs() && durations_of_same_schedule(old, new).is_none_or(|(old, new)| new < old) {
        return true;
    }
    let (start, end) = occurrence(old, now);
    new.start() > start.max(now) || new.lasts_until() < end
}
