//! The traits that a type of connector implements, and the values that they exchange.

use std::fmt;

use async_trait::async_trait;

use super::directory::SearchableDirectory;
use super::faults::MissingRestriction;
use super::job::JobConnector;
use super::restrictions::Restrictions;
use super::{CheckReport, ConnectorError};

/// How the users of a connector authenticate.
pub(super) enum LoginMethod {
    Password(Box<dyn PasswordConnector>),
    Redirect(Box<dyn RedirectConnector>),
    Assertion(Box<dyn AssertionConnector>),
    Token(Box<JobConnector>),
}

impl LoginMethod {
    pub(super) fn source(&self) -> &dyn IdentitySource {
        match self {
            LoginMethod::Password(connector) => &**connector,
            LoginMethod::Redirect(connector) => &**connector,
            LoginMethod::Assertion(connector) => &**connector,
            LoginMethod::Token(connector) => &**connector,
        }
    }
}

/// What all connectors do, with either login method.
#[async_trait]
pub(super) trait IdentitySource: Send + Sync {
    /// Whether identities have groups.
    fn has_groups(&self) -> bool;

    /// A setting of this type with which the connector would admit people whom it does not name.
    fn fault(&self) -> Option<&'static str> {
        None
    }

    /// The addresses that belong to several users, none of whom can sign in.
    async fn shared_addresses(&self) -> Result<Vec<String>, ConnectorError> {
        Ok(Vec::new())
    }

    /// The current identity of a user. None if the identity provider no longer knows the user.
    /// Called only for identities with `connector_data`. The default does not ask the provider.
    async fn refresh(
        &self,
        known: ConnectorIdentity,
        _requirements: LoginRequirements,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        Ok(Some(known))
    }

    /// Tries the requests of a login that need no user's credentials.
    async fn check(&self, _request: CheckRequest<'_>) -> CheckReport {
        CheckReport::default()
    }

    /// Whether `check` can search a user.
    fn can_search_users(&self) -> bool {
        false
    }

    fn as_directory(&self) -> Option<&dyn SearchableDirectory> {
        None
    }
}

/// Checks the user name and the password from this server's login page.
#[async_trait]
pub(super) trait PasswordConnector: IdentitySource {
    /// Label of the user name field.
    fn prompt(&self) -> &str;

    /// None if the user name or the password is wrong. The caller applies the restrictions.
    async fn check_password(
        &self,
        login: &str,
        password: &str,
        requirements: LoginRequirements,
        restrictions: &Restrictions,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError>;
}

/// Sends the browser to the identity provider, which redirects it back to the callback.
#[async_trait]
pub(super) trait RedirectConnector: IdentitySource {
    /// The authorization URL for the browser.
    async fn login_url(&self, request: ConnectorLoginRequest) -> Result<String, ConnectorError>;

    async fn handle_callback(
        &self,
        response: ConnectorCallback,
    ) -> Result<ConnectorIdentity, ConnectorError>;

    /// The redirect URI that is used, where `callback` is this server's.
    fn effective_redirect_uri<'a>(&'a self, callback: &'a str) -> &'a str {
        callback
    }

    /// The configured redirect URI, if it must be this server's.
    fn required_redirect_uri(&self) -> Option<&str> {
        None
    }

    /// For a service where anybody may register: the absent setting that would keep strangers out.
    fn missing_restriction(&self) -> Option<MissingRestriction> {
        None
    }
}

/// Sends the browser to the identity provider, which lets it post a signed assertion to the
/// callback. That request comes from another site, and so without the cookie of the login.
#[async_trait]
pub(super) trait AssertionConnector: IdentitySource {
    /// The request for the browser. Its response must refer to `request.state`.
    async fn login_request(
        &self,
        request: ConnectorLoginRequest,
        relay_state: &str,
    ) -> Result<BrowserRequest, ConnectorError>;

    /// Verifies the posted `response` to the login `state`. The caller rejects a second use.
    async fn verify(
        &self,
        callback: &str,
        state: &str,
        response: &str,
    ) -> Result<VerifiedAssertion, ConnectorError>;

    /// The configured application, if `response` names this connector's provider and answers no
    /// request. Nothing is verified: the application starts a login of its own.
    async fn portal_application(&self, response: &str) -> Option<String>;

    /// This server's metadata for the identity provider, as XML.
    fn metadata(&self, callback: &str) -> String;

    /// The configured redirect URI, which must be this server's.
    fn required_redirect_uri(&self) -> Option<&str>;
}

/// How a browser gets to the identity provider, or back to the application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BrowserRequest {
    Redirect(String),
    Post { url: String, fields: Vec<(&'static str, String)> },
}

/// Times are in seconds since the Unix epoch.
#[derive(Clone, Debug)]
pub struct VerifiedAssertion {
    pub identity: ConnectorIdentity,
    /// Unique among the assertions of all identity providers.
    pub id: String,
    pub issued_at: u64,
    /// When the identity provider wants the user's session to end.
    pub session_expires_at: Option<u64>,
}

#[derive(Clone, Copy)]
pub(super) struct CheckRequest<'a> {
    /// This server's redirect URI, if it has an issuer.
    pub(super) callback: Option<&'a str>,
    /// A login name to search.
    pub(super) user: Option<&'a str>,
    pub(super) restrictions: &'a Restrictions,
}

#[derive(Clone, PartialEq, Eq)]
pub struct ConnectorIdentity {
    /// Permanent ID of the user at the identity provider.
    pub user_id: String,
    /// Display name.
    pub username: String,
    /// Empty if there is none.
    pub preferred_username: String,
    /// Login names and further addresses, by which an administrator may name the user.
    pub other_names: Vec<String>,
    /// The LDAP server that has responded. Other servers of the directory may lag behind it.
    pub directory_server: Option<String>,
    /// Identifies the user in Pachyderm.
    pub email: String,
    pub email_verified: bool,
    pub groups: Vec<String>,
    /// Secret data with which the connector refreshes the identity, or none if it cannot. Each
    /// refresh may return new data.
    pub connector_data: Option<String>,
    /// Time of the authentication in seconds since the Unix epoch, if known.
    pub authenticated_at: Option<u64>,
    /// Last change of the password in microseconds since the Unix epoch; 0 if unknown.
    pub password_changed_us: u64,
    /// The identity provider omitted the groups, because there are too many.
    pub has_groups_overage: bool,
}

impl fmt::Debug for ConnectorIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ConnectorIdentity")
    }
}

/// Requirements of the application for one login.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoginRequirements {
    pub groups: bool,
    /// Whether a refresh must work later (`offline_access`).
    pub offline_access: bool,
    /// Whether the user must authenticate again, despite a session at the identity provider
    /// (`prompt=login`).
    pub reauthenticate: bool,
    /// Maximum seconds since the last authentication.
    pub max_age: Option<u64>,
}

#[derive(Clone)]
pub struct ConnectorLoginRequest {
    /// This server's redirect URI, `/callback` below its issuer.
    pub callback: String,
    pub connector_id: String,
    pub state: String,
    /// The nonce that the ID token must contain.
    pub nonce: String,
    /// The PKCE verifier.
    pub verifier: String,
    pub requirements: LoginRequirements,
    /// The expected user, or empty.
    pub login_hint: String,
    /// Whether the user must select an account (`prompt=select_account`).
    pub select_account: bool,
}

/// A callback from an identity provider, with the values of its authorization request.
#[derive(Clone)]
pub struct ConnectorCallback {
    pub callback: String,
    /// The decoded query of the callback.
    pub query: Vec<(String, String)>,
    /// The headers of a request to `/callback/CONNECTOR`, with names in lower case. Empty for any other
    /// path, which an authenticating proxy does not guard.
    pub headers: Vec<(String, String)>,
    pub nonce: String,
    pub verifier: String,
    pub requirements: LoginRequirements,
}
