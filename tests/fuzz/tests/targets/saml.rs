//! SAML responses, which anybody can post, and metadata of identity providers.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use bolero::check;
use muster_base::net::client_tls::TrustedRoots;
use muster_base::runtime::clock::SystemClock;
use muster_fuzz::Mutation;
use muster_identity::connectors::saml::OfflineVerifier;
use muster_identity::connectors::{ConnectorConfigError, ConnectorOptions, parse_config};

const METADATA: &str = include_str!("../../saml/metadata.xml");
/// When the samples were issued.
const NOW: u64 = 1_800_000_000;

fn verifier(metadata: &str, roots: &TrustedRoots) -> Result<OfflineVerifier, ConnectorConfigError> {
    let config = r#"{"redirectURI": "https://login.example/callback", "allowSha1": true}"#;
    let mut config = parse_config(config).unwrap();
    config["metadata"] = metadata.into();
    let options =
        ConnectorOptions { allow_mocks: false, roots: roots.clone(), clock: Arc::new(SystemClock) };
    OfflineVerifier::new(&config, &options)
}

#[test]
fn responses() {
    let samples = [
        include_str!("../../saml/signed-assertion.xml"),
        include_str!("../../saml/signed-response.xml"),
        include_str!("../../saml/both-sha1.xml"),
        include_str!("../../saml/encrypted.xml"),
    ];
    let verifier = verifier(METADATA, &TrustedRoots::load(&[]).unwrap()).unwrap();
    let verifier = AssertUnwindSafe(verifier);
    let signed = verifier.verify(samples[0], "state", NOW).unwrap();
    let good = samples.map(|it| it.as_bytes().to_vec());
    check!().with_iterations(10_000).with_type::<Mutation>().for_each(|damage| {
        let text = String::from_utf8_lossy(&damage.apply(&good)).into_owned();
        match verifier.verify(&text, "state", NOW) {
            Ok(read) => assert!(read.identity == signed.identity && read.id == signed.id, "{text}"),
            Err(error) => {
                let error = error.to_string();
                assert!(error.len() < 300 && !error.contains(char::is_control), "{error}");
            }
        }
    });
}

#[test]
fn metadata() {
    let (good, roots) = ([METADATA.as_bytes().to_vec()], TrustedRoots::load(&[]).unwrap());
    check!().with_iterations(5_000).with_type::<Mutation>().for_each(|damage| {
        if let Err(error) = verifier(&String::from_utf8_lossy(&damage.apply(&good)), &roots) {
            let error = error.to_string();
            assert!(
                error.starts_with("unable to open connector: ") && error.len() < 200,
                "{error}"
            );
        }
    });
}
