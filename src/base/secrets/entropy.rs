//! Random ids, secrets and jitter. Generated outside the state machine and stored in commands, so
//! that every replica applies the same bytes.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use rand::rngs::SysRng;
use rand::{Rng as _, TryRng as _};

/// Bytes from the operating system's random source. A generator in memory would repeat its output
/// in two copies of a virtual machine.
pub fn bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    if SysRng.try_fill_bytes(&mut bytes).is_err() {
        // Only kernels without the system call fail; `rand::rng` is seeded from another source
        // there.
        rand::rng().fill_bytes(&mut bytes);
    }
    bytes
}

/// `N` random bytes in URL-safe base64. The text never starts with `-`, because a command would take
/// it for a flag.
fn argument_text<const N: usize>() -> String {
    loop {
        let text = URL_SAFE_NO_PAD.encode(bytes::<N>());
        if !text.starts_with('-') {
            return text;
        }
    }
}

/// A secret for a cluster, or the state of a login: 31 characters of URL-safe base64, 184 random
/// bits.
pub fn url_secret() -> String {
    argument_text::<23>()
}

/// A join token for a replica: 43 characters of URL-safe base64, 256 random bits.
pub fn join_token() -> String {
    argument_text::<32>()
}

/// The secret of a browser's session: 43 characters of URL-safe base64, 256 random bits.
pub fn browser_secret() -> String {
    URL_SAFE_NO_PAD.encode(bytes::<32>())
}

/// An enrollment token: a prefix by which it is recognized, and 256 random bits.
pub fn enrollment_token() -> String {
    format!("enroll_{}", URL_SAFE_NO_PAD.encode(bytes::<32>()))
}

/// A PKCE code verifier: 43 characters, 256 random bits (RFC 7636, 4.1).
pub fn pkce_verifier() -> String {
    URL_SAFE_NO_PAD.encode(bytes::<32>())
}

/// An OIDC client secret in Pachyderm's format: 50 characters, the first one a letter, 249 random
/// bits.
pub fn client_secret() -> String {
    const ALPHABET: [char; 32] = [
        'a', 'b', 'c', 'd', 'e', 'f', 'g', 'h', 'i', 'j', 'k', 'l', 'm', 'n', 'o', 'p', 'q', 'r',
        's', 't', 'u', 'v', 'w', 'x', 'y', 'z', '2', '3', '4', '5', '6', '7',
    ];
    let mut bytes = bytes::<50>();
    let [first, ..] = &mut bytes;
    *first &= 0x0f;
    bytes.iter().filter_map(|byte| ALPHABET.get(usize::from(byte & 0x1f))).collect()
}

/// The secret of a webhook in the format of Standard Webhooks: 256 random bits.
pub fn webhook_secret() -> String {
    format!("whsec_{}", STANDARD.encode(bytes::<32>()))
}

/// A version 4 UUID without dashes: 32 hex digits.
pub fn uuid() -> String {
    let mut bytes = bytes::<16>();
    let [.., version, _, variant, _, _, _, _, _, _, _] = &mut bytes;
    *version = *version & 0x0f | 0x40;
    *variant = *variant & 0x3f | 0x80;
    hex::encode(bytes)
}

pub fn seed() -> u64 {
    u64::from_le_bytes(bytes::<8>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_has_31_characters_and_never_repeats() {
        let (one, other) = (url_secret(), url_secret());
        assert_eq!(one.len(), 31);
        assert_ne!(one, other);
    }

    #[test]
    fn secrets_that_people_paste_into_commands_never_look_like_flags() {
        for _ in 0..1000 {
            assert!(!join_token().starts_with('-'));
            assert!(!url_secret().starts_with('-'));
        }
    }

    #[test]
    fn client_secrets_have_50_characters_and_start_with_a_letter() {
        let secret = client_secret();
        assert_eq!(secret.len(), 50);
        assert!(secret.starts_with(|c: char| c.is_ascii_lowercase()), "{secret}");
        assert!(!secret.contains(|c: char| !matches!(c, 'a'..='z' | '2'..='7')), "{secret}");
    }

    #[test]
    fn uuids_have_version_and_variant() {
        let id = uuid();
        assert_eq!(id.len(), 32);
        assert_eq!(id.chars().nth(12), Some('4'), "{id}");
        assert!(id.chars().nth(16).is_some_and(|c| "89ab".contains(c)), "{id}");
    }
}
