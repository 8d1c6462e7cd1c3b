//! The output of `muster silence list` and `describe`.

use crate::format::table::yes_or_no;
use muster_views::configuration::in_files_text;
use std::time::Duration;

use muster_base::calendar::Zone;
use muster_proto::v1::{MaintenanceWindow, SummaryResponse};
use muster_system::saturating_cast;
use muster_text::format_duration;
use muster_views::fleet::silenced_text;
use muster_views::silences::message::{log_time, next_starts_text};
use muster_views::silences::{is_maintenance, shown_name};
use muster_views::urgency;
use prost_types::Timestamp;
use serde::Serialize;

use crate::arguments::listing::Listing;
use crate::format::changes::Settings;
use crate::format::go_format::time_json;
use crate::format::relative_time::{in_future, milliseconds_between, whole_seconds};
use crate::format::table::{Table, properties};
use crate::output;

pub(super) struct Silences {
    pub(super) entries: Vec<MaintenanceWindow>,
    pub(super) summary: SummaryResponse,
}

#[derive(Serialize)]
pub(super) struct SilencesJson {
    silences: Vec<SilenceJson>,
    clusters: u64,
}

impl Silences {
    pub(super) fn listing(mut self) -> Listing {
        let json = output::to_json(self.json());
        self.entries.sort_by_key(urgency::of_maintenance);

        // For a pipe, the planned silences get the same columns as the others.
        let rows = running_table(&self.entries, self.summary.time.as_ref()).rows();
        let mut names: Vec<String> =
            self.entries.iter().map(|it| shown_name(it).to_owned()).collect();
        names.sort();
        names.dedup();
        let text = tables(&self.entries, &self.summary);
        Listing { names, text, rows, json }
    }

    pub(super) fn json(&self) -> SilencesJson {
        SilencesJson {
            silences: self.entries.iter().map(silence_json).collect(),
            clusters: self.summary.in_maintenance,
        }
    }

    /// Times are in the zone of the silence, or else in the `local` one.
    pub(super) fn description(&self, local: Zone) -> String {
        let with_zone = self.entries.iter().find(|it| !it.time_zone.is_empty());
        let zone = with_zone.and_then(|it| it.time_zone.parse().ok()).unwrap_or(local);
        let describe = |silence: &MaintenanceWindow| {
            let state = if silence.waiting { "planned" } else { "running" };
            let mut lines =
                vec![("name", shown_name(silence).to_owned()), ("state", state.to_owned())];
            lines.extend(settings(silence, zone));
            let now = log_time(self.summary.time.unwrap_or_default());
            lines.push(("next starts", next_starts_text(silence, now)));
            lines.push(("in files", in_files_text(silence.declared).to_owned()));
            lines.retain(|(_, value)| !value.is_empty());
            properties(&lines)
        };
        self.entries.iter().map(describe).collect::<Vec<_>>().join("\n")
    }
}

/// With times in this zone. For a schedule, they are those of the running or next occurrence.
pub(super) fn settings(silence: &MaintenanceWindow, zone: Zone) -> Settings {
    let recurs = !silence.schedule.is_empty();
    let time = |time: Option<Timestamp>| time.map(|it| zone.describe(it.seconds));
    vec![
        ("clusters", clusters_text(silence)),
        ("start", time(silence.start).unwrap_or_default()),
        ("end", time(silence.end).unwrap_or_else(|| "never".to_owned())),
        ("schedule", silence.schedule.clone()),
        ("duration", if recurs { format_duration(duration_ms(silence)) } else { String::new() }),
        ("time zone", if recurs { time_zone(silence) } else { &silence.time_zone }.to_owned()),
        ("maintenance", maintenance_flag(silence)),
        ("author", silence.author.clone()),
        ("reason", silence.reason.clone()),
    ]
}

/// What is running, and then what starts later. A recurring silence can be in both tables.
fn tables(entries: &[MaintenanceWindow], summary: &SummaryResponse) -> String {
    let now = summary.time.as_ref();
    let running = running_table(entries.iter().filter(|it| !it.waiting), now);
    let planned = Table::of(entries.iter().filter(|it| it.waiting || !it.schedule.is_empty()))
        .column("NAME", |it| &it.name)
        .column("CLUSTERS", clusters_text)
        .optional("NEXT START", |it| Some(future_text(&it.next_start?, now)))
        .column("FOR", |it| format_duration(duration_ms(it)))
        .column("SCHEDULE", |it| &it.schedule)
        .column("TIME ZONE", time_zone)
        .column("REASON", |it| &it.reason)
        .column("AUTHOR", |it| &it.author)
        .column("MAINTENANCE", maintenance_flag)
        .column("IN FILES", |it| yes_or_no(it.declared));
    format!("{}{}\n{}", running.text(), silenced_text(summary), planned.section("\nPlanned:"))
}

fn running_table<'a>(
    silences: impl IntoIterator<Item = &'a MaintenanceWindow>,
    now: Option<&Timestamp>,
) -> Table<&'a MaintenanceWindow> {
    Table::of(silences)
        .column("NAME", shown_name)
        .column("CLUSTERS", clusters_text)
        .column("START", |it| whole_seconds(it.start.as_ref()))
        .column("END", |it| it.end.map_or("never".to_owned(), |end| future_text(&end, now)))
        .column("REASON", |it| &it.reason)
        .column("AUTHOR", |it| &it.author)
        .column("MAINTENANCE", maintenance_flag)
        .column("IN FILES", |it| yes_or_no(it.declared))
}

fn future_text(time: &Timestamp, now: Option<&Timestamp>) -> String {
    format!("{} ({})", whole_seconds(Some(time)), in_future(Some(time), now))
}

fn maintenance_flag(silence: &MaintenanceWindow) -> String {
    yes_or_no(is_maintenance(silence)).to_owned()
}

fn clusters_text(silence: &MaintenanceWindow) -> String {
    match (silence.clusters.as_slice(), silence.selector.as_str()) {
        ([], "") => "all".to_owned(),
        ([], selector) => selector.to_owned(),
        (ids, _) => ids.join(", "),
    }
}

fn time_zone(silence: &MaintenanceWindow) -> &str {
    if silence.time_zone.is_empty() { "UTC" } else { &silence.time_zone }
}

/// For a recurring silence, this is the duration of a whole occurrence.
fn duration_ms(silence: &MaintenanceWindow) -> u64 {
    match silence.duration.and_then(|it| Duration::try_from(it).ok()) {
        Some(duration) => saturating_cast::<u64>(duration.as_millis()),
        None => milliseconds_between(
            &silence.start.unwrap_or_default(),
            &silence.end.unwrap_or_default(),
        ),
    }
}

#[derive(Serialize)]
struct SilenceJson {
    name: String,
    author: String,
    selector: String,
    ids: Vec<String>,
    running: bool,
    maintenance: bool,
    start: Option<String>,
    end: Option<String>,
    reason: String,
    schedule: String,
    time_zone: String,
    duration_ms: Option<u64>,
    next_start: Option<String>,
    declared: bool,
}

fn silence_json(silence: &MaintenanceWindow) -> SilenceJson {
    SilenceJson {
        name: shown_name(silence).to_owned(),
        author: silence.author.clone(),
        selector: silence.selector.clone(),
        ids: silence.clusters.clone(),
        running: !silence.waiting,
        maintenance: is_maintenance(silence),
        start: time_json(silence.start.as_ref()),
        end: time_json(silence.end.as_ref()),
        reason: silence.reason.clone(),
        schedule: silence.schedule.clone(),
        time_zone: time_zone(silence).to_owned(),
        duration_ms: silence.start.and(silence.end).map(|_| duration_ms(silence)),
        next_start: silence.next_start.map(|_| silence.next_start_local.clone()),
        declared: silence.declared,
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use serde_json::Value;

    use super::*;
    use crate::cluster::examples::{NOW, ago};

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
        let single = MaintenanceWindow {
            name: "disk".to_owned(),
            clusters,
            start: None,
            immediate: true,
            ..all.clone()
        };
        let entries = vec![all, nightly, single];
        let summary = SummaryResponse {
            total: 7,
            silenced_clusters: Some(7),
            time: Some(NOW),
            ..SummaryResponse::default()
        };
        expect![[r#"
            NAME  CLUSTERS  START                 END                              REASON  AUTHOR  MAINTENANCE  IN FILES
            all   all       2021-05-21T19:39:00Z  2021-05-21T21:39:00Z (in 1h59m)  -       -       yes          no
            disk  lab       -                     2021-05-21T21:39:00Z (in 1h59m)  -       -       yes          no
            7 of 7 clusters are silenced

            Planned:
            NAME     CLUSTERS   NEXT START                       FOR  SCHEDULE   TIME ZONE      REASON       AUTHOR  MAINTENANCE  IN FILES
            nightly  region=eu  2021-05-22T00:00:00Z (in 4h20m)  30m  0 2 * * *  Europe/Berlin  new release  -       yes          no
        "#]]
        .assert_eq(&tables(&entries, &summary));
        let json = output::to_json(Silences { entries, summary }.json());
        assert_eq!(json["silences"][0]["next_start"], Value::Null);
        assert_eq!(json["silences"][1]["next_start"], "2021-05-22T02:00:00+02:00");
        assert_eq!(json["silences"][2]["ids"][0], "lab");
    }
}
