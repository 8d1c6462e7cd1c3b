//! A pending login. It is stored encrypted in a browser cookie, so that unauthenticated requests
//! write nothing to the Raft log, and only the same browser can continue the login.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use muster_base::secrets::data_key::{DataKey, EncryptionError};
use muster_base::secrets::entropy;
use muster_cluster::types::Timestamp;
use serde::{Deserialize, Serialize};

use super::authorization_request::AuthorizationRequest;

/// Associated data of encrypted transactions. Must not change.
const PURPOSE: &str = "login at the identity provider";
/// Associated data of authorization codes. Must not change.
const CODE_PURPOSE: &str = "authorization code";
/// Associated data of refresh tokens. Must not change.
const REFRESH_TOKEN_PURPOSE: &str = "refresh token";
/// 15 minutes, in microseconds.
const LIFETIME: u64 = 15 * 60 * 1_000_000;
/// Browsers limit a cookie with its name and attributes to 4096 bytes.
pub const TRANSACTION_BYTES_MAX: usize = 3800;

/// A login between the authorization request and the authorization code.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// Random ID, the `state` parameter towards the identity provider.
    pub id: String,
    pub request: AuthorizationRequest,
    pub connector: String,
    /// The nonce that the identity provider's ID token must contain.
    pub nonce: String,
    /// PKCE verifier towards the identity provider.
    pub verifier: String,
    /// In microseconds since the Unix epoch.
    pub expires: u64,
    /// Whether it replaces a login whose authorization code the identity provider rejected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_repeated: bool,
}

impl Transaction {
    pub fn new(request: AuthorizationRequest, connector: &str, now: Timestamp) -> Transaction {
        Transaction {
            id: entropy::url_secret(),
            request,
            connector: connector.to_owned(),
            nonce: entropy::url_secret(),
            verifier: entropy::pkce_verifier(),
            expires: now.0.saturating_add(LIFETIME),
            is_repeated: false,
        }
    }

    /// In microseconds since the Unix epoch.
    pub fn started_us(&self) -> u64 {
        self.expires.saturating_sub(LIFETIME)
    }

    pub fn encrypt(&self, key: &DataKey) -> Result<String, EncryptionError> {
        let text = serde_json::to_string(self).map_err(|_| EncryptionError::EncryptionFailed)?;
        Ok(URL_SAFE_NO_PAD.encode(key.encrypt(PURPOSE, &text)?))
    }

    /// Decrypts a cookie. None if it is invalid or expired.
    pub fn decrypt(sealed: &str, key: &DataKey, now: Timestamp) -> Option<Transaction> {
        let text = key.decrypt(PURPOSE, &URL_SAFE_NO_PAD.decode(sealed).ok()?).ok()?;
        let transaction: Transaction = serde_json::from_str(&text).ok()?;
        (now.0 <= transaction.expires).then_some(transaction)
    }

    /// The authorization code. It is derived from the ID, so a retry after a lost response issues
    /// the same code.
    pub fn authorization_code(&self, key: &DataKey) -> Result<String, EncryptionError> {
        Ok(URL_SAFE_NO_PAD.encode(key.encrypt_deterministic(CODE_PURPOSE, &self.id)?))
    }
}

/// Derives the refresh token of a generation of a grant.
pub fn encode_refresh_token(
    grant: &str,
    generation: u64,
    key: &DataKey,
) -> Result<String, EncryptionError> {
    Ok(URL_SAFE_NO_PAD.encode(
        key.encrypt_deterministic(REFRESH_TOKEN_PURPOSE, &format!("{grant}.{generation}"))?,
    ))
}

/// Returns grant and generation of a refresh token. None if it is invalid.
pub fn decode_refresh_token(token: &str, key: &DataKey) -> Option<(String, u64)> {
    let text = key.decrypt(REFRESH_TOKEN_PURPOSE, &URL_SAFE_NO_PAD.decode(token).ok()?).ok()?;
    let (grant, generation) = text.split_once('.')?;
    Some((grant.to_owned(), generation.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> DataKey {
        DataKey::from_text(&text.repeat(32)).unwrap()
    }

    fn new_transaction() -> Transaction {
        let request = AuthorizationRequest {
            client_id: "c".to_owned(),
            redirect_uri: "http://h/cb".to_owned(),
            scope: "openid".to_owned(),
            state: "s".to_owned(),
            ..AuthorizationRequest::default()
        };
        Transaction::new(request, "ldap", Timestamp(1))
    }

    #[test]
    fn transactions_expire_after_15_minutes() {
        let begun = new_transaction();
        let sealed = begun.encrypt(&key("a")).unwrap();
        assert_eq!(Transaction::decrypt(&sealed, &key("a"), Timestamp(1 + LIFETIME)), Some(begun));
        assert_eq!(Transaction::decrypt(&sealed, &key("a"), Timestamp(2 + LIFETIME)), None);
        assert_eq!(Transaction::decrypt(&sealed, &key("b"), Timestamp(1)), None);
        assert_eq!(Transaction::decrypt("", &key("a"), Timestamp(1)), None);
    }

    #[test]
    fn authorization_codes_are_deterministic_and_unique() {
        let (one, other) = (new_transaction(), new_transaction());
        let code = one.authorization_code(&key("a")).unwrap();
        assert_eq!(code, one.authorization_code(&key("a")).unwrap());
        assert_ne!(code, other.authorization_code(&key("a")).unwrap());
        assert_ne!(code, one.authorization_code(&key("b")).unwrap());
        assert_eq!(
            decode_refresh_token(&code, &key("a")),
            None,
            "an authorization code is not a refresh token"
        );
    }

    #[test]
    fn refresh_tokens_need_the_data_key() {
        let token = encode_refresh_token("abc", 7, &key("a")).unwrap();
        assert_eq!(decode_refresh_token(&token, &key("a")), Some(("abc".to_owned(), 7)));
        assert_eq!(decode_refresh_token(&token, &key("b")), None);
        for bad in ["", "abc.7", "YWJjLjc"] {
            assert_eq!(decode_refresh_token(bad, &key("a")), None, "{bad}");
        }
    }
}
