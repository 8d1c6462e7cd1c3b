//! The content of one request to a receiver, before it has a format, and how a request can fail.

use std::sync::Arc;
use std::time::Duration;

use muster_log::{FleetEvent, Incident, IncidentChange, IncidentUpdate, Severity};
use muster_state::incidents::{IncidentExt as _, UpdateExt, describe_cluster};
use muster_state::{LogTime, State};

/// Notices in one message.
pub const NOTICES_MAX: usize = 1000;
/// Characters of a subject that a list in a message for people shows.
pub const SUBJECT_CHARS_MAX: usize = 128;
/// Bytes of all subjects in a message for people, after any escaping. They must leave room for the
/// rest of a message in Slack and Teams.
pub const SUBJECTS_BYTES_MAX: usize = 10_000;

/// Something that a receiver has to be told.
#[derive(Clone, Debug)]
pub enum Notice {
    /// An incident, and the position of one of its updates.
    Update(Arc<Incident>, usize),
    /// An event that belongs to no incident.
    Event(Arc<FleetEvent>),
}

impl Notice {
    pub fn event(&self) -> &FleetEvent {
        match self {
            Notice::Update(incident, at) => {
                incident.updates.get(*at).map_or_else(|| incident.problem(), |it| it.event())
            }
            Notice::Event(event) => event,
        }
    }

    pub fn incident(&self) -> Option<&Arc<Incident>> {
        match self {
            Notice::Update(incident, _) => Some(incident),
            Notice::Event(_) => None,
        }
    }

    /// Unspecified without an incident.
    pub fn change(&self) -> IncidentChange {
        match self {
            Notice::Update(incident, at) => {
                incident.updates.get(*at).map(IncidentUpdate::change).unwrap_or_default()
            }
            Notice::Event(_) => IncidentChange::Unspecified,
        }
    }

    /// Whether it opens or escalates an incident.
    pub fn is_start(&self) -> bool {
        matches!(self.change(), IncidentChange::Opened | IncidentChange::Escalated)
    }

    /// Whether it is about a region or Muster itself, which may explain the problems of many clusters.
    pub fn is_general(&self) -> bool {
        self.incident().is_some_and(|it| !it.is_about_cluster())
    }

    /// That of the incident, so that its end is as urgent as its start.
    pub fn severity(&self) -> Severity {
        self.incident().map_or_else(|| self.event().severity(), |it| it.severity())
    }

    /// The current problem of an incident.
    pub fn problem_of(incident: &Arc<Incident>) -> Notice {
        let at = incident.updates.iter().rposition(UpdateExt::is_start).unwrap_or(0);
        Notice::Update(Arc::clone(incident), at)
    }
}

#[derive(Clone, Debug)]
pub enum Message {
    /// For a webhook: one event, or several of the same type and severity.
    Events(Vec<Notice>),
    /// For people: the last update of each incident, the most severe first.
    Digest(Vec<Notice>),
    /// The problems of critical incidents that nobody has acknowledged, those of clusters last, and
    /// the number of those that do not fit.
    Reminder { notices: Vec<Notice>, omitted: usize, now: LogTime },
    /// For a pager: changes the alert with this key. Several incidents may share it.
    Page { action: PageAction, key: String, notices: Vec<Notice> },
    /// For Alertmanager: the current state of these incidents.
    Alerts(Vec<Arc<Incident>>),
    /// For a watchdog.
    SignOfLife,
    /// The sample of `muster notification test`, with a unique ID.
    Test(String),
}

impl Message {
    pub fn notices(&self) -> &[Notice] {
        match self {
            Message::Events(notices)
            | Message::Digest(notices)
            | Message::Reminder { notices, .. }
            | Message::Page { notices, .. } => notices,
            Message::Alerts(_) | Message::SignOfLife | Message::Test(_) => &[],
        }
    }

    /// With the labels and addresses that its clusters have now. Those of an alert identify it, and stay.
    pub(super) fn with_current_clusters(mut self, state: &State) -> Message {
        let (Message::Events(notices)
        | Message::Digest(notices)
        | Message::Reminder { notices, .. }
        | Message::Page { notices, .. }) = &mut self
        else {
            return self;
        };
        for notice in notices.iter_mut().take(NOTICES_MAX) {
            if let Notice::Update(incident, _) = notice
                && incident.is_about_cluster()
                && let Some(cluster) = state.fleet().get(&incident.subject)
            {
                describe_cluster(Arc::make_mut(incident), cluster);
            }
        }
        self
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PageAction {
    Trigger,
    Acknowledge,
    Resolve,
}

/// Why a request failed. The texts contain no secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SendError {
    /// The receiver wants no further messages.
    Gone,
    /// The receiver cannot be reached, or cannot process any request. It may say for how long.
    Unavailable(String, Option<Duration>),
    /// The receiver does not accept this request.
    Rejected(String),
    /// The same, and it blames the request: 4xx in HTTP, 5xx in SMTP.
    Refused(String),
    /// The mail server accepts no message for this recipient.
    Undeliverable(String),
}

impl SendError {
    pub fn unavailable(reason: impl std::fmt::Display) -> SendError {
        SendError::Unavailable(reason.to_string(), None)
    }

    pub fn is_rejection(&self) -> bool {
        !matches!(self, SendError::Gone | SendError::Unavailable(..))
    }

    pub fn text(&self) -> &str {
        match self {
            SendError::Gone => "HTTP status 410: the receiver wants no further events",
            SendError::Unavailable(text, _)
            | SendError::Rejected(text)
            | SendError::Refused(text)
            | SendError::Undeliverable(text) => text,
        }
    }
}

/// An upper bound for the bytes of a subject in a list, in any format.
pub(super) fn subject_bytes(subject: &str) -> usize {
    let bytes = |it: char| if it.is_ascii_alphanumeric() || "-._".contains(it) { 1 } else { 6 };
    subject.chars().take(SUBJECT_CHARS_MAX).map(bytes).sum::<usize>() + ", ".len()
}
