//! The registered clusters.

pub(crate) mod arrivals;
pub mod attribute_changes;
pub mod attributes;
mod cluster;
mod deleted;
mod deleted_attributes;
pub mod health;
pub(crate) mod secrets;
pub mod silence;
mod texts;
pub mod tiers;

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use muster_log::{Protection, Rejection, RejectionKind};
use muster_system::saturating_cast;

use self::arrivals::ArrivalTable;
use self::deleted_attributes::DeletedAttributes;
use self::health::changes::ChangeLog;
use self::health::counts::{ClusterCounts, CountedBy};
use self::health::transitions::Transitions;
use crate::enterprise::Enterprise;
use crate::secret::Digest;
use crate::time::LogTime;
use crate::{State, limits, rejection};
pub use cluster::Cluster;
pub use deleted::{DeletedCluster, DeletedClusters};
pub(super) use secrets::{OtherSecrets, PreviousSecret};
pub(super) use texts::Texts;

/// Copies of the state share a cluster until one of them changes it.
pub(crate) type SharedCluster = triomphe::Arc<Cluster>;

#[derive(Clone, Debug, Default)]
pub struct Fleet {
    pub(crate) clusters: OrdMap<Arc<str>, SharedCluster>,
    pub(crate) arrivals: ArrivalTable,

    pub(super) counts: ClusterCounts,
    pub(crate) changes: ChangeLog,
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

    /// When the last heartbeat of one of these clusters arrived; `NEVER` before the first one.
    pub fn last_heartbeat(&self, cluster: &Cluster) -> LogTime {
        self.arrivals.of(cluster).last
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

    pub(super) fn start_entry(&mut self, index: u64) {
        self.changes.start_entry(index);
    }

    /// Continues after loading the state at `index`.
    pub(super) fn start_after(&mut self, index: u64) {
        self.changes.start_after(index);
        self.transitions.start_after(index);
    }

    /// The evaluation of any cluster may have changed.
    pub(super) fn all_changed(&mut self) {
        self.changes.add_all();
    }

    pub(super) fn get_shared(&self, id: &str) -> Option<(Arc<str>, SharedCluster)> {
        let (id, cluster) = self.clusters.get_key_value(id)?;
        Some((Arc::clone(id), SharedCluster::clone(cluster)))
    }

    /// Adds a cluster without noting a change; there must be none with this ID.
    pub(super) fn insert(&mut self, id: Arc<str>, cluster: Cluster) {
        self.counts.add(&id, cluster.counted_by());
        self.clusters.insert(id, SharedCluster::new(cluster));
    }

    /// Whether the counts and the rows of arrivals agree with the clusters.
    pub(super) fn is_consistent(&self) -> bool {
        let mut counts = ClusterCounts::default();
        for (id, cluster) in &self.clusters {
            counts.add(id, cluster.counted_by());
        }
        counts == self.counts && self.arrivals.is_consistent(self.iter().map(|(_, it)| it))
    }

    /// Changes a cluster, if it exists.
    pub(super) fn modify(&mut self, id: &str, change: impl FnOnce(&mut Cluster)) {
        let Some((id, cluster)) = self.clusters.get_key_value_mut(id) else { return };
        let id = Arc::clone(id);
        let before = cluster.counted_by();
        let cluster = SharedCluster::make_mut(cluster);
        change(cluster);
        let after = cluster.counted_by();
        self.recount(&id, Some(before), Some(after));
    }

    /// Stores the protection, and notes that the cluster has changed.
    pub(super) fn set_protection(&mut self, id: &str, protection: Protection) {
        let Some((id, cluster)) = self.clusters.get_key_value_mut(id) else { return };
        SharedCluster::make_mut(cluster).health.set_protection(protection);
        self.changes.add(id);
    }

    /// Like a heartbeat, a mere renewal is no change for those who watch the fleet.
    pub(super) fn renew_protection(&mut self, id: &str, protection: Protection) {
        let Some((_, cluster)) = self.clusters.get_key_value_mut(id) else { return };
        SharedCluster::make_mut(cluster).health.set_protection(protection);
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

    /// Whether the ID and the secret are valid at `now`.
    pub fn accepts_secret(&self, id: &str, secret: &Digest, now: LogTime) -> bool {
        self.get(id).is_some_and(|cluster| cluster.accepts_secret(secret, now))
    }
}

/// ID and address with which `license activate` registers the server itself.
pub const OWN_ID: &str = "localhost";

/// Number of clusters that the license limits: all except the server itself.
pub fn count_licensed_clusters(fleet: &Fleet, enterprise: &Enterprise) -> u64 {
    let own = enterprise
        .registration()
        .is_some_and(|own| !own.is_remote() && fleet.get(&own.id).is_some());
    saturating_cast::<u64>(fleet.len()) - u64::from(own)
}

/// The rejection contains the ID only if that is within its limits.
pub(crate) fn cluster_unknown(id: &str) -> Rejection {
    match limits::check_text("id", id, limits::TEXT_BYTES_MAX) {
        Ok(()) => rejection::with_subject(RejectionKind::ClusterUnknown, id),
        Err(refused) => refused,
    }
}

impl State {
    pub(crate) fn cluster_changed(&self, after: &State, id: &str) -> bool {
        let before = self.fleet.get(id).map(|it| (it, self.fleet.arrivals.of(it)));
        let after = after.fleet.get(id).map(|it| (it, after.fleet.arrivals.of(it)));
        before != after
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
