//! Which clients belong to Pachyderm clusters.

use crate::State;
use crate::fleet::OWN_ID;

/// A scope with this prefix adds a client to the audience of the ID token.
pub const AUDIENCE_PREFIX: &str = "audience:server:client_id:";

/// The path at which pachd receives logins, which cannot be configured.
pub(super) const PACHD_CALLBACK: &str = "/authorization-code/callback";

/// The clients that accept the ID tokens which a client gets with these scopes.
pub(super) fn audience<'a>(client: &'a str, scopes: &'a [String]) -> impl Iterator<Item = &'a str> {
    scopes.iter().filter_map(|scope| scope.strip_prefix(AUDIENCE_PREFIX)).chain([client])
}

impl State {
    /// Whether a cluster may accept the ID tokens that a client gets with these scopes.
    pub fn is_for_cluster(&self, client: &str, scopes: &[String]) -> bool {
        audience(client, scopes).any(|id| self.is_client_of_cluster(id))
    }

    /// It is linked to a cluster, a heartbeat has named it, or it redirects to a pachd.
    pub fn is_client_of_cluster(&self, id: &str) -> bool {
        let Some(client) = self.identity.clients.get(id) else { return false };
        let own = self.auth.configuration().filter(|own| own.client_id == id);
        let is_of_pachd = |uri: &String| {
            uri.contains(PACHD_CALLBACK) && own.is_none_or(|own| own.redirect_uri != *uri)
        };
        self.management.clusters.of_client(id).is_some()
            || client
                .owner
                .as_ref()
                .is_some_and(|owner| !["", OWN_ID].contains(&&*owner.cluster_id))
            || client.redirect_uris.iter().any(is_of_pachd)
    }
}
