//! Named maintenance windows, and the commands that change them.
//!
//! A window selects clusters by a selector or by a list of IDs. It is *waiting* before its start,
//! and between the occurrences of a schedule.

use std::sync::Arc;

use imbl::OrdMap;
use muster_log::{EndMaintenance, Rejection, RejectionKind, Silence, StartMaintenance, reply};

use crate::access::{AccessRule, INCIDENT_RESPONSE};
use crate::auth::principal::Principal;
use crate::command::{DONE, ReplicatedCommand};
use crate::fleet::attribute_changes::check_texts;
use crate::fleet::{Cluster, cluster_unknown};
use crate::level::Feature;
use crate::names::{NoteRule, check_visible};
use crate::rejection::{self, invalid};
use crate::selector::Selector;
use crate::selector::index::{SELECTORS_MAX, SelectorIndex};
use crate::snapshot::StateLoadError;
use crate::texts::format_seconds;
use crate::time::{DurationExt as _, LogTime};
use crate::{State, limits, versions};

/// The size limit of a cron expression, which suffices to list all minutes of an hour.
pub const SCHEDULE_BYTES_MAX: usize = 256;

#[derive(Clone, Debug, Default)]
pub struct MaintenanceWindows {
    windows: OrdMap<String, Arc<ParsedWindow>>,
    /// The selectors of the running windows that are a maintenance, with their starts and ends.
    index: SelectorIndex<(LogTime, LogTime)>,
    /// The selectors of the other running windows, with their ends.
    muting_index: SelectorIndex<LogTime>,
}

const _: () = assert!(limits::MAINTENANCE_WINDOWS_MAX <= SELECTORS_MAX);

#[derive(Clone, Debug)]
pub struct ParsedWindow {
    pub window: Silence,
    pub selector: Selector,
    /// The position in the index. A window that is waiting or has IDs is not indexed.
    position: Option<usize>,
}

impl ParsedWindow {
    /// Whether the window applies to a cluster, even if the window is not running.
    pub fn selects(&self, id: &str, cluster: &Cluster) -> bool {
        let ids = &self.window.clusters;
        if ids.is_empty() {
            cluster.matches(id, &self.selector)
        } else {
            ids.iter().any(|listed| listed == id)
        }
    }
}

impl MaintenanceWindows {
    /// Adds a window, or replaces the one with its name.
    pub(crate) fn insert(&mut self, window: Silence, selector: Selector) {
        self.remove(&window.name);
        let period = (window.start(), window.end());
        let is_indexed = !window.is_waiting && window.clusters.is_empty();
        // The index has room for the maximum number of windows.
        let position = if !is_indexed {
            None
        } else if window.is_maintenance() {
            self.index.insert(&selector, period)
        } else {
            self.muting_index.insert(&selector, window.end())
        };
        self.windows
            .insert(window.name.clone(), Arc::new(ParsedWindow { window, selector, position }));
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<Arc<ParsedWindow>> {
        let removed = self.windows.remove(name)?;
        if let Some(position) = removed.position {
            if removed.window.is_maintenance() {
                self.index.remove(&removed.selector, position);
            } else {
                self.muting_index.remove(&removed.selector, position);
            }
        }
        Some(removed)
    }

    pub fn get(&self, name: &str) -> Option<&Arc<ParsedWindow>> {
        self.windows.get(name)
    }

    /// Ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<ParsedWindow>> {
        self.windows.values()
    }

    /// The running and waiting windows that have the ID of the cluster.
    pub fn naming(&self, cluster: &Cluster) -> impl Iterator<Item = &Silence> {
        let names = cluster.attributes.iter().flat_map(|it| &it.maintenance_windows);
        names.filter_map(|name| self.get(name)).map(|it| &it.window)
    }

    /// Of the cluster's running windows that are no maintenance, the one that ends last.
    pub(super) fn muting(&self, cluster: &Cluster) -> Option<&Silence> {
        if self.windows.is_empty() {
            return None;
        }
        let by_selector =
            self.muting_index.matching(cluster.selectable_labels()).max().and_then(|end| {
                let mut indexed =
                    self.iter().filter(|it| it.position.is_some() && !it.window.is_maintenance());
                // The selector of a window has no IDs.
                indexed.find(|it| it.window.end() == end && cluster.matches("", &it.selector))
            });
        let by_id = self.naming(cluster).filter(|it| !it.is_waiting && !it.is_maintenance());
        by_id.chain(by_selector.map(|it| &it.window)).max_by_key(|it| it.end())
    }

    /// The starts and ends of all maintenance of the cluster that is not waiting.
    fn periods_of(&self, cluster: &Cluster) -> impl Iterator<Item = (LogTime, LogTime)> {
        let by_id = self.naming(cluster).filter(|it| !it.is_waiting && it.is_maintenance());
        let by_id = by_id.map(|it| (it.start(), it.end()));
        let in_attributes =
            cluster.attributes.as_ref().map(|it| (it.maintenance_since, it.maintenance_until));
        self.index.matching(cluster.selectable_labels()).chain(by_id).chain(in_attributes)
    }

    /// The latest end of any maintenance of the cluster, which may be in the past.
    pub(crate) fn end_for(&self, cluster: &Cluster) -> Option<LogTime> {
        if self.windows.is_empty() {
            return cluster.attributes.as_ref().map(|it| it.maintenance_until);
        }
        self.periods_of(cluster).map(|(_, end)| end).max()
    }

    /// The earliest start of the maintenance in which the cluster is at `now`; [`LogTime::NEVER`] if
    /// it is not known.
    pub(crate) fn start_for(&self, cluster: &Cluster, now: LogTime) -> LogTime {
        let running = self.periods_of(cluster).filter(|(_, end)| *end > now);
        running.map(|(start, _)| start).min().unwrap_or(LogTime::NEVER)
    }

    pub(crate) fn load(windows: &[Silence]) -> Result<MaintenanceWindows, StateLoadError> {
        let mut loaded = MaintenanceWindows::default();
        for window in windows {
            let selector = Selector::parse(&window.selector)
                .map_err(|_| StateLoadError::FieldDamaged("selector"))?;
            loaded.insert(window.clone(), selector);
        }
        Ok(loaded)
    }
}

fn required(window: Option<&Silence>) -> Result<&Silence, Rejection> {
    window.ok_or_else(|| rejection::with_subject(RejectionKind::CommandIncomplete, "window"))
}

fn check_window_names(window: &Silence, notes: NoteRule) -> Result<(), Rejection> {
    check_visible("name", &window.name)?;
    notes.check("reason", &window.reason)
}

/// Whether the window has a field that requires [`Feature::Incidents`].
pub fn is_extended(window: &Silence) -> bool {
    window.is_waiting
        || !window.duration().is_zero()
        || window.recurs()
        || !window.time_zone.is_empty()
        || !window.clusters.is_empty()
}

/// The selector or the IDs; empty = all clusters.
pub(crate) fn clusters_text(window: &Silence) -> String {
    if window.clusters.is_empty() { window.selector.clone() } else { window.clusters.join(", ") }
}

/// Checks that a maintenance can be started at `now`, and returns its selector.
pub(super) fn check_window(
    window: &Silence,
    state: &State,
    now: LogTime,
) -> Result<Selector, Rejection> {
    check_window_names(window, NoteRule::of(state))?;
    if window.name.is_empty() {
        return Err(rejection::with_subject(RejectionKind::FieldEmpty, "name"));
    }
    check_texts(&window.name, &window.reason, NoteRule::of(state))?;

    let selector = Selector::parse_labels(&window.selector)?;
    if window.end() <= now {
        return Err(invalid("end", "it is in the past"));
    }
    if is_extended(window) {
        check_extensions(window, state)?;
    }

    let windows = &state.monitoring.maintenance.windows;
    if windows.len() >= limits::MAINTENANCE_WINDOWS_MAX && !windows.contains_key(&window.name) {
        return Err(rejection::too_many("maintenance windows", limits::MAINTENANCE_WINDOWS_MAX));
    }
    Ok(selector)
}

fn check_extensions(window: &Silence, state: &State) -> Result<(), Rejection> {
    if !state.has(Feature::Incidents) {
        return Err(rejection::new(RejectionKind::CommandIncomplete));
    }

    limits::check_text("schedule", &window.schedule, SCHEDULE_BYTES_MAX)?;
    limits::check_text("time zone", &window.time_zone, SCHEDULE_BYTES_MAX)?;
    if window.is_waiting && window.start() >= window.end() {
        return Err(invalid("end", "it must be after the start"));
    }
    if window.schedule.is_empty() != window.duration().is_zero() {
        return Err(invalid("duration", "it must be given if and only if there is a schedule"));
    }

    if !window.clusters.is_empty() && !window.selector.is_empty() {
        return Err(invalid("selector", "it cannot be combined with IDs"));
    }
    limits::check_text("list of IDs", &clusters_text(window), limits::SELECTOR_BYTES_MAX)?;

    // A silence can still be changed after one of its clusters was deleted.
    let stored = state.monitoring.maintenance.get(&window.name);
    let was_listed = |id| {
        state.has(Feature::IndependentSilences)
            && stored.is_some_and(|it| it.window.clusters.contains(id))
    };
    let unknown =
        window.clusters.iter().find(|id| state.fleet.get(id).is_none() && !was_listed(id));
    unknown.map_or(Ok(()), |id| Err(cluster_unknown(id)))
}

/// The times of a window, for the audit log.
pub(super) fn times_text(window: &Silence, now: LogTime) -> Option<String> {
    let (duration, when) = if !window.schedule.is_empty() {
        let zone = if window.time_zone.is_empty() { "UTC" } else { &window.time_zone };
        (window.duration(), format!(" on the schedule {} in {zone}", window.schedule))
    } else if window.is_waiting && window.start() > now {
        let start = window.start().to_proto()?;
        (window.end() - window.start(), format!(" from {start}"))
    } else {
        (window.end() - now, String::new())
    };
    Some(format!("for {}{when}", format_seconds(duration.started_seconds())))
}

/// Starts or schedules a maintenance, or replaces the one with the same name.
impl ReplicatedCommand for StartMaintenance {
    const ACCESS: AccessRule = INCIDENT_RESPONSE;

    fn audited_resource(&self, _: &State) -> Option<String> {
        let window = self.window.clone().unwrap_or_default();
        Some(format!("maintenance:{} of {}", window.name, clusters_text(&window)))
    }

    fn audited_change(&self, state: &State) -> Option<String> {
        times_text(self.window.as_ref()?, state.time)
    }

    fn check_names(&self, state: &State) -> Result<(), Rejection> {
        check_window_names(required(self.window.as_ref())?, NoteRule::of(state))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        let window = required(self.window.as_ref())?;
        let now = state.time;
        let stored = state.monitoring.maintenance.get(&window.name);
        versions::check("silence", stored.map(|it| &it.window), &self.if_version)?;
        let selector = check_window(window, state, now)?;

        let start = if window.is_waiting { window.start().max(now) } else { now };
        let new = (window.clone().with_start(start), selector);
        state.monitor().replace_window(&window.name, Some(new), caller.name(), now);
        Ok(DONE)
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        if !after.has(Feature::AuditClasses) {
            return true;
        }

        let stored = |state: &State| {
            let parsed = state.monitoring.maintenance.get(&self.window.as_ref()?.name)?;
            Some(parsed.window.clone())
        };
        stored(before) != stored(after)
    }
}

/// Deletes a maintenance, or ends only the running occurrence of a recurring one.
impl ReplicatedCommand for EndMaintenance {
    const ACCESS: AccessRule = StartMaintenance::ACCESS;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("maintenance:{}", self.name))
    }

    fn audited_change(&self, state: &State) -> Option<String> {
        let window = &state.monitoring.maintenance.get(&self.name)?.window;
        let change =
            if self.deletes_schedule { "deletes the schedule" } else { "ends one occurrence" };
        (!window.schedule.is_empty()).then(|| change.to_owned())
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        limits::check_text("name", &self.name, limits::MAINTENANCE_NAME_BYTES_MAX)?;
        let unknown = || rejection::with_subject(RejectionKind::MaintenanceUnknown, &self.name);
        let old = state.monitoring.maintenance.get(&self.name).ok_or_else(unknown)?;
        let recurs = !old.window.schedule.is_empty() && !self.deletes_schedule;
        if recurs && old.window.is_waiting {
            return Err(invalid("maintenance", "it is not running, and can only be deleted"));
        }

        let now = state.time;
        let ended_window = old.window.clone().with_start(now).with_end(now);
        let new = recurs.then(|| (ended_window, old.selector.clone()));
        state.monitor().replace_window(&self.name, new, caller.name(), now);
        Ok(DONE)
    }
}
