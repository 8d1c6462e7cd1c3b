//! The commands that register, change and delete clusters.

use muster_log::command::Kind;
use muster_log::{
    AddCluster, Command, DeleteCluster, Rejection, RejectionKind, RemoveLicenseAndClusters,
    UpdateCluster,
};
use muster_pachyderm::auth_v2::Permission;
use muster_system::saturating_cast;

use crate::access::AccessRule::{self, PermissionIfAuthOn};
use crate::auth::principal::Principal;
use crate::command::{ReplicatedCommand, changed_fields};
use crate::fleet::secrets::NO_SECRET;
use crate::fleet::{Cluster, OWN_ID, SharedCluster, cluster_unknown, count_licensed_clusters};
use crate::level::{AppliedEntry, Feature};
use crate::names::check_visible;
use crate::rpcs::{self, Rpc};
use crate::secret::{self, Digest};
use crate::time::LogTime;
use crate::{State, limits, owner, rejection};

impl State {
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
            SharedCluster::make_mut(cluster).change_secret(secret, entry);
        }
        true
    }
}

/// Registers a cluster. Requires an active license and an unused ID.
impl ReplicatedCommand for AddCluster {
    type Owner = owner::License;
    type Reply = ();

    const ACCESS: AccessRule = PermissionIfAuthOn(Permission::ClusterLicenseAddCluster);
    const RPC: Option<Rpc> = Some(rpcs::LICENSE_ADD_CLUSTER);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("cluster:{}", self.id))
    }

    fn check_names(&self, _: &State) -> Result<(), Rejection> {
        check_visible("id", &self.id)?;
        check_visible("address", &self.address)?;
        check_visible("user_address", &self.user_address)?;
        check_visible("cluster_deployment_id", &self.cluster_deployment_id)
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        if state.is_repeated_own_registration(self) {
            state.repeat_own_registration(self)?;
            return Ok(());
        }

        let State { fleet, licensing, enterprise, time, .. } = &*state;
        let license = licensing.require_active(*time)?;
        let secret = check_registration(self)?;
        if fleet.get(&self.id).is_some() {
            return Err(rejection::with_subject(RejectionKind::ClusterIdTaken, &self.id));
        }
        if fleet.len() >= limits::CLUSTERS_MAX {
            let limit = saturating_cast::<u64>(limits::CLUSTERS_MAX);
            return Err(rejection::limit_exceeded(RejectionKind::TooManyClusters, limit));
        }
        if let Some(max) = license.max_clusters
            && count_licensed_clusters(fleet, enterprise) >= max
        {
            return Err(rejection::limit_exceeded(RejectionKind::LicensedClustersExhausted, max));
        }

        let mut cluster = Cluster::new(self, secret, *time);
        if self.by_agent && state.has(Feature::AgentBesidePachd) {
            cluster.secret = NO_SECRET;
            cluster.set_agent_secret(secret);
        }
        state.monitor().register(&self.id, cluster, caller);
        Ok(())
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.cluster_changed(after, &self.id)
    }
}

/// Whether a command is a registration that, unless it is rejected, adds a cluster or returns a
/// cached response. Only one with a generated secret can be executed again.
pub(crate) fn is_first_registration(command: &Command) -> bool {
    let Some(Kind::AddCluster(add)) = &command.kind else { return false };
    if !add.secret_generated {
        return true;
    }
    command.request_id.is_empty() && add.id != OWN_ID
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

/// Changes the given fields of a registered cluster. An unknown ID is an error.
impl ReplicatedCommand for UpdateCluster {
    type Owner = owner::License;
    type Reply = ();

    const ACCESS: AccessRule = PermissionIfAuthOn(Permission::ClusterLicenseUpdateCluster);
    const RPC: Option<Rpc> = Some(rpcs::LICENSE_UPDATE_CLUSTER);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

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

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        let has_no_field = self.address.is_empty()
            && self.user_address.is_empty()
            && self.cluster_deployment_id.is_empty()
            && self.secret_digest.is_empty();
        if has_no_field {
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
            state.management.check_removal_of_agent(&state.auth, caller, &id)?;
        }

        let entry = state.entry();
        state.fleet.modify(&id, |cluster| {
            cluster.set_addresses(&self.address, &self.user_address, &self.cluster_deployment_id);
            if let Some(secret) = secret {
                update_secret(self, cluster, secret, entry);
            }
        });
        if is_other_agent {
            state.agent_handler().supersede_report(&id);
        }

        let change = self.audited_change(state);
        state.events.record_update(
            state.entry(),
            &state.fleet,
            &id,
            caller.name(),
            &change.unwrap_or_default(),
        );
        Ok(())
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

impl ReplicatedCommand for DeleteCluster {
    type Owner = owner::License;
    type Reply = ();

    const ACCESS: AccessRule = PermissionIfAuthOn(Permission::ClusterLicenseDeleteCluster);
    const RPC: Option<Rpc> = Some(rpcs::LICENSE_DELETE_CLUSTER);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("cluster:{}", self.id))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        state.management.check_removal_of_agent(&state.auth, caller, &self.id)?;

        state.monitor().delete(&self.id, caller);
        state.agent_handler().remove_managed(&self.id);
        Ok(())
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.cluster_changed(after, &self.id)
    }
}

impl ReplicatedCommand for RemoveLicenseAndClusters {
    type Owner = owner::License;
    type Reply = ();

    const ACCESS: AccessRule = PermissionIfAuthOn(Permission::ClusterDeleteAll);
    const RPC: Option<Rpc> = Some(rpcs::LICENSE_DELETE_ALL);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("license, fleet".to_owned())
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        state.licensing.remove();
        state.monitor().delete_all(caller);
        for row in state.management.clusters.clone().iter() {
            state.agent_handler().remove_managed(&row.id);
        }
        Ok(())
    }

    fn has_effect(&self, before: &State, _: &State) -> bool {
        before.licensing.record().is_some() || !before.fleet.is_empty()
    }
}
