//! Activation codes, which contain a signed license.
//!
//! A code is `base64({"token": "<JSON text>", "signature": "<base64>"})`. The signature is RSA PKCS
//! #1 v1.5 with SHA-256 over the bytes of the token. Format, order of checks and error texts are
//! Pachyderm's; the trusted keys are configurable.

mod claims;
mod envelope;
pub mod issue;
mod key;
pub mod replacement;
mod trust_roots;

pub use self::claims::{Claims, earlier_expiry};
pub use self::envelope::with_padding;
pub use self::envelope::{CODE_BYTES_MAX, redact};
pub use self::issue::{ISSUED_BITS, KeyPairPem, issue, keygen};
pub use self::key::KeyError;
pub use self::trust_roots::{Activation, Inspection, TrustRoot, TrustRoots};

/// The ID and the address with which an enterprise server registers itself. They are Pachyderm's;
/// Muster never connects to the address.
pub const SELF_ID: &str = "localhost";
pub const SELF_ADDRESS: &str = "grpc://localhost:1653";

/// Why a code is rejected. The texts are Pachyderm's own and matched by clients.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodeError {
    #[error("activation code is longer than {CODE_BYTES_MAX} bytes")]
    TooLong,
    #[error("activation code is not base64 encoded")]
    NotBase64,
    /// Also for `null`.
    #[error("activation code is not valid JSON")]
    NotJson,
    #[error("signature is not base64 encoded")]
    SignatureNotBase64,
    /// Not signed by a trusted key.
    #[error("invalid signature in activation code")]
    SignatureInvalid,
    #[error("token is not valid JSON")]
    TokenNotJson,
    #[error("expiration is not valid ISO 8601 string")]
    ExpiryInvalid,
    #[error("the activation code has expired")]
    Expired,
}

#[cfg(test)]
mod tests;
