//! Adds, changes and deletes clusters, with the events and the incidents that follow from that.

use std::sync::Arc;

use muster_log::{FleetEvent, FleetEventKind, Severity};

use crate::auth::principal::Principal;
use crate::events::cluster_event;
use crate::fleet::attributes::Attributes;
use crate::fleet::health::counts::ClusterCounts;
use crate::fleet::{Cluster, Fleet};
use crate::time::LogTime;

impl Fleet {
    /// Registers a cluster. It has the attributes of a deleted one with the same ID.
    pub(crate) fn register(&mut self, id: &str, cluster: Cluster, principal: &Principal) {
        let attributes = self.deleted_attributes.remove(id).map(|(_, attributes)| attributes);
        let cluster = Cluster { attributes, ..cluster };
        let event = cluster_event(FleetEventKind::ClusterRegistered, id, &cluster);
        let principal = principal.name().to_owned();
        self.monitoring.record_event(FleetEvent { principal, ..event });
        let id = Arc::from(id);
        self.changes.add(&id);
        self.insert(id, cluster);
    }

    pub(crate) fn delete(&mut self, id: &str, now: LogTime, principal: &Principal) {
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

    pub(crate) fn delete_all(&mut self, now: LogTime, principal: &Principal) {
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

    pub(crate) fn set_attributes(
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
}
