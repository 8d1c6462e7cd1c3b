//! Finds the one assertion of a response, and passes it on only if a valid signature covers it.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::super::{ConnectorError, VerifiedAssertion};
use super::assertion::{self, Login, expect_equal};
use super::encryption::Ciphertext;
use super::signature::{self, Verifier};
use super::xml::{self, ASSERTION, Node, PROTOCOL, only, shown};
use crate::connectors::error::RefusedSubject;

/// The size of the base64 text. The form that contains it has the same limit.
const RESPONSE_BYTES_MAX: usize = 256 * 1024;
const STATUS_PREFIX: &str = "urn:oasis:names:tc:SAML:2.0:status:";
/// The longest status code of the standard has 24 letters.
const STATUS_CHARS_MAX: usize = 32;

/// The one error for everything between the decryption of an unsigned ciphertext and a valid
/// signature. Different errors would let the sender decrypt an assertion piece by piece.
const UNDECRYPTABLE: &str = "the assertion cannot be decrypted, or has no valid signature; the \
                             log of the replica has the reason";
const UNSIGNED: &str = "expected a signature of the response or of the assertion, received none";
const NOT_ONE_ASSERTION: &str = "the response must have exactly one assertion, as its child";

fn invalid(reason: &'static str) -> ConnectorError {
    ConnectorError::InvalidResponse(reason)
}

pub(super) fn decode(response: &str) -> Result<String, &'static str> {
    if response.len() > RESPONSE_BYTES_MAX {
        return Err("the response is larger than 256 KiB");
    }
    let bytes = xml::decode_base64(response).ok_or("the response is not base64")?;
    String::from_utf8(bytes).map_err(|_| "the response is not UTF-8")
}

/// The unverified issuer of a response that answers no request.
pub(super) fn unsolicited_issuer(text: &str) -> Option<String> {
    let document = xml::parse_message(text).ok()?;
    let response = Node::root(&document).ok().filter(|it| it.is(PROTOCOL, "Response"))?;
    if !response.attribute("InResponseTo").unwrap_or_default().is_empty() {
        return None;
    }
    let assertion_issuer = || response.child(ASSERTION, "Assertion")?.child(ASSERTION, "Issuer");
    Some(response.child(ASSERTION, "Issuer").or_else(assertion_issuer)?.text())
}

pub(super) fn verify(text: &str, login: &Login<'_>) -> Result<VerifiedAssertion, ConnectorError> {
    let document = xml::parse_message(text).map_err(invalid)?;
    let response = Node::root(&document).map_err(invalid)?;
    if !response.is(PROTOCOL, "Response") || response.attribute("Version") != Some("2.0") {
        return Err(invalid("the document is not a response of SAML 2.0"));
    }
    let verifier = Verifier { keys: &login.provider.keys, allows_sha1: login.settings.allows_sha1 };
    check_status(response, verifier)?;

    let content = only_assertion(response).map_err(invalid)?;
    if content.is(ASSERTION, "Assertion") {
        let [response_is_signed, is_signed] =
            verifier.verify([response, content]).map_err(invalid)?;
        let response = Part { node: response, is_signed: response_is_signed };
        return read(response, Part { node: content, is_signed }, login);
    }
    verify_encrypted(response, content, verifier, login)
}

/// Verifies a response whose `content` is an `EncryptedAssertion`.
fn verify_encrypted<'a>(
    response: Node<'a>,
    content: Node<'a>,
    verifier: Verifier<'_>,
    login: &Login<'_>,
) -> Result<VerifiedAssertion, ConnectorError> {
    let [response_is_signed] = verifier.verify([response]).map_err(invalid)?;
    let ciphertext = Ciphertext::read(content)?;
    let own_key = login.settings.own_key.as_ref().ok_or_else(|| {
        let reason = "the assertion is encrypted: set privateKey and certificate";
        ConnectorError::InvalidConfig(reason.to_owned())
    })?;

    let conceal = |reason: &'static str| {
        if response_is_signed {
            return invalid(reason);
        }
        tracing::info!(reason, "encrypted SAML assertion rejected");
        invalid(UNDECRYPTABLE)
    };
    let plaintext = ciphertext.decrypt(own_key).map_err(conceal)?;
    let with_namespaces = in_context(&plaintext, content);
    let decrypted = xml::parse_message(&plaintext)
        .or_else(|_| xml::parse_message(&with_namespaces))
        .map_err(conceal)?;
    let assertion = Node::root(&decrypted).and_then(decrypted_assertion).map_err(conceal)?;
    let [is_signed] = verifier.verify([assertion]).map_err(conceal)?;
    if !is_signed && !response_is_signed {
        return Err(conceal(UNSIGNED));
    }

    let response = Part { node: response, is_signed: response_is_signed };
    read(response, Part { node: assertion, is_signed }, login)
}

/// An element, and whether it has a valid signature of its own.
#[derive(Clone, Copy)]
struct Part<'a> {
    node: Node<'a>,
    is_signed: bool,
}

fn read(
    response: Part<'_>,
    assertion: Part<'_>,
    login: &Login<'_>,
) -> Result<VerifiedAssertion, ConnectorError> {
    if !assertion.is_signed && !response.is_signed {
        return Err(invalid(UNSIGNED));
    }
    if login.settings.wants_signed_assertion && !assertion.is_signed {
        return Err(assertion::mismatch("signature", "a signed assertion", "a signed response"));
    }
    if login.settings.wants_signed_response && !response.is_signed {
        return Err(assertion::mismatch("signature", "a signed response", "a signed assertion"));
    }

    let verified = assertion::read(assertion.node, login)?;
    let issuer = assertion.node.child(ASSERTION, "Issuer").map_or_default(Node::text);
    match check_envelope(response, &issuer, login) {
        Ok(()) => Ok(verified),
        Err(error) if response.is_signed => Err(error),
        // Anybody could have written these values, so they stay out of the audit log.
        Err(error) => {
            tracing::info!(%error, "unsigned SAML response differs from its assertion");
            Err(invalid("the issuer, destination or request ID differs from the assertion's"))
        }
    }
}

fn check_envelope(
    response: Part<'_>,
    issuer: &str,
    login: &Login<'_>,
) -> Result<(), ConnectorError> {
    for received in response.node.children(ASSERTION, "Issuer") {
        expect_equal("issuer", issuer, Some(&received.text()))?;
    }
    let destination = response.node.attribute("Destination");
    if response.is_signed || destination.is_some() {
        expect_equal("destination", login.callback, destination)?;
    }
    expect_equal("request ID", &login.request_id, response.node.attribute("InResponseTo"))
}

/// Whether a reader that ignores namespaces or positions could take this for the message.
fn is_message(node: Node<'_>) -> bool {
    ["Response", "Assertion", "EncryptedAssertion"].contains(&node.local_name())
}

/// The plain or encrypted assertion below `parent`.
fn only_assertion(parent: Node<'_>) -> Result<Node<'_>, &'static str> {
    only(parent.subtree().skip(1).filter(|it| is_message(*it)))
        .filter(|it| it.is(ASSERTION, "Assertion") || it.is(ASSERTION, "EncryptedAssertion"))
        .filter(|it| it.parent().is_some_and(|it| it.id == parent.id))
        .ok_or(NOT_ONE_ASSERTION)
}

/// The plaintext inside an element with the namespaces around the ciphertext, which it may use.
fn in_context(plaintext: &str, encrypted: Node<'_>) -> String {
    let mut namespaces = BTreeMap::new();
    for node in encrypted.parent().into_iter().chain([encrypted]) {
        namespaces.extend(node.element.namespace_declarations.iter().map(|it| (&*it.0, &*it.1)));
    }

    let mut declarations = String::new();
    for (prefix, uri) in namespaces {
        let colon = if prefix.is_empty() { "" } else { ":" };
        // Writing to a string cannot fail.
        write!(declarations, r#" xmlns{colon}{prefix}="{}""#, xml::escape(uri)).unwrap_or_default();
    }
    format!("<Context{declarations}>{plaintext}</Context>")
}

fn decrypted_assertion(root: Node<'_>) -> Result<Node<'_>, &'static str> {
    let is_context = root.local_name() == "Context" && root.text().is_empty();
    let assertion = if is_context { only(root.elements()) } else { Some(root) };
    assertion
        .filter(|it| it.is(ASSERTION, "Assertion") && !it.subtree().skip(1).any(is_message))
        .ok_or(NOT_ONE_ASSERTION)
}

/// Many providers do not sign their errors. Then only the words of the codes are reported.
fn check_status(response: Node<'_>, verifier: Verifier<'_>) -> Result<(), ConnectorError> {
    let status = response.child(PROTOCOL, "Status");
    let status = status.ok_or(invalid("the response has no status"))?;
    let first = status.child(PROTOCOL, "StatusCode");
    let codes = std::iter::successors(first, |code| code.child(PROTOCOL, "StatusCode"));
    let codes: Vec<&str> = codes.take(2).map(status_name).collect();
    if codes.first() == Some(&"Success") {
        return Ok(());
    }

    let message = status.child(PROTOCOL, "StatusMessage").map_or_default(Node::text);
    let mut received = codes.join("/");
    tracing::info!(status = received, text = shown(&message), "SAML provider returned an error");
    if !message.is_empty() && verifier.verify([response]) == Ok([true]) {
        received = format!("{received} ({message})");
    }
    let refuses_user = matches!(codes.as_slice(), [_, "RequestDenied" | "AuthnFailed"]);
    let subject = if refuses_user { RefusedSubject::User } else { RefusedSubject::Request };
    Err(ConnectorError::SamlStatus { subject, received: shown(&received) })
}

fn status_name(code: Node<'_>) -> &str {
    let name = code.attribute("Value").and_then(|value| value.strip_prefix(STATUS_PREFIX));
    let is_word = |name: &&str| name.chars().all(|c| c.is_ascii_alphabetic());
    name.filter(|name| name.len() <= STATUS_CHARS_MAX).filter(is_word).unwrap_or("other")
}

/// Whether the response could be valid with newer keys of the provider.
pub(super) fn may_need_other_keys(error: &ConnectorError) -> bool {
    [invalid(signature::INVALID), invalid(UNDECRYPTABLE)].contains(error)
}
