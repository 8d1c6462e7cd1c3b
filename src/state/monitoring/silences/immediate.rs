//! The silences that a cluster stores itself, and the summary in its attributes, which the
//! evaluation of its health reads.
//!
//! These silences are called *immediate*. The *summary* has two parts: the `maintenance_*` fields
//! describe the running maintenance that ends last, and the fields about muting describe the last
//! to end of the silences that are no maintenance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::earlier_levels::monitoring::level8::silences::evaluate_silences_at_level_8;
use crate::events::{Details, Event, non_empty};
use crate::fleet::Cluster;
use crate::fleet::attribute_changes::describe_unmuted;
use crate::fleet::attributes::Attributes;
use crate::fleet::silence::Silence;
use crate::level::{AppliedEntry, Feature};
use crate::monitoring::cluster_health::evaluation::{Earliest, Evaluation};
use crate::monitoring::{Evaluator, Monitor};
use crate::texts::sanitized;
use crate::{LogTime, limits};

/// Whether a cluster can have only one of the two silences. Each author has their own silence of a
/// name, so that nobody shortens that of a colleague. A mute without an end shortens nothing.
fn replaces(new: &Silence, old: &Silence, entry: AppliedEntry) -> bool {
    let is_own = old.may_belong_to(&new.author) || !entry.has(Feature::SilenceAuthors);
    let is_permanent_mute = new.is_muted_attribute() && new.end().is_none();
    new.has_name_of(old) && (is_own || is_permanent_mute)
}

impl Attributes {
    /// Adds a silence. If it replaces a running one, it keeps that start.
    pub(super) fn store_silence(&mut self, mut new: Silence, entry: AppliedEntry) {
        let now = entry.time;
        if let Some(old) = self.silences.iter_mut().find(|old| replaces(&new, old, entry)) {
            if old.is_running(now) {
                new = new.between(old.start(), new.lasts_until(), now);
            }
            old.clone_from(&new);
            self.silences.retain(|other| *other == new || !replaces(&new, other, entry));
            return;
        }

        if self.silences.len() >= limits::CLUSTER_SILENCES_MAX {
            self.remove_redundant_silence();
        }
        self.silences.push(new);
    }

    /// Removes the first to end of the silences for which another of the same kind lasts at least
    /// as long.
    fn remove_redundant_silence(&mut self) {
        let is_redundant = |silence: &&Silence| {
            self.silences.iter().any(|other| {
                other != *silence
                    && other.is_maintenance == silence.is_maintenance
                    && other.lasts_until() >= silence.lasts_until()
            })
        };
        let shortest = self.silences.iter().filter(is_redundant).min_by_key(|it| it.lasts_until());
        if let Some(shortest) = shortest.cloned() {
            self.silences.retain(|it| *it != shortest);
        }
    }
}

impl<'a> Evaluator<'a> {
    /// The running immediate silences of a cluster, without its ID.
    pub fn immediate_silences(self, cluster: &Cluster, now: LogTime) -> Vec<Silence> {
        let Some(attributes) = &cluster.attributes else { return Vec::new() };
        if !self.entry.has(Feature::IndependentSilences) {
            return attributes.running_silences_at_level_8(now);
        }
        attributes.silences.iter().filter(|it| it.is_running(now)).cloned().collect()
    }

    /// Of the running silences that are no maintenance, the one that ends last.
    fn longest_without_maintenance(
        self,
        cluster: &Cluster,
        immediate: &'a [Silence],
        now: LogTime,
    ) -> Option<&'a Silence> {
        let all = self
            .monitoring
            .planned_silences
            .longest_without_maintenance(cluster)
            .into_iter()
            .chain(immediate);
        all.filter(|it| !it.is_maintenance && it.is_running(now)).max_by_key(|it| it.lasts_until())
    }

    /// Brings the summary in the `attributes` of a cluster up to date with their silences.
    pub(crate) fn summarize_silences(self, cluster: &Cluster, attributes: &mut Attributes) {
        let now = self.entry.time;
        let was_in_maintenance = attributes.maintenance_until > now;
        let running = attributes.silences.iter().filter(|it| it.is_running(now));
        let maintenance = running.filter(|it| it.is_maintenance).max_by_key(|it| it.end());
        if maintenance.is_none() {
            attributes.maintenance_since = LogTime::NEVER;
        } else if !was_in_maintenance {
            attributes.maintenance_since = now;
        }
        attributes.maintenance_until = maintenance.and_then(Silence::end).unwrap_or(LogTime::NEVER);
        attributes.maintenance_name = maintenance.map_or_default(|it| it.name.clone());
        attributes.maintenance_reason = maintenance.map_or_default(|it| it.reason.clone());

        let other = self.longest_without_maintenance(cluster, &attributes.silences, now);
        attributes.muted = other.is_some();
        attributes.muted_until = other.and_then(Silence::end).unwrap_or(LogTime::NEVER);
        attributes.mute_reason = other.map_or_default(|it| it.reason.clone());
    }

    /// Notes in the `new` evaluation what must change in the cluster's attributes. Returns whether
    /// the cluster is muted at `now`.
    pub(crate) fn evaluate_silences(
        self,
        cluster: &Cluster,
        new: &mut Evaluation,
        now: LogTime,
        next: &mut Earliest,
    ) -> bool {
        if !self.entry.has(Feature::IndependentSilences) {
            return evaluate_silences_at_level_8(cluster, new, now, next);
        }
        let attributes = cluster.attributes.as_deref();
        next.add(attributes.map(|it| it.muted_until).filter(|end| *end > now));

        let immediate = attributes.map_or_default(|it| it.silences.as_slice());
        let first_end = immediate.iter().filter_map(Silence::end).min();
        new.ends_silence = first_end.is_some_and(|end| next.is_due_or_schedule(end, now));

        let Some(other) = self.longest_without_maintenance(cluster, immediate, now) else {
            new.clears_muted = cluster.is_muted();
            return false;
        };
        let is_summary_current = attributes.is_some_and(|it| {
            it.muted && it.muted_until.known() == other.end() && it.mute_reason == other.reason
        });
        new.sets_muted = !is_summary_current;
        true
    }
}

impl Monitor<'_> {
    /// Updates the summary of a cluster that a silence mutes. A selector cannot change all of its
    /// clusters in one entry, so their next evaluations do that.
    pub(crate) fn set_muted(&mut self, id: &str) {
        let Some(cluster) = self.fleet.get(id) else { return };
        let mut attributes = cluster.attributes.as_deref().cloned().unwrap_or_default();
        self.evaluator().summarize_silences(cluster, &mut attributes);
        self.fleet.modify(id, |cluster| cluster.attributes = Some(Arc::new(attributes)));
    }

    pub(crate) fn clear_muted(&mut self, id: &str) {
        let Some(attributes) = self.fleet.get(id).and_then(|it| it.attributes.as_deref()) else {
            return;
        };
        let unmuted = Arc::new(attributes.clone().unmuted());
        let change = format!("{}, as the time is over", describe_unmuted(self.entry));
        self.set_attributes(id, unmuted, "", &change);
    }

    /// Removes the immediate silences of these clusters whose time is over.
    pub(crate) fn end_immediate_silences(&mut self, ids: &[String], now: LogTime) {
        if !self.entry.has(Feature::IndependentSilences) {
            return self.end_maintenance_at_level_8(ids, now);
        }

        let mut changed = Vec::new();
        for id in ids {
            if let Some(cluster) = self.fleet.get(id)
                && let Some(old) = cluster.attributes.as_deref()
                && old.silences.iter().any(|it| !it.is_running(now))
            {
                let mut new = old.clone();
                new.silences.retain(|it| it.is_running(now));
                self.evaluator().summarize_silences(cluster, &mut new);
                changed.push((id.as_str(), Arc::new(new)));
            }
        }

        self.record_silences(&changed, "");
        for (id, new) in changed {
            self.fleet.modify(id, |cluster| {
                cluster.attributes = (*new != Attributes::default()).then_some(new);
            });
        }
    }

    /// Records which silences start, change or end. It must be called before the clusters get the
    /// `changed` attributes. `muted` is only recorded as an update of its cluster.
    pub(crate) fn record_silences(&mut self, changed: &[(&str, Arc<Attributes>)], principal: &str) {
        if !self.entry.has(Feature::IndependentSilences) {
            return self.record_maintenance_at_level_8(changed, principal);
        }

        let now = self.entry.time;
        let mut ended = BTreeMap::<String, BTreeSet<&str>>::new();
        let mut started = BTreeMap::<_, BTreeSet<&str>>::new();
        for (id, new) in changed {
            let old = self.fleet.get(id).and_then(|cluster| cluster.attributes.as_deref());
            let old = old.map_or_default(|it| it.silences.as_slice());

            for silence in silences_missing_from(old, &new.silences) {
                let continues = silence.is_running(now)
                    && new.silences.iter().any(|it| replaces(it, silence, self.entry));
                if !continues {
                    ended.entry(silence.name.clone()).or_default().insert(id);
                }
            }
            for silence in silences_missing_from(&new.silences, old) {
                started
                    .entry((&silence.name, silence.lasts_until(), &silence.reason))
                    .or_default()
                    .insert(id);
            }
        }

        for (name, ids) in ended {
            self.record_event(end_event(&name, &ids_text(ids)).by(principal));
        }
        for ((name, end, reason), ids) in started {
            let event = start_event(name, &ids_text(ids), reason).by(principal);
            let duration = if end == LogTime::MAX { Duration::ZERO } else { end - now };
            self.record_event(event.with_duration(duration));
        }
    }
}

/// The `silences` that `others` lacks. The attribute `muted` is left out, as it has no own events.
fn silences_missing_from<'a>(
    silences: &'a [Silence],
    others: &[Silence],
) -> impl Iterator<Item = &'a Silence> {
    silences
        .iter()
        .filter(move |silence| !silence.is_muted_attribute() && !others.contains(silence))
}

pub(crate) fn start_event(name: &str, target: &str, reason: &str) -> Event {
    let details = Details::SilenceStarted { target: non_empty(target), reason: non_empty(reason) };
    Event::about(name, details)
}

pub(crate) fn end_event(name: &str, target: &str) -> Event {
    Event::about(name, Details::SilenceEnded { target: non_empty(target) })
}

/// Lists the IDs, within the size limit that the list of a planned silence has.
pub(crate) fn ids_text(ids: BTreeSet<&str>) -> String {
    sanitized(&Vec::from_iter(ids).join(", "), limits::SELECTOR_BYTES_MAX)
}
