//! A license authority for tests, implemented from the description of the format and independent of
//! the code under test.

use std::sync::LazyLock;

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeyPair;
use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_SHA256};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::keys;

/// The expiry of valid licenses.
pub(crate) const VALID_EXPIRY: &str = "2099-01-31T22:13:42.101Z";
pub(crate) const VALID_EXPIRY_SECONDS: i64 = 4_073_580_822;
pub(crate) const PAST_EXPIRY: &str = "2020-02-29T00:00:00Z";

static TRUSTED: LazyLock<Authority> = LazyLock::new(|| Authority::new(keys::AUTHORITY));
static UNTRUSTED: LazyLock<Authority> = LazyLock::new(|| Authority::new(keys::OTHER));

pub(crate) struct Authority {
    key: KeyPair,
}

impl Authority {
    /// The authority that all replicas of the tests trust.
    pub(crate) fn trusted() -> &'static Authority {
        &TRUSTED
    }

    /// An authority that no replica trusts.
    pub(crate) fn untrusted() -> &'static Authority {
        &UNTRUSTED
    }

    fn new(private_key: &str) -> Authority {
        Authority { key: keys::parse(private_key) }
    }

    /// PEM of the `SubjectPublicKeyInfo`.
    pub(crate) fn public_key(&self) -> String {
        let der = self.key.public_key().as_der().unwrap();
        let text = STANDARD.encode(der.as_ref());
        let lines: Vec<&str> =
            text.as_bytes().chunks(64).map(|line| std::str::from_utf8(line).unwrap()).collect();
        format!("-----BEGIN PUBLIC KEY-----\n{}\n-----END PUBLIC KEY-----\n", lines.join("\n"))
    }

    /// Issues a code that expires at `expiry` (RFC 3339).
    pub(crate) fn issue(&self, expiry: &str) -> String {
        self.issue_with_claims(&json!({ "expiry": expiry }))
    }

    pub(crate) fn issue_with_claims(&self, claims: &serde_json::Value) -> String {
        let token = claims.to_string();
        let mut signature = vec![0; self.key.public_modulus_len()];
        self.key
            .sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), token.as_bytes(), &mut signature)
            .unwrap();
        let outer = json!({ "token": token, "signature": STANDARD.encode(signature) });
        STANDARD.encode(outer.to_string())
    }
}

/// A valid activation code of the trusted authority.
pub(crate) fn code() -> String {
    Authority::trusted().issue(VALID_EXPIRY)
}
