//! The registered clusters.

mod cluster;
mod deleted;
pub(crate) mod heartbeats;
mod registration;
mod secrets;
mod texts;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Bound;
use std::sync::Arc;

pub use cluster::Cluster;
pub use deleted::{DeletedCluster, DeletedClusters};
pub use heartbeats::check_heartbeat;
use imbl::OrdMap;
use muster_log::{FleetEvent, FleetEventKind, Protection, Severity};
pub use registration::count_licensed_clusters;
pub(super) use registration::{check_registration, cluster_unknown, is_first_registration, upsert};
pub(super) use secrets::{OtherSecrets, PreviousSecret};
pub(super) use texts::Texts;

pub use self::registration::OWN_ID;
use crate::auth::principal::Principal;
use crate::level::Feature;
use crate::limits;
use crate::monitoring::attributes::Attributes;
use crate::monitoring::cluster_health::changes::ChangeLog;
use crate::monitoring::cluster_health::counts::{ClusterCounts, CountedBy};
use crate::monitoring::cluster_health::transitions::Transitions;
use crate::monitoring::{DeletedAttributes, Monitoring, cluster_event};
use crate::secret::Digest;
use crate::time::LogTime;

#[derive(Clone, Debug, Default)]
pub struct Fleet {
    pub(crate) clusters: OrdMap<Arc<str>, Arc<Cluster>>,
    pub(super) monitoring: Monitoring,
    pub(super) counts: ClusterCounts,
    changes: ChangeLog,
    transitions: Transitions,
    pub(super) deleted_attributes: DeletedAttributes,
    pub(super) deleted: DeletedClusters,
}

impl Fleet {
    /// All clusters, ordered by ID.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Cluster)> {
        self.clusters.iter().map(|(id, cluster)| (id.as_ref(), cluster.as_ref()))
    }

    /// The clusters whose IDs start with `prefix` and are greater than `id`, ordered by ID. An
    /// empty `id` starts at the first cluster.
    pub fn iter_after<'a>(
        &'a self,
        id: &'a str,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Cluster)> {
        let start = if prefix > id { Bound::Included(prefix) } else { Bound::Excluded(id) };
        self.clusters
            .range::<_, str>((start, Bound::Unbounded))
            .map(|(id, cluster)| (id.as_ref(), cluster.as_ref()))
            // Comparing with an empty `String` is slow on some processors, and would double a scan.
            .take_while(move |(id, _)| prefix.is_empty() || id.starts_with(prefix))
    }

    /// All clusters with their IDs, ordered by ID.
    pub fn iter_shared(&self) -> impl Iterator<Item = (&Arc<str>, &Cluster)> {
        self.clusters.iter().map(|(id, cluster)| (id, cluster.as_ref()))
    }

    pub fn get(&self, id: &str) -> Option<&Cluster> {
        self.clusters.get(id).map(AsRef::as_ref)
    }

    pub fn len(&self) -> usize {
        self.clusters.len()
    }

    pub fn is_empty(&self) -> bool {
        self.clusters.is_empty()
    }

    pub(super) fn last_id(&self) -> Option<&str> {
        self.clusters.get_max().map(|(id, _)| id.as_ref())
    }

    pub fn monitoring(&self) -> &Monitoring {
        &self.monitoring
    }

    pub fn deleted(&self) -> &DeletedClusters {
        &self.deleted
    }

    pub fn counts(&self) -> &ClusterCounts {
        &self.counts
    }

    pub fn changes(&self) -> &ChangeLog {
        &self.changes
    }

    /// The changes of states that this replica has applied.
    pub fn transitions(&self) -> &Transitions {
        &self.transitions
    }

    /// Starts a log entry, or continues after loading the state at `index`.
    pub(super) fn start_entry(&mut self, index: u64, time: LogTime) {
        self.changes.start_entry(index);
        self.monitoring.start_entry(index, time);
    }

    pub(super) fn start_after(&mut self, index: u64, time: LogTime) {
        self.changes.start_after(index);
        self.transitions.start_after(index);
        self.monitoring.start_entry(index, time);
    }

    /// The evaluation of any cluster may have changed.
    pub(super) fn all_changed(&mut self) {
        self.changes.add_all();
    }

    pub(super) fn get_shared(&self, id: &str) -> Option<(Arc<str>, Arc<Cluster>)> {
        let (id, cluster) = self.clusters.get_key_value(id)?;
        Some((Arc::clone(id), Arc::clone(cluster)))
    }

    /// Adds a cluster without noting a change; there must be none with this ID.
    pub(super) fn insert(&mut self, id: Arc<str>, cluster: Cluster) {
        self.counts.add(&id, cluster.counted_by());
        self.clusters.insert(id, Arc::new(cluster));
    }

    /// Registers a cluster. It has the attributes of a deleted one with the same ID.
    fn register(&mut self, id: &str, cluster: Cluster, principal: &Principal) {
        let attributes = self.deleted_attributes.remove(id).map(|(_, attributes)| attributes);
        let cluster = Cluster { attributes, ..cluster };
        let event = cluster_event(FleetEventKind::ClusterRegistered, id, &cluster);
        let principal = principal.name().to_owned();
        self.monitoring.record_event(FleetEvent { principal, ..event });
        let id = Arc::from(id);
        self.changes.add(&id);
        self.insert(id, cluster);
    }

    fn delete(&mut self, id: &str, now: LogTime, principal: &Principal) {
        let Some((id, cluster)) = self.get_shared(id) else { return };
        self.recount(&id, Some(cluster.counted_by()), None);
        self.clusters.remove(&id);
        self.keep_attributes([(&id, &cluster)], now);
        self.keep_history([(&id, &cluster)], now);
        let severity = if cluster.health.notified { Severity::Info } else { Severity::None };
        self.monitoring.record_deletion(FleetEvent {
            principal: principal.name().to_owned(),
            severity: severity.into(),
            ..cluster_event(FleetEventKind::ClusterDeleted, &id, &cluster)
        });
    }

    fn delete_all(&mut self, now: LogTime, principal: &Principal) {
        if self.is_empty() {
            return;
        }
        let clusters = std::mem::take(&mut self.clusters);
        self.keep_attributes(&clusters, now);
        self.keep_history(&clusters, now);
        self.counts = ClusterCounts::default();
        self.monitoring.resolve_all_clusters(principal.name());
        self.all_changed();
        self.monitoring.record_event(FleetEvent {
            kind: FleetEventKind::ClusterDeleted.into(),
            count: u64::try_from(clusters.len()).unwrap_or(u64::MAX),
            principal: principal.name().to_owned(),
            ..FleetEvent::default()
        });
    }

    fn keep_history<'a>(
        &mut self,
        clusters: impl IntoIterator<Item = (&'a Arc<str>, &'a Arc<Cluster>)>,
        now: LogTime,
    ) {
        if !self.monitoring.has(Feature::YearOfHistory) {
            return;
        }
        // Deleting a very large fleet must not copy all of it.
        let mut clusters = clusters.into_iter();
        for (id, cluster) in clusters.by_ref().take(limits::DELETED_CLUSTERS_MAX) {
            self.deleted.keep(id, cluster, now);
        }
        if clusters.next().is_some() {
            self.deleted.forgotten_until = now;
        }
    }

    /// Keeps the attributes for a later registration with the same ID. There is a limit; the oldest
    /// ones are removed first.
    fn keep_attributes<'a>(
        &mut self,
        clusters: impl IntoIterator<Item = (&'a Arc<str>, &'a Arc<Cluster>)>,
        now: LogTime,
    ) {
        let kept = &mut self.deleted_attributes;
        let new = clusters.into_iter().filter_map(|(id, it)| Some((id, it.attributes.as_ref()?)));
        // Built at the first removal.
        let mut oldest_first: Option<BinaryHeap<_>> = None;
        for (id, attributes) in new.take(limits::DELETED_ATTRIBUTES_MAX) {
            if kept.len() >= limits::DELETED_ATTRIBUTES_MAX {
                let oldest_first = oldest_first.get_or_insert_with(|| {
                    kept.iter().map(|(id, (time, _))| Reverse((*time, Arc::clone(id)))).collect()
                });
                if let Some(Reverse((_, oldest))) = oldest_first.pop() {
                    kept.remove(&oldest);
                }
                oldest_first.push(Reverse((now, Arc::clone(id))));
            }
            kept.insert(Arc::clone(id), (now, Arc::clone(attributes)));
        }
    }

    /// Whether the counts agree with the clusters, and the numbers of events are correct.
    pub(super) fn is_consistent(&self) -> bool {
        let mut counts = ClusterCounts::default();
        for (id, cluster) in &self.clusters {
            counts.add(id, cluster.counted_by());
        }
        counts == self.counts && self.monitoring.events().is_consistent()
    }

    /// Changes a cluster, if it exists.
    pub(super) fn modify(&mut self, id: &str, change: impl FnOnce(&mut Cluster)) {
        let Some((id, cluster)) = self.clusters.get_key_value_mut(id) else { return };
        let id = Arc::clone(id);
        let before = cluster.counted_by();
        let cluster = Arc::make_mut(cluster);
        change(cluster);
        let after = cluster.counted_by();
        self.recount(&id, Some(before), Some(after));
    }

    /// Stores the protection, and notes that the cluster has changed.
    pub(super) fn set_protection(&mut self, id: &str, protection: Protection) {
        let Some((id, cluster)) = self.clusters.get_key_value_mut(id) else { return };
        Arc::make_mut(cluster).health.set_protection(protection);
        self.changes.add(id);
    }

    /// Like a heartbeat, a mere renewal is no change for those who watch the fleet.
    pub(super) fn renew_protection(&mut self, id: &str, protection: Protection) {
        let Some((_, cluster)) = self.clusters.get_key_value_mut(id) else { return };
        Arc::make_mut(cluster).health.set_protection(protection);
    }

    /// Updates the counts, and notes that the cluster has changed.
    pub(super) fn recount(
        &mut self,
        id: &Arc<str>,
        before: Option<CountedBy>,
        after: Option<CountedBy>,
    ) {
        self.changes.add(id);
        if before == after {
            return;
        }
        if let (Some(before), Some(after)) = (&before, &after) {
            self.transitions.add(before.status, after.status);
        }
        if let Some(before) = before {
            self.counts.remove(id, before);
        }
        if let Some(after) = after {
            self.counts.add(id, after);
        }
    }

    pub(super) fn set_attributes(
        &mut self,
        id: &str,
        attributes: Arc<Attributes>,
        principal: &str,
        change: &str,
    ) {
        self.modify(id, |cluster| {
            cluster.attributes = (*attributes != Attributes::default()).then_some(attributes);
        });
        self.record_update(id, principal, change);
        self.update_incidents(id, Vec::new());
        self.monitoring.incidents.route_cluster_again(id);
    }

    pub(super) fn record_update(&mut self, id: &str, principal: &str, change: &str) {
        let Some(cluster) = self.get(id) else { return };
        let event = cluster_event(FleetEventKind::ClusterUpdated, id, cluster);
        let principal = principal.to_owned();
        let reason = if self.monitoring.has(Feature::AttributedAudit) {
            change.to_owned()
        } else {
            String::new()
        };
        self.monitoring.record_event(FleetEvent { principal, reason, ..event });
    }

    /// Whether the ID and the secret are valid at `now`.
    pub fn accepts_secret(&self, id: &str, secret: &Digest, now: LogTime) -> bool {
        self.get(id).is_some_and(|cluster| cluster.accepts_secret(secret, now))
    }
}

#[cfg(test)]
mod tests {
    use muster_log::AddCluster;

    use super::*;

    #[test]
    fn pages_are_limited_by_prefix_and_start_after_the_page_token() {
        let mut fleet = Fleet::default();
        for id in ["a", "b", "b-1", "b-2", "c"] {
            let cluster = Cluster::new(&AddCluster::default(), [0; 32], LogTime::from_micros(1));
            fleet.insert(Arc::from(id), cluster);
        }
        let ids = |after, prefix| -> Vec<&str> {
            fleet.iter_after(after, prefix).map(|(id, _)| id).collect()
        };
        assert_eq!(ids("", ""), ["a", "b", "b-1", "b-2", "c"]);
        assert_eq!(ids("", "b"), ["b", "b-1", "b-2"]);
        assert_eq!(ids("b", "b"), ["b-1", "b-2"]);
        assert_eq!(ids("b-2", ""), ["c"]);
        assert!(ids("c", "b").is_empty());
    }
}
