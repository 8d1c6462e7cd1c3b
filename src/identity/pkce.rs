//! Proof Key for Code Exchange (RFC 7636). Only `S256`, because `plain` reveals the verifier in the
//! authorization request.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest as _, Sha256};

/// SHA-256 in URL-safe base64.
const CHALLENGE_CHARS: usize = 43;

pub fn is_challenge(text: &str) -> bool {
    text.len() == CHALLENGE_CHARS && URL_SAFE_NO_PAD.decode(text).is_ok()
}

/// The challenge of a verifier. None if the verifier is invalid.
pub fn challenge_of(verifier: &str) -> Option<String> {
    let is_unreserved = |c: char| c.is_ascii_alphanumeric() || "-._~".contains(c);
    let is_good = (43..=128).contains(&verifier.len()) && verifier.chars().all(is_unreserved);
    is_good.then(|| URL_SAFE_NO_PAD.encode(Sha256::digest(verifier)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn challenge_matches_the_example_of_the_rfc() {
        let challenge = challenge_of("dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk").unwrap();
        assert_eq!(challenge, "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM");
        assert!(is_challenge(&challenge));
        assert!(!is_challenge("short") && !is_challenge(&"!".repeat(43)));
    }

    #[test]
    fn invalid_verifiers_are_rejected() {
        for bad in ["a".repeat(42), "a".repeat(129), format!("{}/", "a".repeat(50)), String::new()]
        {
            assert_eq!(challenge_of(&bad), None, "{bad}");
        }
        assert!(
            challenge_of(&"a".repeat(43)).is_some() && challenge_of(&"~".repeat(128)).is_some()
        );
    }
}
