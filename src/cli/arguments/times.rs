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

/// Scripts rely on dates in UTC, but people mean their own clock. The warning has the spelling for that.
pub(crate) fn utc_date_warning(
    flag: &str,
    typed: Option<TimeInput>,
    context: TimeContext,
) -> Option<String> {
    let local = typed?.as_local_date(context)?;
    let zone = context.local_zone;
    let spelling = zone.format(u64::try_from(local.seconds).ok()?.checked_mul(1_000_000)?)?;
    Some(format!("the date in {flag} is read as UTC. For {}, use {flag} {spelling}", zone.name()))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_without_an_offset_gets_its_local_spelling() {
        let in_utc = future(Timestamp::default(), &Environment::default());
        let in_chicago = TimeContext { local_zone: "America/Chicago".parse().unwrap(), ..in_utc };
        let warning = |text: &str| utc_date_warning("--until", text.parse().ok(), in_chicago);
        assert!(
            warning("2030-01-31 09:00").unwrap().ends_with("--until 2030-01-31T09:00:00-06:00")
        );
        assert_eq!([warning("2030-01-31T09:00:00-06:00"), warning("09:00")], [None, None]);
    }
}
