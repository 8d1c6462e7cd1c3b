//! Maintenance of all clusters that a selector matches.

use std::sync::Arc;

use imbl::OrdMap;
use muster_proto::auth_v2::Permission;
use muster_proto::muster::log::v1::{
    EndMaintenance, FleetEvent, FleetEventKind, MaintenanceWindow, Rejection, RejectionKind,
    StartMaintenance, reply,
};

use crate::state::access::AccessRule;
use crate::state::auth::principal::Principal;
use crate::state::command::{DONE, ReplicatedCommand};
use crate::state::fleet::Cluster;
use crate::state::monitoring::attributes::invalid;
use crate::state::monitoring::selector::Selector;
use crate::state::monitoring::selector_index::{SELECTORS_MAX, SelectorIndex};
use crate::state::monitoring::sentences::format_seconds;
use crate::state::names::check_visible;
use crate::state::snapshot::StateLoadError;
use crate::state::time::LogTime;
use crate::state::{State, limits, rejection};

#[derive(Clone, Debug, Default)]
pub struct MaintenanceWindows {
    windows: OrdMap<String, Arc<ParsedWindow>>,
    /// Their selectors and ends.
    index: SelectorIndex<LogTime>,
}

const _: () = assert!(limits::MAINTENANCE_WINDOWS_MAX <= SELECTORS_MAX);

#[derive(Clone, Debug)]
pub struct ParsedWindow {
    pub window: MaintenanceWindow,
    pub selector: Selector,
    /// In the index.
    position: usize,
}

impl MaintenanceWindows {
    /// Adds a window, or replaces the one with its name.
    fn insert(&mut self, window: MaintenanceWindow, selector: Selector) {
        self.remove(&window.name);
        // The index has room for the maximum number of windows.
        if let Some(position) = self.index.insert(&selector, LogTime(window.end_us)) {
            self.windows
                .insert(window.name.clone(), Arc::new(ParsedWindow { window, selector, position }));
        }
    }

    fn remove(&mut self, name: &str) -> Option<Arc<ParsedWindow>> {
        let removed = self.windows.remove(name)?;
        self.index.remove(&removed.selector, removed.position);
        Some(removed)
    }

    /// Ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<ParsedWindow>> {
        self.windows.values()
    }

    /// The latest end of a maintenance of the cluster.
    pub(super) fn end_for(&self, cluster: &Cluster) -> Option<LogTime> {
        if self.windows.is_empty() {
            return None;
        }
        self.index.matching(cluster.selectable_labels()).max()
    }

    /// Removes the windows that have ended, and returns them.
    pub(super) fn remove_ended(&mut self, now: LogTime) -> Vec<Arc<ParsedWindow>> {
        let ended = self.iter().filter(|it| it.window.end_us <= now.0);
        let ended: Vec<_> = ended.map(Arc::clone).collect();
        for it in &ended {
            self.remove(&it.window.name);
        }
        ended
    }

    pub(super) fn load(
        windows: &[MaintenanceWindow],
    ) -> Result<MaintenanceWindows, StateLoadError> {
        let mut loaded = MaintenanceWindows::default();
        for window in windows {
            let selector = Selector::parse(&window.selector)
                .map_err(|_| StateLoadError::FieldDamaged("selector"))?;
            loaded.insert(window.clone(), selector);
        }
        Ok(loaded)
    }
}

fn required(window: Option<&MaintenanceWindow>) -> Result<&MaintenanceWindow, Rejection> {
    window.ok_or_else(|| rejection::with_subject(RejectionKind::CommandIncomplete, "window"))
}

fn check_window_names(window: &MaintenanceWindow) -> Result<(), Rejection> {
    check_visible("name", &window.name)?;
    check_visible("reason", &window.reason)
}

/// Checks that a maintenance can be started at `now`, and returns its selector.
pub fn check_window(
    window: &MaintenanceWindow,
    state: &State,
    now: LogTime,
) -> Result<Selector, Rejection> {
    check_window_names(window)?;
    if window.name.is_empty() {
        return Err(rejection::with_subject(RejectionKind::FieldEmpty, "name"));
    }
    limits::check_text("name", &window.name, limits::MAINTENANCE_NAME_BYTES_MAX)?;
    limits::check_text("reason", &window.reason, limits::MAINTENANCE_REASON_BYTES_MAX)?;
    let selector = Selector::parse(&window.selector)?;
    if window.end_us <= now.0 {
        return Err(invalid("end", "it is in the past"));
    }
    let windows = &state.fleet.monitoring.maintenance.windows;
    if windows.len() >= limits::MAINTENANCE_WINDOWS_MAX && !windows.contains_key(&window.name) {
        return Err(rejection::too_many("maintenance windows", limits::MAINTENANCE_WINDOWS_MAX));
    }
    Ok(selector)
}

/// Starts a maintenance, or replaces the one with the same name.
impl ReplicatedCommand for StartMaintenance {
    const ACCESS: AccessRule =
        AccessRule::PermissionIfAuthOn(Permission::ClusterLicenseUpdateCluster);

    fn audited_resource(&self, _: &State) -> Option<String> {
        let window = self.window.clone().unwrap_or_default();
        Some(format!("maintenance:{} of {}", window.name, window.selector))
    }

    fn audited_change(&self, state: &State) -> Option<String> {
        let micros = self.window.as_ref()?.end_us.saturating_sub(state.time.0);
        Some(format!("for {}", format_seconds(micros.div_ceil(1_000_000))))
    }

    fn check_names(&self, _: &State) -> Result<(), Rejection> {
        check_window_names(required(self.window.as_ref())?)
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        let window = required(self.window.as_ref())?;
        let selector = check_window(window, state, state.time)?;

        let window = MaintenanceWindow { start_us: state.time.0, ..window.clone() };
        state.fleet.monitoring.maintenance.insert(window.clone(), selector);
        state.fleet.monitoring.record_event(FleetEvent {
            kind: FleetEventKind::MaintenanceStarted.into(),
            subject: window.name,
            current: window.selector,
            reason: window.reason,
            duration_us: window.end_us - window.start_us,
            principal: caller.name().to_owned(),
            ..FleetEvent::default()
        });
        state.fleet.all_changed();
        Ok(DONE)
    }
}

impl ReplicatedCommand for EndMaintenance {
    const ACCESS: AccessRule = StartMaintenance::ACCESS;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("maintenance:{}", self.name))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        limits::check_text("name", &self.name, limits::MAINTENANCE_NAME_BYTES_MAX)?;
        let maintenance = &mut state.fleet.monitoring.maintenance;
        let unknown = || rejection::with_subject(RejectionKind::MaintenanceUnknown, &self.name);
        let ended = maintenance.remove(&self.name).ok_or_else(unknown)?;

        state.fleet.monitoring.record_event(ended_event(&ended, caller.name()));
        state.fleet.all_changed();
        Ok(DONE)
    }
}

pub(super) fn ended_event(ended: &ParsedWindow, principal: &str) -> FleetEvent {
    FleetEvent {
        kind: FleetEventKind::MaintenanceEnded.into(),
        subject: ended.window.name.clone(),
        previous: ended.window.selector.clone(),
        principal: principal.to_owned(),
        ..FleetEvent::default()
    }
}
