//! Reads RSA keys from PEM files.

use aws_lc_rs::encoding::{AsDer as _, PublicKeyX509Der};
use aws_lc_rs::rsa::{KeyPair, PublicKey};
use muster_text::pem;
use sha2::{Digest as _, Sha256};

/// The valid lengths of a modulus in bytes: 2048 to 8192 bits.
const MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("cannot read the key: {0}")]
    NotPem(String),
    /// For example the other half of the key pair, or a certificate.
    #[error("expected the PEM block `{expected}`, found `{found}`")]
    UnexpectedPemBlock { found: String, expected: &'static str },
    #[error("the key is damaged or is not an RSA key")]
    NotRsa,
    #[error("the RSA key has {bits} bits, supported are 2048 to 8192")]
    WrongSize { bits: usize },
    /// The expiry is outside the years 0 to 9999.
    #[error("the expiry cannot be represented in ISO 8601")]
    InvalidExpiry,
    /// The code would exceed [`CODE_BYTES_MAX`](super::CODE_BYTES_MAX).
    #[error("the claims are too large for an activation code")]
    ClaimsTooLarge,
    /// The cryptographic library gives no reason.
    #[error("the cryptographic operation failed")]
    OperationFailed,
}

pub(super) fn read_public(pem: &str) -> Result<PublicKey, KeyError> {
    let (label, der) = first_pem_block(pem, "public key")?;
    if !matches!(label.as_str(), "PUBLIC KEY" | "RSA PUBLIC KEY") {
        return Err(KeyError::UnexpectedPemBlock { found: label, expected: "PUBLIC KEY" });
    }
    let key = PublicKey::from_der(&der).map_err(|_| KeyError::NotRsa)?;
    check_size(key.modulus_len())?;
    Ok(key)
}

pub(super) fn read_private(pem: &str) -> Result<KeyPair, KeyError> {
    let (label, der) = first_pem_block(pem, "private key")?;
    let key = match label.as_str() {
        "PRIVATE KEY" => KeyPair::from_pkcs8(&der),
        "RSA PRIVATE KEY" => KeyPair::from_der(&der),
        _ => return Err(KeyError::UnexpectedPemBlock { found: label, expected: "PRIVATE KEY" }),
    }
    .map_err(|_| KeyError::NotRsa)?;
    check_size(key.public_modulus_len())?;
    Ok(key)
}

fn first_pem_block(text: &str, expected: &'static str) -> Result<(String, Vec<u8>), KeyError> {
    pem::first_section(text, expected).map_err(|error| KeyError::NotPem(error.to_string()))
}

fn check_size(modulus_bytes: usize) -> Result<(), KeyError> {
    if MODULUS_BYTES.contains(&modulus_bytes) {
        Ok(())
    } else {
        Err(KeyError::WrongSize { bits: modulus_bytes * 8 })
    }
}

/// SHA-256 of the key's `SubjectPublicKeyInfo`.
pub(super) fn fingerprint(key: &PublicKey) -> Result<[u8; 32], KeyError> {
    Ok(Sha256::digest(public_der(key)?.as_ref()).into())
}

pub(super) fn public_der(key: &PublicKey) -> Result<PublicKeyX509Der<'static>, KeyError> {
    key.as_der().map_err(|_| KeyError::OperationFailed)
}
