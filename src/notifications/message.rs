//! The content of one request to a receiver, before it has a format, and how a request can fail.
//!
//! A *subject* is the name of what an event or incident is about, such as the ID of a cluster.

use std::sync::Arc;
use std::time::Duration;

use muster_log::{IncidentChange, Severity};
use muster_state::events::Event;
use muster_state::incidents::describe_cluster;
use muster_state::incidents::{Incident, IncidentUpdate};
use muster_state::{LogTime, State};

/// The most notices in one message.
pub const NOTICES_MAX: usize = 1000;
/// A message for people shortens subjects that have more characters than this.
pub const SUBJECT_CHARS_MAX: usize = 128;
/// The most bytes that all subjects of a message take after escaping. The limit leaves space for
/// the remaining text in Slack and Teams.
pub const SUBJECTS_BYTES_MAX: usize = 10_000;

/// One fact that must be delivered to a receiver. A [`Message`] carries one or many notices.
#[derive(Clone, Debug)]
pub enum Notice {
    /// An incident, and the position of one of its updates.
    Update(Arc<Incident>, usize),
    /// An event that belongs to no incident.
    Event(Arc<Event>),
}

impl Notice {
    pub fn event(&self) -> &Event {
        match self {
            Notice::Update(incident, position) => {
                incident.updates.get(*position).map_or_else(|| incident.problem(), |it| &it.event)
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

    /// How the notice changes its incident, or `Unspecified` if it has no incident.
    pub fn change(&self) -> IncidentChange {
        match self {
            Notice::Update(incident, position) => {
                incident.updates.get(*position).map_or_default(|update| update.change)
            }
            Notice::Event(_) => IncidentChange::Unspecified,
        }
    }

    /// Whether the notice opens or escalates an incident.
    pub fn is_start(&self) -> bool {
        matches!(self.change(), IncidentChange::Opened | IncidentChange::Escalated)
    }

    /// Whether the notice is about a region or Muster itself. Such an incident may explain the
    /// problems of many clusters.
    pub fn is_general(&self) -> bool {
        self.incident().is_some_and(|it| !it.is_about_cluster())
    }

    /// All updates have the severity of their incident, so that an end is as urgent as its start.
    pub fn severity(&self) -> Severity {
        self.incident().map_or_else(|| self.event().severity, |it| it.severity())
    }

    /// The notice of an incident's last escalation, or else of its opening.
    pub fn problem_of(incident: &Arc<Incident>) -> Notice {
        let position = incident.updates.iter().rposition(IncidentUpdate::is_start).unwrap_or(0);
        Notice::Update(Arc::clone(incident), position)
    }
}

/// The content of one request. Each kind of receiver has a format for only some variants.
#[derive(Clone, Debug)]
pub enum Message {
    /// For a webhook: one event, or several of the same type and severity.
    Events(Vec<Notice>),
    /// For Slack, Teams and e-mail: the last update of each incident, the most severe first.
    Digest(Vec<Notice>),
    /// The critical incidents that nobody has acknowledged, with the incidents of clusters last.
    /// `omitted` counts the incidents that do not fit.
    Reminder { notices: Vec<Notice>, omitted: usize, now: LogTime },
    /// For a pager: changes the alert with this key. Several incidents may share an alert.
    Page { action: PageAction, key: String, notices: Vec<Notice> },
    /// For Alertmanager: the current state of these incidents.
    Alerts(Vec<Arc<Incident>>),
    /// For a watchdog, which raises an alarm when these messages stop.
    SignOfLife,
    /// The sample of `muster receiver test`, with a unique ID.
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

    /// Replaces the labels and addresses of clusters with their current values. Alerts stay
    /// unchanged, because Alertmanager identifies an alert by its labels.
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

/// What a message does to an alert of a pager.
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
    /// This request has failed, but others may succeed. An example is HTTP status 500.
    Rejected(String),
    /// The receiver states that this request is at fault: 4xx in HTTP, 5xx in SMTP.
    Refused(String),
    /// The mail server accepts no message for this recipient.
    Undeliverable(String),
}

impl SendError {
    pub fn unavailable(reason: impl std::fmt::Display) -> SendError {
        SendError::Unavailable(reason.to_string(), None)
    }

    /// Whether only this request has failed, as opposed to the whole receiver. `Refused` and
    /// `Undeliverable` are rejections too.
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
    const ESCAPED_CHAR_BYTES_MAX: usize = 6;

    let mut bytes = ", ".len();
    for character in subject.chars().take(SUBJECT_CHARS_MAX) {
        let is_plain = character.is_ascii_alphanumeric() || "-._".contains(character);
        bytes += if is_plain { 1 } else { ESCAPED_CHAR_BYTES_MAX };
    }
    bytes
}
