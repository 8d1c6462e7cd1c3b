//! Generates keys and issues activation codes, for organisations with their own license authority.

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{KeyPair, KeySize};
use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_SHA256};
use muster_text::pem;

use super::claims::Claims;
use super::envelope::{self, CODE_BYTES_MAX, Envelope};
use super::key::{self, KeyError};

/// The default size of new keys in bits. Pachyderm's key has the same size.
pub const ISSUED_BITS: usize = 4096;

pub struct KeyPairPem {
    /// PKCS #8, `PRIVATE KEY`. Signs activation codes.
    pub private: String,
    /// `SubjectPublicKeyInfo`, `PUBLIC KEY`. Configured on servers.
    pub public: String,
}

impl std::fmt::Debug for KeyPairPem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyPairPem").field("public", &self.public).finish_non_exhaustive()
    }
}

/// Generates an RSA key pair of 2048, 3072, 4096 or 8192 bits. May take seconds.
pub fn keygen(bits: usize) -> Result<KeyPairPem, KeyError> {
    let size = match bits {
        2048 => KeySize::Rsa2048,
        3072 => KeySize::Rsa3072,
        4096 => KeySize::Rsa4096,
        8192 => KeySize::Rsa8192,
        bits => return Err(KeyError::WrongSize { bits }),
    };
    let pair = KeyPair::generate(size).map_err(|_| KeyError::OperationFailed)?;
    let private = pair.as_der().map_err(|_| KeyError::OperationFailed)?;
    let public = key::public_der(pair.public_key())?;
    Ok(KeyPairPem {
        private: pem::write("PRIVATE KEY", private.as_ref()),
        public: pem::write("PUBLIC KEY", public.as_ref()),
    })
}

pub fn issue(private_pem: &str, claims: &Claims) -> Result<String, KeyError> {
    let key = key::read_private(private_pem)?;
    let token = claims.to_json().ok_or(KeyError::InvalidExpiry)?;
    let mut signature = vec![0; key.public_modulus_len()];
    key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), token.as_bytes(), &mut signature)
        .map_err(|_| KeyError::OperationFailed)?;
    let code = Envelope { token, signature: envelope::encode_base64(&signature) }.encode();
    if code.len() > CODE_BYTES_MAX {
        return Err(KeyError::ClaimsTooLarge);
    }
    Ok(code)
}
