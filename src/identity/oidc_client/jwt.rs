//! Verifies signatures of JSON Web Tokens (RFC 7519). Claims, including `exp` and `iss`, are
//! checked by the caller.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use openidconnect::core::{CoreJsonWebKey, CoreJwsSigningAlgorithm};
use openidconnect::{JsonWebKey as _, JsonWebKeySet};
use serde::Deserialize;
use serde_json::{Map, Value};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JwtError {
    /// No known key has the token's key ID.
    KeyUnknown,
    Invalid(&'static str),
}

/// JOSE header (RFC 7515, section 4).
#[derive(Deserialize)]
struct Header {
    alg: CoreJwsSigningAlgorithm,
    #[serde(default)]
    kid: Option<String>,
    #[serde(default)]
    typ: Option<String>,
    #[serde(default)]
    cty: Option<Value>,
    #[serde(default)]
    crit: Option<Value>,
}

/// Verifies a token with `keys` and the `allowed` algorithms, and returns its claims.
pub(super) fn verify(
    token: &str,
    keys: &JsonWebKeySet<CoreJsonWebKey>,
    allowed: &[CoreJwsSigningAlgorithm],
) -> Result<Map<String, Value>, JwtError> {
    const NO_TOKEN: JwtError = JwtError::Invalid("not a JSON Web Token");
    let (signed_part, signature) = token.rsplit_once('.').ok_or(NO_TOKEN)?;
    let (header, claims) = signed_part.split_once('.').ok_or(NO_TOKEN)?;
    let decoded = |part: &str| URL_SAFE_NO_PAD.decode(part).map_err(|_| NO_TOKEN);
    let header: Header = serde_json::from_slice(&decoded(header)?).map_err(|_| NO_TOKEN)?;

    check_header(&header, allowed)?;
    check_signature(&header, keys, signed_part, &decoded(signature)?)?;
    serde_json::from_slice(&decoded(claims)?).map_err(|_| NO_TOKEN)
}

fn check_header(header: &Header, allowed: &[CoreJwsSigningAlgorithm]) -> Result<(), JwtError> {
    // Access tokens of the same provider (`at+jwt`) are rejected.
    let is_jwt = |typ: &String| {
        let typ = typ.to_ascii_lowercase();
        typ.strip_prefix("application/").unwrap_or(&typ) == "jwt"
    };
    if !header.typ.as_ref().is_none_or(is_jwt) || header.cty.is_some() || header.crit.is_some() {
        return Err(JwtError::Invalid("unsupported token type"));
    }

    // Only asymmetric algorithms: HMAC tokens can be forged with the client secret.
    if !allowed.contains(&header.alg) || !is_asymmetric(&header.alg) {
        return Err(JwtError::Invalid("signing algorithm not allowed"));
    }
    Ok(())
}

fn check_signature(
    header: &Header,
    keys: &JsonWebKeySet<CoreJsonWebKey>,
    signed_part: &str,
    signature: &[u8],
) -> Result<(), JwtError> {
    let matches_key_id = |key: &&CoreJsonWebKey| {
        header.kid.is_none() || key.key_id().map(|id| id.as_str()) == header.kid.as_deref()
    };
    let mut candidates = keys.keys().iter().filter(matches_key_id).peekable();
    if candidates.peek().is_none() {
        return Err(JwtError::KeyUnknown);
    }

    // `verify_signature` rejects keys for another algorithm or use.
    let is_valid = candidates
        .any(|key| key.verify_signature(&header.alg, signed_part.as_bytes(), signature).is_ok());
    if is_valid {
        return Ok(());
    }
    // Without a key ID, the token may be signed with a new key.
    if header.kid.is_none() {
        return Err(JwtError::KeyUnknown);
    }
    Err(JwtError::Invalid("invalid signature"))
}

/// Whether a text has the form of a signed token. Avoids requests to the issuer for other texts.
pub(super) fn is_well_formed(token: &str) -> bool {
    let mut parts = token.split('.').map(|part| URL_SAFE_NO_PAD.decode(part).ok());
    let header = parts.next().flatten();
    let claims = parts.next().flatten();
    let is_signed = parts.next().flatten().is_some() && parts.next().is_none();
    let has_header = header.is_some_and(|it| serde_json::from_slice::<Header>(&it).is_ok());
    let is_claims = |it: Vec<u8>| serde_json::from_slice::<Map<String, Value>>(&it).is_ok();
    is_signed && has_header && claims.is_some_and(is_claims)
}

fn is_asymmetric(algorithm: &CoreJwsSigningAlgorithm) -> bool {
    use CoreJwsSigningAlgorithm as A;
    !matches!(algorithm, A::HmacSha256 | A::HmacSha384 | A::HmacSha512 | A::None)
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::rand::SystemRandom;
    use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
    use serde_json::json;

    use super::*;

    struct TestSigner(EcdsaKeyPair);

    impl TestSigner {
        fn new() -> TestSigner {
            TestSigner(EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap())
        }

        fn key(&self, kid: &str, usage: &str) -> Value {
            // Uncompressed point: 4, x, y.
            let point = self.0.public_key().as_ref();
            let part = |range| URL_SAFE_NO_PAD.encode(&point[range]);
            let (x, y) = (part(1..33), part(33..65));
            json!({"kty": "EC", "crv": "P-256", "use": usage, "kid": kid, "x": x, "y": y})
        }

        fn token(&self, header: &Value, claims: &Value) -> String {
            let encode = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
            let signed_part = format!("{}.{}", encode(header), encode(claims));
            let signature = self.0.sign(&SystemRandom::new(), signed_part.as_bytes()).unwrap();
            format!("{signed_part}.{}", URL_SAFE_NO_PAD.encode(signature))
        }
    }

    fn set(keys: &[Value]) -> JsonWebKeySet<CoreJsonWebKey> {
        serde_json::from_value(json!({"keys": keys})).unwrap()
    }

    const ES256: &[CoreJwsSigningAlgorithm] = &[CoreJwsSigningAlgorithm::EcdsaP256Sha256];

    #[test]
    fn only_known_keys_and_allowed_algorithms_are_accepted() {
        let (own, other) = (TestSigner::new(), TestSigner::new());
        let keys = set(&[own.key("1", "sig")]);
        let claims = json!({"sub": "ann", "amr": "pwd", "acr": 1});
        let opened = |header: &Value| verify(&own.token(header, &claims), &keys, ES256);
        let good = opened(&json!({"alg": "ES256", "kid": "1", "typ": "JWT"})).unwrap();
        assert_eq!(Value::Object(good), claims, "claims may have any type");
        opened(&json!({"alg": "ES256"})).unwrap();
        assert_eq!(opened(&json!({"alg": "ES256", "kid": "2"})), Err(JwtError::KeyUnknown));
        for header in [
            json!({"alg": "ES256", "kid": "1", "typ": "at+jwt"}),
            json!({"alg": "ES256", "kid": "1", "crit": ["b64"]}),
            json!({"alg": "ES256", "kid": "1", "cty": "JWT"}),
            json!({"alg": "none"}),
            json!({"alg": "HS256", "kid": "1"}),
            json!({"alg": "RS256", "kid": "1"}),
            json!({"kid": "1"}),
        ] {
            assert!(matches!(opened(&header), Err(JwtError::Invalid(_))), "{header}");
        }
        let header = json!({"alg": "ES256", "kid": "1"});
        let forged = other.token(&header, &claims);
        assert!(is_well_formed(&forged) && !is_well_formed(&format!("{forged}.e")));
        let forged = verify(&forged, &keys, ES256);
        assert_eq!(forged, Err(JwtError::Invalid("invalid signature")));
        let for_encryption = set(&[own.key("1", "enc")]);
        verify(&own.token(&header, &claims), &for_encryption, ES256).unwrap_err();
        let hmac = [CoreJwsSigningAlgorithm::HmacSha256, CoreJwsSigningAlgorithm::None];
        for alg in ["HS256", "none"] {
            verify(&own.token(&json!({"alg": alg}), &claims), &keys, &hmac).unwrap_err();
        }
        for wrong in ["", "a", "a.b", "a.b.c", "..", "a.b.c.d.e"] {
            assert!(matches!(verify(wrong, &keys, ES256), Err(JwtError::Invalid(_))), "{wrong}");
            assert!(!is_well_formed(wrong), "{wrong}");
        }
    }
}
