//! Decodes bytes to text.

use std::{fmt, io};

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Why the input is not text. Contains nothing of the content.
#[derive(Debug, thiserror::Error)]
pub enum TextError {
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The input is too large.
    #[error("it is larger than {max} bytes")]
    TooLarge {
        /// The limit in bytes.
        max: u64,
    },
    /// The input is binary.
    #[error("{0}")]
    Binary(BinaryFormat),
    /// UTF-16 without a byte-order mark, or truncated.
    #[error("it is UTF-16 without a byte-order mark, or damaged: save it as UTF-8")]
    Utf16,
    /// Text in another encoding, such as Latin-1.
    #[error("line {line} is not UTF-8 (Latin-1 or Windows-1252?): save it as UTF-8")]
    OtherEncoding {
        /// The first invalid line, from 1.
        line: usize,
    },
}

/// The format of a binary file, detected by its first bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BinaryFormat {
    /// A certificate or a public key.
    Der,
    /// A private key.
    DerKey,
    /// An archive with a certificate and its key.
    Pkcs12,
    /// Anything else.
    Unknown,
}

impl fmt::Display for BinaryFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            BinaryFormat::Der => {
                "it is binary (DER), not PEM: openssl x509 -inform der -in FILE -out FILE.pem"
            }
            BinaryFormat::DerKey => {
                "it is a binary private key (DER), not PEM: openssl pkey -inform der -in FILE -out \
                 FILE.pem"
            }
            BinaryFormat::Pkcs12 => {
                "it is a PKCS#12 archive, not PEM: openssl pkcs12 -in FILE -nodes -out FILE.pem"
            }
            BinaryFormat::Unknown => "it is binary, not text",
        })
    }
}

/// Decodes UTF-8 with or without a byte-order mark, and UTF-16 with one.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        _ => utf8(bytes)?,
    };
    crate::no_break_space::note_in_file(&text);
    if text.contains('\0') {
        let is_utf16 = text.contains(|c: char| c.is_ascii_graphic());
        return Err(if is_utf16 {
            TextError::Utf16
        } else {
            TextError::Binary(BinaryFormat::Unknown)
        });
    }
    // Some programs write two byte-order marks.
    Ok(text.trim_start_matches(BYTE_ORDER_MARK).to_owned())
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (pairs, odd) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
    match String::from_utf16(&units) {
        Ok(text) if odd.is_empty() => Ok(text),
        Ok(_) | Err(_) => Err(TextError::Utf16),
    }
}

fn utf8(bytes: &[u8]) -> Result<String, TextError> {
    str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
        if let Some(format) = binary_format(bytes) {
            return TextError::Binary(format);
        }
        let before = bytes.get(..error.valid_up_to()).unwrap_or_default();
        let line = before.split(|byte| *byte == b'\n').count();
        TextError::OtherEncoding { line }
    })
}

/// The binary format of bytes that are not UTF-8; `None` if they may be text in another encoding.
fn binary_format(bytes: &[u8]) -> Option<BinaryFormat> {
    match der_content(bytes) {
        Some([0x02, 0x01, 0x03, ..]) => return Some(BinaryFormat::Pkcs12),
        Some([0x02, 0x01, ..]) => return Some(BinaryFormat::DerKey),
        Some([0x30, ..]) => return Some(BinaryFormat::Der),
        Some(_) | None => {}
    }
    let is_control = |byte: &u8| byte.is_ascii_control() && !byte.is_ascii_whitespace();
    bytes.iter().any(is_control).then_some(BinaryFormat::Unknown)
}

/// The content of a DER sequence, if `bytes` is exactly one.
fn der_content(bytes: &[u8]) -> Option<&[u8]> {
    let (length, content) = match bytes {
        [0x30, 0x82, high, low, rest @ ..] => {
            (usize::from(u16::from_be_bytes([*high, *low])), rest)
        }
        [0x30, 0x81, length, rest @ ..] | [0x30, length @ 0..=0x7f, rest @ ..] => {
            (usize::from(*length), rest)
        }
        _ => return None,
    };
    (content.len() == length).then_some(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16_bytes(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("{BYTE_ORDER_MARK}{text}").encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn common_encodings_are_decoded() {
        let text = "Grüße\r\n\n";
        let forms = [
            text.as_bytes().to_vec(),
            format!("{BYTE_ORDER_MARK}{text}").into_bytes(),
            format!("{BYTE_ORDER_MARK}{BYTE_ORDER_MARK}{text}").into_bytes(),
            utf16_bytes(text, u16::to_le_bytes),
            utf16_bytes(text, u16::to_be_bytes),
        ];
        for form in forms {
            assert_eq!(decode(&form).unwrap(), text, "{form:?}");
        }
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn binary_input_is_rejected_with_its_format() {
        let pkcs12 = [0x30, 0x05, 0x02, 0x01, 0x03, 0xff, 0xff];
        let key = [0x30, 0x05, 0x02, 0x01, 0x00, 0xff, 0xff];
        let certificate = [0x30, 0x81, 0x03, 0x30, 0x82, 0xff];
        let unmarked = b"a\0b\0\n\0";
        let cases: [(&[u8], &str); 8] = [
            (&pkcs12, "PKCS#12"),
            (&key, "binary private key (DER)"),
            (&certificate, "binary (DER)"),
            (unmarked, "UTF-16 without"),
            (b"\xff\xfea", "UTF-16"),
            (&[0; 64], "binary, not text"),
            (b"\x01\x80\xff", "binary, not text"),
            (b"fine\nM\xfcller", "line 2 is not UTF-8"),
        ];
        for (bytes, format) in cases {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.contains(format), "{error} for {bytes:?}");
        }
    }
}
