//! Addresses, and configurations of OIDC and of connectors.

use std::sync::Arc;

use bolero::check;
use muster_base::net::address::Address;
use muster_base::net::client_tls::TrustedRoots;
use muster_base::runtime::clock::SystemClock;
use muster_config::OidcDocument;
use muster_fuzz::Mutation;
use muster_identity::connectors::{Connector, ConnectorOptions, parse_config};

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
