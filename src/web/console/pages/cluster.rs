//! One cluster: why it has its state, what happens next, and its past.

use askama::Template;
use muster_proto::v1::{
    Availability, ClusterDowntime, ClusterReport, DescribeRequest, DescribeResponse,
    HeartbeatRecord, HeartbeatResult, ListIncidentsRequest, ProbeOutcome, ProbeResult,
    ReportRequest,
};
use muster_text::format_seconds;
use muster_types::component::Component;
use muster_views::availability::outages;
use muster_views::cluster::{Cluster, Flag};
use muster_views::condition::notification_text;
use muster_views::configuration::in_files_text;
use muster_views::fleet::{NO_PROBES, probe_outcome_name};
use muster_views::incident::IncidentList;
use tonic::Status;

use super::availability_bar::{
    AvailabilityBar, LEGEND, Legend, cause_text, duration_text, percent_text,
};
use super::cluster_condition::{next_card, state_card};
use super::events::EventList;
use super::incidents::IncidentRows;
use super::management::cluster::{ManagementCard, drift};
use super::section::{Cell, Row, Section, column};
use super::silences::{self, SilenceRows};
use super::status_card::{StatusCard, worst_open};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::frame::Frame;
use crate::console::problem::present;
use crate::console::request_context::{RequestContext, url};
use crate::console::text::{Badge, Time, Tone, count, or_dash, sentence};

const INCIDENTS: u32 = 10;

#[derive(Template)]
#[template(path = "console/cluster.html")]
struct ClusterPage<'a> {
    frame: Frame<'a>,
    /// `?id=…`
    query: String,
    /// `?cluster=…`
    filter: String,
    silence_url: String,
    is_own: bool,
    status_cards: Vec<StatusCard>,
    /// Who is told if the cluster fails.
    notification: String,
    is_unheard: bool,
    silences: SilenceRows,
    remarks: Vec<String>,
    /// Oldest first, each with its time.
    heartbeats: Vec<(Badge, String)>,
    legend: Vec<(Badge, usize)>,
    last_heartbeat: Time,
    registered: Time,
    facts: Vec<(&'static str, String)>,
    labels: Vec<String>,
    reported_labels: Vec<String>,
    management: Option<ManagementCard>,
    bar: AvailabilityBar,
    bar_legend: Legend,
    downtimes: Option<Section>,
    probes: Section,
    drift: Option<Section>,
    incidents: IncidentRows,
    events: EventList,
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    let id = context.get("id");
    let incidents = ListIncidentsRequest {
        all: true,
        cluster: id.to_owned(),
        limit: INCIDENTS,
        ..Default::default()
    };
    let report = ReportRequest {
        id_prefix: id.to_owned(),
        page_size: 1,
        with_downtimes: true,
        ..ReportRequest::default()
    };
    let (described, incidents, report, silences) = futures::join!(
        describe(context),
        async { context.incident().list(incidents).await },
        async { context.fleet().report(report).await },
        Box::pin(silences::list(context, "")),
    );
    let described = described?;
    let incidents = IncidentList::from(incidents?.into_inner()).incidents;
    let cluster = Cluster::from(present(described.cluster.clone())?);
    let mut silences = silences?;
    silences.retain(|silence| silences::covers(silence, &cluster));
    let report = report.map_or_default(tonic::Response::into_inner);
    let history = report.clusters.iter().find(|it| it.id == id).cloned().unwrap_or_default();
    let results = RESULTS.map(|(result, badge)| {
        (badge, described.heartbeats.iter().filter(|record| record.result() == result).count())
    });

    let worst = worst_open(incidents.iter());
    let mut availability = available(history.availability.as_ref());
    if worst.is_some() {
        availability.tone = availability.tone.max(Tone::Idle);
    }
    Ok(context.show(&ClusterPage {
        frame: context.frame(id, muster("cluster describe").argument(id)),
        query: url("", &[("id", id)]),
        filter: url("", &[("cluster", id)]),
        silence_url: silence_url(&cluster),
        is_own: cluster.is_own_registration(),
        status_cards: vec![
            state_card(context, &cluster, worst),
            next_card(&cluster, worst),
            availability,
        ],
        notification: notification_text(&cluster, &described),
        is_unheard: described.outage_receivers.is_empty(),
        silences: SilenceRows::new(context, silences),
        remarks: remarks(&cluster),
        heartbeats: described.heartbeats.iter().rev().filter_map(heartbeat).collect(),
        legend: results.into_iter().filter(|(_, heartbeats)| *heartbeats > 0).collect(),
        last_heartbeat: Time::exact(cluster.last_heartbeat),
        registered: Time::exact(cluster.created_at),
        facts: facts(&cluster),
        labels: cluster.assigned_pairs(),
        reported_labels: cluster.reported_pairs(),
        management: ManagementCard::of(context, &cluster),
        bar: AvailabilityBar::new(&history, &report),
        bar_legend: LEGEND,
        downtimes: downtimes(&history),
        probes: probes(&cluster.probes),
        drift: drift(context, &cluster),
        incidents: IncidentRows::new(context, &incidents),
        events: EventList::new(context, &described.events).without_links(),
    }))
}

/// The cluster that the URL names.
pub(super) async fn requested(context: &RequestContext) -> Result<Cluster, Status> {
    present(describe(context).await?.cluster).map(Cluster::from)
}

pub(super) async fn describe(context: &RequestContext) -> Result<DescribeResponse, Status> {
    let request = DescribeRequest { id: context.get("id").to_owned() };
    Ok(context.fleet().describe(request).await?.into_inner())
}

fn downtimes(history: &ClusterReport) -> Option<Section> {
    let downtimes = outages(history);
    if downtimes.is_empty() {
        return None;
    }
    let row = |downtime: &ClusterDowntime| {
        let badge = if downtime.planned {
            Badge::new(Tone::Info, "Maintenance")
        } else if let Some(component) = Component::named(&downtime.component) {
            Badge::new(Tone::Bad, component.heading())
        } else {
            Badge::new(Tone::Warn, "Unknown")
        };
        Row {
            name: Time::minute(downtime.start).text().to_owned(),
            cells: vec![
                Cell::Text(duration_text(downtime)),
                Cell::State(badge, cause_text(downtime).to_owned()),
            ],
        }
    };
    Some(Section {
        title: "Outages",
        columns: vec![column("Start"), column("Duration"), column("Cause")],
        rows: downtimes.iter().rev().map(row).collect(),
        summary: format!(
            "{} in the last 30 days",
            count(history.availability.map_or(0, |it| it.downtimes.into()), "unplanned outage")
        ),
        ..Section::default()
    })
}

fn probes(probes: &[ProbeResult]) -> Section {
    let row = |probe: &ProbeResult| {
        let tone = match probe.outcome() {
            ProbeOutcome::NotChecked => Tone::Idle,
            ProbeOutcome::Passed => Tone::Good,
            ProbeOutcome::Warning => Tone::Warn,
            ProbeOutcome::Failed => Tone::Bad,
        };
        let badge = Badge::new(tone, probe_outcome_name(probe.outcome()));
        Row { name: probe.name.clone(), cells: vec![Cell::State(badge, probe.detail.clone())] }
    };
    Section {
        title: "Probes",
        columns: vec![column("Probe"), column("Result")],
        rows: probes.iter().map(row).collect(),
        empty: sentence(NO_PROBES),
        summary: "The agent runs these checks before each heartbeat.".to_owned(),
        ..Section::default()
    }
}

const RESULTS: [(HeartbeatResult, Badge); 4] = [
    (HeartbeatResult::Received, Badge::new(Tone::Good, "in time")),
    (HeartbeatResult::Late, Badge::new(Tone::Late, "late")),
    (HeartbeatResult::Missed, Badge::new(Tone::Bad, "missed")),
    (HeartbeatResult::Excused, Badge::new(Tone::Idle, "excused")),
];

fn heartbeat(record: &HeartbeatRecord) -> Option<(Badge, String)> {
    let (_, badge) = RESULTS.into_iter().find(|(result, _)| *result == record.result())?;
    Some((badge, Time::exact(record.time).text().to_owned()))
}

fn available(availability: Option<&Availability>) -> StatusCard {
    let subject = "Availability in 30 days";
    let url = String::new();
    let Some((availability, ppm)) = availability.and_then(|known| Some((known, known.up_ppm?)))
    else {
        let detail = "Availability is measured from the first heartbeat.".to_owned();
        return StatusCard {
            subject,
            url,
            tone: Tone::Idle,
            headline: "Unknown".to_owned(),
            detail,
            runbook: None,
        };
    };
    let down = availability.confirmed_downtime.unwrap_or_default().seconds.unsigned_abs();
    let unknown = match availability.unknown_time.unwrap_or_default().seconds.unsigned_abs() {
        0 => String::new(),
        seconds => format!(" Unknown for {}.", format_seconds(seconds)),
    };
    let since = Time::day(availability.since).text().to_owned();
    let (tone, detail) = match availability.downtimes {
        0 => (Tone::Good, format!("No downtime since {since}.{unknown}")),
        _ if down == 0 => (Tone::Late, format!("No confirmed downtime since {since}.{unknown}")),
        times => {
            let outages = count(times.into(), "outage");
            (
                Tone::Late,
                format!("Down for {} in {outages} since {since}.{unknown}", format_seconds(down)),
            )
        }
    };
    let headline = percent_text(ppm);
    StatusCard { subject, url, tone, headline, detail, runbook: None }
}

/// What else an operator must know about the state.
fn remarks(cluster: &Cluster) -> Vec<String> {
    let is_shown_elsewhere = |flag: &Flag| matches!(flag, Flag::NoIncident | Flag::ProbeWarning);
    let mut remarks = Vec::new();
    if !cluster.silences.is_empty() {
        remarks.push("The cluster is silenced, so its problems open no incident.".to_owned());
    }
    let flags = cluster.further_flags().filter(|it| !is_shown_elsewhere(it));
    remarks.extend(flags.map(|it| sentence(it.text())));
    remarks
}

/// Both addresses show the same form. Work on a cluster that is up is planned, but an outage is not.
fn silence_url(cluster: &Cluster) -> String {
    if cluster.has_outage() {
        url("/console/cluster/silence", &[("id", &cluster.id)])
    } else {
        url("/console/maintenance/start", &[("cluster", &cluster.id)])
    }
}

fn facts(cluster: &Cluster) -> Vec<(&'static str, String)> {
    let auth =
        cluster.last_heartbeat.map_or("", |_| if cluster.auth_enabled { "On" } else { "Off" });
    let interval = cluster.interval_text().unwrap_or_default();
    let region = cluster.marked_region();
    let facts = [
        ("Region", region.as_str()),
        ("Tier", &cluster.tier),
        ("Version", &cluster.version),
        ("Address", &cluster.address),
        ("User address", &cluster.user_address),
        ("Deployment ID", &cluster.cluster_deployment_id),
        ("Auth", auth),
        ("OIDC client", &cluster.client_id),
        ("Interval", &interval),
        ("In files", in_files_text(cluster.declared)),
    ];
    facts.into_iter().map(|(name, value)| (name, or_dash(value))).collect()
}
