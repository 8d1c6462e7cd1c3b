//! How a cluster is doing, in the words that every view uses.

use muster_log::FleetEventKind;
use muster_notifications::problem::ProblemDescription;
use muster_proto::v1::{ClusterState, DescribeResponse, Liveness, LivenessCount};
use muster_text::format_duration;
use muster_types::component::Component;
use prost_types::Timestamp;

use crate::cluster::{Cluster, SilenceEnd};
use crate::fleet::liveness_name;
use crate::incident::Severity;
use crate::silences::message::log_time;

/// The most urgent first, each with the state that selects it in a filter.
pub const LIVENESSES: [(Liveness, ClusterState); 3] = [
    (Liveness::Down, ClusterState::Down),
    (Liveness::Unknown, ClusterState::Unknown),
    (Liveness::Up, ClusterState::Up),
];

#[derive(Clone, Debug)]
pub struct Condition {
    /// Such as `down: object store for 4m10s`. It is empty if the liveness is not known to this release.
    pub summary: String,
    /// The summary without the liveness and the component, such as `for 4m10s`. Empty without an outage.
    pub detail: String,
    /// The time from which the age in the summary counts, with a label such as `down since`.
    pub start: Option<(&'static str, Timestamp)>,
    /// What is known about the cause; empty for a cluster that is up.
    pub cause: String,
    /// Such as `silenced for another 2h`.
    pub silence: Option<String>,
    /// The advice and its runbook; `None` for a cluster that is up.
    pub next_step: Option<ProblemDescription>,
}

/// The result depends on the cluster's liveness, and not on whether an incident is open or the cluster
/// is silenced.
pub fn describe(cluster: &Cluster, now: Option<Timestamp>) -> Condition {
    let since = cluster.liveness_since;
    let age = time_between(since, now).map_or_default(|age| format!(" for {age}"));
    let silence = silence_text(cluster, now);
    let component = cluster.component.as_deref().unwrap_or_default();
    let up = Condition {
        summary: String::new(),
        detail: age.trim_start().to_owned(),
        start: None,
        cause: String::new(),
        silence,
        next_step: None,
    };

    let absence = match cluster.last_heartbeat {
        None => "no heartbeat since the registration".to_owned(),
        Some(_) => format!("no heartbeat{age}{}", earlier_start(cluster, now)),
    };

    match cluster.liveness {
        Liveness::Down => Condition {
            summary: format!("down: {component}{age}"),
            start: since.map(|time| ("down since", time)),
            cause: cluster.reason.clone(),
            next_step: Some(ProblemDescription::of_component(
                Component::named(component).unwrap_or(Component::Pachd),
            )),
            ..up
        },
        Liveness::Unknown if cluster.last_heartbeat.is_none() => Condition {
            summary: format!("unknown: {absence}"),
            detail: absence,
            next_step: Some(ProblemDescription::of(FleetEventKind::ClusterSilent)),
            ..up
        },
        Liveness::Unknown => Condition {
            summary: format!("unknown: {absence}"),
            detail: absence,
            start: since.map(|time| ("silent since", time)),
            cause: absence_cause(cluster),
            next_step: Some(if cluster.unobserved {
                ProblemDescription::of(FleetEventKind::ClusterUnobserved)
            } else {
                ProblemDescription::of_absence(cluster.has_agent)
            }),
            ..up
        },
        Liveness::Up if cluster.recovered => Condition {
            summary: format!("up again{age}"),
            start: since.map(|time| ("up since", time)),
            ..up
        },
        liveness @ (Liveness::Up | Liveness::Unspecified) => {
            Condition { summary: liveness_name(liveness).to_owned(), detail: String::new(), ..up }
        }
    }
}

impl Condition {
    /// The summary and the silence.
    pub fn line(&self) -> String {
        match &self.silence {
            Some(silence) if self.summary.is_empty() => silence.clone(),
            Some(silence) => format!("{}, {silence}", self.summary),
            None => self.summary.clone(),
        }
    }
}

/// Follows the age of an absence, if the cluster was down before it.
fn earlier_start(cluster: &Cluster, now: Option<Timestamp>) -> String {
    let start = cluster.outage_start.filter(|start| {
        cluster
            .liveness_since
            .is_some_and(|since| (start.seconds, start.nanos) < (since.seconds, since.nanos))
    });
    time_between(start, now).map_or_default(|age| format!(", last worked {age} ago"))
}

fn absence_cause(cluster: &Cluster) -> String {
    if cluster.unobserved {
        return "its heartbeats may not have reached Muster".to_owned();
    }
    match (cluster.has_agent, &cluster.agent_problem) {
        (false, _) => String::new(),
        (true, None) => "the agent is silent".to_owned(),
        (true, Some(problem)) => format!("the agent is silent, and last reported: {problem}"),
    }
}

fn silence_text(cluster: &Cluster, now: Option<Timestamp>) -> Option<String> {
    Some(match cluster.silence_end()? {
        SilenceEnd::Never => "silenced without an end".to_owned(),
        SilenceEnd::At(end) => format!("silenced for another {}", time_between(now, Some(end))?),
    })
}

fn time_between(start: Option<Timestamp>, end: Option<Timestamp>) -> Option<String> {
    let seconds = (log_time(end?) - log_time(start?)).as_secs();
    Some(format_duration(seconds.saturating_mul(1000)))
}

/// Who is told if the cluster fails, such as `a critical incident, sent to chat, pager`. It is empty if
/// the server's release does not say that.
pub fn notification_text(cluster: &Cluster, described: &DescribeResponse) -> String {
    if described.outage_severity.is_empty() {
        return String::new();
    }
    let severity = Severity::from(described.outage_severity.as_str());
    let incident = if severity == Severity::Critical { "a critical incident" } else { "a warning" };
    let receivers = match described.outage_receivers.as_slice() {
        [] => "nobody".to_owned(),
        names => names.join(", "),
    };
    let current_severity = cluster.incident.as_ref().map(|incident| &incident.severity);
    let delay = if !cluster.silences.is_empty() {
        ", once its silences have ended"
    } else if cluster.liveness != Liveness::Up && current_severity != Some(&severity) {
        "; this outage has not lasted long enough for that"
    } else {
        ""
    };
    format!("{incident}, sent to {receivers}{delay}")
}

pub fn count_where(counts: &[LivenessCount], is_wanted: impl Fn(&LivenessCount) -> bool) -> u64 {
    counts.iter().filter(|it| is_wanted(it)).map(|it| it.clusters).sum()
}
