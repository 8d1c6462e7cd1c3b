//! Whether Muster and all clusters are healthy, what has changed, and what to do.

use askama::Template;
use muster_proto::v1::{
    EventsRequest, FleetCluster, FleetIncident, GroupStatusRequest, ListIncidentsRequest,
    ListOrder, ListRequest, ReportRequest, SummaryRequest, SummaryResponse,
};
use muster_views::fleet::subtract_own_registration;
use tonic::{Response, Status};

use super::events::{self, EventList};
use super::first_steps::FirstSteps;
use super::fleet_map::{FleetMap, SQUARES_MAX};
use super::incidents::{IncidentList, critical};
use super::own_registration::is_own;
use super::verdict::Verdict;
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::frame::Frame;
use crate::console::text::{Time, count, number};
use crate::console::visit::Visit;

const INCIDENTS: u32 = 5;
const EVENTS: u32 = 8;
const WINDOWS: usize = 5;

#[derive(Template)]
#[template(path = "console/overview.html")]
struct Overview<'a> {
    frame: Frame<'a>,
    /// Incidents are open, and there is no receiver.
    is_unheard: bool,
    verdicts: Vec<Verdict>,
    incidents: IncidentList,
    open_incidents: String,
    map: Option<FleetMap>,
    first_steps: FirstSteps,
    events: EventList,
    in_maintenance: String,
    /// Name and end of the running ones.
    windows: Vec<(String, Time)>,
}

pub(in crate::console) async fn page(visit: &Visit) -> Outcome {
    let mut summary = visit.fleet().summary(SummaryRequest {}).await?.into_inner();
    subtract_own_registration(
        summary.own_registration.as_ref(),
        &mut summary.total,
        &mut summary.counts,
    );

    let one_of_each = ListIncidentsRequest { limit_per_alert: 1, ..Default::default() };
    let one_of_each = visit.incident().list(one_of_each).await?.into_inner().incidents;
    let with_incidents = |verdict: Verdict| {
        let subject = verdict.subject;
        verdict.with_worst(one_of_each.iter().filter(|incident| card_of(incident) == subject))
    };

    let incidents = ListIncidentsRequest { limit: INCIDENTS, ..Default::default() };
    let group = async {
        let may = visit.may("/muster.v1.Replica/Group");
        if may { visit.replica().group(GroupStatusRequest {}).await.ok() } else { None }
    };
    let (group, report, incidents, clusters, events) = futures::join!(
        group,
        async { visit.fleet().report(ReportRequest { page_size: 1, ..Default::default() }).await },
        async { visit.incident().list(incidents).await },
        all_clusters(visit, &summary),
        events::newest(visit, EventsRequest { last: EVENTS, ..Default::default() }),
    );
    let incidents = incidents?.into_inner();
    let clusters = clusters?;
    let health = group.and_then(|group| group.into_inner().health);
    // There is no report while the group is upgraded.
    let license = report.ok().map(Response::into_inner).and_then(|report| report.license);
    let verdicts = [Verdict::of_group(visit, health.as_ref()), Verdict::of_fleet(&summary)];
    let license = license.map(|license| Verdict::of_license(visit, &license));
    let running = summary
        .maintenance
        .iter()
        .chain(&summary.cluster_maintenance)
        .filter(|window| !window.waiting);
    let windows = running.take(WINDOWS).map(|window| {
        let name =
            if window.name.is_empty() { window.clusters.join(", ") } else { window.name.clone() };
        (name, visit.relative(window.end))
    });
    Ok(visit.show(&Overview {
        frame: Frame {
            critical: critical(&incidents),
            ..visit.frame("Overview", muster("status"))
        },
        is_unheard: summary.receivers == 0 && !incidents.incidents.is_empty(),
        verdicts: verdicts.into_iter().chain(license).map(with_incidents).collect(),
        open_incidents: number(incidents.counts.iter().map(|part| part.incidents).sum()),
        incidents: IncidentList::new(visit, &incidents.incidents),
        map: (summary.total > 0).then(|| FleetMap::new(visit, &summary.counts, &clusters)),
        first_steps: FirstSteps::of(visit),
        events: EventList::new(visit, &events?),
        in_maintenance: count(summary.in_maintenance, "cluster"),
        windows: windows.collect(),
    }))
}

/// None if the map does not show single clusters.
async fn all_clusters(
    visit: &Visit,
    summary: &SummaryResponse,
) -> Result<Vec<FleetCluster>, Status> {
    if summary.total > u64::from(SQUARES_MAX) {
        return Ok(Vec::new());
    }
    let order = ListOrder::Severity.into();
    let request = ListRequest {
        page_size: SQUARES_MAX,
        order,
        critical_first: true,
        ..ListRequest::default()
    };
    let mut clusters = visit.fleet().list(request).await?.into_inner().clusters;
    clusters.retain(|cluster| !is_own(cluster));
    Ok(clusters)
}

/// The subject of the card that an incident belongs to.
fn card_of(incident: &FleetIncident) -> &'static str {
    let alert = incident.alert.trim_start_matches("Muster");
    if alert.starts_with("Cluster") || alert.ends_with("Disrupted") {
        "Fleet"
    } else if alert.starts_with("License") || ["QuotaNear", "Unregistered"].contains(&alert) {
        "License"
    } else {
        "Server"
    }
}
