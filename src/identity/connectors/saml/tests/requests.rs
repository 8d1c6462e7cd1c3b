//! Requests to the identity provider, logins from its portal, and this server's metadata.

use std::collections::BTreeMap;
use std::io::Read as _;

use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bergshamra::core::algorithm::RSA_SHA256;
use flate2::read::DeflateDecoder;
use reqwest::Url;
use serde_json::{Value, json};

use super::super::keys::SigningKey;
use super::super::request::request_id;
use super::super::signature::Verifier;
use super::super::xml::{self, METADATA, Node};
use super::documents::{
    CALLBACK, IDP, OWN, STATE, assertion, edit, element, metadata, own_key, signed,
};
use super::{Fixture, merge};
use crate::connectors::{BrowserRequest, ConnectorLoginRequest, LoginRequirements};

pub(super) struct Sent {
    pub(super) is_post: bool,
    pub(super) url: String,
    pub(super) fields: BTreeMap<String, String>,
    pub(super) xml: String,
}

pub(super) async fn send(fixture: &Fixture, requirements: LoginRequirements) -> Sent {
    let request = ConnectorLoginRequest {
        callback: CALLBACK.to_owned(),
        connector_id: "corp".to_owned(),
        state: STATE.to_owned(),
        nonce: String::new(),
        verifier: String::new(),
        requirements,
        login_hint: String::new(),
        select_account: false,
    };
    let (is_post, url, fields): (_, _, BTreeMap<String, String>) =
        match fixture.connector.login_request(request, "relay.1").await.unwrap() {
            BrowserRequest::Post { url, fields } => (
                true,
                url,
                fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
            ),
            BrowserRequest::Redirect(url) => {
                let fields = Url::parse(&url).unwrap().query_pairs().into_owned().collect();
                (false, url, fields)
            }
        };
    assert_eq!(fields["RelayState"], "relay.1");
    let (bytes, mut xml) = (BASE64_STANDARD.decode(&fields["SAMLRequest"]).unwrap(), String::new());
    if is_post {
        xml = String::from_utf8(bytes).unwrap();
    } else {
        DeflateDecoder::new(bytes.as_slice()).read_to_string(&mut xml).unwrap();
    }
    Sent { is_post, url, fields, xml }
}

async fn send_with(config: &Value) -> Sent {
    send(&Fixture::new(config), LoginRequirements::default()).await
}

#[tokio::test]
async fn by_default_a_request_is_a_redirect_and_demands_nothing() {
    let sent = send_with(&own_key()).await;
    assert!(sent.url.starts_with("https://idp.example/sso?a=1&b=2&SAMLRequest="), "{}", sent.url);
    assert_eq!(sent.fields.keys().collect::<Vec<_>>(), ["RelayState", "SAMLRequest", "a", "b"]);
    let expected = format!(
        "<samlp:AuthnRequest xmlns:samlp=\"urn:oasis:names:tc:SAML:2.0:protocol\" \
         xmlns:saml=\"urn:oasis:names:tc:SAML:2.0:assertion\" ID=\"{}\" Version=\"2.0\" \
         IssueInstant=\"2027-01-15T08:00:00Z\" Destination=\"https://idp.example/sso?a=1&amp;b=2\" \
         ProtocolBinding=\"urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST\" \
         AssertionConsumerServiceURL=\"{CALLBACK}\"><saml:Issuer>{CALLBACK}</saml:Issuer>\
         </samlp:AuthnRequest>",
        request_id(STATE)
    );
    assert_eq!(sent.xml, expected);
}

#[tokio::test]
async fn the_post_binding_is_used_if_it_is_set_or_the_only_one() {
    let only_post = edit(&metadata(&[&IDP]), "HTTP-Redirect", "SOAP");
    for config in [json!({"ssoBinding": "POST"}), json!({"metadata": only_post})] {
        let sent = send_with(&config).await;
        assert_eq!((sent.is_post, sent.url.as_str()), (true, "https://idp.example/post"));
        assert!(!sent.xml.contains("Signature"), "{}", sent.xml);
    }
}

#[tokio::test]
async fn settings_and_requirements_are_in_the_request() {
    let fixture = Fixture::new(&json!({
        "entityIssuer": "urn:<a&b>", "nameIDPolicyFormat": "persistent",
        "requireAuthnContext": "urn:mfa",
    }));
    let none = LoginRequirements::default();
    for requirements in [
        LoginRequirements { reauthenticate: true, ..none },
        LoginRequirements { max_age: Some(60), ..none },
    ] {
        let xml = send(&fixture, requirements).await.xml;
        for part in [
            " ForceAuthn=\"true\"><saml:Issuer>urn:&lt;a&amp;b&gt;</saml:Issuer>",
            "<samlp:NameIDPolicy Format=\"urn:oasis:names:tc:SAML:2.0:nameid-format:persistent\"",
            "<saml:AuthnContextClassRef>urn:mfa</saml:AuthnContextClassRef>",
        ] {
            assert!(xml.contains(part), "{xml}");
        }
    }
}

#[tokio::test]
async fn requests_of_both_bindings_can_be_signed() {
    let config = merge(own_key(), &json!({"signAuthnRequests": true}));
    let sent = send_with(&config).await;
    assert!(sent.fields["SigAlg"] == RSA_SHA256 && !sent.xml.contains("Signature"));
    let query = sent.url.strip_prefix("https://idp.example/sso?a=1&b=2&").unwrap();
    let (_, certificate) = x509_parser::parse_x509_certificate(&OWN.key.x509_chain[0]).unwrap();
    let public = certificate.public_key().subject_public_key.data.to_vec();
    let (covered, _) = query.split_once("&Signature=").unwrap();
    let signature = BASE64_STANDARD.decode(&sent.fields["Signature"]).unwrap();
    let key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, public);
    key.verify(covered.as_bytes(), &signature).unwrap();

    let sent = send_with(&merge(config, &json!({"ssoBinding": "post"}))).await;
    assert!(sent.xml.contains("</saml:Issuer><ds:Signature "), "{}", sent.xml);
    let keys = SigningKey::from_pem(OWN.certificate_pem.as_bytes()).unwrap();
    let document = xml::parse_message(&sent.xml).unwrap();
    let verifier = Verifier { keys: &keys, allows_sha1: false };
    assert_eq!(verifier.verify([Node::root(&document).unwrap()]), Ok([true]));
}

#[tokio::test]
async fn a_login_from_the_portal_only_leads_to_the_configured_application() {
    let fixture = Fixture::new(&json!({"portalApplicationURL": "https://app.example/start"}));
    let answer = signed(&assertion());
    let in_response_to = format!(" InResponseTo=\"{}\"", request_id(STATE));
    let unsolicited = edit(&signed(&edit(&assertion(), &in_response_to, "")), &in_response_to, "");
    let target = async |fixture: &Fixture, xml: &str| {
        fixture.connector.portal_application(&BASE64_STANDARD.encode(xml)).await
    };
    for xml in [&unsolicited, &edit(&unsolicited, element(&unsolicited, "saml:Issuer"), "")] {
        assert_eq!(target(&fixture, xml).await.as_deref(), Some("https://app.example/start"));
    }
    assert_eq!(target(&fixture, &answer).await, None);
    assert_eq!(target(&fixture, &edit(&unsolicited, "urn:example:idp", "urn:other")).await, None);
    assert_eq!(target(&Fixture::new(&json!({})), &unsolicited).await, None);
    fixture.assert_rejects(&unsolicited, "wrong request ID").await;
}

#[test]
fn the_own_metadata_has_the_callback_and_only_the_public_key() {
    let plain = Fixture::new(&json!({})).connector.metadata(CALLBACK).unwrap();
    assert!(
        plain.contains(&format!("entityID=\"{CALLBACK}\"")) && !plain.contains("Key"),
        "{plain}"
    );
    let config = merge(own_key(), &json!({"signAuthnRequests": true, "entityIssuer": "urn:\"&"}));
    let text = Fixture::new(&config).connector.metadata(CALLBACK).unwrap();
    let document = xml::parse_metadata(&text).unwrap();
    let root = Node::root(&document).unwrap();
    assert_eq!(root.attribute("entityID"), Some("urn:\"&"));
    let role = root.child(METADATA, "SPSSODescriptor").unwrap();
    assert_eq!(role.attribute("AuthnRequestsSigned"), Some("true"));
    let service = role.child(METADATA, "AssertionConsumerService").unwrap();
    assert_eq!(service.attribute("Location"), Some(CALLBACK));
    let uses: Vec<_> = role.elements().filter_map(|it| it.attribute("use")).collect();
    assert_eq!(uses, ["signing", "encryption"]);
    let texts: Vec<_> = root.subtree().map(Node::text).filter(|it| !it.is_empty()).collect();
    assert_eq!(texts, [OWN.certificate_base64(), OWN.certificate_base64()]);
}
