//! Creating and changing a silence.

use std::collections::BTreeSet;

use muster_log::{Silence, SilenceChange};
use muster_proto::v1::SetSilenceRequest;
use muster_proto::v1::set_silence_request::Length;
use muster_replica::status::required;
use muster_state::LogTime;
use muster_state::monitoring::silences::immediate::may_be_by;
use tonic::Status;

use super::message::{plain_schedule, sorted, zone_name};
use super::times::set_times;
use super::{Sender, SilencePlan, entries_like, entries_with_version, refusal, unknown};

pub const RECURRING_NAME: &str = "a recurring maintenance already has this name; use another name, or delete that maintenance first";

/// `named` are the stored entries that go by the request's name.
pub fn plan_set(
    request: &SetSilenceRequest,
    named: &[Silence],
    sender: Sender<'_>,
) -> Result<SilencePlan, Status> {
    if request.selector.is_some() && !request.clusters.is_empty() {
        return Err(refusal("selector", "it cannot be combined with IDs"));
    }
    if !request.update {
        return create(request, named, sender);
    }

    let entries = if request.if_version.is_empty() {
        changed_entries(request, named, sender.name)
    } else {
        entries_with_version(&request.if_version, named)?
    };
    let longest = entries.iter().max_by_key(|it| it.lasts_until());
    let longest = *longest.ok_or_else(|| unknown(&request.name))?;
    if longest.is_immediate && !needs_window(request) {
        return update_immediate(request, &entries, longest, sender.now);
    }

    let ids: Vec<String> = entries.iter().flat_map(|it| it.clusters.clone()).collect();
    let whole = Silence { is_immediate: false, ..longest.for_clusters(ids) };
    let new = with_clusters(edited(&whole, request, sender.now)?, request)?;
    if longest.is_immediate {
        return Ok(store_window(new, entries, sender.now));
    }
    let mut plan = SilencePlan::default();
    plan.replace(longest.clone(), new, sender.now);
    Ok(plan)
}

/// The entries that an update means: the caller's own, if several silences go by one name. If a
/// planned and a running one remain, a new start applies to the former, and a new end to the latter.
pub fn changed_entries<'a>(
    request: &SetSilenceRequest,
    named: &'a [Silence],
    caller: &str,
) -> Vec<&'a Silence> {
    let needs_name = needs_window(request) || edits_list(request);
    let prefers_planned = needs_window(request) || request.schedule.is_some();
    let candidates = named.iter().filter(|it| !(needs_name && it.name.is_empty()));
    let first = candidates.min_by_key(|it| {
        (
            !may_be_by(it, caller),
            it.name.is_empty(),
            it.is_waiting && !prefers_planned,
            it.is_immediate,
        )
    });
    first.map(|first| entries_like(first, named)).unwrap_or_default()
}

/// Whether the request has something that an immediate silence cannot have.
fn needs_window(request: &SetSilenceRequest) -> bool {
    request.selector.is_some() || request.start.is_some() || !request.schedule().is_empty()
}

fn edits_list(request: &SetSilenceRequest) -> bool {
    !request.add_clusters.is_empty() || !request.remove_clusters.is_empty()
}

fn create(
    request: &SetSilenceRequest,
    named: &[Silence],
    sender: Sender<'_>,
) -> Result<SilencePlan, Status> {
    if request.selector.is_none() && request.clusters.is_empty() {
        return Err(required("SetSilenceRequest", "selector or clusters"));
    }
    if request.length.is_none() {
        return Err(required("SetSilenceRequest", "end or duration"));
    }

    let now = sender.now;
    let mut empty = Silence {
        name: request.name.clone(),
        author: sender.name.to_owned(),
        start_us: now.as_micros(),
        end_us: now.as_micros(),
        is_immediate: !needs_window(request),
        ..Silence::default()
    };
    let replaced = replaced_entries(request, named);
    if let Some(Length::Extension(_)) = request.length
        && request.start.is_none()
        && request.schedule.is_none()
    {
        let ends = replaced.iter().filter(|it| it.is_running(now)).map(|it| it.end_us);
        empty.end_us = ends.fold(empty.end_us, u64::max);
    }
    let new = with_clusters(edited(&empty, request, now)?, request)?;

    if !new.is_immediate {
        if !new.recurs() && replaced.iter().any(Silence::recurs) {
            return Err(refusal("name", RECURRING_NAME));
        }
        return Ok(store_window(new, &replaced, now));
    }
    let mut plan = SilencePlan::default();
    for old in replaced {
        plan.supersede(old, &new, now);
    }
    plan.store(new);
    Ok(plan)
}

/// An immediate silence replaces only what its own clusters store, so that a script can start it
/// for one cluster after the other.
fn replaced_entries(request: &SetSilenceRequest, named: &[Silence]) -> Vec<Silence> {
    let same_name = named.iter().filter(|it| it.name == request.name);
    if needs_window(request) {
        return same_name.cloned().collect();
    }
    let ids = BTreeSet::from_iter(&request.clusters);
    same_name
        .filter(|it| it.is_immediate)
        .filter_map(|it| part_for(it, |id| ids.contains(id)))
        .collect()
}

fn store_window<'a>(
    new: Silence,
    replaced: impl IntoIterator<Item = &'a Silence>,
    now: LogTime,
) -> SilencePlan {
    let mut plan = SilencePlan::default();
    for old in replaced {
        plan.supersede(old.clone(), &new, now);
        if old.is_immediate {
            plan.changes.push(SilenceChange { old: Some(old.clone()), new: None });
        }
    }
    plan.store(new);
    plan
}

/// Each cluster keeps its own end and reason, unless the request changes them. A further cluster
/// gets those of the `longest` entry.
fn update_immediate(
    request: &SetSilenceRequest,
    entries: &[&Silence],
    longest: &Silence,
    now: LogTime,
) -> Result<SilencePlan, Status> {
    let members: BTreeSet<&String> = entries.iter().flat_map(|it| &it.clusters).collect();
    let remaining = edited_list(members.clone(), request)?;
    let chosen = BTreeSet::from_iter(&request.clusters);
    let is_changed =
        |id: &String| remaining.contains(id) && (chosen.is_empty() || chosen.contains(id));

    let mut plan = SilencePlan::default();
    for entry in entries {
        if let Some(old) = part_for(entry, is_changed) {
            let new = edited(&old, request, now)?;
            if new != old || !edits_list(request) {
                plan.replace(old, new, now);
            }
        }
        if let Some(old) = part_for(entry, |id| !remaining.contains(id)) {
            plan.remove(old);
        }
    }

    let added = remaining.union(&chosen).filter(|id| !members.contains(*id));
    let added: Vec<String> = added.map(|id| (*id).clone()).collect();
    if !added.is_empty() {
        plan.store(edited(&longest.for_clusters(added), request, now)?);
    }
    Ok(plan)
}

/// The entry for only some of its clusters; `None` if that leaves none.
fn part_for(entry: &Silence, is_wanted: impl Fn(&String) -> bool) -> Option<Silence> {
    let ids: Vec<String> = entry.clusters.iter().filter(|id| is_wanted(id)).cloned().collect();
    (!ids.is_empty()).then(|| entry.for_clusters(ids))
}

/// The silence with all settings of the request except for its clusters.
fn edited(old: &Silence, request: &SetSilenceRequest, now: LogTime) -> Result<Silence, Status> {
    let mut new = old.clone();
    if let Some(reason) = &request.reason {
        new.reason.clone_from(reason);
    }
    if let Some(is_maintenance) = request.maintenance {
        new.is_without_maintenance = !is_maintenance;
    }
    if new.is_mute() != old.is_mute() {
        // Without a name, it would replace the cluster's other silence that has none.
        new.name.clone_from(&request.name);
    }
    if let Some(schedule) = &request.schedule {
        new.schedule = plain_schedule(schedule);
    }
    if let Some(zone) = &request.time_zone
        && !new.is_immediate
    {
        new.time_zone = zone_name(zone)?;
    }
    set_times(&mut new, old, request, now)?;
    Ok(new)
}

fn with_clusters(mut silence: Silence, request: &SetSilenceRequest) -> Result<Silence, Status> {
    if request.selector.is_some() || !request.clusters.is_empty() {
        request.selector().clone_into(&mut silence.selector);
        silence.clusters = sorted(&request.clusters);
    }
    let ids = edited_list(silence.clusters.iter().collect(), request)?;
    silence.clusters = ids.into_iter().cloned().collect();
    Ok(silence)
}

/// An empty list stands for all clusters, so an edit neither starts from one nor leads to one.
fn edited_list<'a>(
    mut ids: BTreeSet<&'a String>,
    request: &'a SetSilenceRequest,
) -> Result<BTreeSet<&'a String>, Status> {
    if !edits_list(request) {
        return Ok(ids);
    }
    if ids.is_empty() {
        return Err(refusal(
            "clusters",
            "the silence has a selector, and no list to add to or to remove from",
        ));
    }
    if request.remove_clusters.iter().any(|id| !ids.contains(id)) {
        return Err(refusal("clusters", "one that should be removed is not in the silence"));
    }

    ids.extend(&request.add_clusters);
    for id in &request.remove_clusters {
        ids.remove(id);
    }
    if ids.is_empty() {
        return Err(refusal("clusters", "none would remain; end the silence instead"));
    }
    Ok(ids)
}
