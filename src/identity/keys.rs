//! RSA signing keys, and signed tokens.

use std::fmt;

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{KeyPair, KeySize, PublicKeyComponents};
use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_SHA256};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use muster_base::secrets::data_key::{DataKey, EncryptionError};
use muster_log::SigningKey;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

/// Associated data of encrypted private keys. Part of the stored format.
const PURPOSE: &str = "signing key of the identity provider";
/// Every library supports RS256, and Console's supports nothing else.
const ALGORITHM: &str = "RS256";

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SigningKeyError {
    #[error("cannot generate or read a signing key")]
    Library,
    #[error("cannot decrypt the signing key: {0}")]
    NotDecrypted(#[from] EncryptionError),
    #[error("cannot serialize the token")]
    NotSerializable,
}

/// Generates a key. Takes 0.1 s or more.
pub fn generate(kid: String, data_key: &DataKey) -> Result<SigningKey, SigningKeyError> {
    let pair = new_key_pair()?;
    let private = pair.as_der().map_err(|_| SigningKeyError::Library)?;
    let public = pair.public_key().as_der().map_err(|_| SigningKeyError::Library)?;
    let (modulus, exponent) = components(public.as_ref()).ok_or(SigningKeyError::Library)?;
    let private_sealed = data_key.encrypt(PURPOSE, &STANDARD.encode(private.as_ref()))?;
    Ok(SigningKey {
        kid,
        modulus: modulus.into(),
        exponent: exponent.into(),
        private_sealed: private_sealed.into(),
    })
}

fn new_key_pair() -> Result<KeyPair, SigningKeyError> {
    #[cfg(debug_assertions)]
    if let Some(pair) = crate::test_keys::next() {
        return Ok(pair);
    }
    KeyPair::generate(KeySize::Rsa2048).map_err(|_| SigningKeyError::Library)
}

/// Whether `data_key` decrypts the private key.
pub fn is_decryptable(key: &SigningKey, data_key: &DataKey) -> bool {
    data_key.decrypt(PURPOSE, &key.private_sealed).is_ok()
}

/// Modulus and exponent without leading zeros.
fn components(der: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (_, info) = SubjectPublicKeyInfo::from_der(der).ok()?;
    let PublicKey::RSA(key) = info.parsed().ok()? else { return None };
    let without_zeros =
        |number: &[u8]| number.iter().copied().skip_while(|byte| *byte == 0).collect();
    Some((without_zeros(key.modulus), without_zeros(key.exponent)))
}

/// The public keys as a JWK set (RFC 7517).
pub fn jwks_json<'a>(keys: impl Iterator<Item = &'a SigningKey>) -> String {
    let keys = keys.map(|key| Jwk {
        usage: "sig",
        kty: "RSA",
        kid: &key.kid,
        alg: ALGORITHM,
        n: URL_SAFE_NO_PAD.encode(&key.modulus),
        e: URL_SAFE_NO_PAD.encode(&key.exponent),
    });
    // Serialization cannot fail for these types.
    serde_json::to_string_pretty(&Jwks { keys: keys.collect() }).unwrap_or_default()
}

#[derive(Serialize)]
struct Jwks<'a> {
    keys: Vec<Jwk<'a>>,
}

#[derive(Serialize)]
struct Jwk<'a> {
    #[serde(rename = "use")]
    usage: &'a str,
    kty: &'a str,
    kid: &'a str,
    alg: &'a str,
    n: String,
    e: String,
}

/// The type of a token. It is checked, so that an access token is not accepted as an ID token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    /// An ID token, for applications.
    Id,
    /// An access token, for this server.
    Access,
    /// An access token without groups, which this server reads from the grant. Replicas that do not
    /// support this reject it, because they compare the type exactly. Its meaning is the same (RFC
    /// 7515, section 4.1.9).
    AccessWithoutGroups,
    /// A back-channel logout, for an application.
    Logout,
}

impl TokenKind {
    fn name(self) -> &'static str {
        match self {
            TokenKind::Id => "JWT",
            TokenKind::Access => "at+jwt",
            TokenKind::AccessWithoutGroups => "application/at+jwt",
            TokenKind::Logout => "logout+jwt",
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Header<'a> {
    alg: &'a str,
    kid: &'a str,
    typ: &'a str,
}

pub struct TokenSigner {
    kid: String,
    pair: KeyPair,
}

impl fmt::Debug for TokenSigner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TokenSigner").field(&self.kid).finish()
    }
}

impl TokenSigner {
    pub fn decrypt(key: &SigningKey, data_key: &DataKey) -> Result<TokenSigner, SigningKeyError> {
        let private = data_key.decrypt(PURPOSE, &key.private_sealed)?;
        let private = STANDARD.decode(private).map_err(|_| SigningKeyError::Library)?;
        let pair = KeyPair::from_pkcs8(&private).map_err(|_| SigningKeyError::Library)?;
        Ok(TokenSigner { kid: key.kid.clone(), pair })
    }

    /// A signer with a new key that is not stored, to measure the rate of signatures.
    pub fn temporary() -> Result<TokenSigner, SigningKeyError> {
        let pair = new_key_pair()?;
        Ok(TokenSigner { kid: String::new(), pair })
    }

    pub fn kid(&self) -> &str {
        &self.kid
    }

    /// Creates a signed token (RFC 7515, compact serialization).
    pub fn sign(
        &self,
        kind: TokenKind,
        claims: &impl Serialize,
    ) -> Result<String, SigningKeyError> {
        let header = Header { alg: ALGORITHM, kid: &self.kid, typ: kind.name() };
        let header = serde_json::to_vec(&header).map_err(|_| SigningKeyError::NotSerializable)?;
        let claims = serde_json::to_vec(claims).map_err(|_| SigningKeyError::NotSerializable)?;
        let signed_part =
            format!("{}.{}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(claims));
        let mut signature = vec![0; self.pair.public_modulus_len()];
        // These signatures are deterministic, but the function requires a random source.
        self.pair
            .sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), signed_part.as_bytes(), &mut signature)
            .map_err(|_| SigningKeyError::Library)?;
        Ok(format!("{signed_part}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }
}

/// Verifies a token that this server issued and returns its claims. The caller checks the
/// expiration.
pub fn verify_token<'a, C: DeserializeOwned>(
    token: &str,
    kind: TokenKind,
    mut keys: impl Iterator<Item = &'a SigningKey>,
) -> Option<C> {
    let (signed_part, signature) = token.rsplit_once('.')?;
    let (header, claims) = signed_part.split_once('.')?;
    let header = URL_SAFE_NO_PAD.decode(header).ok()?;
    let header: Header<'_> = serde_json::from_slice(&header).ok()?;
    if header.alg != ALGORITHM || header.typ != kind.name() {
        return None;
    }
    let key = keys.find(|key| key.kid == header.kid)?;
    let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
    PublicKeyComponents { n: &key.modulus, e: &key.exponent }
        .verify(&RSA_PKCS1_2048_8192_SHA256, signed_part.as_bytes(), &signature)
        .ok()?;
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use serde_json::{Value, json};

    use super::*;

    static DATA_KEY: LazyLock<DataKey> =
        LazyLock::new(|| DataKey::from_text("0123456789abcdef0123456789abcdef").unwrap());
    static KEY: LazyLock<SigningKey> =
        LazyLock::new(|| generate("k1".to_owned(), &DATA_KEY).unwrap());

    fn read(token: &str, kind: TokenKind) -> Option<Value> {
        verify_token(token, kind, [&*KEY].into_iter())
    }

    #[test]
    fn tokens_need_the_right_kind_and_key() {
        let signer = TokenSigner::decrypt(&KEY, &DATA_KEY).unwrap();
        let token = signer.sign(TokenKind::Access, &json!({"sub": "a"})).unwrap();
        assert_eq!(read(&token, TokenKind::Access), Some(json!({"sub": "a"})));
        assert_eq!(read(&token, TokenKind::Id), None, "an access token is not an ID token");
        let (text, signature) = token.rsplit_once('.').unwrap();
        let (header, _) = text.split_once('.').unwrap();
        let forged = URL_SAFE_NO_PAD.encode(r#"{"sub":"b"}"#);
        assert_eq!(read(&format!("{header}.{forged}.{signature}"), TokenKind::Access), None);
        let none = URL_SAFE_NO_PAD.encode(r#"{"alg":"none","kid":"k1","typ":"at+jwt"}"#);
        assert_eq!(read(&format!("{none}.{forged}."), TokenKind::Access), None);
        for bad in ["", ".", "..", "a.b.c"] {
            assert_eq!(read(bad, TokenKind::Access), None, "{bad}");
        }
    }

    #[test]
    fn jwks_has_no_private_key() {
        let set: Value = serde_json::from_str(&jwks_json([&*KEY].into_iter())).unwrap();
        let key = set["keys"][0].as_object().unwrap();
        let members: Vec<&str> = key.keys().map(String::as_str).collect();
        assert_eq!(members.len(), 6);
        for member in ["use", "kty", "kid", "alg", "n", "e"] {
            assert!(members.contains(&member), "{member}");
        }
        assert_eq!(key["e"], "AQAB");
        assert_eq!(key["n"].as_str().map(str::len), Some(342), "2048 bits");
    }

    #[test]
    fn private_keys_need_their_data_key() {
        let other = DataKey::from_text("fedcba9876543210fedcba9876543210").unwrap();
        let error = TokenSigner::decrypt(&KEY, &other).unwrap_err();
        assert_eq!(error, SigningKeyError::NotDecrypted(EncryptionError::UnknownKey));
    }
}
