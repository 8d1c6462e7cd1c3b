//! The conditions of clusters in descriptions and in `muster status`.

use muster_proto::v1::{Liveness, SummaryResponse};
use muster_system::saturating_cast;
use muster_text::escape::escape_line;
use muster_views::cluster::Cluster;
use muster_views::condition::{LIVENESSES, count_where, describe};
use muster_views::fleet::liveness_name;
use muster_views::shell::quote;
use prost_types::Timestamp;

use crate::format::relative_time::whole_seconds;
use crate::status::StatusProblem;

/// The liveness with its start and its cause. Values that do not apply are empty.
pub(crate) fn condition_lines(
    cluster: &Cluster,
    now: Option<Timestamp>,
) -> Vec<(&'static str, String)> {
    let condition = describe(cluster, now);
    let mut lines = vec![("liveness", condition.line())];
    lines.extend(condition.start.map(|(label, time)| (label, whole_seconds(Some(&time)))));
    lines.push(("cause", condition.cause));
    lines
}

pub(crate) fn next_step_lines(cluster: &Cluster) -> Vec<(&'static str, String)> {
    let Some(step) = describe(cluster, None).next_step else { return Vec::new() };
    vec![
        ("next step", step.advice.to_owned()),
        ("runbook", format!("muster help runbook {}", step.runbook.name())),
    ]
}

/// One paragraph each for the clusters that are down, unknown, and up again.
pub(crate) fn liveness_problems(fleet: &SummaryResponse) -> impl Iterator<Item = StatusProblem> {
    LIVENESSES.into_iter().filter_map(|(liveness, _)| paragraph(fleet, liveness))
}

fn paragraph(fleet: &SummaryResponse, liveness: Liveness) -> Option<StatusProblem> {
    let is_up = liveness == Liveness::Up;
    let mut shown = Cluster::all(fleet.troubled.clone());
    shown.retain(|cluster| cluster.liveness == liveness);
    let mut lines: Vec<String> = shown.iter().map(|it| cluster_line(it, fleet.time)).collect();

    let total = count_where(&fleet.liveness_counts, |it| {
        it.liveness() == liveness && it.recovered == is_up && !it.is_new
    });
    let more = total.saturating_sub(saturating_cast::<u64>(shown.len()));
    if more > 0 {
        lines.push(format!("and {more} more"));
    }
    let new = count_where(&fleet.liveness_counts, |it| it.liveness() == liveness && it.is_new);
    if new > 0 {
        lines.push(format!("and {new} whose first heartbeat is not due yet"));
    }
    let command = match shown.as_slice() {
        [] => return None,
        _ if is_up => String::new(),
        [only] => format!("muster cluster describe {}", quote(&only.id)),
        _ => format!("muster cluster list --state {}", liveness_name(liveness)),
    };
    Some(StatusProblem { text: lines.join("\n"), command })
}

/// Such as `critical: payroll is down: object store for 4m10s (incident 7, acknowledged)`.
fn cluster_line(cluster: &Cluster, now: Option<Timestamp>) -> String {
    let text = format!("{} is {}", escape_line(&cluster.id), describe(cluster, now).line());
    let Some(incident) = &cluster.incident else { return text };
    if cluster.recovered {
        return format!("{text} (incident {} ends when it is stable)", incident.id);
    }
    let acknowledged = if incident.is_acknowledged { ", acknowledged" } else { "" };
    format!("{}: {text} (incident {}{acknowledged})", incident.severity, incident.id)
}
