//! What a receiver knows from the messages that it has accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_log::{IncidentChange, IncidentKind};
use muster_notifications::message::{Message, Notice, PageAction};
use muster_state::incidents::Incident;

#[derive(Debug, Default)]
pub(super) struct Inbox {
    /// By the ID of the incident, or the key of the page.
    alerts: BTreeMap<String, Alert>,
}

#[derive(Debug, Default)]
struct Alert {
    /// The IDs of the events that started it.
    starts: BTreeSet<u64>,
    /// The clusters that they name as not heard.
    clusters: BTreeSet<String>,
    /// The ID of its end. All ends of a page have its key as their ID, which is 0 here.
    end: Option<u64>,
    is_acknowledged: bool,
    incidents: BTreeSet<u64>,
}

/// The notices that a message shows.
pub(super) fn notices_of(message: &Message) -> Vec<Notice> {
    let current = |incident: &Arc<Incident>| {
        if incident.is_open() {
            Notice::problem_of(incident)
        } else {
            Notice::Update(Arc::clone(incident), incident.updates.len() - 1)
        }
    };
    match message {
        Message::Alerts(incidents) => incidents.iter().map(current).collect(),
        _ => message.notices().to_vec(),
    }
}

impl Inbox {
    /// Fails if the message contradicts an earlier one.
    pub(super) fn accept(&mut self, message: &Message, notices: &[Notice]) -> Result<(), String> {
        if let Message::Page { action, key, .. } = message {
            self.accept_page(*action, key, notices);
            return Ok(());
        }
        // Digests and alerts show an incident that has started and ended meanwhile only once.
        let needs_start = matches!(message, Message::Events(_));
        let results: Vec<_> =
            notices.iter().map(|notice| self.accept_notice(notice, needs_start)).collect();
        results.into_iter().collect()
    }

    /// An incident that needs a person, and that the message adds to an acknowledged page.
    pub(super) fn unheard(&self, message: &Message) -> Option<u64> {
        let Message::Page { action: PageAction::Trigger, key, notices } = message else {
            return None;
        };
        let alert =
            self.alerts.get(key).filter(|alert| alert.is_acknowledged && alert.end.is_none())?;
        let mut new = notices
            .iter()
            .filter_map(Notice::incident)
            .filter(|incident| !alert.incidents.contains(&incident.id));
        let was_acknowledged = |incident: &Incident| {
            incident.updates.iter().any(|update| update.change == IncidentChange::Acknowledged)
        };
        new.find(|incident| incident.is_open() && !was_acknowledged(incident))
            .map(|incident| incident.id)
    }

    fn accept_page(&mut self, action: PageAction, key: &str, notices: &[Notice]) {
        if action == PageAction::Trigger {
            // A pager opens a new alert for the key of a resolved one.
            let alert = self.alerts.entry(key.to_owned()).or_default();
            if alert.end.is_some() {
                *alert = Alert::default();
            }
            for notice in notices {
                alert.start(notice);
            }
        } else if action == PageAction::Resolve {
            // A pager ignores the end of a page whose trigger was dropped.
            if let Some(alert) = self.alerts.get_mut(key) {
                alert.end = Some(0);
            }
        } else if let Some(alert) = self.alerts.get_mut(key) {
            alert.is_acknowledged = true;
        }
    }

    fn accept_notice(&mut self, notice: &Notice, needs_start: bool) -> Result<(), String> {
        let Some(incident) = notice.incident() else { return Ok(()) };
        let alert = self.alerts.entry(incident.id.to_string()).or_default();
        let id = notice.event().sequence;
        let problem = match notice.change() {
            IncidentChange::Opened | IncidentChange::Escalated => {
                let is_late = alert.end.is_some() && !alert.starts.contains(&id);
                alert.start(notice);
                is_late.then_some("starts after its end")
            }
            IncidentChange::Resolved => {
                if *alert.end.get_or_insert(id) == id {
                    (needs_start && alert.starts.is_empty()).then_some("ends without a start")
                } else {
                    Some("ends twice")
                }
            }
            _ => None,
        };
        problem.map_or(Ok(()), |it| Err(format!("incident {} {it}", incident.id)))
    }

    /// The clusters that the open alerts name as not heard.
    pub(super) fn named(&self) -> BTreeSet<&str> {
        let open = self.alerts.values().filter(|it| it.end.is_none());
        open.flat_map(|it| &it.clusters).map(String::as_str).collect()
    }

    /// The first alert that has started and not ended.
    pub(super) fn unended(&self) -> Option<String> {
        let mut alerts = self.alerts.iter();
        let (key, alert) = alerts.find(|(_, it)| it.end.is_none() && !it.starts.is_empty())?;
        Some(format!("alert {key} about {:?} has no end", alert.clusters))
    }

    pub(super) fn alerts(&self) -> usize {
        self.alerts.len()
    }
}

impl Alert {
    fn start(&mut self, notice: &Notice) {
        self.incidents.extend(notice.event().incident);
        self.starts.insert(notice.event().sequence);
        let unheard = notice.incident().filter(|it| it.kind == IncidentKind::ClusterUnheard);
        self.clusters.extend(unheard.map(|it| it.subject.clone()));
    }
}
