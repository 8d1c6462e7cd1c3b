//! Checks a planned silence, and stores or ends it as a whole.
//!
//! The commands call a planned silence a *maintenance* or a *window*. A silence is *waiting* before
//! its start. An *occurrence* is one run of a silence with a schedule.

use muster_log::{EndMaintenance, Rejection, RejectionKind, SilenceRecord, StartMaintenance};

use crate::access::{AccessRule, INCIDENT_RESPONSE};
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::fleet::attribute_changes::check_texts;
use crate::fleet::cluster_unknown;
use crate::fleet::silence::Silence;
use crate::level::AppliedEntry;
use crate::level::Feature;
use crate::names::{NoteRule, check_visible};
use crate::rejection::{self, invalid};
use crate::rpcs::{self, Rpc};
use crate::selector::Selector;
use crate::time::{DurationExt as _, LogTime};
use crate::{State, limits, owner, versions};

/// The size limit of a cron expression, which suffices to list all minutes of an hour.
pub const SCHEDULE_BYTES_MAX: usize = 256;

fn required(silence: Option<&SilenceRecord>) -> Result<&SilenceRecord, Rejection> {
    silence.ok_or_else(|| rejection::with_subject(RejectionKind::CommandIncomplete, "window"))
}

fn check_names(silence: &SilenceRecord, notes: NoteRule) -> Result<(), Rejection> {
    check_visible("name", &silence.name)?;
    notes.check("reason", &silence.reason)
}

/// Whether the silence has a field that requires [`Feature::Incidents`].
pub fn is_extended(silence: &SilenceRecord) -> bool {
    silence.is_waiting
        || !silence.duration().is_zero()
        || !silence.schedule.is_empty()
        || !silence.time_zone.is_empty()
        || !silence.clusters.is_empty()
}

/// Checks that a maintenance can be started at `now`, and returns its selector.
pub(super) fn check_planned(
    silence: &SilenceRecord,
    state: &State,
    now: LogTime,
) -> Result<Selector, Rejection> {
    check_names(silence, NoteRule::of(state))?;
    if silence.name.is_empty() {
        return Err(rejection::with_subject(RejectionKind::FieldEmpty, "name"));
    }
    check_texts(&silence.name, &silence.reason, NoteRule::of(state))?;

    let selector = Selector::parse_labels(&silence.selector)?;
    if silence.end() <= now {
        return Err(invalid("end", "it is in the past"));
    }
    if is_extended(silence) {
        check_extensions(silence, state)?;
    }

    let all = &state.monitoring.planned_silences.silences;
    if all.len() >= limits::PLANNED_SILENCES_MAX && !all.contains_key(&silence.name) {
        return Err(rejection::too_many("maintenance windows", limits::PLANNED_SILENCES_MAX));
    }
    Ok(selector)
}

/// Checks the fields that [`is_extended`] lists.
fn check_extensions(silence: &SilenceRecord, state: &State) -> Result<(), Rejection> {
    if !state.has(Feature::Incidents) {
        return Err(rejection::new(RejectionKind::CommandIncomplete));
    }

    limits::check_text("schedule", &silence.schedule, SCHEDULE_BYTES_MAX)?;
    limits::check_text("time zone", &silence.time_zone, SCHEDULE_BYTES_MAX)?;
    if silence.is_waiting && silence.start() >= silence.end() {
        return Err(invalid("end", "it must be after the start"));
    }
    if silence.schedule.is_empty() != silence.duration().is_zero() {
        return Err(invalid("duration", "it must be given if and only if there is a schedule"));
    }
    check_listed_clusters(silence, state)
}

fn check_listed_clusters(silence: &SilenceRecord, state: &State) -> Result<(), Rejection> {
    if !silence.clusters.is_empty() && !silence.selector.is_empty() {
        return Err(invalid("selector", "it cannot be combined with IDs"));
    }
    limits::check_text(
        "list of IDs",
        &Silence::load(silence).target_text(),
        limits::SELECTOR_BYTES_MAX,
    )?;

    // A silence can still be changed after one of its clusters was deleted.
    let stored = state.monitoring.planned_silences.get(&silence.name);
    let was_listed = |id| {
        state.has(Feature::IndependentSilences)
            && stored.is_some_and(|it| it.silence.ids().contains(id))
    };
    for id in &silence.clusters {
        if state.fleet.get(id).is_none() && !was_listed(id) {
            return Err(cluster_unknown(id));
        }
    }
    Ok(())
}

/// The times of a silence, for the audit log.
pub(super) fn times_text(silence: &SilenceRecord, at: AppliedEntry) -> Option<String> {
    let now = at.time;
    let (duration, when) = if !silence.schedule.is_empty() {
        let zone = if silence.time_zone.is_empty() { "UTC" } else { &silence.time_zone };
        (silence.duration(), format!(" on the schedule {} in {zone}", silence.schedule))
    } else if silence.is_waiting && silence.start() > now {
        let start = silence.start().to_proto()?;
        (silence.end() - silence.start(), format!(" from {start}"))
    } else {
        (silence.end() - now, String::new())
    };
    Some(format!("for {}{when}", at.seconds_text(duration.started_seconds())))
}

/// Starts or schedules a maintenance, or replaces the one with the same name.
impl ReplicatedCommand for StartMaintenance {
    type Owner = owner::Monitor;
    type Reply = ();

    const ACCESS: AccessRule = INCIDENT_RESPONSE;
    const RPC: Option<Rpc> = Some(rpcs::FLEET_START_MAINTENANCE);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        let silence = self.window.clone().unwrap_or_default();
        Some(format!("maintenance:{} of {}", silence.name, Silence::load(&silence).target_text()))
    }

    fn audited_change(&self, state: &State) -> Option<String> {
        times_text(self.window.as_ref()?, state.entry())
    }

    fn check_names(&self, state: &State) -> Result<(), Rejection> {
        check_names(required(self.window.as_ref())?, NoteRule::of(state))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        let silence = required(self.window.as_ref())?;
        let now = state.time;
        let stored = state.monitoring.planned_silences.get(&silence.name);
        versions::check(
            "silence",
            stored.map(|it| it.silence.record()).as_ref(),
            &self.if_version,
        )?;
        let selector = check_planned(silence, state, now)?;
        if silence.is_declared {
            state.require(Feature::DeclaredEntries)?;
        }

        let start = if silence.is_waiting { silence.start().max(now) } else { now };
        let new = (Silence::load(silence).between(start, silence.end(), now), selector);
        state.monitor().replace_planned(&silence.name, Some(new), caller.name(), now);
        Ok(())
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        if !after.has(Feature::AuditClasses) {
            return true;
        }

        let stored = |state: &State| {
            let parsed = state.monitoring.planned_silences.get(&self.window.as_ref()?.name)?;
            Some(parsed.silence.clone())
        };
        stored(before) != stored(after)
    }
}

/// Deletes a maintenance, or ends only the running occurrence of a recurring one.
impl ReplicatedCommand for EndMaintenance {
    type Owner = owner::Monitor;
    type Reply = ();

    const ACCESS: AccessRule = StartMaintenance::ACCESS;
    const RPC: Option<Rpc> = Some(rpcs::FLEET_END_MAINTENANCE);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("maintenance:{}", self.name))
    }

    fn audited_change(&self, state: &State) -> Option<String> {
        let silence = &state.monitoring.planned_silences.get(&self.name)?.silence;
        if !silence.recurs() {
            return None;
        }
        let change =
            if self.deletes_schedule { "deletes the schedule" } else { "ends one occurrence" };
        Some(change.to_owned())
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        limits::check_text("name", &self.name, limits::MAINTENANCE_NAME_BYTES_MAX)?;
        let unknown = || rejection::with_subject(RejectionKind::MaintenanceUnknown, &self.name);
        let old = state.monitoring.planned_silences.get(&self.name).ok_or_else(unknown)?;
        let recurs = old.silence.recurs() && !self.deletes_schedule;
        if recurs && old.silence.is_waiting() {
            return Err(invalid("maintenance", "it is not running, and can only be deleted"));
        }

        let now = state.time;
        let new = if recurs {
            // An occurrence ends when it is replaced by one without any length.
            Some((old.silence.between(now, now, now), old.selector.clone()))
        } else {
            None
        };
        state.monitor().replace_planned(&self.name, new, caller.name(), now);
        Ok(())
    }
}
