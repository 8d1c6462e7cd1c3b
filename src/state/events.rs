//! The events of the fleet: its history.
//!
//! Each event has a *sequence* number, counted from 1, and a *subject*, such as the ID of a
//! cluster. Old events are deleted by age and by number, so the stored numbers can have gaps.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_log::record::Kind;
use muster_log::{FleetEvent, FleetEventKind, FleetEventRecords, MonitoringRecord, Severity};

use crate::auth::principal::Principal;
use crate::earlier_levels::monitoring::level2::EventWindows;
use crate::fleet::{Cluster, Fleet};
use crate::level::{AppliedEntry, Feature};
use crate::limits;
use crate::snapshot::{RecordChunks, StateLoadError};

/// Crockford's Base32.
const ULID_DIGITS: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";

#[derive(Clone, Debug, Default)]
pub struct EventLog {
    /// By sequence number.
    events: OrdMap<u64, Arc<FleetEvent>>,
    /// The events about clusters, by ID and sequence number.
    by_cluster: OrdSet<(Arc<str>, u64)>,
    last: u64,
    pub(crate) level2: EventWindows,
}

impl EventLog {
    pub(crate) fn record(&mut self, entry: AppliedEntry, event: FleetEvent) {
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
        let subject = subject.to_owned();
        let principal = caller.name().to_owned();
        self.record(
            entry,
            FleetEvent { kind: kind.into(), subject, principal, ..FleetEvent::default() },
        );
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
        let mut event = cluster_event(FleetEventKind::ClusterUpdated, id, cluster);
        principal.clone_into(&mut event.principal);
        if entry.has(Feature::AttributedAudit) {
            change.clone_into(&mut event.reason);
        }
        self.record(entry, event);
    }

    /// Records an event, and returns it with its number. If a cluster has too many events, its own
    /// oldest event is removed.
    pub(super) fn append(&mut self, entry: AppliedEntry, event: FleetEvent) -> Arc<FleetEvent> {
        if let Some(id) = cluster_of(&event) {
            let is_full = self.sequences_of(id).count() >= limits::CLUSTER_EVENTS_MAX;
            if is_full && let Some(oldest) = { self.sequences_of(id).next() } {
                self.remove(oldest);
            }
        }
        self.push(FleetEvent { index: entry.index, ..event }.with_time(entry.time))
    }

    /// As [`EventLog::append`], without the limit for each cluster.
    pub(crate) fn push(&mut self, event: FleetEvent) -> Arc<FleetEvent> {
        self.last += 1;
        let event = Arc::new(FleetEvent { sequence: self.last, ..event });
        self.insert(Arc::clone(&event));

        let is_expired = |old: &FleetEvent| old.time() + limits::EVENT_AGE_MAX < event.time();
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

    fn insert(&mut self, event: Arc<FleetEvent>) {
        if let Some(id) = cluster_of(&event) {
            self.by_cluster.insert((Arc::from(id), event.sequence));
        }
        self.events.insert(event.sequence, event);
    }

    fn remove(&mut self, sequence: u64) {
        if let Some(id) = self.events.remove(&sequence).as_deref().and_then(cluster_of) {
            self.by_cluster.remove(&(Arc::from(id), sequence));
        }
    }

    fn sequences_of(&self, id: &str) -> impl DoubleEndedIterator<Item = u64> {
        let id: Arc<str> = Arc::from(id);
        self.by_cluster.range((Arc::clone(&id), 0)..=(id, u64::MAX)).map(|(_, sequence)| *sequence)
    }

    /// The events of a cluster, oldest first.
    pub fn of_cluster(&self, id: &str) -> impl DoubleEndedIterator<Item = &Arc<FleetEvent>> {
        self.sequences_of(id).filter_map(|sequence| self.get(sequence))
    }

    /// The events with a higher number than `sequence`, oldest first.
    pub fn after(&self, sequence: u64) -> impl DoubleEndedIterator<Item = &Arc<FleetEvent>> {
        self.events.range(sequence.saturating_add(1)..).map(|(_, event)| event)
    }

    pub fn get(&self, sequence: u64) -> Option<&Arc<FleetEvent>> {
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
        let events = self.after(0).map(|event| event.as_ref().clone());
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
            self.insert(Arc::new(event));
        }
        Ok(())
    }

    /// Whether the index and the limit are correct.
    pub(crate) fn is_consistent(&self) -> bool {
        let cluster_events = self.events.values().filter_map(|event| cluster_of(event)).count();
        cluster_events == self.by_cluster.len() && self.events.len() <= limits::EVENTS_MAX
    }
}

/// Whether the subject of this kind of events is a cluster.
pub fn is_about_cluster(kind: FleetEventKind) -> bool {
    use FleetEventKind as Event;
    matches!(
        kind,
        Event::ClusterRegistered
            | Event::ClusterSilent
            | Event::ClusterFirstHeartbeat
            | Event::ClusterLate
            | Event::ClusterMissing
            | Event::ClusterLost
            | Event::ClusterRecovered
            | Event::ClusterFlappingStarted
            | Event::ClusterFlappingEnded
            | Event::ClusterVersionChanged
            | Event::ClusterAuthChanged
            | Event::ClusterSecretRejected
            | Event::ClusterUpdated
            | Event::ClusterDeleted
            | Event::UnknownClusterHeartbeat
            | Event::MaintenanceOverrun
            | Event::ClusterUnobserved
            | Event::ClusterRestarting
            | Event::ClusterUnprotected
            | Event::ClusterProbeWarning
            | Event::ClusterDown
    )
}

/// Whether the event acknowledges or resolves an incident about a cluster. These two kinds serve all
/// incidents, and have the name of the problem's kind in `previous`.
fn is_about_cluster_incident(event: &FleetEvent) -> bool {
    let is_about_incident = matches!(
        event.kind(),
        FleetEventKind::IncidentAcknowledged | FleetEventKind::IncidentResolved
    );
    is_about_incident && event.previous.starts_with("Cluster")
}

/// The ID of the cluster that an event is about.
pub fn cluster_of(event: &FleetEvent) -> Option<&str> {
    let is_cluster = is_about_cluster(event.kind()) || is_about_cluster_incident(event);
    is_cluster.then_some(event.subject.as_str())
}

pub fn all_kinds() -> impl Iterator<Item = FleetEventKind> {
    // The numbers of the kinds have gaps.
    (1..=i32::from(u8::MAX)).filter_map(|number| FleetEventKind::try_from(number).ok())
}

/// The name of a kind, such as `ClusterLost`.
pub fn kind_name(kind: FleetEventKind) -> String {
    let name = kind.as_str_name();
    let words = name.strip_prefix("FLEET_EVENT_KIND_").unwrap_or(name).split('_');
    words
        .flat_map(|word| {
            let mut letters = word.chars();
            let first = letters.next();
            first.into_iter().chain(letters.map(|letter| letter.to_ascii_lowercase()))
        })
        .collect()
}

/// The ID of an event: a ULID of its time and number. So IDs increase, and stay unique after an
/// older state was restored.
pub fn event_id(event: &FleetEvent) -> String {
    // A ULID has the milliseconds above its 80 low bits, and is written as 26 digits of 5 bits.
    let value = (u128::from(event.time().as_micros() / 1000) << 80) | u128::from(event.sequence);
    let digits = (0..26).rev().map(|digit| (value >> (digit * 5)) & 31);
    let letters = digits.filter_map(|digit| ULID_DIGITS.get(usize::try_from(digit).ok()?).copied());
    letters.map(char::from).collect()
}

/// The time in milliseconds and the number in an ID of [`event_id`].
pub fn parse_event_id(id: &str) -> Option<(u64, u64)> {
    if id.len() != 26 {
        return None;
    }
    let mut value = 0_u128;
    for letter in id.bytes() {
        let digit = ULID_DIGITS.iter().position(|it| *it == letter.to_ascii_uppercase())?;
        value = (value << 5) | u128::try_from(digit).ok()?;
    }
    Some((u64::try_from(value >> 80).ok()?, u64::try_from(value & ((1 << 80) - 1)).ok()?))
}

/// The name of a severity; empty without a notification.
pub fn severity_name(severity: Severity) -> &'static str {
    match severity {
        Severity::None => "",
        Severity::Info => "info",
        Severity::Warning => "warning",
        Severity::Critical => "critical",
    }
}

/// An event of a cluster, without its number, time and index.
pub(crate) fn cluster_event(kind: FleetEventKind, id: &str, cluster: &Cluster) -> FleetEvent {
    FleetEvent {
        kind: kind.into(),
        subject: id.to_owned(),
        region: cluster.region().to_owned(),
        tier: cluster.tier().to_owned(),
        ..FleetEvent::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(kind: FleetEventKind, region: &str, seconds: u64) -> FleetEvent {
        FleetEvent {
            kind: kind.into(),
            region: region.to_owned(),
            time_us: seconds * 1_000_000,
            ..FleetEvent::default()
        }
    }

    #[test]
    fn a_cluster_displaces_only_its_own_events() {
        let mut log = EventLog::default();
        let of = |id: &str| FleetEvent {
            subject: id.to_owned(),
            ..event(FleetEventKind::ClusterVersionChanged, "eu", 5)
        };
        log.append(crate::State::default().entry(), of("quiet"));
        for _ in 0..1000 {
            log.append(crate::State::default().entry(), of("noisy"));
        }
        assert_eq!(log.of_cluster("quiet").count(), 1);
        let kept: Vec<u64> = log.of_cluster("noisy").map(|event| event.sequence).collect();
        assert_eq!(kept, (902..=1001).collect::<Vec<u64>>());
        assert!(log.len() == 101 && log.is_consistent());
    }

    #[test]
    fn ids_contain_time_and_number() {
        let event = FleetEvent {
            sequence: 77,
            time_us: 1_469_918_176_385_999,
            ..event(FleetEventKind::ClusterLost, "", 0)
        };
        let id = event_id(&event);
        assert!(id.starts_with("01ARYZ6S41"), "{id}");
        assert_eq!(parse_event_id(&id), Some((1_469_918_176_385, 77)));
        assert_eq!(parse_event_id("01ARYZ6S4I"), None);
    }

    #[test]
    fn kinds_have_names() {
        assert_eq!(kind_name(FleetEventKind::ClusterFirstHeartbeat), "ClusterFirstHeartbeat");
    }
}
