//! The secrets of webhooks, and signatures as in Standard Webhooks.
//!
//! A secret is stored *sealed*, which means encrypted with the data key.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use muster_base::secrets::data_key::{DataKey, EncryptionError, SecretEncryptionError};
use muster_log::{ReceiverRecord, ReencryptReceiver};
use muster_state::LogTime;
use muster_state::notifications::name_of;

const PREFIX: &str = "whsec_";
/// The sizes that Standard Webhooks allows for a decoded secret.
const SECRET_BYTES: std::ops::RangeInclusive<usize> = 24..=64;

/// Decodes the signing key from a secret. Returns `None` if the format is invalid.
fn parse(secret: &str) -> Option<hmac::Key> {
    let key = STANDARD.decode(secret.strip_prefix(PREFIX)?).ok()?;
    SECRET_BYTES.contains(&key.len()).then(|| hmac::Key::new(hmac::HMAC_SHA256, &key))
}

/// Whether a secret is `whsec_` and the base64 of 24 to 64 bytes.
pub fn is_webhook_secret(secret: &str) -> bool {
    parse(secret).is_some()
}

/// The value of `webhook-signature` with one signature for each secret.
pub(crate) fn sign(secrets: &[String], id: &str, timestamp: u64, body: &str) -> String {
    let content = format!("{id}.{timestamp}.{body}");
    let keys = secrets.iter().filter_map(|secret| parse(secret));
    let signatures = keys.map(|key| {
        format!("v1,{}", STANDARD.encode(hmac::sign(&key, content.as_bytes()).as_ref()))
    });
    signatures.collect::<Vec<_>>().join(" ")
}

/// Encrypts the secret of a receiver. The result is deterministic, so that a repeated request is
/// recognized.
pub fn encrypt_webhook_secret(
    receiver: &str,
    secret: &str,
    key: Option<&DataKey>,
) -> Result<Bytes, SecretEncryptionError> {
    let key = key.ok_or(SecretEncryptionError::NoKeyToEncrypt)?;
    let sealed = key.encrypt_deterministic(&purpose(receiver), secret);
    sealed.map(Bytes::from).map_err(SecretEncryptionError::NotEncrypted)
}

/// Encrypts the secrets of a receiver with the current data key. None if they cannot be decrypted.
pub fn reencrypt_webhook_secrets(
    receiver: &ReceiverRecord,
    key: &DataKey,
) -> Option<ReencryptReceiver> {
    let name = name_of(receiver);
    let reencrypt = |sealed: &Bytes| {
        if sealed.is_empty() {
            return Some(Bytes::new());
        }
        let secret = key.decrypt(&purpose(name), sealed).ok()?;
        encrypt_webhook_secret(name, &secret, Some(key)).ok()
    };
    Some(ReencryptReceiver {
        name: name.to_owned(),
        secret_sealed: reencrypt(&receiver.secret_sealed)?,
        // The previous secret expires soon, so it is removed if it cannot be decrypted.
        previous_secret_sealed: reencrypt(&receiver.previous_secret_sealed).unwrap_or_default(),
        ..ReencryptReceiver::default()
    })
}

/// The secrets that sign at `now`: the current one, and for a limited time the previous one.
pub fn decrypt(
    receiver: &ReceiverRecord,
    key: Option<&DataKey>,
    now: LogTime,
) -> Result<Vec<String>, SecretEncryptionError> {
    let key = key.ok_or(SecretEncryptionError::NoKeyToDecrypt)?;
    let unseal = |sealed: &[u8]| -> Result<String, EncryptionError> {
        key.decrypt(&purpose(name_of(receiver)), sealed)
    };
    let current = unseal(&receiver.secret_sealed).map_err(SecretEncryptionError::NotDecrypted)?;
    let mut secrets = vec![current];

    let has_previous =
        !receiver.previous_secret_sealed.is_empty() && now < receiver.previous_until();
    if has_previous && let Ok(previous) = unseal(&receiver.previous_secret_sealed) {
        secrets.push(previous);
    }
    Ok(secrets)
}

/// The associated data, which binds an encrypted secret to its receiver. The text is part of the
/// stored format.
fn purpose(receiver: &str) -> String {
    format!("secret of the notification receiver {receiver}")
}

#[cfg(test)]
mod tests {
    use muster_base::secrets::entropy;
    use muster_log::ReceiverSettings;

    use super::*;

    #[test]
    fn signatures_are_those_of_the_specification() {
        let secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw".to_owned();
        let other = "whsec_C2FVsBQIhrscChlQIMV+b5sSYspob7oD".to_owned();
        let signed = |secrets: &[String]| {
            let body = "{\"test\": 2432232314}";
            sign(secrets, "msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, body)
        };
        let expected = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
        assert_eq!(signed(std::slice::from_ref(&secret)), expected);
        let both = signed(&[other, secret]);
        assert!(both.starts_with("v1,") && both.ends_with(&format!(" {expected}")), "{both}");
    }

    #[test]
    fn secrets_have_a_prefix_and_a_minimum_length() {
        assert!(is_webhook_secret(&entropy::webhook_secret()));
        let short = format!("whsec_{}", STANDARD.encode([1; 23]));
        for wrong in ["", "whsec_", "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "whsec_!", &short] {
            assert!(!is_webhook_secret(wrong), "{wrong}");
        }
    }

    #[test]
    fn the_previous_secret_signs_for_a_limited_time() {
        let old = DataKey::from_text(&"o".repeat(32)).unwrap();
        let seal = |secret| encrypt_webhook_secret("ops", secret, Some(&old)).unwrap();
        let settings = ReceiverSettings { name: "ops".to_owned(), ..Default::default() };
        let receiver = ReceiverRecord {
            settings: Some(settings),
            secret_sealed: seal("new"),
            previous_secret_sealed: seal("old"),
            previous_until_us: 9,
            ..ReceiverRecord::default()
        };
        assert_eq!(
            decrypt(&receiver, Some(&old), LogTime::from_micros(8)).unwrap(),
            ["new", "old"]
        );
        assert_eq!(decrypt(&receiver, Some(&old), LogTime::from_micros(9)).unwrap(), ["new"]);
        assert_eq!(
            decrypt(&receiver, None, LogTime::from_micros(9)),
            Err(SecretEncryptionError::NoKeyToDecrypt)
        );

        let key = DataKey::from_text(&"n".repeat(32)).unwrap();
        assert_eq!(reencrypt_webhook_secrets(&receiver, &key), None);
        let key = key.with_previous([old]);
        let command = reencrypt_webhook_secrets(&receiver, &key).unwrap();
        let receiver = ReceiverRecord {
            secret_sealed: command.secret_sealed,
            previous_secret_sealed: command.previous_secret_sealed,
            ..receiver
        };
        let key = DataKey::from_text(&"n".repeat(32));
        assert_eq!(
            decrypt(&receiver, key.as_ref(), LogTime::from_micros(8)).unwrap(),
            ["new", "old"]
        );
    }
}
