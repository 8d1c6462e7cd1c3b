//! Connectors, with which the built-in OpenID Connect provider authenticates users at other
//! identity providers, as in Dex. Independent of Raft and of the HTTP server.
//!
//! A password connector checks a user name and a password. A redirect connector sends the browser
//! to the identity provider, which redirects it back to the callback.

mod check;
mod config_object;
mod error;
mod ldap;
mod mock;
mod oidc;
mod restrictions;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

pub use self::check::{CheckReport, CheckStep};
use self::config_object::ConfigObject;
use self::error::invalid_setting;
pub use self::error::{ConnectorConfigError, ConnectorError};
use self::ldap::LdapConnector;
pub use self::ldap::{MessageDecoder, MessageError};
use self::mock::MockPassword;
use self::oidc::OidcConnector;
use self::restrictions::Restrictions;
pub use self::restrictions::{drop_reserved_groups, reserved_group_prefix};
use crate::net::client_tls::TrustedRoots;
use crate::runtime::clock::Clock;

/// Default label of the user name field.
const DEFAULT_PROMPT: &str = "Username";

/// For a request to an identity provider: browsers and applications often time out after 10 s,
/// without an error message.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Clone, PartialEq, Eq)]
pub struct ConnectorIdentity {
    /// Permanent ID of the user at the identity provider.
    pub user_id: String,
    /// Display name.
    pub username: String,
    /// Empty if there is none.
    pub preferred_username: String,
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

/// How users authenticate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginMethod {
    /// With user name and password on this server's login page.
    Password {
        /// Label of the user name field.
        prompt: String,
    },
    /// At the identity provider, which redirects the browser back.
    Redirect,
}

/// Requirements of the application for one login.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoginRequirements {
    pub groups: bool,
    /// Whether [`Connector::refresh`] must work later (`offline_access`).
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
    pub nonce: String,
    pub verifier: String,
    pub requirements: LoginRequirements,
}

/// Options for all connectors of this replica.
#[derive(Clone, Debug)]
pub struct ConnectorOptions {
    /// Allow `mockPassword` and `mockCallback`.
    pub allow_mocks: bool,
    /// Default CA certificates.
    pub roots: TrustedRoots,
    pub clock: Arc<dyn Clock>,
}

/// A connector with a valid configuration. Cheap to clone. Caches the provider's metadata, so reuse
/// it.
#[derive(Clone)]
pub struct Connector(Arc<Inner>);

struct Inner {
    backend: ConnectorBackend,
    restrictions: Restrictions,
    warnings: Vec<String>,
}

enum ConnectorBackend {
    Ldap(LdapConnector),
    Oidc(Box<OidcConnector>),
    MockPassword(MockPassword),
    MockCallback,
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}

pub fn parse_config(config: &str) -> Result<Value, ConnectorConfigError> {
    serde_json::from_str(config).map_err(|error| {
        let reason = if error.is_eof() {
            "unexpected end of JSON input".to_owned()
        } else {
            format!("invalid JSON at line {}, column {}", error.line(), error.column())
        };
        ConnectorConfigError::InvalidJson(reason)
    })
}

impl Connector {
    /// Validates `config` and creates the connector. Makes no network requests.
    pub fn new(
        kind: &str,
        config: &Value,
        options: &ConnectorOptions,
    ) -> Result<Connector, ConnectorConfigError> {
        let open = |build: fn(
            &mut ConfigObject<'_>,
            &ConnectorOptions,
        ) -> Result<ConnectorBackend, ConnectorConfigError>| {
            let mut form = ConfigObject::new(config)?;
            let restrictions = Restrictions::new(&mut form)?;
            let way = build(&mut form, options)?;
            form.warn_unknown_keys();
            Ok::<_, ConnectorConfigError>(Inner {
                backend: way,
                restrictions,
                warnings: form.warnings(),
            })
        };
        let inner = match kind {
            "ldap" => open(|form, options| {
                Ok(ConnectorBackend::Ldap(LdapConnector::new(form, options)?))
            })?,
            "oidc" => open(|form, options| {
                Ok(ConnectorBackend::Oidc(Box::new(OidcConnector::new(form, options)?)))
            })?,
            "mockPassword" => {
                open(|form, _| Ok(ConnectorBackend::MockPassword(MockPassword::new(form)?)))?
            }
            "mockCallback" => open(|_, _| Ok(ConnectorBackend::MockCallback))?,
            "saml" | "samlExperimental" | "oauth" | "github" | "gitlab" | "google"
            | "microsoft" | "bitbucket-cloud" | "linkedin" | "openshift" | "keystone"
            | "authproxy" | "atlassian-crowd" | "gitea" => {
                return Err(ConnectorConfigError::NotSupported(kind.to_owned()));
            }
            _ => return Err(ConnectorConfigError::UnknownType(kind.to_owned())),
        };
        if matches!(
            inner.backend,
            ConnectorBackend::MockPassword(_) | ConnectorBackend::MockCallback
        ) && !options.allow_mocks
        {
            let reason = "mock connectors are for tests only: to allow them, start every replica \
                          with --allow-mock-connectors";
            return Err(invalid_setting(reason));
        }
        if inner.restrictions.needs_groups() && !inner.backend.has_groups() {
            let reason = "allowedGroups needs groupSearch or insecureEnableGroups: without them \
                          users have no groups";
            return Err(invalid_setting(reason));
        }
        Ok(Connector(Arc::new(inner)))
    }

    pub fn warnings(&self) -> &[String] {
        &self.0.warnings
    }

    /// Missing settings that restrict e-mail addresses and groups. Without them, the operator of
    /// the identity provider can sign in as a user of another connector.
    pub fn missing_restrictions(&self) -> Vec<&'static str> {
        let restrictions = &self.0.restrictions;
        let mut missing = Vec::new();
        if restrictions.allows_any_email() {
            missing.push("allowedEmailDomains");
        }
        if restrictions.allows_any_group() && self.0.backend.has_groups() {
            missing.push("groupPrefix");
        }
        missing
    }

    /// The redirect URI that is used, where `callback` is this server's.
    pub fn effective_redirect_uri<'a>(&'a self, callback: &'a str) -> &'a str {
        match &self.0.backend {
            ConnectorBackend::Oidc(oidc) => oidc.effective_redirect_uri(callback),
            ConnectorBackend::Ldap(_)
            | ConnectorBackend::MockPassword(_)
            | ConnectorBackend::MockCallback => callback,
        }
    }

    /// The configured redirect URI, if it must be this server's.
    pub fn required_redirect_uri(&self) -> Option<&str> {
        match &self.0.backend {
            ConnectorBackend::Oidc(oidc) => oidc.required_redirect_uri(),
            ConnectorBackend::Ldap(_)
            | ConnectorBackend::MockPassword(_)
            | ConnectorBackend::MockCallback => None,
        }
    }

    pub fn login_method(&self) -> LoginMethod {
        match &self.0.backend {
            ConnectorBackend::Ldap(ldap) => {
                LoginMethod::Password { prompt: ldap.prompt().to_owned() }
            }
            ConnectorBackend::MockPassword(_) => {
                LoginMethod::Password { prompt: DEFAULT_PROMPT.to_owned() }
            }
            ConnectorBackend::Oidc(_) | ConnectorBackend::MockCallback => LoginMethod::Redirect,
        }
    }

    /// Tries the requests of a login that need no user's credentials. `callback` is this server's
    /// redirect URI, if it has an issuer. An LDAP connector also searches the login name `user`.
    pub async fn check(&self, callback: Option<&str>, user: Option<&str>) -> CheckReport {
        let mut report = match &self.0.backend {
            ConnectorBackend::Ldap(ldap) => ldap.check(user, &self.0.restrictions).await,
            ConnectorBackend::Oidc(oidc) => oidc.check(callback).await,
            ConnectorBackend::MockPassword(_) | ConnectorBackend::MockCallback => {
                CheckReport::default()
            }
        };
        if let Some(found) = report.user.take() {
            report.user = report.record("apply the restrictions", self.0.restrictions.apply(found));
        }
        report
    }

    /// Whether [`Connector::check`] can search a user.
    pub fn can_search_users(&self) -> bool {
        matches!(self.0.backend, ConnectorBackend::Ldap(_))
    }

    /// Checks user name and password. None if one of them is wrong.
    pub async fn check_password(
        &self,
        login: &str,
        password: &str,
        wants: LoginRequirements,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        let Inner { backend: way, restrictions, .. } = &*self.0;
        let wants =
            LoginRequirements { groups: wants.groups || restrictions.needs_groups(), ..wants };
        let found = match way {
            ConnectorBackend::Ldap(ldap) => {
                let found = ldap.check_password(login, password, wants).await?;
                found.inspect(|_| ldap.log_ambiguous_names(restrictions))
            }
            ConnectorBackend::MockPassword(mock) => mock.check_password(login, password),
            ConnectorBackend::Oidc(_) | ConnectorBackend::MockCallback => {
                return Err(unsupported_method("redirect logins only"));
            }
        };
        found.map(|identity| restrictions.apply(identity)).transpose()
    }

    /// The authorization URL for the browser.
    pub async fn login_url(
        &self,
        departure: ConnectorLoginRequest,
    ) -> Result<String, ConnectorError> {
        match &self.0.backend {
            ConnectorBackend::Oidc(oidc) => with_timeout(oidc.login_url(departure)).await,
            ConnectorBackend::MockCallback => mock::callback_url(&departure)
                .ok_or_else(|| unsupported_method("only a URL as redirect URI")),
            ConnectorBackend::Ldap(_) | ConnectorBackend::MockPassword(_) => {
                Err(unsupported_method("password logins only"))
            }
        }
    }

    /// Handles the callback and returns the identity of the user.
    pub async fn handle_callback(
        &self,
        arrival: ConnectorCallback,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        let identity = match &self.0.backend {
            ConnectorBackend::Oidc(oidc) => with_timeout(oidc.handle_callback(arrival)).await?,
            ConnectorBackend::MockCallback => mock::mock_identity(mock::GROUPS),
            ConnectorBackend::Ldap(_) | ConnectorBackend::MockPassword(_) => {
                return Err(unsupported_method("password logins only"));
            }
        };
        self.0.restrictions.apply(identity)
    }

    /// Refreshes the identity. None if the identity provider no longer knows the user, and
    /// [`ConnectorError::Denied`] if the user may no longer sign in.
    pub async fn refresh(
        &self,
        known: ConnectorIdentity,
        wants: LoginRequirements,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        let Inner { backend: way, restrictions, .. } = &*self.0;
        let wants =
            LoginRequirements { groups: wants.groups || restrictions.needs_groups(), ..wants };
        let known = restrictions.remove_prefix(known);
        let found = match way {
            ConnectorBackend::Ldap(ldap) => with_timeout(ldap.refresh(known, wants)).await?,
            ConnectorBackend::Oidc(oidc) => with_timeout(oidc.refresh(known, wants)).await?,
            ConnectorBackend::MockPassword(_) | ConnectorBackend::MockCallback => Some(known),
        };
        found.map(|identity| restrictions.apply(identity)).transpose()
    }
}

impl ConnectorBackend {
    /// Whether identities have groups.
    fn has_groups(&self) -> bool {
        match self {
            ConnectorBackend::Ldap(ldap) => ldap.has_groups(),
            ConnectorBackend::Oidc(oidc) => oidc.has_groups(),
            ConnectorBackend::MockCallback => true,
            ConnectorBackend::MockPassword(_) => false,
        }
    }
}

fn with_timeout<T>(
    request: impl Future<Output = Result<T, ConnectorError>>,
) -> impl Future<Output = Result<T, ConnectorError>> {
    // Boxed, because the future is large.
    let request = tokio::time::timeout(REQUEST_TIMEOUT, Box::pin(request));
    let timeout = ConnectorError::Unavailable("timed out");
    async move { request.await.unwrap_or(Err(timeout)) }
}

/// The connector does not support this login method.
fn unsupported_method(what: &str) -> ConnectorError {
    ConnectorError::InvalidConfig(format!("the connector supports {what}"))
}

#[cfg(test)]
mod tests;
