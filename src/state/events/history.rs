//! The events as users see them. The log stores each stage of an outage, because the states and the
//! notifications follow from them, but users get one event for its start and one for its end.

use std::sync::Arc;

use muster_log::FleetEventKind as Kind;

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
                let has_worked =
                    matches!(outage.previous, Some(Status::Healthy | Status::Recovering));
                !has_worked
                    && self.last_change(event).is_some_and(|it| it.details.outage().is_some())
            }
            Details::Recovered { .. } => {
                self.last_change(event).is_some_and(|it| it.kind() == Kind::ClusterRecovered)
            }
            _ => false,
        }
    }

    /// The last event before this one that says whether its cluster works.
    fn last_change(&self, event: &Event) -> Option<&Event> {
        let id: Arc<str> = Arc::from(event.subject.as_str());
        let earlier = self.by_cluster.range((Arc::clone(&id), 0)..(id, event.sequence));
        let mut events = earlier.rev().filter_map(|(_, sequence)| self.get(*sequence));
        let found = events.find(|it| {
            it.details.outage().is_some()
                || matches!(
                    it.kind(),
                    Kind::ClusterRecovered | Kind::ClusterFirstHeartbeat | Kind::ClusterRegistered
                )
        });
        found.map(Arc::as_ref)
    }
}
