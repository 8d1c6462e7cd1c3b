//! An incident and its updates. An incident stores no status: its severity, acknowledgement and
//! resolution are derived from its updates.

use std::sync::LazyLock;

use muster_log::{IncidentChange, IncidentKind, Label, Severity};

use super::{CLUSTER_KINDS, ReceiverSet};
use crate::events::Event;
use crate::fleet::health::alarm::Trouble;
use crate::selector;
use crate::time::LogTime;

/// Stands in for the opening that a damaged record lacks.
static NO_EVENT: LazyLock<Event> = LazyLock::new(Event::default);

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Incident {
    /// Starts at 1. An incident that is not stored has 0.
    pub id: u64,
    pub kind: IncidentKind,
    /// The cluster ID, region, replica, certificate or receiver. A problem of the whole group has none.
    pub subject: String,
    /// This field and the next four are as of the opening.
    pub region: String,
    pub address: String,
    /// Ordered by key.
    pub labels: Vec<Label>,
    /// The keys of the labels, and `region`, whose values come only from the agent.
    pub reported_labels: Vec<String>,
    /// The last heartbeat of the cluster while it worked.
    pub last_seen: Option<LogTime>,
    pub outage_start: Option<LogTime>,
    /// Since when the problem is absent, while the incident stays open.
    pub calm_since: Option<LogTime>,
    /// Oldest first. The first one is the opening.
    pub updates: Vec<IncidentUpdate>,
    /// How many earlier incidents with the same problem it replaces, because too many waited for a receiver.
    pub merged: u64,
    /// The troubles of the cluster about which the receivers know.
    pub troubles: Vec<Trouble>,
    /// The current problem, if it has changed since the last start without notifying anybody.
    pub latest_problem: Option<Event>,
    /// The outage has one alert at a time. That of an earlier feature level keeps the alerts for its stages,
    /// which would otherwise never end.
    pub has_single_alert: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct IncidentUpdate {
    pub change: IncidentChange,
    /// A copy, because the event log deletes old events.
    pub event: Event,
    pub addressed: ReceiverSet,
    /// Those of the addressed receivers that have not got the update yet.
    pub pending: ReceiverSet,
    /// The key of the page of an opening or an escalation.
    pub page: String,
    /// Only for the receivers about which `addressed` and `pending` do not say everything.
    pub progress: Vec<UpdateProgress>,
    /// Earlier acknowledgements do not cover a new trouble.
    pub has_new_trouble: bool,
    /// Alerts of earlier feature levels keep their labels at Alertmanager, or they would never end.
    pub has_page_label: bool,
    /// How often the problem of this start has returned after a recovery.
    pub relapses: u32,
}

/// How far an update has got at one receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpdateProgress {
    pub(super) receiver: ReceiverSet,
    /// One bit for each recipient. An e-mail receiver has one for each address, and any other just one.
    pub(super) accepted: u64,
    /// The recipients that have refused the update permanently.
    pub(super) skipped: u64,
    /// Replaces the shared page for a receiver that was addressed later.
    pub(super) page: Option<String>,
}

impl IncidentUpdate {
    /// An update that is addressed to nobody.
    pub fn new(change: IncidentChange, event: Event) -> IncidentUpdate {
        IncidentUpdate { change, event, ..IncidentUpdate::default() }
    }

    /// Whether the update is an opening or an escalation.
    pub fn is_start(&self) -> bool {
        matches!(self.change, IncidentChange::Opened | IncidentChange::Escalated)
    }

    /// The receivers that have accepted or skipped the update.
    pub fn notified(&self) -> ReceiverSet {
        self.addressed.without(self.pending)
    }

    /// Whether a receiver, or one of its recipients, has accepted the update.
    pub fn has_reached_anybody(&self) -> bool {
        // Skipping leaves a record in `progress`, so a notified receiver without one has accepted.
        let with_progress = self.progress.iter().map(|progress| progress.receiver).collect();
        !self.notified().without(with_progress).is_empty()
            || self.progress.iter().any(|progress| progress.accepted != 0)
    }
}

fn non_empty(text: &str) -> Option<&str> {
    if text.is_empty() { None } else { Some(text) }
}

impl Incident {
    /// The event of the last escalation, or of the opening.
    pub fn problem(&self) -> &Event {
        self.updates.iter().rfind(|it| it.is_start()).map_or(&NO_EVENT, |it| &it.event)
    }

    /// As [`Incident::problem`], with later changes that have notified nobody.
    pub fn current_problem(&self) -> &Event {
        self.latest_problem.as_ref().unwrap_or_else(|| self.problem())
    }

    /// The severity of an incident never decreases: a lower one opens a new incident.
    pub fn severity(&self) -> Severity {
        self.problem().severity
    }

    pub fn opened(&self) -> LogTime {
        self.updates.first().map_or(LogTime::NEVER, |it| it.event.time)
    }

    /// The last good heartbeat before the incident of a cluster.
    pub fn last_worked(&self) -> Option<LogTime> {
        self.last_seen.into_iter().chain(self.outage_start).min()
    }

    /// The last acknowledgement, unless the severity has increased or a new trouble has appeared since.
    pub fn acknowledgement(&self) -> Option<&Event> {
        let severity = self.severity();
        let reaches_severity =
            |it: &&IncidentUpdate| it.is_start() && it.event.severity == severity;
        let last_news = self.updates.iter().rposition(|it| it.has_new_trouble).unwrap_or(0);
        let later_updates =
            self.updates.iter().skip(last_news).skip_while(|it| !reaches_severity(it));
        later_updates
            .filter(|it| it.change == IncidentChange::Acknowledged)
            .last()
            .map(|it| &it.event)
    }

    pub fn resolution(&self) -> Option<&Event> {
        self.updates.last().filter(|it| it.change == IncidentChange::Resolved).map(|it| &it.event)
    }

    pub fn is_open(&self) -> bool {
        self.resolution().is_none()
    }

    pub fn is_about_cluster(&self) -> bool {
        CLUSTER_KINDS.contains(&self.kind)
    }

    /// The value that a label or `region` had at the opening. `tier` has its value at the last start.
    pub fn label(&self, key: &str) -> Option<&str> {
        match key {
            selector::REGION => non_empty(&self.region),
            selector::TIER => non_empty(&self.problem().tier),
            _ => self.labels.iter().find(|it| it.key == key).map(|it| it.value.as_str()),
        }
    }

    /// The receivers to which any update is addressed.
    pub fn audience(&self) -> ReceiverSet {
        self.updates.iter().map(|it| it.addressed).collect()
    }

    /// The receivers that have not got all their updates.
    pub fn pending(&self) -> ReceiverSet {
        self.updates.iter().map(|it| it.pending).collect()
    }

    /// The receivers that have accepted or skipped at least one update.
    pub fn notified(&self) -> ReceiverSet {
        self.updates.iter().map(IncidentUpdate::notified).collect()
    }
}
