//! Encrypts activation codes for the log if the group has a data key, and decrypts them for
//! responses.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use muster_base::secrets::data_key::{DataKey, EncryptionError};
use muster_log::License;
use muster_state::State;
use muster_state::license::is_encrypted;

use super::call::CallError;
use super::secret_counts::{SecretCounts, is_key_of_group};

/// The AEAD purpose, part of the stored format.
const PURPOSE: &str = "activation code of a license";

/// Clones share the cache.
#[derive(Clone)]
pub struct ActivationCodeCipher {
    key: Option<DataKey>,
    /// The last decrypted code: there is one license, and every heartbeat response contains its
    /// code.
    cache: Arc<ArcSwapOption<DecryptedCode>>,
}

struct DecryptedCode {
    ciphertext: Bytes,
    code: String,
}

impl std::fmt::Debug for ActivationCodeCipher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ActivationCodeCipher")
    }
}

impl ActivationCodeCipher {
    /// Without a key, codes are stored in plaintext.
    pub fn new(key: Option<DataKey>) -> ActivationCodeCipher {
        ActivationCodeCipher { key, cache: Arc::default() }
    }

    /// Encrypts the activation code of a license for storage. The result is deterministic, so that
    /// a repeated request is recognized.
    ///
    /// # Errors
    /// Also when this replica has no key although the stored license is encrypted.
    pub fn encrypt(&self, license: License, stored: &State) -> Result<License, CallError> {
        let Some(key) = &self.key else {
            if stored.licensing().record().is_some_and(|stored| is_encrypted(stored)) {
                return Err(CallError::Encryption(
                    "the license of this group is stored encrypted, and this replica has no \
                     --data-key-file: give it the same one as the other replicas",
                ));
            }
            return Ok(license);
        };
        let sealed = key.encrypt_deterministic(PURPOSE, &license.activation_code);
        let sealed =
            sealed.map_err(|_| CallError::Encryption("cannot encrypt the activation code"))?;
        Ok(License {
            activation_code: String::new(),
            activation_code_sealed: sealed.into(),
            ..license
        })
    }

    /// Decrypts the activation code of a stored license.
    ///
    /// # Errors
    /// [`CallError::CodeUndecryptable`] when this replica does not have the key.
    pub fn decrypt(&self, license: &License) -> Result<String, CallError> {
        if !is_encrypted(license) {
            return Ok(license.activation_code.clone());
        }

        let sealed = &license.activation_code_sealed;
        if let Some(last) = self.cache.load().as_ref()
            && last.ciphertext == *sealed
        {
            return Ok(last.code.clone());
        }

        let key = self.key.as_ref().ok_or(CallError::CodeUndecryptable(
            "this replica has no --data-key-file, but the group has one",
        ))?;
        let code = key.decrypt(PURPOSE, sealed).map_err(|error| {
            CallError::CodeUndecryptable(match error {
                EncryptionError::UnknownKey => "it was encrypted with another data key",
                EncryptionError::Damaged | EncryptionError::EncryptionFailed => {
                    "the stored ciphertext is damaged"
                }
            })
        })?;

        self.cache.store(Some(Arc::new(DecryptedCode {
            ciphertext: sealed.clone(),
            code: code.clone(),
        })));
        Ok(code)
    }

    /// Encrypts the code of a stored license with the current key, whether it was encrypted or not.
    pub fn reencrypt(&self, license: &License) -> Result<License, CallError> {
        let key = self
            .key
            .as_ref()
            .ok_or(CallError::Encryption("this replica has no --data-key-file"))?;
        let sealed = key.encrypt_deterministic(PURPOSE, &self.decrypt(license)?);
        let sealed =
            sealed.map_err(|_| CallError::Encryption("cannot encrypt the activation code"))?;
        Ok(License {
            activation_code: String::new(),
            activation_code_sealed: sealed.into(),
            ..license.clone()
        })
    }

    /// The id of the current data key; empty without one.
    pub(crate) fn key_id(&self) -> String {
        self.key.as_ref().map_or_default(DataKey::id)
    }

    /// Counts the secrets in `state` that are not encrypted with the current key.
    pub(crate) fn count_secrets(&self, state: &State) -> SecretCounts {
        SecretCounts::of(state, self.key.as_ref())
    }

    pub(crate) fn is_unused(&self, state: &State) -> bool {
        self.key.as_ref().is_some_and(|key| !is_key_of_group(state, key))
    }

    /// Whether this replica cannot decrypt the license that it serves, or the license in the
    /// server's own enterprise state.
    pub fn is_undecryptable(&self, state: &State) -> bool {
        let stored = state.licensing().record().map(Arc::as_ref);
        stored.into_iter().chain(state.enterprise().license()).any(|it| self.decrypt(it).is_err())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn codes(key: &str) -> ActivationCodeCipher {
        ActivationCodeCipher::new(DataKey::from_text(&key.repeat(32)))
    }

    fn license() -> License {
        License {
            activation_code: "planted\ncode".to_owned(),
            customer: "c".to_owned(),
            ..License::default()
        }
    }

    #[test]
    fn stored_codes_are_encrypted_and_can_be_decrypted() {
        let stored = codes("a").encrypt(license(), &State::default()).unwrap();
        assert_eq!((stored.activation_code.as_str(), stored.customer.as_str()), ("", "c"));
        assert_eq!(stored, codes("a").encrypt(license(), &State::default()).unwrap());
        let codes = codes("a");
        for _ in 0..2 {
            assert_eq!(codes.decrypt(&stored).unwrap(), "planted\ncode");
        }
    }

    #[test]
    fn encrypted_codes_need_the_key_and_plaintext_codes_do_not() {
        let stored = codes("a").encrypt(license(), &State::default()).unwrap();
        for other in [codes("b"), ActivationCodeCipher::new(None)] {
            let closed = other.decrypt(&stored).unwrap_err();
            assert!(matches!(closed, CallError::CodeUndecryptable(_)), "{closed:?}");
            assert_eq!(other.decrypt(&license()).unwrap(), "planted\ncode");
        }
        assert_eq!(
            ActivationCodeCipher::new(None).encrypt(license(), &State::default()).unwrap(),
            license()
        );
    }

    #[test]
    fn the_cache_does_not_mix_up_codes() {
        let codes = codes("a");
        let other = License { activation_code: "other".to_owned(), ..license() };
        let [first, other] =
            [license(), other].map(|it| codes.encrypt(it, &State::default()).unwrap());
        for _ in 0..2 {
            assert_eq!(codes.decrypt(&first).unwrap(), "planted\ncode");
            assert_eq!(codes.decrypt(&other).unwrap(), "other");
        }
    }
}
