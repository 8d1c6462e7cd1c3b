//! Reads the metadata of an identity provider, and writes this server's.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bergshamra::core::algorithm;
use bergshamra::core::ns::DSIG;
use bergshamra::keys::keyinfo::extract_key_value;
use reqwest::Url;

use super::encryption::CIPHERS;
use super::keys::{KEYS_MAX, OwnKey, SigningKey};
use super::settings::{Binding, Settings};
use super::signature::Verifier;
use super::xml::{self, METADATA, Node, PROTOCOL, escape, only};

/// What this server knows about an identity provider.
pub(super) struct Provider {
    /// None in a configuration of Dex without `ssoIssuer`.
    pub(super) entity_id: Option<String>,
    /// Where requests are sent.
    pub(super) endpoints: Vec<(Binding, Url)>,
    /// At least one.
    pub(super) keys: Vec<SigningKey>,
    pub(super) wants_signed_requests: bool,
    /// In seconds since the Unix epoch.
    pub(super) valid_until: Option<u64>,
}

pub(super) struct MetadataReader {
    /// Selects a provider; empty if there must be only one.
    pub(super) entity_id: String,
    /// If there are any, one of them must have signed the metadata.
    pub(super) signers: Vec<SigningKey>,
    pub(super) allows_sha1: bool,
}

impl MetadataReader {
    /// Errors contain nothing of the input.
    pub(super) fn read(&self, bytes: &[u8], now: u64) -> Result<Provider, &'static str> {
        let text = muster_text::decode(bytes).ok().or_else(|| decode_latin1(bytes));
        let text = text.ok_or("it is not text in UTF-8, UTF-16 or ISO-8859-1")?;
        let document = xml::parse_metadata(&text)?;
        let root = Node::root(&document)?;

        let is_pinned = !self.signers.is_empty();
        let verifier = Verifier { keys: &self.signers, allows_sha1: self.allows_sha1 };
        if is_pinned && verifier.verify([root]) != Ok([true]) {
            return Err("it has no valid signature of metadataCertificate");
        }

        let (entity, role) = self.select(root)?;
        let entity_id = entity.attribute("entityID").map(str::trim).filter(|it| !it.is_empty());
        let valid_until = earliest_valid_until(role)?;
        // Only this date keeps others from presenting signed metadata with withdrawn keys.
        if is_pinned && valid_until.is_some_and(|end| end <= now) {
            return Err("its validUntil has passed");
        }

        Ok(Provider {
            entity_id: Some(entity_id.ok_or("it has no entityID")?.to_owned()),
            endpoints: role
                .children(METADATA, "SingleSignOnService")
                .filter_map(endpoint)
                .collect(),
            keys: signing_keys(role)?,
            wants_signed_requests: matches!(
                role.attribute("WantAuthnRequestsSigned"),
                Some("true" | "1")
            ),
            valid_until,
        })
    }

    /// The entity and its role as an identity provider.
    fn select<'a>(&self, root: Node<'a>) -> Result<(Node<'a>, Node<'a>), &'static str> {
        let supports_saml2 = |role: &Node<'_>| {
            let protocols = role.attribute("protocolSupportEnumeration").unwrap_or(PROTOCOL);
            protocols.split_ascii_whitespace().any(|it| it == PROTOCOL)
        };
        let mut pending = vec![root];
        let mut found = Vec::new();
        while let Some(node) = pending.pop() {
            if node.is(METADATA, "EntitiesDescriptor") {
                pending.extend(node.elements());
            } else if node.is(METADATA, "EntityDescriptor") {
                let role = node.children(METADATA, "IDPSSODescriptor").find(supports_saml2);
                found.extend(role.map(|role| (node, role)));
            }
        }

        if found.is_empty() {
            return Err("it describes no identity provider of SAML 2.0");
        }
        if self.entity_id.is_empty() {
            return only(found.into_iter()).ok_or("it has several providers: set ssoIssuer");
        }
        found.retain(|(entity, _)| entity.attribute("entityID") == Some(&self.entity_id));
        only(found.into_iter()).ok_or("ssoIssuer is not the entityID of one of its providers")
    }
}

/// The earliest `validUntil` of a role and of the elements that contain it.
fn earliest_valid_until(role: Node<'_>) -> Result<Option<u64>, &'static str> {
    let mut valid_until = None;
    for node in std::iter::successors(Some(role), |it| it.parent()) {
        valid_until = valid_until.into_iter().chain(node.time("validUntil")?).min();
    }
    Ok(valid_until)
}

/// None unless the XML declaration names this encoding.
fn decode_latin1(bytes: &[u8]) -> Option<String> {
    let text: String = bytes.iter().copied().map(char::from).collect();
    let (declaration, _) = text.strip_prefix("<?xml")?.split_once("?>")?;
    declaration.to_ascii_lowercase().contains("iso-8859-1").then_some(text)
}

/// A URL to which a browser may be sent.
pub(super) fn parse_http_url(text: &str) -> Option<Url> {
    Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"))
}

fn endpoint(service: Node<'_>) -> Option<(Binding, Url)> {
    let mut bindings = [Binding::Redirect, Binding::Post].into_iter();
    let binding = bindings.find(|it| service.attribute("Binding") == Some(it.urn()))?;
    Some((binding, parse_http_url(service.attribute("Location")?)?))
}

/// Skips keys that cannot be used, if there are others.
fn signing_keys(role: Node<'_>) -> Result<Vec<SigningKey>, &'static str> {
    let descriptors = role.children(METADATA, "KeyDescriptor");
    let descriptors =
        descriptors.filter(|it| matches!(it.attribute("use"), None | Some("signing")));
    let results: Vec<_> =
        descriptors.filter_map(|it| it.child(DSIG, "KeyInfo")).map(signing_key).collect();
    let error = results.iter().find_map(|it| it.as_ref().err().copied());
    let keys: Vec<_> = results.into_iter().flatten().collect();
    match keys.len() {
        0 => Err(error.unwrap_or("it has no signing key")),
        1..=KEYS_MAX => Ok(keys),
        _ => Err("it has more than 16 signing keys"),
    }
}

/// A `KeyInfo` describes one key. Further certificates belong to its issuers.
fn signing_key(info: Node<'_>) -> Result<SigningKey, &'static str> {
    let data = info.children(DSIG, "X509Data");
    if let Some(certificate) = data.flat_map(|it| it.children(DSIG, "X509Certificate")).next() {
        // Some providers leave the lines of PEM in it.
        let text = certificate.text().replace("-----BEGIN CERTIFICATE-----", "");
        let text = text.split("-----END CERTIFICATE-----").next().unwrap_or_default();
        let der = xml::decode_base64(text).unwrap_or_default();
        return SigningKey::from_certificate(&der);
    }
    let key = extract_key_value(info.id, info.document).ok_or("it has no signing key")?;
    Ok(SigningKey { key, expires_at: None })
}

/// This server's metadata as a service provider.
pub(super) fn own_metadata(settings: &Settings, callback: &str) -> String {
    let mut lines = vec![
        r#"<?xml version="1.0" encoding="UTF-8"?>"#.to_owned(),
        format!(
            r#"<md:EntityDescriptor xmlns:md="{METADATA}" entityID="{}">"#,
            escape(settings.entity_id(callback))
        ),
        format!(
            r#"  <md:SPSSODescriptor protocolSupportEnumeration="{PROTOCOL}" AuthnRequestsSigned="{}" WantAssertionsSigned="true">"#,
            settings.signs_requests
        ),
    ];

    if let Some(key) = &settings.own_key {
        lines.extend(key_descriptors(key));
    }
    if !settings.name_id_format.is_empty() {
        lines.push(format!("    <md:NameIDFormat>{}</md:NameIDFormat>", settings.name_id_format));
    }
    lines.push(format!(
        r#"    <md:AssertionConsumerService Binding="{}" Location="{}" index="0" isDefault="true"/>"#,
        Binding::Post.urn(),
        escape(callback)
    ));
    lines.join("\n") + "\n  </md:SPSSODescriptor>\n</md:EntityDescriptor>\n"
}

/// The lines that offer this server's key for signing and for encryption.
fn key_descriptors(key: &OwnKey) -> Vec<String> {
    let info = format!(
        "      <ds:KeyInfo xmlns:ds=\"{DSIG}\"><ds:X509Data><ds:X509Certificate>{}\
         </ds:X509Certificate></ds:X509Data></ds:KeyInfo>",
        BASE64_STANDARD.encode(&key.certificate)
    );
    let methods = CIPHERS.iter().chain([&algorithm::RSA_OAEP]);
    let methods = methods.map(|it| format!(r#"      <md:EncryptionMethod Algorithm="{it}"/>"#));

    let mut lines = Vec::new();
    for (purpose, methods) in [("signing", Vec::new()), ("encryption", methods.collect())] {
        lines.extend([format!(r#"    <md:KeyDescriptor use="{purpose}">"#), info.clone()]);
        lines.extend(methods);
        lines.push("    </md:KeyDescriptor>".to_owned());
    }
    lines
}
