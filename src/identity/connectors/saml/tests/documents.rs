//! Keys, and the valid documents that the tests change.

use std::sync::LazyLock;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bergshamra::core::ns::DSIG;
use bergshamra::keys::loader;
use bergshamra::{DsigContext, Key, KeysManager};
use rcgen::{CertificateParams, KeyPair, SignatureAlgorithm};
use serde_json::{Value, json};
use time::OffsetDateTime;

use super::super::request::{request_id, signature_template};
use super::super::xml::{ASSERTION, METADATA, PROTOCOL};

/// 2027-01-15T08:00:00Z
pub(super) const NOW: u64 = 1_800_000_000;
pub(super) const DAY: u64 = 24 * 60 * 60;
pub(super) const CALLBACK: &str = "https://login.example/callback";
pub(super) const STATE: &str = "state";

pub(super) static IDP: LazyLock<Signer> = LazyLock::new(|| Signer::rsa("signing-0", 100));
/// A stranger's key, or the provider's next one.
pub(super) static OTHER: LazyLock<Signer> = LazyLock::new(|| Signer::rsa("signing-1", 400));
/// The connector's key.
pub(super) static OWN: LazyLock<Signer> = LazyLock::new(|| Signer::rsa("signing-2", 200));

pub(super) struct Signer {
    pub(super) key: Key,
    pub(super) private_pem: String,
    pub(super) certificate_pem: String,
}

impl Signer {
    /// With a certificate that expires `days` after [`NOW`].
    pub(super) fn new(algorithm: &'static SignatureAlgorithm, days: u64) -> Signer {
        Signer::with_key(&KeyPair::generate_for(algorithm).unwrap(), days)
    }

    /// Uses a key from `tests/keys`, because RSA keys are slow to generate.
    fn rsa(name: &str, days: u64) -> Signer {
        let path = format!("{}/../../tests/keys/{name}.pem", env!("CARGO_MANIFEST_DIR"));
        let pem = std::fs::read_to_string(path).unwrap();
        Signer::with_key(&KeyPair::from_pem(&pem).unwrap(), days)
    }

    fn with_key(pair: &KeyPair, days: u64) -> Signer {
        let mut params = CertificateParams::default();
        let end = i64::try_from(NOW + days * DAY).unwrap();
        params.not_after = OffsetDateTime::from_unix_timestamp(end).unwrap();
        let (certificate, private_pem) = (params.self_signed(pair).unwrap(), pair.serialize_pem());
        let mut key = loader::load_pem_auto(private_pem.as_bytes(), None).unwrap();
        key.x509_chain = vec![certificate.der().to_vec()];
        Signer { key, private_pem, certificate_pem: certificate.pem() }
    }

    pub(super) fn certificate_base64(&self) -> String {
        BASE64_STANDARD.encode(&self.key.x509_chain[0])
    }

    /// Signs the root element.
    pub(super) fn sign(&self, xml: &str) -> String {
        self.sign_with(xml, &[])
    }

    /// The same after these changes of the signature.
    pub(super) fn sign_with(&self, xml: &str, changes: &[(&str, &str)]) -> String {
        let id = xml.split_once(" ID=\"").unwrap().1.split_once('"').unwrap().0;
        let template =
            changes.iter().fold(signature_template(id), |text, (from, to)| edit(&text, from, to));
        let mut keys = KeysManager::new();
        keys.add_key(self.key.clone());
        bergshamra::sign(&DsigContext::new(keys), &edit(xml, ">", &format!(">{template}"))).unwrap()
    }
}

/// Replaces the first occurrence, which must exist.
#[track_caller]
pub(super) fn edit(text: &str, from: &str, to: &str) -> String {
    assert!(text.contains(from), "no {from} in {text}");
    text.replacen(from, to, 1)
}

/// The first element with this qualified name, which must have an end tag.
#[track_caller]
pub(super) fn element<'a>(xml: &'a str, name: &str) -> &'a str {
    let starts = [format!("<{name} "), format!("<{name}>")];
    let start = starts.iter().filter_map(|it| xml.find(it)).min().unwrap();
    let end = format!("</{name}>");
    xml.get(start..xml.find(&end).unwrap() + end.len()).unwrap()
}

pub(super) fn attribute(name: &str, values: &[&str]) -> String {
    let values = values.join("</saml:AttributeValue><saml:AttributeValue>");
    format!(
        "<saml:Attribute Name=\"{name}\"><saml:AttributeValue>{values}</saml:AttributeValue>\
         </saml:Attribute>"
    )
}

pub(super) fn assertion() -> String {
    format!(
        r#"<saml:Assertion xmlns:saml="{ASSERTION}" ID="_a" Version="2.0" IssueInstant="2027-01-15T08:00:00Z">
  <saml:Issuer>urn:example:idp</saml:Issuer>
  <saml:Subject>
    <saml:NameID Format="urn:oasis:names:tc:SAML:2.0:nameid-format:persistent">ann-1</saml:NameID>
    <saml:SubjectConfirmation Method="urn:oasis:names:tc:SAML:2.0:cm:bearer">
      <saml:SubjectConfirmationData InResponseTo="{}" Recipient="{CALLBACK}" NotOnOrAfter="2027-01-15T08:03:00Z"/>
    </saml:SubjectConfirmation>
  </saml:Subject>
  <saml:Conditions NotBefore="2027-01-15T07:59:50.123Z" NotOnOrAfter="2027-01-15T09:00:00Z">
    <saml:AudienceRestriction><saml:Audience>{CALLBACK}</saml:Audience></saml:AudienceRestriction>
  </saml:Conditions>
  <saml:AuthnStatement AuthnInstant="2027-01-15T07:00:00Z">
    <saml:AuthnContext><saml:AuthnContextClassRef>urn:password</saml:AuthnContextClassRef></saml:AuthnContext>
  </saml:AuthnStatement>
  <saml:AttributeStatement>{}</saml:AttributeStatement>
</saml:Assertion>"#,
        request_id(STATE),
        attribute("email", &["ann@example.com"]),
    )
}

pub(super) fn response(content: &str) -> String {
    format!(
        r#"<samlp:Response xmlns:samlp="{PROTOCOL}" xmlns:saml="{ASSERTION}" ID="_r" Version="2.0" IssueInstant="2027-01-15T08:00:00Z" Destination="{CALLBACK}" InResponseTo="{}">
<saml:Issuer>urn:example:idp</saml:Issuer>
<samlp:Status><samlp:StatusCode Value="urn:oasis:names:tc:SAML:2.0:status:Success"/></samlp:Status>
{content}
</samlp:Response>"#,
        request_id(STATE)
    )
}

/// An unsigned response with this assertion, signed by [`IDP`].
pub(super) fn signed(assertion: &str) -> String {
    response(&IDP.sign(assertion))
}

pub(super) fn metadata(signers: &[&Signer]) -> String {
    let key = |signer: &&Signer| {
        format!(
            "<md:KeyDescriptor use=\"signing\"><ds:KeyInfo xmlns:ds=\"{DSIG}\"><ds:X509Data>\
             <ds:X509Certificate>{}</ds:X509Certificate></ds:X509Data></ds:KeyInfo>\
             </md:KeyDescriptor>",
            signer.certificate_base64()
        )
    };
    format!(
        r#"<md:EntityDescriptor xmlns:md="{METADATA}" ID="_m" entityID="urn:example:idp">
<md:IDPSSODescriptor protocolSupportEnumeration="{PROTOCOL}">{}
<md:SingleSignOnService Binding="urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST" Location="https://idp.example/post"/>
<md:SingleSignOnService Binding="urn:oasis:names:tc:SAML:2.0:bindings:HTTP-Redirect" Location="https://idp.example/sso?a=1&amp;b=2"/>
</md:IDPSSODescriptor>
</md:EntityDescriptor>"#,
        signers.iter().map(key).collect::<Vec<_>>().join("\n")
    )
}

/// The settings with the connector's key.
pub(super) fn own_key() -> Value {
    json!({"privateKey": OWN.private_pem, "certificate": OWN.certificate_pem})
}
