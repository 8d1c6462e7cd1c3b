//! Decodes bytes to text.

use std::io;

use encoding_rs::UTF_8;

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
    /// The input is binary, or has another encoding.
    #[error("line {line} is not text in UTF-8: save it as UTF-8")]
    NotText {
        /// The first invalid line, from 1.
        line: usize,
    },
}

/// Decodes UTF-8 with or without a byte-order mark, and UTF-16 with one.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let (text, _, has_errors) = UTF_8.decode(bytes);
    // UTF-16 without a byte-order mark can be valid UTF-8, but it has zero bytes.
    if has_errors || text.contains('\0') {
        let valid = text.split([char::REPLACEMENT_CHARACTER, '\0']).next().unwrap_or_default();
        return Err(TextError::NotText { line: valid.split('\n').count() });
    }
    // Some programs write two byte-order marks.
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_encodings_are_decoded() {
        let text = "Grüße\r\n\n";
        let marked = format!("\u{feff}{text}");
        let forms = [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            format!("\u{feff}{marked}").into_bytes(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ];
        for form in forms {
            assert_eq!(decode(&form).unwrap(), text, "{form:?}");
        }
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn other_input_is_rejected_with_its_line() {
        let cases: [(&[u8], usize); 4] =
            [(b"a\0b\0\n\0", 1), (b"\xff\xfea", 1), (b"\x01\x80\xff", 1), (b"fine\nM\xfcller", 2)];
        for (bytes, line) in cases {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.starts_with(&format!("line {line} is not text")), "{error}");
        }
    }
}
