//! Errors of a login.

use crate::identity::oidc_client::OidcError;
use crate::replica::CallError;
use crate::secrets::data_key::SecretEncryptionError;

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
