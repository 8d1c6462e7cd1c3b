//! Parses XML from outside within limits, and reads it by namespace and position.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bergshamra::xml::uppsala::Parser;
use bergshamra::xml::{Document, Element, NodeId, NodeKind};
use muster_text::shorten;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

pub(super) const PROTOCOL: &str = "urn:oasis:names:tc:SAML:2.0:protocol";
pub(super) const ASSERTION: &str = "urn:oasis:names:tc:SAML:2.0:assertion";
pub(super) const METADATA: &str = "urn:oasis:names:tc:SAML:2.0:metadata";

/// Real documents have about 10 levels.
const DEPTH_MAX: u32 = 64;
/// A group takes up to 5 nodes, and more than 2000 groups do not fit into a response.
const MESSAGE_NODES_MAX: usize = 10_000;
/// Enough for about 200 providers in one file.
const METADATA_NODES_MAX: usize = 50_000;
/// Between two `<`. The parser's time is quadratic in the attributes of an element.
const QUOTES_MAX: usize = 1024;
/// Canonicalization visits the declarations in scope for each element, and may repeat their URIs.
const NAMESPACES_IN_SCOPE_MAX: usize = 32;
const NAMESPACE_BYTES_MAX: usize = 256;
/// Characters of a value from outside in an error or in the log.
const SHOWN_CHARS_MAX: usize = 200;

const TOO_COMPLEX: &str = "the XML exceeds the limits for nodes, attributes or namespaces";
pub(super) const MALFORMED: &str = "the XML is malformed, too deeply nested, or has a DTD";

fn parse(text: &str, nodes_max: usize) -> Result<Document<'_>, &'static str> {
    if text.split('<').any(|tag| tag.matches(['"', '\'']).count() > QUOTES_MAX) {
        return Err(TOO_COMPLEX);
    }
    let parser = Parser::new().with_forbid_dtd(true).with_forbid_entities(true);
    let text = text.trim_start_matches('\u{feff}').trim_ascii_start();
    let document = parser.with_max_depth(DEPTH_MAX).parse(text).map_err(|_| MALFORMED)?;
    if document.descendants(document.root()).len() > nodes_max {
        return Err(TOO_COMPLEX);
    }
    let mut pending = vec![(Node::root(&document)?, 0)];
    while let Some((node, inherited)) = pending.pop() {
        let declared = &node.element.namespace_declarations;
        let in_scope = inherited + declared.len();
        let is_long = declared.iter().any(|it| it.0.len() + it.1.len() > NAMESPACE_BYTES_MAX);
        if is_long || in_scope > NAMESPACES_IN_SCOPE_MAX {
            return Err(TOO_COMPLEX);
        }
        pending.extend(node.elements().map(|child| (child, in_scope)));
    }
    Ok(document)
}

pub(super) fn parse_metadata(text: &str) -> Result<Document<'_>, &'static str> {
    parse(text, METADATA_NODES_MAX)
}

/// Parses a response or an assertion, and rejects what two readers could understand differently.
pub(super) fn parse_message(text: &str) -> Result<Document<'_>, &'static str> {
    let document = parse(text, MESSAGE_NODES_MAX)?;
    let mut ids = BTreeSet::new();
    for node in Node::root(&document)?.subtree() {
        let has = |test: fn(&NodeKind<'_>) -> bool| node.contents().any(test);
        let is_value = node.elements().next().is_none() || !node.text().is_empty();
        // Signatures do not cover comments, so anybody can split a value with one.
        if has(|it| matches!(it, NodeKind::ProcessingInstruction(_)))
            || is_value && has(|it| matches!(it, NodeKind::Comment(_)))
        {
            return Err("the XML has a comment in a value, or a processing instruction");
        }
        for attribute in &node.element.attributes {
            let is_id = ["ID", "Id", "id", "AssertionID"].contains(&&*attribute.name.local_name);
            if is_id && !ids.insert(attribute.value.to_string()) {
                return Err("the XML has the same ID twice");
            }
        }
    }
    Ok(document)
}

/// An element of a document.
#[derive(Clone, Copy)]
pub(super) struct Node<'a> {
    pub(super) document: &'a Document<'a>,
    pub(super) id: NodeId,
    pub(super) element: &'a Element<'a>,
}

impl<'a> Node<'a> {
    pub(super) fn root(document: &'a Document<'a>) -> Result<Node<'a>, &'static str> {
        document.document_element().and_then(|id| Node::at(document, id)).ok_or(MALFORMED)
    }

    fn at(document: &'a Document<'a>, id: NodeId) -> Option<Node<'a>> {
        Some(Node { document, id, element: document.element(id)? })
    }

    pub(super) fn parent(self) -> Option<Node<'a>> {
        Node::at(self.document, self.document.parent(self.id)?)
    }

    pub(super) fn local_name(self) -> &'a str {
        &self.element.name.local_name
    }

    pub(super) fn is(self, namespace: &str, name: &str) -> bool {
        self.element.matches_name_ns(namespace, name)
    }

    /// The children of all kinds.
    pub(super) fn contents(self) -> impl Iterator<Item = &'a NodeKind<'a>> {
        self.document.children_iter(self.id).filter_map(move |id| self.document.node_kind(id))
    }

    pub(super) fn elements(self) -> impl Iterator<Item = Node<'a>> {
        self.document.children_iter(self.id).filter_map(move |id| Node::at(self.document, id))
    }

    /// This element and all below it.
    pub(super) fn subtree(self) -> impl Iterator<Item = Node<'a>> {
        let below = self.document.descendants(self.id).into_iter();
        std::iter::once(self).chain(below.filter_map(move |id| Node::at(self.document, id)))
    }

    pub(super) fn children(
        self,
        namespace: &'static str,
        name: &'static str,
    ) -> impl Iterator<Item = Node<'a>> {
        self.elements().filter(move |child| child.is(namespace, name))
    }

    /// The child with this name, if there is exactly one.
    pub(super) fn child(self, namespace: &'static str, name: &'static str) -> Option<Node<'a>> {
        only(self.children(namespace, name))
    }

    /// An attribute without a namespace.
    pub(super) fn attribute(self, name: &str) -> Option<&'a str> {
        let mut attributes = self.element.attributes.iter();
        let found = attributes.find(|it| it.name.prefix.is_none() && it.name.local_name == name);
        found.map(|it| &*it.value)
    }

    /// All text directly in this element, without white space around it.
    pub(super) fn text(self) -> String {
        let children = self.document.children_iter(self.id);
        let text: String = children.filter_map(|id| self.document.text_content(id)).collect();
        text.trim_ascii().to_owned()
    }

    /// A time in seconds since the Unix epoch. One without a zone is in UTC.
    pub(super) fn time(self, attribute: &str) -> Result<Option<u64>, &'static str> {
        let Some(text) = self.attribute(attribute) else { return Ok(None) };
        let time = OffsetDateTime::parse(text, &Rfc3339)
            .or_else(|_| OffsetDateTime::parse(&format!("{text}Z"), &Rfc3339))
            .map_err(|_| "a time has an invalid format")?;
        Ok(Some(u64::try_from(time.unix_timestamp()).unwrap_or(0)))
    }
}

/// The item, if there is exactly one.
pub(super) fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    let first = items.next()?;
    if items.next().is_some() {
        return None;
    }
    Some(first)
}

/// Standard base64, which may have line breaks.
pub(super) fn decode_base64(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text.split_ascii_whitespace().collect::<String>()).ok()
}

/// Escapes a value for an attribute in double quotes or for text.
pub(super) fn escape(text: &str) -> String {
    bergshamra::c14n::escape::escape_attr(text).replace('>', "&gt;")
}

/// A value from outside, short and printable.
pub(super) fn shown(text: &str) -> String {
    if text.is_empty() {
        return "none".to_owned();
    }
    let mut short = shorten::first_chars(text, SHOWN_CHARS_MAX).to_owned();
    if short.len() < text.len() {
        short.push_str("...");
    }
    muster_text::escape::escape_line(&short).into_owned()
}

/// Seconds since the Unix epoch as RFC 3339.
pub(super) fn format_time(seconds: u64) -> String {
    muster_base::runtime::clock::rfc3339(seconds.saturating_mul(1_000_000))
}
