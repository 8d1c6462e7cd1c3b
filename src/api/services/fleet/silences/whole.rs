//! `StartMaintenance` and `EndMaintenance`, which store or end a planned silence as a whole, as
//! `muster apply` does.

use muster_log::{self as log, SilenceRecord};
use muster_monitoring::recurrence::{first_start, zone_name};
use muster_monitoring::silences::{self, RECURRING_NAME, kept_occurrence};
use muster_proto::v1::{
    EndMaintenanceRequest, EndMaintenanceResponse, MaintenanceWindow, StartMaintenanceRequest,
    StartMaintenanceResponse,
};
use muster_replica::CallError;
use muster_replica::status::required;
use muster_state::fleet::silence::{Schedule, Silence};
use muster_state::rejection::invalid;
use muster_state::{LogTime, State, versions};
use muster_system::saturating_cast;
use muster_views::silences::message::{next_starts, to_message, to_record};
use tonic::Status;

use super::{Rehearsed, Write, named, rehearse_changes};
use crate::dry_run::DryRun;
use crate::services::fleet::attributes::{log_time, milliseconds};

pub(super) fn stored_planned<'a>(state: &'a State, name: &str) -> Option<&'a Silence> {
    state.monitoring().planned_silences().get(name).map(|parsed| &parsed.silence)
}

/// Stores a planned silence, which also replaces the caller's immediate silence with its name.
pub(crate) fn start(
    run: &mut DryRun<'_>,
    request: &StartMaintenanceRequest,
) -> Result<Rehearsed<StartMaintenanceResponse>, Status> {
    let command = start_command(run, request)?;
    let name = command.window.as_ref().map_or_default(|it| it.name.clone());
    run.execute(command.clone())?;
    let mut writes = vec![Write::Start(Box::new(command))];
    writes.extend(end_immediate(run, &name)?);

    let parsed = run.after.monitoring().planned_silences().get(&name);
    let parsed = parsed.ok_or_else(|| Status::internal("the maintenance was not stored"))?;
    let all = run.search.scan(run.after.fleet().iter());
    let clusters =
        all.filter(|(id, it)| !it.is_own_registration(id) && parsed.selects(id, it)).count();
    let response = StartMaintenanceResponse {
        next_starts_local: next_starts(&parsed.silence, run.now),
        clusters: saturating_cast::<u64>(clusters),
        window: Some(to_message(&parsed.silence, run.now)),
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
    let mut silence =
        requested_window(given, log_time("start_at", request.start_at.as_ref())?, run.now)?;
    silence.author = run.author()?;

    let old = stored_planned(state, &silence.name);
    silence.is_declared = given.declared || old.is_some_and(|old| old.is_declared);
    let if_version = request.if_version.clone();
    versions::check("silence", old.map(Silence::record).as_ref(), &if_version)
        .map_err(CallError::Rejected)?;
    if let Some(old) = old {
        let is_update = !request.if_version.is_empty();
        if !is_update && old.recurs() && silence.schedule.is_empty() {
            return Err(CallError::Rejected(invalid("name", RECURRING_NAME)).into());
        }
        if is_update {
            silence.author.clone_from(&old.author);
        }
        let kept = kept_occurrence(old, Silence::load(&silence), run.now);
        silence = silence.with_start(kept.start()).with_end(kept.lasts_until());
        // A request without the flag keeps it.
        if given.maintenance.is_none() {
            silence.is_without_maintenance = !old.is_maintenance;
        }
        // A file that only declares the silence does not take it from its author.
        let declared = SilenceRecord { is_declared: true, ..old.record() };
        if declared == (SilenceRecord { author: old.author.clone(), ..silence.clone() }) {
            silence = declared;
        }
    }
    Ok(log::StartMaintenance { window: Some(silence), if_version })
}

fn requested_window(
    given: &MaintenanceWindow,
    start: Option<LogTime>,
    now: LogTime,
) -> Result<SilenceRecord, Status> {
    let end = log_time("end", given.end.as_ref())?;
    let duration_ms = given.duration.as_ref().map_or(Ok(0), |it| milliseconds("duration", it))?;
    let mut silence = SilenceRecord {
        time_zone: zone_name(&given.time_zone).map_err(CallError::Rejected)?,
        duration_us: duration_ms.saturating_mul(1000),
        start_us: 0,
        author: String::new(),
        is_immediate: false,
        ..to_record(given)
    };

    let (start, end) = if silence.schedule.is_empty() {
        (start, end.ok_or_else(|| required("MaintenanceWindow", "end"))?)
    } else if start.is_some() || end.is_some() {
        return Err(Status::invalid_argument("a schedule cannot be combined with start_at or end"));
    } else {
        let schedule = Schedule { cron: silence.schedule.clone(), duration: silence.duration() };
        let start = first_start(&schedule, &silence.time_zone, now).map_err(CallError::Rejected)?;
        (Some(start), start + silence.duration())
    };
    silence.is_waiting = start.is_some();
    silence.start_us = start.unwrap_or(LogTime::NEVER).as_micros();
    silence.end_us = end.as_micros();
    Ok(silence)
}

/// Ends the planned silence and the caller's immediate silence with this name.
pub(crate) fn end(
    run: &mut DryRun<'_>,
    request: &EndMaintenanceRequest,
) -> Result<Rehearsed<EndMaintenanceResponse>, Status> {
    let name = request.name.clone();
    let silence = stored_planned(&run.after, &name);
    let deletes_schedule = request.delete_schedule;
    let recurs = silence.is_some_and(Silence::recurs) && !deletes_schedule;
    let can_end = silence.is_some_and(|silence| !(recurs && silence.is_waiting()));

    let mut writes = end_immediate(run, &name)?;
    if can_end || writes.is_empty() {
        let command = log::EndMaintenance { name, deletes_schedule };
        run.execute(command.clone())?;
        writes.insert(0, Write::End(Box::new(command)));
    }
    Ok(Rehearsed { writes, response: EndMaintenanceResponse { recurs } })
}

fn end_immediate(run: &mut DryRun<'_>, name: &str) -> Result<Vec<Write>, Status> {
    let mut entries = named(run, name);
    let author = run.author()?;
    entries.retain(|it| it.is_immediate() && it.name == name && it.may_belong_to(&author));
    let removals = entries.into_iter().map(|old| silences::Change { old: Some(old), new: None });
    rehearse_changes(run, &removals.collect::<Vec<_>>())
}
