//! The typed details of an event in the API.

use muster_log::{FleetEventKind as Kind, Severity};
use muster_proto::v1::{EventDetails, EventMeaning, Liveness};
use muster_state::events::{Details, Event, Outage};

pub(super) fn details_message(event: &Event) -> EventDetails {
    let details = &event.details;
    let (note, target) = match details {
        Details::SilenceStarted { target, reason } => (reason.as_deref(), target.as_deref()),
        Details::SilenceEnded { target } => (None, target.as_deref()),
        _ => (details.note(), None),
    };
    let is_about_one =
        !matches!(details, Details::Counted { .. } | Details::Plain(Kind::ClusterDeleted));
    let text = |text: Option<&str>| text.unwrap_or_default().to_owned();

    EventDetails {
        meaning: meaning(event).into(),
        cluster: text(if is_about_one { event.cluster() } else { None }),
        duration: if event.duration.is_zero() { None } else { event.duration.try_into().ok() },
        note: text(note),
        problem: text(problem(details)),
        liveness: details.outage().map_or(Liveness::Unspecified, liveness).into(),
        target: text(target),
        expiry: text(details.expiry_date()),
    }
}

fn meaning(event: &Event) -> EventMeaning {
    match &event.details {
        Details::Acknowledged { .. } => EventMeaning::Acknowledgement,
        Details::Resolved { closure: Some(_), .. } => EventMeaning::Closure,
        _ if is_success(event.kind()) => EventMeaning::Success,
        Details::Outage(_) => EventMeaning::Problem,
        _ if matches!(event.severity, Severity::Warning | Severity::Critical) => {
            EventMeaning::Problem
        }
        _ => EventMeaning::Change,
    }
}

fn is_success(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::ClusterFirstHeartbeat
            | Kind::ClusterRecovered
            | Kind::RegionRecovered
            | Kind::RegionReconnected
            | Kind::FleetRecovered
            | Kind::MemberReachable
            | Kind::QuorumRestored
            | Kind::BackupSucceeded
            | Kind::IncidentResolved
    )
}

fn problem(details: &Details) -> Option<&str> {
    match details {
        Details::Unprotected { reason: text, .. }
        | Details::ProbeWarning { warning: text }
        | Details::BackupFailed { cause: text }
        | Details::ReceiverFailing { error: text } => text.as_deref(),
        Details::ReplicaProblem { text, .. } | Details::ConnectorFailing { text, .. } => Some(text),
        _ => details.reported_problem(),
    }
}

fn liveness(outage: &Outage) -> Liveness {
    if outage.is_down() { Liveness::Down } else { Liveness::Unknown }
}
