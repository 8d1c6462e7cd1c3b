//! The arguments that say when a maintenance takes place.

use std::time::Duration;

use clap::Args;
use muster_base::calendar::CronExpression;
use muster_base::calendar::{Direction, TimeContext, TimeInput, Zone};
use muster_monitoring::recurrence::check_unambiguous;
use muster_text::go_duration;
use prost_types::Timestamp;

use super::set::after;
use crate::arguments::times::end_text;
use crate::environment::Environment;
use crate::output::{self, Exit, Failure};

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
    /// or `saturday 02:00` in the time zone. Default: now.
    #[arg(long, value_name = "TIME")]
    at: Option<TimeInput>,
    /// End of the maintenance, in the same formats, or a time of day such as `08:00`, which means its
    /// next occurrence.
    #[arg(long, value_name = "TIME")]
    until: Option<TimeInput>,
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
    /// UTC, or that of this machine if no date is given.
    #[arg(long, value_name = "ZONE", value_parser = parse_zone)]
    pub(super) time_zone: Option<Zone>,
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
    /// People mean their own clock by a time of day or a named day. Dates stay in UTC, on which scripts rely.
    pub(super) fn use_local_zone(&mut self, environment: &Environment) {
        if self.at.or(self.until).is_some_and(TimeInput::is_local) && self.time_zone.is_none() {
            self.time_zone = environment.time_zone();
        }
    }

    /// Whether the server must start the maintenance by itself.
    pub(super) fn is_planned(&self) -> bool {
        self.at.is_some() || self.schedule.is_some()
    }

    fn context(&self, now: Timestamp) -> TimeContext {
        let zone = self.time_zone.unwrap_or_default();
        TimeContext { now, direction: Direction::Future, local_zone: zone, date_zone: zone }
    }

    pub(super) fn start(&self, now: Timestamp) -> Option<Timestamp> {
        self.at.map(|at| at.start(self.context(now)))
    }

    /// Tells on standard error what the times mean by this machine's clock.
    pub(super) fn explain(&self, now: Timestamp, environment: &Environment) -> Result<(), Failure> {
        let Some(end) = self.end(now)? else { return Ok(()) };
        let zone = environment.time_zone().unwrap_or_default();
        let start =
            self.start(now).map(|start| format!("starts on {} and ", zone.describe(start.seconds)));
        output::write_stderr_line(&format!(
            "the maintenance {}{}",
            start.unwrap_or_default(),
            end_text(end, self.until, zone)
        ));
        Ok(())
    }

    /// None with a schedule. `now` is the server's time.
    pub(super) fn end(&self, now: Timestamp) -> Result<Option<Timestamp>, Failure> {
        if self.schedule.is_some() {
            return Ok(None);
        }
        let start = self.start(now).unwrap_or(now);
        let end = match self.until {
            Some(until) if until.counts_from_today() => until.end(self.context(now)),
            Some(until) => until.end(self.context(start)),
            None => after(start, self.duration.unwrap_or_default()),
        };
        if (end.seconds, end.nanos) <= (now.seconds, now.nanos) {
            return Err(Failure::new("the end of the maintenance is in the past")
                .hint("give a later time, or end a maintenance with muster silence end")
                .exit(Exit::Usage));
        }
        Ok(Some(end))
    }
}
