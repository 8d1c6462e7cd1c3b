//! Versions of silences, receivers and policies, with which an update does not overwrite a change that
//! somebody else has made since the caller read the object.
//!
//! A version is a digest of the object's definition, so it is not stored.

use muster_log::{Rejection, RejectionKind};
use sha2::{Digest as _, Sha256};

use crate::rejection;

pub fn of(definition: &impl prost::Message) -> String {
    let digest: [u8; 32] = Sha256::digest(definition.encode_to_vec()).into();
    let first_bytes = digest.first_chunk().copied().unwrap_or_default();
    format!("{:016x}", u64::from_be_bytes(first_bytes))
}

/// Fails if a version is `expected`, and the object has another one or does not exist. `kind` names
/// the kind of object for the user.
pub fn check(
    kind: &'static str,
    stored: Option<&impl prost::Message>,
    expected: &str,
) -> Result<(), Rejection> {
    if expected.is_empty() || stored.is_some_and(|stored| of(stored) == expected) {
        return Ok(());
    }
    Err(rejection::with_subject(RejectionKind::VersionDiffers, kind))
}
