//! What authenticates Muster at a receiver. It is stored encrypted, and never shown.

use std::fmt;

use bytes::Bytes;
use muster_base::secrets::data_key::{DataKey, EncryptionError, SecretEncryptionError};
use muster_log::{ReceiverKind, ReceiverRecord, ReencryptReceiver};
use muster_state::notifications::name_of;
use reqwest::header::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};

/// Headers that Muster sets itself.
const RESERVED_HEADERS: [&str; 8] = [
    "connection",
    "content-length",
    "content-type",
    "host",
    "transfer-encoding",
    "webhook-id",
    "webhook-signature",
    "webhook-timestamp",
];

/// An empty field is not set. The JSON of this struct is part of the stored format.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Credentials {
    pub username: String,
    pub password: String,
    /// A bearer token.
    pub token: String,
    /// Only for the kind `pagerduty`.
    pub routing_key: String,
    pub headers: Vec<(String, String)>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Credentials").field(&self.names()).finish()
    }
}

impl Credentials {
    pub fn is_empty(&self) -> bool {
        *self == Credentials::default()
    }

    /// The names of the credentials that are set.
    pub fn names(&self) -> Vec<&'static str> {
        let all = [
            ("password", self.password.is_empty()),
            ("token", self.token.is_empty()),
            ("routing-key", self.routing_key.is_empty()),
            ("headers", self.headers.is_empty()),
        ];
        all.into_iter().filter(|(_, is_empty)| !is_empty).map(|(name, _)| name).collect()
    }

    /// Fills the empty fields from `stored`. The user name, password and token count as one field,
    /// so a new token removes a stored password, and the reverse.
    #[must_use]
    pub fn or(mut self, stored: Credentials) -> Credentials {
        if self.username.is_empty() && self.password.is_empty() && self.token.is_empty() {
            self.username = stored.username;
            self.password = stored.password;
            self.token = stored.token;
        }
        if self.routing_key.is_empty() {
            self.routing_key = stored.routing_key;
        }
        if self.headers.is_empty() {
            self.headers = stored.headers;
        }
        self
    }

    /// Checks that the credentials suit a receiver of this kind, and returns the first problem.
    pub fn check(&self, kind: ReceiverKind) -> Result<(), &'static str> {
        let has_username = !self.username.is_empty();
        let has_password = !self.password.is_empty();
        let has_token = !self.token.is_empty();
        let is_word = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
        let has_authorization = self.headers.iter().any(|(name, _)| name == "authorization");
        let is_pagerduty = kind == ReceiverKind::Pagerduty;
        let is_email = kind == ReceiverKind::Email;

        let problems = [
            (has_username != has_password, "give both a user name and a password"),
            (has_password && has_token, "give either a password or a token"),
            (
                has_authorization && (has_password || has_token),
                "the header Authorization cannot be combined with a password or token",
            ),
            (
                [&self.username, &self.password].iter().any(|it| it.contains(char::is_control)),
                "the user name and the password must be one line without control characters",
            ),
            (!is_email && self.username.contains(':'), "the user name must not contain ':'"),
            (!is_word(&self.token), "the token must be one word in ASCII, without \"Bearer\""),
            (!is_word(&self.routing_key), "the routing key must be one word in ASCII"),
            (
                is_pagerduty && self.routing_key.is_empty(),
                "PagerDuty needs the routing key of an integration: give --routing-key-file",
            ),
            (
                !is_pagerduty && !self.routing_key.is_empty(),
                "only a PagerDuty receiver accepts a routing key",
            ),
            (
                is_email && (has_token || !self.headers.is_empty()),
                "an e-mail receiver does not support a token or headers: give a user name and a password",
            ),
        ];

        match problems.into_iter().find(|(is_present, _)| *is_present) {
            Some((_, problem)) => Err(problem),
            None => Ok(()),
        }
    }
}

/// Splits `Name: value`; the name is returned in lower case. Errors never quote the line, because
/// it may be a secret.
pub fn parse_header(line: &str) -> Result<(String, String), &'static str> {
    let (name, value) = line.split_once(':').ok_or("it must be like Name: value")?;
    let name = HeaderName::from_bytes(name.trim().as_bytes())
        .map_err(|_| "its name must be like X-Api-Key")?;
    if RESERVED_HEADERS.contains(&name.as_str()) {
        return Err("Muster sets this header itself");
    }
    let value = value.trim();
    header_value(value).ok_or("its value has control characters")?;
    Ok((name.as_str().to_owned(), value.to_owned()))
}

/// Text outside ASCII is sent as UTF-8, which `HeaderValue::from_str` would refuse.
pub(crate) fn header_value(text: &str) -> Option<HeaderValue> {
    HeaderValue::from_bytes(text.as_bytes()).ok()
}

/// Returns the stored form, which is empty without credentials. The encryption is deterministic, so
/// that a repeated request is recognized.
pub fn encrypt(
    receiver: &str,
    credentials: &Credentials,
    key: Option<&DataKey>,
) -> Result<Bytes, SecretEncryptionError> {
    if credentials.is_empty() {
        return Ok(Bytes::new());
    }
    let key = key.ok_or(SecretEncryptionError::NoKeyToEncrypt)?;
    let text = serde_json::to_string(credentials).map_err(|_| EncryptionError::EncryptionFailed);
    let sealed = text.and_then(|text| key.encrypt_deterministic(&purpose(receiver), &text));
    sealed.map(Bytes::from).map_err(SecretEncryptionError::NotEncrypted)
}

/// A receiver without credentials needs no key.
pub fn decrypt(
    receiver: &ReceiverRecord,
    key: Option<&DataKey>,
) -> Result<Credentials, SecretEncryptionError> {
    if receiver.credentials_sealed.is_empty() {
        return Ok(Credentials::default());
    }
    let key = key.ok_or(SecretEncryptionError::NoKeyToDecrypt)?;
    key.decrypt(&purpose(name_of(receiver)), &receiver.credentials_sealed)
        .and_then(|text| serde_json::from_str(&text).map_err(|_| EncryptionError::Damaged))
        .map_err(SecretEncryptionError::NotDecrypted)
}

/// Encrypts the credentials of a receiver with the current data key. None if they cannot be decrypted.
pub fn reencrypt(receiver: &ReceiverRecord, key: &DataKey) -> Option<ReencryptReceiver> {
    let name = name_of(receiver);
    let text = key.decrypt(&purpose(name), &receiver.credentials_sealed).ok()?;
    Some(ReencryptReceiver {
        name: name.to_owned(),
        revision: receiver.revision,
        credentials_sealed: key.encrypt_deterministic(&purpose(name), &text).ok()?.into(),
        ..ReencryptReceiver::default()
    })
}

/// The associated data, which binds encrypted credentials to their receiver. The text is part of
/// the stored format.
fn purpose(receiver: &str) -> String {
    format!("credentials of the notification receiver {receiver}")
}

#[cfg(test)]
mod tests {
    use muster_log::ReceiverSettings;

    use super::*;

    fn key(letter: &str) -> DataKey {
        DataKey::from_text(&letter.repeat(32)).unwrap()
    }

    fn token() -> Credentials {
        Credentials { token: "hush".to_owned(), ..Credentials::default() }
    }

    fn receiver(name: &str, credentials_sealed: Bytes) -> ReceiverRecord {
        let settings = Some(ReceiverSettings { name: name.to_owned(), ..Default::default() });
        ReceiverRecord { settings, credentials_sealed, ..ReceiverRecord::default() }
    }

    #[test]
    fn credentials_belong_to_one_receiver_and_survive_a_new_key() {
        let sealed = encrypt("ops", &token(), Some(&key("o"))).unwrap();
        decrypt(&receiver("other", sealed.clone()), Some(&key("o"))).unwrap_err();
        let stored = receiver("ops", sealed);
        assert_eq!(reencrypt(&stored, &key("n")), None);
        let command = reencrypt(&stored, &key("n").with_previous([key("o")])).unwrap();
        let stored = receiver("ops", command.credentials_sealed);
        assert_eq!(decrypt(&stored, Some(&key("n"))), Ok(token()));
        assert_eq!(decrypt(&receiver("ops", Bytes::new()), None), Ok(Credentials::default()));
        assert!(!format!("{:?}", token()).contains("hush"));
    }

    #[test]
    fn a_token_replaces_a_password_and_nothing_else() {
        let stored = Credentials {
            username: "u".to_owned(),
            password: "p".to_owned(),
            token: String::new(),
            routing_key: "r".to_owned(),
            headers: vec![parse_header("X-Key : a:b ").unwrap()],
        };
        assert_eq!(Credentials::default().or(stored.clone()), stored);
        let merged = token().or(stored);
        assert_eq!(merged.names(), ["token", "routing-key", "headers"]);
        assert_eq!(merged.headers, [("x-key".to_owned(), "a:b".to_owned())]);
        assert_eq!(merged.check(ReceiverKind::Pagerduty), Ok(()));
        assert_eq!(
            merged.check(ReceiverKind::Slack),
            Err("only a PagerDuty receiver accepts a routing key")
        );
    }

    #[test]
    fn unusable_headers_are_refused() {
        for line in ["hush", ": hush", "a b: hush", "Host: hush", "a: hush\r\nb: c"] {
            parse_header(line).unwrap_err();
        }
    }
}
