//! The form of a recurring silence.

use std::fmt;

use muster_base::calendar::Zone;
use muster_proto::v1::{MaintenanceWindow, SetSilenceRequest};
use tonic::Status;

use super::silence_form::{cluster_fields, duration_field, entered_settings, purpose_fields, save};
use super::silences::PATH;
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::inputs::times::{entered_zone, shown_zone, zone_field};
use crate::console::request_context::RequestContext;

const DAYS: [(&str, &str); 7] = [
    ("MON", "Monday"),
    ("TUE", "Tuesday"),
    ("WED", "Wednesday"),
    ("THU", "Thursday"),
    ("FRI", "Friday"),
    ("SAT", "Saturday"),
    ("SUN", "Sunday"),
];
/// The values are suffixes of a weekday in a cron expression.
const WEEKS: [(&str, &str); 5] = [
    ("", "Every week"),
    ("#1", "On the first such day of each month"),
    ("#2", "On the second such day of each month"),
    ("#3", "On the third such day of each month"),
    ("#4", "On the fourth such day of each month"),
];
const DEFAULT_SECONDS: u64 = 7200;

/// A schedule that the form can show without a cron expression.
#[derive(PartialEq, Eq)]
pub(super) struct Recurrence {
    hour: u8,
    minute: u8,
    /// Entries of [`DAYS`], in its order.
    days: Vec<(&'static str, &'static str)>,
    /// A value of [`WEEKS`].
    week: &'static str,
}

impl Recurrence {
    pub(super) fn parse(schedule: &str) -> Option<Recurrence> {
        let (time, list) = schedule.split_once(" * * ")?;
        let (minute, hour) = time.split_once(' ')?;
        let suffix = list.rfind('#').and_then(|at| list.get(at..)).unwrap_or_default();
        let (week, _) = WEEKS.into_iter().find(|(known, _)| *known == suffix)?;

        let mut days = Vec::new();
        for day in list.split(',') {
            let code = day.strip_suffix(week)?;
            days.push(DAYS.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(code))?);
        }
        days.sort_by_key(|day| DAYS.iter().position(|known| known == day));
        days.dedup();
        Some(Recurrence { hour: hour.parse().ok()?, minute: minute.parse().ok()?, days, week })
    }

    fn time(&self) -> String {
        format!("{:02}:{:02}", self.hour, self.minute)
    }

    fn fields(&self) -> [Field; 3] {
        let options = DAYS.map(|(value, text)| (value.to_owned(), text.to_owned()));
        let checked: Vec<_> = self.days.iter().map(|(code, _)| *code).collect();
        [
            Field::new("days", "Days", &checked.join(",")).tags(options.into()).required(),
            Field::new("week", "Repeat", self.week).options(&WEEKS),
            Field::new("time", "Start", &self.time()).time_of_day().required(),
        ]
    }
}

/// Such as `second Tuesday of the month at 02:00`.
impl fmt::Display for Recurrence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let days = self.days.iter().map(|(_, name)| *name).collect::<Vec<_>>().join(", ");
        let position = match self.week {
            "" => return write!(f, "every {days} at {}", self.time()),
            "#1" => "first",
            "#2" => "second",
            "#3" => "third",
            _ => "fourth",
        };
        write!(f, "{position} {days} of the month at {}", self.time())
    }
}

pub(in crate::console) async fn create(context: &RequestContext) -> Outcome {
    let command = muster("silence create --for 2h --selector SELECTOR")
        .flag("--schedule", "0 2 * * SAT")
        .argument("NAME");
    let name = Field::new("name", "Name", "")
        .hint("Such as patch-day. Your own silence with the same name is replaced.");

    let form = Form::new(context, "Create a recurring silence", command, PATH)
        .effect("During each occurrence, receivers are not notified of problems of these clusters.")
        .field(name.required())
        .fields(cluster_fields(context, &MaintenanceWindow::default()).await)
        .fields(Recurrence { hour: 2, minute: 0, days: Vec::new(), week: "" }.fields())
        .field(zone_field(shown_zone(context)))
        .field(duration_field(DEFAULT_SECONDS))
        .fields(purpose_fields(&MaintenanceWindow::default()));
    save(context, form, "Create the silence", entered_request(context)).await
}

/// Continues a form that has the fields for the clusters.
pub(super) async fn edit(
    context: &RequestContext,
    form: Form<'_>,
    stored: &MaintenanceWindow,
) -> Outcome {
    let form = match Recurrence::parse(&stored.schedule) {
        Some(recurrence) => form.fields(recurrence.fields()),
        None => form.field(
            Field::new("schedule", "Schedule", &stored.schedule)
                .hint("A cron expression: minute, hour, day of the month, month and weekday.")
                .required(),
        ),
    };
    let zone = stored.time_zone.parse::<Zone>().unwrap_or_default();
    let form = form
        .field(zone_field(zone))
        .field(duration_field(stored.duration.unwrap_or_default().seconds.unsigned_abs()))
        .fields(purpose_fields(stored));
    // Another spelling would count as a new schedule, and undo an extension of the running occurrence.
    let recurrence = Recurrence::parse(&stored.schedule);
    let request = entered_request(context).map(|mut request| {
        request.update = true;
        request
            .schedule
            .take_if(|entered| recurrence.is_some() && Recurrence::parse(entered) == recurrence);
        request.time_zone.take_if(|entered| entered.as_str() == zone.name());
        request
    });
    save(context, form, "Save the silence", request).await
}

fn entered_request(context: &RequestContext) -> Result<SetSilenceRequest, Status> {
    let settings = entered_settings(context)?;
    let schedule = Some(entered_schedule(context)?);
    let time_zone = Some(entered_zone(context)?.name().to_owned());
    Ok(SetSilenceRequest { schedule, time_zone, ..settings })
}

fn entered_schedule(context: &RequestContext) -> Result<String, Status> {
    let expression = context.get("schedule").trim();
    if !expression.is_empty() {
        return Ok(expression.to_owned());
    }

    let time = context.get("time").split_once(':');
    let time =
        time.and_then(|(hour, minute)| hour.parse::<u8>().ok().zip(minute.parse::<u8>().ok()));
    let (hour, minute) =
        time.ok_or_else(|| Status::invalid_argument("the start must be like 02:00"))?;
    let days: Vec<_> =
        context.checked("days").into_iter().map(|day| day + context.get("week")).collect();
    Ok(format!("{minute} {hour} * * {}", days.join(",")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_schedules_that_the_form_can_show_are_put_into_words() {
        let in_words = |schedule| Recurrence::parse(schedule).map(|it| it.to_string());
        assert_eq!(in_words("30 2 * * sat,SUN").unwrap(), "every Saturday, Sunday at 02:30");
        assert_eq!(in_words("0 2 * * TUE#2").unwrap(), "second Tuesday of the month at 02:00");
        for other in ["0 2 1 * SAT", "*/5 2 * * SAT", "0 2 * * SAT,TUE#2", "0 2 * * TUE#2,SAT"] {
            assert_eq!(in_words(other), None, "{other}");
        }
    }
}
