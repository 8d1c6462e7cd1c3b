//! The fixed RSA keys in `tests/keys`. Generating a key takes longer than most tests.

use aws_lc_rs::rsa::KeyPair;

pub(crate) const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/keys");

/// The key of the license authority that the replicas trust, in PEM.
pub(crate) const AUTHORITY: &str = include_str!("../../keys/authority.pem");
/// A key for any other party, in PEM.
pub(crate) const OTHER: &str = include_str!("../../keys/other.pem");

pub(crate) fn parse(pem: &str) -> KeyPair {
    let (_label, der) = muster_text::pem::first_section(pem, "private key").unwrap();
    KeyPair::from_pkcs8(&der).unwrap()
}
