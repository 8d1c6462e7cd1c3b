//! The list of running and planned silences.

use askama::Template;
use muster_proto::v1::{FleetCluster, ListRequest, MaintenanceWindow, SummaryRequest};
use muster_state::rpcs;
use muster_views::fleet::{MUTED_PAGE_SIZE, MUTED_PAGES_MAX, maintenance_text};
use muster_views::urgency;
use tonic::Status;

use super::Link;
use super::silence_schedule::Recurrence;
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::frame::Frame;
use crate::console::request_context::{RequestContext, url};
use crate::console::text::{Badge, Time, Tone, or_dash, span};

pub(super) const PATH: &str = "/console/maintenance";
const EDIT_PATH: &str = "/console/maintenance/edit";
const END_PATH: &str = "/console/maintenance/end";
const EXTEND_PATH: &str = "/console/maintenance/extend";
/// The API returns no more than this of single clusters.
const ROWS_MAX: usize = 100;
/// IDs that a row names.
const IDS_MAX: usize = 3;
const RUNNING: Badge = Badge::new(Tone::Info, "Running");

#[derive(Template)]
#[template(path = "console/silences.html")]
struct Silences<'a> {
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
    let may_change = context.may(rpcs::FLEET_SET_ATTRIBUTES);
    let single = fleet.cluster_maintenance.iter().map(|window| {
        let actions = if may_change { cluster_actions(window) } else { Vec::new() };
        Row::new(context, window, actions)
    });
    let muted_clusters = muted_clusters(context).await?;
    let muted = muted_clusters.iter().map(|cluster| Row::of_muted(context, cluster, may_change));
    let running_rows = windows.clone().take(running).chain(single).chain(muted);
    let planned_rows = windows.skip(running);

    let is_cut = fleet.maintenance.len() + fleet.cluster_maintenance.len() + muted_clusters.len()
        >= ROWS_MAX;
    let cut =
        if is_cut { format!(". The first {ROWS_MAX} entries are shown.") } else { String::new() };
    Ok(context.show(&Silences {
        frame: context.frame("Silences", muster("silence list")),
        rows: running_rows.chain(planned_rows).take(ROWS_MAX).collect(),
        summary: maintenance_text(&fleet) + &cut,
    }))
}

/// The clusters that are silenced without a maintenance.
async fn muted_clusters(context: &RequestContext) -> Result<Vec<FleetCluster>, Status> {
    let mut muted = Vec::new();
    let mut request = ListRequest { page_size: MUTED_PAGE_SIZE, ..ListRequest::default() };
    for _ in 0..MUTED_PAGES_MAX {
        let page = context.fleet().list(request.clone()).await?.into_inner();
        muted.extend(page.clusters.into_iter().filter(|cluster| cluster.muted));
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    Ok(muted)
}

fn cluster_actions(window: &MaintenanceWindow) -> Vec<Link> {
    let Some(id) = window.clusters.first() else { return Vec::new() };
    vec![
        Link { text: "Extend", url: url(EXTEND_PATH, &[("cluster", id)]) },
        Link { text: "End", url: url(END_PATH, &[("cluster", id)]) },
    ]
}

fn window_actions(context: &RequestContext, window: &MaintenanceWindow) -> Vec<Link> {
    let link = |text, delete: &str| Link {
        text,
        url: url(END_PATH, &[("name", &window.name), ("delete", delete)]),
    };
    let edit = Link { text: "Edit", url: url(EDIT_PATH, &[("name", &window.name)]) };
    match (window.waiting, window.schedule.is_empty()) {
        _ if !context.may(rpcs::FLEET_END_MAINTENANCE) => Vec::new(),
        (false, true) => vec![
            Link { text: "Extend", url: url(EXTEND_PATH, &[("name", &window.name)]) },
            link("End", ""),
        ],
        (false, false) => vec![edit, link("End", ""), link("Delete", "1")],
        (true, true) => vec![edit, link("Cancel", "")],
        (true, false) => vec![edit, link("Delete", "1")],
    }
}

impl Row {
    fn new(context: &RequestContext, window: &MaintenanceWindow, actions: Vec<Link>) -> Row {
        let zone = if window.time_zone.is_empty() { "UTC" } else { &window.time_zone };
        Row {
            name: if window.name.is_empty() { "Unnamed" } else { &window.name }.to_owned(),
            state: if window.waiting { Badge::new(Tone::Idle, "Planned") } else { RUNNING },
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
                let words = Recurrence::parse(&window.schedule).map(|it| it.to_string());
                format!("{} ({zone})", words.as_ref().unwrap_or(&window.schedule))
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

    fn of_muted(context: &RequestContext, cluster: &FleetCluster, may_change: bool) -> Row {
        let end = Link { text: "End", url: url("/console/cluster/unmute", &[("id", &cluster.id)]) };
        Row {
            name: cluster.id.clone(),
            state: RUNNING,
            clusters: "Without maintenance".to_owned(),
            schedule: String::new(),
            reason: or_dash(&cluster.mute_reason),
            start: Time::default(),
            end: Time::minute(cluster.muted_until),
            duration: match cluster.muted_until {
                None => "has no end".to_owned(),
                end => format!("ends {}", context.relative(end).text()),
            },
            actions: if may_change { vec![end] } else { Vec::new() },
        }
    }
}
