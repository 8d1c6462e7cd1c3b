//! Whether Muster and all clusters are healthy, what has changed, and what to do.

use askama::Template;
use muster_proto::v1::{
    EventsRequest, GroupStatusRequest, ListIncidentsRequest, ListOrder, ListRequest, ReportRequest,
    SummaryRequest, SummaryResponse,
};
use muster_state::rpcs;
use muster_views::cluster::Cluster;
use muster_views::fleet::silenced_clusters;
use muster_views::incident::{IncidentList, Topic};
use muster_views::license::License;
use muster_views::silences::{by_author, shown_name};
use muster_views::upgrade::PendingUpgrade;
use tonic::{Response, Status};

use super::events::{self, EventList};
use super::first_steps::FirstSteps;
use super::fleet_map::{FleetMap, SQUARES_MAX};
use super::incidents::{IncidentRows, critical};
use super::silences::covered_text;
use super::status_card::StatusCard;
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::frame::Frame;
use crate::console::request_context::{RequestContext, redirect};
use crate::console::text::{Time, count, number};

const INCIDENTS: u32 = 5;
const EVENTS: u32 = 8;
const WINDOWS: usize = 5;

#[derive(Template)]
#[template(path = "console/overview.html")]
struct Overview<'a> {
    frame: Frame<'a>,
    /// Incidents are open, and there is no receiver.
    is_unheard: bool,
    pending_upgrade: Option<String>,
    status_cards: Vec<StatusCard>,
    incidents: IncidentRows,
    open_incidents: String,
    map: Option<FleetMap>,
    first_steps: FirstSteps,
    events: EventList,
    silenced: String,
    windows: Vec<RunningSilence>,
}

struct RunningSilence {
    /// Its name and its author.
    title: String,
    clusters: String,
    end: Option<Time>,
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    if !context.may(rpcs::FLEET_SUMMARY) && context.may(rpcs::MANAGEMENT_GET_OWN_ACCESS) {
        return Ok(redirect(super::own_clusters::PATH));
    }
    let summary = context.fleet().summary(SummaryRequest {}).await?.into_inner();
    let silenced = silenced_clusters(&summary);

    let one_of_each = ListIncidentsRequest { limit_per_alert: 1, ..Default::default() };
    let one_of_each = IncidentList::from(context.incident().list(one_of_each).await?.into_inner());
    let about = |topics: &'static [Topic]| {
        one_of_each.incidents.iter().filter(|it| topics.contains(&it.topic))
    };

    let incidents = ListIncidentsRequest { limit: INCIDENTS, ..Default::default() };
    let group = async {
        let may = context.may(rpcs::REPLICA_GROUP);
        if may { context.replica().group(GroupStatusRequest {}).await.ok() } else { None }
    };
    let (group, report, incidents, clusters, events) = futures::join!(
        group,
        async {
            context.fleet().report(ReportRequest { page_size: 1, ..Default::default() }).await
        },
        async { context.incident().list(incidents).await },
        all_clusters(context, &summary),
        events::newest(context, EventsRequest { last: EVENTS, ..Default::default() }),
    );
    let incidents = IncidentList::from(incidents?.into_inner());
    let clusters = clusters?;
    let group = group.map(Response::into_inner);
    let pending_upgrade = group.as_ref().and_then(PendingUpgrade::of).map(|it| it.text());
    let health = group.and_then(|group| group.health);
    // There is no report while the group is upgraded.
    let license = report.ok().map(Response::into_inner).and_then(|report| report.license);
    let mut status_cards = vec![
        StatusCard::of_group(context, health.as_ref()).with_worst(about(&[Topic::Server])),
        StatusCard::of_fleet(&summary).with_worst(about(&[
            Topic::Outage,
            Topic::Cluster,
            Topic::Disruption,
        ])),
    ];
    if let Some(license) = license.map(License::from) {
        status_cards.push(StatusCard::of_license(context, &license, about(&[Topic::License])));
    }

    let silences =
        if silenced > 0 { super::silences::list(context, "").await? } else { Vec::new() };
    let running = silences.iter().filter(|it| !it.waiting);
    let windows = running.take(WINDOWS).map(|it| RunningSilence {
        title: format!("{}{}", shown_name(it), by_author(&it.author)),
        clusters: covered_text(it),
        end: it.end.map(|_| context.relative(it.end)),
    });
    Ok(context.show(&Overview {
        frame: Frame {
            critical: critical(&incidents),
            ..context.frame("Overview", muster("status"))
        },
        pending_upgrade,
        is_unheard: summary.receivers == 0 && !incidents.incidents.is_empty(),
        status_cards,
        open_incidents: number(incidents.counts.iter().map(|part| part.incidents).sum()),
        incidents: IncidentRows::new(context, &incidents.incidents),
        map: (summary.total > 0)
            .then(|| FleetMap::new(context, &summary.liveness_counts, &clusters)),
        first_steps: FirstSteps::of(context),
        events: EventList::new(context, &events?),
        silenced: count(silenced, "cluster"),
        windows: windows.collect(),
    }))
}

/// None if the map does not show single clusters.
async fn all_clusters(
    context: &RequestContext,
    summary: &SummaryResponse,
) -> Result<Vec<Cluster>, Status> {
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
    Ok(Cluster::all(context.fleet().list(request).await?.into_inner().clusters))
}
