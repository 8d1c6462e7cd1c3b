//! Verifies XML signatures with the library, after restricting them to the profile of SAML: a
//! signature covers exactly the element that it is a child of.

use bergshamra::core::algorithm;
use bergshamra::core::ns::{DSIG, EXC_C14N};
use bergshamra::dsig::verify::verify_all_document;
use bergshamra::xml::{NodeId, NodeKind};
use bergshamra::{DsigContext, KeysManager, VerifyResult};

use super::keys::SigningKey;
use super::xml::{Node, only, shown};

/// The only error after which other keys could help.
pub(super) const INVALID: &str =
    "the signature is invalid, or was not made with a key of the identity provider";
const MISPLACED: &str = "a signature is in an unexpected place";
const UNEXPECTED_SHAPE: &str = "a signature has missing or unexpected parts";

const SIGNATURE_METHODS: &[&str] = &[
    algorithm::RSA_SHA256,
    algorithm::RSA_SHA384,
    algorithm::RSA_SHA512,
    algorithm::ECDSA_SHA256,
    algorithm::ECDSA_SHA384,
    algorithm::ECDSA_SHA512,
    algorithm::RSA_PSS_SHA256,
    algorithm::RSA_PSS_SHA384,
    algorithm::RSA_PSS_SHA512,
];
const DIGEST_METHODS: &[&str] = &[algorithm::SHA256, algorithm::SHA384, algorithm::SHA512];
/// The variants with comments cover the same: a reference by ID excludes comments, and `SignedInfo`
/// must have none.
const CANONICALIZATIONS: &[&str] = &[
    algorithm::EXC_C14N,
    algorithm::EXC_C14N_WITH_COMMENTS,
    algorithm::C14N,
    algorithm::C14N_WITH_COMMENTS,
    algorithm::C14N11,
    algorithm::C14N11_WITH_COMMENTS,
];
/// The size of an ID, and of a list of prefixes, which canonicalization searches for each element.
const VALUE_BYTES_MAX: usize = 256;

#[derive(Clone, Copy)]
pub(super) struct Verifier<'a> {
    pub(super) keys: &'a [SigningKey],
    pub(super) allows_sha1: bool,
}

impl Verifier<'_> {
    /// Returns for each of `elements`, which belong to one document, whether it is signed. Fails
    /// if any signature of the document is invalid, or belongs to another element.
    pub(super) fn verify<const N: usize>(
        self,
        elements: [Node<'_>; N],
    ) -> Result<[bool; N], &'static str> {
        let document = elements.first().ok_or(MISPLACED)?.document;
        let Signatures { expected, uses_sha1 } = find_signatures(Node::root(document)?, &elements)?;
        if expected.is_empty() {
            return Ok([false; N]);
        }
        if uses_sha1 && !self.allows_sha1 {
            return Err("the signature uses SHA-1: let the identity provider use SHA-256, or set \
                        allowSha1");
        }

        let mut keys = KeysManager::new();
        keys.add_keys(self.keys.iter().map(|it| it.key.clone()));
        let context = DsigContext::new(keys).with_trusted_keys_only(true);
        let results = verify_all_document(&context, document).map_err(|_| INVALID)?;
        let verified: Option<Vec<Coverage>> = results.iter().map(verified_nodes).collect();
        if verified.as_ref() != Some(&expected) {
            return Err(INVALID);
        }

        if uses_sha1 {
            tracing::warn!(
                "SAML signature with SHA-1 accepted: configure the provider to use SHA-256"
            );
        }
        Ok(elements.map(|element| expected.iter().any(|it| it.element == element.id)))
    }
}

/// The signatures of a document, before they are verified.
struct Signatures {
    expected: Vec<Coverage>,
    uses_sha1: bool,
}

/// A signature and the element that it covers.
#[derive(PartialEq)]
struct Coverage {
    signature: NodeId,
    element: NodeId,
}

/// Each signature below `root` must follow the profile, and be the only signature of one of
/// `elements`.
fn find_signatures(root: Node<'_>, elements: &[Node<'_>]) -> Result<Signatures, &'static str> {
    let mut expected: Vec<Coverage> = Vec::new();
    let mut uses_sha1 = false;
    for signature in root.subtree().filter(|it| it.local_name() == "Signature") {
        let parent = signature.parent().ok_or(MISPLACED)?;
        let may_be_signed = elements.iter().any(|it| it.id == parent.id);
        let is_already_signed = expected.iter().any(|it| it.element == parent.id);
        if !signature.is(DSIG, "Signature") || !may_be_signed || is_already_signed {
            return Err(MISPLACED);
        }

        uses_sha1 |= check_profile(signature, parent)?;
        expected.push(Coverage { signature: signature.id, element: parent.id });
    }
    Ok(Signatures { expected, uses_sha1 })
}

/// A valid signature and the one element that it covers.
fn verified_nodes(result: &VerifyResult) -> Option<Coverage> {
    match result {
        VerifyResult::Valid { signature_node, references, .. } => {
            let reference = only(references.iter()).filter(|it| it.digest_verified)?;
            Some(Coverage { signature: *signature_node, element: reference.resolved_node? })
        }
        VerifyResult::Invalid { reason } => {
            tracing::info!(reason = shown(reason), "invalid SAML signature");
            None
        }
    }
}

/// Rejects all features of XML signatures that SAML does not need. Returns whether SHA-1 is used.
fn check_profile(signature: Node<'_>, parent: Node<'_>) -> Result<bool, &'static str> {
    let [info, _] = parts(signature, ["SignedInfo", "SignatureValue"]).or_else(|_| {
        let [info, value, _] = parts(signature, ["SignedInfo", "SignatureValue", "KeyInfo"])?;
        Ok::<_, &'static str>([info, value])
    })?;
    // The library ignores the namespaces of attributes, and reads only the first part of a text.
    let is_ambiguous = |node: Node<'_>| {
        node.element.attributes.iter().any(|it| it.name.prefix.is_some())
            || node.contents().any(|it| matches!(it, NodeKind::CData(_) | NodeKind::Comment(_)))
    };
    if info.subtree().any(is_ambiguous) {
        return Err(UNEXPECTED_SHAPE);
    }

    let [canonicalization, method, reference] =
        parts(info, ["CanonicalizationMethod", "SignatureMethod", "Reference"])?;
    let [transforms, digest, value] =
        parts(reference, ["Transforms", "DigestMethod", "DigestValue"])?;
    for leaf in [method, digest, value] {
        parts(leaf, [])?;
    }

    let target = reference.attribute("URI").and_then(|uri| uri.strip_prefix('#'));
    if target.is_none() || target != id_of(parent) {
        return Err("a signature does not refer to the element that contains it");
    }
    check_transforms(transforms)?;
    check_canonicalization(canonicalization)?;
    check_algorithms(algorithm_of(method), algorithm_of(digest))
}

/// Rejects unsupported algorithms. Returns whether SHA-1 is used.
fn check_algorithms(method: &str, digest: &str) -> Result<bool, &'static str> {
    let signs_sha1 = method == algorithm::RSA_SHA1;
    let digests_sha1 = digest == algorithm::SHA1;
    let is_method_supported = signs_sha1 || SIGNATURE_METHODS.contains(&method);
    let is_digest_supported = digests_sha1 || DIGEST_METHODS.contains(&digest);
    if !is_method_supported || !is_digest_supported {
        return Err("the signature must use RSA or ECDSA with SHA-256, SHA-384 or SHA-512");
    }
    Ok(signs_sha1 || digests_sha1)
}

fn check_transforms(transforms: Node<'_>) -> Result<(), &'static str> {
    let enveloped = if let Ok([enveloped]) = parts(transforms, ["Transform"]) {
        enveloped
    } else {
        let [enveloped, canonicalization] = parts(transforms, ["Transform", "Transform"])?;
        check_canonicalization(canonicalization)?;
        enveloped
    };
    if algorithm_of(enveloped) != algorithm::ENVELOPED_SIGNATURE {
        return Err("the first transform of a signature must be enveloped-signature");
    }
    parts(enveloped, []).map(drop)
}

fn check_canonicalization(node: Node<'_>) -> Result<(), &'static str> {
    let is_prefix_list = |child: Node<'_>| {
        child.is(EXC_C14N, "InclusiveNamespaces")
            && child.attribute("PrefixList").unwrap_or_default().len() <= VALUE_BYTES_MAX
    };
    if CANONICALIZATIONS.contains(&algorithm_of(node)) && node.elements().all(is_prefix_list) {
        Ok(())
    } else {
        Err("a signature must use exclusive or inclusive canonicalization")
    }
}

/// The children of an element of a signature, which must have exactly these names.
fn parts<'a, const N: usize>(
    node: Node<'a>,
    names: [&str; N],
) -> Result<[Node<'a>; N], &'static str> {
    let children = <[Node<'a>; N]>::try_from(node.elements().collect::<Vec<_>>()).ok();
    children
        .filter(|children| children.iter().zip(names).all(|(child, name)| child.is(DSIG, name)))
        .ok_or(UNEXPECTED_SHAPE)
}

pub(super) fn algorithm_of(node: Node<'_>) -> &str {
    node.attribute("Algorithm").unwrap_or_default()
}

/// The ID of an element, if it is a plain name. Some providers begin it with a digit.
pub(super) fn id_of(node: Node<'_>) -> Option<&str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.:".contains(c);
    node.attribute("ID")
        .filter(|id| (1..=VALUE_BYTES_MAX).contains(&id.len()) && id.chars().all(is_plain))
}
