//! The OpenID Connect client configuration, decrypted and as it is stored.

use std::fmt;

use muster_base::secrets::data_key::{DataKey, SecretEncryptionError};
use muster_log as log;
use muster_pachyderm::auth_v2::OidcConfig;

/// Associated data of the encrypted client secret. Part of the stored format.
const PURPOSE: &str = "client_secret of the auth configuration";

/// A configuration with its client secret in plain text. `Debug` omits the secret.
#[derive(Clone, PartialEq)]
pub struct DecryptedOidcConfig(pub OidcConfig);

impl fmt::Debug for DecryptedOidcConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DecryptedOidcConfig").field(&self.0.issuer).finish()
    }
}

impl DecryptedOidcConfig {
    /// Decrypts the stored configuration.
    pub fn decrypt(
        stored: &log::OidcConfig,
        key: Option<&DataKey>,
    ) -> Result<DecryptedOidcConfig, SecretEncryptionError> {
        let client_secret = match (stored.client_secret_sealed.as_ref(), key) {
            ([], _) => String::new(),
            (sealed, Some(key)) => {
                key.decrypt(PURPOSE, sealed).map_err(SecretEncryptionError::NotDecrypted)?
            }
            (_, None) => return Err(SecretEncryptionError::NoKeyToDecrypt),
        };
        Ok(DecryptedOidcConfig(OidcConfig {
            issuer: stored.issuer.clone(),
            client_id: stored.client_id.clone(),
            client_secret,
            redirect_uri: stored.redirect_uri.clone(),
            scopes: stored.scopes.clone(),
            require_email_verified: stored.require_email_verified,
            localhost_issuer: stored.localhost_issuer,
            user_accessible_issuer_host: stored.user_accessible_issuer_host.clone(),
        }))
    }
}

/// Encrypts the client secret of a configuration for storage.
pub fn encrypt_oidc_config(
    given: OidcConfig,
    key: Option<&DataKey>,
) -> Result<log::OidcConfig, SecretEncryptionError> {
    let client_secret_sealed = match (given.client_secret.as_str(), key) {
        ("", _) => Vec::new(),
        (secret, Some(key)) => {
            key.encrypt(PURPOSE, secret).map_err(SecretEncryptionError::NotEncrypted)?
        }
        (_, None) => return Err(SecretEncryptionError::NoKeyToEncrypt),
    };
    Ok(log::OidcConfig {
        issuer: given.issuer,
        client_id: given.client_id,
        client_secret_sealed: client_secret_sealed.into(),
        redirect_uri: given.redirect_uri,
        scopes: given.scopes,
        require_email_verified: given.require_email_verified,
        localhost_issuer: given.localhost_issuer,
        user_accessible_issuer_host: given.user_accessible_issuer_host,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A valid configuration with a secret.
    fn valid_oidc_config() -> OidcConfig {
        OidcConfig {
            issuer: "http://pachd:1658/".to_owned(),
            client_id: "pachd".to_owned(),
            client_secret: "hush".to_owned(),
            redirect_uri: "http://localhost:30657/authorization-code/callback".to_owned(),
            scopes: vec!["openid".to_owned()],
            ..OidcConfig::default()
        }
    }

    #[test]
    fn d48_stored_config_is_encrypted_and_can_be_decrypted() {
        let key = DataKey::from_text("0123456789abcdef0123456789abcdef");
        let stored = encrypt_oidc_config(valid_oidc_config(), key.as_ref()).unwrap();
        assert!(!format!("{stored:?}").contains("hush"));
        let opened = DecryptedOidcConfig::decrypt(&stored, key.as_ref()).unwrap();
        assert!(!format!("{opened:?}").contains("hush"));
        assert_eq!(opened, DecryptedOidcConfig(valid_oidc_config()));
        assert_eq!(
            DecryptedOidcConfig::decrypt(&stored, None),
            Err(SecretEncryptionError::NoKeyToDecrypt)
        );
        assert_eq!(
            encrypt_oidc_config(valid_oidc_config(), None),
            Err(SecretEncryptionError::NoKeyToEncrypt)
        );
    }
}
