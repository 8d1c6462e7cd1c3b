//! Digests of secrets, which are not stored themselves.

use aws_lc_rs::constant_time;
use muster_log::{Rejection, RejectionKind};
use muster_system::saturating_cast;
use sha2::{Digest as _, Sha256};

use crate::rejection;

/// A SHA-256 digest.
pub type Digest = [u8; 32];

/// Domain separation from other uses of SHA-256.
const CLUSTER_SECRET_DOMAIN: &[u8] = b"muster cluster secret 1\0";

/// Users may choose the secret, so it is salted with the cluster ID, which is unique in the fleet
/// and part of each heartbeat.
pub fn cluster_secret_digest(id: &str, secret: &str) -> Digest {
    Sha256::new()
        .chain_update(CLUSTER_SECRET_DOMAIN)
        .chain_update(saturating_cast::<u64>(id.len()).to_be_bytes())
        .chain_update(id)
        .chain_update(secret)
        .finalize()
        .into()
}

/// The stored form of a token: plain SHA-256 of its bytes, as in Pachyderm's backups.
pub fn token_digest(token: impl AsRef<[u8]>) -> Digest {
    Sha256::digest(token).into()
}

pub fn nonce_digest(nonce: &str) -> Digest {
    Sha256::new().chain_update(b"muster login nonce 1\0").chain_update(nonce).finalize().into()
}

/// Compares two digests in constant time.
pub fn is_same(one: &Digest, other: &Digest) -> bool {
    constant_time::verify_slices_are_equal(one, other).is_ok()
}

/// A secret without the line break at its end, which a variable has if it was made from a file. White
/// space is removed with it, as when a client reads that file. Other secrets are unchanged, and none
/// becomes empty, which would mean that it is not set.
pub fn without_line_break(secret: &str) -> &str {
    let trimmed = secret.trim();
    if secret.ends_with(['\n', '\r']) && !trimmed.is_empty() { trimmed } else { secret }
}

pub fn read(field: &'static str, bytes: &[u8]) -> Result<Digest, Rejection> {
    Digest::try_from(bytes)
        .map_err(|_| rejection::with_subject(RejectionKind::CommandIncomplete, field))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_digest_depends_on_the_cluster_id() {
        assert_ne!(cluster_secret_digest("a", "secret"), cluster_secret_digest("b", "secret"));
    }

    #[test]
    fn secret_digest_separates_id_and_secret() {
        assert_ne!(cluster_secret_digest("ab", "c"), cluster_secret_digest("a", "bc"));
    }

    #[test]
    fn a_token_digest_is_plain_sha_256() {
        assert_eq!(
            hex::encode(token_digest("abc")),
            "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
        );
    }

    #[test]
    fn only_secrets_with_a_final_line_break_are_trimmed() {
        for given in ["a b\n", "a b\r\n", "a b \n\n", "a b\r"] {
            assert_eq!(without_line_break(given), "a b");
        }
        for given in ["a b ", " a", "a\nb", "\n", ""] {
            assert_eq!(without_line_break(given), given);
        }
    }
}
