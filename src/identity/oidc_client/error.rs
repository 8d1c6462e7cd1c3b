use muster_base::net::http_client::HttpError;

#[derive(Clone, Debug, thiserror::Error)]
pub enum OidcError {
    #[error("request to the issuer failed: {0}")]
    RequestFailed(HttpError),
    #[error("request to the issuer timed out")]
    Timeout,
    /// The discovery document, the keys or an endpoint are missing or invalid.
    #[error("{0}")]
    Discovery(&'static str),
    #[error("{0} is not a valid URL")]
    InvalidUrl(&'static str),
    #[error("the provider rejected the authorization code")]
    CodeRejected,
    #[error("the provider rejected the client ID or the client secret")]
    ClientRejected,
    /// The `iss` parameter of the authorization response is wrong (RFC 9207).
    #[error("the authorization response is from another issuer")]
    IssuerMismatch,
    #[error("could not verify token: {0}")]
    InvalidToken(&'static str),
    /// The ID token or the userinfo response lacks claims or has invalid ones.
    #[error("could not get claims: {0}")]
    InvalidClaims(&'static str),
    #[error("email_verified claim was false, and require_email_verified was set")]
    EmailUnverified,
}

impl OidcError {
    /// Whether a retry may succeed.
    pub fn is_temporary(&self) -> bool {
        match self {
            OidcError::RequestFailed(error) => !matches!(error, HttpError::UntrustedCertificate(_)),
            OidcError::Timeout => true,
            OidcError::Discovery(_)
            | OidcError::InvalidUrl(_)
            | OidcError::CodeRejected
            | OidcError::ClientRejected
            | OidcError::IssuerMismatch
            | OidcError::InvalidToken(_)
            | OidcError::InvalidClaims(_)
            | OidcError::EmailUnverified => false,
        }
    }
}
