//! The server's own entry in the fleet. Without it, the server refuses all users except
//! administrators, so a lost response or a deletion must not remove it for good.

use muster_log::{AddCluster, Rejection};

use super::clusters::check_registration;
use crate::State;
use crate::auth::principal::Principal;
use crate::fleet::{Cluster, OWN_ID, SharedCluster};
use crate::level::Feature;
use crate::monitoring::Monitor;
use crate::secret::Digest;
use crate::time::LogTime;

const OWN_ADDRESS: &str = "grpc://localhost:1653";

impl State {
    /// Whether the server registers itself again, exactly as `license activate` does. The first
    /// response may have been lost, and with it the only copy of the secret.
    pub(super) fn is_repeated_own_registration(&self, command: &AddCluster) -> bool {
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
    pub(super) fn repeat_own_registration(
        &mut self,
        command: &AddCluster,
    ) -> Result<(), Rejection> {
        let now = self.time;
        self.licensing.require_active(now)?;
        let secret = check_registration(command)?;

        let registration =
            self.enterprise.registration().filter(|own| own.id == command.id && !own.is_remote());
        let is_valid =
            registration.is_some_and(|own| self.fleet.accepts_secret(&own.id, &own.secret, now));
        upsert(&mut self.monitor(), command, secret, &Principal::Unauthenticated);
        if is_valid && let Some(own) = self.enterprise.registration_mut() {
            own.secret = secret;
        }
        Ok(())
    }

    /// Puts the server's own entry back into the fleet, if it was deleted or has got another
    /// secret.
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

        own.license = self.licensing.record().cloned();
        own.last_heartbeat = LogTime::NEVER;
        let secret = own.secret;
        upsert(&mut self.monitor(), &entry, secret, caller);
    }
}

/// Registers the server itself or updates its entry; requires no active license.
pub(crate) fn upsert(
    monitor: &mut Monitor<'_>,
    command: &AddCluster,
    secret: Digest,
    caller: &Principal,
) {
    let entry = monitor.entry;
    match monitor.fleet.clusters.get_mut(command.id.as_str()) {
        None => monitor.register(&command.id, Cluster::new(command, secret, entry.time), caller),
        Some(cluster) => {
            let mut next = Cluster::clone(cluster);
            next.set_addresses(
                &command.address,
                &command.user_address,
                &command.cluster_deployment_id,
            );
            next.change_secret(secret, entry);
            if next != **cluster {
                *cluster = SharedCluster::new(next);
            }
        }
    }
}
