//! Error responses of an authorization endpoint (RFC 6749, section 4.1.2.1).

const CHECK_CLIENT: &str = "check the client's settings at the provider";

/// The errors that mean a wrong configuration, with their remedy.
const CONFIG_ERRORS: [(&str, &str); 6] = [
    (
        "invalid_scope",
        "remove the scopes that the provider does not support or allow from the setting scopes",
    ),
    ("unauthorized_client", "enable the authorization code grant for the client"),
    ("unsupported_response_type", "enable the authorization code grant for the client"),
    ("invalid_client", CHECK_CLIENT),
    ("invalid_request", CHECK_CLIENT),
    ("invalid_resource", CHECK_CLIENT),
];

/// Contains no text of the response, which any browser can send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthorizationError {
    #[error("the user or the provider denied the login")]
    Denied,
    #[error("the provider reports a temporary error")]
    Temporary,
    #[error("the provider returned {code}: {remedy}")]
    Config { code: &'static str, remedy: &'static str },
}

impl AuthorizationError {
    /// Interprets the parameter `error`. Providers have their own codes for denials.
    pub fn from_code(error: &str) -> AuthorizationError {
        if matches!(error, "server_error" | "temporarily_unavailable") {
            return AuthorizationError::Temporary;
        }
        match CONFIG_ERRORS.iter().find(|(code, _)| *code == error) {
            Some(&(code, remedy)) => AuthorizationError::Config { code, remedy },
            None => AuthorizationError::Denied,
        }
    }
}
