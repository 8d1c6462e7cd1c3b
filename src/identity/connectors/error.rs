//! Errors of configurations and of logins.

/// Errors of a connector's configuration. The texts up to the first colon are Pachyderm's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectorConfigError {
    #[error("unknown connector type \"{}\"", hide_names_with_spaces(.0).escape_debug())]
    UnknownType(String),
    /// The configuration is not JSON, or a value has the wrong type.
    #[error("unable to deserialize JSON: {0}")]
    InvalidJson(String),
    /// A setting is missing or invalid.
    #[error("unable to open connector: {0}")]
    InvalidSetting(String),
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
    /// The provider has authenticated this user, but not in the required way.
    #[error("sign-in of user:{email} denied: {reason}")]
    SecondFactorMissing { user_id: String, email: String, reason: &'static str },
    /// The faults would tell strangers about the configuration, so only administrators get them.
    #[error("the connector admits nobody until it is corrected: run muster doctor")]
    AdmitsNobody,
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
    /// A value of a response whose signature is valid, or single words of another one. The texts
    /// are short and printable. `what` is only shown: a case that callers treat differently is a variant.
    #[error("the response has a wrong {what}: expected {expected}, received {received}")]
    Mismatch { what: &'static str, expected: String, received: String },
    /// The SAML provider has authenticated the user, but not in one of the required ways.
    #[error(
        "the response has a wrong authentication context: expected {expected}, received {received}"
    )]
    WrongAuthnContext { expected: String, received: String },
    /// The SAML provider has not responded with `Success`.
    #[error("the response has a wrong status: expected Success, received {received}")]
    SamlStatus { subject: RefusedSubject, received: String },
    #[error("the assertion was already used")]
    Replayed,
    /// The password is correct, but it must be changed first.
    #[error("the password has expired or must be changed")]
    PasswordExpired,
    /// The password is correct.
    #[error("the account has expired")]
    AccountExpired,
}

/// What a SAML provider has refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusedSubject {
    User,
    Request,
}

impl ConnectorError {
    /// Users see it on the login page, so only the log has the address of the proxy.
    pub(crate) const PROXY_FAILED: ConnectorError = ConnectorError::Unavailable(
        "the connection through the proxy of https_proxy or http_proxy failed: see the server's log",
    );

    pub fn is_missing_second_factor(&self) -> bool {
        matches!(self, Self::SecondFactorMissing { .. } | Self::WrongAuthnContext { .. })
    }

    /// Whether it is the status with which a SAML provider refuses a user, and not the request.
    pub fn is_saml_refusal(&self) -> bool {
        matches!(self, Self::SamlStatus { subject: RefusedSubject::User, .. })
    }
}

/// Hides names that could contain an error text that clients search for: these texts all have
/// spaces.
fn hide_names_with_spaces(name: &str) -> &str {
    if name.contains(char::is_whitespace) { "(not shown)" } else { name }
}
