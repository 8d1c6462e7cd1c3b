//! Token, revocation and userinfo endpoints.

use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::http::header::{AUTHORIZATION, HeaderMap, RETRY_AFTER, WWW_AUTHENTICATE};
use actix_web::{HttpRequest, HttpResponse};
use muster_proto::muster::log::v1::caller::Who;
use muster_proto::muster::log::v1::{Anonymous, Caller, ServedCall};
use serde_json::json;
use tokio::time::Instant;

use super::server::ProviderServerState;
use crate::identity::provider::authorization_request::Parameters;
use crate::identity::provider::{Provider, TokenError, TokenRequest};

/// For one request. Shorter than the timeout of applications, which is 3.5 s for some, so that they
/// receive the error and can retry.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Value of `Retry-After`, in seconds.
const RETRY_AFTER_SECONDS: u64 = 1;

/// `/token` and `/token/revoke`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TokenEndpoint {
    Tokens,
    Revocation,
}

/// Handles a request with client authentication.
pub(super) async fn handle_token_request(
    server: &ProviderServerState,
    request: &HttpRequest,
    form: &Parameters,
    endpoint: TokenEndpoint,
) -> HttpResponse {
    let authorization = authorization_header(request.headers());
    let origin = server.origin(request);
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let token_request = TokenRequest { authorization, form, origin: &origin, deadline };
    let guess = match server.check_secret_limit(request, Some(&token_request.client_id())) {
        Ok(guess) => guess,
        Err(seconds) => {
            let mut answer = error_response(TokenError::Unavailable, false);
            *answer.status_mut() = StatusCode::TOO_MANY_REQUESTS;
            answer.headers_mut().insert(RETRY_AFTER, seconds.into());
            return answer;
        }
    };
    let result = match endpoint {
        TokenEndpoint::Tokens => server.provider.issue_tokens(token_request).await.map(Some),
        TokenEndpoint::Revocation => server.provider.revoke(token_request).await.map(|()| None),
    };
    match &result {
        Err(TokenError::InvalidClient) => {
            server.auditor.enqueue(&ServedCall {
                caller: Some(Caller { who: Some(Who::Anonymous(Anonymous {})) }),
                context: origin.context().cloned(),
                resource: format!("client:{}", token_request.client_id()),
                refusal: "CLIENT_SECRET_WRONG".to_owned(),
                count: 1,
            });
        }
        // These errors do not show whether the secret was correct.
        Err(TokenError::Unavailable | TokenError::InvalidRequest(_)) => guess.not_checked(),
        Ok(_)
        | Err(
            TokenError::InvalidGrant(_)
            | TokenError::InvalidScope
            | TokenError::UnsupportedGrantType,
        ) => {
            guess.succeeded();
        }
    }
    match result {
        Ok(Some(tokens)) => uncached_response(StatusCode::OK).json(tokens),
        Ok(None) => uncached_response(StatusCode::OK).finish(),
        Err(error) => error_response(error, authorization.is_some()),
    }
}

fn error_response(error: TokenError, by_header: bool) -> HttpResponse {
    let (status, name) = match error {
        TokenError::InvalidRequest(_) => (StatusCode::BAD_REQUEST, "invalid_request"),
        TokenError::InvalidClient => (StatusCode::UNAUTHORIZED, "invalid_client"),
        TokenError::InvalidGrant(_) => (StatusCode::BAD_REQUEST, "invalid_grant"),
        TokenError::InvalidScope => (StatusCode::BAD_REQUEST, "invalid_scope"),
        TokenError::UnsupportedGrantType => (StatusCode::BAD_REQUEST, "unsupported_grant_type"),
        TokenError::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "temporarily_unavailable"),
    };
    let mut answer = uncached_response(status);
    if status == StatusCode::UNAUTHORIZED && by_header {
        answer.insert_header((WWW_AUTHENTICATE, "Basic realm=\"muster\""));
    }
    if error == TokenError::Unavailable {
        answer.insert_header((RETRY_AFTER, RETRY_AFTER_SECONDS));
    }
    answer.json(json!({"error": name, "error_description": error.to_string()}))
}

/// `/userinfo`.
pub(super) async fn userinfo(
    provider: &Provider,
    request: &HttpRequest,
    form: &Parameters,
) -> HttpResponse {
    let authorization =
        authorization_header(request.headers()).and_then(|header| header.split_once(' '));
    let token = match authorization {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => token.trim(),
        Some(_) => "",
        None => form.get("access_token"),
    };
    if token.is_empty() {
        let challenge = (WWW_AUTHENTICATE, "Bearer realm=\"muster\"");
        return uncached_response(StatusCode::UNAUTHORIZED).insert_header(challenge).finish();
    }
    match provider.userinfo(token, Instant::now() + REQUEST_TIMEOUT).await {
        Ok(Some(about)) => {
            uncached_response(StatusCode::OK).content_type("application/json").body(about)
        }
        Ok(None) => {
            let challenge = (WWW_AUTHENTICATE, "Bearer realm=\"muster\", error=\"invalid_token\"");
            let body = json!({"error": "invalid_token"});
            uncached_response(StatusCode::UNAUTHORIZED).insert_header(challenge).json(body)
        }
        Err(error) => error_response(error, false),
    }
}

fn authorization_header(headers: &HeaderMap) -> Option<&str> {
    headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok())
}

/// A response that must not be cached (RFC 6749, section 5.1).
fn uncached_response(status: StatusCode) -> actix_web::HttpResponseBuilder {
    let mut answer = HttpResponse::build(status);
    answer
        .insert_header(("Cache-Control", "no-store"))
        .insert_header(("Pragma", "no-cache"))
        .insert_header(("X-Content-Type-Options", "nosniff"));
    answer
}
