//! The endpoints that applications call: tokens, their revocation and introspection, devices, and
//! userinfo.

use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::http::header::{AUTHORIZATION, PRAGMA, RETRY_AFTER, WWW_AUTHENTICATE};
use actix_web::{HttpResponse, HttpResponseBuilder};
use muster_base::net::rate_limits::Limit;
use muster_identity::token_exchange::TOKEN_EXCHANGE_GRANT;
use muster_login::provider::jobs::ExchangeError;
use muster_login::provider::{TokenError, TokenRequest};
use serde_json::json;
use tokio::time::Instant;

use super::request::ProviderRequest;

/// Applications wait longer than this, though some only 3.5 s, so they receive the error and can retry.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Value of `Retry-After`, in seconds.
const RETRY_AFTER_SECONDS: u64 = 1;

/// `/token`.
pub(super) async fn issue(request: ProviderRequest) -> HttpResponse {
    if request.form.get("grant_type") == TOKEN_EXCHANGE_GRANT {
        return Box::pin(exchange(&request)).await;
    }
    authenticated(&request, async |parameters| {
        let tokens = request.provider().issue_tokens(parameters).await?;
        Ok(uncached_response(StatusCode::OK).json(tokens))
    })
    .await
}

/// A job has no client. Its token takes the place of a client's secret, so wrong ones are rate limited
/// and audited.
async fn exchange(request: &ProviderRequest) -> HttpResponse {
    let job = format!("job of connector:{}", request.form.get("connector_id"));
    let attempt = match request.check_job_limit() {
        Ok(attempt) => attempt,
        Err(seconds) => return too_many(seconds),
    };
    let origin = request.origin();
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let parameters =
        TokenRequest { authorization: None, form: &request.form, origin: &origin, deadline };

    let error = match request.provider().exchange_token(parameters).await {
        Ok(token) => {
            attempt.succeeded();
            return uncached_response(StatusCode::OK).json(token);
        }
        Err(error) => error,
    };
    let (status, name) = match &error {
        ExchangeError::Token(error) => {
            attempt.not_checked();
            return error_response(*error, None);
        }
        ExchangeError::NoKeys(_) => {
            attempt.not_checked();
            request.note_failed_login(request.form.get("connector_id"));
            (StatusCode::SERVICE_UNAVAILABLE, "temporarily_unavailable")
        }
        ExchangeError::InvalidTarget(_) => {
            attempt.succeeded();
            (StatusCode::BAD_REQUEST, "invalid_target")
        }
        ExchangeError::Refused(refusal) => {
            // The audit log merges equal refusals, and would otherwise show only the first cause.
            let refusal = format!("JOB_TOKEN_REFUSED: {}", refusal.cause());
            request.audit_refusal(format!("{job}: {error}"), &refusal);
            (StatusCode::BAD_REQUEST, "invalid_request")
        }
    };
    uncached_response(status).json(json!({"error": name, "error_description": error.to_string()}))
}

/// `/token/revoke`.
pub(super) async fn revoke(request: ProviderRequest) -> HttpResponse {
    authenticated(&request, async |parameters| {
        request.provider().revoke(parameters).await?;
        Ok(uncached_response(StatusCode::OK).finish())
    })
    .await
}

/// `/token/introspect`.
pub(super) async fn introspect(request: ProviderRequest) -> HttpResponse {
    authenticated(&request, async |parameters| {
        Ok(uncached_response(StatusCode::OK).json(request.provider().introspect(parameters).await?))
    })
    .await
}

/// `/device/code`.
pub(super) async fn start_device_login(request: ProviderRequest) -> HttpResponse {
    // Every start is rate limited, because a public client needs no secret.
    if let Err(seconds) = request.check_page_limit(Limit::LoginStart) {
        return too_many(seconds);
    }
    authenticated(&request, async |parameters| {
        let started = request.provider().start_device_login(parameters, request.network()).await?;
        Ok(uncached_response(StatusCode::OK).json(started))
    })
    .await
}

fn too_many(seconds: u64) -> HttpResponse {
    let description =
        format!("rate limit: too many attempts from this address, retry in {seconds} s");
    let body = json!({"error": "temporarily_unavailable", "error_description": description});
    let mut response = uncached_response(StatusCode::TOO_MANY_REQUESTS).json(body);
    response.headers_mut().insert(RETRY_AFTER, seconds.into());
    response
}

/// Runs an operation that authenticates the client. Wrong secrets are rate limited and audited.
async fn authenticated(
    request: &ProviderRequest,
    operation: impl AsyncFnOnce(TokenRequest<'_>) -> Result<HttpResponse, TokenError>,
) -> HttpResponse {
    let authorization = authorization_header(request);
    let origin = request.origin();
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let parameters = TokenRequest { authorization, form: &request.form, origin: &origin, deadline };

    let client = parameters.client_id();
    let attempt = match request.check_secret_limit(&client) {
        Ok(attempt) => attempt,
        Err(seconds) => return too_many(seconds),
    };

    let result = operation(parameters).await;
    match &result {
        Err(TokenError::InvalidClient) => {
            request.audit_refusal(format!("client:{client}"), "CLIENT_SECRET_WRONG");
        }
        // These errors do not show whether the secret was correct.
        Err(TokenError::Unavailable | TokenError::InvalidRequest(_)) => attempt.not_checked(),
        Ok(_)
        | Err(
            TokenError::InvalidGrant(_)
            | TokenError::InvalidScope
            | TokenError::UnsupportedGrantType
            | TokenError::UnauthorizedClient(_)
            | TokenError::AuthorizationPending
            | TokenError::AccessDenied
            | TokenError::ExpiredToken,
        ) => {
            attempt.succeeded();
        }
    }

    let challenge = authorization.is_some().then_some("Basic realm=\"muster\"");
    result.unwrap_or_else(|error| error_response(error, challenge))
}

/// The `challenge` becomes the header `WWW-Authenticate` if the status is 401.
fn error_response(error: TokenError, challenge: Option<&'static str>) -> HttpResponse {
    let (status, name) = match error {
        TokenError::InvalidRequest(_) => (StatusCode::BAD_REQUEST, "invalid_request"),
        TokenError::InvalidClient => (StatusCode::UNAUTHORIZED, "invalid_client"),
        TokenError::InvalidGrant(_) => (StatusCode::BAD_REQUEST, "invalid_grant"),
        TokenError::InvalidScope => (StatusCode::BAD_REQUEST, "invalid_scope"),
        TokenError::UnsupportedGrantType => (StatusCode::BAD_REQUEST, "unsupported_grant_type"),
        TokenError::UnauthorizedClient(_) => (StatusCode::BAD_REQUEST, "unauthorized_client"),
        TokenError::AuthorizationPending => (StatusCode::BAD_REQUEST, "authorization_pending"),
        TokenError::AccessDenied => (StatusCode::BAD_REQUEST, "access_denied"),
        TokenError::ExpiredToken => (StatusCode::BAD_REQUEST, "expired_token"),
        TokenError::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "temporarily_unavailable"),
    };

    let mut response = uncached_response(status);
    if status == StatusCode::UNAUTHORIZED
        && let Some(challenge) = challenge
    {
        response.insert_header((WWW_AUTHENTICATE, challenge));
    }
    if error == TokenError::Unavailable {
        response.insert_header((RETRY_AFTER, RETRY_AFTER_SECONDS));
    }
    response.json(json!({"error": name, "error_description": error.to_string()}))
}

/// `/userinfo`.
pub(super) async fn userinfo(request: ProviderRequest) -> HttpResponse {
    let authorization = authorization_header(&request).and_then(|header| header.split_once(' '));
    let token = match authorization {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => token.trim(),
        Some(_) => "",
        None => request.form.get("access_token"),
    };
    if token.is_empty() {
        let challenge = (WWW_AUTHENTICATE, "Bearer realm=\"muster\"");
        return uncached_response(StatusCode::UNAUTHORIZED).insert_header(challenge).finish();
    }
    match request.provider().userinfo(token, Instant::now() + REQUEST_TIMEOUT).await {
        Ok(Some(claims)) => {
            uncached_response(StatusCode::OK).content_type("application/json").body(claims)
        }
        Ok(None) => {
            let challenge = (WWW_AUTHENTICATE, "Bearer realm=\"muster\", error=\"invalid_token\"");
            let body = json!({"error": "invalid_token"});
            uncached_response(StatusCode::UNAUTHORIZED).insert_header(challenge).json(body)
        }
        Err(error) => error_response(error, None),
    }
}

fn authorization_header(request: &ProviderRequest) -> Option<&str> {
    request.http.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok())
}

/// A response that must not be cached (RFC 6749, section 5.1). `Cache-Control` is among the
/// security headers.
fn uncached_response(status: StatusCode) -> HttpResponseBuilder {
    let mut response = HttpResponse::build(status);
    response.insert_header((PRAGMA, "no-cache"));
    response
}
