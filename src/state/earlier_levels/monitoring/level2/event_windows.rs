//! Many events of one kind in one region are counted instead of recorded.

use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use muster_log::{EventLimit, Severity};

use crate::events::{Details, Event, EventLog, is_about_cluster};
use crate::level::{AppliedEntry, Feature};
use crate::time::LogTime;

/// Events of one kind and region in a window before further ones are only counted.
const EVENTS_PER_WINDOW_MAX: u64 = 20;
/// Kinds and regions of events that are counted separately: they are stored in one record.
const WINDOWS_MAX: usize = 1000;
const WINDOW: Duration = Duration::from_mins(10);

#[derive(Clone, Debug, Default)]
pub(crate) struct EventWindows {
    windows: OrdMap<WindowKey, EventLimit>,
}

/// The kind, the region, and whether the events are notified. Notified events are counted
/// separately, so that other events do not hide them.
type WindowKey = (i32, Arc<str>, bool);

fn window_key(window: &EventLimit) -> WindowKey {
    (window.kind, Arc::from(window.region.as_str()), window.notified)
}

impl EventWindows {
    /// Records an event; the log sets its number. Events of clusters beyond the limit are counted.
    pub(crate) fn record(&mut self, log: &mut EventLog, event: Event) {
        if !is_about_cluster(event.kind()) {
            log.push(event);
            return;
        }

        let mut new = EventLimit {
            kind: event.kind().into(),
            region: event.region.clone(),
            notified: event.severity != Severity::None,
            ..EventLimit::default()
        }
        .with_start(event.time);
        self.end_window(log, &window_key(&new), event.time, event.index);
        if self.windows.len() >= WINDOWS_MAX && !self.windows.contains_key(&window_key(&new)) {
            // Clusters can report any number of regions, so further regions share one window.
            new.region = String::new();
        }

        let window = self.windows.entry(window_key(&new)).or_insert(new);
        if window.recorded < EVENTS_PER_WINDOW_MAX {
            window.recorded += 1;
            log.push(event);
        } else {
            window.omitted += 1;
            window.severity = window.severity.max(event.severity.into());
        }
    }

    /// Records the number of omitted events in all windows that have ended.
    pub(crate) fn end_windows(&mut self, log: &mut EventLog, now: LogTime, index: u64) {
        let keys: Vec<_> = self.windows.keys().cloned().collect();
        for key in keys {
            self.end_window(log, &key, now, index);
        }
    }

    fn end_window(&mut self, log: &mut EventLog, key: &WindowKey, now: LogTime, index: u64) {
        let end = |window: &EventLimit| window.start() + WINDOW;
        if self.windows.get(key).is_none_or(|window| now < end(window)) {
            return;
        }
        let Some(window) = self.windows.remove(key) else { return };
        if window.omitted > 0 {
            let event =
                Event::new(Details::Counted { kind: window.kind(), clusters: window.omitted });
            let severity = window.severity();
            log.push(Event { index, time: now, severity, region: window.region, ..event });
        }
    }

    pub(crate) fn records(&self) -> Vec<EventLimit> {
        self.windows.values().cloned().collect()
    }

    pub(crate) fn load(windows: Vec<EventLimit>) -> EventWindows {
        EventWindows { windows: windows.into_iter().map(|it| (window_key(&it), it)).collect() }
    }
}

impl EventLog {
    /// Level 1 records nothing.
    pub(crate) fn record_at_level_2(&mut self, entry: AppliedEntry, event: Event) {
        if !entry.has(Feature::FleetMonitoring) {
            return;
        }
        let mut windows = std::mem::take(&mut self.level2);
        windows.record(self, Event { index: entry.index, time: entry.time, ..event });
        self.level2 = windows;
    }

    pub(super) fn end_windows_at_level_2(&mut self, entry: AppliedEntry) {
        let mut windows = std::mem::take(&mut self.level2);
        windows.end_windows(self, entry.time, entry.index);
        self.level2 = windows;
    }
}
