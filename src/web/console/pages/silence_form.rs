//! The form of a silence that does not recur, and the parts that it shares with the form of one that does.

use muster_base::calendar::TimeInput;
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    MaintenanceWindow, SetAttributesRequest, StartMaintenanceRequest, SummaryRequest,
};
use muster_state::selector::named_clusters::ClusterChoice;
use prost_types::Timestamp;
use tonic::Status;

use super::cluster_actions::{change, of_cluster};
use super::silence_schedule;
use super::silences::PATH;
use crate::console::command::muster;
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::inputs::clusters::{
    KnownClusters, all_clusters_field, check_scope, entered_choice,
};
use crate::console::inputs::times::{entered_time, picker_value, shown_zone, zone_field};
use crate::console::request_context::RequestContext;
use crate::console::text::{cluster_url, count, span};
use crate::console::{Outcome, visitor_zone};

pub(super) const DURATIONS: [(&str, &str); 7] = [
    ("1800", "30 minutes"),
    ("3600", "1 hour"),
    ("7200", "2 hours"),
    ("14400", "4 hours"),
    ("28800", "8 hours"),
    ("86400", "1 day"),
    ("604800", "7 days"),
];
const DEFAULT_SECONDS: u64 = 3600;
const CREATE: &str = "Create the silence";
const START_EFFECT: &str = "When the silence starts, open incidents are closed. Receivers are \
    notified only of problems that remain afterwards. Downtime during it counts as maintenance.";

pub(in crate::console) async fn start(context: &RequestContext) -> Outcome {
    let cluster = context.get("cluster");
    let form = start_form(context).await;

    // The plan depends on the name. A preview without one would be outdated as soon as it is entered.
    if context.get("name").trim().is_empty() {
        return form.run(CREATE, async { Err(Status::invalid_argument("enter a name")) }).await;
    }

    let request = entered_request(context, &MaintenanceWindow::default());
    if let Ok(StartMaintenanceRequest { window: Some(window), start_at: None, .. }) = &request
        && !cluster.is_empty()
    {
        let attributes = SetAttributesRequest {
            maintenance_until: window.end,
            maintenance_name: window.name.clone(),
            maintenance_reason: window.reason.clone(),
            ..SetAttributesRequest::default()
        };
        let notice = notice(context, window, 1);
        return change(context, form, CREATE, of_cluster(cluster, Ok(attributes)), &notice).await;
    }
    save(context, form, CREATE, request).await
}

async fn start_form(context: &RequestContext) -> Form<'_> {
    let cluster = context.get("cluster");
    let selector = context.get("selector").trim();
    let command = muster("silence create --for 1h").argument("NAME");
    let name_field = Field::new("name", "Name", "").required();
    let form = if cluster.is_empty() {
        let command =
            command.flag("--selector", if selector.is_empty() { "SELECTOR" } else { selector });
        let shown = MaintenanceWindow { selector: selector.to_owned(), ..<_>::default() };
        Form::new(context, "Create a silence", command, PATH)
            .field(name_field.hint("Such as upgrade-eu. A silence with the same name is replaced."))
            .fields(cluster_fields(context, &shown).await)
    } else {
        let title = format!("Silence {cluster} for maintenance");
        Form::new(context, &title, command.argument(cluster), &cluster_url(cluster))
            .field(name_field.hint("Such as upgrade."))
    };

    form.effect(START_EFFECT)
        .field(
            Field::new("start", "Start", "").hint("Leave it empty to start now.").date_and_time(),
        )
        .field(zone_field(shown_zone(context)))
        .field(duration_field(DEFAULT_SECONDS))
        .field(reason_field(""))
}

pub(in crate::console) async fn edit(context: &RequestContext) -> Outcome {
    let name = context.get("name");
    let fleet = context.fleet().summary(SummaryRequest {}).await?.into_inner();
    let found = fleet.maintenance.into_iter().find(|window| window.name == name);
    let stored = found.ok_or_else(|| Status::not_found("this silence does not exist"))?;

    let command = muster("silence update --for 1h").argument(name);
    let form = Form::new(context, &format!("Edit the silence {name}"), command, PATH)
        .field(Field::hidden("version", &stored.version))
        .fields(cluster_fields(context, &stored).await);
    if !stored.schedule.is_empty() {
        return silence_schedule::edit(context, form, &stored).await;
    }
    if !stored.waiting {
        return Err(Status::failed_precondition("this silence has started: extend it, or end it"));
    }

    let zone = visitor_zone::current();
    let [start, end] = [stored.start, stored.end].map(|time| time.unwrap_or_default().seconds);
    let form = form
        .field(
            Field::new("start", "Start", &picker_value(stored.start, zone))
                .date_and_time()
                .required(),
        )
        .field(zone_field(zone))
        .field(duration_field(end.abs_diff(start)))
        .field(reason_field(&stored.reason));
    save(context, form, "Save the silence", entered_request(context, &stored)).await
}

pub(super) async fn cluster_fields(
    context: &RequestContext,
    shown: &MaintenanceWindow,
) -> Vec<Field> {
    let choice = ClusterChoice { ids: shown.clusters.clone(), labels: shown.selector.clone() };
    let is_for_all = !shown.name.is_empty() && choice == ClusterChoice::default();
    let mut fields = Vec::from(KnownClusters::fetch(context).await.fields(&choice).all());
    fields.push(all_clusters_field(is_for_all));
    fields
}

/// Offers the usual durations, and the shown one if it is another.
pub(super) fn duration_field(seconds: u64) -> Field {
    let (value, text) = (seconds.to_string(), span(seconds));
    let mut options = Vec::from(DURATIONS);
    if options.iter().all(|(usual, _)| *usual != value) {
        options.insert(0, (&value, &text));
    }
    Field::new("seconds", "Duration", &value).options(&options).required()
}

pub(super) fn reason_field(reason: &str) -> Field {
    Field::new("reason", "Reason", reason).hint("For other operators; optional.")
}

pub(super) fn entered_seconds(context: &RequestContext) -> Result<u32, Status> {
    let seconds = context.get("seconds").parse().ok().filter(|seconds| *seconds > 0);
    seconds.ok_or_else(|| Status::invalid_argument("choose a duration"))
}

/// The name, the clusters and the reason.
pub(super) fn entered_window(context: &RequestContext) -> Result<MaintenanceWindow, Status> {
    let ClusterChoice { ids, labels } = match context.get("cluster") {
        "" => check_scope(context).map(|()| entered_choice(context))?,
        cluster => ClusterChoice { ids: vec![cluster.to_owned()], labels: String::new() },
    };
    if !ids.is_empty() && !labels.is_empty() {
        return Err(Status::invalid_argument("a silence has either IDs of clusters or labels"));
    }
    Ok(MaintenanceWindow {
        name: context.get("name").trim().to_owned(),
        selector: labels,
        clusters: ids,
        reason: context.get("reason").trim().to_owned(),
        ..MaintenanceWindow::default()
    })
}

fn entered_request(
    context: &RequestContext,
    stored: &MaintenanceWindow,
) -> Result<StartMaintenanceRequest, Status> {
    let start_at = entered_time(context, "start", TimeInput::start)?;
    let start = start_at.or(context.server.now().to_proto()).unwrap_or_default();
    let window = MaintenanceWindow {
        end: Some(later(start, entered_seconds(context)?)),
        time_zone: stored.time_zone.clone(),
        ..entered_window(context)?
    };
    let if_version = context.get("version").to_owned();
    Ok(StartMaintenanceRequest { window: Some(window), start_at, if_version, dry_run: false })
}

pub(super) async fn save(
    context: &RequestContext,
    form: Form<'_>,
    button: &'static str,
    request: Result<StartMaintenanceRequest, Status>,
) -> Outcome {
    let form = form.planned(request.clone().map(Step::StartMaintenance));
    let action = async {
        let started = context.fleet().start_maintenance(request?).await?.into_inner();
        Ok(notice(context, &started.window.unwrap_or_default(), started.clusters))
    };
    Box::pin(form.run(button, action)).await
}

fn notice(context: &RequestContext, window: &MaintenanceWindow, clusters: u64) -> String {
    let zone = shown_zone(context);
    let [start, end] =
        [window.start, window.end].map(|time| zone.describe(time.unwrap_or_default().seconds));
    let period = match (window.waiting, window.schedule.is_empty()) {
        (false, _) => format!("from now until {end}"),
        (true, true) => format!("from {start} until {end}"),
        (true, false) => format!("on its schedule, next from {start} until {end}"),
    };
    let text =
        format!("The silence {} covers {} {period}.", window.name, count(clusters, "cluster"));

    let own_zone = visitor_zone::current();
    match window.start {
        Some(start) if window.waiting && own_zone != zone => {
            format!("{text} In your time zone, it starts on {}.", own_zone.describe(start.seconds))
        }
        Some(_) | None => text,
    }
}

pub(super) fn later(time: Timestamp, seconds: u32) -> Timestamp {
    Timestamp { seconds: time.seconds + i64::from(seconds), ..time }
}
