//! Single sign-on. A login starts a browser session, with which further applications get their
//! codes. The cookie is a secret, and the replicated session has its digest as its ID.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use muster_actors::context::connector_cache::drop_groups_of_other_connectors;
use muster_identity::connectors::{BrowserRequest, Connector, ConnectorIdentity};
use muster_identity::subject::subject;
use muster_log::{BrowserSession, Grant, RejectionKind};
use muster_replica::CallError;
use muster_state::LogTime;
use muster_state::identity::grants::{grant_id_of, principal_of};
use muster_state::secret::token_digest;

use super::authorization_request::AuthorizationRequest;
use super::login::{connector_identity, grant_of, requirements_of_request};
use super::tokens::{id_lifetime, refresh_lifetime};
use super::transaction::Transaction;
use super::{BrowserContext, LoginError, Provider, ProviderView};

/// The session cookie of a browser whose user has signed out.
pub const SIGNED_OUT: &str = "signed-out";
/// Associated data of session cookies.
const COOKIE_PURPOSE: &str = "browser session";
/// Seconds for which the answer of a connector that redirects is reused. After that, the browser
/// passes through the identity provider again, so that its changes of users and groups apply.
const CONFIRMED_TIME: Duration = Duration::from_mins(5);
const USER_AGENT_CHARS_MAX: usize = 200;

fn session_id(cookie: &str) -> String {
    grant_id_of(&token_digest(cookie))
}

/// Whether two sessions have the same account and the same address.
fn has_same_user(one: &BrowserSession, other: &BrowserSession) -> bool {
    let one_id = one.person.as_ref().map(|person| &person.user_id);
    let other_id = other.person.as_ref().map(|person| &person.user_id);
    one.connector_id == other.connector_id
        && one_id == other_id
        && principal_of(one.person.as_ref()) == principal_of(other.person.as_ref())
}

impl ProviderView {
    /// The session of a cookie, if it can serve further logins.
    pub fn session(&self, cookie: &str) -> Option<&BrowserSession> {
        let session = self.session_to_end(cookie).filter(|it| self.now <= it.ends())?;
        self.state.identity().connectors().get(&session.connector_id).and(Some(session))
    }

    /// The session of a cookie, if tokens of its logins may still be valid.
    pub fn session_to_end(&self, cookie: &str) -> Option<&BrowserSession> {
        self.session_by_id(&session_id(cookie))
    }

    /// Whether the session of a cookie was ended, by its user or by an administrator.
    pub(super) fn is_signed_out(&self, cookie: &str) -> bool {
        cookie == SIGNED_OUT
            || self.state.identity().revoked_grants().contains_session(&session_id(cookie))
    }

    pub fn session_by_id(&self, id: &str) -> Option<&BrowserSession> {
        self.state.identity().sign_ins().sessions.get(id, self.now)
    }

    /// Whether the request accepts the user of `session` without a new authentication.
    fn is_accepted(
        &self,
        session: &BrowserSession,
        request: &AuthorizationRequest,
        hint: &str,
    ) -> bool {
        let signed_in = session.signed_in();
        let is_recent =
            request.max_age.is_none_or(|age| self.now < signed_in + Duration::from_secs(age));
        let user_id = session.person.as_ref().map_or("", |it| it.user_id.as_str());
        let is_hinted = hint.is_empty()
            || self
                .verify_hint(hint)
                .is_some_and(|it| it.sub == subject(user_id, &session.connector_id));
        let connector = self.state.identity().connectors().get(&session.connector_id);
        // The connector's restrictions may have changed.
        let is_unchanged = connector.is_some_and(|it| it.version == session.connector_version);
        !request.anew && !request.select_account && is_recent && is_hinted && is_unchanged
    }
}

impl Provider {
    pub(super) fn has_sessions(&self) -> bool {
        !self.0.server.config.sso_lifetime.is_zero()
    }

    /// The cookie and the session of a user who has come from the connector. None without single
    /// sign-on. The browser's session is continued if it belongs to the same user. Otherwise the
    /// new session lists the previous one, so that a logout ends both.
    pub(super) fn renew_session(
        &self,
        view: &ProviderView,
        login: &Transaction,
        grant: &Grant,
        end: Option<LogTime>,
        browser: &BrowserContext,
    ) -> Result<Option<(String, BrowserSession)>, LoginError> {
        if !self.has_sessions() {
            return Ok(None);
        }

        let record = view.state.identity().connectors().get(&login.connector);
        let connector = self.connector(view, login)?;
        let mut person = grant.person.clone().unwrap_or_default();
        if connector.password_prompt().is_none() && !connector.uses_assertions() {
            // Refresh tokens of identity providers may rotate, so only one grant can have each.
            person.memory_sealed.clear();
        }

        let configured_end =
            view.now + Duration::from_secs(self.0.server.config.sso_lifetime.as_secs());
        let user_agent = browser.user_agent.chars().filter(|c| !c.is_control());
        let session = BrowserSession {
            connector_id: login.connector.clone(),
            connector_version: record.map_or(0, |it| it.version),
            person: Some(person),
            has_groups: requirements_of_request(&login.request).groups
                || connector.uses_assertions(),
            signed_in_us: grant.signed_in_us,
            has_one_time_code: grant.has_one_time_code,
            ends_us: end.map_or(configured_end, |end| end.min(configured_end)).as_micros(),
            kept_us: (configured_end
                + Duration::from_secs(id_lifetime(view).max(refresh_lifetime(view)).as_secs()))
            .as_micros(),
            address: browser.address.clone(),
            user_agent: user_agent.take(USER_AGENT_CHARS_MAX).collect(),
            ..BrowserSession::default()
        };

        // A copy of the earlier cookie must not gain the factor that the user has just added. A changed
        // connector may demand such a factor at its provider.
        let is_continued = view.session(&browser.session).is_some_and(|current| {
            has_same_user(current, &session)
                && current.has_one_time_code == session.has_one_time_code
                && current.connector_version == session.connector_version
        });
        let cookie = if is_continued { browser.session.clone() } else { self.new_cookie(login)? };
        let id = session_id(&cookie);
        let mut earlier_ids = self.earlier_sessions(view, browser)?;
        earlier_ids.retain(|earlier| *earlier != id);
        Ok(Some((cookie, BrowserSession { id, earlier_ids, ..session })))
    }

    /// Derived from the login, so that a repetition gets the same session.
    fn new_cookie(&self, login: &Transaction) -> Result<String, LoginError> {
        Ok(URL_SAFE_NO_PAD
            .encode(self.data_key()?.encrypt_deterministic(COOKIE_PURPOSE, &login.id)?))
    }

    /// The IDs of the sessions whose cookie a new one replaces. A login in another tab may just have
    /// started one, of which the browser does not know yet.
    fn earlier_sessions(
        &self,
        view: &ProviderView,
        browser: &BrowserContext,
    ) -> Result<Vec<String>, LoginError> {
        let mut ids = Vec::new();
        if let Some(last) = view.session_to_end(&browser.session) {
            ids.extend(last.earlier_ids.iter().chain([&last.id]).cloned());
        }
        let key = self.data_key()?;
        let now = self.0.server.replica.time();
        for login in
            browser.logins.iter().filter_map(|sealed| Transaction::decrypt(sealed, key, now))
        {
            ids.push(session_id(&self.new_cookie(&login)?));
        }
        Ok(ids)
    }

    /// Issues a code with the browser's session at `connector`, and returns the redirect to the
    /// application. None if the user must go to the connector. `hint` is the `id_token_hint`.
    pub async fn resume_session(
        &self,
        view: &ProviderView,
        connector: &str,
        request: &AuthorizationRequest,
        hint: &str,
        browser: &BrowserContext,
    ) -> Result<Option<BrowserRequest>, LoginError> {
        let Some(session) = view.session(&browser.session) else { return Ok(None) };
        let can_resume = self.has_sessions()
            && session.connector_id == connector
            && view.is_accepted(session, request, hint);
        if !can_resume {
            return Ok(None);
        }

        let login = Transaction::new(request.clone(), connector, self.0.server.replica.time());
        let connector = self.connector(view, &login)?;
        let Some((identity, claimed)) =
            self.current_identity(view, session, &connector, request).await?
        else {
            return Ok(None);
        };

        let grant = grant_of(&login, identity, claimed, self.data_key()?)?;
        let grant = Grant {
            session_id: session.id.clone(),
            has_one_time_code: session.has_one_time_code,
            ..grant
        };
        if self.lacks_one_time_code(view, &grant) {
            return Ok(None);
        }
        match self.issue_code(view, &login, grant, None, browser).await {
            // The session has just ended, or the user's address has changed.
            Err(LoginError::Call(CallError::Rejected(it)))
                if it.kind() == RejectionKind::GrantInvalid =>
            {
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// The user of a session, and the time of the claims. A directory is asked each time.
    /// None if only a new login can tell.
    async fn current_identity(
        &self,
        view: &ProviderView,
        session: &BrowserSession,
        connector: &Connector,
        request: &AuthorizationRequest,
    ) -> Result<Option<(ConnectorIdentity, LogTime)>, LoginError> {
        let key = self.data_key()?;
        let needs = requirements_of_request(request);
        let Ok(known) = connector_identity(session.person.as_ref(), session.signed_in_us, key)
        else {
            return Ok(None);
        };

        if !known.email_verified && !known.email.is_empty() {
            return Ok(None);
        }
        if known.connector_data.is_some() && !connector.uses_assertions() {
            let authenticated_at = known.authenticated_at;
            // After an error, the login at the connector tells the user what is wrong.
            let Ok(Some(mut identity)) = connector.refresh(known, needs).await else {
                return Ok(None);
            };
            let connectors = view.state.identity().connectors();
            drop_groups_of_other_connectors(&mut identity, &session.connector_id, connectors, key);
            return Ok(Some((ConnectorIdentity { authenticated_at, ..identity }, view.now)));
        }

        let is_old = session.confirmed() + CONFIRMED_TIME < view.now;
        let needs_refresh_token = needs.offline_access && !connector.uses_assertions();
        let can_redirect = connector.password_prompt().is_none() && !request.is_silent;
        let lacks_groups = needs.groups && !session.has_groups;
        let should_redirect = can_redirect && (is_old || needs_refresh_token);
        if lacks_groups || should_redirect {
            return Ok(None);
        }
        Ok(Some((known, session.confirmed())))
    }
}
