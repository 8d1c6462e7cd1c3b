//! Encrypts secrets in the log and in snapshots with the data key, which every replica gets from
//! its configuration and never stores.

use std::{fmt, iter};

use aws_lc_rs::aead::{
    AES_256_GCM, AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, RandomizedNonceKey,
    UnboundKey,
};
use sha2::{Digest as _, Sha256};

/// An AES-GCM envelope: this byte, key id, nonce, ciphertext with tag.
const RANDOM_NONCE: u8 = 1;
/// An AES-GCM-SIV envelope (RFC 8452) with a fixed nonce: this byte, key id, ciphertext with tag.
const FIXED_NONCE: u8 = 2;
/// With a fixed nonce, AES-GCM-SIV reveals only whether two plaintexts are equal.
const FIXED_NONCE_BYTES: [u8; NONCE_LEN] = [0; NONCE_LEN];
const ID_LEN: usize = 4;

/// The minimum length of the text that a key is derived from, in bytes.
pub const KEY_TEXT_BYTES_MIN: usize = 32;

/// Some editors write it at the start of a file.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// The group's data key with its previous keys.
#[derive(Clone)]
pub struct DataKey {
    current: Key,
    /// Only used to decrypt: the previous keys, and the key of the same file including its
    /// byte-order mark, with which version 1 encrypted.
    previous: Vec<Key>,
}

#[derive(Clone)]
struct Key {
    secret: [u8; 32],
    /// Identifies the key without revealing anything about it.
    id: [u8; ID_LEN],
}

/// The key that an envelope was encrypted with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncryptedWith {
    /// The key that new secrets are encrypted with.
    Current,
    /// A key that is only used to decrypt.
    Previous,
    /// A key that this replica does not have.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncryptionError {
    #[error("encryption failed")]
    EncryptionFailed,
    #[error("it was encrypted with another data key")]
    UnknownKey,
    /// The envelope was modified, or encrypted for another purpose.
    #[error("the ciphertext is damaged")]
    Damaged,
}

impl fmt::Debug for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DataKey")
    }
}

impl DataKey {
    /// Derives the key from `text`; `None` when the text is too short to be secure.
    pub fn from_text(text: &str) -> Option<DataKey> {
        let marked = || Key::from_text(&format!("{BYTE_ORDER_MARK}{text}"));
        (text.len() >= KEY_TEXT_BYTES_MIN)
            .then(|| DataKey { current: Key::from_text(text), previous: vec![marked()] })
    }

    /// Adds keys that are only used to decrypt.
    #[must_use]
    pub fn with_previous(mut self, previous: impl IntoIterator<Item = DataKey>) -> DataKey {
        for DataKey { current: own, previous: others } in previous {
            self.previous.push(own);
            self.previous.extend(others);
        }
        self
    }

    /// The id of the current key, as in its envelopes: hex digits.
    pub fn id(&self) -> String {
        hex::encode(self.current.id)
    }

    /// Reads only the key id of the envelope, without decrypting it.
    pub fn encrypted_with(&self, envelope: &[u8]) -> EncryptedWith {
        let id = envelope.get(1..=ID_LEN).unwrap_or_default();
        if id == self.current.id {
            EncryptedWith::Current
        } else if self.previous.iter().any(|key| id == key.id) {
            EncryptedWith::Previous
        } else {
            EncryptedWith::Unknown
        }
    }

    /// Encrypts `text` for one `purpose`, which is needed to decrypt it. The nonce is random, so
    /// every result is different.
    pub fn encrypt(&self, purpose: &str, text: &str) -> Result<Vec<u8>, EncryptionError> {
        let mut sealed = text.as_bytes().to_vec();
        let nonce = self
            .current
            .cipher()
            .and_then(|key| key.seal_in_place_append_tag(Aad::from(purpose), &mut sealed).ok())
            .ok_or(EncryptionError::EncryptionFailed)?;
        Ok([&[RANDOM_NONCE], self.current.id.as_slice(), nonce.as_ref(), &sealed].concat())
    }

    /// Like [`DataKey::encrypt`], but the same text always gives the same result, so that
    /// ciphertexts can be compared.
    pub fn encrypt_deterministic(
        &self,
        purpose: &str,
        text: &str,
    ) -> Result<Vec<u8>, EncryptionError> {
        let mut sealed = text.as_bytes().to_vec();
        let nonce = Nonce::assume_unique_for_key(FIXED_NONCE_BYTES);
        self.current
            .fixed_nonce_cipher()
            .and_then(|key| {
                key.seal_in_place_append_tag(nonce, Aad::from(purpose), &mut sealed).ok()
            })
            .ok_or(EncryptionError::EncryptionFailed)?;
        Ok([&[FIXED_NONCE], self.current.id.as_slice(), &sealed].concat())
    }

    pub fn decrypt(&self, purpose: &str, envelope: &[u8]) -> Result<String, EncryptionError> {
        let (form, rest) = envelope.split_first().ok_or(EncryptionError::Damaged)?;
        let (id, rest) = rest.split_at_checked(ID_LEN).ok_or(EncryptionError::Damaged)?;
        if ![RANDOM_NONCE, FIXED_NONCE].contains(form) {
            return Err(EncryptionError::Damaged);
        }
        let keys = iter::once(&self.current).chain(&self.previous);
        let mut keys = keys.filter(|key| id == key.id).peekable();
        if keys.peek().is_none() {
            return Err(EncryptionError::UnknownKey);
        }
        // Key ids are short, so two keys may have the same one.
        let text = keys.find_map(|key| match *form {
            RANDOM_NONCE => key.decrypt_random_nonce(purpose, rest),
            _ => key.decrypt_fixed_nonce(purpose, rest),
        });
        text.and_then(|text| String::from_utf8(text).ok()).ok_or(EncryptionError::Damaged)
    }
}

impl Key {
    fn from_text(text: &str) -> Key {
        let digest = Sha256::new().chain_update(b"muster data key 1\0").chain_update(text);
        let secret: [u8; 32] = digest.finalize().into();
        let digest = Sha256::new().chain_update(b"muster data key id 1\0").chain_update(secret);
        let [a, b, c, d, ..]: [u8; 32] = digest.finalize().into();
        Key { secret, id: [a, b, c, d] }
    }

    fn decrypt_random_nonce(&self, purpose: &str, rest: &[u8]) -> Option<Vec<u8>> {
        let (nonce, sealed) = rest.split_at_checked(NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let mut text = sealed.to_vec();
        let opened = self.cipher()?.open_in_place(nonce, Aad::from(purpose), &mut text).ok()?;
        Some(opened.to_vec())
    }

    fn decrypt_fixed_nonce(&self, purpose: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        let nonce = Nonce::assume_unique_for_key(FIXED_NONCE_BYTES);
        let mut text = sealed.to_vec();
        let opened =
            self.fixed_nonce_cipher()?.open_in_place(nonce, Aad::from(purpose), &mut text).ok()?;
        Some(opened.to_vec())
    }

    fn cipher(&self) -> Option<RandomizedNonceKey> {
        RandomizedNonceKey::new(&AES_256_GCM, &self.secret).ok()
    }

    /// AES-GCM-SIV, with a key derived from the data key.
    fn fixed_nonce_cipher(&self) -> Option<LessSafeKey> {
        let key =
            Sha256::new().chain_update(b"muster data key alike 1\0").chain_update(self.secret);
        UnboundKey::new(&AES_256_GCM_SIV, &key.finalize()).ok().map(LessSafeKey::new)
    }
}

/// Errors of encrypting or decrypting a stored secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretEncryptionError {
    #[error("secrets are stored encrypted only: give every replica the same --data-key-file")]
    NoKeyToEncrypt,
    #[error("cannot decrypt a stored secret: this replica has no --data-key-file")]
    NoKeyToDecrypt,
    #[error("cannot decrypt a stored secret: {0}")]
    NotDecrypted(EncryptionError),
    #[error("cannot encrypt the secret: {0}")]
    NotEncrypted(EncryptionError),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> DataKey {
        DataKey::from_text(&text.repeat(KEY_TEXT_BYTES_MIN)).unwrap()
    }

    fn encrypt_both(key: &DataKey, purpose: &str, text: &str) -> [Vec<u8>; 2] {
        [key.encrypt(purpose, text).unwrap(), key.encrypt_deterministic(purpose, text).unwrap()]
    }

    #[test]
    fn decryption_needs_the_same_key_and_purpose() {
        for sealed in encrypt_both(&key("a"), "p", "hush") {
            assert!(!sealed.windows(4).any(|part| part == b"hush"));
            assert_eq!(key("a").decrypt("p", &sealed).unwrap(), "hush");
            assert_eq!(key("a").decrypt("q", &sealed), Err(EncryptionError::Damaged));
            assert_eq!(key("b").decrypt("p", &sealed), Err(EncryptionError::UnknownKey));
        }
    }

    #[test]
    fn keys_are_stable_and_decrypt_data_of_files_with_byte_order_mark() {
        let text = "0123456789abcdef0123456789abcdef";
        let key = DataKey::from_text(text).unwrap();
        // Written by version 1.
        let envelope = "02356bd18aff1cb91e0eb3d61ad331108dbc9d477841e2230e";
        assert_eq!(hex::encode(key.encrypt_deterministic("p", "hush").unwrap()), envelope);
        let marked = DataKey::from_text(&format!("{BYTE_ORDER_MARK}{text}")).unwrap();
        for sealed in encrypt_both(&marked, "p", "hush") {
            assert_eq!(key.decrypt("p", &sealed).unwrap(), "hush");
        }
        for sealed in encrypt_both(&key, "p", "hush") {
            assert_eq!(marked.decrypt("p", &sealed), Err(EncryptionError::UnknownKey));
        }
    }

    #[test]
    fn previous_keys_decrypt_and_only_the_first_encrypts() {
        let keys = key("a").with_previous([key("b"), key("c").with_previous([key("d")])]);
        for (old, used) in [
            ("a", EncryptedWith::Current),
            ("b", EncryptedWith::Previous),
            ("c", EncryptedWith::Previous),
            ("d", EncryptedWith::Previous),
        ] {
            for sealed in encrypt_both(&key(old), "p", "hush") {
                assert_eq!(keys.decrypt("p", &sealed).unwrap(), "hush");
                assert_eq!(keys.decrypt("q", &sealed), Err(EncryptionError::Damaged));
                assert_eq!(keys.encrypted_with(&sealed), used);
            }
        }
        for sealed in encrypt_both(&key("e"), "p", "hush") {
            assert_eq!(keys.decrypt("p", &sealed), Err(EncryptionError::UnknownKey));
            assert_eq!(keys.encrypted_with(&sealed), EncryptedWith::Unknown);
        }
        for sealed in encrypt_both(&keys, "p", "hush") {
            assert_eq!(key("a").decrypt("p", &sealed).unwrap(), "hush");
        }
        assert_eq!(keys.encrypted_with(b""), EncryptedWith::Unknown);
        assert_eq!(keys.id(), key("a").id());
    }

    #[test]
    fn only_deterministic_encryption_repeats_ciphertexts() {
        let (first, second) =
            (encrypt_both(&key("a"), "p", "hush"), encrypt_both(&key("a"), "p", "hush"));
        assert_ne!(first[0], second[0]);
        assert_eq!(first[1], second[1]);
        for other in [encrypt_both(&key("a"), "p", "husk"), encrypt_both(&key("a"), "q", "hush")] {
            assert_ne!(first[1], other[1]);
        }
    }

    #[test]
    fn modified_envelopes_are_rejected() {
        for sealed in encrypt_both(&key("a"), "p", "hush") {
            for at in 0..sealed.len() {
                let mut changed = sealed.clone();
                changed[at] ^= 1;
                assert!(key("a").decrypt("p", &changed).is_err(), "{at}");
                assert!(key("a").decrypt("p", &sealed[..at]).is_err(), "{at}");
            }
        }
        assert!(key("a").decrypt("p", b"").is_err());
    }

    #[test]
    fn short_keys_are_rejected_and_debug_output_hides_keys() {
        assert!(DataKey::from_text("short").is_none());
        assert_eq!(format!("{:?}", key("a")), "DataKey");
    }
}
