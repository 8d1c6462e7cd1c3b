//! Scopes and the audiences that they request.

use muster_log::OidcClient;
use muster_state::people::cluster_clients::AUDIENCE_PREFIX;

const OPENID: &str = "openid";
const SUPPORTED_SCOPES: [&str; 6] =
    [OPENID, "email", "profile", "groups", "offline_access", "federated:id"];

/// Supported scopes in their original order, without duplicates. Unknown scopes are ignored (OpenID
/// Connect Core, section 3.1.2.1).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scopes(Vec<String>);

impl Scopes {
    /// Parses a list that is separated by spaces.
    pub fn parse(text: &str) -> Scopes {
        let mut scopes: Vec<String> = Vec::new();
        for scope in text
            .split(' ')
            .filter(|scope| SUPPORTED_SCOPES.contains(scope) || peer_id(scope).is_some())
        {
            if !scopes.iter().any(|known| known == scope) {
                scopes.push(scope.to_owned());
            }
        }
        Scopes(scopes)
    }

    pub fn stored(scopes: &[String]) -> Scopes {
        Scopes(scopes.to_vec())
    }

    pub fn into_texts(self) -> Vec<String> {
        self.0
    }

    /// Separated by spaces.
    pub fn text(&self) -> String {
        self.0.join(" ")
    }

    #[must_use]
    pub fn without(&self, scope: &str) -> Scopes {
        Scopes(self.0.iter().filter(|known| *known != scope).cloned().collect())
    }

    #[must_use]
    pub fn only_audiences(&self) -> Scopes {
        Scopes(self.0.iter().filter(|scope| peer_id(scope).is_some()).cloned().collect())
    }

    pub fn has(&self, scope: &str) -> bool {
        self.0.iter().any(|known| known == scope)
    }

    pub fn is_openid(&self) -> bool {
        self.has(OPENID)
    }

    pub fn is_subset_of(&self, others: &Scopes) -> bool {
        self.0.iter().all(|scope| others.has(scope))
    }

    /// Audience of the ID token: the other clients in the order of the request, then the requesting
    /// client, unless it is already in the list.
    pub fn audience(&self, client: &str) -> Vec<String> {
        let mut audience: Vec<String> =
            self.0.iter().filter_map(|scope| peer_id(scope)).map(str::to_owned).collect();
        if !audience.iter().any(|peer| peer == client) {
            audience.push(client.to_owned());
        }
        audience
    }

    /// The first requested audience that does not exist or does not have `client` among its trusted
    /// peers.
    pub fn find_untrusting_peer<'c>(
        &self,
        client: &str,
        of: impl Fn(&str) -> Option<&'c OidcClient>,
    ) -> Option<&str> {
        self.0.iter().filter_map(|scope| peer_id(scope)).filter(|peer| *peer != client).find(
            |peer| {
                !of(peer)
                    .is_some_and(|peer| peer.trusted_peers.iter().any(|trusted| trusted == client))
            },
        )
    }
}

fn peer_id(scope: &str) -> Option<&str> {
    scope.strip_prefix(AUDIENCE_PREFIX).filter(|peer| !peer.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_scopes_are_ignored() {
        let scopes = Scopes::parse("openid address email  email phone groups");
        assert_eq!(scopes.text(), "openid email groups");
        assert!(scopes.is_openid() && scopes.has("email") && !scopes.has("address"));
        assert!(Scopes::parse("email").is_subset_of(&scopes));
        assert!(!Scopes::parse("email profile").is_subset_of(&scopes));
    }

    #[test]
    fn peers_are_first_in_the_audience() {
        let scopes = Scopes::parse("openid audience:server:client_id:pachd");
        assert_eq!(scopes.audience("console"), ["pachd", "console"]);
        assert_eq!(scopes.audience("pachd"), ["pachd"]);
        assert_eq!(Scopes::parse("openid").audience("pachd"), ["pachd"]);
    }

    #[test]
    fn audience_must_trust_the_client() {
        let pachd = OidcClient {
            id: "pachd".to_owned(),
            trusted_peers: vec!["console".to_owned()],
            ..OidcClient::default()
        };
        let of = |id: &str| (id == "pachd").then_some(&pachd);
        let scopes = Scopes::parse("openid audience:server:client_id:pachd");
        assert_eq!(scopes.find_untrusting_peer("console", of), None);
        assert_eq!(scopes.find_untrusting_peer("pachd", of), None);
        assert_eq!(scopes.find_untrusting_peer("evil", of), Some("pachd"));
        let unknown = Scopes::parse("audience:server:client_id:nobody");
        assert_eq!(unknown.find_untrusting_peer("console", of), Some("nobody"));
    }
}
