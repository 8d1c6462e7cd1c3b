//! The commands that register, change and delete clusters.

use std::sync::Arc;

use muster_log::command::Kind;
use muster_log::{
    AddCluster, Command, DeleteCluster, Rejection, RejectionKind, RemoveLicenseAndClusters,
    UpdateCluster, reply,
};
use muster_pachyderm::auth_v2::Permission;

use super::secrets::NO_SECRET;
use super::{Cluster, Fleet};
use crate::access::AccessRule::{self, PermissionIfAuthOn};
use crate::auth::principal::Principal;
use crate::command::{DONE, ReplicatedCommand, changed_fields};
use crate::enterprise::Enterprise;
use crate::level::{AppliedEntry, Feature};
use crate::names::check_visible;
use crate::secret::{self, Digest};
use crate::time::LogTime;
use crate::{State, limits, rejection};

/// ID and address with which `license activate` registers the server itself.
pub const OWN_ID: &str = "localhost";
const OWN_ADDRESS: &str = "grpc://localhost:1653";

impl State {
    /// Whether the server registers itself again, exactly as `license activate` does. The first
    /// response may have been lost, and with it the only copy of the secret.
    fn is_repeated_own_registration(&self, command: &AddCluster) -> bool {
        if !self.has(Feature::RepeatedActivations) {
            return false;
        }

        let registered = self.fleet.get(&command.id);
        command.id == OWN_ID
            && command.address == OWN_ADDRESS
            && command.enterprise_server
            && command.secret_generated
            && registered.is_some_and(|it| it.enterprise_server && it.address() == OWN_ADDRESS)
    }

    /// Stores the new secret in the server's own entry of the fleet and in its own registration, so
    /// that it stays active even without a later `Enterprise.Activate`.
    fn repeat_own_registration(&mut self, command: &AddCluster) -> Result<(), Rejection> {
        let now = self.time;
        self.licensing.require_active(now)?;
        let secret = check_registration(command)?;

        let registration =
            self.enterprise.registration().filter(|own| own.id == command.id && !own.is_remote());
        let is_valid =
            registration.is_some_and(|own| self.fleet.accepts_secret(&own.id, &own.secret, now));
        upsert(&mut self.fleet, now, command, secret, &Principal::Unauthenticated);
        if is_valid && let Some(own) = self.enterprise.registration_mut() {
            own.secret = secret;
        }
        Ok(())
    }

    /// Puts the server's own entry back into the fleet, if it was deleted or has got another secret.
    pub(crate) fn repair_own_registration(&mut self, caller: &Principal) {
        if !self.has(Feature::Conditions) {
            return;
        }

        let own =
            self.enterprise.registration_mut().filter(|own| own.id == OWN_ID && !own.is_remote());
        let Some(own) = own else { return };
        let is_taken = self.fleet.get(OWN_ID).is_some_and(|cluster| !cluster.enterprise_server);
        if is_taken || self.fleet.accepts_secret(OWN_ID, &own.secret, self.time) {
            return;
        }
        let entry = AddCluster {
            id: OWN_ID.to_owned(),
            address: OWN_ADDRESS.to_owned(),
            user_address: OWN_ADDRESS.to_owned(),
            cluster_deployment_id: self.server.deployment_id.clone(),
            enterprise_server: true,
            ..AddCluster::default()
        };
        upsert(&mut self.fleet, self.time, &entry, own.secret, caller);
        own.license = self.licensing.record().cloned();
        own.last_heartbeat = LogTime::NEVER;
    }

    /// For a repeated request with a generated secret: stores the new secret, which is the one in
    /// this response. Returns false when the command has no generated secret. `registered` is the
    /// time of the first request: a cluster that was deleted and registered again since keeps its
    /// secret.
    pub(crate) fn renew_generated_secret(
        &mut self,
        command: &AddCluster,
        registered: LogTime,
    ) -> bool {
        if !command.secret_generated {
            return false;
        }
        let entry = self.entry();
        if self.is_repeated_own_registration(command) {
            // Rejected without a license; then the first secret stays valid.
            drop(self.repeat_own_registration(command));
        } else if let Ok(secret) = secret::read("secret_digest", &command.secret_digest)
            && let Some(cluster) = self.fleet.clusters.get_mut(command.id.as_str())
            && cluster.created_at == registered
        {
            Arc::make_mut(cluster).change_secret(secret, entry);
        }
        true
    }

    pub(crate) fn cluster_changed(&self, after: &State, id: &str) -> bool {
        self.fleet.get(id) != after.fleet.get(id)
    }
}

/// Registers a cluster. Requires an active license and an unused ID.
impl ReplicatedCommand for AddCluster {
    const ACCESS: AccessRule = PermissionIfAuthOn(Permission::ClusterLicenseAddCluster);

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("cluster:{}", self.id))
    }

    fn check_names(&self, _: &State) -> Result<(), Rejection> {
        check_visible("id", &self.id)?;
        check_visible("address", &self.address)?;
        check_visible("user_address", &self.user_address)?;
        check_visible("cluster_deployment_id", &self.cluster_deployment_id)
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        if state.is_repeated_own_registration(self) {
            return state.repeat_own_registration(self).map(|()| DONE);
        }
        let State { fleet, licensing, enterprise, time, .. } = state;
        let license = licensing.require_active(*time)?;
        let secret = check_registration(self)?;
        if fleet.get(&self.id).is_some() {
            return Err(rejection::with_subject(RejectionKind::ClusterIdTaken, &self.id));
        }
        if fleet.len() >= limits::CLUSTERS_MAX {
            let limit = u64::try_from(limits::CLUSTERS_MAX).unwrap_or(u64::MAX);
            return Err(rejection::limit_exceeded(RejectionKind::TooManyClusters, limit));
        }
        if let Some(max) = license.max_clusters
            && count_licensed_clusters(fleet, enterprise) >= max
        {
            return Err(rejection::limit_exceeded(RejectionKind::LicensedClustersExhausted, max));
        }

        let mut cluster = Cluster::new(self, secret, *time);
        if self.by_agent && fleet.monitoring.has(Feature::AgentBesidePachd) {
            cluster.secret = NO_SECRET;
            cluster.set_agent_secret(secret);
        }
        fleet.register(&self.id, cluster, caller);
        Ok(DONE)
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.cluster_changed(after, &self.id)
    }
}

/// Whether a command is a registration that, unless it is rejected, adds a cluster or returns a
/// cached response. Only one with a generated secret can be executed again.
pub(crate) fn is_first_registration(command: &Command) -> bool {
    matches!(&command.kind, Some(Kind::AddCluster(it))
        if !it.secret_generated || (command.request_id.is_empty() && it.id != OWN_ID))
}

/// Number of clusters that the license limits: all except the server itself.
pub fn count_licensed_clusters(fleet: &Fleet, enterprise: &Enterprise) -> u64 {
    let own = enterprise
        .registration()
        .is_some_and(|own| !own.is_remote() && fleet.get(&own.id).is_some());
    u64::try_from(fleet.len()).unwrap_or(u64::MAX) - u64::from(own)
}

pub(crate) fn check_registration(command: &AddCluster) -> Result<Digest, Rejection> {
    if command.id.is_empty() {
        return Err(rejection::new(RejectionKind::ClusterIdEmpty));
    }
    if command.address.is_empty() {
        return Err(rejection::new(RejectionKind::ClusterAddressEmpty));
    }
    limits::check_text("id", &command.id, limits::TEXT_BYTES_MAX)?;
    check_addresses(&command.address, &command.user_address, &command.cluster_deployment_id)?;
    secret::read("secret_digest", &command.secret_digest)
}

fn check_addresses(address: &str, user_address: &str, deployment: &str) -> Result<(), Rejection> {
    limits::check_text("address", address, limits::TEXT_BYTES_MAX)?;
    limits::check_text("user_address", user_address, limits::TEXT_BYTES_MAX)?;
    limits::check_text("cluster_deployment_id", deployment, limits::TEXT_BYTES_MAX)
}

/// Registers the server itself or updates its entry; requires no active license.
pub(crate) fn upsert(
    fleet: &mut Fleet,
    now: LogTime,
    command: &AddCluster,
    secret: Digest,
    caller: &Principal,
) {
    match fleet.clusters.get_mut(command.id.as_str()) {
        None => fleet.register(&command.id, Cluster::new(command, secret, now), caller),
        Some(cluster) => {
            let mut next = Cluster::clone(cluster);
            next.set_addresses(
                &command.address,
                &command.user_address,
                &command.cluster_deployment_id,
            );
            next.change_secret(secret, fleet.monitoring.entry());
            if next != **cluster {
                *cluster = Arc::new(next);
            }
        }
    }
}

/// Changes the given fields of a registered cluster. An unknown ID is an error.
impl ReplicatedCommand for UpdateCluster {
    const ACCESS: AccessRule = PermissionIfAuthOn(Permission::ClusterLicenseUpdateCluster);

    fn audited_resource(&self, state: &State) -> Option<String> {
        let resource = format!("cluster:{}", self.id);
        if !state.has(Feature::DetailedAudit) {
            return Some(resource);
        }

        let old = state.fleet.get(&self.id).map_or("", Cluster::deployment_id);
        let new = &self.cluster_deployment_id;
        let is_takeover = !old.is_empty() && !new.is_empty() && old != new;
        if is_takeover {
            return Some(format!("{resource}, replaces deployment {old} by {new}"));
        }
        Some(resource)
    }

    fn audited_change(&self, _: &State) -> Option<String> {
        changed_fields(&[
            ("address", !self.address.is_empty()),
            ("user address", !self.user_address.is_empty()),
            ("deployment ID", !self.cluster_deployment_id.is_empty()),
            ("secret", !self.secret_digest.is_empty()),
        ])
    }

    fn check_names(&self, _: &State) -> Result<(), Rejection> {
        check_visible("address", &self.address)?;
        check_visible("user_address", &self.user_address)?;
        check_visible("cluster_deployment_id", &self.cluster_deployment_id)
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        if self.address.is_empty()
            && self.user_address.is_empty()
            && self.cluster_deployment_id.is_empty()
            && self.secret_digest.is_empty()
        {
            return Err(rejection::new(RejectionKind::ClusterFieldsEmpty));
        }
        check_addresses(&self.address, &self.user_address, &self.cluster_deployment_id)?;
        let secret = match self.secret_digest.as_ref() {
            [] => None,
            bytes => Some(secret::read("secret_digest", bytes)?),
        };
        let (id, known) =
            state.fleet.get_shared(&self.id).ok_or_else(|| cluster_unknown(&self.id))?;
        let is_other_agent = self.by_agent && secret.is_some_and(|it| !known.is_agent_secret(&it));
        if is_other_agent {
            state.check_removal_of_agent(caller, &id)?;
        }

        let entry = state.entry();
        state.fleet.modify(&id, |cluster| {
            cluster.set_addresses(&self.address, &self.user_address, &self.cluster_deployment_id);
            if let Some(secret) = secret {
                update_secret(self, cluster, secret, entry);
            }
        });
        if is_other_agent {
            state.supersede_report(&id);
        }
        let change = self.audited_change(state);
        state.fleet.record_update(&id, caller.name(), &change.unwrap_or_default());
        Ok(DONE)
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.cluster_changed(after, &self.id)
    }
}

fn update_secret(
    command: &UpdateCluster,
    cluster: &mut Cluster,
    secret: Digest,
    entry: AppliedEntry,
) {
    if !entry.has(Feature::AgentBesidePachd) {
        return cluster.change_secret(secret, entry);
    }
    if command.by_agent {
        cluster.set_agent_secret(secret);
    } else {
        cluster.change_secret(secret, entry);
    }
    cluster.health.forget_rejected_secret();
}

/// The rejection contains the ID only if that is within its limits.
pub(crate) fn cluster_unknown(id: &str) -> Rejection {
    match limits::check_text("id", id, limits::TEXT_BYTES_MAX) {
        Ok(()) => rejection::with_subject(RejectionKind::ClusterUnknown, id),
        Err(refused) => refused,
    }
}

impl ReplicatedCommand for DeleteCluster {
    const ACCESS: AccessRule = PermissionIfAuthOn(Permission::ClusterLicenseDeleteCluster);
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("cluster:{}", self.id))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        state.check_removal_of_agent(caller, &self.id)?;

        state.fleet.delete(&self.id, state.time, caller);
        state.remove_managed(&self.id);
        Ok(DONE)
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.cluster_changed(after, &self.id)
    }
}

impl ReplicatedCommand for RemoveLicenseAndClusters {
    const ACCESS: AccessRule = PermissionIfAuthOn(Permission::ClusterDeleteAll);
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("license, fleet".to_owned())
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        state.licensing.remove();
        state.fleet.delete_all(state.time, caller);
        for row in state.management.clusters.clone().iter() {
            state.remove_managed(&row.id);
        }
        Ok(DONE)
    }

    fn has_effect(&self, before: &State, _: &State) -> bool {
        before.licensing.record().is_some() || !before.fleet.is_empty()
    }
}
