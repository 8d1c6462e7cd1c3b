//! Describes parse errors of YAML and JSON without quoting the document, which may contain
//! passwords and tokens. The libraries' own messages quote values and surrounding lines.

use serde_saphyr::Error as YamlError;

/// The error and its position in a YAML document.
pub fn yaml(error: &YamlError) -> String {
    let what = match error.without_snippet() {
        YamlError::AliasError { error, .. } => return yaml(error),
        YamlError::SerdeInvalidType { unexpected, expected, .. }
        | YamlError::SerdeInvalidValue { unexpected, expected, .. } => {
            type_mismatch(unexpected, expected)
        }
        YamlError::SerdeUnknownVariant { expected, .. } => {
            format!("expected one of {}", expected.join(", "))
        }
        YamlError::UnsupportedTag { .. } => {
            "a value that starts with an exclamation mark must be in quotes".to_owned()
        }
        YamlError::UnknownAnchor { .. } => {
            "a value that starts with an asterisk must be in quotes".to_owned()
        }
        YamlError::DuplicateMappingKey { .. } => "duplicate key".to_owned(),
        // These contain only names of types and fields, and the parser's fixed texts.
        shown @ (YamlError::Eof { .. }
        | YamlError::ExternalMessage { .. }
        | YamlError::MultipleDocuments { .. }
        | YamlError::Unexpected { .. }
        | YamlError::UnexpectedSequenceEnd { .. }
        | YamlError::UnexpectedMappingEnd { .. }
        | YamlError::ContainerEndMismatch { .. }
        | YamlError::InvalidBooleanStrict { .. }
        | YamlError::InvalidScalar { .. }
        | YamlError::NullIntoString { .. }
        | YamlError::SerdeInvalidLength { .. }
        | YamlError::SerdeMissingField { .. }
        | YamlError::FoldedBlockScalarMustIndentContent { .. }
        | YamlError::AliasReplayLimitExceeded { .. }
        | YamlError::AliasExpansionLimitExceeded { .. }
        | YamlError::Budget { .. }) => return shown.to_string(),
        _ => "unexpected value".to_owned(),
    };
    match error.location() {
        Some(at) => format!("{what} at line {}, column {}", at.line(), at.column()),
        None => what,
    }
}

/// The error and its position in a JSON document or value.
pub fn json(error: &serde_json::Error) -> String {
    let text = error.to_string();
    // Syntax errors have fixed texts; data errors quote the value.
    if !error.is_data() {
        return text;
    }
    let position = text.rfind(" at line ").and_then(|at| text.get(at..)).unwrap_or_default();
    let what = text.strip_suffix(position).unwrap_or(&text);
    let invalid = what.strip_prefix("invalid type: ").or(what.strip_prefix("invalid value: "));
    let what = match invalid.and_then(|what| what.rsplit_once(", expected ")) {
        Some((unexpected, expected)) => type_mismatch(unexpected, expected),
        None if what.starts_with("missing field ") => what.to_owned(),
        None => "unexpected value".to_owned(),
    };
    what + position
}

/// `unexpected` is the type of a value, often followed by the quoted value.
fn type_mismatch(unexpected: &str, expected: &str) -> String {
    let kind = unexpected.split(['"', '`']).next().unwrap_or_default().trim_end();
    let is_text = expected.contains("string");
    let is_bare = ["integer", "floating point", "boolean"].contains(&kind);
    let remedy = if is_text && is_bare { ": put it in quotes" } else { "" };
    format!("{kind} where {expected} is expected{remedy}")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Login {
        #[expect(dead_code, reason = "only read")]
        password: String,
        #[expect(dead_code, reason = "only read")]
        port: Option<u16>,
        #[expect(dead_code, reason = "only read")]
        kind: Option<Kind>,
    }

    #[derive(Debug, Deserialize)]
    enum Kind {
        Ldap,
    }

    #[test]
    fn messages_have_position_and_cause_but_no_values() {
        let cases = [
            ("password: a\nport: hush-1", "line 2"),
            ("password: a\nkind: hush-1", "expected one of Ldap at line 2"),
            ("password: *hush-1", "quotes"),
            ("password: 'a\nport: hush-1", "line"),
            ("password: \"hush-1\n  port: [hush-1", "line"),
            ("port: [hush-1\nhush-1", "line"),
            ("hush-1: 5\npassword: a", "line 1"),
            ("password: hush-1\npassword: hush-1", "duplicate key at line 2"),
            ("- hush-1", "line 1"),
        ];
        for (text, expected) in cases {
            let message = yaml(&serde_saphyr::from_str::<Login>(text).unwrap_err());
            assert!(!message.contains("hush"), "{message} for {text}");
            assert!(message.contains(expected), "{message} for {text}");
        }
        let cases = [
            (r#"{"password": {"a": "hush-1"}}"#, "map where a string is expected at line 1"),
            (r#"{"password": "a", "port": "hush, expected 1"}"#, "string where u16 is expected"),
            (
                r#"{"password": 123.5}"#,
                "floating point where a string is expected: put it in quotes",
            ),
            (r#"{"password": "a", "kind": "hush-1"}"#, "unexpected value at line 1"),
            (r#"{"hush-1": 1}"#, "unexpected value"),
            (r#"{"password": hush-1}"#, "expected value at line 1 column 14"),
        ];
        for (text, expected) in cases {
            let message = json(&serde_json::from_str::<Login>(text).unwrap_err());
            assert!(!message.contains("hush"), "{message} for {text}");
            assert!(message.contains(expected), "{message} for {text}");
        }
        let numbers = serde_json::from_str::<BTreeMap<String, u8>>(r#"{"a": 5555}"#).unwrap_err();
        assert_eq!(json(&numbers), "integer where u8 is expected at line 1 column 10");
    }
}
