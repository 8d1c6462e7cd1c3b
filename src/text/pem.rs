//! Decodes certificates and keys in PEM.
//!
//! Environment variables, JSON and secret stores often contain PEM in one line, with spaces, the
//! two characters `\n`, or nothing instead of line breaks. This is unambiguous, as none of them is
//! valid in base64. Most libraries reject such input, with the rejected line in the message: the
//! whole key.

use std::path::Path;

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine as _, alphabet};
use rustls_pki_types::pem::{PemObject as _, SectionKind};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::decode::TextError;
use crate::read::read_bytes;

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";
const CERTIFICATE: &str = "CERTIFICATE";
/// Maximum length of a section name in messages.
const LABEL_BYTES_MAX: usize = 40;
/// The start of a PEM file that was encoded in base64.
const BEGIN_IN_BASE64: &str = "LS0tLS1CRUdJTi";

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Why the input has no valid certificate or key. Contains nothing of the content except section
/// names.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    /// The input is not text.
    #[error(transparent)]
    Text(#[from] TextError),
    /// The input is empty.
    #[error("it is empty")]
    Empty,
    /// There is no such section.
    #[error("it contains no {wanted}{}", list_sections(.found))]
    Missing {
        /// The kind of the section.
        wanted: &'static str,
        /// The names of the existing sections.
        found: Vec<String>,
    },
    /// A PEM file in base64, like the values of a Kubernetes secret.
    #[error("it is a PEM file in base64: decode it with base64 -d")]
    InBase64,
    /// The key is encrypted. There is no way to enter a passphrase.
    #[error("its private key is encrypted: openssl pkey -in FILE -out FILE.decrypted")]
    Encrypted,
    /// The first or last line of a section is missing or damaged.
    #[error("a section has no end, or its first or last line is damaged: was the file cut off?")]
    Truncated,
    /// The content of a section is not valid base64.
    #[error("the section {label} is damaged: it is not valid base64")]
    InvalidBase64 {
        /// The name of the section.
        label: String,
    },
}

fn list_sections(found: &[String]) -> String {
    if found.is_empty() { String::new() } else { format!(", only: {}", found.join(", ")) }
}

#[derive(Clone, Copy)]
struct Section<'a> {
    label: &'a str,
    body: &'a str,
}

/// Reads a PEM file, as [`decode`] does.
pub fn read(path: &Path) -> Result<String, TextError> {
    decode(&read_bytes(path)?)
}

/// Like [`crate::decode()`], but allows any bytes outside the sections. For example, `openssl pkcs12`
/// writes the names of certificates in Latin-1.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let decoded = crate::decode(bytes);
    if decoded.as_ref().is_ok_and(|text| text.contains(BEGIN)) {
        return decoded;
    }
    // Within a section, a replaced byte is invalid base64.
    let text = String::from_utf8_lossy(bytes);
    if text.contains(BEGIN) { Ok(text.into_owned()) } else { decoded }
}

/// Decodes all certificates; at least one.
pub fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let sections = sections(text)?;
    let selected = sections.iter().filter(|section| section.label == CERTIFICATE);
    let found: Vec<CertificateDer<'static>> =
        selected.map(|section| Ok(section.der()?.into())).collect::<Result<_, PemError>>()?;
    if found.is_empty() { Err(missing_section(text, &sections, "certificate")) } else { Ok(found) }
}

/// Like [`certificates`], in standard PEM for other libraries.
pub fn certificates_as_pem(text: &str) -> Result<String, PemError> {
    Ok(certificates(text)?.iter().map(|certificate| write(CERTIFICATE, certificate)).collect())
}

/// Decodes the first private key.
pub fn private_key(text: &str) -> Result<PrivateKeyDer<'static>, PemError> {
    private_section(text).map(|(key, _)| key)
}

/// Like [`private_key`], in standard PEM for other libraries.
pub fn private_key_as_pem(text: &str) -> Result<String, PemError> {
    private_section(text).map(|(key, label)| write(&label, key.secret_der()))
}

/// Decodes the first section of any kind: its name and content.
pub fn first_section(text: &str, wanted: &'static str) -> Result<(String, Vec<u8>), PemError> {
    let sections = sections(text)?;
    match sections.first() {
        Some(section) if section.is_encrypted() => Err(PemError::Encrypted),
        Some(section) => Ok((section.label.to_owned(), section.der()?)),
        None => Err(missing_section(text, &[], wanted)),
    }
}

fn private_section(text: &str) -> Result<(PrivateKeyDer<'static>, String), PemError> {
    let sections = sections(text)?;
    for section in &sections {
        if section.is_encrypted() {
            return Err(PemError::Encrypted);
        }
        // Skip other sections, such as the parameters of a curve.
        if let Ok(kind) = SectionKind::try_from(section.label.as_bytes())
            && section.label.ends_with("PRIVATE KEY")
            && let Some(key) = PrivateKeyDer::from_pem(kind, section.der()?)
        {
            return Ok((key, section.label.to_owned()));
        }
    }
    Err(missing_section(text, &sections, "private key"))
}

/// Encodes a section with lines of 64 characters.
pub fn write(label: &str, der: &[u8]) -> String {
    let mut pem = format!("{BEGIN}{label}{DASHES}\n");
    for (at, c) in BASE64.encode(der).chars().enumerate() {
        if at > 0 && at % 64 == 0 {
            pem.push('\n');
        }
        pem.push(c);
    }
    pem + "\n-----END " + label + "-----\n"
}

fn missing_section(text: &str, sections: &[Section<'_>], wanted: &'static str) -> PemError {
    let text = text.trim();
    if text.is_empty() {
        return PemError::Empty;
    }
    if text.starts_with(BEGIN_IN_BASE64) {
        return PemError::InBase64;
    }
    let mut found: Vec<String> = sections.iter().map(|section| section.label.to_owned()).collect();
    found.dedup();
    found.truncate(3);
    PemError::Missing { wanted, found }
}

/// All sections. Text between them is ignored.
fn sections(text: &str) -> Result<Vec<Section<'_>>, PemError> {
    let mut found = Vec::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once(BEGIN) {
        if !starts_line(before) {
            rest = after;
            continue;
        }
        let (label, after) = after.split_once(DASHES).ok_or(PemError::Truncated)?;
        if !is_label(label) {
            if label.len() <= LABEL_BYTES_MAX && !label.contains(['\n', '\r', '\\']) {
                // A comment that looks like the start of a section.
                rest = after;
                continue;
            }
            return Err(PemError::Truncated);
        }
        let (body, after) = after.split_once(DASHES).ok_or(PemError::Truncated)?;
        let end = after.strip_prefix("END ").and_then(|after| after.strip_prefix(label));
        rest = end.and_then(|after| after.strip_prefix(DASHES)).ok_or(PemError::Truncated)?;
        found.push(Section { label, body });
    }
    Ok(found)
}

/// Whether a section may start after `before`: only at the start of a line, else it is commented
/// out. Allows byte-order marks of concatenated files, and indentation and quotes from YAML.
fn starts_line(before: &str) -> bool {
    let line = before.rsplit(['\n', '\r']).next().unwrap_or_default();
    let line = line.rsplit("\\n").next().unwrap_or_default();
    line.chars().all(|c| c.is_whitespace() || ['\u{feff}', '"', '\''].contains(&c))
}

/// Whether `text` is a section name. In a damaged file it may be a part of a key, which must not be
/// shown.
fn is_label(text: &str) -> bool {
    let is_fit = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || " .#".contains(c);
    text.len() <= LABEL_BYTES_MAX && text.chars().all(is_fit)
}

impl Section<'_> {
    fn is_encrypted(&self) -> bool {
        self.label == "ENCRYPTED PRIVATE KEY" || self.body.contains("ENCRYPTED")
    }

    fn der(&self) -> Result<Vec<u8>, PemError> {
        let mut digits = String::with_capacity(self.body.len());
        let mut chars = self.body.chars().peekable();
        while let Some(c) = chars.next() {
            match c {
                // An escaped line break of JSON or a shell.
                '\\' if matches!(chars.peek(), Some('n' | 'r' | '\\')) => {
                    chars.next_if(|next| ['n', 'r'].contains(next));
                }
                c if c.is_whitespace() => {}
                c => digits.push(c),
            }
        }
        let damaged = |_| PemError::InvalidBase64 { label: self.label.to_owned() };
        BASE64.decode(digits).map_err(damaged)
    }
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
        let digits = BASE64.encode(KEY);
        let old = format!(
            "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\n{digits}\n-----END RSA PRIVATE KEY-----\n"
        );
        let cases = [
            (String::new(), "it is empty"),
            (certificate(1), "it contains no private key, only: CERTIFICATE"),
            (format!("# {}", key.replace('\n', "")), "it contains no private key"),
            (BASE64.encode(&key), "it is a PEM file in base64"),
            (old, "encrypted"),
            (write("ENCRYPTED PRIVATE KEY", KEY), "encrypted"),
            (key.replace("-----END", ""), "cut off"),
            (key.replace("KEY-----\n", "KEY\n"), "cut off"),
            (key.replace("-----\n", "----\n"), "cut off"),
            (key.replacen("Wl", "W!", 1), "the section PRIVATE KEY is damaged"),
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
        assert_eq!(error, "it contains no certificate, only: PRIVATE KEY");
    }

    #[test]
    fn any_bytes_may_be_outside_the_sections() {
        let all: Vec<u8> = (0..=255).collect();
        let others: [&[u8]; 5] =
            [b"    friendlyName: M\xfcller", b"\xff\xfe", b"a\0b\0", b"\xe2\x82", &all];
        let (certificate, key) = (certificate(1), write("PRIVATE KEY", KEY));
        for other in others {
            let parts = [other, certificate.as_bytes(), other, key.as_bytes(), other];
            let text = decode(&parts.join(&b'\n')).unwrap();
            assert_eq!(certificates_as_pem(&text).unwrap(), certificate);
            assert_eq!(private_key(&text).unwrap().secret_der(), KEY);
        }
        let utf16 = format!("\u{feff}{key}");
        let utf16: Vec<u8> = utf16.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(decode(&utf16).unwrap(), key);
    }

    #[test]
    fn other_bytes_within_a_section_and_binary_files_are_rejected() {
        for byte in [0, 0xa0, 0xfc] {
            let mut damaged = certificate(1).into_bytes();
            damaged.insert(40, byte);
            let error = certificates(&decode(&damaged).unwrap()).unwrap_err();
            assert!(matches!(error, PemError::InvalidBase64 { .. }), "{error}");
        }
        let der = decode(&[0x30, 0x81, 0x03, 0x30, 0x82, 0xff]).unwrap_err();
        assert!(der.to_string().contains("binary (DER)"), "{der}");
    }
}
