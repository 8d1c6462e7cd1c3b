//! Running and planned maintenance, with its start and its end.

use askama::Template;
use muster_base::calendar::TimeInput;
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    EndMaintenanceRequest, MaintenanceWindow, SetAttributesRequest, StartMaintenanceRequest,
    SummaryRequest,
};
use muster_views::fleet::maintenance_text;
use muster_views::urgency;
use prost_types::Timestamp;
use tonic::Status;

use super::Link;
use super::cluster_actions::{change, of_cluster};
use super::maintenance_schedule::in_words;
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::frame::Frame;
use crate::console::inputs::clusters::{KnownLabels, check_scope, entered_selector, scope_field};
use crate::console::inputs::times::{entered_time, entered_zone, zone_field};
use crate::console::request_context::{RequestContext, url};
use crate::console::text::{Badge, Time, Tone, cluster_url, count, or_dash, span};

pub(super) const PATH: &str = "/console/maintenance";
const EXTEND_PATH: &str = "/console/maintenance/extend";
/// The API returns no more than this of single clusters.
const ROWS_MAX: usize = 100;
/// IDs that a row names.
const IDS_MAX: usize = 3;
pub(super) const DURATIONS: [(&str, &str); 7] = [
    ("1800", "30 minutes"),
    ("3600", "1 hour"),
    ("7200", "2 hours"),
    ("14400", "4 hours"),
    ("28800", "8 hours"),
    ("86400", "1 day"),
    ("604800", "7 days"),
];
const START_EFFECT: &str =
    "Open incidents are closed. Receivers are notified only of problems that remain afterwards.";
const END_EFFECT: &str = "Receivers are notified of problems again, including those that exist now, \
                          unless another maintenance covers the cluster.";

#[derive(Template)]
#[template(path = "console/maintenance.html")]
struct Maintenance<'a> {
    frame: Frame<'a>,
    rows: Vec<Row>,
    summary: String,
}

struct Row {
    name: String,
    state: Badge,
    clusters: String,
    schedule: String,
    reason: String,
    start: Time,
    end: Time,
    duration: String,
    actions: Vec<Link>,
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    let mut fleet = context.fleet().summary(SummaryRequest {}).await?.into_inner();
    fleet.maintenance.sort_by_key(urgency::of_maintenance);

    let running = fleet.maintenance.partition_point(|window| !window.waiting);
    let windows = fleet
        .maintenance
        .iter()
        .map(|window| Row::new(context, window, window_actions(context, window)));
    let may_change = context.may("/muster.v1.Fleet/SetAttributes");
    let single = fleet.cluster_maintenance.iter().map(|window| {
        let actions = if may_change { cluster_actions(window) } else { Vec::new() };
        Row::new(context, window, actions)
    });
    let running_rows = windows.clone().take(running).chain(single);
    let planned_rows = windows.skip(running);

    let is_cut = fleet.maintenance.len() + fleet.cluster_maintenance.len() >= ROWS_MAX;
    let cut =
        if is_cut { format!(". The first {ROWS_MAX} entries are shown.") } else { String::new() };
    Ok(context.show(&Maintenance {
        frame: context.frame("Maintenance", muster("silence list")),
        rows: running_rows.chain(planned_rows).take(ROWS_MAX).collect(),
        summary: maintenance_text(&fleet) + &cut,
    }))
}

fn cluster_actions(window: &MaintenanceWindow) -> Vec<Link> {
    let Some(id) = window.clusters.first() else { return Vec::new() };
    vec![
        Link { text: "Extend", url: url(EXTEND_PATH, &[("cluster", id)]) },
        Link { text: "End", url: url("/console/maintenance/end", &[("cluster", id)]) },
    ]
}

fn window_actions(context: &RequestContext, window: &MaintenanceWindow) -> Vec<Link> {
    let link = |text, delete: &str| Link {
        text,
        url: url("/console/maintenance/end", &[("name", &window.name), ("delete", delete)]),
    };
    match (window.waiting, window.schedule.is_empty()) {
        _ if !context.may("/muster.v1.Fleet/EndMaintenance") => Vec::new(),
        (false, true) => vec![
            Link { text: "Extend", url: url(EXTEND_PATH, &[("name", &window.name)]) },
            link("End", ""),
        ],
        (false, false) => vec![link("End", ""), link("Delete", "1")],
        (true, true) => vec![link("Cancel", "")],
        (true, false) => vec![link("Delete", "1")],
    }
}

impl Row {
    fn new(context: &RequestContext, window: &MaintenanceWindow, actions: Vec<Link>) -> Row {
        let zone = if window.time_zone.is_empty() { "UTC" } else { &window.time_zone };
        Row {
            name: if window.name.is_empty() { "Unnamed" } else { &window.name }.to_owned(),
            state: if window.waiting {
                Badge::new(Tone::Idle, "Planned")
            } else {
                Badge::new(Tone::Info, "Running")
            },
            clusters: match window.clusters.split_at_checked(IDS_MAX) {
                Some((first, rest)) if !rest.is_empty() => {
                    format!("{} and {} more", first.join(", "), rest.len())
                }
                _ if !window.clusters.is_empty() => window.clusters.join(", "),
                _ if window.selector.is_empty() => "All clusters".to_owned(),
                _ => window.selector.clone(),
            },
            schedule: if window.schedule.is_empty() {
                String::new()
            } else {
                format!(
                    "{} {zone}",
                    in_words(&window.schedule).as_ref().unwrap_or(&window.schedule)
                )
            },
            reason: or_dash(&window.reason),
            start: Time::minute(window.start),
            end: Time::minute(window.end),
            duration: match window.start.zip(window.end) {
                Some((start, end)) if window.waiting => {
                    format!("for {}", span(end.seconds.abs_diff(start.seconds)))
                }
                _ => format!("ends {}", context.relative(window.end).text()),
            },
            actions,
        }
    }
}

async fn start_form<'a>(context: &'a RequestContext, seconds: &str) -> Form<'a> {
    let cluster = context.get("cluster");
    let selector = context.get("selector").trim();
    let command = muster("silence create --for 1h").argument("NAME");
    let name_field = Field::new("name", "Name", "").required();
    let form = if cluster.is_empty() {
        let command =
            command.flag("--selector", if selector.is_empty() { "SELECTOR" } else { selector });
        Form::new(context, "Start maintenance", command, PATH)
            .field(
                name_field
                    .hint("Such as upgrade-eu. A maintenance with the same name is replaced."),
            )
            .field(scope_field("selector"))
            .fields(KnownLabels::fetch(context).await.selector_fields(selector))
    } else {
        let title = format!("Start maintenance of {cluster}");
        Form::new(context, &title, command.argument(cluster), &cluster_url(cluster))
            .field(name_field.hint("Such as upgrade."))
    };

    form.effect(START_EFFECT)
        .field(
            Field::new("start", "Start", "").hint("Leave it empty to start now.").date_and_time(),
        )
        .field(zone_field(None))
        .field(Field::new("seconds", "Duration", seconds).options(&DURATIONS).required())
        .field(Field::new("reason", "Reason", "").hint("For other operators; optional."))
}

pub(in crate::console) async fn start(context: &RequestContext) -> Outcome {
    let cluster = context.get("cluster");
    let name = context.get("name").trim();
    let reason = context.get("reason").trim();
    let seconds = if context.is_post() { context.get("seconds") } else { "3600" };
    let form = start_form(context, seconds).await;

    // The plan depends on the name. A preview without one would be outdated as soon as it is entered.
    if name.is_empty() {
        let missing = async { Err(Status::invalid_argument("enter a name")) };
        return form.run("Start maintenance", missing).await;
    }

    let seconds = seconds.parse().ok().filter(|seconds| *seconds > 0);
    let start_at = match entered_time(context, "start", TimeInput::start) {
        Ok(start_at) => start_at,
        Err(status) => return form.run("Start maintenance", async { Err(status) }).await,
    };
    let start = start_at.or(context.server.now().to_proto());
    let end = start.zip(seconds).map(|(start, seconds)| later(start, seconds));
    let notice = |clusters: u64| {
        let clusters = count(clusters, "cluster");
        let until =
            entered_zone(context).unwrap_or_default().describe(end.unwrap_or_default().seconds);
        format!("The maintenance {name} covers {clusters} until {until}.")
    };
    let end = end.ok_or_else(|| Status::invalid_argument("choose a duration"));

    if !cluster.is_empty() && start_at.is_none() {
        let request = end.map(|end| SetAttributesRequest {
            maintenance_until: Some(end),
            maintenance_name: name.to_owned(),
            maintenance_reason: reason.to_owned(),
            ..SetAttributesRequest::default()
        });
        return change(
            context,
            form,
            "Start maintenance",
            of_cluster(cluster, request),
            &notice(1),
        )
        .await;
    }

    let request = end.and_then(|end| entered_window(context, start_at, end));
    form.planned(request.clone().map(Step::StartMaintenance))
        .run("Start maintenance", async {
            Ok(notice(context.fleet().start_maintenance(request?).await?.into_inner().clusters))
        })
        .await
}

fn later(time: Timestamp, seconds: u32) -> Timestamp {
    Timestamp { seconds: time.seconds + i64::from(seconds), ..time }
}

fn entered_window(
    context: &RequestContext,
    start_at: Option<Timestamp>,
    end: Timestamp,
) -> Result<StartMaintenanceRequest, Status> {
    let cluster = context.get("cluster");
    if cluster.is_empty() {
        check_scope(context)?;
    }
    let window = MaintenanceWindow {
        name: context.get("name").trim().to_owned(),
        selector: entered_selector(context),
        clusters: if cluster.is_empty() { Vec::new() } else { vec![cluster.to_owned()] },
        end: Some(end),
        reason: context.get("reason").trim().to_owned(),
        ..MaintenanceWindow::default()
    };
    Ok(StartMaintenanceRequest {
        window: Some(window),
        dry_run: false,
        start_at,
        if_version: String::new(),
    })
}

pub(in crate::console) async fn extend(context: &RequestContext) -> Outcome {
    let cluster = context.get("cluster");
    let fleet = context.fleet().summary(SummaryRequest {}).await?.into_inner();
    let found = if cluster.is_empty() {
        fleet.maintenance.into_iter().find(|window| window.name == context.get("name"))
    } else {
        fleet.cluster_maintenance.into_iter().find(|window| window.clusters == [cluster])
    };
    let running = found.filter(|window| !window.waiting && window.schedule.is_empty());
    let MaintenanceWindow { name, selector, clusters, reason, end, .. } = running
        .ok_or_else(|| Status::not_found("this maintenance is not running, or has a schedule"))?;

    let form =
        Form::new(context, &format!("Extend the maintenance {name}"), muster("silence list"), PATH)
            .effect(format!("The maintenance currently ends at {}.", Time::exact(end).text()))
            .field(Field::new("seconds", "Further time", "3600").options(&DURATIONS).required());
    let end = end.map(|end| later(end, context.get("seconds").parse().unwrap_or(0)));
    let notice = format!("The maintenance {name} lasts until {}.", Time::exact(end).text());

    if !cluster.is_empty() {
        let request = SetAttributesRequest {
            maintenance_until: end,
            maintenance_name: name,
            maintenance_reason: reason,
            ..SetAttributesRequest::default()
        };
        return change(context, form, "Extend", of_cluster(cluster, Ok(request)), &notice).await;
    }
    let window =
        MaintenanceWindow { name, selector, end, reason, clusters, ..MaintenanceWindow::default() };
    let request = StartMaintenanceRequest {
        window: Some(window),
        dry_run: false,
        start_at: None,
        if_version: String::new(),
    };
    form.run("Extend", async { context.fleet().start_maintenance(request).await.map(|_| notice) })
        .await
}

async fn end_for_cluster(context: &RequestContext, cluster: &str) -> Outcome {
    let command = muster("silence end").flag("--cluster", cluster);
    let form = Form::new(context, &format!("End the maintenance of {cluster}"), command, PATH)
        .effect(END_EFFECT);
    let request = SetAttributesRequest {
        maintenance_until: Some(Timestamp::default()),
        ..SetAttributesRequest::default()
    };
    let notice = format!("The maintenance of {cluster} has ended.");
    change(context, form, "End maintenance", of_cluster(cluster, Ok(request)), &notice).await
}

pub(in crate::console) async fn end(context: &RequestContext) -> Outcome {
    let cluster = context.get("cluster");
    if !cluster.is_empty() {
        return end_for_cluster(context, cluster).await;
    }

    let name = context.get("name");
    let delete_schedule = !context.get("delete").is_empty();
    let request = EndMaintenanceRequest { name: name.to_owned(), delete_schedule };
    let (words, schedule) = if delete_schedule {
        ("silence delete", "The schedule is deleted, so the maintenance does not start again.")
    } else {
        ("silence end", "A recurring maintenance starts again at its next scheduled time.")
    };
    Form::new(context, &format!("End the maintenance {name}"), muster(words).argument(name), PATH)
        .effect(END_EFFECT)
        .effect(schedule)
        .planned(Ok(Step::EndMaintenance(request.clone())))
        .run("End maintenance", async {
            let recurs = context.fleet().end_maintenance(request).await?.into_inner().recurs;
            Ok(format!(
                "The maintenance {name} has ended{}.",
                if recurs { " until its next start" } else { "" }
            ))
        })
        .await
}
