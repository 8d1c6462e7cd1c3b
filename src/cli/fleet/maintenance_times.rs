//! The arguments that say when a maintenance takes place.

use std::time::Duration;

use clap::Args;
use muster_base::calendar::CronExpression;
use muster_base::calendar::Zone;
use muster_monitoring::recurrence::check_unambiguous;
use muster_text::go_duration;
use prost_types::Timestamp;

use super::set::after;
use crate::environment::Environment;
use crate::license_authority::{parse_time, to_message};
use crate::output::{Exit, Failure};

const DAY_SECONDS: i64 = 24 * 60 * 60;

// Not a doc comment: clap would print it as the description of the command.
#[derive(Debug, Args)]
pub(super) struct Times {
    /// Duration of the maintenance or of each occurrence, such as `2h`.
    #[arg(
        long = "for",
        value_name = "DURATION",
        required_unless_present = "until",
        conflicts_with = "until",
        value_parser = go_duration::parse
    )]
    pub(super) duration: Option<Duration>,
    /// Start of the maintenance: a time in RFC 3339, or a date or a time such as `2030-01-31T02:00`
    /// in the time zone. Default: now.
    #[arg(long, value_name = "TIME", value_parser = Time::parse)]
    at: Option<Time>,
    /// End of the maintenance, in the same formats, or a time of day such as `08:00`, which means its
    /// next occurrence.
    #[arg(long, value_name = "TIME", value_parser = End::parse)]
    until: Option<End>,
    /// Start the maintenance at each time of this cron expression, with the fields minute, hour, day
    /// of the month, month and weekday: `0 2 * * SAT` is each Saturday at 02:00, `0 2 * * SAT#2` the
    /// second Saturday of each month, and `0 2 L * *` its last day.
    #[arg(
        long,
        value_name = "CRON",
        conflicts_with_all = ["at", "until"],
        value_parser = parse_schedule
    )]
    pub(super) schedule: Option<String>,
    /// Time zone of the schedule and of times without an offset, such as `Europe/Berlin`. Default:
    /// UTC, or that of this machine if the only time is a time of day.
    #[arg(long, value_name = "ZONE", value_parser = parse_zone)]
    pub(super) time_zone: Option<Zone>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Time {
    Absolute(Timestamp),
    /// The seconds since the Unix epoch that it would be in UTC.
    Local(i64),
}

impl Time {
    pub(crate) fn parse(text: &str) -> Result<Time, &'static str> {
        let mut text = text.replacen(' ', "T", 1);
        let minutes_end = "2030-12-31T23:30".len();
        if text.get(minutes_end..).is_some_and(|offset| offset.starts_with(['Z', 'z', '+', '-'])) {
            text.insert_str(minutes_end, ":00");
        }
        let completed = ["T00:00:00Z", ":00Z", "Z"].map(|end| parse_time(&format!("{text}{end}")));
        match (completed.into_iter().find_map(Result::ok), parse_time(&text)) {
            (Some(local), _) => Ok(Time::Local(local.unix_timestamp())),
            (None, Ok(time)) => Ok(Time::Absolute(to_message(time))),
            (None, Err(_)) => {
                Err("must be like 2030-12-31, 2030-12-31T23:30 or 2030-12-31T23:59:59Z")
            }
        }
    }

    pub(crate) fn in_zone(self, zone: Zone) -> Timestamp {
        match self {
            Time::Absolute(time) => time,
            Time::Local(local) => {
                Timestamp { seconds: zone.resolve(local).unwrap_or(local), nanos: 0 }
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum End {
    At(Time),
    /// Seconds since midnight.
    TimeOfDay(i64),
}

impl End {
    pub(super) fn parse(text: &str) -> Result<End, &'static str> {
        // A time on the first day of the Unix epoch is a time of day.
        if let Ok(Time::Local(seconds)) = Time::parse(&format!("1970-01-01T{text:0>5}")) {
            return Ok(End::TimeOfDay(seconds));
        }
        Time::parse(text)
            .map(End::At)
            .map_err(|_| "must be like 08:00, 2030-12-31, 2030-12-31T23:30 or 2030-12-31T23:59:59Z")
    }

    pub(super) fn after(self, start: Timestamp, zone: Zone) -> Timestamp {
        match self {
            End::At(time) => time.in_zone(zone),
            End::TimeOfDay(seconds) => {
                let local_start = zone.local(start.seconds).unwrap_or(start.seconds);
                let today = local_start - local_start.rem_euclid(DAY_SECONDS) + seconds;
                let next = if today > local_start { today } else { today + DAY_SECONDS };
                Time::Local(next).in_zone(zone)
            }
        }
    }
}

fn parse_schedule(text: &str) -> Result<String, String> {
    text.parse::<CronExpression>()?;
    check_unambiguous(text)?;
    Ok(text.to_owned())
}

/// An empty name is probably a variable that is not set.
fn parse_zone(name: &str) -> Result<Zone, &'static str> {
    if name.is_empty() {
        Err("it is empty; give a name such as Europe/Berlin or UTC")
    } else {
        name.parse()
    }
}

impl Times {
    /// People mean their own clock by a time of day. Dates stay in UTC, on which scripts rely.
    pub(super) fn use_local_zone(&mut self, environment: &Environment) {
        let is_time_of_day = self.at.is_none() && matches!(self.until, Some(End::TimeOfDay(_)));
        if is_time_of_day && self.time_zone.is_none() {
            self.time_zone = environment.time_zone();
        }
    }

    /// Whether the server must start the maintenance by itself.
    pub(super) fn is_planned(&self) -> bool {
        self.at.is_some() || self.schedule.is_some()
    }

    pub(super) fn start(&self) -> Option<Timestamp> {
        self.at.map(|at| at.in_zone(self.time_zone.unwrap_or_default()))
    }

    /// None with a schedule. `now` is the server's time.
    pub(super) fn end(&self, now: Timestamp) -> Result<Option<Timestamp>, Failure> {
        if self.schedule.is_some() {
            return Ok(None);
        }
        let end = match self.until {
            Some(until) => {
                until.after(self.start().unwrap_or(now), self.time_zone.unwrap_or_default())
            }
            None => after(self.start().unwrap_or(now), self.duration.unwrap_or_default()),
        };
        if (end.seconds, end.nanos) <= (now.seconds, now.nanos) {
            return Err(Failure::new("the end of the maintenance is in the past")
                .hint("give a later time, or end a maintenance with muster fleet maintenance end")
                .exit(Exit::Usage));
        }
        Ok(Some(end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_of_day_means_its_next_occurrence() {
        let berlin: Zone = "Europe/Berlin".parse().unwrap();
        for (text, now, end) in [
            ("08:00", "2030-01-31T21:00:00Z", "2030-02-01T07:00:00Z"),
            ("8:00", "2030-01-31T23:30:00Z", "2030-02-01T07:00:00Z"),
            ("08:00", "2030-01-31T07:00:00Z", "2030-02-01T07:00:00Z"),
            ("08:00", "2030-03-30T21:00:00Z", "2030-03-31T06:00:00Z"),
        ] {
            let found = End::parse(text).unwrap().after(now.parse().unwrap(), berlin);
            assert_eq!(found.to_string(), end, "{text} at {now}");
        }
        for text in ["", "8", "25:00", "08:00Z"] {
            assert!(End::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_times_without_an_offset_are_in_the_time_zone() {
        let berlin: Zone = "Europe/Berlin".parse().unwrap();
        for (text, utc) in [
            ("2030-07-01", "2030-06-30T22:00:00Z"),
            ("2030-01-31 02:00", "2030-01-31T01:00:00Z"),
            ("2030-01-31T02:00:30", "2030-01-31T01:00:30Z"),
            ("2030-01-31T02:00:00Z", "2030-01-31T02:00:00Z"),
            ("2030-01-31T02:00Z", "2030-01-31T02:00:00Z"),
            ("2030-01-31T02:00+03:00", "2030-01-30T23:00:00Z"),
            ("2030-01-31T02:00:00-05:00", "2030-01-31T07:00:00Z"),
        ] {
            assert_eq!(Time::parse(text).unwrap().in_zone(berlin).to_string(), utc, "{text}");
        }
        for text in ["", "02:00", "tomorrow", "2030-02-30"] {
            assert!(Time::parse(text).is_err(), "{text}");
        }
    }
}
