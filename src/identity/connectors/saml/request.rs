//! Writes the `AuthnRequest` of a login, for the redirect binding or the POST binding.

use std::io::Write as _;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bergshamra::core::algorithm::{ENVELOPED_SIGNATURE, EXC_C14N, RSA_SHA256, SHA256};
use bergshamra::core::ns::DSIG;
use bergshamra::{DsigContext, KeysManager};
use flate2::Compression;
use flate2::write::DeflateEncoder;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Url;
use sha2::{Digest as _, Sha256};

use super::super::{BrowserRequest, ConnectorError, ConnectorLoginRequest};
use super::keys::OwnKey;
use super::metadata::Provider;
use super::settings::{Binding, Settings};
use super::xml::{ASSERTION, PROTOCOL, escape, format_time};

/// Some providers encode the query again to verify its signature, and all keep these characters.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The ID of the request of the login `state`, with the 160 bits that the standard recommends.
pub(super) fn request_id(state: &str) -> String {
    let digest = Sha256::digest(format!("SAML request {state}"));
    format!("_{}", hex::encode(digest.iter().take(20).copied().collect::<Vec<u8>>()))
}

/// `ssoURL` is for the POST binding, as in Dex. Of the metadata, the redirect binding is preferred.
pub(super) fn endpoint(
    settings: &Settings,
    provider: &Provider,
) -> Result<(Binding, Url), ConnectorError> {
    if let Some(url) = &settings.sso_url {
        return Ok((settings.binding.unwrap_or(Binding::Post), url.clone()));
    }
    let find = |binding| provider.endpoints.iter().find(|(offered, _)| *offered == binding);
    let found = match settings.binding {
        Some(binding) => find(binding),
        None => find(Binding::Redirect).or_else(|| find(Binding::Post)),
    };
    found.cloned().ok_or_else(|| {
        let reason = "the metadata has no SingleSignOnService for the binding: change ssoBinding, \
                      or set ssoURL";
        ConnectorError::InvalidConfig(reason.to_owned())
    })
}

pub(super) fn browser_request(
    settings: &Settings,
    provider: &Provider,
    login: &ConnectorLoginRequest,
    relay_state: &str,
    now: u64,
) -> Result<BrowserRequest, ConnectorError> {
    let (binding, url) = endpoint(settings, provider)?;
    let key = if settings.signs_requests { settings.own_key.as_ref() } else { None };
    let has_signature = key.is_some() && binding == Binding::Post;
    let xml = authn_request(settings, login, &url, has_signature, now);

    let request = match binding {
        Binding::Redirect => redirect(url, &xml, relay_state, key),
        Binding::Post => post(url, xml, relay_state, key),
    };
    request.ok_or_else(|| {
        ConnectorError::InvalidConfig("the request cannot be signed with privateKey".to_owned())
    })
}

fn authn_request(
    settings: &Settings,
    login: &ConnectorLoginRequest,
    url: &Url,
    has_signature: bool,
    now: u64,
) -> String {
    let id = request_id(&login.state);
    // SAML cannot limit the age of an authentication, only ask for a new one.
    let is_forced = login.requirements.reauthenticate || login.requirements.max_age.is_some();
    let mut parts = vec![format!(
        "<samlp:AuthnRequest xmlns:samlp=\"{PROTOCOL}\" xmlns:saml=\"{ASSERTION}\" ID=\"{id}\" \
         Version=\"2.0\" IssueInstant=\"{}\" Destination=\"{}\" ProtocolBinding=\"{}\" \
         AssertionConsumerServiceURL=\"{}\"{}><saml:Issuer>{}</saml:Issuer>",
        format_time(now),
        escape(url.as_str()),
        Binding::Post.urn(),
        escape(&login.callback),
        if is_forced { r#" ForceAuthn="true""# } else { "" },
        escape(settings.entity_id(&login.callback)),
    )];

    if has_signature {
        parts.push(signature_template(&id));
    }
    let format = &settings.name_id_format;
    if !format.is_empty() {
        parts.push(format!(r#"<samlp:NameIDPolicy Format="{format}" AllowCreate="true"/>"#));
    }
    if !settings.authn_contexts.is_empty() {
        parts.push(r#"<samlp:RequestedAuthnContext Comparison="exact">"#.to_owned());
        parts.extend(settings.authn_contexts.iter().map(|class| {
            format!("<saml:AuthnContextClassRef>{}</saml:AuthnContextClassRef>", escape(class))
        }));
        parts.push("</samlp:RequestedAuthnContext>".to_owned());
    }
    parts.concat() + "</samlp:AuthnRequest>"
}

/// The signature of the element `id`, without the values that the library fills in.
pub(super) fn signature_template(id: &str) -> String {
    format!(
        "<ds:Signature xmlns:ds=\"{DSIG}\"><ds:SignedInfo>\
         <ds:CanonicalizationMethod Algorithm=\"{EXC_C14N}\"/>\
         <ds:SignatureMethod Algorithm=\"{RSA_SHA256}\"/>\
         <ds:Reference URI=\"#{id}\"><ds:Transforms>\
         <ds:Transform Algorithm=\"{ENVELOPED_SIGNATURE}\"/>\
         <ds:Transform Algorithm=\"{EXC_C14N}\"/></ds:Transforms>\
         <ds:DigestMethod Algorithm=\"{SHA256}\"/><ds:DigestValue></ds:DigestValue>\
         </ds:Reference></ds:SignedInfo><ds:SignatureValue></ds:SignatureValue>\
         <ds:KeyInfo><ds:X509Data/></ds:KeyInfo></ds:Signature>"
    )
}

fn post(url: Url, xml: String, relay_state: &str, key: Option<&OwnKey>) -> Option<BrowserRequest> {
    let xml = match key {
        None => xml,
        Some(own_key) => {
            let mut keys = KeysManager::new();
            keys.add_key(own_key.key.clone());
            bergshamra::sign(&DsigContext::new(keys), &xml).ok()?
        }
    };
    let fields =
        vec![("SAMLRequest", BASE64_STANDARD.encode(xml)), ("RelayState", relay_state.to_owned())];
    Some(BrowserRequest::Post { url: url.into(), fields })
}

fn redirect(
    mut url: Url,
    xml: &str,
    relay_state: &str,
    key: Option<&OwnKey>,
) -> Option<BrowserRequest> {
    let encode = |text: &str| utf8_percent_encode(text, ESCAPED).to_string();
    let mut deflate = DeflateEncoder::new(Vec::new(), Compression::default());
    deflate.write_all(xml.as_bytes()).ok()?;
    let request = BASE64_STANDARD.encode(deflate.finish().ok()?);

    let mut query = format!("SAMLRequest={}&RelayState={}", encode(&request), encode(relay_state));
    if let Some(own_key) = key {
        query = format!("{query}&SigAlg={}", encode(RSA_SHA256));
        let method = bergshamra::crypto::sign::from_uri(RSA_SHA256).ok()?;
        let signature = method.sign(&own_key.key.to_signing_key().ok()??, query.as_bytes()).ok()?;
        query = format!("{query}&Signature={}", encode(&BASE64_STANDARD.encode(signature)));
    }

    if let Some(existing) = url.query().filter(|it| !it.is_empty()) {
        query = format!("{existing}&{query}");
    }
    url.set_query(Some(&query));
    Some(BrowserRequest::Redirect(url.into()))
}
