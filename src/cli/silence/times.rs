//! The arguments that say when a silence takes place.

use clap::Args;
use muster_base::calendar::CronExpression;
use muster_base::calendar::{Direction, TimeContext, TimeInput, Zone};
use muster_monitoring::recurrence::check_unambiguous;
use muster_proto::v1::set_silence_request::Length;
use muster_proto::v1::{MaintenanceWindow, SetSilenceRequest};
use muster_text::go_duration;
use prost_types::Timestamp;

use crate::arguments::times::{end_text, utc_date_warning};
use crate::environment::Environment;
use crate::output;

// Not a doc comment: clap would print it as the description of the command.
#[derive(Debug, Args)]
pub(super) struct Times {
    /// Duration of the silence or of each occurrence, such as `2h`. With a plus sign, as in `+2h`, the
    /// time is added to the current end.
    #[arg(
        long = "for",
        value_name = "DURATION",
        conflicts_with = "until",
        value_parser = parse_length
    )]
    duration: Option<Length>,
    /// Start of the silence: a time in RFC 3339, or a date or a time such as `2030-01-31T02:00`
    /// or `saturday 02:00` in the time zone. Default: now. For a planned silence, a time of day alone keeps the day.
    #[arg(long, value_name = "TIME")]
    at: Option<TimeInput>,
    /// End of the silence, in the same formats, or a time of day such as `08:00`, which means its
    /// next occurrence.
    #[arg(long, value_name = "TIME")]
    until: Option<TimeInput>,
    /// Give the silence no end. It must have IDs and start now, and does not count as maintenance.
    #[arg(long, conflicts_with_all = ["duration", "until", "at", "schedule"])]
    permanent: bool,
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
    /// Time zone of all times in the command, such as `Europe/Berlin`. Default: the zone of the silence,
    /// or else that of the first time: UTC for a schedule or a date, and this machine's for a time of
    /// day or a named day.
    #[arg(long, value_name = "ZONE", value_parser = parse_zone)]
    time_zone: Option<Zone>,
    #[arg(skip)]
    machine_zone: Option<Zone>,
    #[arg(skip)]
    stored_zone: Option<Zone>,
}

fn parse_length(text: &str) -> Result<Length, String> {
    let duration = go_duration::parse(text)?;
    let duration = duration.try_into().map_err(|_| "it is too long")?;
    Ok(if text.trim_start().starts_with('+') {
        Length::Extension(duration)
    } else {
        Length::Duration(duration)
    })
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
    /// `stored` is the silence that is changed.
    pub(super) fn use_zones(
        &mut self,
        environment: &Environment,
        stored: Option<&MaintenanceWindow>,
    ) {
        self.machine_zone = environment.time_zone();
        let with_zone = stored.filter(|it| !it.time_zone.is_empty() || !it.schedule.is_empty());
        self.stored_zone = with_zone.and_then(|it| it.time_zone.parse().ok());
    }

    /// The zone in which all times of the command are read and shown.
    pub(super) fn zone(&self) -> Zone {
        let machine = self.machine_zone.unwrap_or_default();
        let of_schedule = self.schedule.as_ref().map(|_| Zone::default());
        let implied =
            || self.at.into_iter().chain(self.until).find_map(|it| it.implied_zone(machine));
        self.time_zone.or(self.stored_zone).or(of_schedule).or_else(implied).unwrap_or(machine)
    }

    /// The zone that the user has chosen, by its name or by a time on this machine's clock.
    fn chosen_zone(&self) -> Option<Zone> {
        let is_local = self.at.or(self.until).is_some_and(TimeInput::is_local);
        if is_local { self.time_zone.or(self.machine_zone) } else { self.time_zone }
    }

    /// Whether the server must start the silence by itself.
    pub(super) fn is_planned(&self) -> bool {
        self.at.is_some() || self.schedule.is_some()
    }

    /// The times of a request. `stored` is the silence that it changes, and `now` is the server's time.
    pub(super) fn request(
        &self,
        stored: Option<&MaintenanceWindow>,
        now: Timestamp,
    ) -> SetSilenceRequest {
        let zone = self.zone();
        let after = |now| TimeContext {
            now,
            direction: Direction::Future,
            local_zone: zone,
            date_zone: zone,
        };

        let old_start = stored.and_then(|it| it.start);
        let start = self.at.map(|at| at.start_instead_of(old_start.unwrap_or(now), after(now)));
        let planned_start =
            if stored.is_some_and(|it| it.waiting) { start.or(old_start) } else { start };
        let end = self.until.map(|until| {
            until.end(after(if until.counts_from_today() {
                now
            } else {
                planned_start.unwrap_or(now)
            }))
        });

        let kept_zone = match stored {
            Some(_) => self.time_zone,
            None if self.is_planned() => self.chosen_zone(),
            None => None,
        };
        SetSilenceRequest {
            start,
            length: end
                .map(Length::End)
                .or(self.duration)
                .or(self.permanent.then_some(Length::Permanent(true))),
            schedule: self.schedule.clone(),
            time_zone: kept_zone.map(|it| it.name().to_owned()),
            ..SetSilenceRequest::default()
        }
    }

    /// Tells on standard error when the silence will run.
    pub(super) fn explain(&self, silence: &MaintenanceWindow) {
        let Some(end) = silence.end else { return };
        let zone = self.zone();
        if self.time_zone.is_none() && zone == Zone::default() {
            let local_zone = self.machine_zone.unwrap_or_default();
            let context =
                TimeContext { now: end, direction: Direction::Future, local_zone, date_zone: zone };
            let flags = [("--at", self.at), ("--until", self.until)];
            if let Some(warning) =
                flags.into_iter().find_map(|(flag, typed)| utc_date_warning(flag, typed, context))
            {
                output::write_stderr_line(&format!("warning: {warning}"));
            }
        }

        let subject = match (silence.schedule.is_empty(), silence.waiting) {
            (true, _) => "the silence",
            (false, true) => "the next occurrence",
            (false, false) => "the current occurrence",
        };
        let start = match silence.start {
            Some(start) if silence.waiting => {
                format!("starts on {} and ", zone.describe(start.seconds))
            }
            Some(_) if !silence.schedule.is_empty() => "applies at once, and ".to_owned(),
            Some(_) | None => String::new(),
        };
        output::write_stderr_line(&format!("{subject} {start}{}", end_text(end, self.until, zone)));
    }
}
