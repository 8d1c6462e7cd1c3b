//! The command that creates, changes and ends silences.
//!
//! Each change removes its `old` silence, which must still be stored, and adds its `new` one. An
//! *immediate* silence is stored in each of its clusters, and a *planned* one is stored once, by
//! name. An *occurrence* is one run of a recurring silence.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_log::{ChangeSilences, Rejection, RejectionKind, SilenceChange, SilenceRecord};

use super::commands::{check_planned, times_text};
use crate::access::{AccessRule, INCIDENT_RESPONSE};
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::fleet::attribute_changes::{
    check_texts, describe_maintenance, describe_muted, describe_unmuted,
};
use crate::fleet::attributes::Attributes;
use crate::fleet::cluster_unknown;
use crate::fleet::silence::Silence;
use crate::level::AppliedEntry;
use crate::level::Feature;
use crate::monitoring::Monitor;
use crate::names::NoteRule;
use crate::rejection::{self, invalid};
use crate::rpcs::{self, Rpc};
use crate::selector::Selector;
use crate::texts::sanitized;
use crate::{LogTime, State, limits, owner};

impl ReplicatedCommand for ChangeSilences {
    type Owner = owner::Monitor;
    type Reply = ();

    const ACCESS: AccessRule = INCIDENT_RESPONSE;
    /// A batch uses this command only to end silences.
    const RPC: Option<Rpc> = Some(rpcs::FLEET_END_SILENCE);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn grows_state(&self) -> bool {
        self.changes.iter().any(|change| change.old.is_none())
    }

    fn audited_resource(&self, _: &State) -> Option<String> {
        let Some(SilenceChange { old, new }) = self.changes.last() else {
            return Some(String::new());
        };
        let silence = Silence::load(new.as_ref().or(old.as_ref())?);
        Some(match silence.ids() {
            [id] if silence.is_immediate() && self.changes.len() == 1 => format!("cluster:{id}"),
            _ if silence.is_immediate() || new.is_none() => {
                format!("maintenance:{}", silence.shown_name())
            }
            _ => format!("maintenance:{} of {}", silence.name, silence.target_text()),
        })
    }

    fn audited_change(&self, state: &State) -> Option<String> {
        let mut texts = Vec::new();
        for change in &self.changes {
            let silence = Silence::load(change.new.as_ref().or(change.old.as_ref())?);
            let text = describe(change, state.entry());
            if silence.is_immediate() && (silence.ids().len() > 1 || self.changes.len() > 1) {
                texts.push(format!("{text}; IDs: {}", silence.target_text()));
            } else {
                texts.push(text);
            }
        }
        Some(texts.join("; "))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        state.require(Feature::IndependentSilences)?;
        let mut checked = CheckedChanges::default();
        for change in &self.changes {
            checked.add(change, state)?;
        }

        checked.apply(&mut state.monitor(), caller.name());
        Ok(())
    }

    fn has_effect(&self, _: &State, _: &State) -> bool {
        self.changes.iter().any(|change| change.old != change.new)
    }
}

/// Collects the changes of a command before any is stored, so that a rejection changes nothing.
#[derive(Default)]
struct CheckedChanges<'a> {
    /// The new attributes of each cluster, with the last change of them.
    clusters: BTreeMap<&'a str, (Attributes, &'a SilenceChange)>,
    /// The name of the planned silence that changes, and what is stored under it.
    planned: Option<(&'a str, Option<(Silence, Selector)>)>,
}

impl<'a> CheckedChanges<'a> {
    fn add(&mut self, change: &'a SilenceChange, state: &State) -> Result<(), Rejection> {
        let has_planned = change.old.iter().chain(&change.new).any(|it| !it.is_immediate);
        if has_planned && self.planned.is_some() {
            return Err(invalid(
                "silences",
                "only one with a selector or a start can change at a time",
            ));
        }

        if let Some(old) = &change.old {
            self.remove(old, change, state)?;
        }
        match &change.new {
            Some(new) if new.is_immediate => self.store_immediate(new, change, state)?,
            Some(new) => self.planned = Some((&new.name, Some(checked_planned(new, state)?))),
            None => (),
        }
        Ok(())
    }

    fn remove(
        &mut self,
        old: &'a SilenceRecord,
        change: &'a SilenceChange,
        state: &State,
    ) -> Result<(), Rejection> {
        let conflict = || rejection::with_subject(RejectionKind::VersionDiffers, "silence");
        if !old.is_immediate {
            let stored = state.monitoring.planned_silences.get(&old.name);
            if stored.is_none_or(|stored| stored.silence != Silence::load(old)) {
                return Err(conflict());
            }
            self.planned = Some((&old.name, None));
            return Ok(());
        }

        let entry = Silence::load(old).for_clusters(Vec::new());
        for id in &old.clusters {
            let silences = &mut self.attributes(id, change, state)?.silences;
            let position = silences.iter().position(|it| *it == entry).ok_or_else(conflict)?;
            silences.remove(position);
        }
        Ok(())
    }

    fn store_immediate(
        &mut self,
        new: &'a SilenceRecord,
        change: &'a SilenceChange,
        state: &State,
    ) -> Result<(), Rejection> {
        check_texts(&new.name, &new.reason, NoteRule::of(state))?;
        let entry = Silence::load(new).for_clusters(Vec::new());
        let may_be_permanent = entry.is_muted_attribute()
            || (state.has(Feature::PermanentSilences) && !entry.is_maintenance);
        if entry.end().is_none() && !may_be_permanent {
            return Err(invalid("end", "a silence with a name needs one"));
        }
        if !entry.is_running(state.time) {
            return Err(invalid("end", "it is in the past"));
        }

        for id in &new.clusters {
            self.attributes(id, change, state)?.store_silence(entry.clone(), state.entry());
        }
        Ok(())
    }

    /// The working copy of the attributes of a cluster. Notes `change` as their last change.
    fn attributes(
        &mut self,
        id: &'a str,
        change: &'a SilenceChange,
        state: &State,
    ) -> Result<&mut Attributes, Rejection> {
        let cluster = state.fleet.get(id).ok_or_else(|| cluster_unknown(id))?;
        let stored = || (cluster.attributes.as_deref().cloned().unwrap_or_default(), change);
        let (attributes, last_change) = self.clusters.entry(id).or_insert_with(stored);
        *last_change = change;
        Ok(attributes)
    }

    fn apply(self, monitor: &mut Monitor<'_>, principal: &str) {
        let now = monitor.entry.time;
        // This comes first, so that a cluster which moves into the planned silence is silenced
        // throughout.
        if let Some((name, new)) = self.planned {
            monitor.replace_planned(name, new, principal, now);
        }

        let mut changed = Vec::new();
        let mut descriptions = Vec::new();
        for (id, (Attributes { silences, .. }, change)) in self.clusters {
            let Some(cluster) = monitor.fleet.get(id) else { continue };
            let stored = cluster.attributes.as_deref().cloned().unwrap_or_default();
            let mut attributes = Attributes { silences, ..stored };
            monitor.evaluator().summarize_silences(cluster, &mut attributes);
            changed.push((id, Arc::new(attributes)));
            descriptions.push(sanitized(
                &describe(change, monitor.entry),
                limits::ATTRIBUTE_CHANGE_BYTES_MAX,
            ));
        }

        monitor.record_silences(&changed, principal);
        for ((id, attributes), description) in changed.into_iter().zip(descriptions) {
            monitor.set_attributes(id, attributes, principal, &description);
        }
    }
}

/// Checks a planned silence, and returns it as it will be stored, with its selector.
fn checked_planned(
    record: &SilenceRecord,
    state: &State,
) -> Result<(Silence, Selector), Rejection> {
    let now = state.time;
    let new = Silence::load(record);
    let stored = state.monitoring.planned_silences.get(&new.name);
    if let Some(stored) = stored
        && ends_occurrence(&stored.silence, &new)
    {
        return Ok((stored.silence.between(now, now, now), stored.selector.clone()));
    }

    let selector = check_planned(record, state, now)?;
    let start = effective_start(stored.map(|stored| &stored.silence), &new, now);
    Ok((new.between(start, new.lasts_until(), now), selector))
}

/// When the `new` silence starts. Only one that continues the `old` silence can start in the past,
/// because any other would turn earlier downtime of further clusters into maintenance.
fn effective_start(old: Option<&Silence>, new: &Silence, now: LogTime) -> LogTime {
    let keeps_start = old.is_some_and(|old| {
        old.start() == new.start()
            && old.target == new.target
            && old.is_maintenance == new.is_maintenance
    });
    if keeps_start {
        new.start()
    } else if new.is_waiting() {
        new.start().max(now)
    } else {
        now
    }
}

/// An occurrence ends when it is replaced by one without any length.
fn ends_occurrence(old: &Silence, new: &Silence) -> bool {
    old.recurs() && new.recurs() && new.start() == new.lasts_until()
}

/// What a change does, for the audit log and the events of clusters.
fn describe(change: &SilenceChange, at: AppliedEntry) -> String {
    match &(change.old.as_ref().map(Silence::load), change.new.as_ref().map(Silence::load)) {
        (Some(old), Some(new)) if ends_occurrence(old, new) => "ends one occurrence".to_owned(),
        (_, Some(new)) if !new.is_immediate() => times_text(&new.record(), at).unwrap_or_default(),
        (_, Some(new)) if new.is_maintenance => {
            describe_maintenance(new.end().unwrap_or(LogTime::NEVER), &new.name, &new.reason, at)
        }
        (_, Some(new)) => describe_muted(new.end().unwrap_or(LogTime::NEVER), &new.reason, at),
        (Some(old), None) if old.recurs() => "deletes the schedule".to_owned(),
        (Some(old), None) if old.is_muted_attribute() => describe_unmuted(at).to_owned(),
        (Some(old), None) => format!("end of the silence {}", old.shown_name()),
        (None, None) => String::new(),
    }
}
