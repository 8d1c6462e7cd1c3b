//! Checks the signature of a license, with the keys that may sign activation codes.

use std::fmt;
use std::sync::Arc;

use aws_lc_rs::rsa::PublicKey;
use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use prost_types::Timestamp;

use super::CodeError;
use super::claims::Claims;
use super::envelope::Envelope;
use super::key::{self, KeyError};

/// Pachyderm's public key, unchanged since version 2.0.
const PACHYDERM_PEM: &str = include_str!("pachyderm.pem");

#[derive(Clone)]
pub struct TrustRoot {
    name: String,
    key: Arc<PublicKey>,
    fingerprint: [u8; 32],
}

#[derive(Clone, Debug, PartialEq)]
pub struct Activation {
    pub claims: Claims,
    /// The name of the key that signed it.
    pub signed_by: String,
}

/// The contents of an activation code, whether it is valid or not.
#[derive(Clone, Debug, PartialEq)]
pub struct Inspection {
    /// The signed text.
    pub token: String,
    pub claims: Result<Claims, CodeError>,
    /// The name of the key that signed it, or why the signature is invalid.
    pub signed_by: Result<String, CodeError>,
}

/// The trusted keys, tried in order.
#[derive(Clone, Debug, Default)]
pub struct TrustRoots {
    roots: Vec<TrustRoot>,
}

impl TrustRoot {
    pub fn pachyderm() -> Result<TrustRoot, KeyError> {
        TrustRoot::from_pem("pachyderm", PACHYDERM_PEM)
    }

    /// An RSA public key of 2048 to 8192 bits in PEM.
    pub fn from_pem(name: &str, pem: &str) -> Result<TrustRoot, KeyError> {
        let key = key::read_public(pem)?;
        let fingerprint = key::fingerprint(&key)?;
        Ok(TrustRoot { name: name.to_owned(), key: Arc::new(key), fingerprint })
    }

    /// SHA-256 of the key's `SubjectPublicKeyInfo`.
    pub fn fingerprint(&self) -> &[u8; 32] {
        &self.fingerprint
    }

    fn has_signed(&self, token: &str, signature: &[u8]) -> bool {
        UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, self.key.as_ref().as_ref())
            .verify(token.as_bytes(), signature)
            .is_ok()
    }
}

impl fmt::Debug for TrustRoot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TrustRoot({} {})", self.name, hex::encode(self.fingerprint))
    }
}

impl TrustRoots {
    /// The most frequently used key should be the first.
    pub fn new(roots: Vec<TrustRoot>) -> TrustRoots {
        TrustRoots { roots }
    }

    /// Verifies a code and returns the first error in Pachyderm's order of checks. Takes a fraction
    /// of a millisecond per key, so async callers should use a blocking thread.
    pub fn verify(&self, code: &str, now: &Timestamp) -> Result<Activation, CodeError> {
        let activation = self.verify_even_if_expired(code)?;
        if activation.claims.is_expired(now) {
            return Err(CodeError::Expired);
        }
        Ok(activation)
    }

    /// Verifies a code but not its expiry: an expired code in the environment must not prevent the
    /// start of the server.
    pub fn verify_even_if_expired(&self, code: &str) -> Result<Activation, CodeError> {
        let envelope = Envelope::decode(code)?;
        let signed_by = self.signer(&envelope)?;
        let claims = Claims::parse(&envelope.token)?;
        Ok(Activation { claims, signed_by })
    }

    /// Decodes a code for display, without requiring a valid signature.
    pub fn inspect(&self, code: &str) -> Result<Inspection, CodeError> {
        let envelope = Envelope::decode(code)?;
        Ok(Inspection {
            claims: Claims::parse(&envelope.token),
            signed_by: self.signer(&envelope),
            token: envelope.token,
        })
    }

    fn signer(&self, envelope: &Envelope) -> Result<String, CodeError> {
        let signature = envelope.signature()?;
        let mut signers =
            self.roots.iter().filter(|root| root.has_signed(&envelope.token, &signature));
        signers.next().map(|root| root.name.clone()).ok_or(CodeError::SignatureInvalid)
    }
}
