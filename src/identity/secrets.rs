//! Encryption of the stored connector configurations and client secrets. It is deterministic, so
//! that a repeated request produces the same command and is recognized as a repetition.

use bytes::Bytes;
use muster_base::secrets::data_key::{DataKey, EncryptionError, SecretEncryptionError};
use muster_log as log;

/// Encrypts a connector's configuration, the text of a JSON object.
pub fn encrypt_connector_config(
    id: &str,
    config: &str,
    key: Option<&DataKey>,
) -> Result<Bytes, SecretEncryptionError> {
    encrypt(&purpose_of_config(id), config, key)
}

pub fn decrypt_connector_config(
    connector: &log::Connector,
    key: &DataKey,
) -> Result<String, EncryptionError> {
    key.decrypt(&purpose_of_config(&connector.id), &connector.config_sealed)
}

pub fn encrypt_client_secret(
    id: &str,
    secret: &str,
    key: Option<&DataKey>,
) -> Result<Bytes, SecretEncryptionError> {
    encrypt(&purpose_of_secret(id), secret, key)
}

pub fn decrypt_client_secret(
    client: &log::OidcClient,
    key: &DataKey,
) -> Result<String, EncryptionError> {
    key.decrypt(&purpose_of_secret(&client.id), &client.secret_sealed)
}

/// The secret before the last change, whether or not it has expired.
pub fn decrypt_previous_client_secret(client: &log::OidcClient, key: &DataKey) -> Option<String> {
    key.decrypt(&purpose_of_secret(&client.id), &client.previous_secret_sealed).ok()
}

fn encrypt(
    purpose: &str,
    text: &str,
    key: Option<&DataKey>,
) -> Result<Bytes, SecretEncryptionError> {
    let key = key.ok_or(SecretEncryptionError::NoKeyToEncrypt)?;
    key.encrypt_deterministic(purpose, text)
        .map(Bytes::from)
        .map_err(SecretEncryptionError::NotEncrypted)
}

fn purpose_of_config(id: &str) -> String {
    format!("configuration of the connector {id}")
}

fn purpose_of_secret(id: &str) -> String {
    format!("secret of the client {id}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_secret_is_bound_to_its_client_id() {
        let key = DataKey::from_text(&"k".repeat(32)).unwrap();
        let secret_sealed = encrypt_client_secret("a", "hush", Some(&key)).unwrap();
        let client = log::OidcClient { id: "a".into(), secret_sealed, ..Default::default() };
        assert_eq!(decrypt_client_secret(&client, &key).unwrap(), "hush");
        let other = log::OidcClient { id: "b".into(), ..client };
        assert_eq!(decrypt_client_secret(&other, &key), Err(EncryptionError::Damaged));
        assert_eq!(
            encrypt_connector_config("a", "{}", None),
            Err(SecretEncryptionError::NoKeyToEncrypt)
        );
    }
}
