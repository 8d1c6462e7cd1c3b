//! Resolves times in arguments, and tells people what they mean by their own clock.

use muster_base::calendar::{Direction, Period, TimeContext, TimeInput, Zone};
use muster_base::runtime::clock::{self, Clock as _, SystemClock};
use prost_types::Timestamp;

use crate::environment::Environment;
use crate::output;

const DATE_EXCLUDES_ITS_DAY: &str =
    "a date alone means the start of that day: to include the day, give the next date";

pub(crate) fn future(now: Timestamp, environment: &Environment) -> TimeContext {
    let local_zone = environment.time_zone().unwrap_or_default();
    TimeContext { now, direction: Direction::Future, local_zone, date_zone: Zone::default() }
}

/// A period in the past, by this machine's clock.
pub(crate) fn past_period(
    since: Option<TimeInput>,
    until: Option<TimeInput>,
    environment: &Environment,
) -> Period {
    if until.is_some_and(TimeInput::is_date) && since != until {
        output::write_stderr_line(&format!("note: in --until, {DATE_EXCLUDES_ITS_DAY}"));
    }
    let now = clock::to_message(SystemClock.now());
    Period::past(since, until, now, environment.time_zone().unwrap_or_default())
}

/// Names the period of a search that has found nothing, because people may have meant another one.
pub(crate) fn note_empty_period(what: &str, period: Period) {
    if let Some(period) = period.describe() {
        output::write_stderr_line(&format!("note: no {what} matches {period}"));
    }
    if period.has_shifted_date {
        output::write_stderr_line(
            "note: a date is read as UTC, unless it has an offset, as in 2030-01-31T18:00+01:00",
        );
    }
}

/// Such as `ends on Fri 2030-02-01 18:00 (Europe/Berlin)`. `typed` is none if a duration was given.
pub(crate) fn end_text(end: Timestamp, typed: Option<TimeInput>, zone: Zone) -> String {
    let text = format!("ends on {}", zone.describe(end.seconds));
    if typed.is_some_and(TimeInput::is_date) {
        format!("{text}; {DATE_EXCLUDES_ITS_DAY}")
    } else {
        text
    }
}
