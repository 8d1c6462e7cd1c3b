//! The output of `muster silence list`.

use std::time::Duration;

use muster_base::calendar::Zone;
use muster_proto::v1::{FleetCluster, MaintenanceWindow, SummaryResponse};
use muster_text::format_duration;
use muster_views::fleet::maintenance_text;
use muster_views::urgency;
use prost_types::Timestamp;
use serde_json::{Value, json};

use crate::arguments::listing::{Listing, table_rows};
use crate::cluster::json::time_json;
use crate::format::changes::Settings;
use crate::format::relative_time::{in_future, milliseconds_between, whole_seconds};
use crate::format::table::{or_dash, table};

const RUNNING_HEADER: [&str; 5] = ["NAME", "CLUSTERS", "START", "END", "REASON"];

pub(super) struct Silences {
    pub(super) summary: SummaryResponse,
    /// The clusters that are silenced without a maintenance. Their IDs serve as names.
    pub(super) muted: Vec<FleetCluster>,
}

impl Silences {
    pub(super) fn listing(mut self) -> Listing {
        let mut json = windows_json(&self.summary);
        let muted_json = |cluster: &FleetCluster| json!({ "id": cluster.id, "end": time_json(cluster.muted_until.as_ref()), "reason": cluster.mute_reason });
        if let Some(fields) = json.as_object_mut() {
            fields.insert("muted".to_owned(), self.muted.iter().map(muted_json).collect());
        }

        self.summary.maintenance.sort_by_key(urgency::of_maintenance);
        let now = self.summary.time.as_ref();
        let mut text = format_windows(&self.summary);
        let muted: Vec<_> = self.muted.iter().map(|cluster| muted_row(cluster, now)).collect();
        if !muted.is_empty() {
            text.extend(["\nSilenced without a maintenance:\n", &table(RUNNING_HEADER, &muted)]);
        }

        // For a pipe, the planned silences get the same columns as the others.
        let windows = self.summary.maintenance.iter().chain(&self.summary.cluster_maintenance);
        let rows: Vec<_> = windows.map(|window| running_row(window, now)).chain(muted).collect();
        let mut names: Vec<String> =
            rows.iter().map(|[name, ..]| name.clone()).filter(|name| name != "-").collect();
        names.sort();
        names.dedup();
        Listing { names, text, rows: table_rows(&table(RUNNING_HEADER, &rows), rows.len()), json }
    }
}

fn muted_row(cluster: &FleetCluster, now: Option<&Timestamp>) -> [String; 5] {
    let end = cluster
        .muted_until
        .as_ref()
        .map(|end| format!("{} ({})", whole_seconds(Some(end)), in_future(Some(end), now)));
    let end = end.unwrap_or_else(|| "never".to_owned());
    [cluster.id.clone(), cluster.id.clone(), "-".to_owned(), end, or_dash(&cluster.mute_reason)]
}

/// With times in this zone. A schedule determines the start and the end, so they are left out then.
pub(super) fn settings(window: &MaintenanceWindow, zone: Zone) -> Settings {
    let recurs = !window.schedule.is_empty();
    let time = |time: Option<Timestamp>| match time {
        _ if recurs => String::new(),
        Some(time) => zone.describe(time.seconds),
        None => "now".to_owned(),
    };
    vec![
        ("clusters", clusters_text(window)),
        ("start", time(window.start)),
        ("end", time(window.end)),
        ("schedule", window.schedule.clone()),
        ("duration", if recurs { format_duration(duration_ms(window)) } else { String::new() }),
        ("time zone", time_zone(window).to_owned()),
        ("reason", window.reason.clone()),
    ]
}

/// What is running, and then what starts later. A recurring silence can be in both tables.
fn format_windows(summary: &SummaryResponse) -> String {
    let now = summary.time.as_ref();
    let running = summary.maintenance.iter().chain(&summary.cluster_maintenance);
    let running = running.filter(|window| !window.waiting);
    let rows: Vec<_> = running.map(|window| running_row(window, now)).collect();
    let running = table(RUNNING_HEADER, &rows);
    let mut text = format!("{running}{}\n", maintenance_text(summary));

    let planned = summary.maintenance.iter().filter(|it| it.waiting || !it.schedule.is_empty());
    let planned: Vec<_> = planned.map(|window| planned_row(window, now)).collect();
    if !planned.is_empty() {
        let header = ["NAME", "CLUSTERS", "NEXT START", "FOR", "SCHEDULE", "TIME ZONE", "REASON"];
        text.extend(["\nPlanned:\n", &table(header, &planned)]);
    }
    text
}

fn running_row(window: &MaintenanceWindow, now: Option<&Timestamp>) -> [String; 5] {
    let end = window.end.as_ref();
    [
        or_dash(&window.name),
        clusters_text(window),
        whole_seconds(window.start.as_ref()),
        format!("{} ({})", whole_seconds(end), in_future(end, now)),
        or_dash(&window.reason),
    ]
}

fn planned_row(window: &MaintenanceWindow, now: Option<&Timestamp>) -> [String; 7] {
    let next = window.next_start.as_ref();
    let next = next.map(|at| format!("{} ({})", window.next_start_local, in_future(Some(at), now)));
    [
        window.name.clone(),
        clusters_text(window),
        or_dash(&next.unwrap_or_default()),
        format_duration(duration_ms(window)),
        or_dash(&window.schedule),
        time_zone(window).to_owned(),
        or_dash(&window.reason),
    ]
}

fn clusters_text(window: &MaintenanceWindow) -> String {
    match (window.clusters.as_slice(), window.selector.as_str()) {
        ([], "") => "all".to_owned(),
        ([], selector) => selector.to_owned(),
        (ids, _) => ids.join(", "),
    }
}

fn time_zone(window: &MaintenanceWindow) -> &str {
    if window.time_zone.is_empty() { "UTC" } else { &window.time_zone }
}

/// For a recurring window, this is the duration of a whole occurrence.
fn duration_ms(window: &MaintenanceWindow) -> u64 {
    match window.duration.and_then(|it| Duration::try_from(it).ok()) {
        Some(duration) => u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
        None => {
            milliseconds_between(&window.start.unwrap_or_default(), &window.end.unwrap_or_default())
        }
    }
}

fn windows_json(summary: &SummaryResponse) -> Value {
    let windows = summary.maintenance.iter().map(|window| {
        json!({
            "name": window.name,
            "selector": window.selector,
            "ids": window.clusters,
            "running": !window.waiting,
            "start": time_json(window.start.as_ref()),
            "end": time_json(window.end.as_ref()),
            "reason": window.reason,
            "schedule": window.schedule,
            "time_zone": time_zone(window),
            "duration_ms": duration_ms(window),
            "next_start": window.next_start.map(|_| &window.next_start_local),
        })
    });
    let single = summary.cluster_maintenance.iter().map(|it| {
        json!({
            "id": it.clusters.first(),
            "name": it.name,
            "start": time_json(it.start.as_ref()),
            "end": time_json(it.end.as_ref()),
            "reason": it.reason,
        })
    });
    json!({
        "maintenance": windows.collect::<Vec<_>>(),
        "single_clusters": single.collect::<Vec<_>>(),
        "clusters": summary.in_maintenance,
    })
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::cluster::json::tests::{NOW, ago};

    #[test]
    fn windows_are_listed_with_their_end_and_their_next_start() {
        let all = MaintenanceWindow {
            name: "all".to_owned(),
            start: ago(60),
            end: ago(-7_140),
            ..MaintenanceWindow::default()
        };
        let nightly = MaintenanceWindow {
            name: "nightly".to_owned(),
            selector: "region=eu".to_owned(),
            reason: "new release".to_owned(),
            schedule: "0 2 * * *".to_owned(),
            time_zone: "Europe/Berlin".to_owned(),
            duration: Some(prost_types::Duration { seconds: 1800, nanos: 0 }),
            waiting: true,
            next_start: ago(-15_600),
            next_start_local: "2021-05-22T02:00:00+02:00".to_owned(),
            ..MaintenanceWindow::default()
        };
        let clusters = vec!["lab".to_owned()];
        let single =
            MaintenanceWindow { name: "disk".to_owned(), clusters, start: None, ..all.clone() };
        let summary = SummaryResponse {
            maintenance: vec![all, nightly],
            cluster_maintenance: vec![single],
            total: 7,
            in_maintenance: 7,
            time: Some(NOW),
            ..SummaryResponse::default()
        };
        expect![[r#"
            NAME  CLUSTERS  START                 END                              REASON
            all   all       2021-05-21T19:39:00Z  2021-05-21T21:39:00Z (in 1h59m)  -
            disk  lab       -                     2021-05-21T21:39:00Z (in 1h59m)  -
            7 of 7 clusters are in maintenance

            Planned:
            NAME     CLUSTERS   NEXT START                            FOR     SCHEDULE   TIME ZONE      REASON
            nightly  region=eu  2021-05-22T02:00:00+02:00 (in 4h20m)  30m00s  0 2 * * *  Europe/Berlin  new release
        "#]]
        .assert_eq(&format_windows(&summary));
        let json = windows_json(&summary);
        assert_eq!(json["maintenance"][0]["next_start"], Value::Null);
        assert_eq!(json["maintenance"][1]["next_start"], "2021-05-22T02:00:00+02:00");
        assert_eq!(json["single_clusters"][0]["id"], "lab");
    }
}
