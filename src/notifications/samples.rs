//! Notices for the tests of the formats.

use std::sync::Arc;

use muster_log::{FleetEventKind, IncidentChange, IncidentKind, Label, Severity};
use muster_state::LogTime;
use muster_state::events::{Event, Outage, OutageStage};
use muster_state::incidents::{Incident, IncidentUpdate};

use super::links::Links;
use super::message::{NOTICES_MAX, Notice, SUBJECTS_BYTES_MAX, subject_bytes};
use super::origin::Origin;

/// Mentions, markup and line breaks of all formats.
pub(super) const HOSTILE: &str =
    "<!channel> <at>all</at> [a](http://b) {{{DATE(x)}} &\"\\\r\nBcc: a@b\u{202e}";

/// Adds as much text to a message as possible.
pub(super) fn long_origin() -> Origin {
    let links = Links(Some(format!("https://{}", "h".repeat(292))));
    Origin { links, is_unconfirmed_restore: true, ..Origin::default() }
}

pub(super) fn lost(id: u64, subject: &str) -> Notice {
    Notice::Update(Arc::new(incident(id, subject)), 0)
}

/// The notices of the largest messages. Each subject starts with its [`marker`].
pub(super) fn full_messages() -> Vec<Vec<Notice>> {
    let fillers = ["", "xxxxxxxx", HOSTILE].map(str::to_owned);
    let long = ["x", "&", "\"", "😀"].map(|it| it.repeat(1000));
    fillers.into_iter().chain(long).map(|filler| full_message(&filler)).collect()
}

pub(super) fn marker(notice: &Notice) -> String {
    format!("c{}-", notice.event().incident.unwrap())
}

fn full_message(filler: &str) -> Vec<Notice> {
    let mut bytes = 0;
    let subjects = (1..).map(|id| (id, format!("c{id}-{filler}"))).take(NOTICES_MAX);
    let fitting = subjects.take_while(|(_, subject)| {
        bytes += subject_bytes(subject);
        bytes <= SUBJECTS_BYTES_MAX
    });
    let notice = |(id, subject): (u64, String)| {
        let mut incident = incident(id, &subject);
        incident.address = filler.repeat(4);
        incident.labels = vec![Label { key: "a".to_owned(), value: filler.to_owned() }; 32];
        let problem = (!filler.is_empty()).then(|| filler.repeat(4));
        incident.updates[0].event.details =
            Outage { problem, ..Outage::at(OutageStage::Lost) }.into();
        Notice::Update(Arc::new(incident), 0)
    };
    fitting.map(notice).collect()
}

pub(super) fn incident(id: u64, subject: &str) -> Incident {
    let event = Event {
        time: LogTime::from_micros(600_000_123),
        severity: Severity::Critical,
        tier: "production".to_owned(),
        incident: Some(id),
        ..Event::about(subject, Outage::at(OutageStage::Lost))
    };
    Incident {
        id,
        kind: IncidentKind::ClusterUnheard,
        subject: subject.to_owned(),
        region: "eu".to_owned(),
        address: "grpc://pachd.example:30650".to_owned(),
        labels: vec![Label { key: "team".to_owned(), value: "data".to_owned() }],
        last_seen: Some(LogTime::from_seconds(60)),
        has_single_alert: true,
        updates: vec![IncidentUpdate::new(IncidentChange::Opened, event)],
        ..Incident::default()
    }
}

/// An event of any kind, with details that are made from these fields of its record.
pub(super) fn event(kind: FleetEventKind, subject: &str, current: &str, reason: &str) -> Event {
    Event::load(muster_log::FleetEvent {
        kind: kind.into(),
        subject: subject.to_owned(),
        current: current.to_owned(),
        reason: reason.to_owned(),
        ..Default::default()
    })
}
