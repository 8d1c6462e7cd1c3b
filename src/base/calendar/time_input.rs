//! The one syntax of times in flags, files and forms.

use std::str::FromStr;
use std::time::Duration;

use chrono::Weekday;
use muster_text::{go_duration, parse_time};
use prost_types::Timestamp;

use super::Zone;

const HOUR: i64 = 60 * 60;
const DAY: i64 = 24 * HOUR;

const SYNTAX: &str = "must be a time such as 2030-01-31, 2030-01-31T18:00, 2030-01-31T18:00:00Z or \
                      18:00, a day such as friday, 'friday 18:00' or yesterday, or a duration such as 24h or 1w";
const FIXED_SYNTAX: &str = "must be like 2030-12-31, 2030-12-31T23:30 or 2030-12-31T23:59:59Z";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeInput(Form);

/// Times without an offset are in seconds, counted as in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// The offset from UTC is in seconds.
    WithOffset(Timestamp, i32),
    Date(i64),
    DateAndTime(i64),
    TimeOfDay(i64),
    NamedDay(Day, Option<i64>),
    Duration(Duration),
    Ago(Duration),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Day {
    AfterToday(i64),
    Weekday(Weekday),
    /// `last friday` or `next friday`, which is never today.
    Adjacent(Weekday, Direction),
}

/// Where a weekday, a time of day or a duration lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Past,
    Future,
}

#[derive(Clone, Copy, Debug)]
pub struct TimeContext {
    pub now: Timestamp,
    pub direction: Direction,
    /// For times of day and named days.
    pub local_zone: Zone,
    /// For dates. Scripts rely on UTC, unless they name a zone.
    pub date_zone: Zone,
}

impl FromStr for TimeInput {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<TimeInput, &'static str> {
        let text = text.trim();
        let words = text.to_lowercase();
        let form = with_date(text)
            .or_else(|| time_of_day(&words).map(Form::TimeOfDay))
            .or_else(|| named_day(&words))
            .or_else(|| duration(text).map(Form::Duration))
            .or_else(|| duration(text.strip_suffix(" ago")?).map(Form::Ago));
        form.map(TimeInput).ok_or(SYNTAX)
    }
}

fn with_date(text: &str) -> Option<Form> {
    let mut text = text.replacen(' ', "T", 1);
    let minutes_end = "2030-12-31T23:30".len();
    if text.get(minutes_end..).is_some_and(|offset| offset.starts_with(['Z', 'z', '+', '-'])) {
        text.insert_str(minutes_end, ":00");
    }

    let completed = |end: &str| Some(parse_time(&format!("{text}{end}"))?.unix_timestamp());
    if let Some(date) = completed("T00:00:00Z") {
        return Some(Form::Date(date));
    }
    if let Some(local) = completed(":00Z").or_else(|| completed("Z")) {
        return Some(Form::DateAndTime(local));
    }
    let time = parse_time(&text)?;
    let nanos = time.nanosecond().try_into().ok()?;
    Some(Form::WithOffset(
        Timestamp { seconds: time.unix_timestamp(), nanos },
        time.offset().whole_seconds(),
    ))
}

/// Also accepts a unit in words, as in `2 hours`.
fn duration(text: &str) -> Option<Duration> {
    let Some((number, unit)) = text.split_once(' ') else { return go_duration::parse(text).ok() };
    let symbol = match unit.trim_end_matches('s') {
        "minute" => 'm',
        "hour" => 'h',
        "day" => 'd',
        "week" => 'w',
        _ => return None,
    };
    go_duration::parse(&format!("{number}{symbol}")).ok()
}

fn time_of_day(text: &str) -> Option<i64> {
    for (suffix, start) in [("am", 0), ("pm", DAY / 2)] {
        if let Some(time) = text.strip_suffix(suffix).map(str::trim_end) {
            let seconds = clock_time(time).or_else(|| clock_time(&format!("{time}:00")))?;
            let is_valid = (HOUR..13 * HOUR).contains(&seconds);
            return is_valid.then_some(start + seconds % (DAY / 2));
        }
    }
    clock_time(text)
}

fn clock_time(text: &str) -> Option<i64> {
    let Form::DateAndTime(seconds) = with_date(&format!("1970-01-01T{text:0>5}"))? else {
        return None;
    };
    Some(seconds)
}

fn named_day(text: &str) -> Option<Form> {
    let (direction, text) = match text.split_once(' ') {
        Some(("last", rest)) => (Some(Direction::Past), rest),
        Some(("next", rest)) => (Some(Direction::Future), rest),
        Some(_) | None => (None, text),
    };
    let (name, time) = match text.split_once(' ') {
        Some((name, time)) => (name, Some(time_of_day(time.trim())?)),
        None => (text, None),
    };
    if let Some(direction) = direction {
        return Some(Form::NamedDay(Day::Adjacent(name.parse().ok()?, direction), time));
    }

    let day = match name {
        "yesterday" => Day::AfterToday(-1),
        "today" => Day::AfterToday(0),
        "tomorrow" => Day::AfterToday(1),
        "now" if time.is_none() => return Some(Form::Duration(Duration::ZERO)),
        weekday => Day::Weekday(weekday.parse().ok()?),
    };
    Some(Form::NamedDay(day, time))
}

fn in_zone(local: i64, zone: Zone) -> Timestamp {
    Timestamp { seconds: zone.resolve(local).unwrap_or(local), nanos: 0 }
}

impl TimeInput {
    /// For files, whose meaning must not depend on when they are applied.
    pub fn parse_fixed(text: &str, zone: Zone) -> Result<Timestamp, &'static str> {
        let context = TimeContext {
            now: Timestamp::default(),
            direction: Direction::Future,
            local_zone: zone,
            date_zone: zone,
        };
        Ok(TimeInput(with_date(text).ok_or(FIXED_SYNTAX)?).start(context))
    }

    /// Whether it is a date alone. As an end, that excludes its day.
    pub fn is_date(self) -> bool {
        matches!(self.0, Form::Date(_))
    }

    /// Whether people mean their own clock by it.
    pub fn is_local(self) -> bool {
        matches!(self.0, Form::TimeOfDay(_) | Form::NamedDay(..))
    }

    /// The zone that its form implies on a machine in the `local` zone. A duration implies none.
    pub fn implied_zone(self, local: Zone) -> Option<Zone> {
        match self.0 {
            Form::WithOffset(time, offset) => local.with_offset(offset, time.seconds),
            Form::Date(_) | Form::DateAndTime(_) => Some(Zone::default()),
            Form::TimeOfDay(_) | Form::NamedDay(..) => Some(local),
            Form::Duration(_) | Form::Ago(_) => None,
        }
    }

    /// Whether it is a day such as `tomorrow` or `next friday`, which the start of a period does not move.
    pub fn counts_from_today(self) -> bool {
        matches!(self.0, Form::NamedDay(Day::AfterToday(_) | Day::Adjacent(..), _))
    }

    /// A day stands for its beginning.
    pub fn start(self, context: TimeContext) -> Timestamp {
        let TimeContext { now, direction, local_zone, date_zone } = context;
        match self.0 {
            Form::WithOffset(time, _) => time,
            Form::Date(local) | Form::DateAndTime(local) => in_zone(local, date_zone),
            Form::TimeOfDay(seconds) => in_zone(context.nearest(seconds, DAY), local_zone),
            Form::NamedDay(day, time) => in_zone(context.local_time(day, time), local_zone),
            Form::Ago(duration) => TimeInput(Form::Duration(duration))
                .start(TimeContext { direction: Direction::Past, ..context }),
            Form::Duration(duration) => {
                let nanos = i32::try_from(duration.subsec_nanos()).unwrap_or_default();
                let seconds = i64::try_from(duration.as_secs()).unwrap_or_default();
                let sign = if direction == Direction::Past { -1 } else { 1 };
                let time = Timestamp {
                    seconds: now.seconds + i64::from(sign) * seconds,
                    nanos: now.nanos + sign * nanos,
                }
                .normalized();
                if time.seconds < 0 { Timestamp::default() } else { time }
            }
        }
    }

    /// What a date would mean in the local zone, if it is read as another time.
    pub fn as_local_date(self, context: TimeContext) -> Option<Timestamp> {
        let local = self.start(TimeContext { date_zone: context.local_zone, ..context });
        (local != self.start(context)).then_some(local)
    }

    /// As the new start of something that was `planned`. A time of day keeps that day, unless it is over then.
    pub fn start_instead_of(self, planned: Timestamp, context: TimeContext) -> Timestamp {
        if let Form::TimeOfDay(seconds) = self.0 {
            let that_day = TimeInput(Form::NamedDay(Day::AfterToday(0), Some(seconds)));
            let start = that_day.start(TimeContext { now: planned, ..context });
            if start.seconds > context.now.seconds {
                return start;
            }
        }
        self.start(context)
    }

    /// A named day is included. A date is not, because scripts that end access rely on that.
    pub fn end(self, context: TimeContext) -> Timestamp {
        if let Form::NamedDay(day, None) = self.0 {
            return in_zone(context.local_time(day, None) + DAY, context.local_zone);
        }
        self.start(context)
    }

    /// As the end of a period in the past that starts with `since`.
    fn end_after(self, since: TimeInput, context: TimeContext) -> Timestamp {
        // A period from a date to the same date is that day.
        if let Form::Date(date) = self.0
            && since == self
        {
            return in_zone(date + DAY, context.date_zone);
        }

        // A time of day or a weekday is the last one, unless that precedes the start.
        let start = since.start(context);
        let last = self.end(context);
        if last.seconds <= start.seconds && self.is_local() && !self.counts_from_today() {
            return self.end(TimeContext { now: start, direction: Direction::Future, ..context });
        }
        last
    }
}

/// The period of a search or a report. It may be open at either end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    pub start: Option<Timestamp>,
    pub end: Option<Timestamp>,
    /// The zone in which people read it.
    pub zone: Zone,
    /// Whether one of its ends is a date in UTC that would be another time in `zone`.
    pub has_shifted_date: bool,
}

impl Period {
    /// `local_zone` is for times of day and named days. Dates are in UTC.
    pub fn past(
        since: Option<TimeInput>,
        until: Option<TimeInput>,
        now: Timestamp,
        local_zone: Zone,
    ) -> Period {
        let date_zone = Zone::default();
        Period::of(
            since,
            until,
            TimeContext { now, direction: Direction::Past, local_zone, date_zone },
        )
    }

    /// For a form, whose fields name the zone of all their times.
    pub fn past_in(
        since: Option<TimeInput>,
        until: Option<TimeInput>,
        now: Timestamp,
        zone: Zone,
    ) -> Period {
        let direction = Direction::Past;
        Period::of(since, until, TimeContext { now, direction, local_zone: zone, date_zone: zone })
    }

    fn of(since: Option<TimeInput>, until: Option<TimeInput>, context: TimeContext) -> Period {
        let end = until.map(|until| match since {
            Some(since) => until.end_after(since, context),
            None => until.end(context),
        });
        let start = since.map(|since| since.start(context));

        let is_shifted = |input: TimeInput| input.as_local_date(context).is_some();
        let has_shifted_date = since.into_iter().chain(until).any(is_shifted);
        Period { start, end, zone: context.local_zone, has_shifted_date }
    }

    /// Such as `from Fri 2030-02-01 12:00 (UTC) to Fri 2030-02-01 17:00 (UTC)`; `None` if it has no bounds.
    pub fn describe(&self) -> Option<String> {
        let time = |time: Timestamp| self.zone.describe(time.seconds);
        match (self.start, self.end) {
            (None, None) => None,
            (Some(start), None) => Some(format!("since {}", time(start))),
            (None, Some(end)) => Some(format!("until {}", time(end))),
            (Some(start), Some(end)) => {
                let is_inverted = end.seconds < start.seconds;
                let remark = if is_inverted { ", which ends before it starts" } else { "" };
                Some(format!("from {} to {}{remark}", time(start), time(end)))
            }
        }
    }
}

impl TimeContext {
    fn local_now(self) -> i64 {
        self.local_zone.local(self.now.seconds).unwrap_or(self.now.seconds)
    }

    /// The last or the next local time that lies `offset` seconds into a period.
    fn nearest(self, offset: i64, period: i64) -> i64 {
        let last = self.local_now() - (self.local_now() - offset).rem_euclid(period);
        if self.direction == Direction::Past { last } else { last + period }
    }

    /// On a Friday, `friday` is today, and `friday 9:00` is the last or the next such time.
    fn local_time(self, day: Day, time: Option<i64>) -> i64 {
        let today = self.local_now() - self.local_now().rem_euclid(DAY);
        let weekday = match day {
            Day::AfterToday(days) => return today + days * DAY + time.unwrap_or(0),
            Day::Adjacent(weekday, direction) => {
                let offset = i64::from(weekday.days_since(Weekday::Thu)) * DAY;
                let day = TimeContext { direction, ..self }.nearest(offset, 7 * DAY);
                let day = if day == today { day - 7 * DAY } else { day };
                return day + time.unwrap_or(0);
            }
            // The Unix epoch was a Thursday.
            Day::Weekday(weekday) => i64::from(weekday.days_since(Weekday::Thu)) * DAY,
        };
        if time.is_none() && today.rem_euclid(7 * DAY) == weekday {
            return today;
        }
        self.nearest(weekday + time.unwrap_or(0), 7 * DAY)
    }
}

#[cfg(test)]
mod tests {
    use super::Direction::{Future, Past};
    use super::*;

    /// A Saturday at 22:00 in Berlin, before the night in which summer time begins.
    fn context(direction: Direction) -> TimeContext {
        let now = "2030-03-30T21:00:00Z".parse().unwrap();
        TimeContext {
            now,
            direction,
            local_zone: "Europe/Berlin".parse().unwrap(),
            date_zone: Zone::default(),
        }
    }

    #[test]
    fn each_form_has_its_zone_and_direction() {
        for (text, direction, start, end) in [
            ("2030-04-05", Future, "04-05T00:00", "04-05T00:00"),
            ("2030-04-05 18:00", Future, "04-05T18:00", "04-05T18:00"),
            ("2030-04-05T18:00+03:00", Past, "04-05T15:00", "04-05T15:00"),
            ("8:00", Future, "03-31T06:00", "03-31T06:00"),
            ("22:00", Future, "03-31T20:00", "03-31T20:00"),
            ("23:00", Past, "03-29T22:00", "03-29T22:00"),
            ("Friday", Future, "04-04T22:00", "04-05T22:00"),
            ("fri", Past, "03-28T23:00", "03-29T23:00"),
            ("saturday", Future, "03-29T23:00", "03-30T23:00"),
            ("saturday 9:00", Future, "04-06T07:00", "04-06T07:00"),
            ("yesterday", Past, "03-28T23:00", "03-29T23:00"),
            ("tomorrow", Future, "03-30T23:00", "03-31T22:00"),
            ("last saturday", Past, "03-22T23:00", "03-23T23:00"),
            ("next saturday 9am", Future, "04-06T07:00", "04-06T07:00"),
            ("12:30 AM", Future, "03-30T23:30", "03-30T23:30"),
            ("12pm", Past, "03-30T11:00", "03-30T11:00"),
            ("2 hours", Future, "03-30T23:00", "03-30T23:00"),
            ("2 days ago", Future, "03-28T21:00", "03-28T21:00"),
            ("1w", Past, "03-23T21:00", "03-23T21:00"),
        ] {
            let input: TimeInput = text.parse().unwrap();
            let found = [input.start(context(direction)), input.end(context(direction))];
            assert_eq!(
                found.map(|it| it.to_string()),
                [start, end].map(|it| format!("2030-{it}:00Z")),
                "{text}"
            );
        }
        for text in
            ["", "8", "25:00", "08:00Z", "2030-02-30", "1/2/2030", "friday noon", "13pm", "1 month"]
        {
            assert!(text.parse::<TimeInput>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_new_time_of_day_keeps_the_planned_day() {
        for (planned, text, start) in [
            ("04-12T23:30", "3:00", "04-13T01:00"),
            ("03-30T22:00", "3:00", "03-31T01:00"),
            ("04-12T23:30", "monday 3:00", "04-01T01:00"),
        ] {
            let [planned, start] =
                [planned, start].map(|it| format!("2030-{it}:00Z").parse().unwrap());
            let input: TimeInput = text.parse().unwrap();
            assert_eq!(input.start_instead_of(planned, context(Future)), start, "{text}");
        }
    }

    fn period(since: &str, until: &str) -> Period {
        let TimeContext { now, local_zone, .. } = context(Past);
        Period::past(since.parse().ok(), until.parse().ok(), now, local_zone)
    }

    #[test]
    fn the_end_of_a_period_follows_its_start() {
        for (since, until, start, end) in [
            ("21:00", "23:00", "03-30T20:00", "03-30T22:00"),
            ("9:00", "17:00", "03-30T08:00", "03-30T16:00"),
            ("23:00", "6:00", "03-29T22:00", "03-30T05:00"),
            ("21:00", "6:00", "03-30T20:00", "03-31T04:00"),
            ("friday", "sunday", "03-28T23:00", "03-31T22:00"),
            ("monday", "wednesday", "03-24T23:00", "03-27T23:00"),
            ("today", "23:00", "03-29T23:00", "03-30T22:00"),
            ("1w", "17:00", "03-23T21:00", "03-30T16:00"),
            ("2h", "1h", "03-30T19:00", "03-30T20:00"),
            ("2030-01-31", "2030-01-31", "01-31T00:00", "02-01T00:00"),
        ] {
            let found = period(since, until);
            assert_eq!(
                [found.start, found.end].map(|it| it.unwrap().to_string()),
                [start, end].map(|it| format!("2030-{it}:00Z")),
                "{since} to {until}"
            );
        }
    }

    #[test]
    fn a_period_is_described_with_its_zone() {
        assert_eq!(period("", "").describe(), None);
        assert!(period("2030-01-31T13:00", "").has_shifted_date);
        assert!(!period("2030-01-31T13:00Z", "14:00").has_shifted_date);
        assert_eq!(
            period("1h", "2h").describe().unwrap(),
            "from Sat 2030-03-30 21:00 (Europe/Berlin) to Sat 2030-03-30 20:00 (Europe/Berlin), \
             which ends before it starts"
        );
    }

    #[test]
    fn files_have_only_fixed_times() {
        let berlin = context(Past).local_zone;
        let fixed = TimeInput::parse_fixed("2030-07-01", berlin).unwrap();
        assert_eq!(berlin.describe(fixed.seconds), "Mon 2030-07-01 00:00 (Europe/Berlin)");
        for text in ["friday", "4h", "18:00"] {
            assert!(TimeInput::parse_fixed(text, berlin).is_err(), "{text}");
        }
    }
}
