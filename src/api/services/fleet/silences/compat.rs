//! What older clients and a group below feature level 9 need: `StartMaintenance`, `EndMaintenance`,
//! the list of single clusters in a summary, and the commands of these requests.

use muster_actors::context::ServerContext;
use muster_log::{self as log, Silence, SilenceChange};
use muster_monitoring::recurrence::first_start;
use muster_proto::v1::{
    EndMaintenanceRequest, EndMaintenanceResponse, MaintenanceWindow, SetSilenceRequest,
    StartMaintenanceRequest, StartMaintenanceResponse,
};
use muster_replica::status::{require_feature, required};
use muster_replica::{Call, CallError};
use muster_state::level::Feature;
use muster_state::monitoring::silences::windows::is_extended;
use muster_state::rejection::invalid;
use muster_state::{LogTime, State, versions};
use muster_views::silences::compat::{OlderRequest, requests_to_set};
use muster_views::silences::message::{from_message, next_starts, to_message, zone_name};
use muster_views::silences::{RECURRING_NAME, SilencePlan};
use tonic::Status;

use super::{Rehearsed, Write, named, rehearse_changes};
use crate::conditions;
use crate::dry_run::DryRun;
use crate::search::Search;
use crate::services::fleet::attributes::{self, Change, log_time, milliseconds};
use crate::services::fleet::require_incidents;

/// Single clusters in a summary.
const SINGLE_CLUSTERS_MAX: usize = 100;

pub(super) enum OlderCommand {
    Start(log::StartMaintenance),
    End(log::EndMaintenance),
    Attributes(Change),
}

impl OlderCommand {
    pub(super) async fn send_to_monitor(
        self,
        server: &'static ServerContext,
        call: Call,
    ) -> Result<(), Status> {
        match self {
            OlderCommand::Start(command) => Ok(server.monitor.send(call, command).await?),
            OlderCommand::End(command) => Ok(server.monitor.send(call, command).await?),
            OlderCommand::Attributes(change) => change.apply(server, &call).await,
        }
    }

    fn into_write(self) -> Write {
        Write::Older(Box::new(self))
    }
}

pub(super) fn rehearse_set(
    run: &mut DryRun<'_>,
    request: &SetSilenceRequest,
    plan: &SilencePlan,
) -> Result<Vec<Write>, Status> {
    let version = stored_window(&run.after, &request.name).map(versions::of).unwrap_or_default();
    rehearse_all(run, requests_to_set(request, plan, &version, run.now)?)
}

pub(super) fn rehearse_all(
    run: &mut DryRun<'_>,
    requests: Vec<OlderRequest>,
) -> Result<Vec<Write>, Status> {
    let mut writes = Vec::new();
    for request in requests {
        match request {
            OlderRequest::StartMaintenance(request) => writes.extend(start(run, &request)?.writes),
            OlderRequest::EndMaintenance(request) => writes.extend(end(run, request)?.writes),
            OlderRequest::SetAttributes(request) => {
                writes.push(
                    OlderCommand::Attributes(attributes::rehearse(run, &request)?).into_write(),
                );
            }
        }
    }
    Ok(writes)
}

fn stored_window<'a>(state: &'a State, name: &str) -> Option<&'a Silence> {
    state.monitoring().maintenance().get(name).map(|parsed| &parsed.window)
}

/// Stores a window, which also replaces the immediate silence with its name.
pub(crate) fn start(
    run: &mut DryRun<'_>,
    request: &StartMaintenanceRequest,
) -> Result<Rehearsed<StartMaintenanceResponse>, Status> {
    let command = start_command(run, request)?;
    let name = command.window.as_ref().map(|it| it.name.clone()).unwrap_or_default();
    run.execute(command.clone())?;
    let mut writes = vec![OlderCommand::Start(command).into_write()];
    writes.extend(end_immediate(run, &name)?);

    let parsed = run.after.monitoring().maintenance().get(&name);
    let parsed = parsed.ok_or_else(|| Status::internal("the maintenance was not stored"))?;
    let all = run.search.scan(run.after.fleet().iter());
    let clusters =
        all.filter(|(id, it)| !it.is_own_registration(id) && parsed.selects(id, it)).count();
    let response = StartMaintenanceResponse {
        next_starts_local: next_starts(&parsed.window, run.now),
        clusters: u64::try_from(clusters).unwrap_or(u64::MAX),
        window: Some(to_message(&parsed.window, run.now)),
        effects: request.dry_run.then(|| run.effects()),
    };
    Ok(Rehearsed { writes, response })
}

fn start_command(
    run: &DryRun<'_>,
    request: &StartMaintenanceRequest,
) -> Result<log::StartMaintenance, Status> {
    let state = &run.after;
    let given =
        request.window.as_ref().ok_or_else(|| required("StartMaintenanceRequest", "window"))?;
    let mut window =
        requested_window(given, log_time("start_at", request.start_at.as_ref())?, run.now)?;
    if is_extended(&window) {
        require_incidents(state, "a maintenance with a later start, a schedule or IDs")?;
    }
    if !window.is_maintenance() {
        require_feature(state, Feature::IndependentSilences, "a silence that is no maintenance")?;
    }
    if state.has(Feature::IndependentSilences) {
        window.author = run.author()?;
    }

    let old = stored_window(state, &window.name);
    let if_version = conditions::for_command(state, "silence", old, request.if_version.clone())?;
    if let Some(old) = old {
        let is_update = !request.if_version.is_empty();
        if !is_update && old.recurs() && !window.recurs() {
            return Err(CallError::Rejected(invalid("name", RECURRING_NAME)).into());
        }
        if is_update {
            window.author.clone_from(&old.author);
        }
        if is_update || old.is_running(run.now) {
            keep_occurrence(&mut window, old, run.now);
        }
        // Older clients do not know the flag.
        if given.maintenance.is_none() {
            window.is_without_maintenance = old.is_without_maintenance;
        }
    }
    Ok(log::StartMaintenance { window: Some(window), if_version })
}

/// A request that leaves the schedule alone keeps an occurrence that somebody has prolonged or ended early.
fn keep_occurrence(window: &mut Silence, stored: &Silence, now: LogTime) {
    let times = |it: &Silence| (it.schedule.clone(), it.time_zone.clone(), it.duration_us);
    if stored.recurs() && times(window) == times(stored) && stored.end() > now {
        window.start_us = stored.start_us;
        window.end_us = stored.end_us;
    }
}

fn requested_window(
    given: &MaintenanceWindow,
    start: Option<LogTime>,
    now: LogTime,
) -> Result<Silence, Status> {
    let end = log_time("end", given.end.as_ref())?;
    let duration_ms = given.duration.as_ref().map_or(Ok(0), |it| milliseconds("duration", it))?;
    let mut window = Silence {
        time_zone: zone_name(&given.time_zone)?,
        duration_us: duration_ms.saturating_mul(1000),
        start_us: 0,
        author: String::new(),
        is_immediate: false,
        ..from_message(given)
    };

    let (start, end) = if !window.recurs() {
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

/// Ends the window and the immediate silence with this name.
pub(crate) fn end(
    run: &mut DryRun<'_>,
    request: EndMaintenanceRequest,
) -> Result<Rehearsed<EndMaintenanceResponse>, Status> {
    let name = request.name;
    let window = stored_window(&run.after, &name);
    let deletes_schedule = request.delete_schedule && run.after.has(Feature::Incidents);
    let recurs = window.is_some_and(Silence::recurs) && !deletes_schedule;
    let can_end = window.is_some_and(|window| !(recurs && window.is_waiting));

    let mut writes = end_immediate(run, &name)?;
    if can_end || writes.is_empty() {
        let command = log::EndMaintenance { name, deletes_schedule };
        run.execute(command.clone())?;
        writes.insert(0, OlderCommand::End(command).into_write());
    }
    Ok(Rehearsed { writes, response: EndMaintenanceResponse { recurs } })
}

fn end_immediate(run: &mut DryRun<'_>, name: &str) -> Result<Vec<Write>, Status> {
    let mut entries = named(run, name);
    entries.retain(|it| it.is_immediate && it.name == name);
    if entries.is_empty() || run.after.has(Feature::IndependentSilences) {
        let removals = entries.into_iter().map(|old| SilenceChange { old: Some(old), new: None });
        return rehearse_changes(run, &removals.collect::<Vec<_>>());
    }

    let change = Change {
        command: log::SetClusterAttributes { maintenance_until_us: Some(0), ..<_>::default() },
        ids: entries.into_iter().flat_map(|it| it.clusters).collect(),
    };
    change.rehearse(run)?;
    Ok(vec![OlderCommand::Attributes(change).into_write()])
}

/// One message for each cluster of each immediate maintenance.
pub(in crate::services::fleet) fn single_cluster_messages(
    search: &Search,
    state: &State,
    now: LogTime,
) -> Vec<MaintenanceWindow> {
    let evaluator = state.evaluator();
    let messages = search.scan(state.fleet().iter()).flat_map(|(id, cluster)| {
        let silences = evaluator.immediate_silences(cluster, now).into_iter();
        silences.filter(Silence::is_maintenance).map(|silence| MaintenanceWindow {
            clusters: vec![id.to_owned()],
            start: silence.start().to_proto(),
            end: silence.end().to_proto(),
            name: silence.name,
            reason: silence.reason,
            ..MaintenanceWindow::default()
        })
    });
    messages.take(SINGLE_CLUSTERS_MAX).collect()
}
