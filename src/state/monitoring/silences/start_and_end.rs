//! Starts and ends maintenance windows. A recurring window stores the times of only one
//! *occurrence*. The leader sends the start of the next one, so no rule here depends on time zone data.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use muster_log::{FleetEvent, FleetEventKind, NextOccurrence, Silence};

use super::immediate::silence_event;
use super::windows::{MaintenanceWindows, ParsedWindow, clusters_text};
use crate::fleet::attributes::Attributes;
use crate::level::Feature;
use crate::monitoring::Monitor;
use crate::selector::Selector;
use crate::time::LogTime;

/// If a start is recorded with less delay than this, its event states the whole duration.
const PUNCTUAL_DELAY_MAX: Duration = Duration::from_mins(1);

impl ParsedWindow {
    fn must_start(&self, now: LogTime) -> bool {
        self.window.is_waiting && is_within(&self.window, now)
    }

    fn must_end(&self, now: LogTime) -> bool {
        let waits_for_next = self.window.is_waiting && !self.window.schedule.is_empty();
        self.window.end() <= now && !waits_for_next
    }
}

fn is_within(window: &Silence, now: LogTime) -> bool {
    (window.start()..window.end()).contains(&now)
}

/// Whether the `new` window extends the `old` one: both run, for the same clusters. A window with a
/// schedule keeps its own start, because the next occurrence is computed from it.
fn continues(old: &Silence, new: &Silence, now: LogTime) -> bool {
    is_within(old, now)
        && is_within(new, now)
        && new.schedule.is_empty()
        && old.selector == new.selector
        && old.clusters == new.clusters
        && old.is_maintenance() == new.is_maintenance()
}

impl MaintenanceWindows {
    /// Whether an evaluation at `now` would start or end a window.
    pub fn is_due(&self, now: LogTime) -> bool {
        self.iter().any(|it| it.must_start(now) || it.must_end(now))
    }
}

impl Monitor<'_> {
    /// Stores the next occurrences, and starts the windows whose time has come. This precedes the
    /// evaluation of clusters, so that a start during an outage covers what is noticed after it.
    pub(crate) fn start_windows(&mut self, occurrences: &[NextOccurrence], now: LogTime) {
        for next in occurrences {
            let Some(old) = self.monitoring.maintenance.get(&next.name) else { continue };
            let window = &old.window;
            let is_over = !window.schedule.is_empty() && window.end() <= now;
            if is_over && window.start() == next.previous_start() {
                let new = window
                    .clone()
                    .with_start(next.start())
                    .with_end(next.start() + window.duration());
                let new = (new, old.selector.clone());
                self.replace_window(&next.name, Some(new), "", now);
            }
        }

        for parsed in self.windows_where(|it| it.must_start(now)) {
            let new = (parsed.window.clone(), parsed.selector.clone());
            self.replace_window(&parsed.window.name, Some(new), "", now);
        }
    }

    /// Ends the windows whose time is over. Only those that recur are kept.
    pub(crate) fn end_windows(&mut self, now: LogTime) {
        for parsed in self.windows_where(|it| it.must_end(now)) {
            let recurs = !parsed.window.schedule.is_empty();
            let new = recurs.then(|| (parsed.window.clone(), parsed.selector.clone()));
            self.replace_window(&parsed.window.name, new, "", now);
        }
    }

    fn windows_where(&self, is_wanted: impl Fn(&ParsedWindow) -> bool) -> Vec<Arc<ParsedWindow>> {
        self.monitoring.maintenance.iter().filter(|it| is_wanted(it)).map(Arc::clone).collect()
    }

    /// Replaces or deletes a window, and records what starts or ends by that. The new window runs if
    /// `now` is within its times.
    pub(crate) fn replace_window(
        &mut self,
        name: &str,
        new: Option<(Silence, Selector)>,
        principal: &str,
        now: LogTime,
    ) {
        let old = self.monitoring.maintenance.remove(name);
        let stopped = old.as_ref().map(|it| &it.window).filter(|it| !it.is_waiting);

        let ids = new.as_ref().map(|(it, _)| it.clusters.as_slice()).unwrap_or_default();
        let former = old.iter().flat_map(|it| &it.window.clusters);
        for id in former.filter(|id| !ids.contains(id)) {
            self.change_window_names(id, |names| names.remove(name));
        }
        for id in ids {
            self.change_window_names(id, |names| names.insert(name.to_owned()));
        }

        let mut started = None;
        if let Some((mut window, selector)) = new {
            window.is_waiting = !is_within(&window, now);
            started = (!window.is_waiting).then(|| window.clone());
            // An extension keeps the start, or the planned time before it would count as downtime.
            if let Some(extended) = stopped
                && continues(extended, &window, now)
                && self.entry.has(Feature::ExactDowntimes)
            {
                window.set_start(extended.start());
            }
            self.monitoring.maintenance.insert(window, selector);
        }

        if stopped.is_some() || started.is_some() {
            self.record_window_events(name, stopped, started.as_ref(), principal, now);
            self.fleet.all_changed();
        }
    }

    /// Records the end of the window that was running, and the start of the window that runs now.
    fn record_window_events(
        &mut self,
        name: &str,
        stopped: Option<&Silence>,
        started: Option<&Silence>,
        principal: &str,
        now: LogTime,
    ) {
        let event = |kind| silence_event(kind, name, principal);

        // A running window that is replaced by another running one continues.
        let is_past_occurrence = |it: &Silence| !it.schedule.is_empty() && it.end() <= now;
        if let Some(ended) = stopped
            && (started.is_none() || is_past_occurrence(ended))
        {
            let event = event(FleetEventKind::MaintenanceEnded);
            self.record_event(FleetEvent { previous: clusters_text(ended), ..event });
        }

        if let Some(window) = started {
            let is_punctual = now - window.start() < PUNCTUAL_DELAY_MAX;
            let event = FleetEvent {
                current: clusters_text(window),
                reason: window.reason.clone(),
                ..event(FleetEventKind::MaintenanceStarted)
            };
            self.record_event(
                event.with_duration(window.end() - if is_punctual { window.start() } else { now }),
            );
        }
    }

    /// Changes the names of the windows in a cluster's attributes. `change` returns whether it had
    /// an effect. A deleted cluster is changed too, because it gets its attributes back when it is
    /// registered again.
    fn change_window_names(&mut self, id: &str, change: impl Fn(&mut BTreeSet<String>) -> bool) {
        let changed = |old: Option<&Attributes>| {
            let mut new = old.cloned().unwrap_or_default();
            let differs = change(&mut new.maintenance_windows);
            differs.then(|| Arc::new(new))
        };

        if let Some(new) = self.fleet.get(id).and_then(|it| changed(it.attributes.as_deref())) {
            self.fleet.modify(id, |cluster| {
                cluster.attributes = (*new != Attributes::default()).then_some(new);
            });
        } else if let Some((_, attributes)) = self.fleet.deleted_attributes.get_mut(id)
            && let Some(new) = changed(Some(attributes))
        {
            *attributes = new;
        }
    }
}
