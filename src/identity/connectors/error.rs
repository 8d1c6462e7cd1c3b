//! Errors of configurations and of logins.

use super::TYPES;

/// Types that Pachyderm supports. Without a row in [`TYPES`], they are unsupported but not unknown.
const PACHYDERM_TYPES: &str = "atlassian-crowd authproxy bitbucket-cloud gitea github gitlab \
    google keystone linkedin microsoft oauth openshift saml samlExperimental";

/// Errors of a connector's configuration. The texts up to the first colon are Pachyderm's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectorConfigError {
    #[error("unknown connector type \"{}\"", hide_names_with_spaces(.0).escape_debug())]
    UnknownType(String),
    /// Pachyderm supports the type, this server does not.
    #[error("connectors of type \"{0}\" are not supported: use one of {all}", all = type_names())]
    NotSupported(String),
    /// The configuration is not JSON, or a value has the wrong type.
    #[error("unable to deserialize JSON: {0}")]
    InvalidJson(String),
    /// A setting is missing or invalid.
    #[error("unable to open connector: {0}")]
    InvalidSetting(String),
}

/// The error for a type without a row in [`TYPES`].
pub(super) fn unsupported_type(kind: &str) -> ConnectorConfigError {
    if PACHYDERM_TYPES.split(' ').any(|name| name == kind) {
        ConnectorConfigError::NotSupported(kind.to_owned())
    } else {
        ConnectorConfigError::UnknownType(kind.to_owned())
    }
}

fn type_names() -> String {
    TYPES.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
}

pub(super) fn invalid_setting(reason: impl Into<String>) -> ConnectorConfigError {
    ConnectorConfigError::InvalidSetting(reason.into())
}

/// Errors of a login or refresh. They appear in the audit log; details from the identity provider
/// are only in this replica's log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectorError {
    /// The user is known, but not allowed to log in.
    #[error("sign-in denied: {0}")]
    Denied(&'static str),
    #[error("the identity provider is unavailable: {0}")]
    Unavailable(&'static str),
    /// The configuration does not match the identity provider or this server.
    #[error("invalid connector configuration: {0}")]
    InvalidConfig(String),
    /// The provider rejected the authorization code. Codes are valid once, and another replica may
    /// have used it before its response was lost.
    #[error("the identity provider rejected its authorization code")]
    CodeRejected,
    #[error("invalid response from the identity provider: {0}")]
    InvalidResponse(&'static str),
}

/// Hides names that could contain an error text that clients search for: these texts all have
/// spaces.
fn hide_names_with_spaces(name: &str) -> &str {
    if name.contains(char::is_whitespace) { "(not shown)" } else { name }
}
