//! The fleet's states, totals and events as text, the same in the command line and in the console.

use muster_proto::v1::{
    ClusterState, FleetEvent, IntervalSource, Liveness, ProbeOutcome, SummaryResponse,
};
use muster_text::csv;
use prost_types::Timestamp;

/// The most severe one first, as the server orders clusters.
pub const STATES: [ClusterState; 6] = [
    ClusterState::Lost,
    ClusterState::Missing,
    ClusterState::Late,
    ClusterState::Recovering,
    ClusterState::Pending,
    ClusterState::Healthy,
];

/// The clusters that a silence covers.
pub fn silenced_clusters(summary: &SummaryResponse) -> u64 {
    summary.silenced_clusters.unwrap_or_default().min(summary.total)
}

/// Such as `2 of 12 clusters are silenced`.
pub fn silenced_text(summary: &SummaryResponse) -> String {
    format!("{} of {} clusters are silenced", silenced_clusters(summary), summary.total)
}

/// Such as `LATE`; empty for an unknown state.
pub fn state_name(state: ClusterState) -> &'static str {
    if state == ClusterState::Unspecified {
        return "";
    }
    state.as_str_name().trim_start_matches("CLUSTER_STATE_")
}

/// `up`, `down` or `unknown`; empty for a value that this release does not know.
pub fn liveness_name(liveness: Liveness) -> &'static str {
    match liveness {
        Liveness::Unspecified => "",
        Liveness::Up => "up",
        Liveness::Down => "down",
        Liveness::Unknown => "unknown",
    }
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
pub const NO_PROBES: &str = "not checked: no agent has reported any";

pub fn source_name(source: IntervalSource) -> &'static str {
    match source {
        IntervalSource::Default => "default",
        IntervalSource::Learned => "learned",
        IntervalSource::Reported => "reported",
        IntervalSource::Configured => "configured",
    }
}

/// What became of an event. Only its incident knows whether a receiver has got it.
pub fn event_outcome(event: &FleetEvent) -> String {
    let FleetEvent { severity, suppressed, incident, .. } = event;
    match (severity.as_str(), incident) {
        ("", _) => (),
        (_, 0) => return severity.clone(),
        // That is the severity of a recovery, not of its incident.
        ("info", _) => return format!("incident {incident}"),
        _ => return format!("{severity} incident {incident}"),
    }
    match suppressed.as_str() {
        "" => String::new(),
        "muted" | "maintenance" => "not notified: silenced".to_owned(),
        reason => format!("not notified: {reason}"),
    }
}

pub const EVENT_CSV_COLUMNS: [&str; 14] = [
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
    "incident",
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
        &if event.incident > 0 { event.incident.to_string() } else { String::new() },
    ])
}

/// In UTC; empty if there is no time.
pub fn rfc3339(time: Option<Timestamp>) -> String {
    time.and_then(|time| muster_text::format_time(time.seconds, time.nanos.into()))
        .unwrap_or_default()
}
