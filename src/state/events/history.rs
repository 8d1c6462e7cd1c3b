//! The events as users see them. The log stores each stage of an outage, because the states and the
//! notifications follow from them, but users get one event for its start and one for its end. The
//! start names the incident that a later stage has opened. An incident that opens after a silence, or
//! after another incident, has an event of its own.

use std::sync::Arc;

use muster_log::{FleetEventKind as Kind, Severity};

use super::{Details, Event, EventLog, Outage, OutageStage, all_kinds, kind_name};
use crate::fleet::health::status::Status;

/// The type of an outage without a reported failure. No stored kind has this name.
pub const CLUSTER_UNKNOWN: &str = "ClusterUnknown";

/// All values of [`Event::type_name`].
pub fn type_names() -> Vec<String> {
    let kinds = all_kinds().filter(|kind| OutageStage::of_kind(*kind).is_none());
    let outages = [kind_name(Kind::ClusterDown), CLUSTER_UNKNOWN.to_owned()];
    outages.into_iter().chain(kinds.map(kind_name)).collect()
}

impl Event {
    /// The type in the API and at webhooks, such as `ClusterDown`.
    pub fn type_name(&self) -> String {
        match OutageStage::of_kind(self.kind()) {
            None | Some(OutageStage::Down) => kind_name(self.kind()),
            Some(_) if self.details.outage().is_some_and(Outage::is_down) => {
                kind_name(Kind::ClusterDown)
            }
            Some(_) => CLUSTER_UNKNOWN.to_owned(),
        }
    }
}

impl EventLog {
    /// Whether an earlier event has already told of the start or the end of the same outage.
    pub fn repeats_outage(&self, event: &Event) -> bool {
        match &event.details {
            Details::Outage(outage) => {
                let earlier = self.last_change(event).and_then(|it| it.details.outage());
                // The first report of a failure is news, even if the cluster was unknown before.
                !has_worked(outage)
                    && earlier.is_some_and(|it| it.is_down() || !outage.is_down())
                    && !self.opens_late_incident(event)
            }
            Details::Recovered { .. } => {
                self.last_change(event).is_some_and(|it| it.kind() == Kind::ClusterRecovered)
            }
            _ => false,
        }
    }

    fn opens_late_incident(&self, stage: &Event) -> bool {
        if stage.incident.is_none() {
            return false;
        }
        let mut earlier = stage;
        while let Some(previous) = self.last_change(earlier)
            && let Some(outage) = previous.details.outage()
        {
            if previous.incident.is_some() || previous.suppressed.is_some() {
                return previous.incident != stage.incident;
            }
            if has_worked(outage) {
                break;
            }
            earlier = previous;
        }
        false
    }

    /// The event with the severity and the incident that its outage has reached.
    pub fn with_later_stages(&self, event: &Event) -> Event {
        let mut whole = event.clone();
        if event.details.outage().is_none() {
            return whole;
        }

        let later = self.of_cluster(&event.subject).skip_while(|it| it.sequence <= event.sequence);
        let changes = later.filter(|it| says_whether_it_works(it));
        for stage in
            changes.take_while(|it| it.details.outage().is_some() && self.repeats_outage(it))
        {
            whole.severity = whole.severity.max(stage.severity);
            whole.incident = whole.incident.or(stage.incident);
            whole.suppressed = stage.suppressed.or(whole.suppressed);
        }
        if whole.severity != event.severity {
            whole.suppressed = None;
        }
        whole
    }

    /// Whether a later stage has notified, and the start of its outage is not after `position`. A
    /// reader who continues from there does not get that start, so only the stage can tell of it.
    pub fn notifies_for_earlier_start(&self, stage: &Event, position: u64) -> bool {
        if stage.severity == Severity::None || stage.details.outage().is_none() {
            return false;
        }
        let mut stages = std::iter::successors(Some(stage), |it| self.last_change(it));
        stages.find(|it| !self.repeats_outage(it)).is_some_and(|start| start.sequence <= position)
    }

    /// The last event before this one that says whether its cluster works.
    fn last_change(&self, event: &Event) -> Option<&Event> {
        let id: Arc<str> = Arc::from(event.subject.as_str());
        let earlier = self.by_cluster.range((Arc::clone(&id), 0)..(id, event.sequence));
        let mut events = earlier.rev().filter_map(|(_, sequence)| self.get(*sequence));
        events.find(|it| says_whether_it_works(it)).map(Arc::as_ref)
    }
}

/// Whether the cluster worked until this stage.
fn has_worked(outage: &Outage) -> bool {
    matches!(outage.previous, Some(Status::Healthy | Status::Recovering))
}

fn says_whether_it_works(event: &Event) -> bool {
    event.details.outage().is_some()
        || matches!(
            event.kind(),
            Kind::ClusterRecovered | Kind::ClusterFirstHeartbeat | Kind::ClusterRegistered
        )
}
