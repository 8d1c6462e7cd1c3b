//! The events of the fleet, newest first.

use askama::Template;
use futures::StreamExt as _;
use muster_proto::v1::{EventDetails, EventMeaning, EventsRequest, FleetEvent};
use muster_state::events::type_names;
use muster_text::csv;
use muster_views::fleet::{EVENT_CSV_COLUMNS, event_csv_line, event_outcome};
use muster_views::incident::Severity;
use tonic::Status;

use super::{Choice, PAGE_SIZE, choices};
use crate::console::command::muster;
use crate::console::frame::Frame;
use crate::console::request_context::RequestContext;
use crate::console::text::{Time, Tone, capitalized, cluster_url, sentence};
use crate::console::{Outcome, download};

const PATH: &str = "/console/events";

#[derive(Template)]
#[template(path = "console/event_list.html")]
pub(super) struct EventList {
    rows: Vec<Row>,
}

struct Row {
    tone: Tone,
    message: String,
    /// Who caused the event, and what became of it.
    detail: String,
    incident: Option<u64>,
    url: Option<String>,
    time: Time,
}

impl EventList {
    pub(super) fn new(context: &RequestContext, events: &[FleetEvent]) -> EventList {
        EventList { rows: events.iter().map(|event| Row::new(context, event)).collect() }
    }

    pub(super) fn without_links(mut self) -> EventList {
        self.rows.iter_mut().for_each(|row| row.url = None);
        self
    }
}

impl Row {
    fn new(context: &RequestContext, event: &FleetEvent) -> Row {
        Row {
            tone: tone(event),
            message: sentence(&event.message),
            detail: detail(event),
            incident: (event.incident > 0).then_some(event.incident),
            url: target_url(context, event),
            time: context.relative(event.time),
        }
    }
}

fn meaning(event: &FleetEvent) -> EventMeaning {
    event.details.as_ref().map_or_default(EventDetails::meaning)
}

fn tone(event: &FleetEvent) -> Tone {
    match (meaning(event), Severity::from(event.severity.as_str())) {
        (EventMeaning::Success, _) => Tone::Good,
        (EventMeaning::Problem, Severity::Critical) => Tone::Bad,
        (EventMeaning::Problem, _) => Tone::Warn,
        _ => Tone::Idle,
    }
}

fn detail(event: &FleetEvent) -> String {
    let mut parts = Vec::new();
    // The sentence of an acknowledgement names its author.
    if !event.principal.is_empty() && meaning(event) != EventMeaning::Acknowledgement {
        parts.push(format!("By {}", event.principal));
    }
    let outcome = event_outcome(event);
    if !outcome.is_empty() && (event.incident > 0 || !event.suppressed.is_empty()) {
        parts.push(capitalized(&outcome));
    }
    parts.join(" · ")
}

/// The page of the event's cluster unless that is deleted, or else of its incident.
fn target_url(context: &RequestContext, event: &FleetEvent) -> Option<String> {
    let is_about_incident =
        matches!(meaning(event), EventMeaning::Acknowledgement | EventMeaning::Closure);
    if let Some(details) = &event.details
        && context.state.fleet().get(&details.cluster).is_some()
        && !is_about_incident
    {
        return Some(cluster_url(&details.cluster));
    }
    (event.incident > 0).then(|| format!("/console/incidents/{}", event.incident))
}

#[derive(Template)]
#[template(path = "console/events.html")]
struct Events<'a> {
    frame: Frame<'a>,
    types: Vec<Choice>,
    list: EventList,
    first_url: Option<String>,
    next_url: Option<String>,
    export_url: String,
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    let before_id = context.get("before").to_owned();
    let mut events =
        newest(context, EventsRequest { last: PAGE_SIZE + 1, before_id, ..filter(context) })
            .await?;
    let has_more = u32::try_from(events.len()).is_ok_and(|len| len > PAGE_SIZE);
    if has_more {
        events.pop();
    }

    let command = muster("cluster events").flag("--type", context.get("type"));
    let page_url = |id: &str| context.url_with(PATH, &[("before", id)]);
    Ok(context.show(&Events {
        frame: context.frame("Events", command.flag("--cluster", context.get("cluster").trim())),
        types: choices(type_names().into_iter(), context.get("type")),
        list: EventList::new(context, &events),
        first_url: (!context.get("before").is_empty()).then(|| page_url("")),
        next_url: if has_more { events.last().map(|event| page_url(&event.id)) } else { None },
        export_url: context.url_with("/console/events.csv", &[("before", "")]),
    }))
}

pub(in crate::console) async fn export(context: &RequestContext) -> Outcome {
    let messages = context.fleet().events(filter(context)).await?.into_inner();
    let parts = messages.map(|message| {
        message.map(|response| response.events.iter().map(event_csv_line).collect())
    });
    download::csv("events.csv", csv::line(EVENT_CSV_COLUMNS), parts.boxed_local()).await
}

fn filter(context: &RequestContext) -> EventsRequest {
    let cluster = context.get("cluster").trim().to_owned();
    EventsRequest { types: context.all("type"), cluster, ..EventsRequest::default() }
}

/// The events of a request with `last`, newest first.
pub(super) async fn newest(
    context: &RequestContext,
    request: EventsRequest,
) -> Result<Vec<FleetEvent>, Status> {
    let mut messages = context.fleet().events(request).await?.into_inner();
    let mut events = Vec::new();
    while let Some(message) = messages.message().await? {
        events.extend(message.events);
    }
    events.reverse();
    Ok(events)
}
