//! The events of the fleet. Many events of one kind in one region are counted instead of recorded,
//! so that an incident with thousands of clusters does not hide the others.

use std::sync::Arc;

use imbl::OrdMap;
use muster_proto::muster::log::v1::{EventLimit, FleetEvent, FleetEventKind, Severity};

use crate::state::limits;
use crate::state::snapshot::StateLoadError;
use crate::state::time::LogTime;

/// Crockford's Base32.
const ULID_DIGITS: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";

#[derive(Clone, Debug)]
pub struct EventLog {
    /// By sequence number, without gaps.
    events: OrdMap<u64, Arc<FleetEvent>>,
    next: u64,
    windows: OrdMap<WindowKey, EventLimit>,
}

/// Kind and region. Events with a notification are counted separately, so that others do not hide
/// them.
type WindowKey = (i32, Arc<str>, bool);

fn window_key(window: &EventLimit) -> WindowKey {
    (window.kind, Arc::from(window.region.as_str()), window.notified)
}

impl Default for EventLog {
    fn default() -> EventLog {
        EventLog { events: OrdMap::new(), next: 1, windows: OrdMap::new() }
    }
}

impl EventLog {
    /// Records an event; the log sets its number. Events of clusters beyond the limit are counted.
    pub(in crate::state) fn record(&mut self, event: FleetEvent) {
        if !is_limited(event.kind()) {
            return self.push(event);
        }
        let mut new = EventLimit {
            kind: event.kind,
            region: event.region.clone(),
            start_us: event.time_us,
            notified: event.severity() != Severity::None,
            ..EventLimit::default()
        };
        self.end_window(&window_key(&new), event.time_us, event.index);
        if self.windows.len() >= limits::EVENT_WINDOWS_MAX
            && !self.windows.contains_key(&window_key(&new))
        {
            // Clusters choose their regions.
            new.region = String::new();
        }
        let window = self.windows.entry(window_key(&new)).or_insert(new);
        if window.recorded < limits::EVENTS_PER_WINDOW_MAX {
            window.recorded += 1;
            self.push(event);
        } else {
            window.omitted += 1;
            window.severity = window.severity.max(event.severity);
        }
    }

    /// Records the number of omitted events in all windows that have ended.
    pub(in crate::state) fn end_windows(&mut self, now: LogTime, index: u64) {
        let keys: Vec<_> = self.windows.keys().cloned().collect();
        for key in keys {
            self.end_window(&key, now.0, index);
        }
    }

    fn end_window(&mut self, key: &WindowKey, now_us: u64, index: u64) {
        let end = |window: &EventLimit| {
            LogTime(window.start_us).plus_seconds(limits::EVENT_WINDOW_SECONDS).0
        };
        if self.windows.get(key).is_none_or(|window| now_us < end(window)) {
            return;
        }
        let Some(window) = self.windows.remove(key) else { return };
        if window.omitted > 0 {
            self.push(FleetEvent {
                time_us: now_us,
                index,
                kind: window.kind,
                region: window.region,
                count: window.omitted,
                severity: window.severity,
                ..FleetEvent::default()
            });
        }
    }

    fn push(&mut self, event: FleetEvent) {
        let sequence = self.next;
        self.next += 1;
        let oldest = LogTime(event.time_us);
        self.events.insert(sequence, Arc::new(FleetEvent { sequence, ..event }));
        let is_expired = |event: &FleetEvent| {
            LogTime(event.time_us).plus_seconds(limits::EVENT_SECONDS_MAX) < oldest
        };
        // Two at most, so that applying an entry takes limited time.
        for _ in 0..2 {
            if let Some((first, event)) = self.events.get_min()
                && (self.events.len() > limits::EVENTS_MAX || is_expired(event))
            {
                let first = *first;
                self.events.remove(&first);
            }
        }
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
        self.next - 1
    }

    pub fn len(&self) -> usize {
        self.events.len()
    }

    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    pub(super) fn windows(&self) -> impl Iterator<Item = &EventLimit> {
        self.windows.values()
    }

    pub(super) fn load(last: u64, windows: Vec<EventLimit>) -> EventLog {
        let windows = windows.into_iter();
        EventLog {
            events: OrdMap::new(),
            next: last + 1,
            windows: windows.map(|it| (window_key(&it), it)).collect(),
        }
    }

    pub(super) fn load_events(&mut self, events: Vec<FleetEvent>) -> Result<(), StateLoadError> {
        for event in events {
            let last = self.events.get_max().map_or(0, |(last, _)| *last);
            if event.sequence <= last || event.sequence >= self.next {
                return Err(StateLoadError::OrderWrong("fleet events"));
            }
            self.events.insert(event.sequence, Arc::new(event));
        }
        Ok(())
    }

    /// Whether numbers and limits are correct.
    pub(in crate::state) fn is_consistent(&self) -> bool {
        let first = self.events.get_min().map_or(self.next, |(first, _)| *first);
        let count = u64::try_from(self.events.len()).unwrap_or(u64::MAX);
        first + count == self.next && self.events.len() <= limits::EVENTS_MAX
    }
}

/// Whether each cluster can cause events of this kind.
fn is_limited(kind: FleetEventKind) -> bool {
    let number = i32::from(kind);
    (1..i32::from(FleetEventKind::MaintenanceStarted)).contains(&number)
}

pub fn all_kinds() -> impl Iterator<Item = FleetEventKind> {
    // Their numbers have gaps.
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

/// The ID of an event: a ULID of its time and number. So IDs increase, and stay unique after an older
/// state was restored.
pub fn event_id(event: &FleetEvent) -> String {
    let value = (u128::from(event.time_us / 1000) << 80) | u128::from(event.sequence);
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
    fn many_events_of_one_kind_and_region_are_counted() {
        let mut log = EventLog::default();
        for _ in 0..1000 {
            log.record(event(FleetEventKind::ClusterLate, "eu", 5));
        }
        log.record(event(FleetEventKind::ClusterLate, "us", 5));
        log.record(event(FleetEventKind::ClusterLost, "eu", 5));
        let recorded = limits::EVENTS_PER_WINDOW_MAX;
        assert_eq!(log.last(), recorded + 2);
        log.end_windows(LogTime(2_000_000_000), 9);
        let counts: Vec<u64> = log.after(recorded + 2).map(|event| event.count).collect();
        assert_eq!(counts, [1000 - recorded]);
        assert!(log.is_consistent());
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
