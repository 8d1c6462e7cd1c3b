//! The arguments that say when a silence takes place.

use std::time::Duration;

use clap::Args;
use muster_base::calendar::CronExpression;
use muster_base::calendar::{Direction, TimeContext, TimeInput, Zone};
use muster_monitoring::recurrence::check_unambiguous;
use muster_proto::v1::{MaintenanceWindow, StartMaintenanceRequest};
use muster_text::go_duration;
use prost_types::Timestamp;

use crate::arguments::times::{end_text, utc_date_warning};
use crate::cluster::update::after;
use crate::environment::Environment;
use crate::output::{self, Exit, Failure};

// Not a doc comment: clap would print it as the description of the command.
#[derive(Debug, Args)]
pub(super) struct Times {
    /// Duration of the silence or of each occurrence, such as `2h`.
    #[arg(
        long = "for",
        value_name = "DURATION",
        conflicts_with = "until",
        value_parser = go_duration::parse
    )]
    duration: Option<Duration>,
    /// Start of the silence: a time in RFC 3339, or a date or a time such as `2030-01-31T02:00`
    /// or `saturday 02:00` in the time zone. Default: now. For a planned silence, a time of day alone keeps the day.
    #[arg(long, value_name = "TIME")]
    at: Option<TimeInput>,
    /// End of the silence, in the same formats, or a time of day such as `08:00`, which means its
    /// next occurrence.
    #[arg(long, value_name = "TIME")]
    until: Option<TimeInput>,
    /// Start the silence at each time of this cron expression, with the fields minute, hour, day
    /// of the month, month and weekday: `0 2 * * SAT` is each Saturday at 02:00, `0 2 * * SAT#2` the
    /// second Saturday of each month, and `0 2 L * *` its last day.
    #[arg(
        long,
        value_name = "CRON",
        conflicts_with_all = ["at", "until"],
        value_parser = parse_schedule
    )]
    schedule: Option<String>,
    /// Time zone of the schedule and of times without an offset, such as `Europe/Berlin`. Default:
    /// UTC for a schedule or a date, and that of this machine for a time of day or a named day.
    #[arg(long, value_name = "ZONE", value_parser = parse_zone)]
    time_zone: Option<Zone>,
    #[arg(skip)]
    machine_zone: Option<Zone>,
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
    /// `stored` is the zone of the silence that is changed; it may be empty.
    pub(super) fn use_zones(&mut self, environment: &Environment, stored: &str) {
        self.machine_zone = environment.time_zone();
        if self.time_zone.is_none() && !stored.is_empty() {
            self.time_zone = stored.parse().ok();
        }
    }

    /// The zone in which times are shown.
    pub(super) fn local_zone(&self) -> Zone {
        self.machine_zone.unwrap_or_default()
    }

    /// The zone that the silence keeps: the given one, or this machine's if a time was given in that.
    pub(super) fn stored_zone(&self) -> Option<Zone> {
        let is_local = self.at.or(self.until).is_some_and(TimeInput::is_local);
        self.time_zone.or(self.machine_zone.filter(|_| is_local))
    }

    /// Whether the server must start the silence by itself.
    pub(super) fn is_planned(&self) -> bool {
        self.at.is_some() || self.schedule.is_some()
    }

    pub(super) fn has_end(&self) -> bool {
        self.duration.is_some() || self.until.is_some()
    }

    /// People mean their own clock by a time of day or a named day. Dates stay in UTC, on which scripts rely.
    fn context(&self, now: Timestamp) -> TimeContext {
        TimeContext {
            now,
            direction: Direction::Future,
            local_zone: self.time_zone.or(self.machine_zone).unwrap_or_default(),
            date_zone: self.time_zone.unwrap_or_default(),
        }
    }

    fn start(&self, now: Timestamp) -> Option<Timestamp> {
        self.at.map(|at| at.start(self.context(now)))
    }

    pub(super) fn utc_date_warnings(&self, now: Timestamp) -> impl Iterator<Item = String> {
        let flags = [("--at", self.at), ("--until", self.until)];
        flags
            .map(|(flag, typed)| utc_date_warning(flag, typed, self.context(now)))
            .into_iter()
            .flatten()
    }

    /// Tells on standard error what the times mean by this machine's clock.
    pub(super) fn explain(&self, now: Timestamp) -> Result<(), Failure> {
        let Some(end) = self.end(now)? else { return Ok(()) };
        for warning in self.utc_date_warnings(now) {
            output::write_stderr_line(&format!("warning: {warning}"));
        }

        let zone = self.local_zone();
        let start =
            self.start(now).map(|start| format!("starts on {} and ", zone.describe(start.seconds)));
        output::write_stderr_line(&format!(
            "the silence {}{}",
            start.unwrap_or_default(),
            end_text(end, self.until, zone)
        ));
        Ok(())
    }

    /// The end of a new silence; none with a schedule. `now` is the server's time.
    pub(super) fn end(&self, now: Timestamp) -> Result<Option<Timestamp>, Failure> {
        if self.schedule.is_some() {
            return Ok(None);
        }
        self.given_end(self.start(now).unwrap_or(now), now)
    }

    /// The end that `--for` or `--until` gives to a silence with this start.
    pub(super) fn given_end(
        &self,
        start: Timestamp,
        now: Timestamp,
    ) -> Result<Option<Timestamp>, Failure> {
        let end = match (self.until, self.duration) {
            (Some(until), _) if until.counts_from_today() => until.end(self.context(now)),
            (Some(until), _) => until.end(self.context(start)),
            (None, Some(duration)) => after(start, duration),
            (None, None) => return Ok(None),
        };
        if (end.seconds, end.nanos) <= (now.seconds, now.nanos) {
            return Err(Failure::new("the end of the silence is in the past")
                .hint("give a later time, or end a silence with muster silence end")
                .exit(Exit::Usage));
        }
        Ok(Some(end))
    }

    /// The request for a window that has no times yet.
    pub(super) fn new_window(
        &self,
        mut window: MaintenanceWindow,
        now: Timestamp,
    ) -> Result<StartMaintenanceRequest, Failure> {
        window.end = self.end(now)?;
        if let Some(schedule) = &self.schedule {
            window.schedule.clone_from(schedule);
            window.duration = self.duration.and_then(|it| it.try_into().ok());
        }
        if let Some(zone) = self.stored_zone().filter(|_| self.is_planned()) {
            zone.name().clone_into(&mut window.time_zone);
        }
        Ok(StartMaintenanceRequest {
            window: Some(window),
            start_at: self.start(now),
            ..Default::default()
        })
    }

    /// The request for a stored window, which keeps the times that are not given.
    pub(super) fn changed_window(
        &self,
        mut window: MaintenanceWindow,
        now: Timestamp,
    ) -> Result<StartMaintenanceRequest, Failure> {
        let (old_start, old_end) = (window.start.unwrap_or(now), window.end.unwrap_or(now));
        let old_duration = Duration::from_secs(old_end.seconds.abs_diff(old_start.seconds));
        window.schedule = self.schedule.clone().unwrap_or(window.schedule);
        if let Some(zone) = self.time_zone {
            zone.name().clone_into(&mut window.time_zone);
        }

        let mut start_at = None;
        if window.schedule.is_empty() {
            let new_start = self.at.map(|at| at.start_instead_of(old_start, self.context(now)));
            start_at = new_start.or(Some(old_start).filter(|_| window.waiting));
            let moved_end = new_start.map(|start| after(start, old_duration));
            window.end = self.given_end(start_at.unwrap_or(now), now)?.or(moved_end).or(window.end);
        } else if self.at.is_some() || self.until.is_some() {
            return Err(Failure::new(
                "the silence has a schedule, which determines its start and its end",
            )
            .hint("change it with --schedule and --for, or add --no-schedule")
            .exit(Exit::Usage));
        } else {
            let given = self.duration.and_then(|it| it.try_into().ok());
            window.duration = given.or(window.duration).or(old_duration.try_into().ok());
            window.end = None;
        }

        let if_version = window.version.clone();
        Ok(StartMaintenanceRequest { window: Some(window), start_at, if_version, dry_run: false })
    }
}
