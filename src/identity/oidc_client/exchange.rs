//! Requests to the token and userinfo endpoints, and validation of ID tokens.

use std::sync::Arc;

use muster_base::net::http_client::HttpError;
use muster_pachyderm::auth_v2::OidcConfig;
use muster_state::secret::{Digest, is_same, nonce_digest};
use muster_system::Timestamp;
use openidconnect::core::CoreJwsSigningAlgorithm;
use openidconnect::http::Request;
use openidconnect::http::header::{ACCEPT, AUTHORIZATION};
use openidconnect::{
    AccessToken, AsyncHttpClient as _, AuthorizationCode, CodeTokenRequest, PkceCodeVerifier,
    RefreshToken, RequestTokenError,
};
use serde_json::Value;

use super::claims::{Claims, normalized, string_claim};
use super::discovery::RemoteProvider;
use super::error::OidcError;
use super::jwt::{self, JwtError};
use super::types::{OauthClient, TokenEndpointResponse, TokenErrorResponse};

/// Allowed clock skew, in seconds.
const CLOCK_SKEW_SECONDS_MAX: u64 = 60;

/// Errors of the token endpoint for wrong client credentials (RFC 6749, section 5.2). Keycloak
/// returns the second one for a wrong secret.
const CLIENT_ERRORS: [&str; 2] = ["invalid_client", "unauthorized_client"];

const NO_TOKEN_ENDPOINT: OidcError = OidcError::Discovery("the issuer has no token endpoint");
const INVALID_USERINFO: OidcError = OidcError::InvalidClaims("invalid userinfo response");

pub(super) async fn request_tokens(
    client: &OauthClient,
    provider: &RemoteProvider,
    code: String,
    verifier: Option<String>,
) -> Result<TokenEndpointResponse, OidcError> {
    code_request(client, code, verifier)?.request_async(&provider.http).await.map_err(token_error)
}

/// Builds the request that exchanges an authorization code for tokens.
pub(super) fn code_request(
    client: &OauthClient,
    code: String,
    verifier: Option<String>,
) -> Result<CodeTokenRequest<'_, TokenErrorResponse, TokenEndpointResponse>, OidcError> {
    let mut request =
        client.exchange_code(AuthorizationCode::new(code)).map_err(|_| NO_TOKEN_ENDPOINT)?;
    if let Some(verifier) = verifier {
        request = request.set_pkce_verifier(PkceCodeVerifier::new(verifier));
    }
    Ok(request)
}

/// Exchanges a refresh token for new tokens. None if the provider rejects it.
pub(super) async fn refresh_tokens(
    client: &OauthClient,
    provider: &RemoteProvider,
    old: &RefreshToken,
) -> Result<Option<TokenEndpointResponse>, OidcError> {
    let request = client.exchange_refresh_token(old).map_err(|_| NO_TOKEN_ENDPOINT)?;
    match request.request_async(&provider.http).await {
        Ok(tokens) => Ok(Some(tokens)),
        Err(RequestTokenError::ServerResponse(response)) if response.error == "invalid_grant" => {
            Ok(None)
        }
        Err(error) => Err(token_error(error)),
    }
}

pub(super) fn token_error(error: RequestTokenError<HttpError, TokenErrorResponse>) -> OidcError {
    match error {
        RequestTokenError::Request(error) => return OidcError::RequestFailed(error),
        RequestTokenError::ServerResponse(response) => {
            let TokenErrorResponse { error, error_description } = response;
            tracing::warn!(error, %error_description, "token request rejected by the provider");
            if CLIENT_ERRORS.contains(&error.as_str()) {
                return OidcError::ClientRejected;
            }
        }
        // The response may contain tokens, so it is not logged.
        RequestTokenError::Parse(error, _) => {
            tracing::warn!(at = %error.path(), "invalid token response from the provider");
        }
        RequestTokenError::Other(reason) => {
            tracing::warn!(reason, "invalid token response from the provider");
        }
    }
    OidcError::CodeRejected
}

/// Requests the userinfo, a JSON object or a signed token, and checks its `sub` (OpenID Connect
/// Core, section 5.3.2).
pub(super) async fn request_userinfo(
    provider: &RemoteProvider,
    access: &AccessToken,
    subject: &str,
) -> Result<Claims, OidcError> {
    let endpoint = provider.metadata.userinfo_endpoint();
    let endpoint =
        endpoint.ok_or(OidcError::InvalidClaims("the provider has no userinfo endpoint"))?;
    let request = Request::get(endpoint.as_str())
        .header(ACCEPT, "application/json")
        .header(AUTHORIZATION, format!("Bearer {}", access.secret()))
        .body(Vec::new())
        .map_err(|_| OidcError::InvalidUrl("userinfo_endpoint"))?;

    let response = provider.http.call(request).await.map_err(OidcError::RequestFailed)?;
    if !response.status().is_success() {
        tracing::warn!(status = %response.status(), "userinfo request failed");
        return Err(INVALID_USERINFO);
    }

    let userinfo = normalized(parse_userinfo(provider, response.body())?);
    match string_claim(&userinfo, "sub") {
        None => Err(INVALID_USERINFO),
        Some(sub) if sub != subject => Err(OidcError::InvalidToken("sub does not match")),
        Some(_) => Ok(userinfo),
    }
}

fn parse_userinfo(provider: &RemoteProvider, body: &[u8]) -> Result<Claims, OidcError> {
    if let Ok(userinfo) = serde_json::from_slice(body) {
        return Ok(userinfo);
    }
    let token = std::str::from_utf8(body).map_err(|_| INVALID_USERINFO)?;
    jwt::verify(token.trim(), &provider.keys, algorithms(provider)).map_err(|_| INVALID_USERINFO)
}

/// Where an ID token comes from, which determines the audience and nonce checks.
#[derive(Clone, Copy, Debug)]
pub(super) enum TokenSource {
    /// The code exchange: the token contains a nonce with this digest.
    Login(Digest),
    Refresh,
    /// A caller, who may have obtained it as another client, such as Console. The provider decides
    /// which clients may request tokens for this server's audience.
    Caller,
}

/// Verifies signature, issuer, audience, times and nonce, on a thread for blocking work. None if the
/// signing key is unknown.
pub(super) async fn verify_token(
    configuration: &OidcConfig,
    provider: RemoteProvider,
    token: Arc<str>,
    source: TokenSource,
    now: Timestamp,
) -> Result<Option<Claims>, OidcError> {
    let client_id = configuration.client_id.clone();
    let check = move || match jwt::verify(&token, &provider.keys, algorithms(&provider)) {
        Ok(claims) => {
            let claims = normalized(claims);
            validate_claims(&claims, provider.metadata.issuer().as_str(), &client_id, source)
                .and_then(|()| validate_times(&claims, now))
                .map(|()| Some(claims))
        }
        Err(JwtError::KeyUnknown) => Ok(None),
        Err(JwtError::Invalid(reason)) => Err(reason),
    };

    let checked = tokio::task::spawn_blocking(check)
        .await
        .unwrap_or(Err("the verification failed unexpectedly"));
    checked.map_err(|reason| {
        tracing::info!(reason, "ID token rejected");
        OidcError::InvalidToken(reason)
    })
}

fn algorithms(provider: &RemoteProvider) -> &[CoreJwsSigningAlgorithm] {
    provider.metadata.id_token_signing_alg_values_supported()
}

/// Validates issuer, audience and nonce (OpenID Connect Core, section 3.1.3.7).
fn validate_claims(
    claims: &Claims,
    issuer: &str,
    client_id: &str,
    source: TokenSource,
) -> Result<(), &'static str> {
    const INVALID_AUDIENCE: &str = "aud does not contain this client";
    if string_claim(claims, "sub").is_none() {
        return Err("sub is missing");
    }
    if string_claim(claims, "iss") != Some(issuer) {
        return Err("iss names another issuer");
    }
    let has_other_audiences = match claims.get("aud") {
        Some(Value::String(only)) if only == client_id => false,
        Some(Value::Array(all)) if all.iter().any(|one| one == client_id) => {
            all.iter().any(|one| one != client_id)
        }
        _ => return Err(INVALID_AUDIENCE),
    };

    let nonce = match source {
        TokenSource::Caller => return Ok(()),
        TokenSource::Refresh => None,
        TokenSource::Login(nonce) => Some(nonce),
    };
    // The token of a login or a refresh must have been issued to this client.
    match string_claim(claims, "azp") {
        Some(party) if party != client_id => return Err("azp names another client"),
        None if has_other_audiences => return Err("several audiences, but no azp"),
        _ => (),
    }
    if !matches_nonce(nonce.as_ref(), string_claim(claims, "nonce")) {
        return Err("nonce does not match");
    }
    Ok(())
}

fn matches_nonce(expected: Option<&Digest>, found: Option<&str>) -> bool {
    expected.is_none_or(|expected| found.is_some_and(|it| is_same(expected, &nonce_digest(it))))
}

/// Validates the times with this replica's clock.
pub(super) fn validate_times(claims: &Claims, now: Timestamp) -> Result<(), &'static str> {
    let now = now.0 / 1_000_000;
    let time = |name: &str| claims.get(name).and_then(Value::as_u64);
    if time("exp").unwrap_or(0) <= now {
        return Err("the token has expired");
    }
    let latest = now.saturating_add(CLOCK_SKEW_SECONDS_MAX);
    if [time("nbf"), time("iat")].into_iter().flatten().any(|start| start > latest) {
        return Err("the token is not valid yet");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tokens_with_a_wrong_nonce_are_rejected() {
        let expected = nonce_digest("drawn");
        assert!(matches_nonce(Some(&expected), Some("drawn")));
        for wrong in [None, Some(""), Some("draw"), Some("drawn "), Some("Drawn")] {
            assert!(!matches_nonce(Some(&expected), wrong), "{wrong:?}");
        }
        assert!(matches_nonce(None, None));
    }

    #[test]
    fn tokens_for_another_client_are_rejected() {
        let login = TokenSource::Login(nonce_digest("n"));
        let check = |source, aud: Value, azp: Value| {
            let claims = json!({"iss": "i", "sub": "s", "nonce": "n", "aud": aud, "azp": azp});
            validate_claims(claims.as_object().unwrap(), "i", "m", source).is_ok()
        };
        for (aud, azp, ours, shown) in [
            (json!("m"), Value::Null, true, true),
            (json!(["m"]), json!("m"), true, true),
            (json!(["m", "x"]), json!("m"), true, true),
            (json!(["m", "x"]), Value::Null, false, true),
            (json!(["m", "x"]), json!("x"), false, true),
            (json!("m"), json!("x"), false, true),
            (json!("x"), json!("m"), false, false),
            (json!([]), Value::Null, false, false),
            (Value::Null, json!("m"), false, false),
        ] {
            assert_eq!(check(login, aud.clone(), azp.clone()), ours, "{aud} {azp}");
            assert_eq!(check(TokenSource::Refresh, aud.clone(), azp.clone()), ours, "{aud} {azp}");
            assert_eq!(check(TokenSource::Caller, aud.clone(), azp.clone()), shown, "{aud} {azp}");
        }
    }
}
