//! The URLs of receivers. Chat and paging services have their credential in the path or query, so
//! the state has them encrypted, and users see only their hosts.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_base::secrets::data_key::{
    DataKey, EncryptedWith, EncryptionError, SecretEncryptionError,
};
use muster_log::{ReceiverRecord, ReencryptReceiver};
use muster_state::notifications::{ENCRYPTED_URL_PREFIX, name_of, urls_of};
use reqwest::Url;

/// Replaces the path and query, or all of a URL that cannot be decrypted.
pub const MASK: &str = "(secret)";

/// The stored form of a URL. It is deterministic, as it also identifies the URL in the state.
pub fn encrypt(receiver: &str, url: &str, key: &DataKey) -> Result<String, SecretEncryptionError> {
    let sealed = key.encrypt_deterministic(&purpose(receiver), url);
    let sealed = sealed.map_err(SecretEncryptionError::NotEncrypted)?;
    Ok(format!("{ENCRYPTED_URL_PREFIX}{}", STANDARD.encode(sealed)))
}

/// The URL of a stored form, which may be plaintext.
pub fn decrypt(
    receiver: &str,
    stored: &str,
    key: Option<&DataKey>,
) -> Result<String, SecretEncryptionError> {
    let Some(encoded) = stored.strip_prefix(ENCRYPTED_URL_PREFIX) else {
        return Ok(stored.to_owned());
    };
    let key = key.ok_or(SecretEncryptionError::NoKeyToDecrypt)?;
    let sealed = STANDARD.decode(encoded).map_err(|_| EncryptionError::Damaged);
    let url = sealed.and_then(|sealed| key.decrypt(&purpose(receiver), &sealed));
    url.map_err(SecretEncryptionError::NotDecrypted)
}

/// The envelope of a stored URL; empty if it is plaintext.
pub fn envelope(stored: &str) -> Vec<u8> {
    let encoded = stored.strip_prefix(ENCRYPTED_URL_PREFIX);
    encoded.and_then(|encoded| STANDARD.decode(encoded).ok()).unwrap_or_default()
}

/// Encrypts the URLs of a receiver with the current data key, except those that cannot be decrypted.
/// None if that changes nothing.
pub fn reencrypt(receiver: &ReceiverRecord, key: &DataKey) -> Option<ReencryptReceiver> {
    let name = name_of(receiver);
    let current = |stored: &String| {
        if key.encrypted_with(&envelope(stored)) == EncryptedWith::Current {
            return stored.clone();
        }
        let url = decrypt(name, stored, Some(key));
        url.and_then(|url| encrypt(name, &url, key)).unwrap_or_else(|_| stored.clone())
    };
    let urls: Vec<String> = urls_of(receiver).iter().map(current).collect();
    (urls != urls_of(receiver)).then(|| ReencryptReceiver {
        name: name.to_owned(),
        urls,
        revision: receiver.revision,
        ..ReencryptReceiver::default()
    })
}

/// The URLs of a receiver as users see them, in the stored order. All are different.
pub fn masked(receiver: &ReceiverRecord, key: Option<&DataKey>) -> Vec<String> {
    let mut all = Vec::new();
    for (number, stored) in (1_usize..).zip(urls_of(receiver)) {
        let url = decrypt(name_of(receiver), stored, key).ok();
        let masked = url.as_deref().and_then(mask).unwrap_or_else(|| MASK.to_owned());
        all.push(if all.contains(&masked) { format!("{masked}#{number}") } else { masked });
    }
    all
}

/// Whether a URL has more than a scheme, host and port.
pub fn has_secret_part(url: &Url) -> bool {
    !["", "/"].contains(&url.path()) || url.query().is_some() || url.fragment().is_some()
}

fn mask(text: &str) -> Option<String> {
    let url = Url::parse(text).ok()?;
    let port = url.port().map_or_default(|port| format!(":{port}"));
    let origin = format!("{}://{}{port}", url.scheme(), url.host_str()?);
    Some(if has_secret_part(&url) {
        format!("{origin}/{MASK}")
    } else if text.ends_with('/') {
        format!("{origin}/")
    } else {
        origin
    })
}

/// Associated data of an encrypted URL. Part of the stored format.
fn purpose(receiver: &str) -> String {
    format!("URL of the notification receiver {receiver}")
}

#[cfg(test)]
mod tests {
    use muster_log::ReceiverSettings;
    use muster_state::limits;
    use muster_state::notifications::ENCRYPTED_URL_BYTES_MAX;

    use super::*;

    fn key(letter: &str) -> DataKey {
        DataKey::from_text(&letter.repeat(32)).unwrap()
    }

    fn receiver(urls: Vec<String>) -> ReceiverRecord {
        let settings = ReceiverSettings { name: "ops".to_owned(), urls, ..Default::default() };
        ReceiverRecord { settings: Some(settings), ..ReceiverRecord::default() }
    }

    #[test]
    fn users_see_only_the_host() {
        let (urls, expected): (Vec<String>, Vec<&str>) = [
            ("https://a/services/hush", "https://a/(secret)"),
            ("https://a?key=hush", "https://a/(secret)#2"),
            ("http://b:1#hush", "http://b:1/(secret)"),
            ("http://c\\hush", "http://c/(secret)"),
            ("http://d/hush/..", "http://d"),
            ("http://[::1]:9093/", "http://[::1]:9093/"),
            ("smtp://mail:587", "smtp://mail:587"),
            ("encrypted:!", "(secret)"),
        ]
        .into_iter()
        .map(|(url, masked)| (url.to_owned(), masked))
        .unzip();
        let plain = receiver(urls);
        assert_eq!(masked(&plain, None), expected);
        let encrypted = receiver(reencrypt(&plain, &key("a")).unwrap().urls);
        assert_eq!(masked(&encrypted, Some(&key("a"))), expected);
        assert_eq!(masked(&encrypted, None)[..2], ["(secret)", "(secret)#2"]);
    }

    #[test]
    fn urls_of_an_unknown_key_are_kept_while_the_others_are_reencrypted() {
        let sealed = |url, letter| encrypt("ops", url, &key(letter)).unwrap();
        let stored = vec![sealed("http://a", "o"), sealed("http://b", "x"), "http://c".to_owned()];
        let keys = key("n").with_previous([key("o")]);
        let urls = reencrypt(&receiver(stored), &keys).unwrap().urls;
        let expected = [("http://a", "n"), ("http://b", "x"), ("http://c", "n")];
        assert_eq!(urls, expected.map(|(url, letter)| sealed(url, letter)));
        decrypt("other", &urls[0], Some(&keys)).unwrap_err();
        assert_eq!(reencrypt(&receiver(urls), &keys), None);
    }

    #[test]
    fn the_longest_url_can_be_stored() {
        let stored = encrypt("ops", &"x".repeat(limits::URL_BYTES_MAX), &key("a"));
        assert!(stored.unwrap().len() <= ENCRYPTED_URL_BYTES_MAX);
    }
}
