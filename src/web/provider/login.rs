//! Login pages: selection of a connector, password form and callback.

use actix_web::http::header::{HeaderName, LOCATION, RETRY_AFTER, SET_COOKIE};
use actix_web::http::{Method, StatusCode};
use actix_web::{HttpResponse, Route};
use muster_base::net::rate_limits::Limit;
use muster_identity::connectors::BrowserRequest;
use muster_login::provider::authorization_request::{
    AuthorizationRejection, AuthorizationRequest, Parameters, RequestError,
};
use muster_login::provider::{
    CallbackOutcome, LoginError, NextStep, PendingLogin, SIGNED_OUT, SignedIn, StartedTransaction,
};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use sha2::{Digest as _, Sha256};
use tracing::Instrument as _;
use url::Url;

use super::cookies::{self, Cookie};
use super::pages::{self, ConnectorSelection, PasswordForm, RequestForm};
use super::request::ProviderRequest;
use crate::page::{Message, form_policy, render, submitting_form_policy};

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
/// Characters that are encoded in a segment of a path.
const PATH_SEGMENT: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'*').remove(b'-').remove(b'.').remove(b'_');
/// Characters that configured URLs may contain, but a header must not.
const HEADER_URL: &AsciiSet = &CONTROLS.add(b' ');
/// Query parameter of a request that was redirected to the host of the redirect URI. Prevents a
/// redirect loop if a proxy changes the `Host` header.
const REDIRECTED_PARAMETER: &str = "muster_moved";

/// Response extension: the request refers to an unknown object, which may have been created at
/// another replica just before.
struct MaybeStale;

/// Completes the route of a login page. Its log lines have the error number, and after a response
/// with [`MaybeStale`] the handler runs again with the linearizable state. A browser with a session
/// gets that state at once, because the session may just have started or ended.
pub(super) fn page(
    route: Route,
    handler: impl AsyncFn(&ProviderRequest) -> HttpResponse + Copy + 'static,
) -> Route {
    route.to(move |mut request: ProviderRequest| {
        let span = tracing::error_span!("login", reference = request.reference());
        let respond = async move {
            if !["", SIGNED_OUT].contains(&request.cookie(Cookie::Session))
                && let Some(current) = request.provider().try_current().await
            {
                request.view = current;
                return handler(&request).await;
            }
            let response = handler(&request).await;
            let may_be_stale = response.extensions().contains::<MaybeStale>();
            if may_be_stale && let Some(current) = request.provider().try_current().await {
                request.view = current;
                return handler(&request).await;
            }
            response
        };
        respond.instrument(span)
    })
}

impl ProviderRequest {
    /// The ID of the connector in the path.
    pub(super) fn connector(&self) -> String {
        self.http.match_info().load().unwrap_or_default()
    }

    /// The authorization request of an application, or of a device that the user has confirmed.
    fn authorization_request(
        &self,
        parameters: &Parameters,
    ) -> Result<AuthorizationRequest, LoginError> {
        let token = parameters.get("device_token");
        if token.is_empty() {
            return self.view.parse_request(parameters).map_err(LoginError::InvalidRequest);
        }
        let login = self.view.device_login(parameters.get("user_code"));
        let login = login.filter(|login| self.is_form_token(token, &login.user_code));
        let unknown = AuthorizationRejection::ShowPage(RequestError::UnknownUserCode);
        login.map(|it| self.view.device_request(it)).ok_or(LoginError::InvalidRequest(unknown))
    }

    /// The path of the password form of the login `id`.
    pub(super) fn form_path(&self, connector: &str, id: &str) -> String {
        format!("{}/login?state={id}", connector_path(self.view.issuer().path(), connector))
    }

    /// `/auth`: selection of a connector.
    pub(super) async fn select_connector(&self) -> HttpResponse {
        let mut choices = self.view.connector_choices();
        if choices.is_empty() {
            return mark_as_stale(pages::NO_CONNECTORS.response());
        }
        let parameters = self.parameters();
        let request = match self.authorization_request(&parameters) {
            Ok(request) => request,
            Err(error) => return self.start_error_response(&error),
        };

        let query = parameters.without("connector_id");
        let link = |id: &str| format!("{}?{query}", connector_path(self.view.issuer().path(), id));
        let requested = parameters.get("connector_id");
        let session = self.view.session(self.cookie(Cookie::Session));
        let session = if request.anew || request.select_account { None } else { session };
        if !requested.is_empty() {
            return self.redirect_at_start(&link(requested));
        }
        if let Some(session) = session {
            return self.start_login_at(&session.connector_id).await;
        }
        if request.is_silent {
            return self.start_error_response(&self.view.login_required(&request));
        }
        if let [only] = choices.as_slice() {
            return self.redirect_at_start(&link(&only.id));
        }

        let is_last = |id: &str| hex::encode(id) == self.cookie(Cookie::LastConnector);
        choices.sort_by_key(|it| !is_last(&it.id));
        let page = ConnectorSelection {
            client: &self.view.client_name(&request.client_id),
            connectors: choices.iter().map(|it| (it.name.as_str(), link(&it.id))).collect(),
            is_first_last_used: choices.first().is_some_and(|it| is_last(&it.id)),
        };
        render(&mut HttpResponse::Ok(), &page)
    }

    /// `/auth/{connector}`: starts a login.
    pub(super) async fn start_login(&self) -> HttpResponse {
        self.start_login_at(&self.connector()).await
    }

    async fn start_login_at(&self, connector: &str) -> HttpResponse {
        if let Err(seconds) = self.check_page_limit(Limit::LoginStart) {
            return too_many(pages::TOO_MANY, seconds);
        }
        let parameters = self.parameters();
        if let Some(url) = self.url_at_redirect_host(connector, &parameters) {
            return self.redirect_at_start(&url);
        }
        self.resume_or_start(connector, &parameters).await.unwrap_or_else(|error| {
            self.report_connector_error(connector, &error);
            self.start_error_response(&error)
        })
    }

    async fn resume_or_start(
        &self,
        connector: &str,
        parameters: &Parameters,
    ) -> Result<HttpResponse, LoginError> {
        let provider = self.provider();
        let browser = self.browser();
        let request = self.authorization_request(parameters)?;
        let hint = parameters.get("id_token_hint");
        if let Some(response) =
            provider.resume_session(&self.view, connector, &request, hint, &browser).await?
        {
            count("signed_in");
            return Ok(match &response {
                BrowserRequest::Redirect(url) => self.redirect_at_start(url),
                BrowserRequest::Post { .. } => to_application(&response),
            });
        }
        let started = provider.start_login(&self.view, connector, request, &browser).await?;
        Ok(self.send_to_connector(connector, &started))
    }

    /// Stores a login in a cookie, and sends the browser to its connector.
    fn send_to_connector(&self, connector: &str, started: &StartedTransaction) -> HttpResponse {
        let mut response = match &started.request {
            None => self.redirect_at_start(&self.form_path(connector, &started.id)),
            Some(BrowserRequest::Redirect(url)) => self.redirect_at_start(url),
            Some(BrowserRequest::Post { url, fields }) => {
                let form =
                    RequestForm { url, fields, text: "Your identity provider signs you in." };
                render(HttpResponse::Ok().insert_header(submitting_form_policy()), &form)
            }
        };
        let headers = self.http.headers();
        let issuer = self.view.issuer();
        for cookie in cookies::store_login(headers, issuer, &started.id, &started.sealed) {
            add_cookie(&mut response, &cookie);
        }
        response
    }

    /// The URL at which the login must start if the redirect URI is on another host: the browser
    /// sends the login cookie only to the host that set it. None if the host is the same.
    fn url_at_redirect_host(&self, connector: &str, parameters: &Parameters) -> Option<String> {
        let mut url = Url::parse(&self.provider().redirect_uri(&self.view, connector)?).ok()?;
        let own = Url::parse(&format!("http://{}", self.http.connection_info().host())).ok()?;
        if own.host_str() == url.host_str() || !parameters.get(REDIRECTED_PARAMETER).is_empty() {
            return None;
        }
        url.set_path(&connector_path(url.path().strip_suffix("/callback")?, connector));
        url.set_query(Some(&format!(
            "{}&{REDIRECTED_PARAMETER}=1",
            parameters.without(REDIRECTED_PARAMETER)
        )));
        Some(url.into())
    }

    fn delete_login(&self, mut response: HttpResponse, login: &PendingLogin) -> HttpResponse {
        let cookie = cookies::delete_login(self.view.issuer(), &login.transaction.id);
        add_cookie(&mut response, &cookie);
        response
    }

    /// Redirects with 302 (RFC 6749, section 4.1.1), but after a POST request with 303, so that the
    /// browser does not send the form again (RFC 9700, section 4.12).
    fn redirect_at_start(&self, url: &str) -> HttpResponse {
        let is_post = self.http.method() == Method::POST;
        redirect(if is_post { StatusCode::SEE_OTHER } else { StatusCode::FOUND }, url)
    }

    fn report_connector_error(&self, connector: &str, error: &LoginError) {
        if let LoginError::Connector(error) = error
            && error.is_missing_second_factor()
        {
            let reference = self.reference();
            self.audit_refusal(
                format!("login at {connector}, error {reference}: {error}"),
                "SECOND_FACTOR_MISSING",
            );
        } else if let LoginError::Connector(error) = error {
            self.note_failed_login(connector);
            let reference = self.reference();
            self.audit_failed_login(format!("login at {connector}, error {reference}: {error}"));
        } else if let LoginError::Denied { reason, user, .. } = error {
            tracing::warn!(connector, user, "sign-in rejected: {reason}");
            let of_user = if user.is_empty() { String::new() } else { format!(" of {user}") };
            // The audit log merges the records of unknown callers that have the same refusal.
            let refusal = format!("LOGIN_DENIED: {reason}");
            self.audit_refusal(format!("login{of_user} at {connector}: {reason}"), &refusal);
        }
    }

    /// Shows `message` with the error number, unless the application is informed of the error.
    pub(super) fn error_response(&self, error: &LoginError, message: Message<'_>) -> HttpResponse {
        let message = Message { reference: Some(self.reference()), ..message };
        application_redirect(error).unwrap_or_else(|| message.response())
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
        let page = self.error_response(error, pages::error_message(error));
        if may_exist { mark_as_stale(page) } else { page }
    }

    /// The pending login of `state`, from its cookie.
    fn pending_login(&self) -> Option<PendingLogin> {
        let query = self.query();
        let id = query.get("state");
        let sealed = cookies::find_login(self.http.headers(), self.view.issuer(), id)?;
        self.provider().pending_login(&self.view, id, sealed)
    }

    /// `/auth/{connector}/login`: the password form, and then the form for the one-time code.
    pub(super) async fn handle_password_form(&self) -> HttpResponse {
        let connector = &self.connector();
        let Some(login) = self.pending_login().filter(|it| it.transaction.connector == *connector)
        else {
            return self.invalid_login_response();
        };
        let Some(prompt) = &login.prompt else { return pages::LOGIN_INVALID.response() };
        if self.http.method() != Method::POST {
            return self.password_form(&login, prompt, None);
        }

        // Old browsers ignore `SameSite` and send the cookie in cross-site requests.
        let site = self.http.headers().get(FETCH_SITE).and_then(|site| site.to_str().ok());
        if site == Some("cross-site") {
            return pages::CROSS_SITE.response();
        }
        match self.form.get("ticket") {
            "" => Box::pin(self.sign_in_with_password(&login, prompt)).await,
            ticket => Box::pin(self.sign_in_with_code(&login, ticket)).await,
        }
    }

    async fn sign_in_with_code(&self, login: &PendingLogin, ticket: &str) -> HttpResponse {
        if let Err(seconds) = self.check_page_limit(Limit::Callback) {
            return too_many(pages::TOO_MANY, seconds);
        }
        // Each form has another ticket, so only a reload repeats both values.
        let code = self.form.get("code");
        let digest = hex::encode(Sha256::new().chain_update(ticket).chain_update(code).finalize());
        let new_code = (self.cookie(Cookie::RefusedCode) != digest).then_some(code);

        match self
            .provider()
            .check_code(&login.transaction, ticket, new_code, &self.browser())
            .await
        {
            Ok(NextStep::EnterCode(request)) => {
                let mut response = self.code_form(login, &request);
                add_cookie(&mut response, &Cookie::RefusedCode.set(self.view.issuer(), &digest));
                response
            }
            Ok(step) => self.continue_login(login, &step),
            Err(error) => self.error_response(&error, pages::error_message(&error)),
        }
    }

    fn continue_login(&self, login: &PendingLogin, step: &NextStep) -> HttpResponse {
        match step {
            NextStep::SignedIn(signed_in) => self.redirect_signed_in(login, signed_in),
            NextStep::EnterCode(request) => self.code_form(login, request),
            NextStep::StartAgain(signed_in) => {
                self.with_session(pages::APP_READY.response(), login, signed_in)
            }
        }
    }

    async fn sign_in_with_password(&self, login: &PendingLogin, prompt: &str) -> HttpResponse {
        let connector = login.transaction.connector.as_str();
        let name = self.form.get("login");
        let password = self.form.get("password");
        let attempt = match self.check_password_limit(connector, name) {
            Ok(attempt) => attempt,
            Err(seconds) => return too_many(pages::TOO_MANY_PASSWORDS, seconds),
        };

        let provider = self.provider();
        let browser = self.browser();
        match provider.check_password(&self.view, login, name, password, &browser).await {
            Ok(Some(step)) => {
                attempt.succeeded();
                self.continue_login(login, &step)
            }
            Ok(None) => {
                count("wrong_password");
                // The user name is not recorded, because it may be a password in the wrong field.
                self.audit_refusal(format!("login at {connector}"), "PASSWORD_WRONG");
                if let Some(interval) = attempt.failed() {
                    provider.count_wrong_password(connector, name, interval, &browser).await;
                }
                self.password_form(login, prompt, Some(name))
            }
            Err(error) => {
                attempt.not_checked();
                self.report_connector_error(connector, &error);
                self.error_response(&error, pages::error_message(&error))
            }
        }
    }

    fn password_form(
        &self,
        login: &PendingLogin,
        prompt: &str,
        failed_name: Option<&str>,
    ) -> HttpResponse {
        let transaction = &login.transaction;
        let form = PasswordForm {
            client: &self.view.client_name(&transaction.request.client_id),
            connector: &login.name,
            prompt,
            action: &self.form_path(&transaction.connector, &transaction.id),
            name: failed_name.unwrap_or(&transaction.request.login_hint),
            has_failed: failed_name.is_some(),
        };
        let status = if form.has_failed { StatusCode::UNAUTHORIZED } else { StatusCode::OK };
        render(HttpResponse::build(status).insert_header(form_policy()), &form)
    }

    /// `GET /callback`: the redirect from an identity provider. An authenticating proxy protects
    /// `/callback/{connector}` instead, and only there its headers count.
    pub(super) async fn handle_callback(&self) -> HttpResponse {
        if let Err(seconds) = self.check_page_limit(Limit::Callback) {
            return too_many(pages::TOO_MANY, seconds);
        }
        let Some(login) = self.pending_login().filter(|login| login.prompt.is_none()) else {
            return self.invalid_login_response();
        };

        let connector = &login.transaction.connector;
        let headers = if self.connector() == *connector { self.headers() } else { Vec::new() };
        let query = self.query();
        let provider = self.provider();
        let browser = self.browser();
        match provider.handle_callback(&self.view, &login, query, headers, &browser).await {
            Ok(CallbackOutcome::SignedIn(signed_in)) => self.redirect_signed_in(&login, &signed_in),
            Ok(CallbackOutcome::Retry(started)) => {
                tracing::info!(
                    "authorization code rejected, repeating the login at the identity provider"
                );
                let mut response = self.send_to_connector(connector, &started);
                *response.status_mut() = StatusCode::SEE_OTHER;
                self.delete_login(response, &login)
            }
            Err(error) => {
                self.report_connector_error(connector, &error);
                self.error_response(&error, pages::callback_error_message(&error))
            }
        }
    }

    /// `POST /callback`: the response of a SAML provider.
    pub(super) async fn handle_assertion(&self) -> HttpResponse {
        if let Err(seconds) = self.check_page_limit(Limit::Callback) {
            return too_many(pages::TOO_MANY, seconds);
        }

        let provider = self.provider();
        let response = self.form.get("SAMLResponse");
        let Some(relay_state) = self.view.parse_relay_state(self.form.get("RelayState")) else {
            return match provider.portal_application(&self.view, response).await {
                Some(url) => redirect(StatusCode::SEE_OTHER, &url),
                None => mark_as_stale(pages::NOT_STARTED_HERE.response()),
            };
        };

        match provider.accept_assertion(&self.view, relay_state, response, &self.browser()).await {
            Ok(query) => redirect(StatusCode::SEE_OTHER, &format!("{}?{query}", self.http.path())),
            Err(error) => {
                self.report_connector_error(relay_state.connector_id, &error);
                if matches!(&error, LoginError::Connector(error) if error.is_saml_refusal()) {
                    // Only the next request has the cookie of the session that must end.
                    let url = format!(
                        "{}?state={}&error=access_denied",
                        self.http.path(),
                        relay_state.login_id
                    );
                    return redirect(StatusCode::SEE_OTHER, &url);
                }
                self.error_response(&error, pages::callback_error_message(&error))
            }
        }
    }

    /// The login is unknown or expired. If there is a cookie, its connector may be missing only in
    /// this replica's state.
    fn invalid_login_response(&self) -> HttpResponse {
        let query = self.query();
        let server = self.context();
        let console = server.reader.with_local(|state| server.notifications.links(state).console());
        let response =
            Message { console_url: console.as_deref(), ..pages::LOGIN_INVALID }.response();
        match cookies::find_login(self.http.headers(), self.view.issuer(), query.get("state")) {
            Some(_) => mark_as_stale(response),
            None => response,
        }
    }

    fn redirect_signed_in(&self, login: &PendingLogin, signed_in: &SignedIn) -> HttpResponse {
        self.with_session(to_application(&signed_in.response), login, signed_in)
    }

    fn with_session(
        &self,
        response: HttpResponse,
        login: &PendingLogin,
        signed_in: &SignedIn,
    ) -> HttpResponse {
        count("signed_in");
        self.note_successful_login(&login.transaction.connector);
        let mut response = self.delete_login(response, login);
        let issuer = self.view.issuer();
        let connector = hex::encode(&login.transaction.connector);
        add_cookie(&mut response, &Cookie::Session.set(issuer, &signed_in.session));
        add_cookie(&mut response, &Cookie::LastConnector.set(issuer, &connector));
        response
    }
}

fn to_application(response: &BrowserRequest) -> HttpResponse {
    match response {
        BrowserRequest::Redirect(url) => redirect(StatusCode::SEE_OTHER, url),
        BrowserRequest::Post { url, fields } => {
            let form = RequestForm { url, fields, text: "You now return to your application." };
            render(HttpResponse::Ok().insert_header(submitting_form_policy()), &form)
        }
    }
}

/// The redirect, if the application is informed of the error.
fn application_redirect(error: &LoginError) -> Option<HttpResponse> {
    if let LoginError::Denied { response, .. } = error {
        return response.as_deref().map(to_application);
    }
    if let LoginError::InvalidRequest(refusal) = error {
        return match refusal {
            AuthorizationRejection::Redirect(response) => Some(to_application(response)),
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

pub(super) fn too_many(page: Message<'_>, seconds: u64) -> HttpResponse {
    count("too_many");
    let mut response = page.response();
    response.headers_mut().insert(RETRY_AFTER, seconds.into());
    response
}

fn count(outcome: &'static str) {
    metrics::counter!("muster_provider_logins_total", "outcome" => outcome).increment(1);
}

pub(super) fn redirect(status: StatusCode, url: &str) -> HttpResponse {
    let location = utf8_percent_encode(url, HEADER_URL).to_string();
    HttpResponse::build(status).insert_header((LOCATION, location)).finish()
}

pub(super) fn mark_as_stale(mut response: HttpResponse) -> HttpResponse {
    response.extensions_mut().insert(MaybeStale);
    response
}

pub(super) fn add_cookie(response: &mut HttpResponse, cookie: &str) {
    if let Ok(value) = cookie.parse() {
        response.headers_mut().append(SET_COOKIE, value);
    }
}

/// The path that starts a login with a connector.
fn connector_path(issuer_path: &str, connector: &str) -> String {
    format!("{issuer_path}/auth/{}", utf8_percent_encode(connector, PATH_SEGMENT))
}
