//! Parses YAML in one pass into a tree that has the line of each key, and scalars as they are written.
//! No error quotes the text, which may contain a secret.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_system::saturating_cast;
use serde_saphyr::granit_parser::{ErrorKind, Event, Parser, ScalarStyle, Span, StrInput};

/// Keeps the recursion far from the end of the stack.
const DEPTH_MAX: usize = 64;
/// The memory that anchors and aliases may copy, beyond [`COPIED_PER_BYTE`] for each byte of the file.
const COPIED_BYTES_MAX: usize = 64 << 20;
const COPIED_PER_BYTE: usize = 32;

#[derive(Clone, Debug)]
pub(super) enum Node<'a> {
    Null,
    /// Without quotes, so it may be a number or a boolean.
    Plain(Cow<'a, str>),
    Text(Cow<'a, str>),
    List(Vec<Node<'a>>),
    /// Ordered by key.
    Map(Vec<Entry<'a>>),
}

#[derive(Clone, Debug)]
pub(super) struct Entry<'a> {
    pub(super) key: Cow<'a, str>,
    pub(super) line: u64,
    pub(super) value: Node<'a>,
}

pub(super) struct YamlError {
    pub(super) line: u64,
    pub(super) text: String,
}

pub(super) struct Documents<'a> {
    text: &'a str,
    parser: Parser<'a, StrInput<'a>>,
    /// The position of the last event.
    span: Span,
    anchors: BTreeMap<usize, Node<'a>>,
    /// Bytes that may still be copied.
    budget: usize,
}

impl<'a> Documents<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Documents {
            text,
            parser: Parser::new_from_str(text),
            span: Span::default(),
            anchors: BTreeMap::new(),
            budget: text.len().saturating_mul(COPIED_PER_BYTE).saturating_add(COPIED_BYTES_MAX),
        }
    }

    /// The next document, with its first line.
    pub(super) fn read(&mut self) -> Result<Option<(u64, Node<'a>)>, YamlError> {
        self.anchors.clear();
        let Some(event) = self.next_node()? else { return Ok(None) };
        Ok(Some((self.line(), self.node(event, 0)?)))
    }

    fn line(&self) -> u64 {
        saturating_cast::<u64>(self.span.start.line())
    }

    fn yaml_error(&self, text: &str) -> YamlError {
        YamlError { line: self.line(), text: text.to_owned() }
    }

    /// The event that starts a node; none at the end of a list, a map or the text.
    fn next_node(&mut self) -> Result<Option<Event<'a>>, YamlError> {
        while let Some(parsed) = self.parser.next() {
            let (event, span) = parsed.map_err(|error| {
                self.span.start = *error.marker();
                if matches!(error.kind(), ErrorKind::UnknownAnchor) {
                    self.yaml_error("a value that starts with an asterisk must be in quotes")
                } else {
                    self.yaml_error(&error.info())
                }
            })?;
            self.span = span;
            if event.is_node() {
                return Ok(Some(event));
            } else if matches!(event, Event::SequenceEnd | Event::MappingEnd) {
                break;
            }
        }
        Ok(None)
    }

    fn node(&mut self, event: Event<'a>, depth: usize) -> Result<Node<'a>, YamlError> {
        if depth > DEPTH_MAX {
            return Err(self.yaml_error("the document is nested too deeply"));
        }

        let anchor = event.anchor_id();
        let tag = self.standard_tag(&event)?;
        let node = if let Some(alias) = event.alias_id() {
            self.copy(alias, depth)?
        } else if let Event::Scalar(text, style, ..) = event {
            self.scalar(text, style, tag)?
        } else if matches!(event, Event::MappingStart(..)) {
            self.map(depth + 1)?
        } else {
            let mut items = Vec::new();
            while let Some(event) = self.next_node()? {
                items.push(self.node(event, depth + 1)?);
            }
            Node::List(items)
        };

        let Some(anchor) = anchor else { return Ok(node) };
        self.anchors.insert(anchor, node);
        self.copy(anchor, depth)
    }

    fn scalar(
        &self,
        text: Cow<'a, str>,
        style: ScalarStyle,
        tag: Option<&str>,
    ) -> Result<Node<'a>, YamlError> {
        let is_null = matches!(&*text, "" | "~" | "null" | "Null" | "NULL");
        Ok(match tag {
            Some("null") => Node::Null,
            Some("binary") => {
                let decoded = decode_binary(&text)
                    .ok_or_else(|| self.yaml_error("the value is not Base64-encoded text"))?;
                Node::Text(decoded.into())
            }
            Some("str") => Node::Text(text),
            None if style != ScalarStyle::Plain => Node::Text(text),
            _ if is_null => Node::Null,
            _ => Node::Plain(text),
        })
    }

    /// The name of a tag such as `!!str`. Any other tag, or one that does not fit its node, is a mistake.
    fn standard_tag(&self, event: &Event<'a>) -> Result<Option<&'static str>, YamlError> {
        let Some(tag) = event.tag() else { return Ok(None) };
        let known: &[&str] = if event.scalar().is_some() {
            &["binary", "bool", "float", "int", "merge", "null", "str", "timestamp"]
        } else {
            &["map", "seq"]
        };
        let name = tag.suffix_in_namespace("tag:yaml.org,2002:");
        let found = known.iter().copied().find(|known| name.as_deref() == Some(known));
        found.map(Some).ok_or_else(|| {
            self.yaml_error("a value that starts with an exclamation mark must be in quotes")
        })
    }

    fn copy(&mut self, anchor: usize, depth: usize) -> Result<Node<'a>, YamlError> {
        let node = self
            .anchors
            .get(&anchor)
            .ok_or_else(|| self.yaml_error("an alias refers to itself"))?;
        let left = node.bytes(depth).and_then(|bytes| self.budget.checked_sub(bytes));
        self.budget =
            left.ok_or_else(|| self.yaml_error("the aliases make the document too large"))?;
        Ok(node.clone())
    }

    fn map(&mut self, depth: usize) -> Result<Node<'a>, YamlError> {
        let mut entries = Vec::new();
        let mut merged = Vec::new();
        while let Some(event) = self.next_node()? {
            let line = self.line();
            let is_merge = event.scalar() == Some(("<<", ScalarStyle::Plain));
            let key = self.key(event, depth)?;
            let value =
                self.next_node()?.map_or(Ok(Node::Null), |event| self.node(event, depth))?;
            if is_merge {
                value
                    .merge_into(&mut merged)
                    .ok_or_else(|| self.yaml_error("only maps can be merged"))?;
            } else {
                entries.push(Entry { key, line, value });
            }
        }

        entries.sort_by(|one, other| one.key.cmp(&other.key));
        if let Some([_, second]) = entries.array_windows().find(|[one, next]| one.key == next.key) {
            return Err(YamlError { line: second.line, text: "duplicate key".to_owned() });
        }

        // The first of equal keys stays.
        entries.extend(merged);
        entries.sort_by(|one, other| one.key.cmp(&other.key));
        entries.dedup_by(|later, first| later.key == first.key);
        Ok(Node::Map(entries))
    }

    fn key(&mut self, event: Event<'a>, depth: usize) -> Result<Cow<'a, str>, YamlError> {
        let key = match self.node(event, depth)? {
            Node::Plain(key) | Node::Text(key) => key,
            Node::Null | Node::List(_) | Node::Map(_) => {
                return Err(self.yaml_error("a key must be a string: put it in quotes"));
            }
        };

        // YAML reads `b` in `{a: x,b}` as a key with the value `null`.
        let rest = self.span.end.byte_offset().and_then(|end| self.text.get(end..));
        if rest.is_some_and(|rest| !rest.trim_start().starts_with(':')) {
            return Err(self.yaml_error(
                "a key has no value: write key: value, and put a string that contains a comma in quotes",
            ));
        }
        Ok(key)
    }
}

fn decode_binary(text: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(text.split_whitespace().collect::<String>()).ok()?).ok()
}

impl<'a> Node<'a> {
    /// The memory of a copy; none if it would be nested too deeply.
    fn bytes(&self, depth: usize) -> Option<usize> {
        let content: Option<usize> = match self {
            _ if depth > DEPTH_MAX => None,
            Node::Null => Some(0),
            Node::Plain(text) | Node::Text(text) => Some(text.len()),
            Node::List(items) => items.iter().map(|item| item.bytes(depth + 1)).sum(),
            Node::Map(entries) => entries
                .iter()
                .map(|entry| Some(entry.key.len() + entry.value.bytes(depth + 1)?))
                .sum(),
        };
        Some(size_of::<Entry<'_>>() + content?)
    }

    fn merge_into(self, merged: &mut Vec<Entry<'a>>) -> Option<()> {
        match self {
            Node::Null => (),
            Node::Plain(_) | Node::Text(_) => return None,
            Node::List(items) => items.into_iter().try_for_each(|item| item.merge_into(merged))?,
            Node::Map(entries) => merged.extend(entries),
        }
        Some(())
    }
}
