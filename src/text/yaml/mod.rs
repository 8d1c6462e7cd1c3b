//! Reads YAML without a Rust type, and keeps the values of text fields as they are written. Without
//! a type, YAML reads `00123456`, `1e3`, `0x1F`, `1.10` and `true` as numbers and booleans.

mod tree;

use serde_json::Value;

pub use self::tree::{Entry, Node, YamlError, documents};

/// The words that are booleans outside of text fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Booleans {
    /// Only `true` and `false`.
    Strict,
    /// Also `yes`, `no`, `on`, `off`, `y` and `n`, as in YAML 1.1.
    Lenient,
}

/// Decides whether a number or a boolean is the value of a text field. It gets the keys that lead to
/// the value, without the positions in lists, and the value.
pub type IsText<'a> = &'a dyn Fn(&[String], &Value) -> bool;

/// Parses a file with one document in YAML or JSON.
pub fn read(text: &str, booleans: Booleans, is_text: IsText<'_>) -> Result<Value, YamlError> {
    Ok(document(text, booleans)?.into_value(&mut Vec::new(), is_text))
}

/// The only document that is not empty, or `null`.
pub fn document(text: &str, booleans: Booleans) -> Result<Node, YamlError> {
    let mut all = documents(text, booleans)?.into_iter();
    let first = all.next().map_or(Node::Null, |(_, node)| node);
    match all.next() {
        Some((line, _)) => {
            Err(YamlError::new(line, "only one document is allowed, but another begins"))
        }
        None => Ok(first),
    }
}

impl Node {
    /// `path` has the keys that lead to the node.
    pub fn into_value(self, path: &mut Vec<String>, is_text: IsText<'_>) -> Value {
        match self {
            Node::Null => Value::Null,
            Node::Plain { value, .. } if !value.is_null() && !is_text(path, &value) => value,
            Node::Plain { written: text, .. } | Node::Text(text) => text.into(),
            Node::List(items) => items.into_iter().map(|it| it.into_value(path, is_text)).collect(),
            Node::Map(entries) => {
                let fields = entries.into_iter().map(|Entry { key, value, .. }| {
                    path.push(key.clone());
                    let value = value.into_value(path, is_text);
                    path.pop();
                    (key, value)
                });
                fields.collect()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Fields named `text` are text fields.
    fn parse(text: &str) -> Result<Value, YamlError> {
        read(text, Booleans::Lenient, &|path, _| path.last().is_some_and(|key| key == "text"))
    }

    #[test]
    fn text_fields_keep_their_text() {
        let scalars = "00123456 1e3 0x1F 0o17 1.10 true False no -0 +1 1_000 .5 12e4567 .NaN \
                       123456789012345678901234567890 -12345678901234567890 0xFFFFFFFFFFFFFFFFF";
        for scalar in scalars.split(' ') {
            let yaml = format!("a:\n- text: {scalar} # comment\n- {{text: [{scalar}]}}\n");
            let expected = json!({"a": [{"text": scalar}, {"text": [scalar]}]});
            assert_eq!(parse(&yaml).unwrap(), expected);
        }
        assert_eq!(parse(r#"{"text": 1.10}"#).unwrap(), json!({"text": "1.10"}));
    }

    #[test]
    fn other_fields_and_null_keep_their_type() {
        let read = parse("{a: 0x1F, b: yes, c: !!int 5, d: [], e: {}, 7: {text: ~}, text: 07}");
        let expected = json!({"a": 31, "b": true, "c": 5, "d": [], "e": {}, "7": {"text": null}, "text": "07"});
        assert_eq!(read.unwrap(), expected);
        assert_eq!(parse("# nothing").unwrap(), Value::Null);
    }

    #[test]
    fn aliases_and_merged_maps_keep_their_text() {
        let read = parse("a: &n 0x1F\nb: &m {text: *n}\nc: {<<: *m, d: 1}\n").unwrap();
        assert_eq!(read, json!({"a": 31, "b": {"text": "0x1F"}, "c": {"text": "0x1F", "d": 1}}));
    }

    #[test]
    fn an_unknown_tag_and_a_second_document_are_refused() {
        for text in ["text: !env SECRET", "text: !vault |\n  x", "text: !Xk3p9", "a: 1\n---\nb: 2"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
        assert_eq!(parse("---\ntext: 1\n---\n").unwrap(), json!({"text": "1"}));
    }
}
