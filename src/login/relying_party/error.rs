//! Errors of a login.

use muster_base::secrets::data_key::SecretEncryptionError;
use muster_identity::oidc_client::OidcError;
use muster_replica::CallError;
use tonic::{Code, Status};

/// Errors of a login.
#[derive(Debug, thiserror::Error)]
pub enum LoginFlowError {
    /// There is no OpenID Connect configuration.
    #[error("OIDC ID provider configuration not found")]
    NotConfigured,
    /// The client secret of the configuration cannot be decrypted.
    #[error(transparent)]
    SecretEncryption(#[from] SecretEncryptionError),
    /// The provider supports PKCE, whose verifier is stored encrypted, and there is no data key.
    #[error("PKCE needs a data key: give every replica the same --data-key-file")]
    NoKeyForVerifier,
    #[error(transparent)]
    Oidc(#[from] OidcError),
    /// The Raft group did not accept the command.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The user has not finished the login at the provider.
    #[error("the login has not finished in the browser yet")]
    Pending,
}

/// These texts contain nothing from a provider or a token: clients search error texts for
/// substrings that deactivate their enterprise features.
impl From<LoginFlowError> for Status {
    fn from(error: LoginFlowError) -> Status {
        let text = error.to_string();
        let code = match error {
            LoginFlowError::Call(error) => return error.into(),
            LoginFlowError::NotConfigured => Code::Unknown,
            LoginFlowError::SecretEncryption(_) | LoginFlowError::NoKeyForVerifier => {
                Code::FailedPrecondition
            }
            LoginFlowError::Pending => Code::Unavailable,
            LoginFlowError::Oidc(error) => match error {
                OidcError::RequestFailed(_) | OidcError::Timeout => Code::Unavailable,
                OidcError::Discovery(_) | OidcError::InvalidUrl(_) => Code::FailedPrecondition,
                OidcError::CodeRejected
                | OidcError::ClientRejected
                | OidcError::IssuerMismatch
                | OidcError::InvalidToken(_)
                | OidcError::InvalidClaims(_)
                | OidcError::EmailUnverified => Code::Unauthenticated,
            },
        };
        Status::new(code, text)
    }
}
