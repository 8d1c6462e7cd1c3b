//! The availability of the clusters in a period. It accepts the filter of the cluster list.

use std::collections::BTreeMap;

use askama::Template;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use muster_base::calendar::DAY_SECONDS;
use muster_proto::v1::{ClusterReport, ReportRequest, ReportResponse};
use muster_text::format_seconds;
use muster_views::availability::{
    csv_header, csv_rows, excused_ms, forgotten_clusters, total_up_ppm,
};
use muster_views::fleet::rfc3339;
use prost_types::{Duration, Timestamp};
use tonic::{Code, Status};

use super::availability_bar::{AvailabilityBar, LEGEND, Legend, percent_text};
use super::availability_totals::{self, grouped};
use super::section::Section;
use super::{Tab, clusters};
use crate::console::command::{Command, muster};
use crate::console::frame::Frame;
use crate::console::request_context::RequestContext;
use crate::console::text::{Time, cluster_url, count_of, or_dash, sentence};
use crate::console::{Outcome, download};

const PATH: &str = "/console/clusters/report";
/// A browser handles this many rows well. The CSV file has no limit.
const CLUSTERS_MAX: usize = 2000;

#[derive(Template)]
#[template(path = "console/availability_report.html")]
struct AvailabilityReport<'a> {
    frame: Frame<'a>,
    tabs: Vec<Tab>,
    /// Why the period is invalid.
    error: String,
    since: Time,
    until: Time,
    /// The filter of the cluster list, as flags.
    filter_flags: Command,
    is_incomplete: bool,
    forgotten: Option<String>,
    totals: Option<Section>,
    groups: Vec<Group>,
    legend: Legend,
    export_url: String,
}

struct Group {
    title: String,
    summary: String,
    rows: Vec<Row>,
}

struct Row {
    id: String,
    /// Empty for a deleted cluster.
    url: String,
    region: String,
    bar: AvailabilityBar,
    outages: u32,
    downtime: String,
    /// The unknown time that lowers the availability, and the excused one.
    unknown: String,
    maintenance: String,
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    let (report, error) = match fetch(context).await {
        Ok(report) => (report, String::new()),
        Err(status) if status.code() == Code::InvalidArgument => {
            (ReportResponse::default(), sentence(status.message()))
        }
        Err(status) => return Err(status),
    };

    let asked = request(context).unwrap_or_default();
    let command = clusters::with_filter(muster("cluster report"), context)
        .flag("--since", &rfc3339(asked.since))
        .flag("--until", &rfc3339(asked.until));
    Ok(context.show(&AvailabilityReport {
        frame: context.frame("Availability report", command).without_updates(),
        tabs: periods(context),
        error,
        since: Time::minute(report.since),
        until: Time::minute(report.until),
        filter_flags: clusters::with_filter(Command::default(), context),
        is_incomplete: !report.next_page_token.is_empty(),
        forgotten: forgotten_clusters(&report),
        totals: availability_totals::section(&report),
        groups: groups(&report, context.get("group")),
        legend: LEGEND,
        export_url: context.url_with("/console/clusters/report.csv", &[]),
    }))
}

pub(in crate::console) async fn export(context: &RequestContext) -> Outcome {
    let rows = pages(context, request(context)?).map_ok(|page| csv_rows(&page));
    download::csv("availability.csv", csv_header(), rows.fuse().boxed_local()).await
}

fn request(context: &RequestContext) -> Result<ReportRequest, Status> {
    let end_of = |day: Timestamp| Timestamp { seconds: day.seconds + DAY_SECONDS, nanos: 0 };
    Ok(ReportRequest {
        filter: Some(clusters::filter(context)?),
        since: parse_day(context.get("from"))?,
        until: parse_day(context.get("to"))?.map(end_of),
        with_deleted: true,
        ..ReportRequest::default()
    })
}

/// The start of the day in UTC; `None` for an empty field.
fn parse_day(text: &str) -> Result<Option<Timestamp>, Status> {
    if text.is_empty() {
        return Ok(None);
    }
    match muster_text::parse_time(&format!("{text}T00:00:00Z")) {
        Some(start) => Ok(Some(Timestamp { seconds: start.unix_timestamp(), nanos: 0 })),
        None => Err(Status::invalid_argument("a day must be written like 2030-01-31")),
    }
}

fn pages(
    context: &RequestContext,
    first: ReportRequest,
) -> impl Stream<Item = Result<ReportResponse, Status>> + use<> {
    stream::try_unfold((context.fleet(), Some(first)), |(mut fleet, request)| async move {
        let Some(request) = request else { return Ok(None) };
        let page = fleet.report(request.clone()).await?.into_inner();
        let page_token = page.next_page_token.clone();
        let next = if page_token.is_empty() {
            None
        } else {
            Some(ReportRequest { page_token, until: page.until, ..request })
        };
        Ok(Some((page, (fleet, next))))
    })
}

async fn fetch(context: &RequestContext) -> Result<ReportResponse, Status> {
    let first = ReportRequest { with_downtimes: true, page_size: 1000, ..request(context)? };
    let mut pages = pages(context, first).boxed_local();
    let mut report = pages.try_next().await?.unwrap_or_default();
    while report.clusters.len() < CLUSTERS_MAX
        && let Some(page) = pages.try_next().await?
    {
        report.clusters.extend(page.clusters);
        report.next_page_token = page.next_page_token;
    }
    Ok(report)
}

/// Links to the usual periods.
fn periods(context: &RequestContext) -> Vec<Tab> {
    let now = muster_text::parse_time(&rfc3339(context.server.now().to_proto()));
    let this_month = now.and_then(|now| now.date().replace_day(1).ok());
    let end_of_last_month = this_month.and_then(time::Date::previous_day);
    let last_month = end_of_last_month.and_then(|day| day.replace_day(1).ok());

    let tab = |name, days: [Option<time::Date>; 2]| {
        let [from, to] = days.map(|day| day.map_or_default(|day| day.to_string()));
        Tab {
            name,
            url: context.url_with(PATH, &[("from", &from), ("to", &to)]),
            count: String::new(),
            is_current: context.get("from") == from && context.get("to") == to,
        }
    };
    vec![
        tab("Last 30 days", [None, None]),
        tab("This month", [this_month, None]),
        tab("Last month", [last_month, end_of_last_month]),
    ]
}

fn groups(report: &ReportResponse, attribute: &str) -> Vec<Group> {
    let members = match attribute {
        "tier" => grouped(report, "Tier", |cluster| &cluster.tier),
        "region" => grouped(report, "Region", |cluster| &cluster.region),
        _ if report.clusters.is_empty() => BTreeMap::new(),
        _ => BTreeMap::from([("Clusters".to_owned(), report.clusters.iter().collect())]),
    };

    let mut groups = Vec::new();
    for (title, mut clusters) in members {
        clusters.sort_by_key(|cluster| up_ppm(cluster).unwrap_or(u32::MAX));
        let rows = clusters.iter().map(|cluster| Row::new(cluster, report)).collect();
        groups.push(Group { title, summary: summary(&clusters, report), rows });
    }

    if let Some(muster) = report.muster.as_ref().filter(|it| it.availability.is_some()) {
        let url = "/console/replicas".to_owned();
        groups.push(Group {
            title: "Muster itself".to_owned(),
            summary: "Its outages do not count against any cluster".to_owned(),
            rows: vec![Row { id: "Muster".to_owned(), url, ..Row::new(muster, report) }],
        });
    }
    groups
}

fn up_ppm(cluster: &ClusterReport) -> Option<u32> {
    cluster.availability?.up_ppm
}

fn summary(clusters: &[&ClusterReport], report: &ReportResponse) -> String {
    let total = count_of(clusters, "cluster");
    match total_up_ppm(clusters, report.until) {
        Some(up_ppm) => format!("{total}, {} available", percent_text(up_ppm)),
        None => format!("{total}, no data in this period"),
    }
}

impl Row {
    fn new(cluster: &ClusterReport, report: &ReportResponse) -> Row {
        let known = cluster.availability.unwrap_or_default();
        let duration = |duration: Option<Duration>| match duration.unwrap_or_default().seconds {
            0 => or_dash(""),
            seconds => format_seconds(seconds.unsigned_abs()),
        };
        Row {
            id: cluster.id.clone(),
            url: if cluster.deleted_at.is_some() {
                String::new()
            } else {
                cluster_url(&cluster.id)
            },
            region: or_dash(&cluster.region),
            bar: AvailabilityBar::new(cluster, report),
            outages: known.downtimes,
            downtime: duration(known.confirmed_downtime),
            unknown: match excused_ms(&known) / 1000 {
                0 => duration(known.unknown_time),
                excused => {
                    let all = known.unknown_time.unwrap_or_default().seconds.unsigned_abs();
                    let counted = format_seconds(all.saturating_sub(excused));
                    format!("{counted}, and {} excused", format_seconds(excused))
                }
            },
            maintenance: duration(known.planned_downtime),
        }
    }
}
