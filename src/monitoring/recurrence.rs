//! When a maintenance recurs. Releases have different time zone data, so the replicated state only
//! stores the results. Times of type `i64` are seconds since the Unix epoch.

use std::iter::successors;

use muster_base::calendar::CronExpression;
pub use muster_base::calendar::Zone;
use muster_log::{NextOccurrence, Rejection, RejectionKind, Silence};
use muster_state::monitoring::silences::windows::SCHEDULE_BYTES_MAX;
use muster_state::rejection::{self, invalid};
use muster_state::texts::format_seconds;
use muster_state::{LogTime, State, limits};

/// How many starts are checked for overlapping occurrences. With a monthly schedule, they span two
/// leap years.
const COMPARED_STARTS: usize = 100;

/// The number of values of each field of a cron expression.
const FIELD_SIZES: [u32; 5] = [60, 24, 31, 12, 7];

fn seconds(time: LogTime) -> Option<i64> {
    i64::try_from(time.as_seconds()).ok()
}

/// The start of the occurrence that follows the one in the window, and is not over at `now`. None if
/// the window does not recur.
pub fn next_start(window: &Silence, now: LogTime) -> Option<LogTime> {
    let schedule: CronExpression = window.schedule.parse().ok()?;
    let zone: Zone = window.time_zone.parse().ok()?;

    let after = seconds(window.start().max(now - window.duration()))?;
    let local = successors(schedule.after(zone.local(after)?), |last| schedule.after(*last));
    let start = local.map_while(|local| zone.resolve(local)).find(|start| *start > after)?;
    Some(LogTime::from_seconds(u64::try_from(start).ok()?))
}

/// The next start of each recurring window whose occurrence is over.
pub fn next_occurrences(state: &State, now: LogTime) -> Vec<NextOccurrence> {
    let windows = state.monitoring().maintenance().iter().map(|it| &it.window);
    let over = windows.filter(|it| !it.schedule.is_empty() && it.end() <= now);
    let next = over.filter_map(|window| {
        Some(NextOccurrence {
            name: window.name.clone(),
            previous_start_us: window.start_us,
            start_us: next_start(window, now)?.as_micros(),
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

/// Checks the schedule of a new window, and returns the start of its first occurrence, which may be
/// running at `now`.
pub fn first_start(window: &Silence, now: LogTime) -> Result<LogTime, Rejection> {
    limits::check_text("schedule", &window.schedule, SCHEDULE_BYTES_MAX)?;
    let unusable = || {
        invalid("schedule", "it must be a cron expression such as 0 2 * * SAT, of days that exist")
    };
    let schedule: CronExpression = window.schedule.parse().map_err(|_| unusable())?;
    check_unambiguous(&window.schedule).map_err(|problem| invalid("schedule", problem))?;
    check_duration(window, &schedule, now)?;

    next_start(window, now).ok_or_else(unusable)
}

/// Checks that each occurrence ends before the next one starts. Otherwise a mistake could prevent
/// all incidents of the clusters forever.
fn check_duration(
    window: &Silence,
    schedule: &CronExpression,
    now: LogTime,
) -> Result<(), Rejection> {
    if window.duration().as_secs() == 0 {
        return Err(invalid("duration", "it must be at least a second"));
    }

    let first = seconds(now).and_then(|now| schedule.after(now));
    let starts: Vec<i64> =
        successors(first, |last| schedule.after(*last)).take(COMPARED_STARTS).collect();
    let gaps = starts.iter().zip(starts.iter().skip(1)).map(|(one, next)| next.abs_diff(*one));
    if let Some(gap) = gaps.min()
        && gap <= window.duration().as_secs()
    {
        let gap = format_seconds(gap);
        let problem =
            format!("duration: it must be shorter than the time between two starts, {gap}");
        return Err(rejection::with_subject(RejectionKind::FieldInvalid, &problem));
    }
    Ok(())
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

    fn window(schedule: &str, zone: &str, minutes: u64) -> Silence {
        Silence {
            schedule: schedule.to_owned(),
            time_zone: zone.to_owned(),
            duration_us: minutes * 60_000_000,
            ..Silence::default()
        }
    }

    /// The first three starts, each computed at the end of the previous occurrence.
    fn starts(mut window: Silence, now: &str) -> [String; 3] {
        let (zone, mut now) = (window.time_zone.parse::<Zone>().unwrap(), at(now));
        [(); 3].map(|()| {
            window.start_us = next_start(&window, now).unwrap().as_micros();
            now = LogTime::from_micros(window.start_us + window.duration_us);
            zone.format(window.start_us).unwrap()
        })
    }

    #[test]
    fn a_skipped_start_is_at_the_change_of_the_clocks() {
        assert_eq!(
            starts(window("30 2 * * *", "Europe/Berlin", 120), "2030-03-29T12:00:00Z"),
            ["2030-03-30T02:30:00+01:00", "2030-03-31T03:00:00+02:00", "2030-04-01T02:30:00+02:00"]
        );
        assert_eq!(
            starts(window("0 * * * *", "Europe/Berlin", 10), "2030-03-31T00:30:00+01:00"),
            ["2030-03-31T01:00:00+01:00", "2030-03-31T03:00:00+02:00", "2030-03-31T04:00:00+02:00"]
        );
        assert_eq!(
            starts(window("@daily", "America/Santiago", 60), "2024-09-06T12:00:00Z"),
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
            let starts = starts(window(schedule, "", 30), "2030-01-01T00:00:00Z");
            assert_eq!(starts, days.map(|day| format!("2030-{day}T02:00:00Z")), "{schedule}");
        }
    }

    #[test]
    fn a_repeated_start_counts_once() {
        let nightly = window("30 2 * * *", "europe/BERLIN", 10);
        assert_eq!(
            starts(nightly.clone(), "2030-10-25T12:00:00Z"),
            ["2030-10-26T02:30:00+02:00", "2030-10-27T02:30:00+02:00", "2030-10-28T02:30:00+01:00"]
        );
        assert_eq!(starts(nightly, "2030-10-27T02:20:00+01:00")[0], "2030-10-28T02:30:00+01:00");
    }

    #[test]
    fn a_running_occurrence_is_found_and_past_ones_are_not() {
        let mut weekly = window("0 22 * * FRI", "", 48 * 60);
        let (friday, next) = (at("2030-01-04T22:00:00Z"), at("2030-01-11T22:00:00Z"));
        assert_eq!(first_start(&weekly, at("2030-01-06T21:59:59Z")), Ok(friday));
        assert_eq!(first_start(&weekly, at("2030-01-06T22:00:00Z")), Ok(next));
        let saturday = at("2030-01-05T12:00:00Z");
        weekly.start_us = at("2029-06-01T22:00:00Z").as_micros();
        assert_eq!(next_start(&weekly, saturday), Some(friday), "after an outage");
        weekly.start_us = saturday.as_micros();
        assert_eq!(next_start(&weekly, saturday), Some(next), "after an early end");
    }

    #[test]
    fn schedules_that_never_start_or_never_pause_are_rejected() {
        let now = at("2030-01-01T00:00:00Z");
        for (schedule, minutes, problem) in [
            ("0 0 30 2 *", 60, "days that exist"),
            ("nightly", 60, "cron expression"),
            ("@daily", 0, "at least a second"),
            ("@daily", 24 * 60, "shorter than"),
            ("* 2 * * *", 120, "between two starts, 1m00s"),
            ("0 2 1-7 * */7", 30, "match both"),
            ("0 2 */2 * SAT", 30, "match both"),
            ("0 18 1-7,15-21 * TUE", 30, "match both"),
            ("0 2 * * * *", 30, "five fields"),
            ("0 */624 * * *", 30, "must not exceed the range"),
            ("0 0 * * SAT,SUN", 36 * 60, "shorter than"),
        ] {
            let rejected = format!("{:?}", first_start(&window(schedule, "", minutes), now));
            assert!(rejected.contains(problem), "{schedule}: {rejected}");
        }
        assert_eq!(first_start(&window("0 0 29 2 *", "", 60), now), Ok(at("2032-02-29T00:00:00Z")));
        assert!("Berlin".parse::<Zone>().is_err());
    }
}
