//! The planned silences. One is *waiting* before its start, and between its occurrences.

use std::sync::Arc;

use imbl::OrdMap;
use muster_log::SilenceRecord;

use crate::fleet::Cluster;
use crate::fleet::silence::{Silence, Target};
use crate::limits;
use crate::selector::Selector;
use crate::selector::index::{SELECTORS_MAX, SelectorIndex};
use crate::snapshot::StateLoadError;
use crate::time::LogTime;

#[derive(Clone, Debug, Default)]
pub struct PlannedSilences {
    pub(crate) silences: OrdMap<String, Arc<PlannedSilence>>,
    /// The selectors of the running silences that are a maintenance, with their starts and ends.
    index: SelectorIndex<(LogTime, LogTime)>,
    /// The selectors of the other running silences, with their ends.
    other_index: SelectorIndex<LogTime>,
}

const _: () = assert!(limits::PLANNED_SILENCES_MAX <= SELECTORS_MAX);

#[derive(Clone, Debug)]
pub struct PlannedSilence {
    pub silence: Silence,
    pub selector: Selector,
    /// The position in the index. A silence that is waiting or has IDs is not indexed.
    position: Option<usize>,
}

impl PlannedSilence {
    /// Whether the silence applies to a cluster, even if the silence is not running.
    pub fn selects(&self, id: &str, cluster: &Cluster) -> bool {
        match &self.silence.target {
            Target::Clusters(ids) => ids.iter().any(|listed| listed == id),
            Target::Selector(_) => cluster.matches(id, &self.selector),
        }
    }
}

impl PlannedSilences {
    /// Adds a silence, or replaces the one with its name.
    pub(crate) fn insert(&mut self, silence: Silence, selector: Selector) {
        self.remove(&silence.name);
        let period = (silence.start(), silence.lasts_until());
        let is_indexed = !silence.is_waiting() && silence.selector().is_some();
        // The index has room for the maximum number of silences.
        let position = if !is_indexed {
            None
        } else if silence.is_maintenance {
            self.index.insert(&selector, period)
        } else {
            self.other_index.insert(&selector, silence.lasts_until())
        };
        self.silences
            .insert(silence.name.clone(), Arc::new(PlannedSilence { silence, selector, position }));
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<Arc<PlannedSilence>> {
        let removed = self.silences.remove(name)?;
        if let Some(position) = removed.position {
            if removed.silence.is_maintenance {
                self.index.remove(&removed.selector, position);
            } else {
                self.other_index.remove(&removed.selector, position);
            }
        }
        Some(removed)
    }

    pub fn get(&self, name: &str) -> Option<&Arc<PlannedSilence>> {
        self.silences.get(name)
    }

    /// Ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<PlannedSilence>> {
        self.silences.values()
    }

    /// The running and waiting silences that have the ID of the cluster.
    pub fn naming(&self, cluster: &Cluster) -> impl Iterator<Item = &Silence> {
        let names = cluster.attributes.iter().flat_map(|it| &it.planned_silences);
        names.filter_map(|name| self.get(name)).map(|it| &it.silence)
    }

    /// Of the cluster's running silences that are no maintenance, the one that ends last.
    pub(super) fn longest_without_maintenance(&self, cluster: &Cluster) -> Option<&Silence> {
        if self.silences.is_empty() {
            return None;
        }

        let by_selector = self.longest_selecting(cluster);
        let by_id = self.naming(cluster).filter(|it| !it.is_waiting() && !it.is_maintenance);
        by_id.chain(by_selector).max_by_key(|it| it.lasts_until())
    }

    /// Of the silences in `other_index` that select the cluster, the one that ends last.
    fn longest_selecting(&self, cluster: &Cluster) -> Option<&Silence> {
        let end = self.other_index.matching(cluster.selectable_labels()).max()?;
        let mut indexed = self
            .iter()
            .filter(|planned| planned.position.is_some() && !planned.silence.is_maintenance);
        // The selector of a silence has no IDs, so the cluster's ID can be left empty.
        let longest = indexed.find(|planned| {
            planned.silence.lasts_until() == end && cluster.matches("", &planned.selector)
        })?;
        Some(&longest.silence)
    }

    /// The starts and ends of all maintenance of the cluster that is not waiting.
    fn periods_of(&self, cluster: &Cluster) -> impl Iterator<Item = (LogTime, LogTime)> {
        let by_id = self.naming(cluster).filter(|it| !it.is_waiting() && it.is_maintenance);
        let by_id = by_id.map(|it| (it.start(), it.lasts_until()));
        let in_attributes =
            cluster.attributes.as_ref().map(|it| (it.maintenance_since, it.maintenance_until));
        self.index.matching(cluster.selectable_labels()).chain(by_id).chain(in_attributes)
    }

    /// The latest end of any maintenance of the cluster, which may be in the past.
    pub(crate) fn end_for(&self, cluster: &Cluster) -> Option<LogTime> {
        if self.silences.is_empty() {
            return cluster.attributes.as_ref().map(|it| it.maintenance_until);
        }
        self.periods_of(cluster).map(|(_, end)| end).max()
    }

    /// The earliest start of the maintenance in which the cluster is at `now`; [`LogTime::NEVER`]
    /// if it is not known.
    pub(crate) fn start_for(&self, cluster: &Cluster, now: LogTime) -> LogTime {
        let running = self.periods_of(cluster).filter(|(_, end)| *end > now);
        running.map(|(start, _)| start).min().unwrap_or(LogTime::NEVER)
    }

    pub(crate) fn load(silences: &[SilenceRecord]) -> Result<PlannedSilences, StateLoadError> {
        let mut loaded = PlannedSilences::default();
        for silence in silences {
            let selector = Selector::parse(&silence.selector)
                .map_err(|_| StateLoadError::FieldDamaged("selector"))?;
            loaded.insert(Silence::load(silence), selector);
        }
        Ok(loaded)
    }
}
