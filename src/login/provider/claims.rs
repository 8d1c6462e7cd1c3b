//! Claims of ID tokens and access tokens.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use muster_log::Person;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

use super::scopes::Scopes;

/// The `aud` claim. A single audience is a string, because some libraries accept only that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Audience {
    One(String),
    Many(Vec<String>),
}

impl Default for Audience {
    fn default() -> Audience {
        Audience::Many(Vec::new())
    }
}

impl From<Vec<String>> for Audience {
    fn from(mut audience: Vec<String>) -> Audience {
        match audience.len() {
            1 => Audience::One(audience.remove(0)),
            _ => Audience::Many(audience),
        }
    }
}

/// Claims about the user, depending on the granted scopes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct UserClaims {
    #[serde(skip_serializing_if = "String::is_empty")]
    email: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    email_verified: Option<bool>,
    /// An empty list is sent, too: some applications keep the previous groups without the claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    groups: Option<Vec<String>>,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    preferred_username: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    federated_claims: Option<FederatedClaims>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct FederatedClaims {
    connector_id: String,
    user_id: String,
}

impl UserClaims {
    /// Total length of the group names.
    pub fn groups_bytes(&self) -> usize {
        self.groups.iter().flatten().map(String::len).sum()
    }

    #[must_use]
    pub fn without_groups(&self) -> UserClaims {
        UserClaims { groups: None, ..self.clone() }
    }

    pub fn into_map(self) -> Map<String, Value> {
        match serde_json::to_value(self) {
            Ok(Value::Object(members)) => members,
            // Unreachable: a struct is serialized as an object.
            Ok(_) | Err(_) => Map::new(),
        }
    }

    /// The claims that `scopes` grant.
    pub fn new(person: &Person, connector_id: &str, scopes: &Scopes) -> UserClaims {
        let mut about = UserClaims::default();
        if scopes.has("email") {
            about.email.clone_from(&person.email);
            about.email_verified = Some(person.email_verified);
        }
        if scopes.has("groups") {
            about.groups = Some(person.groups.clone());
        }
        if scopes.has("profile") {
            about.name.clone_from(&person.username);
            about.preferred_username.clone_from(&person.preferred_username);
        }
        if scopes.has("federated:id") {
            let connector_id = connector_id.to_owned();
            let user_id = person.user_id.clone();
            about.federated_claims = Some(FederatedClaims { connector_id, user_id });
        }
        about
    }
}

/// Claims of an ID token (OpenID Connect Core, section 2). Times are seconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct IdTokenClaims {
    pub iss: String,
    pub sub: String,
    pub aud: Audience,
    pub exp: u64,
    pub iat: u64,
    /// None if the connector does not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth_time: Option<u64>,
    /// How the user has authenticated (RFC 8176), if Muster has checked a second factor itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub amr: Option<[&'static str; 3]>,
    /// When the identity provider gave the claims about the user, in microseconds. A session may
    /// repeat them much later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claims_time_us: Option<u64>,
    /// The requesting client, if there are several audiences.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub azp: Option<String>,
    /// Omitted if empty: Console rejects a nonce that it did not request.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub nonce: String,
    /// The browser session; omitted if there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sid: String,
    pub at_hash: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub c_hash: Option<String>,
    #[serde(flatten)]
    pub user: UserClaims,
}

/// Claims of an access token (RFC 9068). Its audience is this server, and for a service also the
/// clients that it has requested.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessTokenClaims {
    pub iss: String,
    pub sub: String,
    pub aud: Audience,
    pub client_id: String,
    /// Empty if the token is for the client itself.
    pub connector_id: String,
    pub scope: String,
    /// Grant ID, a dot and a unique ID.
    pub jti: String,
    pub iat: u64,
    pub exp: u64,
    /// Whether the groups are omitted because they are too long. They are in the grant.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub groups_omitted: bool,
    /// The user's principal, encrypted and in base64, if the scopes do not grant `email`. A
    /// revocation of the user's tokens needs one of both.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub principal: String,
    /// The response of the userinfo endpoint.
    #[serde(flatten)]
    pub user: Map<String, Value>,
}

/// Hash for `at_hash` and `c_hash`: the left half of the SHA-256 digest (OpenID Connect Core,
/// section 3.1.3.6).
pub fn token_hash(text: &str) -> String {
    let digest = Sha256::digest(text);
    URL_SAFE_NO_PAD.encode(digest.iter().take(digest.len() / 2).copied().collect::<Vec<u8>>())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn mock_user() -> Person {
        Person {
            user_id: "0-385-28089-0".to_owned(),
            username: "Kilgore Trout".to_owned(),
            email: "kilgore@kilgore.trout".to_owned(),
            groups: vec!["authors".to_owned()],
            ..Person::default()
        }
    }

    fn user_claims_json(scopes: &str) -> Value {
        serde_json::to_value(UserClaims::new(&mock_user(), "test", &Scopes::parse(scopes))).unwrap()
    }

    #[test]
    fn scopes_grant_only_their_claims() {
        assert_eq!(user_claims_json("openid"), json!({}));
        let email = json!({"email": "kilgore@kilgore.trout", "email_verified": false});
        assert_eq!(user_claims_json("openid email"), email);
        assert_eq!(
            user_claims_json("groups profile"),
            json!({"groups": ["authors"], "name": "Kilgore Trout"})
        );
        let federated = json!({"connector_id": "test", "user_id": "0-385-28089-0"});
        assert_eq!(user_claims_json("federated:id"), json!({"federated_claims": federated}));
    }

    #[test]
    fn single_audience_is_a_string() {
        let shown = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
            serde_json::to_value(Audience::from(names)).unwrap()
        };
        assert_eq!(shown(&["pachd"]), json!("pachd"));
        assert_eq!(shown(&["pachd", "console"]), json!(["pachd", "console"]));
    }

    #[test]
    fn token_hash_matches_the_example_of_the_standard() {
        assert_eq!(
            token_hash("jHkWEdUXMU1BwAsC4vtUsZwnNvTIxEl0z9K3vx5KF0Y"),
            "77QmUPtjPfzWtF2AnpK9RQ"
        );
    }
}
