//! The HTTP server of the provider, and its routes.

use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix_web::http::header::{ALLOW, HeaderValue, STRICT_TRANSPORT_SECURITY};
use actix_web::http::{Method, StatusCode};
use actix_web::{App, HttpRequest, HttpResponse, web};
use muster_proto::muster::log::v1::Context;
use openidconnect::url::form_urlencoded;
use tokio::time::Instant;
use tracing::Instrument as _;

use super::login::LoginPageRequest;
use super::pages::{self, MaybeStale};
use super::tokens::{self, TokenEndpoint};
use crate::actors::audit::Auditor;
use crate::context::ServerContext;
use crate::identity::provider::authorization_request::Parameters;
use crate::identity::provider::issuer::Issuer;
use crate::identity::provider::{Provider, ProviderView, discovery};
use crate::net::connection_limits::Connections;
use crate::net::rate_limits::{Limit, RateLimits, SecretAttempt};
use crate::replica::CallOrigin;
use crate::secrets::entropy;
use crate::web::server::{REQUEST_TIMEOUT, WebTls, client_addresses, run};

const FORM_BYTES_MAX: usize = 64 << 10;
/// For the generation of the first signing key.
const KEY_TIMEOUT: Duration = Duration::from_secs(5);
/// Length of the error number on error pages and in the log.
const REFERENCE_CHARS: usize = 8;
/// One year.
const HSTS: HeaderValue = HeaderValue::from_static("max-age=31536000");
/// `Cache-Control` of the keys. A new key is published one day before it is used.
const KEYS_AGE: &str = "public, max-age=600";
const DISCOVERY_AGE: &str = "public, max-age=300";

pub(super) struct ProviderServerState {
    pub(super) provider: Provider,
    pub(super) auditor: &'static Auditor,
    limits: RateLimits,
    /// Whether the port uses TLS.
    is_encrypted: bool,
    /// Whether the mismatch of scheme and port was logged.
    warned: AtomicBool,
}

impl ProviderServerState {
    /// Warns once if the issuer URL starts with `http://`, but the port uses TLS.
    fn check_scheme(&self, issuer: &Issuer) {
        if self.is_encrypted && !issuer.is_https() && !self.warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                issuer = issuer.text(),
                "issuer URL starts with http://, but this port uses TLS: change it with muster idp \
                 set-config"
            );
        }
    }

    /// Checks the rate limits before a password of the user `name` is verified. The error is the
    /// number of seconds until a retry.
    pub(super) fn check_password_limit(
        &self,
        request: &HttpRequest,
        connector: &str,
        name: &str,
    ) -> Result<SecretAttempt, u64> {
        let (peer, forwarded) = client_addresses(request);
        self.limits.check_password(peer, &forwarded, (connector, name))
    }

    /// Checks the rate limits before a client secret is verified.
    pub(super) fn check_secret_limit(
        &self,
        request: &HttpRequest,
        client: Option<&str>,
    ) -> Result<SecretAttempt, u64> {
        let (peer, forwarded) = client_addresses(request);
        self.limits.check_secret(peer, &forwarded, client)
    }

    /// Checks the rate limit for new logins or callbacks.
    pub(super) fn check_page_limit(&self, request: &HttpRequest, limit: Limit) -> Result<(), u64> {
        let (peer, forwarded) = client_addresses(request);
        self.limits.check_page(limit, peer, &forwarded)
    }

    /// The origin of a request, for the audit log.
    pub(super) fn origin(&self, request: &HttpRequest) -> CallOrigin {
        CallOrigin::new(Context {
            rpc: format!("{} {}", request.method(), request.path()),
            peer: self.limits.peer_name(request.peer_addr(), &client_addresses(request).1),
            request_id: entropy::uuid(),
        })
    }
}

/// Serves the provider on `listener`, with TLS if `tls` is set, and without TLS on `own`, for
/// requests of this replica.
pub fn serve(
    listener: Option<TcpListener>,
    own: TcpListener,
    tls: Option<WebTls>,
    context: &'static ServerContext,
    connections: Connections,
) -> std::io::Result<actix_web::dev::Server> {
    let (provider, limits, auditor) =
        (Provider::new(context), context.limits.clone(), &context.auditor);
    let (is_encrypted, warned) = (tls.is_some(), AtomicBool::new(false));
    let server = ProviderServerState { provider, auditor, limits, is_encrypted, warned };
    let server = web::Data::new(server);
    let app = move || App::new().app_data(server.clone()).default_service(web::to(handle_request));
    run(connections, app, listener, Some(own), tls)
}

async fn handle_request(
    request: HttpRequest,
    payload: web::Payload,
    server: web::Data<ProviderServerState>,
) -> HttpResponse {
    let body = match read_body(payload).await {
        Ok(body) => body,
        Err(status) => return HttpResponse::build(status).force_close().finish(),
    };
    // Health checks work before the issuer is configured.
    match request.path() {
        "/" => return plain("200 OK"),
        "/healthz" => return plain("Health check passed"),
        _ => (),
    }
    let view = match server.provider.view() {
        Some(view) => view,
        None => match server.provider.try_current().await {
            Some(view) => view,
            None => return pages::NOT_SET_UP.response(),
        },
    };
    server.check_scheme(view.issuer());
    let mut answer = route_request(&request, &body, &server, &view).await;
    if view.issuer().allows_hsts() {
        answer.headers_mut().insert(STRICT_TRANSPORT_SECURITY, HSTS);
    }
    answer
}

async fn route_request(
    request: &HttpRequest,
    body: &[u8],
    server: &ProviderServerState,
    view: &ProviderView,
) -> HttpResponse {
    let Some(place) = request.path().strip_prefix(view.issuer().path()) else {
        return pages::NOT_FOUND.response();
    };
    let form = if request.method() == Method::POST {
        Parameters::parse(&String::from_utf8_lossy(body))
    } else {
        Parameters::default()
    };
    let is_read = [Method::GET, Method::HEAD].contains(request.method());
    let is_post = request.method() == Method::POST;
    match place {
        "" | "/" if is_read => plain("200 OK"),
        "/healthz" if is_read => plain("Health check passed"),
        "/.well-known/openid-configuration" if is_read => {
            document(discovery::document(view.issuer()), DISCOVERY_AGE)
        }
        "/keys" if is_read => match server.provider.keys(Instant::now() + KEY_TIMEOUT).await {
            Some(keys) => document(keys, KEYS_AGE),
            None => pages::NO_KEY.response(),
        },
        "/token" if is_post => {
            tokens::handle_token_request(server, request, &form, TokenEndpoint::Tokens).await
        }
        "/token/revoke" if is_post => {
            tokens::handle_token_request(server, request, &form, TokenEndpoint::Revocation).await
        }
        "/userinfo" if is_read || is_post => {
            tokens::userinfo(&server.provider, request, &form).await
        }
        // There is nothing to read here, so the response is 404 and not 405.
        "/token" | "/token/revoke" if is_read => pages::NOT_FOUND.response(),
        "/token" | "/token/revoke" => wrong_method("POST"),
        "/.well-known/openid-configuration" | "/keys" | "/callback" if !is_read => {
            wrong_method("GET, HEAD")
        }
        _ if is_read || is_post => {
            let reference: String = entropy::uuid().chars().take(REFERENCE_CHARS).collect();
            let visit = LoginPageRequest {
                server,
                view,
                request,
                form: form.clone(),
                reference: &reference,
            };
            let span = tracing::error_span!("login", reference);
            async {
                let response = route_login_page(visit, place, is_read).await;
                let may_exist = response.extensions().get::<MaybeStale>().is_some();
                if may_exist && let Some(newest) = server.provider.try_current().await {
                    let view = &newest;
                    let visit =
                        LoginPageRequest { server, view, request, form, reference: &reference };
                    return route_login_page(visit, place, is_read).await;
                }
                response
            }
            .instrument(span)
            .await
        }
        _ => pages::NOT_FOUND.response(),
    }
}

fn wrong_method(allowed: &'static str) -> HttpResponse {
    HttpResponse::MethodNotAllowed().insert_header((ALLOW, allowed)).finish()
}

/// Reads the request body.
async fn read_body(payload: web::Payload) -> Result<web::Bytes, StatusCode> {
    match tokio::time::timeout(REQUEST_TIMEOUT, payload.to_bytes_limited(FORM_BYTES_MAX)).await {
        Ok(Ok(Ok(body))) => Ok(body),
        Ok(Ok(Err(_))) => Err(StatusCode::BAD_REQUEST),
        Ok(Err(_)) => Err(StatusCode::PAYLOAD_TOO_LARGE),
        Err(_) => Err(StatusCode::REQUEST_TIMEOUT),
    }
}

async fn route_login_page(visit: LoginPageRequest<'_>, place: &str, is_read: bool) -> HttpResponse {
    let mut segments = place.split('/').skip(1);
    match (segments.next(), segments.next(), segments.next(), segments.next()) {
        // Link checkers send HEAD requests, which must not use the authorization code.
        (Some("callback"), None, ..) if visit.request.method() == Method::HEAD => plain("ok"),
        (Some("callback"), None, ..) if is_read => visit.handle_callback().await,
        (Some("auth"), None, ..) => visit.select_connector(),
        (Some("auth"), Some(connector), None, _) if !connector.is_empty() => {
            visit.start_login(&decode_segment(connector)).await
        }
        (Some("auth"), Some(connector), Some("login"), None) => {
            visit.handle_password_form(&decode_segment(connector)).await
        }
        _ => pages::NOT_FOUND.response(),
    }
}

/// Decodes a path segment.
fn decode_segment(segment: &str) -> String {
    let escaped = segment.replace('+', "%2B").replace('&', "%26").replace('=', "%3D");
    form_urlencoded::parse(escaped.as_bytes())
        .next()
        .map_or_else(String::new, |(name, _)| name.into())
}

fn plain(text: &'static str) -> HttpResponse {
    HttpResponse::Ok().content_type("text/plain; charset=utf-8").body(text)
}

fn document(text: String, age: &str) -> HttpResponse {
    HttpResponse::Ok()
        .insert_header(("Cache-Control", age))
        .insert_header(("X-Content-Type-Options", "nosniff"))
        .content_type("application/json")
        .body(text)
}
