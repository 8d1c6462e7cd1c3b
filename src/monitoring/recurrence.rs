//! When a silence recurs. Releases have different time zone data, so the replicated state only
//! stores the results. Times of type `i64` are seconds since the Unix epoch.

use std::iter::successors;
use std::time::Duration;

use muster_base::calendar::CronExpression;
pub use muster_base::calendar::Zone;
use muster_log::{NextOccurrence, Rejection, RejectionKind};
use muster_state::fleet::silence::{Schedule, Silence};
use muster_state::monitoring::silences::commands::SCHEDULE_BYTES_MAX;
use muster_state::rejection::{self, invalid};
use muster_state::{LogTime, State, limits};
use muster_text::format_seconds;

/// How many starts are checked for overlapping occurrences. With a monthly schedule, they span two
/// leap years.
const COMPARED_STARTS: usize = 100;

/// The number of values of each field of a cron expression.
const FIELD_SIZES: [u32; 5] = [60, 24, 31, 12, 7];

fn seconds(time: LogTime) -> Option<i64> {
    i64::try_from(time.as_seconds()).ok()
}

/// The start of the occurrence that follows the one at `last`, and is not over at `now`.
pub fn start_after(
    schedule: &Schedule,
    zone: &str,
    last: LogTime,
    now: LogTime,
) -> Option<LogTime> {
    let cron: CronExpression = schedule.cron.parse().ok()?;
    let zone: Zone = zone.parse().ok()?;
    let after = seconds(last.max(now - schedule.duration))?;
    let local = successors(cron.after(zone.local(after)?), |last| cron.after(*last));
    let start = local.map_while(|local| zone.resolve(local)).find(|start| *start > after)?;
    Some(LogTime::from_seconds(u64::try_from(start).ok()?))
}

/// The start of the occurrence after the stored one. None if the silence does not recur.
pub fn next_start(silence: &Silence, now: LogTime) -> Option<LogTime> {
    start_after(silence.schedule()?, silence.time_zone(), silence.start(), now)
}

/// The start and the end of the running occurrence, or else of the next one.
pub fn occurrence(silence: &Silence, now: LogTime) -> (LogTime, LogTime) {
    if silence.is_waiting()
        && silence.lasts_until() <= now
        && let Some((next, schedule)) = next_start(silence, now).zip(silence.schedule())
    {
        return (next, next + schedule.duration);
    }
    (silence.start(), silence.lasts_until())
}

/// The next start of each recurring silence whose occurrence is over.
pub fn next_occurrences(state: &State, now: LogTime) -> Vec<NextOccurrence> {
    let silences = state.monitoring().planned_silences().iter().map(|it| &it.silence);
    let over = silences.filter(|it| it.lasts_until() <= now);
    let next = over.filter_map(|silence| {
        Some(NextOccurrence {
            name: silence.name.clone(),
            previous_start_us: silence.start().as_micros(),
            start_us: next_start(silence, now)?.as_micros(),
        })
    });
    next.collect()
}

/// Refuses cron expressions that probably occur more often than intended, and so would hide losses.
pub fn check_unambiguous(schedule: &str) -> Result<(), &'static str> {
    let fields: Vec<&str> = schedule.split_whitespace().collect();
    if fields.len() > FIELD_SIZES.len() {
        return Err("it must have five fields: minute, hour, day of the month, month and weekday");
    }

    let is_any = |field: &str| matches!(field, "*" | "?");
    if let [_, _, days, _, weekdays] = fields.as_slice()
        && !(is_any(days) || is_any(weekdays) || weekdays.starts_with('+'))
    {
        return Err("the day of the month or the weekday must be *; write 0 2 * * SAT#2 for the \
                    second Saturday, or 0 2 1-7 * +SAT for days that match both");
    }

    let exceeds = |(field, size): (&&str, u32)| {
        let mut steps = field.split(',').filter_map(|it| it.split_once('/')?.1.parse::<u32>().ok());
        steps.any(|step| step > size)
    };
    if fields.iter().zip(FIELD_SIZES).any(exceeds) {
        return Err(
            "a step such as */5 must not exceed the range of its field, such as 60 minutes or 24 hours",
        );
    }
    Ok(())
}

/// Checks the schedule of a new silence, and returns the start of its first occurrence, which may be
/// running at `now`.
pub fn first_start(schedule: &Schedule, zone: &str, now: LogTime) -> Result<LogTime, Rejection> {
    limits::check_text("schedule", &schedule.cron, SCHEDULE_BYTES_MAX)?;
    let unusable = || {
        invalid("schedule", "it must be a cron expression such as 0 2 * * SAT, of days that exist")
    };
    let cron: CronExpression = schedule.cron.parse().map_err(|_| unusable())?;
    check_unambiguous(&schedule.cron).map_err(|problem| invalid("schedule", problem))?;
    check_duration(schedule.duration, &cron, now)?;

    start_after(schedule, zone, LogTime::NEVER, now).ok_or_else(unusable)
}

/// Checks that each occurrence ends before the next one starts. Otherwise a mistake could prevent
/// all incidents of the clusters forever.
fn check_duration(
    duration: Duration,
    schedule: &CronExpression,
    now: LogTime,
) -> Result<(), Rejection> {
    if duration.as_secs() == 0 {
        return Err(invalid("duration", "it must be at least a second"));
    }

    let first = seconds(now).and_then(|now| schedule.after(now));
    let starts: Vec<i64> =
        successors(first, |last| schedule.after(*last)).take(COMPARED_STARTS).collect();
    let gaps = starts.iter().zip(starts.iter().skip(1)).map(|(one, next)| next.abs_diff(*one));
    if let Some(gap) = gaps.min()
        && gap <= duration.as_secs()
    {
        let gap = format_seconds(gap);
        let problem =
            format!("duration: it must be shorter than the time between two starts, {gap}");
        return Err(rejection::with_subject(RejectionKind::FieldInvalid, &problem));
    }
    Ok(())
}

/// The name as the time zone database spells it. An empty one stays empty.
pub fn zone_name(name: &str) -> Result<String, Rejection> {
    let zone: Zone = name.parse().map_err(|problem| invalid("time zone", problem))?;
    Ok(if name.is_empty() { "" } else { zone.name() }.to_owned())
}

#[cfg(test)]
mod tests {
    use chrono::DateTime;

    use super::*;

    fn at(text: &str) -> LogTime {
        LogTime::from_micros(
            DateTime::parse_from_rfc3339(text).unwrap().timestamp_micros().unsigned_abs(),
        )
    }

    fn silence<'a>(cron: &str, zone: &'a str, minutes: u64) -> (Schedule, &'a str) {
        (Schedule { cron: cron.to_owned(), duration: Duration::from_mins(minutes) }, zone)
    }

    /// The first three starts, each computed at the end of the previous occurrence.
    fn starts((schedule, zone): (Schedule, &str), now: &str) -> [String; 3] {
        let (mut start, mut now) = (LogTime::NEVER, at(now));
        [(); 3].map(|()| {
            start = start_after(&schedule, zone, start, now).unwrap();
            now = start + schedule.duration;
            zone.parse::<Zone>().unwrap().format(start.as_micros()).unwrap()
        })
    }

    #[test]
    fn a_skipped_start_is_at_the_change_of_the_clocks() {
        assert_eq!(
            starts(silence("30 2 * * *", "Europe/Berlin", 120), "2030-03-29T12:00:00Z"),
            ["2030-03-30T02:30:00+01:00", "2030-03-31T03:00:00+02:00", "2030-04-01T02:30:00+02:00"]
        );
        assert_eq!(
            starts(silence("0 * * * *", "Europe/Berlin", 10), "2030-03-31T00:30:00+01:00"),
            ["2030-03-31T01:00:00+01:00", "2030-03-31T03:00:00+02:00", "2030-03-31T04:00:00+02:00"]
        );
        assert_eq!(
            starts(silence("@daily", "America/Santiago", 60), "2024-09-06T12:00:00Z"),
            ["2024-09-07T00:00:00-04:00", "2024-09-08T01:00:00-03:00", "2024-09-09T00:00:00-03:00"]
        );
    }

    #[test]
    fn the_documented_forms_select_the_documented_days() {
        for (schedule, days) in [
            ("0 2 * * SAT#2", ["01-12", "02-09", "03-09"]),
            ("0 2 L * *", ["01-31", "02-28", "03-31"]),
            ("0 2 1-7,15-21 * +TUE", ["01-01", "01-15", "02-05"]),
            ("0 2 */10 * *", ["01-01", "01-11", "01-21"]),
        ] {
            assert_eq!(check_unambiguous(schedule), Ok(()));
            let starts = starts(silence(schedule, "", 30), "2030-01-01T00:00:00Z");
            assert_eq!(starts, days.map(|day| format!("2030-{day}T02:00:00Z")), "{schedule}");
        }
    }

    #[test]
    fn a_repeated_start_counts_once() {
        let nightly = silence("30 2 * * *", "europe/BERLIN", 10);
        assert_eq!(
            starts(nightly.clone(), "2030-10-25T12:00:00Z"),
            ["2030-10-26T02:30:00+02:00", "2030-10-27T02:30:00+02:00", "2030-10-28T02:30:00+01:00"]
        );
        assert_eq!(starts(nightly, "2030-10-27T02:20:00+01:00")[0], "2030-10-28T02:30:00+01:00");
    }

    #[test]
    fn a_running_occurrence_is_found_and_past_ones_are_not() {
        let (weekly, _) = silence("0 22 * * FRI", "", 48 * 60);
        let (friday, next) = (at("2030-01-04T22:00:00Z"), at("2030-01-11T22:00:00Z"));
        assert_eq!(first_start(&weekly, "", at("2030-01-06T21:59:59Z")), Ok(friday));
        assert_eq!(first_start(&weekly, "", at("2030-01-06T22:00:00Z")), Ok(next));
        let saturday = at("2030-01-05T12:00:00Z");
        let after = |start| {
            let record =
                muster_log::SilenceRecord { schedule: weekly.cron.clone(), ..<_>::default() };
            next_start(
                &Silence::load(&record.with_duration(weekly.duration).with_start(start)),
                saturday,
            )
        };
        assert_eq!(after(at("2029-06-01T22:00:00Z")), Some(friday), "after an outage");
        assert_eq!(after(saturday), Some(next), "after an early end");
    }

    #[test]
    fn schedules_that_never_start_or_never_pause_are_rejected() {
        let now = at("2030-01-01T00:00:00Z");
        for (schedule, minutes, problem) in [
            ("0 0 30 2 *", 60, "days that exist"),
            ("nightly", 60, "cron expression"),
            ("@daily", 0, "at least a second"),
            ("@daily", 24 * 60, "shorter than"),
            ("* 2 * * *", 120, "between two starts, 1m"),
            ("0 2 1-7 * */7", 30, "match both"),
            ("0 2 */2 * SAT", 30, "match both"),
            ("0 18 1-7,15-21 * TUE", 30, "match both"),
            ("0 2 * * * *", 30, "five fields"),
            ("0 */624 * * *", 30, "must not exceed the range"),
            ("0 0 * * SAT,SUN", 36 * 60, "shorter than"),
        ] {
            let rejected = format!("{:?}", first_start(&silence(schedule, "", minutes).0, "", now));
            assert!(rejected.contains(problem), "{schedule}: {rejected}");
        }
        assert_eq!(
            first_start(&silence("0 0 29 2 *", "", 60).0, "", now),
            Ok(at("2032-02-29T00:00:00Z"))
        );
        assert!("Berlin".parse::<Zone>().is_err());
    }
}
