//! The availability report: its periods, figures and CSV format.

use std::ops::Range;

use muster_proto::v1::{Availability, ClusterDowntime, ClusterReport, ReportResponse};
use muster_text::{csv, parse_time};
use prost_types::{Duration, Timestamp};

use crate::fleet::{liveness_name, rfc3339, state_name};

/// The calendar month `2030-01` in UTC.
pub fn parse_month(text: &str) -> Result<Range<Timestamp>, &'static str> {
    let first_day = parse_time(&format!("{}-01T00:00:00Z", text.trim()));
    let first_day = first_day.ok_or("must be a month such as 2030-01")?;
    let days = i64::from(first_day.month().length(first_day.year()));
    let start = first_day.unix_timestamp();
    let end = start + days * 24 * 60 * 60;
    Ok(Timestamp { seconds: start, nanos: 0 }..Timestamp { seconds: end, nanos: 0 })
}

pub fn milliseconds(duration: Option<Duration>) -> Option<u64> {
    std::time::Duration::try_from(duration?).ok()?.as_millis().try_into().ok()
}

/// The state of the cluster now, or `DELETED`.
pub fn report_state(cluster: &ClusterReport) -> &'static str {
    if cluster.deleted_at.is_some() { "DELETED" } else { state_name(cluster.state()) }
}

/// Whether the cluster is up, down or unknown now, or `deleted`.
pub fn report_liveness(cluster: &ClusterReport) -> &'static str {
    if cluster.deleted_at.is_some() { "deleted" } else { liveness_name(cluster.liveness()) }
}

/// The downtimes of a cluster, oldest first. Those that directly follow each other are one outage
/// with several causes, as in its availability.
pub fn outages(cluster: &ClusterReport) -> Vec<ClusterDowntime> {
    let mut outages: Vec<ClusterDowntime> = Vec::new();
    for next in &cluster.downtimes {
        let earlier =
            outages.last_mut().filter(|it| it.end == next.start && it.planned == next.planned);
        let Some(outage) = earlier else {
            outages.push(next.clone());
            continue;
        };
        outage.end = next.end;
        if !outage.cause.contains(&next.cause) {
            outage.cause.extend(["; then ", &next.cause]);
        }
        if outage.component.is_empty() {
            outage.component.clone_from(&next.component);
        }
    }

    // The first periods of a long outage are only in the totals of their days.
    if let [only] = outages.as_mut_slice()
        && only.end.is_none()
    {
        only.start = cluster.outage_start.or(only.start);
    }
    outages
}

/// The end of the time that the figures of a cluster cover, in a report that ends at `until`.
pub fn covered_until(cluster: &ClusterReport, until: Option<Timestamp>) -> Option<Timestamp> {
    cluster.deleted_at.into_iter().chain(until).min_by_key(|time| (time.seconds, time.nanos))
}

/// The availability of several clusters in a report that ends at `until`. Each one counts by the time
/// that its own figure covers, so a cluster that existed for a minute hardly matters.
pub fn total_up_ppm(clusters: &[&ClusterReport], until: Option<Timestamp>) -> Option<u32> {
    let mut weighted: u128 = 0;
    let mut total: u128 = 0;
    for (up_ppm, measured_ms) in clusters.iter().filter_map(|cluster| measurement(cluster, until)) {
        weighted += u128::from(up_ppm) * u128::from(measured_ms);
        total += u128::from(measured_ms);
    }
    weighted.checked_div(total)?.try_into().ok()
}

/// The availability of a cluster, and the milliseconds that it refers to. Those exclude planned
/// downtime and outages of Muster.
fn measurement(cluster: &ClusterReport, until: Option<Timestamp>) -> Option<(u32, u64)> {
    let known = cluster.availability?;
    let ms = |duration| milliseconds(duration).unwrap_or_default();
    let span = covered_until(cluster, until)?.seconds.abs_diff(known.since?.seconds) * 1000;
    let measured = span.saturating_sub(ms(known.planned_downtime) + excused_ms(&known));
    Some((known.up_ppm?, measured.max(1)))
}

/// The unknown time consists of the unconfirmed downtime, and of this time in Muster's outages.
pub fn excused_ms(known: &Availability) -> u64 {
    let ms = |duration| milliseconds(duration).unwrap_or_default();
    (ms(known.unknown_time) + ms(known.confirmed_downtime)).saturating_sub(ms(known.downtime))
}

/// Says so if the report lacks deleted clusters.
pub fn forgotten_clusters(report: &ReportResponse) -> Option<String> {
    let until = rfc3339(Some(report.forgotten_until?));
    Some(format!(
        "The report lacks clusters that were deleted up to {until}, which are no longer stored."
    ))
}

pub fn percent(up_ppm: u32) -> f64 {
    f64::from(up_ppm) / 10_000.0
}

pub fn csv_header() -> String {
    csv::line([
        "id",
        "state",
        "region",
        "tier",
        "version",
        "uses_license",
        "since",
        "until",
        "availability_percent",
        "downtime_ms",
        "downtimes",
        "planned_downtime_ms",
        "confirmed_downtime_ms",
        "unknown_ms",
        "liveness",
    ])
}

pub fn csv_rows(report: &ReportResponse) -> String {
    report.clusters.iter().map(|cluster| csv_row(cluster, report.until)).collect()
}

fn csv_row(cluster: &ClusterReport, until: Option<Timestamp>) -> String {
    let uses_license = cluster.uses_license.to_string();
    let state = report_state(cluster);
    let facts =
        [&cluster.id, state, &cluster.region, &cluster.tier, &cluster.version, &uses_license];

    let duration = |duration| milliseconds(duration).map_or_default(|it| it.to_string());
    let figures = cluster.availability.map(|known| {
        [
            rfc3339(known.since),
            rfc3339(covered_until(cluster, until)),
            // `Debug` keeps the decimal point of `100.0`, as the JSON output does.
            known.up_ppm.map_or_default(|ppm| format!("{:?}", percent(ppm))),
            duration(known.downtime),
            known.downtimes.to_string(),
            duration(known.planned_downtime),
            duration(known.confirmed_downtime),
            duration(known.unknown_time),
        ]
    });
    let figures = figures.unwrap_or_default();
    let figures = figures.iter().map(String::as_str);
    csv::line(facts.into_iter().chain(figures).chain([report_liveness(cluster)]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_with_changing_causes_is_one_outage() {
        let at = |seconds| Timestamp { seconds, nanos: 0 };
        let period = |start, end: Option<i64>, cause: &str| ClusterDowntime {
            start: Some(at(start)),
            end: end.map(at),
            cause: cause.to_owned(),
            ..ClusterDowntime::default()
        };
        let downtimes = vec![
            period(1, Some(2), "etcd"),
            period(2, Some(3), "database"),
            period(5, None, "etcd"),
        ];
        let mut cluster = ClusterReport { downtimes, ..ClusterReport::default() };
        assert_eq!(
            outages(&cluster),
            [period(1, Some(3), "etcd; then database"), period(5, None, "etcd")]
        );

        cluster.downtimes.drain(..2);
        cluster.outage_start = Some(at(4));
        assert_eq!(outages(&cluster), [period(4, None, "etcd")]);
    }

    #[test]
    fn totals_weigh_each_cluster_by_its_measured_time() {
        let at = |seconds| Some(Timestamp { seconds, nanos: 0 });
        let cluster = |up_ppm, planned, deleted_at| ClusterReport {
            deleted_at,
            availability: Some(Availability {
                since: at(0),
                up_ppm: Some(up_ppm),
                planned_downtime: Some(Duration { seconds: planned, nanos: 0 }),
                ..Default::default()
            }),
            ..ClusterReport::default()
        };
        let healthy = cluster(1_000_000, 10, None);
        let short_lived = cluster(0, 0, at(10));
        let unmeasured = ClusterReport::default();

        assert_eq!(total_up_ppm(&[&healthy, &short_lived, &unmeasured], at(1000)), Some(990_000));
        assert_eq!(total_up_ppm(&[&unmeasured], at(1000)), None);
    }

    #[test]
    fn a_month_ends_where_the_next_one_starts() {
        for (month, next) in [("2028-02", "2028-03"), ("2030-12", "2031-01")] {
            assert_eq!(parse_month(month).unwrap().end, parse_month(next).unwrap().start);
        }
        for invalid in ["2030-13", "2030", "2030-01-05", "January"] {
            parse_month(invalid).unwrap_err();
        }
    }
}
