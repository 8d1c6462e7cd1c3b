use std::fmt::Write as _;

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine as _, alphabet};
use serde::Deserialize;
use serde::de::{Error as _, IgnoredAny, MapAccess, Visitor};

use super::CodeError;

/// The maximum length of a code; a usual one has about 2 KiB.
pub const CODE_BYTES_MAX: usize = 64 * 1024;

/// Like Go's `base64.StdEncoding`: padding is required, trailing bits are ignored.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::RequireCanonical),
);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Envelope {
    /// The signed JSON text, unchanged.
    pub(super) token: String,
    /// Base64.
    pub(super) signature: String,
}

impl Envelope {
    pub(super) fn decode(code: &str) -> Result<Envelope, CodeError> {
        if code.len() > CODE_BYTES_MAX {
            return Err(CodeError::TooLong);
        }
        let json = decode_base64(&with_padding(code)).ok_or(CodeError::NotBase64)?;
        serde_json::from_slice(&json).map_err(|_| CodeError::NotJson)
    }

    pub(super) fn signature(&self) -> Result<Vec<u8>, CodeError> {
        decode_base64(&self.signature).ok_or(CodeError::SignatureNotBase64)
    }

    /// Encodes like Go: capitalized keys, in its order, with its escapes.
    pub(super) fn encode(&self) -> String {
        let json = format!(
            "{{\"Token\":{},\"Signature\":{}}}",
            go_string(&self.token),
            go_string(&self.signature)
        );
        encode_base64(json.as_bytes())
    }
}

/// Reduces a code to its expiry, without the signature. The customer and other claims are only
/// visible to users who may read the whole code. `None` for an invalid code.
pub fn redact(code: &str) -> Option<String> {
    let mut envelope = Envelope::decode(code).ok()?;
    let mut claims: serde_json::Map<String, serde_json::Value> =
        serde_json::from_str(&envelope.token).ok()?;
    let is_expiry = |name: &String| name.eq_ignore_ascii_case("expiry");
    if !claims.keys().all(is_expiry) {
        claims.retain(|name, _| is_expiry(name));
        envelope.token = serde_json::Value::Object(claims).to_string();
    }
    envelope.signature.clear();
    Some(envelope.encode())
}

/// Restores the final `=` of a code, which e-mail programs and double clicks drop. Clusters need it.
pub fn with_padding(code: &str) -> String {
    let is_complete = |text: &String| {
        decode_base64(text).is_some_and(|json| json.trim_ascii_end().ends_with(b"}"))
    };
    let padded = ["=", "=="].map(|padding| format!("{}{padding}", code.trim_end()));
    padded.into_iter().find(is_complete).unwrap_or_else(|| code.to_owned())
}

pub(super) fn encode_base64(bytes: &[u8]) -> String {
    BASE64.encode(bytes)
}

fn decode_base64(text: &str) -> Option<Vec<u8>> {
    let bare: Vec<u8> = text.bytes().filter(|byte| !matches!(byte, b'\r' | b'\n')).collect();
    BASE64.decode(bare).ok()
}

/// A JSON string with the same escapes as Go's encoder.
fn go_string(text: &str) -> String {
    let mut json = String::with_capacity(text.len() + 2);
    json.push('"');
    for c in text.chars() {
        match c {
            '"' => json.push_str("\\\""),
            '\\' => json.push_str("\\\\"),
            '\n' => json.push_str("\\n"),
            '\r' => json.push_str("\\r"),
            '\t' => json.push_str("\\t"),
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' | '\0'..='\u{1f}' => {
                let _ = write!(json, "\\u{:04x}", u32::from(c));
            }
            c => json.push(c),
        }
    }
    json.push('"');
    json
}

impl<'de> Deserialize<'de> for Envelope {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Envelope, D::Error> {
        from.deserialize_map(EnvelopeVisitor)
    }
}

/// Accepts keys in any case and ignores unknown ones. The last duplicate counts, except `null`.
struct EnvelopeVisitor;

impl<'de> Visitor<'de> for EnvelopeVisitor {
    type Value = Envelope;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Envelope, A::Error> {
        let mut envelope = Envelope::default();
        while let Some(key) = map.next_key::<String>()? {
            let field = if key.eq_ignore_ascii_case("token") {
                &mut envelope.token
            } else if key.eq_ignore_ascii_case("signature") {
                &mut envelope.signature
            } else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            if let Some(text) = map.next_value::<Option<String>>().map_err(A::Error::custom)? {
                *field = text;
            }
        }
        Ok(envelope)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_escaped_like_go() {
        assert_eq!(
            go_string("a\"b\\c\n\r\t<d>&\u{2028}\u{1}é"),
            r#""a\"b\\c\n\r\t\u003cd\u003e\u0026\u2028\u0001é""#
        );
    }

    #[test]
    fn line_breaks_are_ignored_and_other_characters_rejected() {
        assert_eq!(decode_base64("aG\r\nk="), Some(b"hi".to_vec()));
        assert_eq!(decode_base64("aG k="), None);
        assert_eq!(decode_base64("aGk"), None);
        assert_eq!(["e30", "e30=", "aGk"].map(with_padding), ["e30=", "e30=", "aGk"]);
        assert_eq!(decode_base64("aGk=="), None);
        assert_eq!(decode_base64("aGl="), Some(b"hi".to_vec()));
        assert_eq!(decode_base64(""), Some(Vec::new()));
    }

    #[test]
    fn keys_match_in_any_case_and_the_last_one_wins() {
        let open = |json: &str| Envelope::decode(&encode_base64(json.as_bytes()));
        let envelope = open(r#"{"TOKEN":"a","x":[1,{}],"Token":"b","token":null}"#).unwrap();
        assert_eq!(envelope, Envelope { token: "b".to_owned(), signature: String::new() });
        for json in ["null", "", "[]", "1", "\"a\"", r#"{"token":1}"#, "{} {}", "{"] {
            assert_eq!(open(json), Err(CodeError::NotJson), "{json}");
        }
    }
}
