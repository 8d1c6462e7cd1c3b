//! Adds, changes and deletes clusters, with the events and the incidents that follow from that.

use std::sync::Arc;

use muster_log::{FleetEventKind, Severity};
use muster_system::saturating_cast;

use super::Monitor;
use crate::auth::principal::Principal;
use crate::events::{Details, Event};
use crate::fleet::Cluster;
use crate::fleet::arrivals::ArrivalTable;
use crate::fleet::attributes::Attributes;
use crate::fleet::health::counts::ClusterCounts;

impl Monitor<'_> {
    /// Registers a cluster. It has the attributes of a deleted one with the same ID.
    pub(crate) fn register(&mut self, id: &str, cluster: Cluster, principal: &Principal) {
        let attributes = self.fleet.deleted_attributes.remove(id).map(|(_, attributes)| attributes);
        let cluster = Cluster { attributes, ..cluster };
        let event = Event::of_cluster(id, &cluster, FleetEventKind::ClusterRegistered);
        self.record_event(event.by(principal.name()));
        let id = Arc::from(id);
        self.fleet.changes.add(&id);
        self.fleet.insert(id, cluster);
    }

    pub(crate) fn delete(&mut self, id: &str, principal: &Principal) {
        let Some((id, cluster)) = self.fleet.get_shared(id) else { return };
        self.fleet.recount(&id, Some(cluster.counted_by()), None);
        self.fleet.clusters.remove(&id);
        self.fleet.keep_attributes([(&id, &cluster)], self.entry.time);
        self.fleet.keep_history([(&id, &cluster)], self.entry);
        self.fleet.arrivals.remove(&cluster);
        let severity = if cluster.health.notified { Severity::Info } else { Severity::None };
        let event = Event::of_cluster(&id, &cluster, FleetEventKind::ClusterDeleted);
        self.record_deletion(event.by(principal.name()).with_severity(severity));
    }

    pub(crate) fn delete_all(&mut self, principal: &Principal) {
        if self.fleet.is_empty() {
            return;
        }
        let clusters = std::mem::take(&mut self.fleet.clusters);
        self.fleet.keep_attributes(&clusters, self.entry.time);
        self.fleet.keep_history(&clusters, self.entry);
        self.fleet.arrivals = ArrivalTable::default();
        self.fleet.counts = ClusterCounts::default();
        self.resolve_all_clusters(principal.name());
        self.fleet.all_changed();
        let clusters = saturating_cast::<u64>(clusters.len());
        let details = Details::Counted { kind: FleetEventKind::ClusterDeleted, clusters };
        self.record_event(Event::new(details).by(principal.name()));
    }

    pub(crate) fn set_attributes(
        &mut self,
        id: &str,
        attributes: Arc<Attributes>,
        principal: &str,
        change: &str,
    ) {
        self.fleet.modify(id, |cluster| {
            cluster.attributes = (*attributes != Attributes::default()).then_some(attributes);
        });
        self.events.record_update(self.entry, self.fleet, id, principal, change);
        self.update_incidents(id, Vec::new());
        self.incidents.route_cluster_again(id);
    }
}
