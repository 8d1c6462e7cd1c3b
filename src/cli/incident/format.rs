//! Texts and JSON about incidents.

use muster_proto::v1::DescribeIncidentResponse;
use muster_text::{format_duration, shorten};
use muster_views::cluster::Cluster;
use muster_views::incident::{Incident, IncidentList, Topic};
use muster_views::label::marked_labels;
use prost_types::Timestamp;
use serde::Serialize;

use crate::cluster::condition::condition_lines;
use crate::cluster::event::{EventJson, event_json};
use crate::format::relative_time::{ago, milliseconds_between, whole_seconds};
use crate::format::table::{Table, properties};

/// In the table, where one long subject would widen all rows.
const SUBJECT_CHARS_MAX: usize = 64;

pub(super) fn format_list(list: &IncidentList) -> String {
    let now = list.time.as_ref();
    let mut table = Table::of(&list.incidents)
        .optional("ID", |it| (it.id != 0).then_some(it.id))
        .column("SEVERITY", |it| &it.severity)
        .column("STATE", |it| it.phase.name())
        .column("PROBLEM", problem_text)
        .optional("SUBJECT", |it| {
            own_title(it).is_none().then(|| shorten::with_ellipsis(&it.subject, SUBJECT_CHARS_MAX))
        })
        .column("REGION", |it| &it.region)
        .column("OPENED", |it| ago(it.opened_at.as_ref(), now));
    if !list.incidents.iter().all(Incident::is_open) {
        table = table
            .column("ENDED", |it| ago(it.resolved_at.as_ref(), now))
            .optional("LASTED", |it| lasted_ms(it).map(format_duration));
    }
    table.optional("NOTE", |it| Some(&it.acknowledgement.as_ref()?.note)).text_or("no incidents")
}

/// The title of an incident about Muster, which names its subject.
fn own_title(incident: &Incident) -> Option<&String> {
    if incident.is_about_cluster() { None } else { incident.title.as_ref() }
}

fn problem_text(incident: &Incident) -> String {
    let problem = incident.problem.as_str();
    match own_title(incident) {
        Some(title) if incident.works_again => format!("works again (was: {title})"),
        Some(title) => title.clone(),
        None if incident.works_again => format!("works again (was {problem})"),
        None => problem.to_owned(),
    }
}

fn lasted_ms(incident: &Incident) -> Option<u64> {
    match incident.outage_seconds {
        Some(seconds) => Some(seconds.saturating_mul(1000)),
        None => Some(milliseconds_between(&incident.opened_at?, &incident.resolved_at?)),
    }
}

pub(super) fn format_description(
    incident: &Incident,
    response: &DescribeIncidentResponse,
) -> String {
    let cluster = response.cluster.clone().map(Cluster::from);
    let events = response.timeline.iter().filter_map(|it| Some((&it.change, it.event.as_ref()?)));
    let timeline = Table::of(events)
        .column("TIME", |(_, event)| whole_seconds(event.time.as_ref()))
        .column("CHANGE", |(change, _)| change)
        .column("SEVERITY", |(_, event)| &event.severity)
        .column("EVENT", |(_, event)| &event.message);
    let deliveries = Table::of(&response.deliveries)
        .column("RECEIVER", |it| &it.receiver)
        .column("DELIVERED", |it| it.delivered)
        .column("WAITING", |it| it.waiting)
        .column("ERROR", |it| &it.error);
    [
        properties(&property_lines(incident, cluster.as_ref(), response.time.as_ref())),
        timeline.text(),
        deliveries.text_or("no receiver gets this incident: see muster receiver list"),
    ]
    .join("\n")
}

/// Omits the properties that do not apply to the incident.
fn property_lines(
    incident: &Incident,
    cluster: Option<&Cluster>,
    now: Option<&Timestamp>,
) -> Vec<(&'static str, String)> {
    let with_age = |time: Option<&Timestamp>| match time {
        None => String::new(),
        Some(_) => format!("{} ({})", whole_seconds(time), ago(time, now)),
    };
    let merged = (incident.merged > 0).then(|| format!("{} earlier incidents", incident.merged));

    let mut lines = vec![
        ("id", incident.id.to_string()),
        ("state", incident.phase.name().to_owned()),
        ("severity", incident.severity.to_string()),
        ("title", own_title(incident).cloned().unwrap_or_default()),
    ];
    if let Some(cluster) = cluster {
        lines.push(("cluster", cluster.id.clone()));
        lines.extend(condition_lines(cluster, now.copied()));
    }
    // The condition is more recent than what the incident has stored about the outage.
    if cluster.is_none() || incident.topic != Topic::Outage {
        lines.push(("problem", incident.message.clone()));
        lines.push((
            "last worked",
            with_age(if incident.works_again { None } else { incident.last_seen.as_ref() }),
        ));
    }
    lines.push(("alert", incident.alert.clone()));
    lines.push(("opened", with_age(incident.opened_at.as_ref())));
    if let Some(given) = &incident.acknowledgement {
        let by = given.principal.as_ref().map_or_default(|name| format!(" by {name}"));
        lines.push(("acknowledged", with_age(given.time.as_ref()) + &by));
        lines.push(("note", given.note.clone()));
    }
    lines.extend([
        ("resolved", with_age(incident.resolved_at.as_ref())),
        ("merged", merged.unwrap_or_default()),
        ("region", incident.marked_region()),
        ("tier", incident.tier.clone()),
        ("labels", marked_labels(&incident.labels, &incident.reported_labels)),
        ("address", incident.address.clone()),
    ]);
    lines.extend(advice_lines(incident, cluster));
    lines.push(("see also", incident.command.clone()));
    lines.retain(|(_, value)| !value.is_empty());
    lines
}

fn advice_lines(incident: &Incident, cluster: Option<&Cluster>) -> Vec<(&'static str, String)> {
    let Some(step) = incident.step(cluster) else {
        return vec![("runbook", runbook_reference(incident))];
    };
    let runbook = if step.runbook == incident.runbook {
        runbook_reference(incident)
    } else {
        format!("muster help runbook {}", muster_text::heading_anchor(step.runbook))
    };
    vec![("next step", step.advice.to_owned()), ("runbook", runbook)]
}

/// The link, or without one the command that prints the runbook.
fn runbook_reference(incident: &Incident) -> String {
    if incident.runbook.is_empty() {
        return String::new();
    }
    let command = format!("muster help runbook {}", muster_text::heading_anchor(&incident.runbook));
    if incident.runbook_url.is_empty() {
        command
    } else {
        format!("{}, or {command}", incident.runbook_url)
    }
}

#[derive(Serialize)]
struct DeliveryJson<'a> {
    receiver: &'a str,
    delivered: u64,
    waiting: u64,
    error: &'a str,
}

#[derive(Serialize)]
struct TimelineEntryJson<'a> {
    change: &'a str,
    event: Option<EventJson<'a>>,
}

#[derive(Serialize)]
pub(super) struct DescriptionJson<'a> {
    #[serde(flatten)]
    incident: &'a Incident,
    timeline: Vec<TimelineEntryJson<'a>>,
    deliveries: Vec<DeliveryJson<'a>>,
}

/// The fields of the incident, its timeline and its deliveries.
pub(super) fn description_json<'a>(
    incident: &'a Incident,
    response: &'a DescribeIncidentResponse,
) -> DescriptionJson<'a> {
    let timeline = response.timeline.iter().map(|it| TimelineEntryJson {
        change: &it.change,
        event: it.event.as_ref().map(event_json),
    });
    let deliveries = response.deliveries.iter().map(|it| DeliveryJson {
        receiver: &it.receiver,
        delivered: it.delivered,
        waiting: it.waiting,
        error: &it.error,
    });
    DescriptionJson { incident, timeline: timeline.collect(), deliveries: deliveries.collect() }
}
