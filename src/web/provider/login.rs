//! Login pages: selection of a connector, password form and callback.

use std::time::Duration;

use actix_web::http::header::{HeaderName, LOCATION, RETRY_AFTER, SET_COOKIE};
use actix_web::http::{Method, StatusCode};
use actix_web::{HttpRequest, HttpResponse};
use muster_proto::muster::log::v1::caller::Who;
use muster_proto::muster::log::v1::{Anonymous, Caller, ServedCall};
use openidconnect::url::{Url, form_urlencoded};
use tokio::time::Instant;

use super::super::page::{NO_FORMS, secure_response};
use super::cookies;
use super::pages::{self, PasswordForm};
use super::server::ProviderServerState;
use crate::actors::audit::LoginProblem;
use crate::identity::provider::authorization_request::{
    AuthorizationRejection, Parameters, RequestError,
};
use crate::identity::provider::{
    CallbackOutcome, LoginError, PendingLogin, ProviderView, StartedTransaction,
};
use crate::net::rate_limits::Limit;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

pub(super) struct LoginPageRequest<'a> {
    pub(super) server: &'a ProviderServerState,
    pub(super) view: &'a ProviderView,
    pub(super) request: &'a HttpRequest,
    /// The form of a POST request, else empty.
    pub(super) form: Parameters,
    /// Error number, on error pages and in all log lines of this request.
    pub(super) reference: &'a str,
}

/// Query parameter of a request that was redirected to the host of the redirect URI. Prevents a
/// redirect loop if a proxy changes the `Host` header.
const REDIRECTED_PARAMETER: &str = "muster_moved";

impl LoginPageRequest<'_> {
    fn query(&self) -> Parameters {
        Parameters::parse(self.request.query_string())
    }

    /// Parameters of the authorization request, from the query or the form (OpenID Connect Core,
    /// section 3.1.2.1).
    fn authorization_parameters(&self) -> Parameters {
        if self.request.method() == Method::POST { self.form.clone() } else { self.query() }
    }

    fn path(&self, place: &str) -> String {
        format!("{}{place}", self.view.issuer().path())
    }

    /// `/auth`: selection of a connector.
    pub(super) fn select_connector(&self) -> HttpResponse {
        let choices = self.view.connector_choices();
        if choices.is_empty() {
            return pages::NO_CONNECTORS.stale_response();
        }
        let parameters = self.authorization_parameters();
        let request = match self.view.parse_request(&parameters) {
            Ok(request) => request,
            Err(refusal) => return self.start_error_response(&LoginError::InvalidRequest(refusal)),
        };
        let query = parameters.without("connector_id");
        let link = |id: &str| self.path(&format!("/auth/{}?{query}", encode_segment(id)));
        let named = parameters.get("connector_id");
        match choices.as_slice() {
            _ if !named.is_empty() => self.redirect_at_start(&link(named)),
            [only] => self.redirect_at_start(&link(&only.id)),
            _ => {
                let client = self.view.client_name(&request.client_id);
                let linked = choices.iter().map(|choice| (choice.clone(), link(&choice.id)));
                let linked: Vec<_> = linked.collect();
                pages::connector_selection(&client, &linked)
            }
        }
    }

    /// `/auth/{connector}`: starts a login.
    pub(super) async fn start_login(&self, connector: &str) -> HttpResponse {
        if let Err(seconds) = self.server.check_page_limit(self.request, Limit::LoginStart) {
            return too_many(seconds);
        }
        let parameters = self.authorization_parameters();
        if let Some(url) = self.url_at_redirect_host(connector, &parameters) {
            return self.redirect_at_start(&url);
        }
        match self.server.provider.start_login(self.view, connector, &parameters).await {
            Err(error) => {
                self.report_connector_error(connector, &error);
                self.start_error_response(&error)
            }
            Ok(started) => {
                let form = self.path(&format!(
                    "/auth/{}/login?state={}",
                    encode_segment(connector),
                    started.id
                ));
                let response = self.redirect_at_start(started.url.as_ref().unwrap_or(&form));
                self.store_login(response, &started)
            }
        }
    }

    /// The URL at which the login must start if the redirect URI is on another host: the browser
    /// sends the login cookie only to the host that set it. None if the host is the same.
    fn url_at_redirect_host(&self, connector: &str, parameters: &Parameters) -> Option<String> {
        let mut url = Url::parse(&self.server.provider.redirect_uri(self.view, connector)?).ok()?;
        let own = Url::parse(&format!("http://{}", self.request.connection_info().host())).ok()?;
        if own.host_str() == url.host_str() || !parameters.get(REDIRECTED_PARAMETER).is_empty() {
            return None;
        }
        let prefix = url.path().strip_suffix("/callback")?.to_owned();
        url.set_path(&format!("{prefix}/auth/{}", encode_segment(connector)));
        url.set_query(Some(&format!(
            "{}&{REDIRECTED_PARAMETER}=1",
            parameters.without(REDIRECTED_PARAMETER)
        )));
        Some(url.into())
    }

    /// Stores a login in a cookie.
    fn store_login(&self, mut answer: HttpResponse, started: &StartedTransaction) -> HttpResponse {
        let headers = self.request.headers();
        for cookie in
            cookies::store_login(headers, self.view.issuer(), &started.id, &started.sealed)
        {
            add_cookie(&mut answer, &cookie);
        }
        answer
    }

    /// Redirects with 302 (RFC 6749, section 4.1.1), but after a POST request with 303, so that the
    /// browser does not send the form again (RFC 9700, section 4.12).
    fn redirect_at_start(&self, url: &str) -> HttpResponse {
        let is_post = self.request.method() == Method::POST;
        redirect(if is_post { StatusCode::SEE_OTHER } else { StatusCode::FOUND }, url)
    }

    fn report_connector_error(&self, connector: &str, error: &LoginError) {
        if let LoginError::Connector(error) = error {
            let origin = self.server.origin(self.request);
            let resource = format!("login at {connector}, error {}: {error}", self.reference);
            self.server.auditor.report_login(LoginProblem::Failed, &origin, resource);
        }
    }

    fn error_response(&self, error: &LoginError) -> HttpResponse {
        application_redirect(error)
            .unwrap_or_else(|| pages::error_page(error).response_with_reference(self.reference))
    }

    /// For errors before the login has started. If an object is unknown, the response is marked, so
    /// that the request is repeated with the linearizable state.
    fn start_error_response(&self, error: &LoginError) -> HttpResponse {
        let may_exist = matches!(
            error,
            LoginError::ConnectorUnknown
                | LoginError::InvalidRequest(AuthorizationRejection::ShowPage(
                    RequestError::UnknownClient | RequestError::UnregisteredRedirectUri
                ))
        );
        let page = self.error_response(error);
        if may_exist { pages::mark_as_stale(page) } else { page }
    }

    /// The pending login of `state`, from its cookie.
    fn pending_login(&self) -> Option<PendingLogin> {
        let query = self.query();
        let id = query.get("state");
        let sealed = cookies::find_login(self.request.headers(), self.view.issuer(), id)?;
        self.server.provider.pending_login(self.view, id, sealed)
    }

    /// `/auth/{connector}/login`: the password form.
    pub(super) async fn handle_password_form(&self, connector: &str) -> HttpResponse {
        let Some(login) = self.pending_login().filter(|it| it.transaction.connector == connector)
        else {
            return self.invalid_login_response();
        };
        let Some(prompt) = &login.prompt else { return pages::LOGIN_INVALID.response() };
        if self.request.method() != Method::POST {
            return self.password_form(&login, prompt, None);
        }
        // Old browsers ignore `SameSite` and send the cookie in cross-site requests.
        let site = self.request.headers().get(FETCH_SITE).and_then(|site| site.to_str().ok());
        if site == Some("cross-site") {
            return pages::CROSS_SITE.response();
        }
        let (name, password) = (self.form.get("login"), self.form.get("password"));
        let guess = match self.server.check_password_limit(self.request, connector, name) {
            Ok(guess) => guess,
            Err(seconds) => return too_many(seconds),
        };
        let origin = self.server.origin(self.request);
        let by = (&origin, Instant::now() + REQUEST_TIMEOUT);
        let result = self.server.provider.check_password(self.view, &login, (name, password), by);
        match result.await {
            Ok(Some(url)) => {
                guess.succeeded();
                self.redirect_signed_in(&login, &url)
            }
            Ok(None) => {
                count("wrong_password");
                // The user name is not recorded, because it may be a password in the wrong field.
                self.server.auditor.enqueue(&ServedCall {
                    caller: Some(Caller { who: Some(Who::Anonymous(Anonymous {})) }),
                    context: origin.context().cloned(),
                    resource: format!("login at {connector}"),
                    refusal: "PASSWORD_WRONG".to_owned(),
                    count: 1,
                });
                self.password_form(&login, prompt, Some(name))
            }
            Err(error) => {
                guess.not_checked();
                self.report_connector_error(connector, &error);
                self.error_response(&error)
            }
        }
    }

    fn password_form(
        &self,
        login: &PendingLogin,
        prompt: &str,
        tried: Option<&str>,
    ) -> HttpResponse {
        let transaction = &login.transaction;
        let place = format!(
            "/auth/{}/login?state={}",
            encode_segment(&transaction.connector),
            transaction.id
        );
        let form = PasswordForm {
            client: &self.view.client_name(&transaction.request.client_id),
            connector: &login.name,
            prompt,
            action: &self.path(&place),
            failed_name: tried,
            default_name: &transaction.request.login_hint,
        };
        form.response()
    }

    /// `/callback`: the redirect from an identity provider.
    pub(super) async fn handle_callback(&self) -> HttpResponse {
        if let Err(seconds) = self.server.check_page_limit(self.request, Limit::Callback) {
            return too_many(seconds);
        }
        let Some(login) = self.pending_login().filter(|login| login.prompt.is_none()) else {
            return self.invalid_login_response();
        };
        let origin = self.server.origin(self.request);
        let by = (&origin, Instant::now() + REQUEST_TIMEOUT);
        match self.server.provider.handle_callback(self.view, &login, self.query(), by).await {
            Ok(CallbackOutcome::SignedIn(url)) => self.redirect_signed_in(&login, &url),
            Ok(CallbackOutcome::Retry(begun)) => {
                tracing::info!(
                    "authorization code rejected, repeating the login at the identity provider"
                );
                let url = begun.url.as_deref().unwrap_or_default();
                let mut answer = self.store_login(redirect(StatusCode::SEE_OTHER, url), &begun);
                add_cookie(
                    &mut answer,
                    &cookies::delete_login(self.view.issuer(), &login.transaction.id),
                );
                answer
            }
            Err(error) => {
                self.report_connector_error(&login.transaction.connector, &error);
                let page = || {
                    pages::error_page(&error)
                        .without_reload()
                        .response_with_reference(self.reference)
                };
                application_redirect(&error).unwrap_or_else(page)
            }
        }
    }

    /// The login is unknown or expired. If there is a cookie, its connector may be missing only in
    /// this replica's state.
    fn invalid_login_response(&self) -> HttpResponse {
        let query = self.query();
        match cookies::find_login(self.request.headers(), self.view.issuer(), query.get("state")) {
            Some(_) => pages::LOGIN_INVALID.stale_response(),
            None => pages::LOGIN_INVALID.response(),
        }
    }

    fn redirect_signed_in(&self, login: &PendingLogin, url: &str) -> HttpResponse {
        count("signed_in");
        let mut answer = redirect(StatusCode::SEE_OTHER, url);
        add_cookie(&mut answer, &cookies::delete_login(self.view.issuer(), &login.transaction.id));
        answer
    }
}

/// The redirect, if the application is informed of the error.
fn application_redirect(error: &LoginError) -> Option<HttpResponse> {
    if let LoginError::InvalidRequest(refusal) = error {
        return match refusal {
            AuthorizationRejection::Redirect(url) => Some(redirect(StatusCode::SEE_OTHER, url)),
            AuthorizationRejection::ShowPage(wrong) => {
                tracing::info!(reason = ?wrong, "authorization request rejected");
                None
            }
        };
    }
    count("held_up");
    tracing::warn!(%error, "login aborted");
    None
}

fn too_many(seconds: u64) -> HttpResponse {
    count("too_many");
    let mut answer = pages::TOO_MANY.response();
    answer.headers_mut().insert(RETRY_AFTER, seconds.into());
    answer
}

fn count(outcome: &'static str) {
    metrics::counter!("muster_provider_logins_total", "outcome" => outcome).increment(1);
}

fn redirect(status: StatusCode, url: &str) -> HttpResponse {
    // Configured URLs may contain characters that are not allowed in a header.
    let is_allowed = |byte: u8| (b'!'..=b'~').contains(&byte);
    let place: String = url
        .bytes()
        .map(|byte| if is_allowed(byte) { char::from(byte).into() } else { format!("%{byte:02X}") })
        .collect();
    secure_response(status, NO_FORMS).insert_header((LOCATION, place)).finish()
}

fn add_cookie(answer: &mut HttpResponse, cookie: &str) {
    if let Ok(value) = cookie.parse() {
        answer.headers_mut().append(SET_COOKIE, value);
    }
}

/// Encodes a path segment.
fn encode_segment(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>().replace('+', "%20")
}
