//! Requests and messages about maintenance.

use std::collections::BTreeSet;
use std::iter::successors;
use std::time::Duration;

use muster_base::calendar::Zone;
use muster_log as log;
use muster_monitoring::recurrence::{first_start, next_start};
use muster_proto::v1::{
    EndMaintenanceRequest, EndMaintenanceResponse, MaintenanceWindow, StartMaintenanceRequest,
    StartMaintenanceResponse,
};
use muster_replica::status::required;
use muster_replica::{Call, CallError};
use muster_state::level::Feature;
use muster_state::monitoring::attributes::{Attributes, invalid};
use muster_state::monitoring::silences::windows::is_extended;
use muster_state::{LogTime, State, versions};
use tonic::Status;

use super::attributes::{Change, log_time, milliseconds};
use super::{FleetService, require_incidents};
use crate::conditions;
use crate::dry_run::DryRun;
use crate::search::Search;

/// Single clusters in a summary.
const SINGLE_CLUSTERS_MAX: usize = 100;
/// Starts in a response: enough to notice a schedule that means something else than intended.
const NEXT_STARTS: usize = 3;

/// Stores a window, which also replaces the maintenance of single clusters with its name.
pub(super) async fn start(
    service: &FleetService,
    call: &Call,
    state: State,
    request: StartMaintenanceRequest,
) -> Result<StartMaintenanceResponse, Status> {
    let server = service.server;
    let is_dry_run = request.dry_run;
    let rehearse = move |run: &mut DryRun<'_>| {
        let mut start = rehearse_start(run, request)?;
        start.response.effects = is_dry_run.then(|| run.effects());
        Ok(start)
    };
    let start = service.admission.dry_run(call, &state, rehearse).await?;

    if is_dry_run {
        call.origin.set_plain_read();
    } else {
        server.monitor.send(call.clone(), start.command).await?;
        start.replaced.apply(server, &call.without_request_id()).await?;
    }
    Ok(start.response)
}

pub(crate) struct Start {
    command: log::StartMaintenance,
    replaced: Change,
    response: StartMaintenanceResponse,
}

pub(crate) fn rehearse_start(
    run: &mut DryRun<'_>,
    request: StartMaintenanceRequest,
) -> Result<Start, Status> {
    let state = &run.after;
    let now = run.now;
    let if_version = request.if_version.clone();
    let is_update = !if_version.is_empty();
    let mut window = requested_window(request, now)?;
    if is_extended(&window) {
        require_incidents(state, "a maintenance with a later start, a schedule or IDs")?;
    }
    let old = state.fleet().monitoring().maintenance().get(&window.name);
    let if_version =
        conditions::for_command(state, "silence", old.map(|it| &it.window), if_version)?;
    if let Some(old) = old.filter(|_| is_update) {
        keep_occurrence(&mut window, &old.window);
    } else if window.schedule.is_empty() && old.is_some_and(|it| !it.window.schedule.is_empty()) {
        let problem = "a recurring maintenance already has this name; use another name, or delete that \
             maintenance first";
        return Err(CallError::Rejected(invalid("name", problem)).into());
    }

    let replaced = end_of_single_clusters(run, &window.name);
    let command = log::StartMaintenance { window: Some(window.clone()), if_version };
    run.execute(command.clone())?;
    replaced.rehearse(run)?;

    let parsed = run.after.fleet().monitoring().maintenance().get(&window.name);
    let parsed = parsed.ok_or_else(|| Status::internal("the maintenance was not stored"))?;
    let all = run.search.scan(run.after.fleet().iter());
    let fleet = all.filter(|(id, cluster)| !cluster.is_own_registration(id));
    let clusters = fleet.filter(|(id, cluster)| parsed.selects(id, cluster)).count();
    let stored = &parsed.window;
    let starts = successors(upcoming_start(stored, now), |last| {
        next_start(&log::MaintenanceWindow { start_us: last.as_micros(), ..stored.clone() }, now)
    });
    let zone: Zone = stored.time_zone.parse().unwrap_or_default();
    let response = StartMaintenanceResponse {
        next_starts_local: starts
            .take(NEXT_STARTS)
            .filter_map(|it| zone.format(it.as_micros()))
            .collect(),
        clusters: u64::try_from(clusters).unwrap_or(u64::MAX),
        window: Some(window_message(stored, now)),
        effects: None,
    };
    Ok(Start { command, replaced, response })
}

/// An update that leaves the schedule alone must not restart an occurrence that somebody has ended early.
fn keep_occurrence(window: &mut log::MaintenanceWindow, stored: &log::MaintenanceWindow) {
    let times =
        |it: &log::MaintenanceWindow| (it.schedule.clone(), it.time_zone.clone(), it.duration_us);
    if !stored.schedule.is_empty()
        && times(window) == times(stored)
        && stored.is_waiting
        && stored.start_us > window.start_us
    {
        (window.start_us, window.end_us) = (stored.start_us, stored.end_us);
    }
}

fn requested_window(
    request: StartMaintenanceRequest,
    now: LogTime,
) -> Result<log::MaintenanceWindow, Status> {
    let given = request.window.ok_or_else(|| required("StartMaintenanceRequest", "window"))?;
    let start = log_time("start_at", request.start_at.as_ref())?;
    let end = log_time("end", given.end.as_ref())?;
    let duration_ms = given.duration.as_ref().map_or(Ok(0), |it| milliseconds("duration", it))?;
    let zone: Zone = given
        .time_zone
        .parse()
        .map_err(|problem| CallError::Rejected(invalid("time zone", problem)))?;

    let mut window = log::MaintenanceWindow {
        name: given.name,
        selector: given.selector,
        reason: given.reason,
        schedule: given.schedule.split_whitespace().collect::<Vec<_>>().join(" "),
        time_zone: if given.time_zone.is_empty() { "" } else { zone.name() }.to_owned(),
        duration_us: duration_ms.saturating_mul(1000),
        clusters: given.clusters.into_iter().collect::<BTreeSet<_>>().into_iter().collect(),
        ..log::MaintenanceWindow::default()
    };

    let (start, end) = if window.schedule.is_empty() {
        (start, end.ok_or_else(|| required("MaintenanceWindow", "end"))?)
    } else if start.is_some() || end.is_some() {
        return Err(Status::invalid_argument("a schedule cannot be combined with start_at or end"));
    } else {
        let start = first_start(&window, now).map_err(CallError::Rejected)?;
        (Some(start), start + window.duration())
    };
    window.is_waiting = start.is_some();
    window.start_us = start.unwrap_or(LogTime::NEVER).as_micros();
    window.end_us = end.as_micros();
    Ok(window)
}

/// Ends the window with this name, and the maintenance of single clusters that has it.
pub(super) async fn end(
    service: &FleetService,
    call: &Call,
    state: State,
    request: EndMaintenanceRequest,
) -> Result<EndMaintenanceResponse, Status> {
    let end = service.admission.dry_run(call, &state, |run| Ok(End::new(run, request))).await?;
    let mut call = call.clone();
    if let Some(command) = end.command {
        service.server.monitor.send(call.clone(), command).await?;
        call = call.without_request_id();
    }
    end.single_clusters.apply(service.server, &call).await?;
    Ok(EndMaintenanceResponse { recurs: end.recurs })
}

pub(crate) struct End {
    command: Option<log::EndMaintenance>,
    single_clusters: Change,
    recurs: bool,
}

impl End {
    pub(crate) fn new(run: &DryRun<'_>, request: EndMaintenanceRequest) -> End {
        let name = request.name;
        let window =
            run.after.fleet().monitoring().maintenance().get(&name).map(|parsed| &parsed.window);
        let deletes_schedule = request.delete_schedule && run.after.has(Feature::Incidents);
        let recurs = window.is_some_and(|window| !window.schedule.is_empty()) && !deletes_schedule;
        let can_end = window.is_some_and(|window| !(recurs && window.is_waiting));

        let single_clusters = end_of_single_clusters(run, &name);
        let command = (can_end || single_clusters.ids.is_empty())
            .then_some(log::EndMaintenance { name, deletes_schedule });
        End { command, single_clusters, recurs }
    }

    pub(crate) fn rehearse(self, run: &mut DryRun<'_>) -> Result<(), Status> {
        if let Some(command) = self.command {
            run.execute(command)?;
        }
        self.single_clusters.rehearse(run)
    }
}

fn end_of_single_clusters(run: &DryRun<'_>, name: &str) -> Change {
    let all = single_clusters(run.search, &run.after, run.now);
    let matching =
        all.filter(|(_, attributes)| !name.is_empty() && attributes.maintenance_name == name);
    Change {
        command: log::SetClusterAttributes { maintenance_until_us: Some(0), ..<_>::default() },
        ids: matching.map(|(id, _)| id.to_owned()).collect(),
    }
}

/// The clusters that are in a maintenance of their own, which no window has started.
fn single_clusters<'a>(
    search: &'a Search,
    state: &'a State,
    now: LogTime,
) -> impl Iterator<Item = (&'a str, &'a Attributes)> {
    search.scan(state.fleet().iter()).filter_map(move |(id, cluster)| {
        Some((id, cluster.attributes.as_deref().filter(|it| it.maintenance_until > now)?))
    })
}

pub(super) fn single_cluster_messages(
    search: &Search,
    state: &State,
    now: LogTime,
) -> Vec<MaintenanceWindow> {
    let messages = single_clusters(search, state, now).map(|(id, attributes)| MaintenanceWindow {
        name: attributes.maintenance_name.clone(),
        clusters: vec![id.to_owned()],
        start: attributes.maintenance_since.to_proto(),
        end: attributes.maintenance_until.to_proto(),
        reason: attributes.maintenance_reason.clone(),
        ..MaintenanceWindow::default()
    });
    messages.take(SINGLE_CLUSTERS_MAX).collect()
}

fn upcoming_start(window: &log::MaintenanceWindow, now: LogTime) -> Option<LogTime> {
    let is_stored = window.is_waiting && window.end() > now;
    if is_stored { Some(window.start()) } else { next_start(window, now) }
}

pub(super) fn window_message(window: &log::MaintenanceWindow, now: LogTime) -> MaintenanceWindow {
    let recurs = !window.schedule.is_empty();
    let mut start = window.start();
    let mut end = window.end();
    let next = upcoming_start(window, now);
    if let Some(next) = next
        && window.is_waiting
        && recurs
    {
        start = next;
        end = next + window.duration();
    }

    let zone: Zone = window.time_zone.parse().unwrap_or_default();
    MaintenanceWindow {
        name: window.name.clone(),
        selector: window.selector.clone(),
        start: start.to_proto(),
        end: end.to_proto(),
        end_local: zone.format(end.as_micros()).unwrap_or_default(),
        reason: window.reason.clone(),
        schedule: window.schedule.clone(),
        time_zone: window.time_zone.clone(),
        duration: if recurs {
            Duration::from_micros(window.duration_us).try_into().ok()
        } else {
            None
        },
        clusters: window.clusters.clone(),
        waiting: window.is_waiting,
        version: versions::of(window),
        next_start: next.and_then(LogTime::to_proto),
        next_start_local: next.and_then(|it| zone.format(it.as_micros())).unwrap_or_default(),
    }
}
