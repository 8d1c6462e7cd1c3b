//! Addresses, and configurations of OIDC and of connectors.

use std::sync::Arc;

use bolero::check;
use muster_base::net::address::Address;
use muster_base::net::client_tls::TrustedRoots;
use muster_base::runtime::clock::SystemClock;
use muster_config::OidcDocument;
use muster_fuzz::Mutation;
use muster_identity::connectors::{Connector, ConnectorOptions, parse_config};
use muster_identity::scim::parser::{parse_filter, parse_path};
use muster_identity::scim::{Draft, parse_body, schema};

fn texts(of: &[&str]) -> Vec<Vec<u8>> {
    of.iter().map(|text| text.as_bytes().to_vec()).collect()
}

#[test]
fn addresses() {
    let good = texts(&[
        "grpc://localhost:30650",
        "grpcs://[2001:db8::1]:443",
        "http://pachd.example",
        "unix:/run/pachd.sock",
        "10.0.0.1:31650",
    ]);
    check!().with_iterations(20_000).with_type::<Mutation>().for_each(|damage| {
        let text = String::from_utf8_lossy(&damage.apply(&good)).into_owned();
        if let Ok(address) = text.parse::<Address>() {
            assert_eq!(address.to_string().parse(), Ok(address), "{text}");
        }
    });
}

#[test]
fn oidc_configurations() {
    let good = texts(&[
        "issuer: https://id.example\nclient_id: muster\nclient_secret: s\nscopes: [email, openid]\n",
        r#"{"issuer":"https://id.example","clientId":"muster","scopes":["openid"],"localhost_issuer":true}"#,
        "issuer: &a https://id.example\nredirect_uri: *a\nrequire_email_verified: yes\n",
    ]);
    check!().with_iterations(3_000).with_type::<Mutation>().for_each(|damage| {
        let text = String::from_utf8_lossy(&damage.apply(&good)).into_owned();
        if let Ok(document) = OidcDocument::read(&text) {
            let yaml = document.yaml().unwrap();
            let again = OidcDocument::read(&yaml).map(|again| again.yaml().unwrap());
            assert_eq!(again, Ok(yaml));
        }
    });
}

/// Every type of connector accepts a configuration, or rejects it with a reason.
#[test]
fn connector_configurations() {
    let good = texts(&[
        r#"{"host":"ldap.example:636","bindDN":"cn=a","bindPW":"b","usernamePrompt":"Name",
            "userSearch":{"baseDN":"dc=example","filter":"(&(a=b)(!(c=*)))","username":"uid"},
            "groupSearch":{"baseDN":"dc=example","nameAttr":"cn","scope":"one",
            "userMatchers":[{"userAttr":"DN","groupAttr":"member","recursionGroupAttr":"member"}]}}"#,
        r#"{"issuer":"https://id.example","clientId":"a","clientSecret":"b","scopes":["email"],
            "rootCAs":["-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----"],
            "claimMapping":{"groups":"roles"},"insecureEnableGroups":true}"#,
        r#"{"username":"admin","PASSWORD":"password"}"#,
    ]);
    let roots = TrustedRoots::load(&[]).unwrap();
    check!().with_iterations(2_000).with_type::<Mutation>().for_each(|damage| {
        let text = String::from_utf8_lossy(&damage.apply(&good)).into_owned();
        let Ok(config) = parse_config(&text) else { return };
        let options = ConnectorOptions {
            allow_mocks: true,
            roots: roots.clone(),
            clock: Arc::new(SystemClock),
        };
        for kind in ["ldap", "oidc", "mockPassword", "mockCallback"] {
            if let Err(error) = Connector::new(kind, &config, &options) {
                assert!(error.to_string().starts_with("unable to "), "{error}");
            }
        }
    });
}

#[test]
fn scim_filters_and_paths() {
    let good = texts(&[
        r#"userName eq "a\"\u00e9" and not (active eq false or name.givenName pr)"#,
        r#"id eq "1" and members[value eq "2"]"#,
        r#"emails[type eq "work" and primary eq true].value"#,
        "urn:ietf:params:scim:schemas:core:2.0:User:name.familyName",
    ]);
    let user = parse_body(br#"{"userName": "a", "emails": [{"type": "work"}]}"#).unwrap();
    check!().with_iterations(20_000).with_type::<Mutation>().for_each(|damage| {
        let text = String::from_utf8_lossy(&damage.apply(&good)).into_owned();
        if let Err(error) = parse_path(&text) {
            assert!(error.status == 400 && error.detail.len() < 100, "{error:?}");
        }
        if let Ok(filter) = parse_filter(&text)
            && let Ok(negation) = parse_filter(&format!("not ({text})"))
        {
            assert_ne!(filter.matches(&user), negation.matches(&user), "{text}");
        }
    });
}

#[test]
fn scim_patches() {
    let good = texts(&[
        r#"{"Operations":[{"op":"add","value":{"userName":"a","name.givenName":"b","password":"c"}},
            {"op":"Replace","path":"emails[type eq \"work\"].value","value":"d"}]}"#,
        r#"{"Operations":[{"op":"add","value":{"displayName":"a","members":[{"value":"1"}]}},
            {"op":"remove","path":"members[value eq \"1\"]"}]}"#,
    ]);
    check!().with_iterations(10_000).with_type::<Mutation>().for_each(|damage| {
        let Ok(body) = parse_body(&damage.apply(&good)) else { return };
        for schema in schema::SCHEMAS {
            let mut draft = Draft::new(schema, None);
            if let Ok(content) = draft.patch(&body).and_then(|()| draft.content()) {
                assert!(!content.document.contains(r#""password":"#));
                assert_eq!(Draft::new(schema, Some(&content)).content(), Ok(content));
            }
        }
    });
}
