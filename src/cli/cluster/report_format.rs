//! A report about the fleet as table, JSON and CSV.

use std::collections::BTreeMap;

use muster_proto::v1::{ClusterDowntime, ClusterReport, DailyTotal, ReportResponse};
use muster_text::format_duration;
use muster_views::availability::{
    covered_until, milliseconds, outages, percent, report_liveness, report_state,
};
use muster_views::license::License;
use serde::Serialize;

use crate::format::go_format::time_json;
use crate::format::relative_time::{milliseconds_between, whole_seconds};
use crate::format::table::{Table, or_dash, properties};

pub(super) fn report_table(report: &ReportResponse) -> String {
    let [since, until] = [&report.since, &report.until].map(|it| whole_seconds(it.as_ref()));
    let license = report.license.clone().map(License::from);
    let summary = properties(&[
        ("period", format!("{since} to {until}")),
        ("clusters", count_text(report)),
        ("muster", or_dash(&report.muster.as_ref().and_then(muster_text).unwrap_or_default())),
        ("license", or_dash(&license.map_or_default(license_text))),
    ]);
    let clusters = Table::of(&report.clusters)
        .column("ID", |it| &it.id)
        .column("STATE", report_liveness)
        .optional("AVAILABILITY", |it| it.availability?.up_ppm.map(percent_text))
        .optional("DOWNTIME", |it| Some(duration(it.availability?.confirmed_downtime)))
        .optional("UNKNOWN", |it| Some(duration(it.availability?.unknown_time)))
        .optional("TIMES", |it| Some(it.availability?.downtimes))
        .optional("PLANNED", |it| Some(duration(it.availability?.planned_downtime)))
        .optional("SINCE", |it| Some(whole_seconds(it.availability?.since.as_ref())))
        .column("REGION", |it| &it.region)
        .column("TIER", |it| &it.tier)
        .column("VERSION", |it| &it.version);
    let versions = Table::of(versions(report))
        .column("VERSION", |(version, _)| version)
        .column("CLUSTERS", |(_, clusters)| clusters);
    [clusters.text(), versions.text(), summary].join("\n")
}

/// The registered clusters of the fleet, without Muster's own registration.
fn fleet(report: &ReportResponse) -> impl Iterator<Item = &ClusterReport> {
    report.clusters.iter().filter(|cluster| !cluster.is_muster && cluster.deleted_at.is_none())
}

fn count_text(report: &ReportResponse) -> String {
    let text = format!("{} of {}", fleet(report).count(), report.total);
    match report.clusters.iter().filter(|cluster| cluster.deleted_at.is_some()).count() {
        0 => text,
        deleted => format!("{text}, and {deleted} deleted"),
    }
}

fn muster_text(muster: &ClusterReport) -> Option<String> {
    let known = muster.availability?;
    let since = whole_seconds(known.since.as_ref());
    let percent = percent_text(known.up_ppm?);
    Some(format!("{percent} available since {since}, down for {}", duration(known.downtime)))
}

/// Rounded down, so that only a cluster without a downtime has 100 %.
fn percent_text(ppm: u32) -> String {
    format!("{}.{:03}%", ppm / 10_000, ppm % 10_000 / 10)
}

fn duration(duration: Option<prost_types::Duration>) -> String {
    match milliseconds(duration) {
        None | Some(0) => "0s".to_owned(),
        Some(milliseconds) => format_duration(milliseconds),
    }
}

fn license_text(license: License) -> String {
    let License { state, expires, clusters, max_clusters, .. } = license;
    let state = state.name();
    if expires.is_none() {
        return state.to_owned();
    }
    let limit = max_clusters.map_or_else(|| "unlimited".to_owned(), |max| max.to_string());
    format!("{state}, {clusters} of {limit} clusters, expiry {}", whole_seconds(expires.as_ref()))
}

/// The number of clusters with each version, the oldest first.
fn versions(report: &ReportResponse) -> Vec<(&str, usize)> {
    let mut counts = BTreeMap::new();
    for cluster in fleet(report) {
        *counts.entry(cluster.version.as_str()).or_default() += 1;
    }
    let mut counts: Vec<(&str, usize)> = counts.into_iter().collect();
    counts.sort_by_cached_key(|(version, _)| {
        let parts = version.split(|it: char| !it.is_ascii_digit());
        parts.filter_map(|part| part.parse().ok()).collect::<Vec<u64>>()
    });
    counts
}

#[derive(Serialize)]
pub(super) struct ReportJson<'a> {
    since: Option<String>,
    until: Option<String>,
    total: u64,
    clusters: Vec<ClusterJson<'a>>,
    versions: Vec<VersionJson<'a>>,
    license: Option<License>,
    muster: Option<ClusterJson<'a>>,
}

#[derive(Serialize)]
struct VersionJson<'a> {
    version: &'a str,
    clusters: usize,
}

pub(super) fn report_json(report: &ReportResponse) -> ReportJson<'_> {
    let clusters = report.clusters.iter().map(|cluster| cluster_json(cluster, report));
    let versions = versions(report).into_iter();
    let versions = versions.map(|(version, count)| VersionJson { version, clusters: count });
    let license = report.license.clone().map(License::from);
    ReportJson {
        since: time_json(report.since.as_ref()),
        until: time_json(report.until.as_ref()),
        total: report.total,
        clusters: clusters.collect(),
        versions: versions.collect(),
        license,
        muster: report.muster.as_ref().map(|muster| cluster_json(muster, report)),
    }
}

#[derive(Serialize)]
struct ClusterJson<'a> {
    id: &'a str,
    state: &'static str,
    region: &'a str,
    tier: &'a str,
    version: &'a str,
    uses_license: bool,
    since: Option<String>,
    until: Option<String>,
    deleted_at: Option<String>,
    availability_percent: Option<f64>,
    downtime_ms: Option<u64>,
    downtimes: Option<u32>,
    planned_downtime_ms: Option<u64>,
    confirmed_downtime_ms: Option<u64>,
    unknown_ms: Option<u64>,
    history: Vec<DowntimeJson<'a>>,
    excused: Vec<DowntimeJson<'a>>,
    daily_totals: Vec<DayJson>,
}

fn cluster_json<'a>(cluster: &'a ClusterReport, report: &ReportResponse) -> ClusterJson<'a> {
    let known = cluster.availability;
    ClusterJson {
        id: &cluster.id,
        state: report_state(cluster),
        region: &cluster.region,
        tier: &cluster.tier,
        version: &cluster.version,
        uses_license: cluster.uses_license,
        since: known.and_then(|it| time_json(it.since.as_ref())),
        until: known.and(time_json(covered_until(cluster, report.until).as_ref())),
        deleted_at: time_json(cluster.deleted_at.as_ref()),
        availability_percent: known.and_then(|it| it.up_ppm).map(percent),
        downtime_ms: known.and_then(|it| milliseconds(it.downtime)),
        downtimes: known.map(|it| it.downtimes),
        planned_downtime_ms: known.and_then(|it| milliseconds(it.planned_downtime)),
        confirmed_downtime_ms: known.and_then(|it| milliseconds(it.confirmed_downtime)),
        unknown_ms: known.and_then(|it| milliseconds(it.unknown_time)),
        history: cluster.downtimes.iter().map(downtime_json).collect(),
        excused: cluster.excused.iter().map(downtime_json).collect(),
        daily_totals: cluster.daily_totals.iter().map(day_json).collect(),
    }
}

#[derive(Serialize)]
struct DayJson {
    start: Option<String>,
    end: Option<String>,
    confirmed_downtime_ms: Option<u64>,
    unknown_ms: Option<u64>,
    planned_downtime_ms: Option<u64>,
}

fn day_json(day: &DailyTotal) -> DayJson {
    DayJson {
        start: time_json(day.start.as_ref()),
        end: time_json(day.end.as_ref()),
        confirmed_downtime_ms: milliseconds(day.confirmed_downtime),
        unknown_ms: milliseconds(day.unknown_time),
        planned_downtime_ms: milliseconds(day.planned_downtime),
    }
}

#[derive(Serialize)]
struct DowntimeJson<'a> {
    start: Option<String>,
    end: Option<String>,
    planned: bool,
    cause: &'a str,
    component: &'a str,
}

fn downtime_json(downtime: &ClusterDowntime) -> DowntimeJson<'_> {
    DowntimeJson {
        start: time_json(downtime.start.as_ref()),
        end: time_json(downtime.end.as_ref()),
        planned: downtime.planned,
        cause: &downtime.cause,
        component: &downtime.component,
    }
}

/// Empty if there was no downtime.
pub(super) fn downtimes_table(report: &ReportResponse) -> String {
    // The length of an old day's total is not the time between its start and its end.
    let mut rows = Vec::new();
    for cluster in &report.clusters {
        for day in &cluster.daily_totals {
            let cause = format!(
                "total of that day; also {} unknown and {} planned",
                duration(day.unknown_time),
                duration(day.planned_downtime)
            );
            let total = ClusterDowntime { start: day.start, cause, ..ClusterDowntime::default() };
            rows.push((&cluster.id, total, duration(day.confirmed_downtime)));
        }

        let mut periods = outages(cluster);
        periods.extend_from_slice(&cluster.excused);
        periods.sort_by_key(|period| period.start.map(|start| (start.seconds, start.nanos)));
        for period in periods {
            let length = match period.start.zip(period.end) {
                Some((start, end)) => format_duration(milliseconds_between(&start, &end)),
                None => "ongoing".to_owned(),
            };
            rows.push((&cluster.id, period, length));
        }
    }
    Table::of(&rows)
        .column("ID", |(id, ..)| id)
        .column("DOWN SINCE", |(_, period, _)| whole_seconds(period.start.as_ref()))
        .column("DURATION", |(.., length)| length)
        .column("PLANNED", |(_, period, _)| if period.planned { "yes" } else { "no" })
        .column("CAUSE", |(_, period, _)| &period.cause)
        .section("")
}
