//! Metadata and token responses, reduced to the fields that this server needs: providers deviate
//! from the standard in others, which must not fail a login.

use std::fmt;
use std::time::Duration;

use openidconnect::core::{
    CoreAuthDisplay, CoreAuthPrompt, CoreClaimName, CoreClaimType, CoreClientAuthMethod,
    CoreGenderClaim, CoreGrantType, CoreJsonWebKey, CoreJweContentEncryptionAlgorithm,
    CoreJweKeyManagementAlgorithm, CoreJwsSigningAlgorithm, CoreResponseMode, CoreResponseType,
    CoreRevocableToken, CoreRevocationErrorResponse, CoreSubjectIdentifierType,
    CoreTokenIntrospectionResponse, CoreTokenType,
};
use openidconnect::{
    AccessToken, AdditionalProviderMetadata, EmptyAdditionalClaims, EndpointMaybeSet,
    EndpointNotSet, EndpointSet, ErrorResponse, IdToken, OAuth2TokenResponse, RefreshToken, Scope,
    TokenResponse,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// Metadata beyond OpenID Connect Discovery.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct ExtraMetadata {
    /// RFC 8414.
    #[serde(default)]
    pub(super) code_challenge_methods_supported: Option<Vec<String>>,
    /// RFC 9207: whether authorization responses have an `iss` parameter.
    #[serde(default)]
    pub(super) authorization_response_iss_parameter_supported: Option<bool>,
}

impl AdditionalProviderMetadata for ExtraMetadata {}

pub(super) type Metadata = openidconnect::ProviderMetadata<
    ExtraMetadata,
    CoreAuthDisplay,
    CoreClientAuthMethod,
    CoreClaimName,
    CoreClaimType,
    CoreGrantType,
    CoreJweContentEncryptionAlgorithm,
    CoreJweKeyManagementAlgorithm,
    CoreJsonWebKey,
    CoreResponseMode,
    CoreResponseType,
    CoreSubjectIdentifierType,
>;

/// Reduces a discovery document to the needed fields and adds defaults for the fields that the
/// library requires. The default signing algorithm is RS256, which every provider supports (OpenID
/// Connect Discovery, section 3).
pub(super) fn reduce_metadata(given: &Map<String, Value>) -> Value {
    const TEXT_FIELDS: [&str; 5] =
        ["issuer", "authorization_endpoint", "token_endpoint", "userinfo_endpoint", "jwks_uri"];
    const LIST_FIELDS: [&str; 4] = [
        "scopes_supported",
        "id_token_signing_alg_values_supported",
        "token_endpoint_auth_methods_supported",
        "code_challenge_methods_supported",
    ];
    const ISS_PARAMETER_FIELD: &str = "authorization_response_iss_parameter_supported";

    let mut reduced = Map::new();
    for (name, default) in [
        ("response_types_supported", "code"),
        ("subject_types_supported", "public"),
        ("id_token_signing_alg_values_supported", "RS256"),
    ] {
        reduced.insert(name.to_owned(), json!([default]));
    }

    for name in TEXT_FIELDS {
        if let Some(text @ Value::String(_)) = given.get(name) {
            reduced.insert(name.to_owned(), text.clone());
        }
    }
    for name in LIST_FIELDS {
        let Some(Value::Array(values)) = given.get(name) else { continue };
        let texts: Vec<Value> = values.iter().filter(|value| value.is_string()).cloned().collect();
        if !texts.is_empty() {
            reduced.insert(name.to_owned(), Value::Array(texts));
        }
    }
    if let Some(flag @ Value::Bool(_)) = given.get(ISS_PARAMETER_FIELD) {
        reduced.insert(ISS_PARAMETER_FIELD.to_owned(), flag.clone());
    }
    Value::Object(reduced)
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct TokenEndpointResponse {
    pub(super) access_token: AccessToken,
    /// Parsed by `jwt`: the library would reject claims of unexpected types.
    #[serde(default)]
    pub(super) id_token: Option<String>,
    #[serde(default)]
    pub(super) refresh_token: Option<RefreshToken>,
    #[serde(skip, default = "bearer")]
    token_type: CoreTokenType,
}

fn bearer() -> CoreTokenType {
    CoreTokenType::Bearer
}

impl OAuth2TokenResponse for TokenEndpointResponse {
    type TokenType = CoreTokenType;

    fn access_token(&self) -> &AccessToken {
        &self.access_token
    }

    fn token_type(&self) -> &CoreTokenType {
        &self.token_type
    }

    fn expires_in(&self) -> Option<Duration> {
        None
    }

    fn refresh_token(&self) -> Option<&RefreshToken> {
        self.refresh_token.as_ref()
    }

    fn scopes(&self) -> Option<&Vec<Scope>> {
        None
    }
}

type CoreIdToken = IdToken<
    EmptyAdditionalClaims,
    CoreGenderClaim,
    CoreJweContentEncryptionAlgorithm,
    CoreJwsSigningAlgorithm,
>;

impl
    TokenResponse<
        EmptyAdditionalClaims,
        CoreGenderClaim,
        CoreJweContentEncryptionAlgorithm,
        CoreJwsSigningAlgorithm,
    > for TokenEndpointResponse
{
    /// Always none, see the field.
    fn id_token(&self) -> Option<&CoreIdToken> {
        None
    }
}

/// Error response of the token endpoint (RFC 6749, section 5.2).
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct TokenErrorResponse {
    pub(super) error: String,
    #[serde(default)]
    pub(super) error_description: Value,
}

impl fmt::Display for TokenErrorResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.error, self.error_description)
    }
}

impl ErrorResponse for TokenErrorResponse {}

pub(super) type OauthClient = openidconnect::Client<
    EmptyAdditionalClaims,
    CoreAuthDisplay,
    CoreGenderClaim,
    CoreJweContentEncryptionAlgorithm,
    CoreJsonWebKey,
    CoreAuthPrompt,
    TokenErrorResponse,
    TokenEndpointResponse,
    CoreTokenIntrospectionResponse,
    CoreRevocableToken,
    CoreRevocationErrorResponse,
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointMaybeSet,
    EndpointMaybeSet,
>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unneeded_metadata_with_wrong_types_is_ignored() {
        let given = json!({
            "issuer": "https://i", "authorization_endpoint": "https://i/a", "jwks_uri": "https://i/k",
            "scopes_supported": "openid", "claims_parameter_supported": "yes",
            "token_endpoint_auth_methods_supported": ["client_secret_post", 5],
            "response_types_supported": null,
        });
        let needed = reduce_metadata(given.as_object().unwrap());
        let metadata: Metadata = serde_json::from_value(needed).unwrap();
        assert_eq!(metadata.issuer().as_str(), "https://i");
        assert_eq!(
            metadata.id_token_signing_alg_values_supported(),
            &vec![CoreJwsSigningAlgorithm::RsaSsaPkcs1V15Sha256]
        );
        let methods = metadata.token_endpoint_auth_methods_supported().unwrap();
        assert_eq!(methods, &vec![CoreClientAuthMethod::ClientSecretPost]);
    }

    #[test]
    fn unneeded_token_fields_with_wrong_types_are_ignored() {
        let odd = json!({"access_token": "a", "expires_in": "600", "scope": ["openid"]});
        let tokens: TokenEndpointResponse = serde_json::from_value(odd).unwrap();
        assert_eq!((tokens.access_token.secret().as_str(), tokens.id_token), ("a", None));
        let odd = json!({"error": "invalid_grant", "error_description": {"code": 5}});
        let refusal: TokenErrorResponse = serde_json::from_value(odd).unwrap();
        assert_eq!(refusal.error, "invalid_grant");
    }
}
