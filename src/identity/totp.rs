//! The key of an authenticator app, and its codes (RFC 6238). They have six digits, change every 30 seconds
//! and use SHA-1, because several common apps ignore other parameters.

use bytes::Bytes;
use muster_base::secrets::data_key::{DataKey, EncryptionError};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use sha2::{Digest as _, Sha256};
use totp_rs::{Builder, Secret};

/// Associated data of encrypted keys. Part of the stored format.
const PURPOSE: &str = "key of an authenticator app";
/// The length that RFC 4226 recommends.
const KEY_BYTES: usize = 20;
/// Time steps by which the clock of a device may differ.
const DRIFT_STEPS: u16 = 1;

/// The key in base32, as users copy it.
pub struct TotpKey(String);

impl std::fmt::Debug for TotpKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TotpKey")
    }
}

impl TotpKey {
    /// `seed` must contain a random secret.
    pub fn derive(seed: &str) -> TotpKey {
        let digest = Sha256::new().chain_update(PURPOSE).chain_update(seed).finalize();
        TotpKey(Secret::new(digest.into_iter().take(KEY_BYTES).collect()).to_base32())
    }

    pub fn decrypt(sealed: &[u8], key: &DataKey) -> Result<TotpKey, EncryptionError> {
        key.decrypt(PURPOSE, sealed).map(TotpKey)
    }

    pub fn encrypt(&self, key: &DataKey) -> Result<Bytes, EncryptionError> {
        key.encrypt(PURPOSE, &self.0).map(Bytes::from)
    }

    pub fn text(&self) -> &str {
        &self.0
    }

    /// What an app reads from the QR code. It shows `issuer` and `user` beside the codes.
    pub fn url(&self, issuer: &str, user: &str) -> String {
        // Apps split the label at its first colon, even if that is encoded.
        let encode =
            |text: &str| utf8_percent_encode(&text.replace(':', " "), NON_ALPHANUMERIC).to_string();
        let issuer = encode(issuer);
        format!("otpauth://totp/{issuer}:{}?secret={}&issuer={issuer}", encode(user), self.0)
    }

    /// The time step of the code; none if it is wrong at `now`, in seconds since the Unix epoch.
    pub fn step_of(&self, code: &str, now: u64) -> Option<u64> {
        let secret = Secret::try_from_base32(&self.0).ok()?;
        let totp = Builder::new().with_secret(secret).with_skew(DRIFT_STEPS).build().ok()?;
        totp.check(&code.replace(|it: char| it.is_whitespace() || it == '-', ""), now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From appendix B of RFC 6238.
    fn key() -> TotpKey {
        TotpKey("GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ".to_owned())
    }

    #[test]
    fn one_step_of_drift_and_spaces_are_accepted() {
        let (time, step) = (1_111_111_109, Some(37_037_036));
        let steps = [-60, -30, 0, 30, 60]
            .map(|drift| key().step_of("081804", u64::strict_add_signed(time, drift)));
        assert_eq!(steps, [None, step, step, step, None]);
        assert_eq!(key().step_of(" 081\u{a0}804\n", time), step);
        for wrong in ["", "81804", "0818040", "081805", "äöü"] {
            assert_eq!(key().step_of(wrong, time), None, "{wrong}");
        }
    }

    #[test]
    fn names_stay_text_in_the_url() {
        let url = key().url("a:b", "c&d?");
        assert_eq!(url, format!("otpauth://totp/a%20b:c%26d%3F?secret={}&issuer=a%20b", key().0));
    }
}
