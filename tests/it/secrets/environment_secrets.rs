//! Secrets in environment variables that end with a line break.

use std::fs;

use muster_pachyderm::auth_v2::{GetConfigurationRequest, SetConfigurationRequest};
use muster_pachyderm::identity_v2::{GetOidcClientRequest, UpdateOidcClientRequest};

use crate::support::auth::{ROOT_TOKEN, environment, who_am_i, with_token};
use crate::support::client::Client;
use crate::support::provider::Browser;
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

const VARIABLES: [(&str, &str); 6] = [
    ("IDP_CONFIG", "issuer: http://127.0.0.1:1/"),
    (
        "AUTH_CONFIG",
        "{issuer: 'http://127.0.0.1:1/', client_id: pachd, redirect_uri: 'http://a/b'}",
    ),
    ("AUTH_CLIENT_SECRET", "of-pachd"),
    ("IDP_CLIENTS", "[{id: pachd, name: p}, {id: console, name: c}]"),
    ("CONSOLE_OAUTH_SECRET", "of-console"),
    ("AUTH_CLUSTER_RBAC", "{}"),
];

async fn login_secret(client: &Client) -> String {
    let request = with_token(GetConfigurationRequest {}, ROOT_TOKEN);
    let response = client.auth.clone().get_configuration(request).await.unwrap();
    response.into_inner().configuration.unwrap().client_secret
}

/// Stores the secrets of the login and of Console with the line break of their variables.
async fn store_line_breaks(client: &Client) {
    let (mut auth, mut identity) = (client.auth.clone(), client.identity.clone());
    let stored = auth.get_configuration(with_token(GetConfigurationRequest {}, ROOT_TOKEN)).await;
    let mut configuration = stored.unwrap().into_inner().configuration;
    configuration.as_mut().unwrap().client_secret.push_str("\r\n");
    let request = with_token(SetConfigurationRequest { configuration }, ROOT_TOKEN);
    auth.set_configuration(request).await.unwrap();
    let request = with_token(GetOidcClientRequest { id: "console".to_owned() }, ROOT_TOKEN);
    let mut client = identity.get_oidc_client(request).await.unwrap().into_inner().client;
    assert_eq!(client.as_ref().unwrap().secret, "of-console");
    client.as_mut().unwrap().secret.push_str("\r\n");
    let request = with_token(UpdateOidcClientRequest { client }, ROOT_TOKEN);
    identity.update_oidc_client(request).await.unwrap();
}

/// The token endpoint checks the client before the code.
async fn assert_console_is_accepted(replicas: &Replicas) {
    let url = format!("http://127.0.0.1:{}/token", replicas.replica(0).identity);
    for (secret, error) in [
        ("of-console", "invalid_grant"),
        ("of-console\r\n", "invalid_grant"),
        ("of-consol\n", "invalid_client"),
        ("\n", "invalid_client"),
    ] {
        let form = [
            ("grant_type", "authorization_code"),
            ("code", "unknown"),
            ("redirect_uri", "http://a/b"),
            ("client_id", "console"),
            ("client_secret", secret),
        ];
        let response = Browser::default().post(&url, &form).await.json();
        assert_eq!(response["error"], error, "{secret:?}: {response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn line_breaks_are_ignored_unless_a_client_secret_is_stored_with_one() {
    let mut replicas = Replicas::prepare(1, Setup::default());
    let key = replicas.folder().join("data-key");
    fs::write(&key, "a data key of more than thirty-two bytes\n").unwrap();
    let issuer = format!("127.0.0.1:{}/", replicas.replica(0).identity);
    let start = |replicas: &mut Replicas, end: &str| {
        let applied = |replicas: &Replicas| {
            let log = fs::read_to_string(replicas.log_path(0)).unwrap_or_default();
            log.matches("applied the OIDC configuration").count()
        };
        let (before, mut command) = (applied(replicas), replicas.command(0));
        for (name, value) in environment(&VARIABLES) {
            let end = if name == "ACTIVATE_AUTH" { "" } else { end };
            command.env(name, value.replace("127.0.0.1:1/", &issuer) + end);
        }
        command.env("CONSOLE_OAUTH_ID", "console").arg("--data-key-file").arg(&key);
        replicas.launch_command(0, &mut command);
        wait::until("the environment", || (applied(replicas) > before).then_some(()));
        replicas.client(0)
    };

    let client = start(&mut replicas, "\r\n");
    assert_eq!(who_am_i(&client, ROOT_TOKEN).await.unwrap().username, "pach:root");
    client.heartbeat("localhost", "a secret of the environment", "2.11.6").await.unwrap();
    assert_eq!(login_secret(&client).await, "of-pachd");
    assert_console_is_accepted(&replicas).await;

    // Without the variables, commands own the secrets.
    replicas.terminate(0);
    let mut command = replicas.command(0);
    replicas.launch_command(0, command.arg("--data-key-file").arg(&key));
    replicas.wait_ready();
    store_line_breaks(&replicas.client(0)).await;
    replicas.terminate(0);
    let client = start(&mut replicas, "\r\n");
    assert_eq!(login_secret(&client).await, "of-pachd\r\n");
    assert_console_is_accepted(&replicas).await;

    replicas.terminate(0);
    let client = start(&mut replicas, "");
    assert_eq!(login_secret(&client).await, "of-pachd");
}
