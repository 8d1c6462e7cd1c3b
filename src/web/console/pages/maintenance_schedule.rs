//! The form for a recurring maintenance.

use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{MaintenanceWindow, StartMaintenanceRequest, StartMaintenanceResponse};
use tonic::Status;

use super::maintenance::{DURATIONS, PATH};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::inputs::clusters::{KnownLabels, check_scope, entered_selector, scope_field};
use crate::console::inputs::times::{entered_zone, zone_field};
use crate::console::request_context::RequestContext;
use crate::console::text::count;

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

pub(in crate::console) async fn create(context: &RequestContext) -> Outcome {
    let command = muster("silence create --for 2h --selector SELECTOR")
        .flag("--schedule", "0 2 * * SAT")
        .argument("NAME");
    let name = Field::new("name", "Name", "")
        .hint("Such as patch-day. A maintenance with the same name is replaced.");
    let days = DAYS.map(|(value, text)| (value.to_owned(), text.to_owned()));

    let request = entered(context);
    Form::new(context, "Schedule recurring maintenance", command, PATH)
        .effect("During each occurrence, receivers are not notified of problems of these clusters.")
        .field(name.required())
        .field(scope_field("selector"))
        .fields(KnownLabels::fetch(context).await.selector_fields(""))
        .field(Field::new("days", "Days", "").tags(days.into()).required())
        .field(Field::new("week", "Repeat", "").options(&WEEKS))
        .field(Field::new("time", "Start", "02:00").time_of_day().required())
        .field(zone_field(None))
        .field(Field::new("seconds", "Duration", "7200").options(&DURATIONS).required())
        .field(Field::new("reason", "Reason", "").hint("For other operators; optional."))
        .planned(request.clone().map(Step::StartMaintenance))
        .run("Schedule maintenance", async {
            notice(context, context.fleet().start_maintenance(request?).await?.into_inner())
        })
        .await
}

fn entered(context: &RequestContext) -> Result<StartMaintenanceRequest, Status> {
    check_scope(context)?;
    let time = context.get("time").split_once(':');
    let time =
        time.and_then(|(hour, minute)| hour.parse::<u8>().ok().zip(minute.parse::<u8>().ok()));
    let (hour, minute) =
        time.ok_or_else(|| Status::invalid_argument("the start must be like 02:00"))?;
    let seconds = context
        .get("seconds")
        .parse()
        .map_err(|_| Status::invalid_argument("choose a duration"))?;
    let days: Vec<_> =
        context.checked("days").into_iter().map(|day| day + context.get("week")).collect();

    let window = MaintenanceWindow {
        name: context.get("name").trim().to_owned(),
        selector: entered_selector(context),
        reason: context.get("reason").trim().to_owned(),
        schedule: format!("{minute} {hour} * * {}", days.join(",")),
        time_zone: entered_zone(context)?.name().to_owned(),
        duration: Some(prost_types::Duration { seconds, nanos: 0 }),
        ..MaintenanceWindow::default()
    };
    Ok(StartMaintenanceRequest {
        window: Some(window),
        dry_run: false,
        start_at: None,
        if_version: String::new(),
    })
}

fn notice(context: &RequestContext, started: StartMaintenanceResponse) -> Result<String, Status> {
    let MaintenanceWindow { name, next_start, .. } = started.window.unwrap_or_default();
    let next = entered_zone(context)?.describe(next_start.unwrap_or_default().seconds);
    let clusters = count(started.clusters, "cluster");
    Ok(format!("The maintenance {name} is scheduled for {clusters}. It next starts on {next}."))
}

/// A schedule that this form can create, such as `second Tuesday of the month at 02:00`.
pub(super) fn in_words(schedule: &str) -> Option<String> {
    let (time, days) = schedule.split_once(" * * ")?;
    let (minute, hour) = time.split_once(' ')?;
    let time = format!("{:02}:{:02}", hour.parse::<u8>().ok()?, minute.parse::<u8>().ok()?);

    let mut texts = Vec::new();
    for day in days.split(',') {
        let (code, week) = day.split_once('#').unwrap_or((day, ""));
        let (_, name) = DAYS.iter().find(|(known, _)| known.eq_ignore_ascii_case(code))?;
        texts.push(match week {
            "" => format!("every {name}"),
            "1" => format!("first {name} of the month"),
            "2" => format!("second {name} of the month"),
            "3" => format!("third {name} of the month"),
            "4" => format!("fourth {name} of the month"),
            _ => return None,
        });
    }
    Some(format!("{} at {time}", texts.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_simple_schedules_are_put_into_words() {
        let text = in_words("30 2 * * SAT,TUE#2").unwrap();
        assert_eq!(text, "every Saturday, second Tuesday of the month at 02:30");
        assert_eq!(in_words("0 2 1 * SAT").or(in_words("*/5 2 * * SAT")), None);
    }
}
