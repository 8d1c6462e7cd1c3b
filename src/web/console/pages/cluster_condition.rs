//! The condition of a cluster in the console's style, and the cards that show it.

use muster_proto::v1::ClusterState;
use muster_views::cluster::Cluster;
use muster_views::condition::{Condition, describe};
use muster_views::incident::Incident;

use super::status_card::StatusCard;
use crate::console::manual::runbook_url;
use crate::console::request_context::RequestContext;
use crate::console::text::{Badge, Time, Tone, sentence};

pub(super) fn condition(context: &RequestContext, cluster: &Cluster) -> Condition {
    describe(cluster, context.shown_time())
}

/// With a capital letter.
pub(super) fn heading(text: &str) -> String {
    sentence(text).trim_end_matches('.').to_owned()
}

/// Such as `Down since 2030-01-31 18:00:00 UTC.`, or nothing.
pub(super) fn start_text(condition: &Condition) -> String {
    let Some((label, time)) = condition.start else { return String::new() };
    sentence(&format!("{label} {}", Time::exact(Some(time)).text()))
}

/// `worst` is the cluster's most severe open incident.
pub(super) fn state_card(
    context: &RequestContext,
    cluster: &Cluster,
    worst: Option<&Incident>,
) -> StatusCard {
    let condition = condition(context, cluster);
    let mut card = StatusCard {
        subject: "State",
        url: String::new(),
        tone: Badge::of_cluster(cluster).tone,
        headline: heading(&condition.summary),
        detail: format!("{} {}", sentence(&condition.cause), start_text(&condition)),
        runbook: None,
    };
    if cluster.recovered {
        return card;
    }

    if let Some(incident) = worst {
        card.tone = card.tone.max(Badge::of_severity(&incident.severity).tone);
    }
    match (condition.next_step, worst) {
        (Some(_), _) => (),
        (None, Some(incident)) => {
            card.headline = format!("Up, but {}", incident.problem);
            card.detail = sentence(&incident.message);
        }
        (None, None) => card.detail = sentence(&cluster.reason),
    }
    card
}

pub(super) fn next_card(cluster: &Cluster, worst: Option<&Incident>) -> StatusCard {
    let of_outage = describe(cluster, None).next_step.map(|it| (it.advice, it.runbook.title()));
    let of_incident = worst.and_then(|it| it.step(Some(cluster))).map(|it| (it.advice, it.runbook));
    if let Some((advice, runbook)) = of_outage.or(of_incident) {
        return StatusCard {
            subject: "What to do",
            url: runbook_url(runbook),
            tone: Tone::Info,
            headline: "Follow the runbook".to_owned(),
            detail: advice.to_owned(),
            runbook: None,
        };
    }

    let detail = if cluster.next_state == ClusterState::Late {
        format!(
            "The next heartbeat is expected before {}.",
            Time::exact(cluster.next_state_at).text()
        )
    } else {
        String::new()
    };
    StatusCard {
        subject: "Heartbeats",
        url: String::new(),
        tone: Tone::Good,
        headline: "On time".to_owned(),
        detail,
        runbook: None,
    }
}
