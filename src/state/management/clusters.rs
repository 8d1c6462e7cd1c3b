//! The clusters that were enrolled or have a synchronizing agent, and their OIDC clients. Other
//! clusters have no row here, and so need no memory.
//!
//! A cluster gets its *row*, a `ManagedCluster`, with its enrollment, but counts as *managed* only
//! once the row has a report of the agent. An OIDC client is *linked* to the cluster whose row
//! lists it.

use std::sync::Arc;

use imbl::OrdMap;
use muster_log::{ManagedCluster, Rejection, SyncReport};
use muster_pachyderm::auth_v2::Permission;

use super::{AgentHandler, Management};
use crate::auth::AuthState;
use crate::auth::principal::Principal;
use crate::{State, limits};

#[derive(Clone, Debug, Default)]
pub struct ManagedClusters {
    by_id: OrdMap<Arc<str>, Arc<ManagedCluster>>,
    /// Maps the ID of each linked client to the ID of its cluster.
    by_client: OrdMap<Arc<str>, Arc<str>>,
}

impl ManagedClusters {
    pub fn get(&self, id: &str) -> Option<&ManagedCluster> {
        self.by_id.get(id).map(Arc::as_ref)
    }

    /// The last report of the cluster's agent; none unless the cluster is managed.
    pub fn report(&self, id: &str) -> Option<&SyncReport> {
        self.get(id)?.report.as_ref()
    }

    pub(super) fn count(&self) -> usize {
        self.by_id.len()
    }

    /// Ordered by ID.
    pub fn iter(&self) -> impl Iterator<Item = &ManagedCluster> {
        self.by_id.values().map(Arc::as_ref)
    }

    /// The ID of the cluster to which a client is linked.
    pub fn of_client(&self, client: &str) -> Option<&str> {
        self.by_client.get(client).map(AsRef::as_ref)
    }

    pub(super) fn set(&mut self, cluster: ManagedCluster) {
        self.remove(&cluster.id);
        let id: Arc<str> = Arc::from(cluster.id.as_str());
        for client in &cluster.clients {
            self.by_client.insert(Arc::from(client.as_str()), Arc::clone(&id));
        }
        self.by_id.insert(id, Arc::new(cluster));
    }

    /// Changes the row of a cluster, which is created if necessary.
    pub(crate) fn modify(&mut self, id: &str, change: impl FnOnce(&mut ManagedCluster)) {
        let new_row = || ManagedCluster { id: id.to_owned(), ..ManagedCluster::default() };
        let mut cluster = self.get(id).cloned().unwrap_or_else(new_row);
        change(&mut cluster);
        self.set(cluster);
    }

    /// Deletes the row of a cluster. The cluster's OIDC clients still exist, but are no longer
    /// linked.
    pub(super) fn remove(&mut self, id: &str) {
        let Some(row) = self.by_id.remove(id) else { return };
        for client in &row.clients {
            self.by_client.remove(client.as_str());
        }
    }

    pub(crate) fn unlink(&mut self, client: &str) {
        if let Some(id) = self.by_client.get(client).cloned() {
            self.modify(&id, |cluster| cluster.clients.retain(|linked| linked != client));
        }
    }

    pub(crate) fn unlink_all(&mut self) {
        for client in self.by_client.clone().keys() {
            self.unlink(client);
        }
    }

    /// Whether all clusters exist, and no client is linked to two clusters.
    pub(super) fn is_consistent(&self, state: &State) -> bool {
        let is_sound = |row: &ManagedCluster| {
            state.fleet.get(&row.id).is_some() && row.clients.len() <= limits::LINKED_CLIENTS_MAX
        };
        // A client in two rows would count twice here, but only once in `by_client`.
        let link_count: usize = self.iter().map(|row| row.clients.len()).sum();
        self.iter().all(is_sound) && link_count == self.by_client.len()
    }
}

impl AgentHandler<'_> {
    /// Changes the row of a registered cluster, and notifies the watchers of the fleet.
    pub(crate) fn modify_managed(&mut self, id: &str, change: impl FnOnce(&mut ManagedCluster)) {
        self.management.clusters.modify(id, change);
        // The empty change only marks the cluster as changed.
        self.fleet.modify(id, |_| ());
    }
}

impl Management {
    /// Checks that the caller may delete a cluster, or replace the secret of its agent. Locks would
    /// then no longer reach the cluster. So the role `licenseAdmin` is not enough, because
    /// Pachyderm's Helm chart needs tokens with that role.
    pub(crate) fn check_removal_of_agent(
        &self,
        auth: &AuthState,
        caller: &Principal,
        id: &str,
    ) -> Result<(), Rejection> {
        if self.clusters.get(id).is_none() {
            return Ok(());
        }
        auth.require_if_on(caller, &[Permission::ClusterModifyBindings])
    }
}
