//! A request to the provider: the middleware that prepares it, its rate limits and its audit
//! records.

use std::future::{Ready, ready};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix_web::body::BoxBody;
use actix_web::dev::{Payload, ServiceRequest, ServiceResponse};
use actix_web::error::ErrorInternalServerError;
use actix_web::http::header::{HeaderValue, STRICT_TRANSPORT_SECURITY, USER_AGENT};
use actix_web::http::{ConnectionType, Method, StatusCode, Uri};
use actix_web::middleware::Next;
use actix_web::{Error, FromRequest, HttpMessage as _, HttpRequest, HttpResponse, web};
use muster_actors::audit::LoginProblem;
use muster_actors::context::ServerContext;
use muster_base::net::rate_limits::{Limit, SecretAttempt, display_network};
use muster_base::secrets::entropy;
use muster_identity::issuer::Issuer;
use muster_log::caller::Who;
use muster_log::{Anonymous, Caller, Context, ServedCall};
use muster_login::provider::authorization_request::Parameters;
use muster_login::provider::{BrowserContext, Provider, ProviderView};
use muster_replica::CallOrigin;
use muster_state::secret::{is_same, token_digest};
use tokio::time::Instant;

use super::cookies::Cookie;
use super::{pages, scim};
use crate::page::Message;
use crate::server::{Encrypted, FORM_TIMEOUT, client_addresses};

const FORM_BYTES_MAX: usize = 64 << 10;
/// A SAML response or an ID token with a thousand groups.
const LARGE_FORM_BYTES_MAX: usize = 256 << 10;
/// For the request of a browser.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Associated data of the tokens in forms.
const FORM_PURPOSE: &str = "token of a form";
/// Length of the error number on error pages and in the log.
const REFERENCE_CHARS: usize = 8;
/// One year.
const HSTS: HeaderValue = HeaderValue::from_static("max-age=31536000");

pub(super) struct ServerState {
    context: &'static ServerContext,
    provider: Provider,
    /// Whether no mismatch with the issuer's scheme was logged yet.
    checks_scheme: AtomicBool,
}

impl ServerState {
    pub(super) fn new(context: &'static ServerContext) -> ServerState {
        ServerState {
            context,
            provider: Provider::new(context),
            checks_scheme: AtomicBool::new(true),
        }
    }

    fn is_scim(&self, path: &str) -> bool {
        let below_issuer = || path_below(self.provider.view()?.issuer(), path);
        path.contains(scim::PREFIX)
            && below_issuer().is_none_or(|it| it.path().starts_with(scim::PREFIX))
    }

    /// For a request with TLS. Warns once if the issuer URL starts with `http://`.
    fn check_scheme(&self, issuer: &Issuer) {
        if !issuer.is_https() && self.checks_scheme.swap(false, Ordering::Relaxed) {
            tracing::warn!(
                issuer = issuer.text(),
                "issuer URL starts with http://, but this port uses TLS: change it with muster idp \
                 set-config"
            );
        }
    }
}

/// Middleware that reads the body of each request within limits, and keeps the form of a POST.
pub(super) async fn read_form(
    server: web::Data<ServerState>,
    mut request: ServiceRequest,
    next: Next<BoxBody>,
) -> Result<ServiceResponse, Error> {
    // SCIM bodies are far larger, so they are read only after the token is checked.
    if server.is_scim(request.path()) {
        return next.call(request).await;
    }

    let payload = request.extract::<web::Payload>().await?;
    let is_callback = request.path().ends_with("/callback");
    let has_groups =
        is_callback || ["/logout", "/login"].iter().any(|end| request.path().ends_with(end));
    let bytes_max = if has_groups { LARGE_FORM_BYTES_MAX } else { FORM_BYTES_MAX };
    let body = payload.to_bytes_limited(bytes_max);
    let status = match tokio::time::timeout(FORM_TIMEOUT, body).await {
        Ok(Ok(Ok(body))) => {
            if request.method() == Method::POST {
                request.extensions_mut().insert(Parameters::parse(&String::from_utf8_lossy(&body)));
            }
            return next.call(request).await;
        }
        Ok(Ok(Err(_))) => StatusCode::BAD_REQUEST,
        Ok(Err(_)) if is_callback => return Ok(request.into_response(callback_too_large())),
        Ok(Err(_)) => StatusCode::PAYLOAD_TOO_LARGE,
        Err(_) => StatusCode::REQUEST_TIMEOUT,
    };
    Ok(request.into_response(HttpResponse::build(status).force_close().finish()))
}

fn callback_too_large() -> HttpResponse {
    let reference: String = entropy::uuid().chars().take(REFERENCE_CHARS).collect();
    tracing::warn!(
        reference,
        bytes_max = LARGE_FORM_BYTES_MAX,
        "login aborted: the identity provider's response is too large: let it send fewer groups"
    );
    let message = Message::new(
        StatusCode::PAYLOAD_TOO_LARGE,
        "This server cannot sign you in",
        "The response of your identity provider is too large, probably because of your groups.",
        "Contact your administrator.",
    );
    let mut response = Message { reference: Some(&reference), ..message }.response();
    // The rest of the request is not read.
    response.head_mut().set_connection_type(ConnectionType::Close);
    response
}

/// Middleware that lets routes match the path below the issuer's, which may change at any time.
/// `HttpRequest::path` stays the whole path.
pub(super) async fn strip_issuer_path(
    server: web::Data<ServerState>,
    mut request: ServiceRequest,
    next: Next<BoxBody>,
) -> Result<ServiceResponse, Error> {
    let provider = &server.provider;
    let view = match provider.view() {
        None => provider.try_current().await,
        view => view,
    };
    let Some(view) = view else { return Ok(request.into_response(pages::NOT_SET_UP.response())) };
    if request.extensions().contains::<Encrypted>() {
        server.check_scheme(view.issuer());
    }

    let allows_hsts = view.issuer().allows_hsts();
    let mut response = match path_below(view.issuer(), request.path()) {
        None => request.into_response(pages::NOT_FOUND.response()),
        Some(path) => {
            request.match_info_mut().get_mut().update(&path);
            request.extensions_mut().insert(view);
            next.call(request).await?
        }
    };
    if allows_hsts {
        response.headers_mut().insert(STRICT_TRANSPORT_SECURITY, HSTS);
    }
    Ok(response)
}

fn path_below(issuer: &Issuer, path: &str) -> Option<Uri> {
    match path.strip_prefix(issuer.path())? {
        "" => Some(Uri::from_static("/")),
        rest if rest.starts_with('/') => rest.parse().ok(),
        _ => None,
    }
}

/// The argument of all handlers below the issuer's path.
pub(super) struct ProviderRequest {
    pub(super) http: HttpRequest,
    pub(super) view: ProviderView,
    /// The form of a POST request, else empty.
    pub(super) form: Parameters,
    server: web::Data<ServerState>,
    id: String,
}

impl FromRequest for ProviderRequest {
    type Error = Error;
    type Future = Ready<Result<ProviderRequest, Error>>;

    fn from_request(http: &HttpRequest, _: &mut Payload) -> Self::Future {
        let server = http.app_data::<web::Data<ServerState>>().cloned();
        let view = http.extensions_mut().remove::<ProviderView>();
        let request = server.zip(view).map(|(server, view)| ProviderRequest {
            http: http.clone(),
            view,
            form: http.extensions_mut().remove().unwrap_or_default(),
            id: entropy::uuid(),
            server,
        });
        ready(request.ok_or_else(|| {
            ErrorInternalServerError("the requested path is not below the issuer URL")
        }))
    }
}

impl ProviderRequest {
    pub(super) fn provider(&self) -> &Provider {
        &self.server.provider
    }

    pub(super) fn context(&self) -> &'static ServerContext {
        self.server.context
    }

    /// The error number, on error pages and in all log lines of a login page.
    pub(super) fn reference(&self) -> &str {
        self.id.get(..REFERENCE_CHARS).unwrap_or(&self.id)
    }

    /// Checks the rate limits before a password of the user `name` is verified. The error is the
    /// number of seconds until a retry.
    pub(super) fn check_password_limit(
        &self,
        connector: &str,
        name: &str,
    ) -> Result<SecretAttempt, u64> {
        let (peer, forwarded) = client_addresses(&self.http);
        let group = self.provider().wrong_passwords(&self.view, connector, name);
        self.server.context.limits.check_password(peer, &forwarded, connector, name, group)
    }

    /// Checks the rate limit before the user code of a device or an unknown SCIM token is looked up.
    pub(super) fn check_guess_limit(&self) -> Result<SecretAttempt, u64> {
        let (peer, forwarded) = client_addresses(&self.http);
        self.server.context.limits.check_secret(peer, &forwarded, None)
    }

    /// Checks the rate limits before a client secret is verified.
    pub(super) fn check_secret_limit(&self, client: &str) -> Result<SecretAttempt, u64> {
        let (peer, forwarded) = client_addresses(&self.http);
        self.server.context.limits.check_secret(peer, &forwarded, Some(client))
    }

    pub(super) fn check_job_limit(&self) -> Result<SecretAttempt, u64> {
        let (peer, forwarded) = client_addresses(&self.http);
        self.server.context.limits.check_job_token(peer, &forwarded, self.form.get("connector_id"))
    }

    /// Checks the rate limit for new logins or callbacks.
    pub(super) fn check_page_limit(&self, limit: Limit) -> Result<(), u64> {
        let (peer, forwarded) = client_addresses(&self.http);
        self.server.context.limits.check_page(limit, peer, &forwarded)
    }

    pub(super) fn query(&self) -> Parameters {
        Parameters::parse(self.http.query_string())
    }

    /// The form of a POST request, else the query.
    pub(super) fn parameters(&self) -> Parameters {
        if self.http.method() == Method::POST { self.form.clone() } else { self.query() }
    }

    pub(super) fn cookie(&self, cookie: Cookie) -> &str {
        cookie.get(self.http.headers(), self.view.issuer())
    }

    pub(super) fn browser(&self) -> BrowserContext {
        let user_agent = self.http.headers().get(USER_AGENT).and_then(|it| it.to_str().ok());
        BrowserContext {
            origin: self.origin(),
            deadline: Instant::now() + PAGE_TIMEOUT,
            session: self.cookie(Cookie::Session).to_owned(),
            logins: super::cookies::logins(self.http.headers(), self.view.issuer()),
            address: self.network(),
            user_agent: user_agent.unwrap_or_default().to_owned(),
        }
    }

    /// The client's IPv4 address or IPv6 network.
    pub(super) fn network(&self) -> String {
        let (peer, forwarded) = client_addresses(&self.http);
        let rules = self.server.context.limits.address_rules();
        let client = peer.map(|peer| rules.forwarded_address(peer.to_canonical(), &forwarded));
        client.map_or_default(display_network)
    }

    /// The headers whose values are text.
    pub(super) fn headers(&self) -> Vec<(String, String)> {
        let headers = self.http.headers().iter().filter_map(|(name, value)| {
            Some((name.to_string(), String::from_utf8(value.as_bytes().to_vec()).ok()?))
        });
        headers.collect()
    }

    /// The token for a form about `subject`, and the `Set-Cookie` header without which it is
    /// invalid.
    pub(super) fn new_form_token(&self, subject: &str) -> Option<(String, String)> {
        let secret = match self.cookie(Cookie::Form) {
            "" => entropy::url_secret(),
            known => known.to_owned(),
        };
        Some((self.form_token(&secret, subject)?, Cookie::Form.set(self.view.issuer(), &secret)))
    }

    /// Whether this browser has got `token` with a form about `subject`.
    pub(super) fn is_form_token(&self, token: &str, subject: &str) -> bool {
        let secret = self.cookie(Cookie::Form);
        if secret.is_empty() {
            return false;
        }
        let Some(expected) = self.form_token(secret, subject) else { return false };
        is_same(&token_digest(expected), &token_digest(token))
    }

    fn form_token(&self, secret: &str, subject: &str) -> Option<String> {
        let key = self.server.context.data_key()?;
        let sealed =
            key.encrypt_deterministic(FORM_PURPOSE, &format!("{subject};{secret}")).ok()?;
        Some(hex::encode(token_digest(sealed)))
    }

    /// The origin of the request, for the audit log.
    pub(super) fn origin(&self) -> CallOrigin {
        let (_, forwarded) = client_addresses(&self.http);
        CallOrigin::new(Context {
            rpc: format!("{} {}", self.http.method(), self.http.path()),
            peer: self.server.context.limits.peer_name(self.http.peer_addr(), &forwarded),
            request_id: self.id.clone(),
        })
    }

    /// Records a wrong password or client secret in the audit log.
    pub(super) fn audit_refusal(&self, resource: String, refusal: &str) {
        self.server.context.auditor.enqueue(&ServedCall {
            caller: Some(Caller { who: Some(Who::Anonymous(Anonymous {})) }),
            context: self.origin().context().cloned(),
            resource,
            refusal: refusal.to_owned(),
            count: 1,
        });
    }

    pub(super) fn note_successful_login(&self, connector: &str) {
        self.server.context.connector_states.note_successful_login(connector);
    }

    pub(super) fn note_failed_login(&self, connector: &str) {
        self.server.context.connector_states.note_failed_login(connector);
    }

    pub(super) fn audit_failed_login(&self, resource: String) {
        self.server.context.auditor.report_login(LoginProblem::Failed, &self.origin(), resource);
    }
}
