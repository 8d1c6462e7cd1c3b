//! `muster idp`: exit code and output, as of pachctl 2.11.6.
//!
//! Intended differences: integers of a connector are printed as integers; an empty list in the
//! document of `update-client` empties the list.

use std::fs;
use std::path::Path;

use expect_test::expect;
use muster_config::is_text_field;
use serde_json::{Value, json};

use crate::support::auth::{ROOT_TOKEN, activate_enterprise, root_cli, start_setup_with_auth};
use crate::support::cli::Cli;
use crate::support::identity_admin::setup_with_data_key;
use crate::support::provider::start_provider_with_flags;
use crate::support::replicas::{Replicas, Setup};
use crate::support::transcript::Transcript;

const CONNECTOR: &str = "id: a
name: A
type: mockPassword
version: 0
config:
  username: admin
  password: y
  port: 1234567
  nested:
    - one
    - {two: 2.5}
";

#[tokio::test]
#[expect(clippy::too_many_lines, reason = "a transcript")]
async fn idp_output_matches_pachctl() {
    let (_folder, setup) = setup_with_data_key();
    let replicas = start_setup_with_auth(1, setup).await;
    let cli = root_cli(&replicas, 0);
    let mut transcript = Transcript::new(&cli, &replicas);
    transcript
        .run("idp get-config")
        .run_with("idp set-config", "issuer: http://pachd:1658/\nother: 1\n")
        .run_with("idp set-config", "issuer: http://pachd:1658/\nidTokenExpiry: 24h\n")
        .run("idp get-config")
        .run_with("idp set-config --config -", "{\"issuer\": \"http://pachd:1658/\"}")
        .run_with("idp set-config", "{issuer: 'http://pachd:1658/', id_token_expiry: 1y}")
        .run_with("idp set-config", "")
        .run("idp set-config --config missing")
        .run("idp get-config")
        .run("idp list-connector")
        .run_with("idp create-connector", CONNECTOR)
        .run_with("idp create-connector", CONNECTOR)
        .run_with("idp create-connector", "{id: b, name: B, type: weird, config: {a: b}}")
        .run_with("idp create-connector", "{id: b, name: B, type: mockPassword}")
        .run_with("idp update-connector", "{id: a, name: Other}")
        .run_with("idp update-connector", "{ID: a, Name: Other, Version: 1}")
        .run("idp get-connector a")
        .run("idp get-connector b")
        .run("idp list-connector")
        .run("idp update-connector a --version 1")
        .run("idp delete-connector a")
        .run("idp delete-connector a")
        .run("idp list-client")
        .run_with(
            "idp create-client",
            "{id: a, name: A, secret: s1, redirect_uris: ['http://a', b]}",
        )
        .run_with("idp create-client", "{id: a, name: A}")
        .run_with("idp create-client", "{id: a}")
        .run("idp get-client a")
        .run("idp get-client b")
        .run_with("idp update-client", "{id: a, name: 'y', trustedPeers: [b], secret: s2}")
        .run("idp get-client a")
        .run_with("idp update-client --with-secret", "{id: a, redirect_uris: [], secret: s2}")
        .run("idp get-client a")
        .run_with("idp update-client", "{id: b}")
        .run("idp list-client")
        .run("idp delete-client a")
        .run("idp delete-client a")
        .run("idp delete-client");
    expect![[r#"
        E$ idp get-config
        {}

        E$ idp set-config
        2| unable to parse config: unknown settings: other
        exit 1
        E$ idp set-config
        2| Stored the settings of the identity provider at SERVER.
        E$ idp get-config
        id_token_expiry: 24h
        issuer: http://pachd:1658/

        E$ idp set-config --config -
        2| Stored the settings of the identity provider at SERVER.
        E$ idp set-config
        2| id_token_expiry must be a duration of at least 1s, such as 1h30m or 7d, or empty for the default
        exit 1
        E$ idp set-config
        2| unable to parse config: it is empty
        exit 1
        E$ idp set-config --config missing
        2| unable to parse config: could not read config from "missing": open missing: no such file or directory
        exit 1
        E$ idp get-config
        issuer: http://pachd:1658/

        E$ idp list-connector
        E$ idp create-connector
        2| warning: connector a: "nested" is unknown and has no effect
        2| warning: connector a: "port" is unknown and has no effect
        2| Created the connector a at SERVER.
        E$ idp create-connector
        2| ID already exists
        exit 1
        E$ idp create-connector
        2| unknown connector type "weird"
        exit 1
        E$ idp create-connector
        2| no configs are defined
        exit 1
        E$ idp update-connector
        2| warning: connector a: "nested" is unknown and has no effect
        2| warning: connector a: "port" is unknown and has no effect
        2| Updated the connector a at SERVER.
        E$ idp update-connector
        2| new config version is 1, expected 2
        2|   try:   write "version: 2" into the connector's file, beside its id
        exit 1
        E$ idp get-connector a
        Config:
            nested:
                - one
                - two: 2.5
            password: "y"
            port: 1234567
            username: admin
        ID: a
        Name: Other
        Type: mockPassword
        Version: 1

        E$ idp get-connector b
        2| ID does not exist
        exit 1
        E$ idp list-connector
        a - Other (mockPassword)
        $ idp update-connector a --version 1
        2| expected 0 arguments, got 2
        2| 
        2| Usage: muster idp update-connector [OPTIONS]
        exit 1
        E$ idp delete-connector a
        2| Deleted the connector a at SERVER.
        E$ idp delete-connector a
        2| not found
        exit 1
        E$ idp list-client
        E$ idp create-client
        Client secret: "s1"
        E$ idp create-client
        2| ID already exists
        exit 1
        E$ idp create-client
        2| no client name specified
        exit 1
        E$ idp get-client a
        id: a
        name: A
        redirect_uris:
            - http://a
            - b
        secret: s1

        E$ idp get-client b
        2| ID does not exist
        exit 1
        E$ idp update-client
        2| Updated the OIDC client a at SERVER.
        E$ idp get-client a
        id: a
        name: "y"
        redirect_uris:
            - http://a
            - b
        secret: s1
        trusted_peers:
            - b

        E$ idp update-client --with-secret
        2| Updated the OIDC client a at SERVER.
        E$ idp get-client a
        id: a
        name: "y"
        secret: s2
        trusted_peers:
            - b

        E$ idp update-client
        2| unable to find OIDC client with id "b"
        exit 1
        E$ idp list-client
        a
        E$ idp delete-client a
        2| Deleted the OIDC client a at SERVER.
        E$ idp delete-client a
        2| unable to find OIDC client with id "a"
        exit 1
        $ idp delete-client
        2| expected 1 arguments, got 0
        2| 
        2| Usage: muster idp delete-client [OPTIONS] <ID>
        exit 1
    "#]]
    .assert_eq(&transcript.text);
    let made = cli.ok_with(&["idp", "create-client"], "{id: b, name: B}");
    let secret = made.strip_prefix("Client secret: \"").and_then(|it| it.strip_suffix("\"\n"));
    assert_eq!(secret.unwrap().len(), 50, "{made}");
}

#[tokio::test]
async fn activation_configures_the_identity_provider() {
    let (_folder, setup) = setup_with_data_key();
    let replicas = Replicas::start_with(1, setup);
    activate_enterprise(&replicas.client(0)).await;
    let cli = Cli::connected(&replicas.pachd_address(0));
    let activate = ["auth", "activate", "--enterprise", "--supply-root-token"];
    let bad = [&activate[..], &["--issuer", "bad-url.com"]].concat();
    let ran = cli.run_with(&bad, &format!("{ROOT_TOKEN}\n"));
    assert_eq!(ran.code, 1, "{ran:?}");
    assert_eq!(cli.ok(&["idp", "list-client"]), "");
    let without_peers = [&activate[..], &["--trusted-peers", ""]].concat();
    cli.ok_with(&without_peers, &format!("{ROOT_TOKEN}\n"));
    assert!(!cli.ok(&["idp", "get-client", "pachd"]).contains("trusted_peers"));
    assert_eq!(cli.ok(&["idp", "get-config"]), "issuer: http://pachd:1658/\n\n");
    assert_eq!(cli.ok(&["idp", "list-client"]), "pachd\n");
    let configured = cli.ok(&["auth", "get-config"]);
    assert!(configured.contains("\"localhost_issuer\": true"), "{configured}");
    let secret = cli.ok(&["idp", "get-client", "pachd"]);
    let secret = secret.lines().find_map(|line| line.strip_prefix("secret: ")).unwrap();
    assert!(configured.contains(&format!("\"client_secret\": \"{secret}\"")), "{configured}");
    cli.ok(&["auth", "activate", "--enterprise"]);
    assert_eq!(cli.ok(&["auth", "get-config"]), configured, "activation can be repeated");
    let failed = cli.run(&["auth", "activate", "--enterprise", "--redirect", "nowhere"]);
    assert!(failed.err.contains("failed to configure OIDC in pachd"), "{failed:?}");
    assert_eq!(cli.ok(&["idp", "list-client"]), "pachd\n", "an existing client is not deleted");
    cli.ok_with(&["auth", "deactivate", "--enterprise"], "yes\n");
    cli.ok_with(&activate, &format!("{ROOT_TOKEN}\n"));
    assert_eq!(cli.ok(&["idp", "list-client"]), "pachd\n");
}

#[tokio::test]
async fn lifetimes_in_days_are_stored_in_a_form_that_pachyderm_reads() {
    let replicas = start_setup_with_auth(1, Setup::default()).await;
    let cli = root_cli(&replicas, 0);
    cli.ok_with(&["idp", "set-config"], "id_token_expiry: 90m\nrotation_token_expiry: 7d\n");
    let stored = cli.ok(&["idp", "get-config"]);
    assert_eq!(stored, "id_token_expiry: 90m\nrotation_token_expiry: 168h\n\n");
}

#[tokio::test]
async fn texts_that_look_like_numbers_are_stored_as_written() {
    let (_folder, setup) = setup_with_data_key();
    let replicas = start_setup_with_auth(1, setup).await;
    let cli = root_cli(&replicas, 0);
    // As any other program reads the output.
    let get = |kind: &str, id: &str| -> Value {
        serde_saphyr::from_str(&cli.ok(&["idp", &format!("get-{kind}"), id])).unwrap()
    };
    for text in ["00123456", "1e3", "0x1F", "1.10", "true", "12e4567"] {
        let client = format!("id: {text}\nname: {text}\nsecret: {text}\n");
        let created = cli.ok_with(&["idp", "create-client"], &client);
        assert_eq!(created, format!("Client secret: \"{text}\"\n"));
        cli.ok_with(&["idp", "update-client"], &format!("{{id: {text}, trustedPeers: [{text}]}}"));
        let expected = json!({"id": text, "name": text, "secret": text, "trusted_peers": [text]});
        assert_eq!(get("client", text), expected);

        let config = format!("{{username: {text}, password: {text}}}");
        let connector =
            format!("{{id: {text}, name: {text}, type: mockPassword, config: {config}}}");
        cli.ok_with(&["idp", "create-connector"], &connector);
        cli.ok_with(&["idp", "update-connector"], &format!("{{id: {text}, version: 1}}"));
        assert_eq!(get("connector", text)["Config"], json!({"username": text, "password": text}));
    }
}

/// The keys that the sources of the connectors read with one of these methods.
fn connector_keys(folder: &Path, methods: &[&str]) -> Vec<String> {
    let mut keys = Vec::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            keys.extend(connector_keys(&path, methods));
        } else if !path.ends_with("config_object.rs") {
            let source = fs::read_to_string(path).unwrap();
            let arguments = methods.iter().flat_map(|method| source.split(*method).skip(1));
            keys.extend(arguments.filter_map(|it| it.split('"').next().map(str::to_owned)));
        }
    }
    keys
}

#[test]
fn documents_have_the_types_that_the_connectors_read() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/identity/connectors");
    let texts = [".string(\"", ".string_or(\"", ".strings(\"", ".pem(\""];
    for (methods, is_text) in [(&texts[..], true), (&[".boolean(\""], false)] {
        let mut keys = connector_keys(&folder, methods);
        assert!(keys.len() > 5, "{keys:?}");
        keys.retain(|key| is_text_field(&["config".to_owned(), key.clone()]) != is_text);
        assert!(keys.is_empty(), "correct CONNECTOR_TEXT_KEYS for {keys:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_without_a_version_can_be_updated_repeatedly() {
    let replicas = start_provider_with_flags(1, &[]).await;
    let cli = root_cli(&replicas, 0);
    let connector = CONNECTOR.replace("version: 0\n", "");
    cli.ok_with(&["idp", "create-connector"], &connector);

    for name in ["name: Second", "name: Third"] {
        cli.ok_with(&["idp", "update-connector"], &connector.replace("name: A", name));
    }
    let stored = cli.ok(&["idp", "get-connector", "a"]);
    assert!(stored.contains("Name: Third") && stored.contains("Version: 2"), "{stored}");
}
