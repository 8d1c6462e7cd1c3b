//! The list of clusters, the most severe first. Its filter is in the URL.

use std::collections::BTreeMap;

use askama::Template;
use futures::{StreamExt as _, stream};
use muster_proto::v1::{
    ClusterFilter, ListOrder, ListRequest, ListResponse, Liveness, LivenessCount, ReportRequest,
    SummaryRequest,
};
use muster_views::cluster::{Cluster, Flag};
use muster_views::cluster_csv;
use muster_views::condition::{LIVENESSES, count_where};
use muster_views::fleet::{STATES, liveness_name, state_name};
use tonic::{Code, Status};

use super::availability_bar::{AvailabilityBar, LEGEND, Legend};
use super::cluster_condition::condition;
use super::first_steps::FirstSteps;
use super::{Choice, PAGE_SIZE, Tab, choices};
use crate::console::command::{Command, muster};
use crate::console::frame::Frame;
use crate::console::request_context::RequestContext;
use crate::console::text::{Badge, Time, cluster_url, count_of, number, or_dash, sentence};
use crate::console::{Outcome, download};

const PATH: &str = "/console/clusters";

#[derive(Template)]
#[template(path = "console/clusters.html")]
struct Clusters<'a> {
    frame: Frame<'a>,
    tabs: Vec<Tab>,
    regions: Vec<Choice>,
    tiers: Vec<Choice>,
    rows: Vec<Row>,
    is_fleet_empty: bool,
    first_steps: FirstSteps,
    is_filtered: bool,
    /// Why the filter is invalid.
    error: String,
    summary: String,
    first_url: Option<String>,
    next_url: Option<String>,
    export_url: String,
    report_url: String,
    legend: Legend,
}

struct Row {
    cluster: Cluster,
    url: String,
    state: Badge,
    /// Empty for a cluster without an outage.
    reason: String,
    flags: Vec<Flag>,
    last_heartbeat: Time,
    availability: AvailabilityBar,
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    let filter = filter(context)?;
    let request = ListRequest {
        page_size: PAGE_SIZE,
        page_token: context.get("after").to_owned(),
        ..request(filter.clone())
    };
    let (list, error) = match context.fleet().list(request).await {
        Ok(list) => (list.into_inner(), String::new()),
        Err(status) if status.code() == Code::InvalidArgument => {
            (ListResponse::default(), sentence(status.message()))
        }
        Err(status) => return Err(status),
    };
    let clusters = Cluster::all(list.clusters);

    let mut bars = availability_bars(context, &clusters).await?;
    let row = |cluster: Cluster| {
        let availability = bars.remove(&cluster.id).unwrap_or_default();
        Row::new(context, cluster, availability)
    };

    let summary = context.fleet().summary(SummaryRequest {}).await?.into_inner();
    let tabs = tabs(context, &filter, &summary.liveness_counts);
    let matching = tabs.iter().find(|tab| tab.is_current && !tab.count.is_empty());
    let shown = count_of(&clusters, "cluster");
    let page_url = |token: &str| context.url_with(PATH, &[("after", token)]);
    Ok(context.show(&Clusters {
        frame: context.frame("Clusters", with_filter(muster("cluster list"), context)),
        summary: match (matching, context.get("after").is_empty()) {
            (Some(tab), _) => format!("{shown} of {}", tab.count),
            (None, true) if list.next_page_token.is_empty() => shown,
            (None, true) => format!("First {shown}"),
            (None, false) => format!("Next {shown}"),
        },
        tabs,
        regions: choices(list.counts.iter().map(|part| part.region.clone()), context.get("region")),
        tiers: choices(list.counts.iter().map(|part| part.tier.clone()), context.get("tier")),
        rows: clusters.into_iter().map(row).collect(),
        is_fleet_empty: list.total == 0 && error.is_empty(),
        first_steps: FirstSteps::of(context),
        is_filtered: filter != ClusterFilter::default(),
        error,
        first_url: (!context.get("after").is_empty()).then(|| page_url("")),
        next_url: (!list.next_page_token.is_empty()).then(|| page_url(&list.next_page_token)),
        export_url: context.url_with("/console/clusters.csv", &[("after", "")]),
        report_url: context.url_with("/console/clusters/report", &[("after", "")]),
        legend: LEGEND,
    }))
}

async fn availability_bars(
    context: &RequestContext,
    clusters: &[Cluster],
) -> Result<BTreeMap<String, AvailabilityBar>, Status> {
    // A filter without IDs would select all clusters.
    if clusters.is_empty() {
        return Ok(BTreeMap::new());
    }
    let ids = clusters.iter().map(|cluster| cluster.id.clone()).collect();
    let request = ReportRequest {
        filter: Some(ClusterFilter { ids, ..ClusterFilter::default() }),
        with_downtimes: true,
        ..ReportRequest::default()
    };
    let report = context.fleet().report(request).await?.into_inner();
    Ok(report
        .clusters
        .iter()
        .map(|it| (it.id.clone(), AvailabilityBar::new(it, &report)))
        .collect())
}

/// The file is ordered by ID, so that a cluster whose state changes meanwhile is listed once.
pub(in crate::console) async fn export(context: &RequestContext) -> Outcome {
    let first =
        ListRequest { filter: Some(filter(context)?), page_size: 1000, ..Default::default() };
    let pages =
        stream::try_unfold((context.fleet(), Some(first)), |(mut fleet, request)| async move {
            let Some(request) = request else { return Ok::<_, Status>(None) };
            let list = fleet.list(request.clone()).await?.into_inner();
            let page_token = list.next_page_token;
            let next = if page_token.is_empty() {
                None
            } else {
                Some(ListRequest { page_token, ..request })
            };
            Ok(Some((cluster_csv::rows(&Cluster::all(list.clusters)), (fleet, next))))
        });
    download::csv("clusters.csv", cluster_csv::header(), pages.fuse().boxed_local()).await
}

fn request(filter: ClusterFilter) -> ListRequest {
    ListRequest {
        filter: Some(filter),
        order: ListOrder::Severity.into(),
        critical_first: true,
        ..Default::default()
    }
}

pub(super) fn filter(context: &RequestContext) -> Result<ClusterFilter, Status> {
    let states = context.get("state").split(',').filter(|name| !name.is_empty()).map(|name| {
        let mut known = STATES.into_iter().chain(LIVENESSES.map(|(_, state)| state));
        let state = known.find(|state| state_name(*state).eq_ignore_ascii_case(name));
        state
            .map(i32::from)
            .ok_or_else(|| Status::invalid_argument("the URL specifies an unknown cluster state"))
    });
    Ok(ClusterFilter {
        states: states.collect::<Result<_, _>>()?,
        regions: listed(context, "region"),
        tiers: listed(context, "tier"),
        selector: context.get("selector").trim().to_owned(),
        version: context.get("version").trim().to_owned(),
        text: context.get("text").trim().to_owned(),
        ..ClusterFilter::default()
    })
}

/// As in a flag of the command line, commas separate the values.
fn listed(context: &RequestContext, name: &str) -> Vec<String> {
    let lists = context.all(name);
    lists.iter().flat_map(|list| list.split(',')).map(str::to_owned).collect()
}

pub(super) fn with_filter(command: Command, context: &RequestContext) -> Command {
    command
        .flag("--state", &context.get("state").to_lowercase())
        .flag("--region", &context.all("region").join(","))
        .flag("--tier", &context.all("tier").join(","))
        .flag("--selector", context.get("selector").trim())
        .flag("--cluster-version", context.get("version").trim())
        .flag("--text", context.get("text").trim())
}

/// The server counts clusters only by liveness, region and tier.
fn tabs(context: &RequestContext, filter: &ClusterFilter, counts: &[LivenessCount]) -> Vec<Tab> {
    let is_counted =
        [&filter.selector, &filter.version, &filter.text].iter().all(|text| text.is_empty());
    let is_in = |wanted: &[String], value: &String| wanted.is_empty() || wanted.contains(value);
    let tab = |state: Option<Liveness>| {
        let clusters = count_where(counts, |part| {
            state.is_none_or(|state| state == part.liveness())
                && is_in(&filter.regions, &part.region)
                && is_in(&filter.tiers, &part.tier)
        });
        let value = state.map_or_default(liveness_name).to_lowercase();
        Tab {
            name: state.map_or("All", |state| Badge::of_liveness(state).text),
            url: context.url_with(PATH, &[("state", &value), ("after", "")]),
            count: if is_counted { number(clusters) } else { String::new() },
            is_current: context.get("state").eq_ignore_ascii_case(&value),
        }
    };
    [None].into_iter().chain(LIVENESSES.map(|(liveness, _)| Some(liveness))).map(tab).collect()
}

impl Row {
    fn new(context: &RequestContext, cluster: Cluster, availability: AvailabilityBar) -> Row {
        // The badge names the state and the component, and the cluster's page has the whole error.
        let reason = condition(context, &cluster).detail;
        let silenced = cluster.silence_end().map(|_| Flag::Silenced);
        let flags =
            cluster.further_flags().filter(|it| *it != Flag::NoIncident || !cluster.has_outage());
        Row {
            url: cluster_url(&cluster.id),
            state: Badge::of_cluster(&cluster),
            reason,
            flags: silenced.into_iter().chain(flags).collect(),
            last_heartbeat: context.relative(cluster.last_heartbeat),
            availability,
            cluster,
        }
    }
}
