//! The form of a silence that does not recur, and the parts that it shares with the form of one that does.

use muster_base::calendar::TimeInput;
use muster_monitoring::silences::generated_name;
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::set_silence_request::Length;
use muster_proto::v1::{MaintenanceWindow, SetSilenceRequest, SilenceResult};
use muster_state::selector::named_clusters::ClusterChoice;
use muster_text::format_seconds;
use muster_views::silences::{by_author, is_maintenance, shown_name};
use tonic::Status;

use super::silence_schedule;
use super::silences::{PATH, back, find};
use crate::console::command::muster;
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::inputs::clusters::{
    KnownClusters, all_clusters_field, check_scope, emptied_choice, entered_selector,
};
use crate::console::inputs::times::{entered_time, picker_value, shown_zone, zone_field};
use crate::console::request_context::RequestContext;
use crate::console::text::{cluster_url, count};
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
const TROUBLE_SECONDS: u64 = 7200;
const CREATE: &str = "Create the silence";
const START_EFFECT: &str = "When the silence starts, open incidents are closed. Receivers are \
    notified only of problems that remain afterwards.";

pub(in crate::console) async fn start(context: &RequestContext) -> Outcome {
    let form = start_form(context).await;

    // The plan depends on the name. A preview without one would be outdated as soon as it is entered.
    if context.get("name").trim().is_empty() {
        return form.run(CREATE, async { Err(Status::invalid_argument("enter a name")) }).await;
    }

    save(context, form, CREATE, entered_request(context)).await
}

async fn start_form(context: &RequestContext) -> Form<'_> {
    let cluster = only_cluster(context);
    let selector = context.get("selector").trim();

    // The button beside an outage or an incident is for trouble, which is no planned work. Two
    // operators may press a button at the same time, so the proposed name is random.
    let is_for_trouble = !context.get("id").is_empty();
    let name = if cluster.is_empty() { String::new() } else { generated_name() };
    let length = if is_for_trouble { "--for 2h --maintenance=false" } else { "--for 1h" };
    let command = muster(&format!("silence create {length}")).argument("NAME");
    let name_field = Field::new("name", "Name", &name).required();
    let form = if cluster.is_empty() {
        let command =
            command.flag("--selector", if selector.is_empty() { "SELECTOR" } else { selector });
        let shown = MaintenanceWindow { selector: selector.to_owned(), ..<_>::default() };
        Form::new(context, "Create a silence", command, PATH)
            .field(
                name_field
                    .hint("Such as upgrade-eu. For these clusters, it replaces your own silence with this name."),
            )
            .fields(cluster_fields(context, &shown).await)
    } else {
        let title = format!("Silence {cluster}");
        Form::new(context, &title, command.argument(cluster), &cluster_url(cluster)).field(
            name_field.hint(
                "Such as upgrade. For this cluster, it replaces your own silence with this name.",
            ),
        )
    };

    form.effect(START_EFFECT)
        .field(
            Field::new("start", "Start", "").hint("Leave it empty to start now.").date_and_time(),
        )
        .field(zone_field(shown_zone(context)))
        .field(duration_field(if is_for_trouble { TROUBLE_SECONDS } else { DEFAULT_SECONDS }))
        .fields(purpose_fields(&MaintenanceWindow {
            maintenance: Some(!is_for_trouble),
            ..<_>::default()
        }))
}

fn only_cluster(context: &RequestContext) -> &str {
    if context.get("id").is_empty() { context.get("cluster") } else { context.get("id") }
}

pub(in crate::console) async fn edit(context: &RequestContext) -> Outcome {
    let name = context.get("name");
    let stored = find(context).await?;
    let objection = emptied_choice(context).await;

    let title = format!("Edit the silence {name}{}", by_author(&stored.author));
    let command = muster("silence update --for 1h").flag("--author", &stored.author).argument(name);
    let form = Form::new(context, &title, command, back(context))
        .objection(objection)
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
        .fields(purpose_fields(&stored));
    // The form shows only whole seconds, so it must not send the times that the user has kept.
    let request = entered_request(context).map(|mut request| {
        request.update = true;
        request.start.take_if(|entered| entered.seconds == start);
        request.length.take_if(
            |entered| matches!(entered, Length::Duration(it) if it.seconds == end - start),
        );
        request
    });
    save(context, form, "Save the silence", request).await
}

pub(super) async fn cluster_fields(
    context: &RequestContext,
    shown: &MaintenanceWindow,
) -> Vec<Field> {
    let choice = ClusterChoice { ids: shown.clusters.clone(), labels: shown.selector.clone() };
    let is_for_all = !shown.name.is_empty() && choice == ClusterChoice::default();
    let mut fields =
        Vec::from(KnownClusters::fetch(context).await.fields(&choice.to_selector()).all());
    fields.push(all_clusters_field(is_for_all));
    fields
}

/// Offers the usual durations, and the shown one if it is another.
pub(super) fn duration_field(seconds: u64) -> Field {
    let value = seconds.to_string();
    let text = format_seconds(seconds);
    let mut options = Vec::from(DURATIONS);
    if options.iter().all(|(usual, _)| *usual != value) {
        options.insert(0, (&value, &text));
    }
    Field::new("seconds", "Duration", &value).options(&options).required()
}

pub(super) fn purpose_fields(shown: &MaintenanceWindow) -> [Field; 2] {
    let options = [("yes", "Counts as maintenance"), ("no", "Lowers the availability")];
    [
        Field::new("maintenance", "Downtime", if is_maintenance(shown) { "yes" } else { "no" })
            .options(&options)
            .hint("An outage that has already begun stays downtime. The users of a cluster see a maintenance on their page."),
        Field::new("reason", "Reason", &shown.reason).hint("For other operators; optional."),
    ]
}

pub(super) fn entered_duration(context: &RequestContext) -> Result<prost_types::Duration, Status> {
    let seconds = context.get("seconds").parse::<u32>().ok().filter(|seconds| *seconds > 0);
    let seconds = seconds.ok_or_else(|| Status::invalid_argument("choose a duration"))?;
    Ok(prost_types::Duration { seconds: seconds.into(), nanos: 0 })
}

/// Everything but the start.
pub(super) fn entered_settings(context: &RequestContext) -> Result<SetSilenceRequest, Status> {
    let ClusterChoice { ids, labels } = match only_cluster(context) {
        "" => check_scope(context).map(|()| ClusterChoice::of(&entered_selector(context)))?,
        cluster => ClusterChoice { ids: vec![cluster.to_owned()], labels: String::new() },
    };
    if !ids.is_empty() && !labels.is_empty() {
        return Err(Status::invalid_argument("a silence has either IDs of clusters or labels"));
    }
    Ok(SetSilenceRequest {
        name: context.get("name").trim().to_owned(),
        author: context.get("author").to_owned(),
        if_version: context.get("version").to_owned(),
        selector: ids.is_empty().then_some(labels),
        clusters: ids,
        length: Some(Length::Duration(entered_duration(context)?)),
        maintenance: Some(context.get("maintenance") != "no"),
        reason: Some(context.get("reason").trim().to_owned()),
        ..SetSilenceRequest::default()
    })
}

fn entered_request(context: &RequestContext) -> Result<SetSilenceRequest, Status> {
    let start = entered_time(context, "start", TimeInput::start)?;
    Ok(SetSilenceRequest { start, ..entered_settings(context)? })
}

pub(super) async fn save(
    context: &RequestContext,
    form: Form<'_>,
    button: &'static str,
    request: Result<SetSilenceRequest, Status>,
) -> Outcome {
    let form = form.planned(request.clone().map(Step::SetSilence));
    let action =
        async { Ok(notice(context, &context.fleet().set_silence(request?).await?.into_inner())) };
    Box::pin(form.run(button, action)).await
}

pub(super) fn notice(context: &RequestContext, result: &SilenceResult) -> String {
    let silence = result.current.first().cloned().unwrap_or_default();
    let zone = shown_zone(context);
    let [start, end] =
        [silence.start, silence.end].map(|time| zone.describe(time.unwrap_or_default().seconds));
    let period = match (silence.waiting, silence.schedule.is_empty()) {
        (false, _) => format!("from now until {end}"),
        (true, true) => format!("from {start} until {end}"),
        (true, false) => format!("on its schedule, next from {start} until {end}"),
    };
    let text = format!(
        "The silence {} covers {} {period}.",
        shown_name(&silence),
        count(result.clusters, "cluster")
    );

    let own_zone = visitor_zone::current();
    match silence.start {
        Some(start) if silence.waiting && own_zone != zone => {
            format!("{text} In your time zone, it starts on {}.", own_zone.describe(start.seconds))
        }
        Some(_) | None => text,
    }
}
