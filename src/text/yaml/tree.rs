//! Turns what the YAML library reads into a tree that has the line of each key, and scalars as they
//! are written. No error quotes the text, which may contain a secret.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use serde_saphyr::{Location, NonFiniteFloatPolicy, Spanned};

use super::Booleans;
use crate::parse_error;

/// Limits the memory. It fits 100,000 clusters with ten labels each.
const NODES_MAX: usize = 4_000_000;

pub enum Node {
    Null,
    /// A number or a boolean. A text field gets it as it is written, so `007` stays `007`.
    Plain {
        value: Value,
        written: String,
    },
    Text(String),
    List(Vec<Node>),
    Map(Vec<Entry>),
}

pub struct Entry {
    pub key: String,
    pub line: u64,
    pub value: Node,
}

#[derive(Debug)]
pub struct YamlError {
    pub line: u64,
    /// Zero if only the line is known.
    column: u64,
    pub text: String,
}

impl YamlError {
    pub(super) fn new(line: u64, text: &str) -> YamlError {
        YamlError { line, column: 0, text: text.to_owned() }
    }
}

impl fmt::Display for YamlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at line {}", self.text, self.line)?;
        if self.column > 0 { write!(f, ", column {}", self.column) } else { Ok(()) }
    }
}

/// The documents that are not empty, each with its first line.
pub fn documents(text: &str, booleans: Booleans) -> Result<Vec<(u64, Node)>, YamlError> {
    // Tabs are valid in JSON, but not in YAML.
    let spaced = text.trim_start().starts_with(['{', '[']).then(|| text.replace('\t', " "));
    let text = spaced.as_deref().unwrap_or(text);
    let options = serde_saphyr::options! {
        strict_booleans: booleans == Booleans::Strict,
        reject_unsupported_tags: true,
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
        with_snippet: false,
        // The defaults would refuse the file of a large fleet, or one anchor for all its clusters.
        budget: serde_saphyr::budget! {
            max_nodes: NODES_MAX,
            max_events: 2 * NODES_MAX,
            max_aliases: NODES_MAX,
            max_merge_keys: NODES_MAX,
            max_documents: NODES_MAX,
            enforce_alias_anchor_ratio: false,
        },
    };
    let parsed: Vec<Spanned<Parsed>> =
        serde_saphyr::from_str_multiple_with_options::<Spanned<Parsed>, _>(text, options).map_err(
            |error| YamlError {
                line: error.location().map_or(1, |at| at.line()),
                column: error.location().map_or(0, |at| at.column()),
                text: parse_error::yaml(&error).split(" at line ").take(1).collect(),
            },
        )?;
    parsed.into_iter().map(|it| Ok((it.referenced.line(), node(it, text)?))).collect()
}

fn node(parsed: Spanned<Parsed>, text: &str) -> Result<Node, YamlError> {
    Ok(match parsed.value {
        Parsed::Null => Node::Null,
        Parsed::Text(text) => Node::Text(text),
        Parsed::Plain(value) => {
            let (written, _) = split_at(text, parsed.defined)?;
            Node::Plain { value, written: written.to_owned() }
        }
        Parsed::List(items) => {
            Node::List(items.into_iter().map(|item| node(item, text)).collect::<Result<_, _>>()?)
        }
        Parsed::Map(entries) => {
            let entries = entries.into_iter().map(|(key, value)| entry(key, value, text));
            Node::Map(entries.collect::<Result<_, _>>()?)
        }
    })
}

fn entry(key: Spanned<String>, value: Spanned<Parsed>, text: &str) -> Result<Entry, YamlError> {
    let line = key.defined.line();
    let value = node(value, text)?;
    // YAML reads `b` in `{a: x,b}` as a key with the value `null`.
    if matches!(value, Node::Null) && !split_at(text, key.defined)?.1.trim_start().starts_with(':')
    {
        let text = "a key has no value: write key: value, and put a string that contains a comma in quotes";
        return Err(YamlError::new(line, text));
    }
    Ok(Entry { key: key.value, line, value })
}

/// The text of the scalar at this location, and all that follows it.
fn split_at(text: &str, location: Location) -> Result<(&str, &str), YamlError> {
    let parts = || {
        let start = usize::try_from(location.span().byte_offset()?).ok()?;
        let length = usize::try_from(location.span().byte_len()?).ok()?;
        text.get(start..)?.split_at_checked(length)
    };
    parts().ok_or_else(|| YamlError::new(location.line(), "put the value in quotes"))
}

/// Any value, as the library reads it without a type.
enum Parsed {
    Null,
    /// `null` if JSON has no such number, as for `12e4567`.
    Plain(Value),
    Text(String),
    List(Vec<Spanned<Parsed>>),
    Map(Vec<(Spanned<String>, Spanned<Parsed>)>),
}

impl<'de> Deserialize<'de> for Parsed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Parsed, D::Error> {
        deserializer.deserialize_any(AnyValue)
    }
}

struct AnyValue;

impl<'de> Visitor<'de> for AnyValue {
    type Value = Parsed;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Parsed, E> {
        Ok(Parsed::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Parsed, E> {
        Ok(Parsed::Plain(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Parsed, E> {
        Ok(Parsed::Plain(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Parsed, E> {
        Ok(Parsed::Plain(value.into()))
    }

    fn visit_i128<E>(self, _: i128) -> Result<Parsed, E> {
        Ok(Parsed::Plain(Value::Null))
    }

    fn visit_u128<E>(self, _: u128) -> Result<Parsed, E> {
        Ok(Parsed::Plain(Value::Null))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Parsed, E> {
        Ok(Parsed::Plain(value.into()))
    }

    fn visit_str<E>(self, text: &str) -> Result<Parsed, E> {
        Ok(Parsed::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Parsed, A::Error> {
        let items = std::iter::from_fn(|| items.next_element().transpose());
        items.collect::<Result<_, _>>().map(Parsed::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Parsed, A::Error> {
        let entries = std::iter::from_fn(|| entries.next_entry().transpose());
        entries.collect::<Result<_, _>>().map(Parsed::Map)
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use super::*;

    /// All keys and scalars, as text fields get them.
    fn texts(node: Node) -> Vec<String> {
        match node {
            Node::Null => Vec::new(),
            Node::Plain { written: text, .. } | Node::Text(text) => vec![text],
            Node::List(items) => items.into_iter().flat_map(texts).collect(),
            Node::Map(entries) => {
                let parts = entries.into_iter().map(|it| [vec![it.key], texts(it.value)].concat());
                parts.flatten().collect()
            }
        }
    }

    fn read(text: &str) -> Vec<String> {
        let documents = documents(text, Booleans::Strict).unwrap();
        documents.into_iter().flat_map(|(_, node)| texts(node)).collect()
    }

    #[test]
    fn scalars_stay_as_they_are_written() {
        for scalar in
            "007 1e3 0x1F 1.10 True no -0 +1 1_000 12e4567 .NaN 1234567890123456789012".split(' ')
        {
            let text = format!(
                "# ü\r\n{scalar}: {scalar} # a\r\n---\r\nä: &m {{k: &s {scalar}}}\r\nb: [*s]\r\n\
                 c: {{<<: *m}}\r\n'd' :\r\n"
            );
            let expected = [scalar, scalar, "ä", "k", scalar, "b", scalar, "c", "k", scalar, "d"];
            assert_eq!(read(&text), expected);
        }
    }

    #[test]
    fn many_entries_can_share_one_anchor() {
        let mut text = "first: &all {tier: test}\n".to_owned();
        for number in 0..500 {
            let _ = writeln!(text, "c{number}: {{<<: *all}}");
        }
        assert_eq!(read(&text).len(), 3 * 501);
    }
}
