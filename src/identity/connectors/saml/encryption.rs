//! Decrypts an `EncryptedAssertion`: RSA-OAEP for the key, AES for the content.

use bergshamra::core::algorithm;
use bergshamra::core::ns::{DSIG, ENC, ENC11};
use bergshamra::crypto::cipher::{self, CipherAlgorithm};
use bergshamra::crypto::keytransport::{self, KeyTransportAlgorithm, OaepParams};

use super::super::ConnectorError;
use super::assertion::mismatch;
use super::keys::OwnKey;
use super::signature::algorithm_of;
use super::xml::{Node, decode_base64};

/// In the order of preference.
pub(super) const CIPHERS: &[&str] = &[
    algorithm::AES256_GCM,
    algorithm::AES128_GCM,
    algorithm::AES192_GCM,
    algorithm::AES256_CBC,
    algorithm::AES128_CBC,
    algorithm::AES192_CBC,
];
/// The supported pairs of the digest and the mask of OAEP.
const OAEP_HASHES: &[(&str, &str)] = &[
    (algorithm::SHA1, algorithm::MGF1_SHA1),
    (algorithm::SHA256, algorithm::MGF1_SHA256),
    (algorithm::SHA384, algorithm::MGF1_SHA384),
    (algorithm::SHA512, algorithm::MGF1_SHA512),
];
/// Each costs an operation with the private key, for anybody who posts a response.
const ENCRYPTED_KEYS_MAX: usize = 4;

/// The longest name of a standard algorithm has about 20 characters.
const ALGORITHM_BYTES_MAX: usize = 32;

const INCOMPLETE: ConnectorError =
    ConnectorError::InvalidResponse("the encrypted assertion has missing or unexpected parts");

/// What can be read without the private key. Errors up to here reveal nothing.
pub(super) struct Ciphertext {
    cipher: Box<dyn CipherAlgorithm>,
    content: Vec<u8>,
    keys: Vec<(Box<dyn KeyTransportAlgorithm>, Vec<u8>)>,
}

impl Ciphertext {
    pub(super) fn read(encrypted: Node<'_>) -> Result<Ciphertext, ConnectorError> {
        let data = encrypted.child(ENC, "EncryptedData").ok_or(INCOMPLETE)?;
        let method = algorithm_of(data.child(ENC, "EncryptionMethod").ok_or(INCOMPLETE)?);
        let cipher = if CIPHERS.contains(&method) { cipher::from_uri(method).ok() } else { None };
        let cipher =
            cipher.ok_or_else(|| mismatch("cipher", "AES-GCM or AES-CBC", short_name(method)))?;
        // The key is inside the data or beside it. References to it are never followed.
        let places = data.children(DSIG, "KeyInfo").chain([encrypted]);
        let keys: Vec<_> = places.flat_map(|it| it.children(ENC, "EncryptedKey")).collect();
        if !(1..=ENCRYPTED_KEYS_MAX).contains(&keys.len()) {
            return Err(INCOMPLETE);
        }
        let keys = keys.into_iter().map(|key| Ok((key_transport(key)?, cipher_value(key)?)));
        let keys = keys.collect::<Result<_, ConnectorError>>()?;
        Ok(Ciphertext { cipher, content: cipher_value(data)?, keys })
    }

    /// CBC has no integrity: unless a signature covers the ciphertext, the sender must not learn
    /// whether this step or a later one has failed.
    pub(super) fn decrypt(&self, own: &OwnKey) -> Result<String, &'static str> {
        let private = own.key.software_key().ok().flatten();
        let key = private.and_then(|private| {
            self.keys.iter().find_map(|(transport, key)| transport.decrypt(&private, key).ok())
        });
        let key = key.ok_or("the assertion is not encrypted for the connector's certificate")?;
        let plaintext = self.cipher.decrypt(&key, &self.content).ok();
        let plaintext = plaintext.and_then(|bytes| String::from_utf8(bytes).ok());
        plaintext.ok_or("the encrypted assertion is damaged")
    }
}

fn cipher_value(node: Node<'_>) -> Result<Vec<u8>, ConnectorError> {
    let value = node.child(ENC, "CipherData").and_then(|it| it.child(ENC, "CipherValue"));
    value.and_then(|it| decode_base64(&it.text())).ok_or(INCOMPLETE)
}

/// For an error. Anybody could have written the URI, so only one word of it is reported.
fn short_name(uri: &str) -> &str {
    let name = uri.strip_prefix("http://www.w3.org/").and_then(|it| it.split_once('#'));
    let is_word = |name: &&str| {
        name.len() <= ALGORITHM_BYTES_MAX
            && name.chars().all(|c| c.is_ascii_alphanumeric() || ['-', '_'].contains(&c))
    };
    name.map(|(_, name)| name).filter(is_word).unwrap_or("another algorithm")
}

fn key_transport(key: Node<'_>) -> Result<Box<dyn KeyTransportAlgorithm>, ConnectorError> {
    let method = key.child(ENC, "EncryptionMethod").ok_or(INCOMPLETE)?;
    let digest = method.child(DSIG, "DigestMethod").map_or(algorithm::SHA1, algorithm_of);
    let mask = method.child(ENC11, "MGF").map_or(algorithm::MGF1_SHA1, algorithm_of);
    let uri = algorithm_of(method);
    let unsupported = || mismatch("key transport", "RSA-OAEP", short_name(uri));
    if ![algorithm::RSA_OAEP, algorithm::RSA_OAEP_ENC11].contains(&uri) {
        return Err(unsupported());
    }
    if !OAEP_HASHES.contains(&(digest, mask)) {
        let received = format!("{} and {}", short_name(digest), short_name(mask));
        return Err(mismatch("key transport", "the same hash for digest and mask", &received));
    }
    let label = method.child(ENC, "OAEPparams").and_then(|it| decode_base64(&it.text()));
    let parameters = OaepParams {
        digest_uri: Some(digest.to_owned()),
        mgf_uri: Some(mask.to_owned()),
        oaep_params: label.filter(|label| !label.is_empty()),
    };
    keytransport::from_uri_with_params(uri, parameters).map_err(|_| unsupported())
}
