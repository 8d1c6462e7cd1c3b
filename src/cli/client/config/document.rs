//! JSON in the format of pachctl's config file: keys keep their order, the indentation is two
//! spaces, and strings are escaped as by Go's encoder.
//!
//! Reading and printing a document preserves its text, including unknown keys.

use std::fmt;

use muster_text::yaml::{self, Booleans, IsText, YamlError};
use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::{Serialize, Serializer};

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Node {
    Null,
    Bool(bool),
    Number(serde_json::Number),
    Text(String),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

impl Node {
    /// Parses YAML. Text fields keep their text, also if it looks like a number.
    pub(crate) fn from_yaml(text: &str, is_text: IsText<'_>) -> Result<Node, YamlError> {
        Ok(Node::of(yaml::document(text, Booleans::Lenient)?, &mut Vec::new(), is_text))
    }

    /// A `Value` would lose the order of the keys.
    fn of(node: yaml::Node, path: &mut Vec<String>, is_text: IsText<'_>) -> Node {
        match node {
            yaml::Node::List(items) => {
                Node::List(items.into_iter().map(|item| Node::of(item, path, is_text)).collect())
            }
            yaml::Node::Map(entries) => {
                let entries = entries.into_iter().map(|entry| {
                    path.push(entry.key.clone());
                    let value = Node::of(entry.value, path, is_text);
                    path.pop();
                    (entry.key, value)
                });
                Node::Map(entries.collect())
            }
            yaml::Node::Null | yaml::Node::Plain { .. } | yaml::Node::Text(_) => {
                Node::deserialize(node.into_value(path, is_text)).unwrap_or(Node::Null)
            }
        }
    }

    /// The value at `key` of a map; `null` counts as absent.
    pub(crate) fn get(&self, key: &str) -> Option<&Node> {
        let Node::Map(entries) = self else { return None };
        let (_, value) = entries.iter().rfind(|(name, _)| name == key)?;
        (*value != Node::Null).then_some(value)
    }

    pub(crate) fn text(&self) -> Option<&str> {
        if let Node::Text(text) = self { Some(text) } else { None }
    }

    /// The entries of a map; empty for other values.
    pub(crate) fn entries(&self) -> &[(String, Node)] {
        if let Node::Map(entries) = self { entries } else { &[] }
    }

    /// Changes the map at `key`. If there is none, creates it before the first key for which
    /// `after` is true.
    pub(crate) fn edit(
        &mut self,
        key: &str,
        after: impl Fn(&str) -> bool,
        change: impl FnOnce(&mut Node),
    ) {
        let mut inner = self.get(key).cloned().unwrap_or(Node::Map(Vec::new()));
        change(&mut inner);
        self.set(key, inner, after);
    }

    /// Sets `key`. A new key is inserted before the first key for which `after` is true.
    pub(crate) fn set(&mut self, key: &str, value: Node, after: impl Fn(&str) -> bool) {
        if !matches!(self, Node::Map(_)) {
            *self = Node::Map(Vec::new());
        }
        let Node::Map(entries) = self else { return };
        if let Some((_, old)) = entries.iter_mut().rfind(|(name, _)| name == key) {
            *old = value;
            return;
        }
        let place = entries.iter().position(|(name, _)| after(name)).unwrap_or(entries.len());
        entries.insert(place, (key.to_owned(), value));
    }

    pub(crate) fn remove(&mut self, key: &str) {
        if let Node::Map(entries) = self {
            entries.retain(|(name, _)| name != key);
        }
    }
}

impl Serialize for Node {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Node::Null => serializer.serialize_unit(),
            Node::Bool(value) => serializer.serialize_bool(*value),
            Node::Number(value) => value.serialize(serializer),
            Node::Text(text) => serializer.serialize_str(text),
            Node::List(items) => serializer.collect_seq(items),
            Node::Map(entries) => {
                serializer.collect_map(entries.iter().map(|(key, value)| (key.as_str(), value)))
            }
        }
    }
}

/// Without a newline at the end.
impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut json = serde_json::to_string_pretty(self).map_err(|_| fmt::Error)?;
        // Go also escapes these characters, which can occur only in strings.
        for character in ['<', '>', '&', '\u{2028}', '\u{2029}'] {
            json = json.replace(character, &format!("\\u{:04x}", u32::from(character)));
        }
        f.write_str(&json)
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Node, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_none<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Node, E> {
        Ok(Node::Number(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Node, E> {
        Ok(Node::Number(value.into()))
    }

    fn visit_i128<E>(self, value: i128) -> Result<Node, E> {
        Ok(Node::Text(value.to_string()))
    }

    fn visit_u128<E>(self, value: u128) -> Result<Node, E> {
        Ok(Node::Text(value.to_string()))
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Node, E> {
        serde_json::Number::from_f64(value)
            .map(Node::Number)
            .ok_or_else(|| E::custom("a number that JSON cannot hold"))
    }

    fn visit_str<E>(self, value: &str) -> Result<Node, E> {
        Ok(Node::Text(value.to_owned()))
    }

    fn visit_string<E>(self, value: String) -> Result<Node, E> {
        Ok(Node::Text(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element()? {
            items.push(item);
        }
        Ok(Node::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = access.next_entry()? {
            entries.push(entry);
        }
        Ok(Node::Map(entries))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_printed_unchanged() {
        let text = r#"{
  "z": 1,
  "a": {
    "empty": {},
    "none": null,
    "list": [
      true,
      -2,
      1.5
    ],
    "text": "a \u003cb\u003e \u0026 \"c\" \\ \n \u0001 ü"
  }
}"#;
        let node: Node = serde_json::from_str(text).unwrap();
        assert_eq!(node.to_string(), text);
    }

    #[test]
    fn new_keys_are_inserted_in_order() {
        let mut node: Node = serde_json::from_str(r#"{"a": 1, "c": 3}"#).unwrap();
        node.set("b", Node::Null, |key| key > "b");
        node.set("c", Node::Bool(true), |_| true);
        let keys: Vec<_> = node.entries().iter().map(|(key, _)| key.as_str()).collect();
        assert_eq!(keys, ["a", "b", "c"]);
        assert_eq!(node.get("b"), None);
        assert_eq!(node.get("c"), Some(&Node::Bool(true)));
    }
}
