//! Clusters as CSV, the same in the command line and in the console. The columns and values are released.

use muster_state::selector::REGION;
use muster_text::csv;

use crate::cluster::{Cluster, Flag};
use crate::fleet::{liveness_name, rfc3339, source_name, state_name};

type Column = (&'static str, fn(&Cluster) -> String);

/// Lists the keys of the region and of the labels whose values come only from the agent.
pub const REPORTED_COLUMN: &str = "from_agent_ignored_by_policies";

const COLUMNS: [Column; 21] = [
    ("id", |it| it.id.clone()),
    ("state", |it| state_name(it.state).to_owned()),
    ("state_since", |it| rfc3339(it.state_since)),
    ("missed", |it| it.missed.to_string()),
    ("last_heartbeat", |it| rfc3339(it.last_heartbeat)),
    ("next_state", |it| state_name(it.next_state).to_owned()),
    ("next_state_at", |it| rfc3339(it.next_state_at)),
    ("region", |it| it.region.clone()),
    ("tier", |it| it.tier.clone()),
    ("labels", |it| it.label_pairs().join(",")),
    ("version", |it| it.version.clone()),
    ("auth_enabled", |it| it.auth_enabled.to_string()),
    ("address", |it| it.address.clone()),
    ("interval_ms", |it| it.interval.map_or_default(|it| it.as_millis().to_string())),
    ("interval_source", |it| source_name(it.interval_source).to_owned()),
    ("maintenance_until", |it| rfc3339(it.maintenance_until)),
    ("muted", |it| it.muted.to_string()),
    ("reason", reason),
    ("managed", |it| it.managed.to_string()),
    (REPORTED_COLUMN, reported_keys),
    ("liveness", |it| liveness_name(it.liveness).to_owned()),
];

pub fn column_names() -> [&'static str; COLUMNS.len()] {
    COLUMNS.map(|(name, _)| name)
}

pub fn header() -> String {
    csv::line(column_names())
}

pub fn rows<'a>(clusters: impl IntoIterator<Item = &'a Cluster>) -> String {
    let row =
        |cluster| csv::line(COLUMNS.map(|(_, cell)| cell(cluster)).iter().map(String::as_str));
    clusters.into_iter().map(row).collect()
}

/// The filters of spreadsheets look for the released words for a silence.
fn reason(cluster: &Cluster) -> String {
    cluster.remarks(|flag| match (flag, cluster.maintenance_until.is_some(), cluster.muted) {
        (Flag::Silenced, true, true) => "in maintenance, muted",
        (Flag::Silenced, true, false) => "in maintenance",
        (Flag::Silenced, false, _) => "muted",
        _ => flag.text(),
    })
}

/// Such as `region,team`.
fn reported_keys(cluster: &Cluster) -> String {
    let region = cluster.region_reported.then_some(REGION);
    let labels = cluster.reported_labels.iter().map(String::as_str);
    region.into_iter().chain(labels).collect::<Vec<_>>().join(",")
}
