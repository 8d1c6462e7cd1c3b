//! A cluster stores one maintenance and one mute in its attributes, instead of a list of silences.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_log::{SetClusterAttributes, SilenceRecord};

use crate::LogTime;
use crate::fleet::Cluster;
use crate::fleet::attributes::Attributes;
use crate::fleet::silence::Silence;
use crate::level::Feature;
use crate::monitoring::cluster_health::evaluation::{Earliest, Evaluation};
use crate::monitoring::silences::immediate::{end_event, ids_text, start_event};
use crate::monitoring::{Evaluator, Monitor};

impl Evaluator<'_> {
    pub(crate) fn apply_silence_fields_at_level_8(
        self,
        command: &SetClusterAttributes,
        attributes: &mut Attributes,
    ) {
        let now = self.entry.time;
        if let Some(until) = command.maintenance_until() {
            // An extension keeps the original start.
            if until <= now {
                attributes.maintenance_since = LogTime::NEVER;
            } else if attributes.maintenance_until <= now && self.entry.has(Feature::ExactDowntimes)
            {
                attributes.maintenance_since = now;
            }
            attributes.maintenance_until = until;
            attributes.maintenance_name.clone_from(&command.maintenance_name);
            attributes.maintenance_reason.clone_from(&command.maintenance_reason);
        }

        match command.muted {
            Some(true) => {
                attributes.muted = true;
                attributes.muted_until = command.muted_until();
                attributes.mute_reason.clone_from(&command.mute_reason);
            }
            Some(false) => *attributes = attributes.clone().unmuted(),
            None => (),
        }
    }
}

impl Attributes {
    /// The end of a maintenance whose start is recorded, and whose end is not yet.
    pub(crate) fn unfinished_maintenance(&self) -> Option<LogTime> {
        (self.maintenance_since != LogTime::NEVER).then_some(self.maintenance_until)
    }

    fn has_same_maintenance(&self, other: &Attributes) -> bool {
        self.maintenance_since == other.maintenance_since
            && self.maintenance_name == other.maintenance_name
    }

    /// The maintenance and the mute, unless their ends are recorded.
    pub(crate) fn silences_at_level_8(&self, now: LogTime) -> Vec<Silence> {
        let mut silences = Vec::new();
        if self.maintenance_until > now || self.unfinished_maintenance().is_some() {
            let silence = SilenceRecord {
                name: self.maintenance_name.clone(),
                reason: self.maintenance_reason.clone(),
                is_immediate: true,
                ..SilenceRecord::default()
            };
            silences
                .push(silence.with_start(self.maintenance_since).with_end(self.maintenance_until));
        }
        if self.muted {
            let silence = SilenceRecord {
                reason: self.mute_reason.clone(),
                is_without_maintenance: true,
                is_immediate: true,
                ..SilenceRecord::default()
            };
            silences.push(silence.with_end(self.muted_until));
        }
        silences.iter().map(Silence::load).collect()
    }
}

impl Monitor<'_> {
    /// Fills the clusters' lists of silences when the group reaches feature level 9.
    pub(crate) fn list_silences_of_level_8(&mut self, now: LogTime) {
        let listed = |old: &Attributes| {
            let silences = old.silences_at_level_8(now);
            (!silences.is_empty()).then(|| Arc::new(Attributes { silences, ..old.clone() }))
        };

        let before = self.fleet.clone();
        for (id, cluster) in before.iter() {
            if let Some(new) = cluster.attributes.as_deref().and_then(listed) {
                self.fleet.modify(id, |cluster| cluster.attributes = Some(new));
            }
        }
        for (id, (deleted, attributes)) in &before.deleted_attributes {
            if let Some(new) = listed(attributes) {
                self.fleet.deleted_attributes.insert(Arc::clone(id), (*deleted, new));
            }
        }
    }

    /// Records which maintenance starts or ends. Must be called before the clusters get the
    /// `changed` attributes, which all have the same maintenance or none.
    pub(crate) fn record_maintenance_at_level_8(
        &mut self,
        changed: &[(&str, Arc<Attributes>)],
        principal: &str,
    ) {
        let mut ended = BTreeMap::<String, BTreeSet<&str>>::new();
        let mut started = BTreeSet::new();
        for (id, new) in changed {
            let old = self.fleet.get(id).and_then(|cluster| cluster.attributes.as_deref());
            if let Some(old) = old
                && old.unfinished_maintenance().is_some()
                && !old.has_same_maintenance(new)
            {
                ended.entry(old.maintenance_name.clone()).or_default().insert(id);
            }
            if new.unfinished_maintenance().is_some() {
                started.insert(*id);
            }
        }

        for (name, ids) in ended {
            self.record_event(end_event(&name, &ids_text(ids)).by(principal));
        }
        if !started.is_empty()
            && let Some((_, new)) = changed.first()
        {
            let event =
                start_event(&new.maintenance_name, &ids_text(started), &new.maintenance_reason)
                    .by(principal);
            self.record_event(event.with_duration(new.maintenance_until - self.entry.time));
        }
    }

    /// Ends the maintenance of each of these clusters if its time is over.
    pub(crate) fn end_maintenance_at_level_8(&mut self, ids: &[String], now: LogTime) {
        let mut changed = Vec::new();
        for id in ids {
            if let Some(old) = self.fleet.get(id).and_then(|cluster| cluster.attributes.as_deref())
                && old.unfinished_maintenance().is_some_and(|end| end <= now)
            {
                let new = Attributes { maintenance_since: LogTime::NEVER, ..old.clone() };
                changed.push((id.as_str(), Arc::new(new)));
            }
        }

        self.record_maintenance_at_level_8(&changed, "");
        for (id, attributes) in changed {
            self.fleet.modify(id, |cluster| cluster.attributes = Some(attributes));
        }
    }
}

impl Attributes {
    pub(crate) fn running_silences_at_level_8(&self, now: LogTime) -> Vec<Silence> {
        self.silences_at_level_8(now).into_iter().filter(|it| it.is_running(now)).collect()
    }
}

/// Returns whether the cluster is muted at `now`.
pub(crate) fn evaluate_silences_at_level_8(
    cluster: &Cluster,
    new: &mut Evaluation,
    now: LogTime,
    next: &mut Earliest,
) -> bool {
    let Some(attributes) = &cluster.attributes else { return false };
    new.clears_muted =
        attributes.muted_until.known().is_some_and(|end| next.is_due_or_schedule(end, now));
    new.ends_silence =
        attributes.unfinished_maintenance().is_some_and(|end| next.is_due_or_schedule(end, now));
    attributes.muted && !new.clears_muted
}
