//! Starts and ends planned silences. A recurring silence stores the times of only one *occurrence*.
//! The leader sends the start of the next one, so no rule here depends on time zone data.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use muster_log::NextOccurrence;

use super::immediate::{end_event, start_event};
use super::planned::{PlannedSilence, PlannedSilences};
use crate::fleet::attributes::Attributes;
use crate::fleet::silence::Silence;
use crate::level::Feature;
use crate::monitoring::Monitor;
use crate::selector::Selector;
use crate::time::LogTime;

/// If a start is recorded with less delay than this, its event states the whole duration.
const PUNCTUAL_DELAY_MAX: Duration = Duration::from_mins(1);

impl PlannedSilence {
    fn must_start(&self, now: LogTime) -> bool {
        self.silence.is_waiting() && is_within(&self.silence, now)
    }

    fn must_end(&self, now: LogTime) -> bool {
        let waits_for_next = self.silence.is_waiting() && self.silence.recurs();
        self.silence.lasts_until() <= now && !waits_for_next
    }
}

fn is_within(silence: &Silence, now: LogTime) -> bool {
    (silence.start()..silence.lasts_until()).contains(&now)
}

/// Whether the `new` silence extends the `old` one: both run, for the same clusters. A silence with
/// a schedule keeps its own start, because the next occurrence is computed from it.
fn continues(old: &Silence, new: &Silence, now: LogTime) -> bool {
    is_within(old, now)
        && is_within(new, now)
        && !new.recurs()
        && old.target == new.target
        && old.is_maintenance == new.is_maintenance
}

impl PlannedSilences {
    /// Whether an evaluation at `now` would start or end a silence.
    pub fn is_due(&self, now: LogTime) -> bool {
        self.iter().any(|it| it.must_start(now) || it.must_end(now))
    }
}

impl Monitor<'_> {
    /// Stores the next occurrences, and starts the silences whose time has come. This precedes the
    /// evaluation of clusters, so that a start during an outage covers what is noticed after it.
    pub(crate) fn start_planned(&mut self, occurrences: &[NextOccurrence], now: LogTime) {
        for next in occurrences {
            let Some(old) = self.monitoring.planned_silences.get(&next.name) else { continue };
            let silence = &old.silence;
            if let Some(schedule) = silence.schedule()
                && silence.lasts_until() <= now
                && silence.start() == next.previous_start()
            {
                let new = silence.between(next.start(), next.start() + schedule.duration, now);
                let new = (new, old.selector.clone());
                self.replace_planned(&next.name, Some(new), "", now);
            }
        }

        for planned in self.silences_where(|it| it.must_start(now)) {
            let new = (planned.silence.clone(), planned.selector.clone());
            self.replace_planned(&planned.silence.name, Some(new), "", now);
        }
    }

    /// Ends the silences whose time is over. Only those that recur are kept.
    pub(crate) fn end_planned(&mut self, now: LogTime) {
        for planned in self.silences_where(|it| it.must_end(now)) {
            let recurs = planned.silence.recurs();
            let new = recurs.then(|| (planned.silence.clone(), planned.selector.clone()));
            self.replace_planned(&planned.silence.name, new, "", now);
        }
    }

    fn silences_where(
        &self,
        is_wanted: impl Fn(&PlannedSilence) -> bool,
    ) -> Vec<Arc<PlannedSilence>> {
        self.monitoring.planned_silences.iter().filter(|it| is_wanted(it)).map(Arc::clone).collect()
    }

    /// Replaces or deletes a silence, and records what starts or ends by that. The new silence runs
    /// if `now` is within its times.
    pub(crate) fn replace_planned(
        &mut self,
        name: &str,
        new: Option<(Silence, Selector)>,
        principal: &str,
        now: LogTime,
    ) {
        let old = self.monitoring.planned_silences.remove(name);
        let stopped = old.as_ref().map(|it| &it.silence).filter(|it| !it.is_waiting());

        let ids = new.as_ref().map_or_default(|(it, _)| it.ids());
        let former_ids = old.as_ref().map_or_default(|old| old.silence.ids());
        self.move_silence_name(name, former_ids, ids);

        let mut started = None;
        if let Some((mut silence, selector)) = new {
            let end = silence.lasts_until();
            silence = silence.between(silence.start(), end, now);
            if !silence.is_waiting() {
                started = Some(silence.clone());
            }
            // An extension keeps the start, or the planned time before it would count as downtime.
            if let Some(extended) = stopped
                && continues(extended, &silence, now)
                && self.entry.has(Feature::ExactDowntimes)
            {
                silence = silence.between(extended.start(), end, now);
            }
            self.monitoring.planned_silences.insert(silence, selector);
        }

        if stopped.is_some() || started.is_some() {
            self.record_silence_events(name, stopped, started.as_ref(), principal, now);
            self.fleet.all_changed();
        }
    }

    /// Leaves the name of a silence in the attributes of exactly the clusters with these `ids`.
    fn move_silence_name(&mut self, name: &str, former_ids: &[String], ids: &[String]) {
        for id in former_ids.iter().filter(|id| !ids.contains(id)) {
            self.change_silence_names(id, |names| names.remove(name));
        }
        for id in ids {
            self.change_silence_names(id, |names| names.insert(name.to_owned()));
        }
    }

    /// Records the end of the silence that was running, and the start of the silence that runs now.
    fn record_silence_events(
        &mut self,
        name: &str,
        stopped: Option<&Silence>,
        started: Option<&Silence>,
        principal: &str,
        now: LogTime,
    ) {
        // A running silence that is replaced by another running one continues.
        let is_past_occurrence = |it: &Silence| it.recurs() && it.lasts_until() <= now;
        if let Some(ended) = stopped
            && (started.is_none() || is_past_occurrence(ended))
        {
            self.record_event(end_event(name, &ended.target_text()).by(principal));
        }

        if let Some(silence) = started {
            let is_punctual = now - silence.start() < PUNCTUAL_DELAY_MAX;
            let counted_from = if is_punctual { silence.start() } else { now };
            let event = start_event(name, &silence.target_text(), &silence.reason).by(principal);
            self.record_event(event.with_duration(silence.lasts_until() - counted_from));
        }
    }

    /// Changes the names of the silences in a cluster's attributes. `change` returns whether it had
    /// an effect. A deleted cluster is changed too, because it gets its attributes back when it is
    /// registered again.
    fn change_silence_names(&mut self, id: &str, change: impl Fn(&mut BTreeSet<String>) -> bool) {
        let changed = |old: Option<&Attributes>| {
            let mut new = old.cloned().unwrap_or_default();
            let differs = change(&mut new.planned_silences);
            differs.then(|| Arc::new(new))
        };

        if let Some(new) = self.fleet.get(id).and_then(|it| changed(it.attributes.as_deref())) {
            self.fleet.modify(id, |cluster| {
                cluster.attributes = (*new != Attributes::default()).then_some(new);
            });
        } else if let Some((_, attributes)) = self.fleet.deleted_attributes.get_mut(id)
            && let Some(new) = changed(Some(attributes))
        {
            *attributes = new;
        }
    }
}
