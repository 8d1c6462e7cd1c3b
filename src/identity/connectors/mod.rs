//! Connectors, with which the built-in OpenID Connect provider authenticates users at other
//! identity providers, as in Dex. Independent of Raft and of the HTTP server.
//!
//! A type of connector is a module that implements the traits of `interface`, and a case of
//! [`ConnectorType`].
//! [`Connector`] adds what all types share: restrictions, limits, timeouts and warnings.

mod authproxy;
pub mod check;
mod config_object;
mod connector;
mod crowd;
pub mod directory;
mod error;
mod faults;
mod id_source;
mod ignored_restrictions;
mod interface;
pub mod job;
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
use muster_state::identity::connector_type::ConnectorType;

pub use self::check::{CheckReport, CheckStep};
use self::config_object::ConfigObject;
pub use self::config_object::{UNKNOWN_KEY, parse_config};
pub use self::connector::Connector;
pub use self::error::{ConnectorConfigError, ConnectorError};
pub use self::faults::ConnectorSet;
pub use self::id_source::{NEW_IDS, id_source};
pub use self::ignored_restrictions::restrictions_beside_config;
use self::interface::LoginMethod;
pub use self::interface::{
    BrowserRequest, ConnectorCallback, ConnectorIdentity, ConnectorLoginRequest, LoginRequirements,
    VerifiedAssertion,
};
pub use self::ldap::{MessageDecoder, MessageError};
pub use self::restrictions::{
    GroupAffixes, INHERITED_ROLES, UNVERIFIED, drop_reserved_groups, reserved_group_prefix,
};

fn constructor(kind: ConnectorType) -> Constructor {
    match kind {
        ConnectorType::Ldap => ldap::create,
        ConnectorType::Oidc => oidc::create,
        ConnectorType::Saml => saml::create,
        ConnectorType::Microsoft => oauth2::microsoft::create,
        ConnectorType::Google => oauth2::google::create,
        ConnectorType::Github => oauth2::github::create,
        ConnectorType::Gitlab => oauth2::gitlab::create,
        ConnectorType::Oauth => oauth2::generic::create,
        ConnectorType::Gitea => oauth2::gitea::create,
        ConnectorType::Bitbucket => oauth2::bitbucket::create,
        ConnectorType::Linkedin => oauth2::linkedin::create,
        ConnectorType::Openshift => oauth2::openshift::create,
        ConnectorType::Keystone => keystone::create,
        ConnectorType::Crowd => crowd::create,
        ConnectorType::Authproxy => authproxy::create,
        ConnectorType::Job => job::create,
        ConnectorType::MockCallback => mock::create_callback,
        ConnectorType::MockPassword => mock::create_password,
    }
}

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
