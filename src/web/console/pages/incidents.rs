//! The list of incidents, one incident with its timeline, and acknowledgements.

use askama::Template;
use muster_proto::v1::{
    AcknowledgeIncidentsRequest, DescribeIncidentRequest, DescribeIncidentResponse,
    IncidentDelivery, ListIncidentsRequest,
};
use muster_state::rpcs;
use muster_system::saturating_cast;
use muster_views::cluster::Cluster;
use muster_views::incident::{Incident, IncidentList, Phase, Severity, Topic};
use tonic::Status;

use super::cluster_condition::{condition, heading, start_text};
use super::section::page_size;
use super::{Link, PAGE_SIZE, Tab};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::frame::Frame;
use crate::console::manual::runbook_url;
use crate::console::plan::Plan;
use crate::console::problem::present;
use crate::console::request_context::{RequestContext, own_page, url};
use crate::console::text::{Badge, Time, Tone, count, count_of, number, sentence};

const PATH: &str = "/console/incidents";
/// Incidents that the form of an acknowledgement describes.
const DESCRIBED_MAX: usize = 5;

#[derive(Template)]
#[template(path = "console/incident_list.html")]
pub(super) struct IncidentRows {
    rows: Vec<Row>,
}

struct Row {
    id: u64,
    badge: Badge,
    title: String,
    message: String,
    /// What the title does not say.
    detail: String,
    /// Who has acknowledged the incident, with their note; empty if no one has.
    acknowledged: String,
    opened: Time,
    runbook_url: String,
    acknowledge_url: Option<String>,
}

impl IncidentRows {
    pub(super) fn new(context: &RequestContext, incidents: &[Incident]) -> IncidentRows {
        let may_acknowledge = context.may(rpcs::INCIDENT_ACKNOWLEDGE);
        let rows = incidents.iter().map(|incident| Row::new(context, incident, may_acknowledge));
        IncidentRows { rows: rows.collect() }
    }

    /// The form for all incidents that wait for an acknowledgement. None unless several wait.
    fn acknowledge_all_url(&self, context: &RequestContext) -> Option<String> {
        let waiting = self.rows.iter().filter(|row| row.acknowledge_url.is_some());
        let ids: Vec<String> = waiting.map(|row| row.id.to_string()).collect();
        if ids.len() < 2 {
            return None;
        }

        let mut parameters: Vec<_> = ids.iter().map(|id| ("id", id.as_str())).collect();
        parameters.push(("next", context.url()));
        Some(url("/console/incidents/acknowledge", &parameters))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

impl Row {
    fn new(context: &RequestContext, incident: &Incident, may_acknowledge: bool) -> Row {
        let acknowledged = acknowledgement(incident);
        let message = sentence(&incident.message);
        let is_waiting = incident.id != 0 && incident.phase == Phase::Open;
        let id = incident.id.to_string();
        let form = url("/console/incidents/acknowledge", &[("id", &id), ("next", context.url())]);
        Row {
            id: incident.id,
            badge: match incident.phase {
                Phase::Resolved => Badge::new(Tone::Idle, "Ended"),
                _ if incident.works_again => Badge::new(Tone::Idle, "Ending"),
                Phase::Open | Phase::Acknowledged => Badge::of_severity(&incident.severity),
            },
            title: incident.heading(),
            detail: detail(incident, &message),
            message,
            acknowledged: acknowledged.unwrap_or_default(),
            opened: context.relative(incident.opened_at),
            runbook_url: runbook_url(&incident.runbook),
            acknowledge_url: (may_acknowledge && is_waiting).then_some(form),
        }
    }
}

fn acknowledgement(incident: &Incident) -> Option<String> {
    let given = incident.acknowledgement.as_ref()?;
    let by = given.principal.as_ref().map_or_default(|name| format!(" by {name}"));
    let colon = if given.note.is_empty() { "" } else { ": " };
    Some(format!("Acknowledged{by}{colon}{}", given.note))
}

fn detail(incident: &Incident, message: &str) -> String {
    let repetition = format!("Cluster {} is {}", incident.subject, incident.problem);
    let rest = message.strip_prefix(&repetition).unwrap_or(message);
    let rest = rest.trim_start_matches([':', ';', ' ']).trim_end_matches('.');
    let parts = [&incident.region, &incident.tier, rest].into_iter();
    parts.filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" · ")
}

pub(super) fn critical(list: &IncidentList) -> u64 {
    list.counts
        .iter()
        .filter(|part| Severity::from(part.severity.as_str()) == Severity::Critical)
        .map(|part| part.incidents)
        .sum()
}

#[derive(Template)]
#[template(path = "console/incidents.html")]
struct Incidents<'a> {
    frame: Frame<'a>,
    tabs: Vec<Tab>,
    list: IncidentRows,
    summary: String,
    is_filtered: bool,
    /// The form that acknowledges all incidents of this page, if several wait.
    acknowledge_url: Option<String>,
    first_url: Option<String>,
    next_url: Option<String>,
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    let severity = context.get("severity");
    let cluster = context.get("cluster");
    let all = context.get("all");
    let request = ListIncidentsRequest {
        all: !all.is_empty(),
        min_severity: severity.to_owned(),
        cluster: cluster.to_owned(),
        limit: PAGE_SIZE,
        page_token: context.get("after").to_owned(),
        ..ListIncidentsRequest::default()
    };
    let response = context.incident().list(request).await?.into_inner();

    let incidents: Vec<_> = response.incidents.into_iter().map(Incident::from).collect();
    let list = IncidentRows::new(context, &incidents);
    let acknowledge_url = list.acknowledge_all_url(context);
    let command = muster(if all.is_empty() { "incident list" } else { "incident list --all" });
    let shown = count_of(&list.rows, "incident");
    let page_url = |token: &str| context.url_with(PATH, &[("after", token)]);
    let title =
        if cluster.is_empty() { "Incidents".to_owned() } else { format!("Incidents of {cluster}") };
    Ok(context.show(&Incidents {
        frame: context
            .frame(&title, command.flag("--severity", severity).flag("--cluster", cluster)),
        tabs: tabs(context),
        summary: match response.omitted {
            0 => shown,
            more => format!("{shown}, and {} more", number(more)),
        },
        list,
        is_filtered: !severity.is_empty() || !cluster.is_empty(),
        acknowledge_url,
        first_url: (!context.get("after").is_empty()).then(|| page_url("")),
        next_url: (!response.next_page_token.is_empty())
            .then(|| page_url(&response.next_page_token)),
    }))
}

fn tabs(context: &RequestContext) -> Vec<Tab> {
    let tabs = [("Open", "", ""), ("Critical", "critical", ""), ("Open and resolved", "", "1")];
    let tabs = tabs.map(|(name, severity, all)| Tab {
        name,
        url: context.url_with(PATH, &[("severity", severity), ("all", all), ("after", "")]),
        count: String::new(),
        is_current: severity == context.get("severity") && all == context.get("all"),
    });
    tabs.into()
}

#[derive(Template)]
#[template(path = "console/incident.html")]
struct IncidentPage<'a> {
    frame: Frame<'a>,
    row: Row,
    headline: String,
    /// What the timeline does not say already.
    details: Vec<String>,
    /// The advice, and the URL of its runbook.
    next_step: Option<(String, String)>,
    /// A silence has ended the incident, whose problem may persist.
    is_silenced: bool,
    /// The page of the thing that the incident is about.
    subject: Option<Link>,
    /// For an ended incident of a cluster that is still down.
    open_incident: Option<u64>,
    silence_url: Option<String>,
    facts: Vec<(&'static str, String)>,
    timeline: Vec<(String, Time)>,
    deliveries: Vec<IncidentDelivery>,
}

pub(in crate::console) async fn describe(context: &RequestContext) -> Outcome {
    let id = context.request.match_info().query("id");
    let response = find(context, id).await?;
    let incident = Incident::from(present(response.incident)?);

    let text =
        if incident.is_about_cluster() { "Open the cluster" } else { "Show what is affected" };
    let can_silence =
        incident.is_about_cluster() && incident.is_open() && context.may(rpcs::FLEET_SET_SILENCE);
    let events = response.timeline.into_iter().filter_map(|entry| entry.event);
    let mut timeline: Vec<_> =
        events.map(|event| (sentence(&event.message), context.relative(event.time))).collect();
    // A change of the state can repeat the sentence of the previous event.
    timeline.dedup_by(|(later, _), (earlier, _)| later == earlier);

    let row = Row::new(context, &incident, context.may(rpcs::INCIDENT_ACKNOWLEDGE));
    let cluster = response.cluster.map(Cluster::from);
    let cluster = cluster.as_ref();
    let is_deleted =
        incident.is_about_cluster() && context.state.fleet().get(&incident.subject).is_none();
    let outage = cluster.and_then(|it| it.incident.as_ref()).map(|it| it.id);
    let mut headline = "Current state".to_owned();
    let mut details = Vec::new();
    if let Some(condition) = cluster.map(|it| condition(context, it)) {
        headline = heading(&condition.line());
        details.extend([condition.cause.clone(), start_text(&condition)]);
    }
    if cluster.is_none() || incident.topic != Topic::Outage {
        details.push(row.message.clone());
    }
    details.retain(|detail| !timeline.iter().any(|(text, _)| text.contains(detail)));

    Ok(context.show(&IncidentPage {
        frame: context.frame(&incident.heading(), muster("incident describe").argument(id)),
        row,
        headline,
        details: details.iter().map(|it| sentence(it.trim_end_matches('.'))).collect(),
        next_step: incident.step(cluster).map(|it| (it.advice.to_owned(), runbook_url(it.runbook))),
        is_silenced: cluster.is_some_and(|it| !it.silences.is_empty())
            && incident.topic != Topic::Outage,
        silence_url: can_silence
            .then(|| url("/console/cluster/silence", &[("id", &incident.subject)])),
        subject: (!is_deleted).then(|| Link { text, url: incident.page.clone() }),
        open_incident: if incident.is_open() { None } else { outage },
        facts: facts(&incident),
        timeline,
        deliveries: response.deliveries,
    }))
}

fn facts(incident: &Incident) -> Vec<(&'static str, String)> {
    let time = |time| Time::exact(time).text().to_owned();
    // The badge of an open incident has its severity.
    let severity = incident.resolved_at.map(|_| incident.severity.to_string());
    let mut facts = vec![
        ("Incident", incident.id.to_string()),
        ("Severity", severity.unwrap_or_default()),
        ("Opened", time(incident.opened_at)),
        ("Resolved", time(incident.resolved_at)),
        ("Region", incident.marked_region()),
        ("Tier", incident.tier.clone()),
        ("Address", incident.address.clone()),
    ];
    facts.retain(|(_, value)| !value.is_empty());
    facts
}

async fn find(context: &RequestContext, id: &str) -> Result<DescribeIncidentResponse, Status> {
    Ok(context
        .incident()
        .describe(DescribeIncidentRequest { id: parse_id(id)? })
        .await?
        .into_inner())
}

fn parse_id(id: &str) -> Result<u64, Status> {
    id.parse().map_err(|_| Status::not_found("the ID of an incident is a number"))
}

pub(in crate::console) async fn acknowledge(context: &RequestContext) -> Outcome {
    let ids = context.all("id");
    let open = open_incidents(context, &ids).await?;
    let command = ids.iter().fold(muster("incident ack"), |command, id| command.argument(id));
    let title = format!("Acknowledge {}", count_of(&ids, "incident"));
    let mut form = Form::new(context, &title, command, own_page(context.get("next")));

    for incident in open.iter().take(DESCRIBED_MAX) {
        form = form.effect(sentence(&incident.message));
    }
    if open.len() > DESCRIBED_MAX {
        form = form.effect(format!("And {} more.", open.len() - DESCRIBED_MAX));
    }
    let resolved = match ids.len() - open.len() {
        0 => String::new(),
        1 => " 1 incident is resolved already.".to_owned(),
        several => format!(" {several} incidents are resolved already."),
    };

    let replaced = open.iter().filter_map(|incident| {
        let earlier = acknowledgement(incident)?;
        Some(format!(
            "{} · {earlier}. A new note replaces that acknowledgement",
            incident.heading()
        ))
    });
    form.with_plan(Plan::of_lines(replaced.collect()))
        .effect(format!(
            "The receivers are notified that you are working on the incident, and get no reminders \
             unless the severity increases.{resolved}"
        ))
        .field(Field::new("note", "Note", "").hint("For other operators; optional."))
        .run("Acknowledge", async {
            if open.is_empty() {
                return Ok(format!("There is nothing to acknowledge.{resolved}"));
            }
            let request = AcknowledgeIncidentsRequest {
                ids: open.iter().map(|incident| incident.id).collect(),
                note: context.get("note").trim().to_owned(),
            };
            let mut earlier = context.incident().acknowledge(request).await?.into_inner().earlier;
            // The user has confirmed those that a new note replaces.
            earlier.retain(|it| !it.replaced);
            let mut sentences = Vec::new();
            if let own @ 1.. = open.len().saturating_sub(earlier.len()) {
                let own = count(saturating_cast(own), "incident");
                sentences.push(format!("You have acknowledged {own}."));
            }
            sentences.extend(earlier.iter().map(|it| {
                format!("Incident {} was already acknowledged by {}.", it.id, it.principal)
            }));
            Ok(sentences.join(" ") + &resolved)
        })
        .await
}

/// An incident can resolve while the user writes the note, which must not hinder the others.
async fn open_incidents(context: &RequestContext, ids: &[String]) -> Result<Vec<Incident>, Status> {
    if ids.is_empty() || ids.len() > page_size() {
        return Err(Status::invalid_argument(format!(
            "the URL must specify 1 to {PAGE_SIZE} incidents"
        )));
    }

    let mut open = Vec::new();
    for id in ids {
        let incident = Incident::from(present(find(context, id).await?.incident)?);
        if incident.is_open() {
            open.push(incident);
        }
    }
    Ok(open)
}
