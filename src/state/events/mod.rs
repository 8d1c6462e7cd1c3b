//! The events of the fleet: its history.
//!
//! Each event has a *sequence* number, counted from 1, and a *subject*, such as the ID of a
//! cluster. Old events are deleted by age and by number, so the stored numbers can have gaps.

mod certificate;
mod details;
mod event;
mod history;
mod ids;
mod kinds;
mod outage;
mod records;

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_log::record::Kind;
use muster_log::{FleetEvent, FleetEventKind, FleetEventRecords, MonitoringRecord};

pub use self::certificate::Certificate;
pub use self::details::{Closure, Details};
pub use self::event::{Event, Suppression};
pub use self::history::{CLUSTER_UNKNOWN, type_names};
pub use self::ids::{event_id, parse_event_id};
pub use self::kinds::{all_kinds, is_about_cluster, kind_name, kind_words, severity_name};
pub use self::outage::{Outage, OutageStage};
use crate::auth::principal::Principal;
use crate::earlier_levels::monitoring::level2::EventWindows;
use crate::fleet::Fleet;
use crate::level::{AppliedEntry, Feature};
use crate::limits;
use crate::snapshot::{RecordChunks, StateLoadError};

#[derive(Clone, Debug, Default)]
pub struct EventLog {
    /// By sequence number.
    events: OrdMap<u64, Arc<Event>>,
    /// The events about clusters, by ID and sequence number.
    by_cluster: OrdSet<(Arc<str>, u64)>,
    last: u64,
    pub(crate) level2: EventWindows,
}

impl EventLog {
    pub(crate) fn record(&mut self, entry: AppliedEntry, event: Event) {
        if !entry.has(Feature::Incidents) {
            return self.record_at_level_2(entry, event);
        }
        self.append(entry, event);
    }

    /// Records that a caller has changed a user or a policy.
    pub(crate) fn record_change(
        &mut self,
        entry: AppliedEntry,
        kind: FleetEventKind,
        subject: &str,
        caller: &Principal,
    ) {
        self.record(entry, Event::about(subject, kind).by(caller.name()));
    }

    /// Records that a principal has changed a cluster.
    pub(crate) fn record_update(
        &mut self,
        entry: AppliedEntry,
        fleet: &Fleet,
        id: &str,
        principal: &str,
        change: &str,
    ) {
        let Some(cluster) = fleet.get(id) else { return };
        let change = if entry.has(Feature::AttributedAudit) { non_empty(change) } else { None };
        let event = Event::of_cluster(id, cluster, Details::Updated { change });
        self.record(entry, event.by(principal));
    }

    /// Records an event, and returns it with its number. If a cluster has too many events, its own
    /// oldest event is removed.
    pub(super) fn append(&mut self, entry: AppliedEntry, event: Event) -> Arc<Event> {
        if let Some(id) = event.cluster() {
            let is_full = self.sequences_of(id).count() >= limits::CLUSTER_EVENTS_MAX;
            if is_full && let Some(oldest) = { self.sequences_of(id).next() } {
                self.remove(oldest);
            }
        }
        self.push(Event { index: entry.index, time: entry.time, ..event })
    }

    /// As [`EventLog::append`], without the limit for each cluster.
    pub(crate) fn push(&mut self, event: Event) -> Arc<Event> {
        self.last += 1;
        let event = Arc::new(Event { sequence: self.last, ..event });
        self.insert(Arc::clone(&event));

        let is_expired = |old: &Event| old.time + limits::EVENT_AGE_MAX < event.time;
        // At most two events are removed, so that applying an entry takes limited time.
        for _ in 0..2 {
            if let Some((first, old)) = self.events.get_min()
                && (self.events.len() > limits::EVENTS_MAX || is_expired(old))
            {
                self.remove(*first);
            }
        }
        event
    }

    fn insert(&mut self, event: Arc<Event>) {
        if let Some(id) = event.cluster() {
            self.by_cluster.insert((Arc::from(id), event.sequence));
        }
        self.events.insert(event.sequence, event);
    }

    fn remove(&mut self, sequence: u64) {
        if let Some(id) = self.events.remove(&sequence).as_deref().and_then(Event::cluster) {
            self.by_cluster.remove(&(Arc::from(id), sequence));
        }
    }

    fn sequences_of(&self, id: &str) -> impl DoubleEndedIterator<Item = u64> {
        let id: Arc<str> = Arc::from(id);
        self.by_cluster.range((Arc::clone(&id), 0)..=(id, u64::MAX)).map(|(_, sequence)| *sequence)
    }

    /// The events of a cluster, oldest first.
    pub fn of_cluster(&self, id: &str) -> impl DoubleEndedIterator<Item = &Arc<Event>> {
        self.sequences_of(id).filter_map(|sequence| self.get(sequence))
    }

    /// The events with a higher number than `sequence`, oldest first.
    pub fn after(&self, sequence: u64) -> impl DoubleEndedIterator<Item = &Arc<Event>> {
        self.events.range(sequence.saturating_add(1)..).map(|(_, event)| event)
    }

    pub fn get(&self, sequence: u64) -> Option<&Arc<Event>> {
        self.events.get(&sequence)
    }

    /// The number of the last event; 0 = there was none.
    pub fn last(&self) -> u64 {
        self.last
    }

    pub fn len(&self) -> usize {
        self.events.len()
    }

    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Kind> + Send + '_ {
        let events = self.after(0).map(|event| event.record());
        RecordChunks::of(events).map(|events| Kind::FleetEvents(FleetEventRecords { events }))
    }

    /// The counters, to which [`EventLog::load_events`] adds the events.
    pub(crate) fn load(record: &MonitoringRecord) -> EventLog {
        let level2 = EventWindows::load(record.event_limits.clone());
        EventLog { last: record.last_event, level2, ..EventLog::default() }
    }

    pub(super) fn load_events(&mut self, events: Vec<FleetEvent>) -> Result<(), StateLoadError> {
        for event in events {
            let previous = self.events.get_max().map_or(0, |(last, _)| *last);
            if event.sequence <= previous || event.sequence > self.last {
                return Err(StateLoadError::OrderWrong("fleet events"));
            }
            self.insert(Arc::new(Event::load(event)));
        }
        Ok(())
    }

    /// Whether the index and the limit are correct.
    pub(crate) fn is_consistent(&self) -> bool {
        let cluster_events = self.events.values().filter_map(|event| event.cluster()).count();
        cluster_events == self.by_cluster.len() && self.events.len() <= limits::EVENTS_MAX
    }
}

pub(crate) fn non_empty(text: &str) -> Option<String> {
    if text.is_empty() { None } else { Some(text.to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_displaces_only_its_own_events() {
        let mut log = EventLog::default();
        let of = |id: &str| Event::about(id, FleetEventKind::ClusterRegistered);
        log.append(crate::State::default().entry(), of("quiet"));
        for _ in 0..1000 {
            log.append(crate::State::default().entry(), of("noisy"));
        }
        assert_eq!(log.of_cluster("quiet").count(), 1);
        let kept: Vec<u64> = log.of_cluster("noisy").map(|event| event.sequence).collect();
        assert_eq!(kept, (902..=1001).collect::<Vec<u64>>());
        assert!(log.len() == 101 && log.is_consistent());
    }
}
