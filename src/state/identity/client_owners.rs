//! Who may repeat the creation of an OIDC client, and so gets its secret.
//!
//! `auth activate` creates a client, and then stores its secret in the cluster. After an
//! interruption it sends the same request again, but so does another cluster with the same flags.
//! `muster` names the deployment in its request. pachctl does not, so it gets only a client that
//! shows no sign of use.

use muster_log::{ClientOwner, OidcClient};

use super::clients::OidcClients;
use crate::time::LogTime;
use crate::{State, limits};

/// The client ID of every cluster whose operator has not chosen one.
const DEFAULT_ID: &str = "pachd";

/// How long the creation of an unused client with a chosen ID can be repeated: enough to correct
/// what interrupted the activation, such as the route from the cluster to the issuer.
const UNUSED_SECONDS: u64 = 24 * 60 * 60;

/// The owner of a client whose secret the caller of `requested` gets now.
pub(super) fn new_owner(requested: &OidcClient, now: LogTime) -> ClientOwner {
    let seconds =
        if requested.id == DEFAULT_ID { limits::ACTIVATION_RETRY_SECONDS } else { UNUSED_SECONDS };
    ClientOwner {
        deployment_id: deployment_id(requested).to_owned(),
        cluster_id: String::new(),
        named_us: 0,
        unused_until_us: now.plus_seconds(seconds).0,
    }
}

/// Empty = unknown.
pub(super) fn deployment_id(client: &OidcClient) -> &str {
    client.owner.as_ref().map_or("", |it| &it.deployment_id)
}

impl State {
    /// The owner of `known` after its creation is repeated; none if the caller must not get it.
    pub(super) fn owner_after_repetition(
        &self,
        known: &OidcClient,
        requested: &OidcClient,
    ) -> Option<ClientOwner> {
        if self.auth.configuration().is_some_and(|own| own.client_id == known.id) {
            return None;
        }
        let owner = known.owner.as_ref()?;
        let cluster = self.fleet.get(&owner.cluster_id);
        let caller = deployment_id(requested);
        let is_owner = !caller.is_empty()
            && (owner.deployment_id == caller
                || cluster.is_some_and(|it| it.deployment_id() == caller));
        // Trusted peers are added later, such as for Console.
        let is_same = known.name == requested.name
            && known.settings == requested.settings
            && known.redirect_uris == requested.redirect_uris
            && known.trusted_peers.starts_with(&requested.trusted_peers);
        let is_unused = owner.deployment_id.is_empty() && self.time.0 < owner.unused_until_us;
        // A cluster that was registered again has named no client yet, but may still use this one.
        let is_released = cluster
            .is_some_and(|it| it.created_at.0 <= owner.named_us && it.client_id() != known.id);

        let new = new_owner(requested, self.time);
        if is_owner || (is_same && is_released) {
            Some(new)
        } else {
            // A repetition does not extend the time limit.
            let unused_until_us = owner.unused_until_us;
            (is_same && is_unused).then_some(ClientOwner { unused_until_us, ..new })
        }
    }
}

impl OidcClients {
    /// Records that a user logs in with the client.
    pub(super) fn record_login(&mut self, id: &str) {
        let is_unused = |owner: &ClientOwner| owner.unused_until_us != 0;
        if self.get(id).and_then(|it| it.owner.as_ref()).is_some_and(is_unused) {
            self.change_owner(id, |owner| owner.unused_until_us = 0);
        }
    }

    /// Records that the heartbeat of a cluster names the client.
    pub(crate) fn record_heartbeat(&mut self, id: &str, cluster_id: &str, now: LogTime) {
        let is_new =
            |it: &OidcClient| it.owner.as_ref().is_none_or(|it| it.cluster_id != cluster_id);
        if self.get(id).is_some_and(is_new) {
            self.change_owner(id, |owner| {
                cluster_id.clone_into(&mut owner.cluster_id);
                owner.named_us = now.0;
                owner.unused_until_us = 0;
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
