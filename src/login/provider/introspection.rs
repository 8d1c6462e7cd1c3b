//! What a token stands for: the userinfo endpoint, and token introspection (RFC 7662). Both need a
//! linearizable read, because the token may have been revoked just before.

use muster_state::identity::clients::is_public;
use serde_json::{Map, Value, json};
use tokio::time::Instant;

use super::claims::{AccessTokenClaims, UserClaims};
use super::scopes::Scopes;
use super::tokens::grant_id_of;
use super::transaction::decode_refresh_token;
use super::{Provider, ProviderView, TokenError, TokenRequest};
use muster_identity::subject::{newest_groups, subject};

impl Provider {
    /// The claims as JSON, or none if the access token is invalid or has no user.
    pub async fn userinfo(
        &self,
        token: &str,
        deadline: Instant,
    ) -> Result<Option<String>, TokenError> {
        let view = self.current(deadline).await?.ok_or(TokenError::Unavailable)?;
        let claims =
            self.active_access_token(&view, token).filter(|it| !it.connector_id.is_empty());
        Ok(claims.map(|claims| {
            let mut response = claims.user;
            response.insert("sub".to_owned(), claims.sub.into());
            Value::Object(response).to_string()
        }))
    }

    /// A client may see its own tokens, and the access tokens of its trusted peers.
    pub async fn introspect(&self, request: TokenRequest<'_>) -> Result<Value, TokenError> {
        let view = self.current(request.deadline).await?.ok_or(TokenError::Unavailable)?;
        let client = self.authenticate_client(&view, &request)?;
        if is_public(client) {
            return Err(TokenError::InvalidClient);
        }
        let token = request.form.get("token");
        if token.is_empty() {
            return Err(TokenError::InvalidRequest("token is missing"));
        }

        if let Some(claims) = self.active_access_token(&view, token)
            && (claims.client_id == client.id || client.trusted_peers.contains(&claims.client_id))
        {
            return Ok(active_response(claims, "access_token"));
        }
        if let Some(claims) = self.active_refresh_token(&view, token)
            && claims.client_id == client.id
        {
            return Ok(active_response(claims, "refresh_token"));
        }
        Ok(json!({"active": false}))
    }

    /// The claims of an access token that is not revoked, with its groups.
    fn active_access_token(&self, view: &ProviderView, token: &str) -> Option<AccessTokenClaims> {
        let identity = view.state.identity();
        let mut claims = self.verify_access_token(view, token).filter(|it| {
            identity.clients().get(&it.client_id).is_some()
                && (it.connector_id.is_empty()
                    || identity.connectors().get(&it.connector_id).is_some())
                && !identity.revoked_grants().contains(grant_id_of(it))
                && !self.is_user_revoked(view, it)
        })?;

        if claims.groups_omitted {
            let id = grant_id_of(&claims);
            let renewed =
                identity.refresh_tokens().get(id, view.now).and_then(|it| it.grant.as_ref());
            let grant = renewed.or_else(|| identity.codes().of_grant(id)?.grant.as_ref())?;
            let groups = grant.person.as_ref()?.groups.clone();
            claims.user.insert("groups".to_owned(), groups.into());
        }
        if let Some(Value::Array(groups)) = claims.user.get_mut("groups")
            && let Some(newest) = newest_groups(&view.state, &claims.sub)
        {
            groups.retain(|group| newest.iter().any(|name| group == name));
        }
        Some(claims)
    }

    /// A refresh token that is neither used nor revoked, in the form of an access token.
    fn active_refresh_token(&self, view: &ProviderView, token: &str) -> Option<AccessTokenClaims> {
        let identity = view.state.identity();
        let (id, generation) = decode_refresh_token(token, self.0.server.data_key()?)?;
        let family = identity.refresh_tokens().get(&id, view.now);
        let family = family.filter(|it| it.generation <= generation)?;
        let grant = family.grant.as_ref().filter(|grant| !self.lacks_one_time_code(view, grant))?;
        identity.connectors().get(&grant.connector_id)?;
        let person = grant.person.as_ref()?;
        let scopes = Scopes::stored(&grant.scopes);
        Some(AccessTokenClaims {
            iss: view.issuer.text().to_owned(),
            sub: subject(&person.user_id, &grant.connector_id),
            client_id: grant.client_id.clone(),
            scope: scopes.text(),
            jti: format!("{id}.{generation}"),
            iat: family.rotated_us / 1_000_000,
            exp: family.ends_us / 1_000_000,
            user: UserClaims::new(person, &grant.connector_id, &scopes).into_map(),
            ..AccessTokenClaims::default()
        })
    }
}

/// The response for an active token (RFC 7662, section 2.2).
fn active_response(claims: AccessTokenClaims, kind: &str) -> Value {
    let name = claims.user.get("email").map(|email| ("username".to_owned(), email.clone()));
    let mut response: Map<String, Value> = claims.user.into_iter().chain(name).collect();

    let audience = Scopes::parse(&claims.scope).audience(&claims.client_id);
    let facts = [
        ("active", json!(true)),
        ("token_type", json!("Bearer")),
        ("token_use", json!(kind)),
        ("iss", json!(claims.iss)),
        ("sub", json!(claims.sub)),
        ("aud", json!(audience)),
        ("client_id", json!(claims.client_id)),
        ("scope", json!(claims.scope)),
        ("jti", json!(claims.jti)),
        ("iat", json!(claims.iat)),
        ("exp", json!(claims.exp)),
    ];
    response.extend(facts.map(|(name, value)| (name.to_owned(), value)));
    Value::Object(response)
}
