//! Decodes certificates and keys in PEM.
//!
//! Connectors store PEM as it was given, so every form that is accepted here must stay accepted.
//! The library's errors are never shown, because they can quote a key.

use std::path::Path;

use pem::{EncodeConfig, LineEnding, Pem};
use rustls_pki_types::pem::{PemObject as _, SectionKind};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::decode::TextError;
use crate::read::read_bytes;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const CERTIFICATE: &str = "CERTIFICATE";
const PRIVATE_KEY: &str = "PRIVATE KEY";

/// Why the input has no valid certificate or key. Contains nothing of the content.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    /// The input cannot be read.
    #[error(transparent)]
    Text(#[from] TextError),
    /// The input is empty.
    #[error("it is empty")]
    Empty,
    /// There is no section of this kind.
    #[error("it contains no {0} in the format PEM")]
    Missing(&'static str),
    /// The key is encrypted. There is no way to enter a passphrase.
    #[error("its private key is encrypted: openssl pkey -in FILE -out FILE.decrypted")]
    Encrypted,
    /// A section has no end, or is not valid base64.
    #[error("a section is damaged, or the file was cut off")]
    Damaged,
}

/// Reads a PEM file, as [`decode`] does.
pub fn read(path: &Path) -> Result<String, TextError> {
    Ok(decode(&read_bytes(path)?))
}

/// Like [`crate::decode()`], but allows any bytes outside the sections. For example, `openssl pkcs12`
/// writes the names of certificates in Latin-1.
pub fn decode(bytes: &[u8]) -> String {
    let decoded = crate::decode(bytes).ok().filter(|text| text.contains(BEGIN));
    // Within a section, a replaced byte is invalid base64.
    decoded.unwrap_or_else(|| String::from_utf8_lossy(bytes).into_owned())
}

/// Decodes all certificates; at least one.
pub fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let sections = sections(text, |label| label == CERTIFICATE);
    if sections.is_empty() {
        return Err(missing(text, "certificate"));
    }
    sections.iter().map(|section| Ok(parse(section)?.into_contents().into())).collect()
}

/// Like [`certificates`], in standard PEM for other libraries.
pub fn certificates_as_pem(text: &str) -> Result<String, PemError> {
    Ok(certificates(text)?.iter().map(|certificate| write(CERTIFICATE, certificate)).collect())
}

/// Decodes the first private key.
pub fn private_key(text: &str) -> Result<PrivateKeyDer<'static>, PemError> {
    let section = first(text, "private key", |label| label.ends_with(PRIVATE_KEY))?;
    let kind = SectionKind::try_from(section.tag().as_bytes()).ok();
    let key = kind.and_then(|kind| PrivateKeyDer::from_pem(kind, section.into_contents()));
    key.ok_or(PemError::Missing("private key"))
}

/// Like [`private_key`], in standard PEM for other libraries.
pub fn private_key_as_pem(text: &str) -> Result<String, PemError> {
    let section = first(text, "private key", |label| label.ends_with(PRIVATE_KEY))?;
    Ok(write(section.tag(), section.contents()))
}

/// Decodes the first section of any kind: its name and content.
pub fn first_section(text: &str, wanted: &'static str) -> Result<(String, Vec<u8>), PemError> {
    let section = first(text, wanted, |_| true)?;
    Ok((section.tag().to_owned(), section.into_contents()))
}

/// Encodes a section with lines of 64 characters.
pub fn write(label: &str, der: &[u8]) -> String {
    pem::encode_config(&Pem::new(label, der), EncodeConfig::new().set_line_ending(LineEnding::LF))
}

fn first(text: &str, wanted: &'static str, is_wanted: fn(&str) -> bool) -> Result<Pem, PemError> {
    match sections(text, is_wanted).first() {
        Some(section) => parse(section),
        None => Err(missing(text, wanted)),
    }
}

fn missing(text: &str, wanted: &'static str) -> PemError {
    if text.trim().is_empty() { PemError::Empty } else { PemError::Missing(wanted) }
}

/// The sections whose label is wanted, each with the text that follows it. They are parsed one by one,
/// because the library would silently drop a truncated section, and fail at an unrelated one.
fn sections(text: &str, is_wanted: fn(&str) -> bool) -> Vec<String> {
    // Environment variables, JSON and secret stores often have escaped line breaks.
    let text = text.replace("\\r", "\n").replace("\\n", "\n");
    let lines = text.split(['\n', '\r']).map(|line| line.trim().trim_end_matches('\\'));
    let text: String = lines.filter(|line| !line.starts_with('#')).collect();

    let sections = text.split(BEGIN).skip(1);
    let wanted = sections.filter(|section| section.split('-').next().is_some_and(is_wanted));
    wanted.map(|section| format!("{BEGIN}{section}")).collect()
}

fn parse(section: &str) -> Result<Pem, PemError> {
    if section.contains("BEGIN ENCRYPTED") || section.contains("4,ENCRYPTED") {
        return Err(PemError::Encrypted);
    }
    // The library requires the padding of base64, which a stored certificate may lack.
    let with_padding = |padding| pem::parse(section.replace(END, &format!("{padding}{END}"))).ok();
    ["", "=", "=="].into_iter().find_map(with_padding).ok_or(PemError::Damaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8] = &[0x5a; 100];

    fn certificate(content: u8) -> String {
        write("CERTIFICATE", &[content; 80])
    }

    fn pem_variants(pem: &str) -> Vec<String> {
        let indented: String = pem.lines().flat_map(|line| ["    ", line, "\n"]).collect();
        vec![
            pem.to_owned(),
            pem.replace('\n', "\r\n"),
            pem.replace('\n', "\r"),
            pem.trim_end().to_owned(),
            format!("\u{feff}{pem}"),
            format!("\n\n  {pem}"),
            format!("subject=CN = a\n{pem}"),
            indented,
            pem.replace('\n', ""),
            pem.replace('\n', " "),
            pem.replace('\n', "\\n"),
            pem.replace('\n', "\\r\\n"),
            pem.replace('\n', "\\\\n"),
            format!("\"{}\"\n", pem.replace('\n', "\\n")),
            pem.replace('\n', "\n\n"),
            pem.replace("=\n", "\n").replace("=\n", "\n"),
        ]
    }

    #[test]
    fn certificates_and_keys_are_read_without_line_breaks() {
        let bundle = certificate(1) + &certificate(2);
        for form in pem_variants(&bundle) {
            let found = certificates(&form).unwrap();
            let found: Vec<&[u8]> = found.iter().map(AsRef::as_ref).collect();
            assert_eq!(found, [&[1; 80], &[2; 80]], "{form}");
            assert_eq!(certificates_as_pem(&form).unwrap(), bundle);
        }
        for label in ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"] {
            for form in pem_variants(&write(label, KEY)) {
                assert_eq!(private_key(&form).unwrap().secret_der(), KEY);
                assert_eq!(private_key_as_pem(&form).unwrap(), write(label, KEY));
                assert_eq!(first_section(&form, "key").unwrap(), (label.to_owned(), KEY.to_vec()));
            }
        }
    }

    #[test]
    fn concatenated_files_are_read_and_comments_are_ignored() {
        let joined = format!(
            "-----BEGIN Let's trust these-----\n\u{feff}{}\u{feff}{}# {}",
            certificate(1),
            certificate(2),
            certificate(3).trim_end().replace('\n', "\n# ")
        );
        assert_eq!(certificates(&joined).unwrap().len(), 2);
        let with_parameters = write("EC PARAMETERS", b"p") + &write("EC PRIVATE KEY", KEY);
        assert_eq!(private_key(&with_parameters).unwrap().secret_der(), KEY);
    }

    #[test]
    fn errors_name_the_reason_and_contain_no_part_of_a_key() {
        let key = write("PRIVATE KEY", KEY);
        let digits: String = key.lines().filter(|line| !line.starts_with('-')).collect();
        let old = format!(
            "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\n{digits}\n-----END RSA PRIVATE KEY-----\n"
        );
        let cases = [
            (String::new(), "it is empty"),
            (certificate(1), "it contains no private key"),
            (format!("# {}", key.replace('\n', "")), "it contains no private key"),
            (old, "encrypted"),
            (write("ENCRYPTED PRIVATE KEY", KEY), "encrypted"),
            (key.replace("-----END", ""), "cut off"),
            (key.replace("KEY-----\n", "KEY\n"), "it contains no private key"),
            (key.replace("-----\n", "----\n"), "cut off"),
            (key.replacen("Wl", "W!", 1), "is damaged"),
            (digits, "it contains no private key"),
        ];
        for (file, reason) in cases {
            let error = private_key(&file).unwrap_err();
            let (shown, all) = (error.to_string(), format!("{error:?}"));
            assert!(shown.contains(reason), "{shown} for {file}");
            assert!(
                !shown.contains("Wlpa") && !all.contains("Wlpa") && !all.contains("90"),
                "{all}"
            );
        }
        let error = certificates(&key).unwrap_err().to_string();
        assert_eq!(error, "it contains no certificate in the format PEM");
        let truncated = certificate(1) + certificate(2).split(END).next().unwrap();
        assert!(matches!(certificates(&truncated), Err(PemError::Damaged)));
    }

    #[test]
    fn any_bytes_may_be_outside_the_sections() {
        let all: Vec<u8> = (0..=255).collect();
        let others: [&[u8]; 5] =
            [b"    friendlyName: M\xfcller", b"\xff\xfe", b"a\0b\0", b"\xe2\x82", &all];
        let (certificate, key) = (certificate(1), write("PRIVATE KEY", KEY));
        for other in others {
            let parts = [other, certificate.as_bytes(), other, key.as_bytes(), other];
            let text = decode(&parts.join(&b'\n'));
            assert_eq!(certificates_as_pem(&text).unwrap(), certificate);
            assert_eq!(private_key(&text).unwrap().secret_der(), KEY);
        }
        let utf16 = format!("\u{feff}{key}");
        let utf16: Vec<u8> = utf16.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(decode(&utf16), key);
    }

    #[test]
    fn other_bytes_within_a_section_and_binary_files_are_rejected() {
        for byte in [0, 0xa0, 0xfc] {
            let mut damaged = certificate(1).into_bytes();
            damaged.insert(40, byte);
            let error = certificates(&decode(&damaged)).unwrap_err();
            assert!(matches!(error, PemError::Damaged), "{error}");
        }
        let der = certificates(&decode(&[0x30, 0x81, 0x03, 0x30, 0x82, 0xff])).unwrap_err();
        assert!(matches!(der, PemError::Missing(_)), "{der}");
    }
}
