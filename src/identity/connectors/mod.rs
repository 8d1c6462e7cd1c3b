//! Connectors, with which the built-in OpenID Connect provider authenticates users at other
//! identity providers, as in Dex. Independent of Raft and of the HTTP server.
//!
//! A type of connector is a module that implements the traits of `interface`, and a row in `TYPES`.
//! [`Connector`] adds what all types share: restrictions, limits, timeouts and warnings.

mod authproxy;
pub mod check;
mod config_object;
mod connector;
mod crowd;
mod error;
mod interface;
mod keystone;
mod ldap;
mod limits;
mod mock;
mod oauth2;
mod oidc;
mod rest;
mod restrictions;
pub mod saml;

use std::sync::Arc;
use std::time::Duration;

use muster_base::net::client_tls::TrustedRoots;
use muster_base::runtime::clock::Clock;

pub use self::check::{CheckReport, CheckStep};
use self::config_object::ConfigObject;
pub use self::config_object::parse_config;
pub use self::connector::Connector;
pub use self::error::{ConnectorConfigError, ConnectorError};
use self::interface::LoginMethod;
pub use self::interface::{
    BrowserRequest, ConnectorCallback, ConnectorIdentity, ConnectorLoginRequest, LoginRequirements,
    VerifiedAssertion,
};
pub use self::ldap::{MessageDecoder, MessageError};
pub use self::restrictions::{drop_reserved_groups, reserved_group_prefix};

/// The supported types of connectors, by their name in Dex.
const TYPES: &[(&str, Constructor)] = &[
    ("ldap", ldap::create),
    ("oidc", oidc::create),
    ("saml", saml::create),
    ("samlExperimental", saml::create),
    ("microsoft", oauth2::microsoft::create),
    ("google", oauth2::google::create),
    ("github", oauth2::github::create),
    ("gitlab", oauth2::gitlab::create),
    ("oauth", oauth2::generic::create),
    ("gitea", oauth2::gitea::create),
    ("bitbucket-cloud", oauth2::bitbucket::create),
    ("linkedin", oauth2::linkedin::create),
    ("openshift", oauth2::openshift::create),
    ("keystone", keystone::create),
    ("atlassian-crowd", crowd::create),
    ("authproxy", authproxy::create),
    ("mockCallback", mock::create_callback),
    ("mockPassword", mock::create_password),
];

/// Reads and validates the settings of one type. Makes no network requests.
type Constructor =
    fn(&mut ConfigObject<'_>, &ConnectorOptions) -> Result<LoginMethod, ConnectorConfigError>;

/// Default label of the user name field.
const DEFAULT_PROMPT: &str = "Username";

/// For a request to an identity provider: browsers and applications often time out after 10 s,
/// without an error message.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// Options for all connectors of this replica.
#[derive(Clone, Debug)]
pub struct ConnectorOptions {
    /// Allow `mockPassword` and `mockCallback`.
    pub allow_mocks: bool,
    /// Default CA certificates.
    pub roots: TrustedRoots,
    pub clock: Arc<dyn Clock>,
}

fn with_timeout<T>(
    request: impl Future<Output = Result<T, ConnectorError>>,
) -> impl Future<Output = Result<T, ConnectorError>> {
    // Boxed, because the future is large.
    let request = tokio::time::timeout(REQUEST_TIMEOUT, Box::pin(request));
    let timeout = ConnectorError::Unavailable("timed out");
    async move { request.await.unwrap_or(Err(timeout)) }
}

#[cfg(test)]
mod tests;
