//! Configurations of Dex, and invalid ones.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use super::documents::{
    CALLBACK, IDP, OTHER, OWN, assertion, attribute, edit, own_key, response, signed,
};
use super::requests::send;
use super::{Fixture, config, merge};
use crate::connectors::LoginRequirements;

fn dex(more: &Value) -> Value {
    let certificates = format!("{}{}", OTHER.certificate_pem, IDP.certificate_pem);
    let config = json!({
        "ssoURL": "https://idp.example/dex", "caData": BASE64_STANDARD.encode(certificates),
        "redirectURI": CALLBACK, "usernameAttr": "email", "emailAttr": "email",
    });
    merge(config, more)
}

fn with_groups() -> String {
    let end = "</saml:AttributeStatement>";
    edit(&assertion(), end, &(attribute("groups", &["a, b"]) + end))
}

#[tokio::test]
async fn a_configuration_of_dex_works_unchanged() {
    let config = dex(&json!({
        "entityIssuer": "urn:muster", "ssoIssuer": "urn:example:idp", "groupsAttr": "groups",
        "groupsDelim": ", ", "allowedGroups": ["b"], "filterGroups": true,
        "nameIDPolicyFormat": "persistent", "insecureSkipSignatureValidation": false, "ca": "",
    }));
    let fixture = Fixture::from_config(&config).unwrap();
    assert_eq!(fixture.connector.warnings(), [""; 0]);
    assert_eq!(fixture.connector.faults(), [""; 0]);
    let sent = send(&fixture, LoginRequirements::default()).await;
    assert_eq!((sent.is_post, sent.url.as_str()), (true, "https://idp.example/dex"));
    assert!(sent.xml.contains("<saml:Issuer>urn:muster<"), "{}", sent.xml);

    let xml = edit(&with_groups(), &format!(">{CALLBACK}<"), ">urn:muster<");
    for signer in [&*IDP, &*OTHER] {
        let identity = fixture.verify(&response(&signer.sign(&xml))).await.unwrap().identity;
        let identity = fixture.connector.restrict(identity).unwrap();
        assert_eq!((identity.user_id.as_str(), identity.email_verified), ("ann-1", true));
        assert_eq!(identity.groups, ["b"]);
    }
    fixture.assert_rejects(&response(&OWN.sign(&xml)), "the signature is invalid").await;
    fixture.assert_rejects(&signed(&with_groups()), "audience: expected urn:muster").await;
    fixture.assert_rejects(&signed(&edit(&xml, "example:idp", "other")), "wrong issuer").await;
}

#[tokio::test]
async fn a_minimal_configuration_of_dex_has_no_groups_and_a_fault() {
    let fixture = Fixture::from_config(&dex(&json!({"filterGroups": false}))).unwrap();
    let warnings = fixture.connector.warnings().join("\n");
    assert!(!warnings.contains("filterGroups"));
    assert!(fixture.connector.faults().concat().contains("set ssoIssuer"));
    let verified = fixture.verify(&signed(&with_groups())).await.unwrap();
    assert_eq!(verified.identity.groups, [""; 0]);

    let moved = Fixture::from_config(&dex(&json!({"redirectURI": "https://old.example/callback"})));
    moved.unwrap().assert_rejects(&signed(&assertion()), &format!("but must be {CALLBACK}")).await;
}

#[test]
fn invalid_configurations_are_rejected_with_the_reason() {
    let own = |more: Value| config(&merge(own_key(), &more));
    for (config, reason) in [
        (json!({}), "set metadataURL"),
        (dex(&json!({"ssoURL": ""})), "both ssoURL and caData"),
        (dex(&json!({"ssoURL": "javascript:alert(1)"})), "ssoURL must be an http or https URL"),
        (dex(&json!({"insecureSkipSignatureValidation": true})), "anybody could sign in"),
        (dex(&json!({"caData": "", "ca": "/etc/dex/ca.pem"})), "ca must be PEM"),
        (dex(&json!({"ca": IDP.certificate_pem})), "only one of ca and caData"),
        (dex(&json!({"caData": include_str!("rsa-1024.pem")})), "at least 2048 bits"),
        (dex(&json!({"allowedGroups": ["a"]})), "reads no groups"),
        (dex(&json!({"nameIDPolicyFormat": "email"})), "nameIDPolicyFormat must be"),
        (config(&json!({"caData": IDP.certificate_pem})), "cannot be combined with metadata"),
        (config(&json!({"metadataFile": "/a.xml"})), "set only one of metadataURL"),
        (json!({"metadataURL": "http://idp.example/metadata"}), "must be an https URL"),
        (json!({"metadataFile": "metadata.xml"}), "absolute path"),
        (json!({"metadataFile": "/data/key"}), "ends with .xml"),
        (config(&json!({"clockSkew": "301s"})), "at most 5m"),
        (config(&json!({"ssoBinding": "soap"})), "redirect or post"),
        (config(&json!({"entityIssuer": "a\u{0}"})), "no control characters"),
        (config(&json!({"portalApplicationURL": "/app"})), "must be an http or https URL"),
        (config(&json!({"signAuthnRequests": true})), "needs privateKey"),
        (own(json!({"certificate": ""})), "must be set together"),
        (own(json!({"certificate": IDP.certificate_pem})), "does not belong to privateKey"),
    ] {
        let error = Fixture::from_config(&config).err().map(|it| it.to_string());
        assert!(error.as_ref().is_some_and(|it| it.contains(reason)), "{reason}: {error:?}");
    }
}
