//! Methods for the protobuf messages `Incident` and `IncidentUpdate`. An incident stores no status:
//! its severity, acknowledgement and resolution are derived from its updates.
//!
//! Each receiver of notifications has one bit, so `addressed` and `pending` are masks of receivers,
//! and `progress.receiver` is a single bit. `progress.accepted` is a mask of that receiver's
//! *recipients*: an e-mail receiver has one for each address, and any other receiver has just one.

use std::sync::LazyLock;

use muster_log::{FleetEvent, FleetEventKind, Incident, IncidentChange, IncidentUpdate, Severity};

use super::CLUSTER_KINDS;
use crate::selector;
use crate::time::LogTime;

/// Stands in for the event that a damaged record lacks.
static NO_EVENT: LazyLock<FleetEvent> = LazyLock::new(FleetEvent::default);

/// Since when a cluster has sent no heartbeats, if that is the `problem`.
pub fn silent_since(problem: &FleetEvent) -> Option<LogTime> {
    let kinds = [FleetEventKind::ClusterMissing, FleetEventKind::ClusterLost];
    if !kinds.contains(&problem.kind())
        || !problem.reason.is_empty()
        || problem.duration().is_zero()
    {
        return None;
    }
    // Before feature level 10, the duration is that of the absence.
    let absence = if problem.absence().is_zero() { problem.duration() } else { problem.absence() };
    (problem.time() - absence).known()
}

pub trait UpdateExt {
    fn event(&self) -> &FleetEvent;

    /// Whether the update is an opening or an escalation.
    fn is_start(&self) -> bool;

    /// Whether a receiver, or one of its recipients, has accepted the update.
    fn has_reached_anybody(&self) -> bool;
}

impl UpdateExt for IncidentUpdate {
    fn event(&self) -> &FleetEvent {
        self.event.as_ref().unwrap_or(&NO_EVENT)
    }

    fn is_start(&self) -> bool {
        matches!(self.change(), IncidentChange::Opened | IncidentChange::Escalated)
    }

    fn has_reached_anybody(&self) -> bool {
        // A receiver that is no longer pending has accepted or skipped the update. Skipping leaves
        // a record in `progress`, so a receiver without such a record has accepted the update.
        let with_progress = self.progress.iter().fold(0, |bits, progress| bits | progress.receiver);
        let fully_accepted = self.addressed & !self.pending & !with_progress;
        fully_accepted != 0 || self.progress.iter().any(|progress| progress.accepted != 0)
    }
}

fn non_empty(text: &str) -> Option<&str> {
    if text.is_empty() { None } else { Some(text) }
}

pub trait IncidentExt {
    /// The event of the last escalation, or of the opening.
    fn problem(&self) -> &FleetEvent;

    /// As [`IncidentExt::problem`], with later changes that have notified nobody.
    fn current_problem(&self) -> &FleetEvent;

    /// The severity of an incident never decreases: a lower one opens a new incident.
    fn severity(&self) -> Severity {
        self.problem().severity()
    }

    fn opened(&self) -> LogTime;

    /// The last good heartbeat before the incident of a cluster.
    fn last_worked(&self) -> Option<LogTime>;

    /// The last acknowledgement, unless the severity has increased or a new trouble has appeared since.
    fn acknowledgement(&self) -> Option<&FleetEvent>;

    fn resolution(&self) -> Option<&FleetEvent>;

    fn is_open(&self) -> bool {
        self.resolution().is_none()
    }

    fn is_about_cluster(&self) -> bool;

    /// The value that a label or `region` had at the opening. `tier` has its value at the last start.
    fn label(&self, key: &str) -> Option<&str>;

    /// The bits of the receivers to which any update is addressed.
    fn audience(&self) -> u64;

    /// The bits of the receivers that have not got all their updates.
    fn pending(&self) -> u64;

    /// The bits of the receivers that have accepted or skipped at least one update.
    fn notified(&self) -> u64;
}

impl IncidentExt for Incident {
    fn problem(&self) -> &FleetEvent {
        self.updates.iter().rfind(|it| it.is_start()).map_or(&NO_EVENT, UpdateExt::event)
    }

    fn current_problem(&self) -> &FleetEvent {
        self.latest_problem.as_ref().unwrap_or_else(|| self.problem())
    }

    fn opened(&self) -> LogTime {
        self.updates.first().map_or(LogTime::NEVER, |it| it.event().time())
    }

    fn last_worked(&self) -> Option<LogTime> {
        self.last_seen().into_iter().chain(self.outage_start()).min()
    }

    fn acknowledgement(&self) -> Option<&FleetEvent> {
        let severity = self.severity();
        let reaches_severity =
            |it: &&IncidentUpdate| it.is_start() && it.event().severity() == severity;
        let last_news = self.updates.iter().rposition(|it| it.has_new_trouble).unwrap_or(0);
        let later_updates =
            self.updates.iter().skip(last_news).skip_while(|it| !reaches_severity(it));
        later_updates
            .filter(|it| it.change() == IncidentChange::Acknowledged)
            .last()
            .map(UpdateExt::event)
    }

    fn resolution(&self) -> Option<&FleetEvent> {
        self.updates
            .last()
            .filter(|it| it.change() == IncidentChange::Resolved)
            .map(UpdateExt::event)
    }

    fn is_about_cluster(&self) -> bool {
        CLUSTER_KINDS.contains(&self.kind())
    }

    fn label(&self, key: &str) -> Option<&str> {
        match key {
            selector::REGION => non_empty(&self.region),
            selector::TIER => non_empty(&self.problem().tier),
            _ => self.labels.iter().find(|it| it.key == key).map(|it| it.value.as_str()),
        }
    }

    fn audience(&self) -> u64 {
        self.updates.iter().fold(0, |bits, it| bits | it.addressed)
    }

    fn pending(&self) -> u64 {
        self.updates.iter().fold(0, |bits, it| bits | it.pending)
    }

    fn notified(&self) -> u64 {
        self.updates.iter().fold(0, |bits, it| bits | (it.addressed & !it.pending))
    }
}
