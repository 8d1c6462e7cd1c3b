//! The signing keys of an identity provider, and this server's own key.

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rsa::KeyPair;
use bergshamra::Key;
use bergshamra::keys::loader;
use muster_text::pem;
use rustls::pki_types::PrivateKeyDer;
use x509_parser::public_key::PublicKey;

/// Each key is tried for each signature. Providers publish up to three.
pub(super) const KEYS_MAX: usize = 16;
const RSA_BITS_MIN: usize = 2048;

/// A pinned public key. The issuer and the validity of its certificate do not matter.
#[derive(Clone)]
pub(super) struct SigningKey {
    pub(super) key: Key,
    /// In seconds since the Unix epoch; none for a key without a certificate.
    pub(super) expires_at: Option<u64>,
}

impl SigningKey {
    pub(super) fn from_certificate(der: &[u8]) -> Result<SigningKey, &'static str> {
        let (_, certificate) =
            x509_parser::parse_x509_certificate(der).map_err(|_| "a certificate is invalid")?;
        let public = certificate.public_key();
        let is_strong = match public.parsed() {
            Ok(PublicKey::RSA(rsa)) => {
                rsa.modulus.iter().skip_while(|byte| **byte == 0).count() * 8 >= RSA_BITS_MIN
            }
            Ok(PublicKey::EC(_)) => true,
            _ => false,
        };
        let key = if is_strong { loader::load_spki_der(public.raw).ok() } else { None };
        let key = key.ok_or("a key must be RSA with at least 2048 bits, P-256, P-384 or P-521")?;
        let expires_at = u64::try_from(certificate.validity().not_after.timestamp()).unwrap_or(0);
        Ok(SigningKey { key, expires_at: Some(expires_at) })
    }

    /// The keys of all certificates; at least one.
    pub(super) fn from_pem(bytes: &[u8]) -> Result<Vec<SigningKey>, String> {
        let certificates = pem::certificates(&String::from_utf8_lossy(bytes));
        let certificates = certificates.map_err(|error| error.to_string())?;
        if certificates.len() > KEYS_MAX {
            return Err(format!("it has more than {KEYS_MAX} certificates"));
        }
        certificates.iter().map(|der| Ok(SigningKey::from_certificate(der)?)).collect()
    }
}

/// The RSA key with which this server signs requests and decrypts assertions.
pub(super) struct OwnKey {
    pub(super) key: Key,
    /// As DER.
    pub(super) certificate: Vec<u8>,
    pub(super) expires_at: Option<u64>,
}

impl OwnKey {
    /// Both arguments are PEM.
    pub(super) fn new(private_key: &[u8], certificate: &[u8]) -> Result<OwnKey, String> {
        let certificates = pem::certificates(&String::from_utf8_lossy(certificate))
            .map_err(|error| format!("certificate: {error}"))?;
        let certificate = certificates.first().map_or_default(|der| der.to_vec());
        let public = SigningKey::from_certificate(&certificate)
            .map_err(|reason| format!("certificate: {reason}"))?;
        let private = pem::private_key(&String::from_utf8_lossy(private_key))
            .map_err(|error| format!("privateKey: {error}"))?;
        let mut key =
            load_rsa(&private).ok_or("privateKey must be an RSA key with at least 2048 bits")?;
        if key.to_spki_der() != public.key.to_spki_der() {
            return Err("certificate does not belong to privateKey".to_owned());
        }
        key.x509_chain = vec![certificate.clone()];
        Ok(OwnKey { key, certificate, expires_at: public.expires_at })
    }
}

/// The library reads only PKCS #8.
fn load_rsa(private: &PrivateKeyDer<'_>) -> Option<Key> {
    let der = private.secret_der();
    let pair = KeyPair::from_pkcs8(der).or_else(|_| KeyPair::from_der(der)).ok()?;
    let text = pem::write("PRIVATE KEY", pair.as_der().ok()?.as_ref());
    loader::load_rsa_private_pem(text.as_bytes()).ok()
}
