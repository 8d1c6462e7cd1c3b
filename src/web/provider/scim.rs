//! SCIM over HTTP: the token, the limits and the headers.

use std::borrow::Cow;
use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::http::header::{
    ACCEPT, AUTHORIZATION, CONTENT_LENGTH, HeaderName, LOCATION, RETRY_AFTER, USER_AGENT,
    WWW_AUTHENTICATE,
};
use actix_web::{HttpResponse, web};
use bytes::Bytes;
use muster_base::net::rate_limits::Limit;
use muster_identity::scim::{BODY_BYTES_MAX, ScimError};
use muster_login::scim::{ScimRequest, ScimResponse, ScimSession, is_known_token};
use percent_encoding::percent_decode_str;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::request::ProviderRequest;

/// Below the issuer's path.
pub(super) const PREFIX: &str = "/scim/";

const BODY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_SECONDS: u32 = 10;

/// Each request in progress can hold a large body. Further ones wait for a while.
static IN_PROGRESS: Semaphore = Semaphore::const_new(16);
const WAIT_MAX: Duration = Duration::from_secs(5);

pub(super) async fn respond(request: ProviderRequest, payload: web::Payload) -> HttpResponse {
    let media_type = media_type(&request);
    let response = match Box::pin(serve(&request, payload)).await {
        Ok(ScimResponse::Document(document)) => {
            HttpResponse::Ok().content_type(media_type).body(document)
        }
        Ok(ScimResponse::Created { location, document }) => HttpResponse::Created()
            .insert_header((LOCATION, location))
            .content_type(media_type)
            .body(document),
        Ok(ScimResponse::NoContent) => HttpResponse::NoContent().finish(),
        Err(error) => refusal(&request, error),
    };
    let status = response.status().as_str().to_owned();
    metrics::counter!("muster_scim_requests_total", "status" => status).increment(1);
    response
}

async fn serve(
    request: &ProviderRequest,
    payload: web::Payload,
) -> Result<ScimResponse, ScimError> {
    let segments = segments(request);
    let (connector, path) = segments.split_first().ok_or_else(ScimError::not_found)?;
    let session = authenticate(request, connector).await?;

    let limits = &request.context().limits;
    limits
        .take(Limit::Principal, limits.key((PREFIX, connector)))
        .map_err(|_| too_many_requests())?;
    let _permit =
        timeout(WAIT_MAX, IN_PROGRESS.acquire()).await.map_err(|_| too_many_requests())?;

    let request = ScimRequest {
        method: request.http.method().as_str(),
        path: path.iter().map(Cow::as_ref).collect(),
        query: request.http.query_string(),
        body: read_body(request, payload).await?,
    };
    session.respond(request).await
}

/// Empty segments are dropped, because the URL is often configured with a slash at its end.
fn segments(request: &ProviderRequest) -> Vec<Cow<'_, str>> {
    let below_issuer = request.http.path().strip_prefix(request.view.issuer().path());
    let path = below_issuer.and_then(|path| path.strip_prefix(PREFIX)).unwrap_or_default();
    let segments = path.split('/').filter(|segment| !segment.is_empty());
    segments.map(|segment| percent_decode_str(segment).decode_utf8_lossy()).collect()
}

async fn authenticate(
    request: &ProviderRequest,
    connector: &str,
) -> Result<ScimSession, ScimError> {
    let resource = format!("SCIM of connector:{connector}");
    let token = match header(request, &AUTHORIZATION).split_once(' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("Bearer") => token.trim(),
        _ => "",
    };

    // All tenants of a provider share its addresses, so wrong tokens must not block the right one.
    let server = request.context();
    if !is_known_token(server, connector, token) {
        request.check_guess_limit().map_err(|_| too_many_requests())?;
    }

    let session =
        ScimSession::authenticate(server, request.view.issuer(), connector, token).await?;
    session.ok_or_else(|| {
        request.audit_refusal(resource, "wrong token");
        ScimError::new(401, "the bearer token is not the scimToken of this connector")
    })
}

async fn read_body(request: &ProviderRequest, payload: web::Payload) -> Result<Bytes, ScimError> {
    let too_large = ScimError::new(
        413,
        format!("the request body must not exceed {} MiB", BODY_BYTES_MAX >> 20),
    );
    if header(request, &CONTENT_LENGTH).parse().is_ok_and(|bytes: usize| bytes > BODY_BYTES_MAX) {
        return Err(too_large);
    }
    match timeout(BODY_TIMEOUT, payload.to_bytes_limited(BODY_BYTES_MAX)).await {
        Ok(Ok(Ok(body))) => Ok(body),
        Ok(Ok(Err(_))) => Err(ScimError::new(400, "the body is incomplete")),
        Ok(Err(_)) => Err(too_large),
        Err(_) => Err(ScimError::new(408, "the request body was not received in time")),
    }
}

fn too_many_requests() -> ScimError {
    ScimError::new(429, "too many requests")
}

fn refusal(request: &ProviderRequest, mut error: ScimError) -> HttpResponse {
    if [400, 413, 503].contains(&error.status) {
        tracing::warn!(path = request.http.path(), error = error.detail, "SCIM request refused");
    }
    // Okta repeats a request by itself only after this status.
    if error.status == 503 && header(request, &USER_AGENT).starts_with("Okta") {
        error.status = 429;
    }

    let status = StatusCode::from_u16(error.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = HttpResponse::build(status);
    match error.status {
        401 => response.insert_header((WWW_AUTHENTICATE, "Bearer")),
        408 | 413 => response.force_close(),
        429 | 503 => response.insert_header((RETRY_AFTER, RETRY_SECONDS)),
        _ => &mut response,
    };
    response.content_type(media_type(request)).body(error.to_json().to_string())
}

fn media_type(request: &ProviderRequest) -> &'static str {
    let accepted = header(request, &ACCEPT);
    if accepted.contains("application/json") && !accepted.contains("scim+json") {
        return "application/json";
    }
    "application/scim+json"
}

fn header<'a>(request: &'a ProviderRequest, name: &HeaderName) -> &'a str {
    request.http.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
