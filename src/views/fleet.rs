//! Clusters and events as text and as CSV, the same in the command line and in the console.

use std::collections::BTreeMap;

use muster_proto::v1::{
    ClusterCount, ClusterManagement, ClusterState, DriftKind, FleetCluster, FleetEvent,
    FleetIncident, IntervalSource, Liveness, ProbeOutcome, SummaryResponse,
};
use muster_state::fleet::OWN_ID;
use muster_text::{csv, format_duration};
use prost_types::Timestamp;

use crate::management::is_unprotected;

/// The most severe one first, as the server orders clusters.
pub const STATES: [ClusterState; 6] = [
    ClusterState::Lost,
    ClusterState::Missing,
    ClusterState::Late,
    ClusterState::Recovering,
    ClusterState::Pending,
    ClusterState::Healthy,
];

/// Such as `2 of 12 clusters are in maintenance`, without Muster's own registration.
pub fn maintenance_text(summary: &SummaryResponse) -> String {
    let total = summary.total.saturating_sub(u64::from(summary.own_registration.is_some()));
    format!("{} of {total} clusters are in maintenance", summary.in_maintenance.min(total))
}

/// Muster registers itself for its license, but is no cluster to its users.
pub fn is_own_registration(cluster: &FleetCluster) -> bool {
    cluster.id == OWN_ID && cluster.enterprise_server
}

/// Muster registers itself for its license, but is not a cluster to its users. So counts for people omit it.
pub fn subtract_own_registration(
    own: Option<&ClusterCount>,
    total: &mut u64,
    counts: &mut Vec<ClusterCount>,
) {
    let Some(own) = own else { return };
    *total = total.saturating_sub(1);
    for part in counts.iter_mut() {
        if part.state == own.state && part.region == own.region && part.tier == own.tier {
            part.clusters = part.clusters.saturating_sub(1);
        }
    }
    counts.retain(|part| part.clusters > 0);
}

/// Such as `LATE`; empty for an older release, which does not evaluate the health.
pub fn state_name(state: ClusterState) -> &'static str {
    if state == ClusterState::Unspecified {
        return "";
    }
    state.as_str_name().trim_start_matches("CLUSTER_STATE_")
}

/// `up`, `down` or `unknown`; empty for an older release.
pub fn liveness_name(liveness: Liveness) -> &'static str {
    match liveness {
        Liveness::Unspecified => "",
        Liveness::Up => "up",
        Liveness::Down => "down",
        Liveness::Unknown => "unknown",
    }
}

/// The reason of a problem, and why it is not notified; empty for a healthy cluster.
pub fn remarks(cluster: &FleetCluster) -> String {
    let has_problem = cluster.state() != ClusterState::Healthy || !cluster.agent_problem.is_empty();
    let mut remarks = vec![if has_problem { cluster.reason.as_str() } else { "" }];
    remarks.extend(flags(cluster));
    remarks.retain(|remark| !remark.is_empty());
    remarks.join(", ")
}

/// What else an operator must know about the state.
pub fn flags(cluster: &FleetCluster) -> impl Iterator<Item = &str> {
    let has = |test: fn(&ClusterManagement) -> bool| cluster.management.as_ref().is_some_and(test);
    let flags = [
        (has(is_unprotected), "unprotected"),
        (cluster.secret_rejected, "sends a wrong secret"),
        (cluster.unobserved, "unobserved"),
        (cluster.restarting, "restarting"),
        (cluster.probes.iter().any(|it| it.outcome() == ProbeOutcome::Warning), "probe warning"),
        (cluster.flapping, "flapping"),
        (cluster.maintenance_until.is_some(), "in maintenance"),
        (cluster.muted, "muted"),
        (cluster.suppressed, "no incident"),
        (cluster.license_pending, "old license"),
        (has(|it| !it.managed), "agent not installed"),
        (has(|it| !it.problem.is_empty()), "agent cannot apply changes"),
        (
            has(|it| it.drift.iter().any(|drift| drift.kind() != DriftKind::LeftBehind)),
            "policy drift",
        ),
        (has(|it| it.has_newer_state), "newer policies than Muster"),
    ];
    flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, text)| text)
}

/// The [`flags`] that add something to the cluster's condition. One that does not work protects nothing either.
pub fn further_flags(cluster: &FleetCluster) -> impl Iterator<Item = &str> {
    let is_up = cluster.liveness() == Liveness::Up;
    let implied = ["unprotected", "agent cannot apply changes", "no incident"];
    flags(cluster).filter(move |flag| is_up || !implied.contains(flag))
}

pub fn probe_outcome_name(outcome: ProbeOutcome) -> &'static str {
    match outcome {
        ProbeOutcome::NotChecked => "not checked",
        ProbeOutcome::Passed => "ok",
        ProbeOutcome::Warning => "warning",
        ProbeOutcome::Failed => "failed",
    }
}

/// Why a cluster has no results of probes.
pub const NO_PROBES: &str =
    "not checked: this needs an agent of release 0.7.0 or later, and a finalized upgrade of Muster";

/// Whether an agent applies policies and locks there.
pub fn is_managed(cluster: &FleetCluster) -> bool {
    cluster.management.as_ref().is_some_and(|it| it.managed)
}

/// Such as `1h00m (learned)`.
pub fn interval_text(cluster: &FleetCluster) -> String {
    let Some(milliseconds) = interval_ms(cluster) else { return String::new() };
    format!("{} ({})", format_duration(milliseconds), source_name(cluster.interval_source()))
}

/// Such as `env=prod,team=data`.
pub fn labels_text(cluster: &FleetCluster) -> String {
    let labels = cluster.labels.iter().map(|(key, value)| format!("{key}={value}"));
    labels.collect::<Vec<_>>().join(",")
}

/// Follows a region or labels that only the agent of the cluster reports.
pub const REPORTED: &str = "from the agent, ignored by policies";

/// The labels that policies use, each as `key=value`.
pub fn assigned_labels(cluster: &FleetCluster) -> Vec<String> {
    pairs(&cluster.labels, |key| !cluster.reported_labels.contains(key))
}

/// The labels that only the agent reports, each as `key=value`.
pub fn reported_labels(cluster: &FleetCluster) -> Vec<String> {
    pairs(&cluster.labels, |key| cluster.reported_labels.contains(key))
}

fn pairs(all: &BTreeMap<String, String>, is_wanted: impl Fn(&String) -> bool) -> Vec<String> {
    let labels = all.iter().filter(|(key, _)| is_wanted(key));
    labels.map(|(key, value)| format!("{key}={value}")).collect()
}

/// For people, such as `env=prod; team=data (from the agent, ignored by policies)`.
pub fn marked_labels(all: &BTreeMap<String, String>, reported_keys: &[String]) -> String {
    let assigned = pairs(all, |key| !reported_keys.contains(key)).join(",");
    let reported = pairs(all, |key| reported_keys.contains(key)).join(",");
    if reported.is_empty() {
        assigned
    } else if assigned.is_empty() {
        format!("{reported} ({REPORTED})")
    } else {
        format!("{assigned}; {reported} ({REPORTED})")
    }
}

pub fn marked_region(cluster: &FleetCluster) -> String {
    marked(&cluster.region, cluster.region_reported)
}

pub fn is_about_cluster(incident: &FleetIncident) -> bool {
    incident.alert.starts_with("MusterCluster")
}

pub fn marked_region_of_incident(incident: &FleetIncident) -> String {
    marked(&incident.region, incident.reported_labels.iter().any(|key| key == "region"))
}

fn marked(text: &str, is_reported: bool) -> String {
    if is_reported { format!("{text} ({REPORTED})") } else { text.to_owned() }
}

/// Such as `region,team`.
fn reported_keys(cluster: &FleetCluster) -> String {
    let region = cluster.region_reported.then_some("region");
    region
        .into_iter()
        .chain(cluster.reported_labels.iter().map(String::as_str))
        .collect::<Vec<_>>()
        .join(",")
}

pub fn interval_ms(cluster: &FleetCluster) -> Option<u64> {
    let interval = std::time::Duration::try_from(cluster.interval?).ok()?;
    u64::try_from(interval.as_millis()).ok()
}

pub fn source_name(source: IntervalSource) -> &'static str {
    match source {
        IntervalSource::Default => "default",
        IntervalSource::Learned => "learned",
        IntervalSource::Reported => "reported",
        IntervalSource::Configured => "configured",
    }
}

pub const CSV_COLUMNS: [&str; 20] = [
    "id",
    "state",
    "state_since",
    "missed",
    "last_heartbeat",
    "next_state",
    "next_state_at",
    "region",
    "tier",
    "labels",
    "version",
    "auth_enabled",
    "address",
    "interval_ms",
    "interval_source",
    "maintenance_until",
    "muted",
    "reason",
    "managed",
    "from_agent_ignored_by_policies",
];

pub fn csv_header() -> String {
    csv::line(CSV_COLUMNS)
}

/// The header and a row for each cluster.
pub fn csv_table(clusters: &[FleetCluster]) -> String {
    csv_header() + &csv_rows(clusters)
}

/// Times are in RFC 3339.
pub fn csv_rows(clusters: &[FleetCluster]) -> String {
    let mut text = String::new();
    for cluster in clusters {
        let cells = [
            &cluster.id,
            state_name(cluster.state()),
            &rfc3339(cluster.state_since),
            &cluster.missed.to_string(),
            &rfc3339(cluster.last_heartbeat),
            state_name(cluster.next_state()),
            &rfc3339(cluster.next_state_at),
            &cluster.region,
            &cluster.tier,
            &labels_text(cluster),
            &cluster.version,
            &cluster.auth_enabled.to_string(),
            &cluster.address,
            &interval_ms(cluster).map(|it| it.to_string()).unwrap_or_default(),
            source_name(cluster.interval_source()),
            &rfc3339(cluster.maintenance_until),
            &cluster.muted.to_string(),
            &remarks(cluster),
            &is_managed(cluster).to_string(),
            &reported_keys(cluster),
        ];
        text.push_str(&csv::line(cells));
    }
    text
}

pub const EVENT_CSV_COLUMNS: [&str; 13] = [
    "id",
    "time",
    "type",
    "subject",
    "region",
    "tier",
    "previous",
    "current",
    "principal",
    "severity",
    "suppressed",
    "count",
    "message",
];

pub fn event_csv_line(event: &FleetEvent) -> String {
    csv::line([
        event.id.as_str(),
        &rfc3339(event.time),
        &event.r#type,
        &event.subject,
        &event.region,
        &event.tier,
        &event.previous,
        &event.current,
        &event.principal,
        &event.severity,
        &event.suppressed,
        &event.count.to_string(),
        &event.message,
    ])
}

/// In UTC; empty if there is no time.
pub fn rfc3339(time: Option<Timestamp>) -> String {
    time.and_then(|time| muster_text::format_time(time.seconds, time.nanos.into()))
        .unwrap_or_default()
}
