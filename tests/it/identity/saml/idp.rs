//! A SAML identity provider. It writes XML in its canonical form, so it signs without the library
//! that the server verifies with.

use std::io::Read as _;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use flate2::read::DeflateDecoder;
use muster_base::runtime::clock::{Clock as _, SystemClock, rfc3339};
use rcgen::{CertificateParams, KeyPair, PKCS_RSA_SHA256};
use sha2::{Digest as _, Sha256};
use time::OffsetDateTime;

use crate::support::provider::BrowserResponse;

const SAML: &str = "urn:oasis:names:tc:SAML:2.0";
const DSIG: &str = "http://www.w3.org/2000/09/xmldsig#";
const EXCLUSIVE: &str = "http://www.w3.org/2001/10/xml-exc-c14n#";

pub(crate) struct Idp {
    key: KeyPair,
}

/// The request with which the server has sent a browser to the identity provider.
pub(crate) struct AuthnRequest {
    pub(crate) id: String,
    pub(crate) callback: String,
    pub(crate) relay_state: String,
}

fn between<'a>(text: &'a str, before: &str, after: &str) -> &'a str {
    let (_, rest) = text.split_once(before).unwrap_or_else(|| panic!("no {before} in {text}"));
    rest.split_once(after).unwrap().0
}

impl AuthnRequest {
    /// From a redirect or a form.
    pub(crate) fn read(page: &BrowserResponse) -> AuthnRequest {
        let field = |name: &str| match page.status {
            200 => between(&page.body, &format!("name=\"{name}\" value=\""), "\"").to_owned(),
            _ => page.query_parameter(name),
        };
        let (bytes, mut xml) =
            (BASE64_STANDARD.decode(field("SAMLRequest")).unwrap(), String::new());
        if page.status == 200 {
            xml = String::from_utf8(bytes).unwrap();
        } else {
            DeflateDecoder::new(bytes.as_slice()).read_to_string(&mut xml).unwrap();
        }
        AuthnRequest {
            id: between(&xml, " ID=\"", "\"").to_owned(),
            callback: between(&xml, "AssertionConsumerServiceURL=\"", "\"").to_owned(),
            relay_state: field("RelayState"),
        }
    }

    /// An unsigned assertion about Ann.
    pub(crate) fn assertion(&self, groups: &[&str]) -> String {
        let (AuthnRequest { id, callback, .. }, now) = (self, SystemClock.now().0);
        let (issued, end) = (rfc3339(now), rfc3339(now + 300_000_000));
        format!(
            "<Assertion xmlns=\"{SAML}:assertion\" ID=\"_a{id}\" IssueInstant=\"{issued}\" \
             Version=\"2.0\"><Issuer>urn:example:idp</Issuer>\
             <Subject><NameID>ann@example.com</NameID>\
             <SubjectConfirmation Method=\"{SAML}:cm:bearer\"><SubjectConfirmationData \
             InResponseTo=\"{id}\" NotOnOrAfter=\"{end}\" Recipient=\"{callback}\">\
             </SubjectConfirmationData></SubjectConfirmation></Subject>\
             <Conditions><AudienceRestriction><Audience>{callback}</Audience>\
             </AudienceRestriction></Conditions>\
             <AttributeStatement><Attribute Name=\"groups\"><AttributeValue>{}</AttributeValue>\
             </Attribute></AttributeStatement></Assertion>",
            groups.join("</AttributeValue><AttributeValue>")
        )
    }
}

impl Idp {
    pub(crate) fn new() -> Idp {
        Idp { key: KeyPair::generate_for(&PKCS_RSA_SHA256).unwrap() }
    }

    /// With a certificate that expires in `days`.
    pub(crate) fn metadata(&self, days: u64) -> String {
        let end = SystemClock.now().0 / 1_000_000 + days * 24 * 60 * 60;
        let mut params = CertificateParams::default();
        params.not_after = OffsetDateTime::from_unix_timestamp(end.try_into().unwrap()).unwrap();
        let certificate = BASE64_STANDARD.encode(params.self_signed(&self.key).unwrap().der());
        format!(
            r#"<EntityDescriptor xmlns="{SAML}:metadata" entityID="urn:example:idp"><IDPSSODescriptor>
<KeyDescriptor><KeyInfo xmlns="{DSIG}"><X509Data><X509Certificate>{certificate}</X509Certificate></X509Data></KeyInfo></KeyDescriptor>
<SingleSignOnService Binding="{SAML}:bindings:HTTP-Redirect" Location="https://idp.example/redirect"/>
<SingleSignOnService Binding="{SAML}:bindings:HTTP-POST" Location="https://idp.example/post"/>
</IDPSSODescriptor></EntityDescriptor>"#
        )
    }

    /// Signs the assertion, and returns the base64 of a response to the request `request_id`.
    pub(crate) fn respond(&self, request_id: &str, assertion: &str) -> String {
        let info = format!(
            "<SignedInfo xmlns=\"{DSIG}\">\
             <CanonicalizationMethod Algorithm=\"{EXCLUSIVE}\"></CanonicalizationMethod>\
             <SignatureMethod Algorithm=\"http://www.w3.org/2001/04/xmldsig-more#rsa-sha256\">\
             </SignatureMethod><Reference URI=\"#{}\"><Transforms>\
             <Transform Algorithm=\"{DSIG}enveloped-signature\"></Transform>\
             <Transform Algorithm=\"{EXCLUSIVE}\"></Transform></Transforms>\
             <DigestMethod Algorithm=\"http://www.w3.org/2001/04/xmlenc#sha256\"></DigestMethod>\
             <DigestValue>{}</DigestValue></Reference></SignedInfo>",
            between(assertion, " ID=\"", "\""),
            BASE64_STANDARD.encode(Sha256::digest(assertion))
        );
        let key = RsaKeyPair::from_pkcs8(&self.key.serialize_der()).unwrap();
        let mut value = vec![0; key.public_modulus_len()];
        key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), info.as_bytes(), &mut value).unwrap();
        let signature = format!(
            "</Issuer><Signature xmlns=\"{DSIG}\">{info}<SignatureValue>{}</SignatureValue>\
             </Signature>",
            BASE64_STANDARD.encode(value)
        );
        BASE64_STANDARD.encode(format!(
            "<Response xmlns=\"{SAML}:protocol\" ID=\"_r\" Version=\"2.0\" \
             InResponseTo=\"{request_id}\"><Status><StatusCode Value=\"{SAML}:status:Success\"/>\
             </Status>{}</Response>",
            assertion.replacen("</Issuer>", &signature, 1)
        ))
    }
}
