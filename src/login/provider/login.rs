//! Logins between the authorization request and the redirect with the authorization code.

use muster_base::secrets::data_key::{DataKey, EncryptionError};
use muster_identity::connectors::{
    BrowserRequest, Connector, ConnectorCallback, ConnectorError, ConnectorIdentity,
    ConnectorLoginRequest, LoginRequirements,
};
use muster_identity::connectors::{INHERITED_ROLES, UNVERIFIED};
use muster_log::{BrowserSession, Grant, IssueCode, Person};
use muster_replica::{CallError, CallOrigin};
use muster_state::LogTime;
use muster_state::identity::accounts::AccountRef;
use muster_state::identity::addresses::current_address;
use muster_state::level::Feature;
use muster_state::secret::token_digest;
use tokio::time::Instant;

use super::assertions::{AssertionTimes, relay_state};
use super::authorization_request::{
    AuthorizationRejection, AuthorizationRequest, Parameters, RequestError,
};
use super::scopes::Scopes;
use super::transaction::{TRANSACTION_BYTES_MAX, Transaction};
use super::{NextStep, Provider, ProviderView};
use muster_actors::audit::LoginProblem;
use muster_actors::context::connector_cache::drop_groups_of_other_connectors;

/// Associated data of encrypted connector data. Part of the stored format.
const CONNECTOR_DATA_PURPOSE: &str = "what a connector remembers of somebody";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectorChoice {
    pub id: String,
    pub name: String,
}

#[derive(Debug)]
pub struct StartedTransaction {
    pub id: String,
    /// The encrypted transaction, for the cookie.
    pub sealed: String,
    /// The way to the identity provider. None for the password form of this server.
    pub request: Option<BrowserRequest>,
}

/// The browser of a request.
#[derive(Debug)]
pub struct BrowserContext {
    pub origin: CallOrigin,
    pub deadline: Instant,
    /// Its session cookie; empty if it has none.
    pub session: String,
    /// The cookies of its pending logins.
    pub logins: Vec<String>,
    pub address: String,
    pub user_agent: String,
}

#[derive(Debug)]
pub struct SignedIn {
    /// The way back to the application.
    pub response: BrowserRequest,
    /// The session cookie from now on; empty for none.
    pub session: String,
}

#[derive(Debug)]
pub struct PendingLogin {
    pub transaction: Transaction,
    /// Label of the user name field. None for redirect connectors.
    pub prompt: Option<String>,
    pub name: String,
}

/// Result of a callback from an identity provider.
#[derive(Debug)]
pub enum CallbackOutcome {
    SignedIn(SignedIn),
    /// Repeat the login at the identity provider, which usually still has a session. It rejected
    /// the code, which another replica may have used before its response was lost.
    Retry(StartedTransaction),
}

#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    #[error("invalid authorization request")]
    InvalidRequest(AuthorizationRejection),
    #[error("unknown connector")]
    ConnectorUnknown,
    /// The transaction is too large for a cookie.
    #[error("authorization request too long")]
    TooLong,
    /// The data key is missing or wrong.
    #[error("the data key is missing or wrong: give every replica the same --data-key-file")]
    NoDataKey,
    #[error("the form for the one-time code is of another login, or the connector has changed")]
    TicketInvalid,
    /// `response` informs the application, unless a page helps the user more.
    /// `user` is the address or login name, if that is known.
    #[error("sign-in denied: {reason}")]
    Denied { reason: &'static str, user: String, response: Option<Box<BrowserRequest>> },
    #[error(transparent)]
    Connector(#[from] ConnectorError),
    /// The Raft group did not accept the command.
    #[error(transparent)]
    Call(#[from] CallError),
}

impl From<EncryptionError> for LoginError {
    fn from(_: EncryptionError) -> LoginError {
        LoginError::NoDataKey
    }
}

impl ProviderView {
    pub fn parse_request(
        &self,
        parameters: &Parameters,
    ) -> Result<AuthorizationRequest, AuthorizationRejection> {
        AuthorizationRequest::parse(parameters, &self.issuer, |id| {
            self.state.identity().clients().get(id)
        })
    }

    /// The connectors for people, sorted by name.
    pub fn connector_choices(&self) -> Vec<ConnectorChoice> {
        let connectors = self.state.identity().connectors().for_people();
        let mut choices: Vec<ConnectorChoice> = connectors
            .map(|it| ConnectorChoice { id: it.id.clone(), name: it.name.clone() })
            .collect();
        choices.sort_by(|one, other| (&one.name, &one.id).cmp(&(&other.name, &other.id)));
        choices
    }

    pub fn client_name(&self, id: &str) -> String {
        let client = self.state.identity().clients().get(id);
        client.map_or(id, |client| client.name.as_str()).to_owned()
    }

    /// The answer to `prompt=none` without a usable session.
    pub fn login_required(&self, request: &AuthorizationRequest) -> LoginError {
        let response =
            request.error_response(&self.issuer, "login_required", "the user must sign in");
        LoginError::InvalidRequest(AuthorizationRejection::Redirect(response))
    }

    /// The redirect URI may have been removed from the client since the login started.
    fn check_redirect_uri(&self, request: &AuthorizationRequest) -> Result<(), LoginError> {
        let client = self.state.identity().clients().get(&request.client_id);
        if !request.has_registered_redirect_uri(client) {
            let rejection = AuthorizationRejection::ShowPage(RequestError::UnregisteredRedirectUri);
            return Err(LoginError::InvalidRequest(rejection));
        }
        Ok(())
    }

    /// Passes the result of a connector on. If the user is denied, the application is informed.
    fn check_denial<T>(
        &self,
        request: &AuthorizationRequest,
        user: &str,
        result: Result<T, ConnectorError>,
    ) -> Result<T, LoginError> {
        let Err(ConnectorError::Denied(reason)) = result else { return Ok(result?) };
        self.check_redirect_uri(request)?;
        let description = "the identity provider denied the login";
        let response = request.error_response(&self.issuer, "access_denied", description);
        let response =
            (![UNVERIFIED, INHERITED_ROLES].contains(&reason)).then(|| Box::new(response));
        Err(LoginError::Denied { reason, user: user.to_owned(), response })
    }
}

impl Provider {
    pub async fn start_login(
        &self,
        view: &ProviderView,
        connector: &str,
        mut request: AuthorizationRequest,
        browser: &BrowserContext,
    ) -> Result<StartedTransaction, LoginError> {
        if request.is_silent {
            return Err(view.login_required(&request));
        }
        // Otherwise the identity provider's own session would sign the user in again.
        request.anew |= view.is_signed_out(&browser.session);
        let transaction = Transaction::new(request, connector, self.0.server.replica.time());
        self.start_transaction(view, transaction).await
    }

    async fn start_transaction(
        &self,
        view: &ProviderView,
        transaction: Transaction,
    ) -> Result<StartedTransaction, LoginError> {
        let key = self.data_key()?;
        let connector = self.connector(view, &transaction)?;
        let sealed = transaction.encrypt(key)?;
        if sealed.len() > TRANSACTION_BYTES_MAX {
            return Err(LoginError::TooLong);
        }

        let request = if connector.password_prompt().is_some() {
            None
        } else {
            let request = connector_login_request(view, &transaction);
            Some(connector.login_request(request, &relay_state(&transaction)).await?)
        };
        Ok(StartedTransaction { id: transaction.id, sealed, request })
    }

    /// Decrypts the pending login `id` from its cookie. None if it is invalid or expired, or if the
    /// connector is unknown.
    pub fn pending_login(
        &self,
        view: &ProviderView,
        id: &str,
        sealed: &str,
    ) -> Option<PendingLogin> {
        let key = self.0.server.data_key()?;
        let transaction = Transaction::decrypt(sealed, key, self.0.server.replica.time())?;
        let record = view.state.identity().connectors().get(&transaction.connector)?;
        let prompt = self.0.connectors.open(record, key).ok()?.password_prompt().map(str::to_owned);
        let name = record.name.clone();
        (transaction.id == id).then_some(PendingLogin { transaction, prompt, name })
    }

    /// Continues a login with a password. None if user name or password is wrong.
    pub async fn check_password(
        &self,
        view: &ProviderView,
        login: &PendingLogin,
        name: &str,
        password: &str,
        browser: &BrowserContext,
    ) -> Result<Option<NextStep>, LoginError> {
        let connector = self.connector(view, &login.transaction)?;
        let mut requirements = requirements_of_request(&login.transaction.request);
        // A session is checked at each use, as a refresh token is.
        requirements.offline_access |= self.has_sessions();

        let mut checked = connector.check_password(name, password, requirements).await;
        if let Ok(Some(identity)) = &checked
            && let Some(email) = other_known_address(view, &login.transaction.connector, identity)
        {
            // The directory keeps this address if the entry still has it among several.
            checked = connector
                .refresh(ConnectorIdentity { email, ..identity.clone() }, requirements)
                .await;
        }
        if let Err(ConnectorError::Denied(reason)) = &checked {
            // The connector has not told the ID of the account, so only the audit log gets the name.
            let account = AccountRef { connector: &login.transaction.connector, user_id: "" };
            self.record_refusal_because(account, name, reason, &browser.origin).await;
        }
        let Some(identity) = view.check_denial(&login.transaction.request, name, checked)? else {
            return Ok(None);
        };

        let identity = ConnectorIdentity { authenticated_at: Some(self.now()), ..identity };
        let login = &login.transaction;
        if connector.requires_totp() {
            return self.ask_for_code(login, identity, browser).await.map(Some);
        }
        let grant = self.grant_from_connector(view, login, identity, browser)?;
        let signed_in = self.complete_login(view, login, grant, None, browser).await?;
        Ok(Some(NextStep::SignedIn(signed_in)))
    }

    /// Continues a login when the browser returns from the identity provider. `headers` are
    /// as in [`ConnectorCallback`].
    pub async fn handle_callback(
        &self,
        view: &ProviderView,
        login: &PendingLogin,
        parameters: Parameters,
        headers: Vec<(String, String)>,
        browser: &BrowserContext,
    ) -> Result<CallbackOutcome, LoginError> {
        let login = &login.transaction;
        let connector = self.connector(view, login)?;

        let mut times = AssertionTimes::default();
        let result = if !connector.uses_assertions() {
            let ConnectorLoginRequest { callback, nonce, verifier, requirements, .. } =
                connector_login_request(view, login);
            let query = parameters.into_pairs();
            let response =
                ConnectorCallback { callback, query, headers, nonce, verifier, requirements };
            connector.identify(response).await
        } else if parameters.get("error") == "access_denied" {
            Err(ConnectorError::Denied("the identity provider refused the user"))
        } else {
            let (identity, assertion_times) =
                self.fetch_assertion(login, &parameters, browser).await?;
            times = assertion_times;
            Ok(identity)
        };

        if result == Err(ConnectorError::CodeRejected) && !login.is_repeated {
            let now = self.0.server.replica.time();
            let retry = Transaction::new(login.request.clone(), &login.connector, now);
            let retry = Transaction { is_repeated: true, ..retry };
            return self.start_transaction(view, retry).await.map(CallbackOutcome::Retry);
        }

        let address = result.as_ref().map_or_default(|identity| identity.email.clone());
        let result = self.restrict(view, login, &connector, result, browser).await;
        let mut identity = view.check_denial(&login.request, &address, result)?;
        self.enforce_max_age(view, &login.request, &connector, &mut identity)?;

        let mut grant = self.grant_from_connector(view, login, identity, browser)?;
        grant.person.get_or_insert_default().asserted_us = times.issued_us;
        let signed_in = self.complete_login(view, login, grant, times.session_end, browser).await?;
        Ok(CallbackOutcome::SignedIn(signed_in))
    }

    /// Rejects a SAML authentication that is older than the request allows, and fills in a missing
    /// time of authentication. The time comes from the identity provider, because the user could
    /// have removed `prompt` or `max_age` from the URL.
    fn enforce_max_age(
        &self,
        view: &ProviderView,
        request: &AuthorizationRequest,
        connector: &Connector,
        identity: &mut ConnectorIdentity,
    ) -> Result<(), LoginError> {
        let Some(max_age) = request.max_age else { return Ok(()) };
        if connector.is_stale(identity, max_age, self.now()) {
            tracing::warn!(max_age, "sign-in rejected: the authentication is too old");
            view.check_redirect_uri(request)?;
            return Err(view.login_required(request));
        }

        // With `max_age`, the ID token must have `auth_time` (OpenID Connect Core, section 2). Some
        // providers never send one; then this login is the only known authentication.
        identity.authenticated_at.get_or_insert_with(|| self.now());
        Ok(())
    }

    /// Applies the restrictions of a connector to its result, and records a refusal.
    async fn restrict(
        &self,
        view: &ProviderView,
        login: &Transaction,
        connector: &Connector,
        result: Result<ConnectorIdentity, ConnectorError>,
        browser: &BrowserContext,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        if let Err(ConnectorError::Denied(_)) = &result {
            self.record_refusal_of_browser(view, &login.connector, browser).await;
        }
        if let Err(ConnectorError::SecondFactorMissing { user_id, email, reason }) = &result {
            let account = AccountRef { connector: &login.connector, user_id };
            self.record_refusal_because(account, email, reason, &browser.origin).await;
        }
        let identity = result?;
        let result = connector.restrict(identity.clone());
        if let Err(ConnectorError::Denied(reason)) = &result {
            let account = AccountRef { connector: &login.connector, user_id: &identity.user_id };
            self.record_refusal_because(account, &identity.email, reason, &browser.origin).await;
        }
        result
    }

    /// The redirect URI of a connector. None for password connectors.
    pub fn redirect_uri(&self, view: &ProviderView, connector: &str) -> Option<String> {
        let record = view.state.identity().connectors().get(connector)?;
        let opened = self.0.connectors.open(record, self.0.server.data_key()?).ok()?;
        opened.effective_redirect_uri(&view.issuer.endpoint_url("/callback")).map(str::to_owned)
    }

    /// The grant for a user who has just come from the connector.
    pub(super) fn grant_from_connector(
        &self,
        view: &ProviderView,
        login: &Transaction,
        mut identity: ConnectorIdentity,
        browser: &BrowserContext,
    ) -> Result<Grant, LoginError> {
        let key = self.data_key()?;
        if identity.has_groups_overage {
            let resource = format!("login at {}: user:{}", login.connector, identity.email);
            let auditor = &self.0.server.auditor;
            auditor.report_login(LoginProblem::GroupsOverage, &browser.origin, resource);
        }
        let connectors = view.state.identity().connectors();
        drop_groups_of_other_connectors(&mut identity, &login.connector, connectors, key);

        // A browser can hold back the answer that it carries from the identity provider, so such
        // claims count as being from the start of the login.
        let is_direct = self.connector(view, login)?.password_prompt().is_some();
        let asked = if is_direct { view.now } else { LogTime::from_micros(login.started_us()) };
        Ok(grant_of(login, identity, asked, key)?)
    }

    /// Issues the code for a user who has authenticated, and starts or renews the session. Idempotent.
    pub(super) async fn complete_login(
        &self,
        view: &ProviderView,
        login: &Transaction,
        mut grant: Grant,
        session_end: Option<LogTime>,
        browser: &BrowserContext,
    ) -> Result<SignedIn, LoginError> {
        let (cookie, session) =
            self.renew_session(view, login, &grant, session_end, browser)?.unzip();
        grant.session_id = session.as_ref().map_or_default(|it| it.id.clone());
        let response = self.issue_code(view, login, grant, session, browser).await?;
        Ok(SignedIn { response, session: cookie.unwrap_or_default() })
    }

    /// Stores the grant under the authorization code and returns the redirect to the application.
    pub(super) async fn issue_code(
        &self,
        view: &ProviderView,
        login: &Transaction,
        grant: Grant,
        session: Option<BrowserSession>,
        browser: &BrowserContext,
    ) -> Result<BrowserRequest, LoginError> {
        let request = &login.request;
        view.check_redirect_uri(request)?;
        // This comes first, because a directory's lock would yield the address.
        let inheritance = self.check_inheritance(
            view,
            &grant.connector_id,
            grant.person.as_ref(),
            &browser.origin,
        );
        view.check_denial(request, "", inheritance.await)?;
        self.extend_lock(&grant.connector_id, grant.person.as_ref(), &browser.origin).await;

        // A device already has its code, so the redirect contains none.
        let (code, digest, user_code) = if let Some(digest) = &request.device_code_digest {
            (String::new(), hex::decode(digest).unwrap_or_default(), request.state.clone())
        } else {
            let code = login.authorization_code(self.data_key()?)?;
            let digest = token_digest(&code).to_vec();
            (code, digest, String::new())
        };
        let id_source = if view.state.has(Feature::IdSources) {
            self.id_source(view, &grant.connector_id)
        } else {
            String::new()
        };
        let command = IssueCode {
            id_source,
            code_digest: digest.into(),
            grant: Some(grant),
            redirect_uri: request.redirect_uri.clone(),
            challenge: request.challenge.clone(),
            session: session.map(Box::new),
            user_code,
            job_run: String::new(),
        };
        self.execute(command, &browser.origin, browser.deadline).await?;
        Ok(request.success_response(&view.issuer, &code))
    }

    pub(super) fn connector(
        &self,
        view: &ProviderView,
        login: &Transaction,
    ) -> Result<Connector, LoginError> {
        let record = view.state.identity().connectors().get(&login.connector);
        let record = record.ok_or(LoginError::ConnectorUnknown)?;
        let connector = self.0.connectors.open(record, self.data_key()?)?;
        if self.0.server.admits_nobody(&view.state, &record.id, &connector) {
            return Err(ConnectorError::AdmitsNobody.into());
        }
        Ok(connector)
    }

    pub(super) fn data_key(&self) -> Result<&DataKey, LoginError> {
        self.0.server.data_key().ok_or(LoginError::NoDataKey)
    }
}

fn connector_login_request(view: &ProviderView, login: &Transaction) -> ConnectorLoginRequest {
    ConnectorLoginRequest {
        callback: view.issuer.endpoint_url("/callback"),
        connector_id: login.connector.clone(),
        state: login.id.clone(),
        nonce: login.nonce.clone(),
        verifier: login.verifier.clone(),
        requirements: requirements_of_request(&login.request),
        login_hint: login.request.login_hint.clone(),
        select_account: login.request.select_account,
    }
}

pub(super) fn requirements_of_request(request: &AuthorizationRequest) -> LoginRequirements {
    LoginRequirements {
        reauthenticate: request.anew,
        max_age: request.max_age,
        ..requirements_of_scopes(&Scopes::parse(&request.scope))
    }
}

/// The requirements of these scopes.
pub(super) fn requirements_of_scopes(scopes: &Scopes) -> LoginRequirements {
    let groups = scopes.has("groups");
    let offline = scopes.has("offline_access");
    LoginRequirements { groups, offline_access: offline, ..LoginRequirements::default() }
}

/// The grant of a login, without a session.
pub(super) fn grant_of(
    login: &Transaction,
    identity: ConnectorIdentity,
    claimed: LogTime,
    key: &DataKey,
) -> Result<Grant, EncryptionError> {
    Ok(Grant {
        client_id: login.request.client_id.clone(),
        connector_id: login.connector.clone(),
        scopes: Scopes::parse(&login.request.scope).into_texts(),
        nonce: login.request.nonce.clone(),
        signed_in_us: identity.authenticated_at.unwrap_or_default().saturating_mul(1_000_000),
        person: Some(person_record(identity, claimed, key)?),
        session_id: String::new(),
        has_one_time_code: false,
    })
}

/// The identity as it is stored. Its claims are not older than `claimed`.
pub(super) fn person_record(
    identity: ConnectorIdentity,
    claimed: LogTime,
    key: &DataKey,
) -> Result<Person, EncryptionError> {
    let connector_data = identity
        .connector_data
        .map(|connector_data| key.encrypt(CONNECTOR_DATA_PURPOSE, &connector_data))
        .transpose()?;
    Ok(Person {
        user_id: identity.user_id,
        username: identity.username,
        preferred_username: identity.preferred_username,
        email: identity.email,
        email_verified: identity.email_verified,
        groups: identity.groups,
        memory_sealed: connector_data.unwrap_or_default().into(),
        password_changed_us: identity.password_changed_us,
        claimed_us: claimed.as_micros(),
        asserted_us: 0,
        directory_server: identity.directory_server.unwrap_or_default(),
        other_names: identity.other_names,
    })
}

/// The address of the last login, if a user of a directory now has another one.
fn other_known_address(
    view: &ProviderView,
    connector: &str,
    identity: &ConnectorIdentity,
) -> Option<String> {
    identity.directory_server.as_ref()?;
    let account = view
        .state
        .accounts()
        .stored_account(AccountRef { connector, user_id: &identity.user_id })?;
    let known =
        current_address(account).filter(|it| !it.is_passed_on && it.email != identity.email)?;
    Some(known.email.clone())
}

/// The identity of a stored person, who has authenticated at `signed_in_us`.
pub(super) fn connector_identity(
    person: Option<&Person>,
    signed_in_us: u64,
    key: &DataKey,
) -> Result<ConnectorIdentity, EncryptionError> {
    let person = person.cloned().unwrap_or_default();
    let connector_data = match person.memory_sealed.as_ref() {
        [] => None,
        sealed => Some(key.decrypt(CONNECTOR_DATA_PURPOSE, sealed)?),
    };
    let signed_in_seconds = signed_in_us / 1_000_000;

    Ok(ConnectorIdentity {
        user_id: person.user_id,
        username: person.username,
        preferred_username: person.preferred_username,
        email: person.email,
        email_verified: person.email_verified,
        groups: person.groups,
        connector_data,
        authenticated_at: (signed_in_seconds > 0).then_some(signed_in_seconds),
        password_changed_us: person.password_changed_us,
        other_names: person.other_names,
        directory_server: None,
        has_groups_overage: false,
    })
}
