//! Texts and JSON about incidents.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use muster_proto::v1::{
    DescribeIncidentResponse, FleetCluster, FleetIncident, IncidentDelivery, IncidentTimelineEntry,
    ListIncidentsResponse,
};
use muster_text::{format_duration, shorten};
use muster_views::condition::title_for_people;
use muster_views::condition::{incident_step, is_outage_alert};
use muster_views::fleet::{is_about_cluster, marked_labels, marked_region_of_incident};
use prost_types::Timestamp;
use serde::Serialize;

use crate::cluster::condition::condition_lines;
use crate::cluster::event::{EventJson, event_json};
use crate::format::go_format;
use crate::format::relative_time::{ago, milliseconds_between, whole_seconds};
use crate::format::table::{or_dash, properties, table};

const HEADER: [&str; 10] = [
    "ID", "SEVERITY", "STATE", "PROBLEM", "SUBJECT", "REGION", "OPENED", "ENDED", "LASTED", "NOTE",
];
/// In the table, where one long subject would widen all rows.
const SUBJECT_CHARS_MAX: usize = 64;

pub(super) fn format_list(response: &ListIncidentsResponse) -> String {
    if response.incidents.is_empty() {
        return "no incidents\n".to_owned();
    }
    let now = response.time.as_ref();
    let rows: Vec<_> = response.incidents.iter().map(|incident| row(incident, now)).collect();
    if response.incidents.iter().any(|it| it.resolved_at.is_some()) {
        table(HEADER, &rows)
    } else {
        table(without_end(HEADER), &rows.into_iter().map(without_end).collect::<Vec<_>>())
    }
}

fn row(incident: &FleetIncident, now: Option<&Timestamp>) -> [String; 10] {
    let times = incident.opened_at.zip(incident.resolved_at);
    let open_ms = times.map(|(start, end)| milliseconds_between(&start, &end));
    let lasted = incident
        .outage_seconds
        .map(|seconds| seconds.saturating_mul(1000))
        .or(open_ms)
        .map(format_duration);
    // The title of an incident about Muster names its subject. An earlier release sends no title.
    let (problem, subject) = if incident.works_again {
        (
            format!("works again (was {})", title_for_people(&incident.problem)),
            shorten::with_ellipsis(&incident.subject, SUBJECT_CHARS_MAX).into_owned(),
        )
    } else if is_about_cluster(incident) || incident.title.is_empty() {
        (
            title_for_people(&incident.problem).to_owned(),
            shorten::with_ellipsis(&incident.subject, SUBJECT_CHARS_MAX).into_owned(),
        )
    } else {
        (incident.title.clone(), String::new())
    };
    [
        if incident.id == 0 { "-".to_owned() } else { incident.id.to_string() },
        incident.severity.clone(),
        state_name(incident).to_owned(),
        problem,
        or_dash(&subject),
        or_dash(&incident.region),
        ago(incident.opened_at.as_ref(), now),
        ago(incident.resolved_at.as_ref(), now),
        or_dash(&lasted.unwrap_or_default()),
        or_dash(incident.acknowledgement.as_ref().map_or("", |it| &it.note)),
    ]
}

fn without_end<T>(row: [T; 10]) -> [T; 8] {
    let [id, severity, state, problem, subject, region, opened, _, _, note] = row;
    [id, severity, state, problem, subject, region, opened, note]
}

fn state_name(incident: &FleetIncident) -> &'static str {
    match (&incident.resolved_at, &incident.acknowledgement) {
        (Some(_), _) => "resolved",
        (None, Some(_)) => "acknowledged",
        (None, None) => "open",
    }
}

pub(super) fn format_description(response: &DescribeIncidentResponse) -> String {
    let incident = response.incident.clone().unwrap_or_default();
    let timeline: Vec<_> = response.timeline.iter().map(timeline_row).collect();
    let deliveries: Vec<_> = response.deliveries.iter().map(delivery_row).collect();
    let deliveries = if deliveries.is_empty() {
        "no receiver gets this incident: see muster receiver list\n".to_owned()
    } else {
        table(["RECEIVER", "DELIVERED", "WAITING", "ERROR"], &deliveries)
    };
    [
        properties(&property_lines(&incident, response.cluster.as_ref(), response.time.as_ref())),
        table(["TIME", "CHANGE", "SEVERITY", "EVENT"], &timeline),
        deliveries,
    ]
    .join("\n")
}

/// Omits the properties that do not apply to the incident.
fn property_lines(
    incident: &FleetIncident,
    cluster: Option<&FleetCluster>,
    now: Option<&Timestamp>,
) -> Vec<(&'static str, String)> {
    let with_age = |time: Option<&Timestamp>| match time {
        None => String::new(),
        Some(_) => format!("{} ({})", whole_seconds(time), ago(time, now)),
    };
    let acknowledgement = incident.acknowledgement.clone().unwrap_or_default();
    let by = if acknowledgement.principal.is_empty() { "" } else { " by " };
    let merged = (incident.merged > 0).then(|| format!("{} earlier incidents", incident.merged));

    let mut lines = vec![
        ("id", incident.id.to_string()),
        ("state", state_name(incident).to_owned()),
        ("severity", incident.severity.clone()),
        ("title", if is_about_cluster(incident) { String::new() } else { incident.title.clone() }),
    ];
    if let Some(cluster) = cluster {
        lines.push(("cluster", cluster.id.clone()));
        lines.extend(condition_lines(cluster, now.copied()));
    }
    // The condition is more recent than what the incident has stored about the outage.
    if cluster.is_none() || !is_outage_alert(&incident.alert) {
        lines.push(("problem", incident.message.clone()));
        lines.push((
            "last worked",
            with_age(incident.last_seen.as_ref().filter(|_| !incident.works_again)),
        ));
    }
    lines.extend([
        ("alert", incident.alert.clone()),
        ("opened", with_age(incident.opened_at.as_ref())),
        (
            "acknowledged",
            format!("{}{by}{}", with_age(acknowledgement.time.as_ref()), acknowledgement.principal),
        ),
        ("note", acknowledgement.note),
        ("resolved", with_age(incident.resolved_at.as_ref())),
        ("merged", merged.unwrap_or_default()),
        ("region", marked_region_of_incident(incident)),
        ("tier", incident.tier.clone()),
        ("labels", marked_labels(&incident.labels, &incident.reported_labels)),
        ("address", incident.address.clone()),
    ]);
    lines.extend(advice_lines(incident, cluster));
    lines.push(("see also", incident.command.clone()));
    lines.retain(|(_, value)| !value.is_empty());
    lines
}

fn advice_lines(
    incident: &FleetIncident,
    cluster: Option<&FleetCluster>,
) -> Vec<(&'static str, String)> {
    let Some(step) = incident_step(incident, cluster) else {
        return vec![("runbook", runbook_reference(incident))];
    };
    let runbook = if step.runbook == incident.runbook {
        runbook_reference(incident)
    } else {
        format!("muster help runbook {}", muster_text::heading_anchor(step.runbook))
    };
    vec![("next step", step.advice.to_owned()), ("runbook", runbook)]
}

/// The link, or without one the command that prints the runbook. Older servers name no runbook.
fn runbook_reference(incident: &FleetIncident) -> String {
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

fn timeline_row(entry: &IncidentTimelineEntry) -> [String; 4] {
    let event = entry.event.clone().unwrap_or_default();
    [whole_seconds(event.time.as_ref()), entry.change.clone(), event.severity, event.message]
}

fn delivery_row(delivery: &IncidentDelivery) -> [String; 4] {
    let IncidentDelivery { receiver, delivered, waiting, error } = delivery;
    [receiver.clone(), delivered.to_string(), waiting.to_string(), or_dash(error)]
}

#[derive(Serialize)]
pub(crate) struct IncidentsJson<'a> {
    incidents: Vec<IncidentJson<'a>>,
    omitted: u64,
}

pub(crate) fn list_json(response: &ListIncidentsResponse) -> IncidentsJson<'_> {
    IncidentsJson {
        incidents: response.incidents.iter().map(incident_json).collect(),
        omitted: response.omitted,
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
    incident: IncidentJson<'a>,
    timeline: Vec<TimelineEntryJson<'a>>,
    deliveries: Vec<DeliveryJson<'a>>,
}

/// The fields of the incident, its timeline and its deliveries.
pub(super) fn description_json(response: &DescribeIncidentResponse) -> DescriptionJson<'_> {
    static EMPTY: LazyLock<FleetIncident> = LazyLock::new(FleetIncident::default);
    let incident = incident_json(response.incident.as_ref().unwrap_or(&EMPTY));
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

#[derive(Serialize)]
struct IncidentJson<'a> {
    id: u64,
    state: &'static str,
    severity: &'a str,
    alert: &'a str,
    problem: &'a str,
    title: &'a str,
    subject: &'a str,
    message: &'a str,
    next_step: &'a str,
    runbook: &'a str,
    runbook_url: &'a str,
    region: &'a str,
    tier: &'a str,
    address: &'a str,
    labels: &'a BTreeMap<String, String>,
    reported_labels: &'a [String],
    last_seen: Option<String>,
    opened_at: Option<String>,
    acknowledgement: Option<AcknowledgementJson<'a>>,
    resolved_at: Option<String>,
    merged: u64,
}

#[derive(Serialize)]
struct AcknowledgementJson<'a> {
    time: Option<String>,
    principal: &'a str,
    note: &'a str,
}

fn incident_json(incident: &FleetIncident) -> IncidentJson<'_> {
    let time = |time: Option<Timestamp>| time.map(|it| go_format::rfc3339_or_nil(Some(&it)));
    let acknowledgement = incident.acknowledgement.as_ref();
    let acknowledgement = acknowledgement.map(|it| AcknowledgementJson {
        time: time(it.time),
        principal: &it.principal,
        note: &it.note,
    });
    IncidentJson {
        id: incident.id,
        state: state_name(incident),
        severity: &incident.severity,
        alert: &incident.alert,
        problem: &incident.problem,
        title: &incident.title,
        subject: &incident.subject,
        message: &incident.message,
        next_step: &incident.next_step,
        runbook: &incident.runbook,
        runbook_url: &incident.runbook_url,
        region: &incident.region,
        tier: &incident.tier,
        address: &incident.address,
        labels: &incident.labels,
        reported_labels: &incident.reported_labels,
        last_seen: time(incident.last_seen),
        opened_at: time(incident.opened_at),
        acknowledgement,
        resolved_at: time(incident.resolved_at),
        merged: incident.merged,
    }
}
