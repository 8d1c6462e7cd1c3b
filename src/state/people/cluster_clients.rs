//! Which OIDC clients belong to Pachyderm clusters. An ID token for such a client lets its user
//! into a cluster, so a lock must be able to end that token (see `id_tokens`).

use super::People;
use crate::fleet::OWN_ID;

/// A scope with this prefix adds a client to the audience of the ID token.
pub const AUDIENCE_PREFIX: &str = "audience:server:client_id:";

/// The path at which pachd receives logins, which cannot be configured.
pub const PACHD_CALLBACK: &str = "/authorization-code/callback";

/// The clients that accept an ID token: the clients that the scopes name, and the requesting one.
pub(super) fn audience<'a>(client: &'a str, scopes: &'a [String]) -> impl Iterator<Item = &'a str> {
    scopes.iter().filter_map(|scope| scope.strip_prefix(AUDIENCE_PREFIX)).chain([client])
}

impl<'a> People<'a> {
    /// Whether a cluster may accept the ID tokens that a client gets with these scopes.
    pub fn is_for_cluster(self, client: &str, scopes: &[String]) -> bool {
        audience(client, scopes).any(|id| self.is_client_of_cluster(id))
    }

    /// The client whose ID tokens the pachd of an enrolled cluster accepts. What a heartbeat names does
    /// not count, because a cluster could then ask for the tokens of another one.
    pub fn client_of_pachd(self, cluster: &str) -> Option<&'a str> {
        let leads_to_pachd = |id: &&String| {
            let client = self.identity.clients.get(id);
            client.is_some_and(|it| it.redirect_uris.iter().any(|uri| uri.contains(PACHD_CALLBACK)))
        };
        self.management
            .clusters
            .get(cluster)?
            .clients
            .iter()
            .find(leads_to_pachd)
            .map(String::as_str)
    }

    /// Whether the client is linked to a cluster, was named by a cluster's heartbeat, or redirects
    /// to a pachd.
    pub fn is_client_of_cluster(self, id: &str) -> bool {
        let Some(client) = self.identity.clients.get(id) else { return false };
        let is_linked = self.management.clusters.of_client(id).is_some();
        let named_by = client.owner.as_ref().map_or("", |owner| &owner.cluster_id);
        let is_named_by_cluster = !named_by.is_empty() && named_by != OWN_ID;

        // The login to this server has the same callback path as a pachd, and does not count.
        let own_login = self.auth.configuration().filter(|login| login.client_id == id);
        let leads_to_pachd = |uri: &String| {
            uri.contains(PACHD_CALLBACK) && own_login.is_none_or(|login| login.redirect_uri != *uri)
        };
        is_linked || is_named_by_cluster || client.redirect_uris.iter().any(leads_to_pachd)
    }
}
