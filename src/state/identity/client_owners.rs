//! Who may repeat the creation of an OIDC client, and so gets its secret.
//!
//! `auth activate` creates a client, and then stores its secret in the cluster. After an
//! interruption it sends the same request again, but so does another cluster with the same flags.
//! `muster` names the deployment in its request. pachctl does not, so it gets only a client that
//! shows no sign of use.
//!
//! The *owner* of a client records who uses its secret: the deployment (an installation of
//! Pachyderm) that requested the client, and the last cluster whose heartbeat named the client.
//! `unused_until` is the deadline for repeating the creation, and the first use removes it.

use std::time::Duration;

use muster_log::{ClientOwner, OidcClient};

use super::clients::OidcClients;
use crate::time::LogTime;
use crate::{State, limits};

/// The client ID of every cluster whose operator has not chosen one.
const DEFAULT_ID: &str = "pachd";

/// How long the creation of an unused client with a chosen ID can be repeated: enough to correct
/// what interrupted the activation, such as the route from the cluster to the issuer.
const CHOSEN_ID_RETRY_TIME: Duration = Duration::from_hours(24);

/// The owner to record when the sender of the request gets the secret of the client.
pub(crate) fn new_owner(requested: &OidcClient, now: LogTime) -> ClientOwner {
    // Any other cluster may ask for the default ID too, so its time is short.
    let retry_time = if requested.id == DEFAULT_ID {
        limits::ACTIVATION_RETRY_TIME
    } else {
        CHOSEN_ID_RETRY_TIME
    };
    let owner = ClientOwner {
        deployment_id: deployment_id(requested).to_owned(),
        ..ClientOwner::default()
    };
    owner.with_unused_until(now + retry_time)
}

/// The deployment for which the client was requested; empty if that is unknown.
pub(super) fn deployment_id(client: &OidcClient) -> &str {
    client.owner.as_ref().map_or("", |it| &it.deployment_id)
}

impl State {
    /// The owner of the stored client `known` after its creation is repeated. None if the caller
    /// must not get the secret.
    ///
    /// A caller must not get a secret that this server or another cluster uses. So the creation can
    /// be repeated only in these cases:
    ///
    /// 1. The caller names the deployment that owns the client.
    /// 2. The request is the same, and the cluster that used the client now uses another one.
    /// 3. The request is the same, and the client is recent, unused and of no known deployment.
    pub(crate) fn owner_after_repetition(
        &self,
        known: &OidcClient,
        requested: &OidcClient,
    ) -> Option<ClientOwner> {
        let is_used_by_this_server =
            self.auth.configuration().is_some_and(|login| login.client_id == known.id);
        if is_used_by_this_server {
            return None;
        }
        let owner = known.owner.as_ref()?;

        let cluster = self.fleet.get(&owner.cluster_id);
        let deployment = deployment_id(requested);
        let is_owner = !deployment.is_empty()
            && (owner.deployment_id == deployment
                || cluster.is_some_and(|it| it.deployment_id() == deployment));

        // The stored client may have got further trusted peers since, such as Console.
        let is_same_request = known.name == requested.name
            && known.settings == requested.settings
            && known.redirect_uris == requested.redirect_uris
            && known.trusted_peers.starts_with(&requested.trusted_peers);
        let is_unused = owner.deployment_id.is_empty()
            && owner.unused_until().is_some_and(|end| self.time < end);
        let is_released = cluster.is_some_and(|cluster| {
            // A new registration has named no client yet, but may still use the stored client.
            let was_registered_again = cluster.created_at > owner.named();
            !was_registered_again && cluster.client_id() != known.id
        });

        let next_owner = new_owner(requested, self.time);
        if is_owner || (is_same_request && is_released) {
            return Some(next_owner);
        }
        if is_same_request && is_unused {
            // A repetition does not extend the time limit.
            return Some(next_owner.with_unused_until(owner.unused_until()));
        }
        None
    }
}

impl OidcClients {
    /// Records that a user logs in with the client, which then no longer counts as unused.
    pub(crate) fn record_login(&mut self, id: &str) {
        let is_unused = |owner: &ClientOwner| owner.unused_until().is_some();
        if self.get(id).and_then(|it| it.owner.as_ref()).is_some_and(is_unused) {
            self.change_owner(id, |owner| owner.set_unused_until(None));
        }
    }

    /// Records that the heartbeat of a cluster names the client.
    pub(crate) fn record_heartbeat(&mut self, id: &str, cluster_id: &str, now: LogTime) {
        let changes_cluster = |client: &OidcClient| {
            client.owner.as_ref().is_none_or(|owner| owner.cluster_id != cluster_id)
        };
        if self.get(id).is_some_and(changes_cluster) {
            self.change_owner(id, |owner| {
                cluster_id.clone_into(&mut owner.cluster_id);
                owner.set_named(now);
                owner.set_unused_until(None);
            });
        }
    }

    fn change_owner(&mut self, id: &str, change: impl FnOnce(&mut ClientOwner)) {
        if let Some(mut client) = self.get(id).cloned() {
            change(client.owner.get_or_insert_default());
            self.set(client);
        }
    }
}
