//! `identity_v2.API`: connectors, clients and settings, each request at another replica, and their
//! configuration from the environment.

use muster_pachyderm::identity_v2::{
    CreateOidcClientRequest, DeleteAllRequest, DeleteIdpConnectorRequest, DeleteOidcClientRequest,
    IdentityServerConfig, IdpConnector, OidcClient, UpdateOidcClientRequest,
};
use prost_types::value::Kind;
use prost_types::{Struct, Value};
use tonic::transport::Endpoint;
use tonic::{Code, Status};

use crate::support::auth::{
    ROOT_TOKEN, environment, owned, root_cli, start_setup_with_auth, start_with_auth, with_token,
};
use crate::support::client::Client;
use crate::support::identity_admin::{IdentityAdmin, setup_with_data_key};
use crate::support::provider::{
    CLIENT_SECRET, MOCK_EMAIL, REDIRECT_URI, authorization_query, claims, redeem_code, sign_in,
    wait_for_keys,
};
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

/// Three replicas and a client of each.
async fn start_group() -> (Replicas, [IdentityAdmin; 3]) {
    let (_folder, setup) = setup_with_data_key();
    let replicas = start_setup_with_auth(3, setup).await;
    let clients = [0, 1, 2].map(|at| IdentityAdmin::new(&replicas.client(at)));
    (replicas, clients)
}

fn object(pairs: &[(&str, &str)]) -> Struct {
    let value = |text: &str| Value { kind: Some(Kind::StringValue(text.to_owned())) };
    let fields = pairs.iter().map(|(key, text)| ((*key).to_owned(), value(text)));
    Struct { fields: fields.collect() }
}

fn mock_connector(id: &str) -> IdpConnector {
    IdpConnector {
        id: id.to_owned(),
        name: format!("name of {id}"),
        r#type: "mockPassword".to_owned(),
        config: Some(object(&[("username", "admin"), ("password", "password")])),
        ..IdpConnector::default()
    }
}

fn example_client(id: &str) -> OidcClient {
    OidcClient {
        id: id.to_owned(),
        name: format!("name of {id}"),
        redirect_uris: owned(&["http://app/callback"]),
        trusted_peers: owned(&["peer"]),
        secret: "a secret of the app".to_owned(),
    }
}

fn assert_rejected<T: std::fmt::Debug>(result: Result<T, Status>, code: Code, text: &str) {
    let rejected = result.unwrap_err();
    assert_eq!((rejected.code(), rejected.message()), (code, text));
}

#[tokio::test]
async fn d63_d67_connectors_are_created_listed_and_deleted() {
    let (replicas, [one, two, three]) = start_group().await;
    two.create_connector(&mock_connector("b")).await.unwrap();
    one.create_connector(&mock_connector("a")).await.unwrap();
    assert_rejected(
        three.create_connector(&mock_connector("a")).await,
        Code::Internal,
        "ID already exists",
    );
    let nameless = IdpConnector { name: String::new(), ..mock_connector("x") };
    let result = one.create_connector(&nameless).await;
    assert_rejected(result, Code::InvalidArgument, "no name specified");
    assert_eq!(three.connector("a").await.unwrap(), mock_connector("a"));
    assert_eq!(one.connectors().await, [mock_connector("a"), mock_connector("b")]);

    // The configuration is an object or JSON text. Old clients get the text.
    let text = IdpConnector {
        config: None,
        json_config: "{\"username\": \"admin\", \"password\": \"password\"}".to_owned(),
        ..mock_connector("text")
    };
    one.create_connector(&text).await.unwrap();
    assert_eq!(two.connector("text").await.unwrap(), mock_connector("text"));
    let old = Endpoint::from_shared(replicas.address(1)).unwrap().user_agent("grpc-go/1.40.0");
    let old = IdentityAdmin::new(&Client::from_channel(old.unwrap().connect_lazy()));
    for found in old.connectors().await {
        assert!(!found.json_config.is_empty() && found.config.is_none(), "{found:?}");
    }

    let delete = |id: &str| with_token(DeleteIdpConnectorRequest { id: id.to_owned() }, ROOT_TOKEN);
    let mut api = replicas.client(0).identity;
    api.delete_idp_connector(delete("b")).await.unwrap();
    assert_rejected(api.delete_idp_connector(delete("b")).await, Code::NotFound, "not found");
    assert_rejected(two.connector("b").await, Code::Internal, "ID does not exist");
}

#[tokio::test]
async fn connector_updates_change_the_given_fields_and_need_the_next_version() {
    let (_replicas, [one, two, three]) = start_group().await;
    one.create_connector(&mock_connector("a")).await.unwrap();
    let update =
        |version| IdpConnector { id: "a".into(), config_version: version, ..Default::default() };
    let renamed = IdpConnector { name: "other".to_owned(), ..update(1) };
    let unknown = IdpConnector { id: "unknown".to_owned(), ..renamed.clone() };
    assert_rejected(two.update_connector(&unknown).await, Code::NotFound, "not found");
    two.update_connector(&renamed).await.unwrap();
    let expected =
        IdpConnector { name: "other".to_owned(), config_version: 1, ..mock_connector("a") };
    assert_eq!(three.connector("a").await.unwrap(), expected);

    // The version is checked before the configuration, and rejected updates do not change it.
    let stale = "new config version is 1, expected 2";
    let invalid = |version| IdpConnector { json_config: "{".to_owned(), ..update(version) };
    assert_rejected(three.update_connector(&renamed).await, Code::Aborted, stale);
    assert_rejected(three.update_connector(&invalid(1)).await, Code::Aborted, stale);
    let text = "unable to deserialize JSON: unexpected end of JSON input";
    assert_rejected(one.update_connector(&invalid(2)).await, Code::InvalidArgument, text);

    let config = Some(object(&[("unused", "x")]));
    let callback =
        IdpConnector { r#type: "mockCallback".to_owned(), config: config.clone(), ..update(2) };
    two.update_connector(&callback).await.unwrap();
    let found = three.connector("a").await.unwrap();
    assert_eq!((found.name.as_str(), found.r#type.as_str()), ("other", "mockCallback"));
    assert_eq!(found.config, config);
    // The stored configuration is invalid for the other type.
    let password = IdpConnector { r#type: "mockPassword".to_owned(), ..update(3) };
    let text = "unable to open connector: no username supplied";
    assert_rejected(one.update_connector(&password).await, Code::InvalidArgument, text);
}

#[tokio::test]
async fn clients_are_created_updated_listed_and_deleted() {
    let (replicas, [one, two, three]) = start_group().await;
    // A repeated request returns the same generated secret.
    let mut generated = Vec::new();
    for at in 0..2 {
        let client = Some(OidcClient { secret: String::new(), ..example_client("b") });
        let mut request = with_token(CreateOidcClientRequest { client }, ROOT_TOKEN);
        request.metadata_mut().insert("muster-request-id", "client-1".parse().unwrap());
        let response = replicas.client(at).identity.create_oidc_client(request).await.unwrap();
        generated.push(response.into_inner().client.unwrap());
    }
    assert_eq!(generated[0].secret.len(), 50);
    assert_eq!(generated[0].secret, generated[1].secret);
    assert_eq!(one.create_client(&example_client("a")).await.unwrap(), example_client("a"));
    assert_eq!(three.clients().await, [example_client("a"), generated[0].clone()]);
    assert_rejected(
        three.create_client(&example_client("a")).await,
        Code::Internal,
        "ID already exists",
    );
    let without_id = OidcClient { id: String::new(), ..example_client("x") };
    let result = one.create_client(&without_id).await;
    assert_rejected(result, Code::InvalidArgument, "no client id specified");

    // Without a field mask, empty fields and the secret are not changed.
    let only = OidcClient { id: "a".to_owned(), ..OidcClient::default() };
    let changed = OidcClient {
        name: "other".to_owned(),
        redirect_uris: owned(&["http://other"]),
        secret: "ignored".to_owned(),
        ..only.clone()
    };
    two.update_client(&changed).await.unwrap();
    let expected = OidcClient {
        trusted_peers: owned(&["peer"]),
        secret: example_client("a").secret,
        ..changed
    };
    assert_eq!(three.client("a").await.unwrap(), expected);
    let mut api = replicas.client(2).identity;
    let masked = |fields: &str, client: &OidcClient| {
        let mut request =
            with_token(UpdateOidcClientRequest { client: Some(client.clone()) }, ROOT_TOKEN);
        request.metadata_mut().insert("muster-fields", fields.parse().unwrap());
        request
    };
    let secret = OidcClient { secret: "a new one".to_owned(), ..only };
    api.update_oidc_client(masked("trusted_peers,secret", &secret)).await.unwrap();
    let expected =
        OidcClient { trusted_peers: Vec::new(), secret: secret.secret.clone(), ..expected };
    assert_eq!(one.client("a").await.unwrap(), expected);
    let rejected = api.update_oidc_client(masked("id", &secret)).await.unwrap_err();
    assert_eq!(rejected.code(), Code::InvalidArgument, "{rejected:?}");

    let delete = |id: &str| with_token(DeleteOidcClientRequest { id: id.to_owned() }, ROOT_TOKEN);
    api.delete_oidc_client(delete("b")).await.unwrap();
    let text = "unable to find OIDC client with id \"b\"";
    assert_rejected(api.delete_oidc_client(delete("b")).await, Code::NotFound, text);
    assert_rejected(one.update_client(&example_client("b")).await, Code::NotFound, text);
    assert_rejected(one.client("b").await, Code::Internal, "ID does not exist");
    assert_eq!(three.clients().await, [expected]);
}

#[tokio::test]
async fn settings_are_validated_and_replaced() {
    let (replicas, [one, two, three]) = start_group().await;
    assert_eq!(one.config().await, IdentityServerConfig::default());
    let config = IdentityServerConfig {
        issuer: "http://pachd:1658/".to_owned(),
        id_token_expiry: "1h".to_owned(),
        rotation_token_expiry: "48h".to_owned(),
    };
    one.set_config(config.clone()).await.unwrap();
    let invalid = IdentityServerConfig { id_token_expiry: "soon".to_owned(), ..config.clone() };
    assert_eq!(two.set_config(invalid).await.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(three.config().await, config);

    one.create_connector(&mock_connector("a")).await.unwrap();
    one.create_client(&example_client("a")).await.unwrap();
    let request = with_token(DeleteAllRequest {}, ROOT_TOKEN);
    replicas.client(1).identity.delete_all(request).await.unwrap();
    assert_eq!(three.config().await, IdentityServerConfig::default());
    assert!(three.connectors().await.is_empty() && three.clients().await.is_empty());
}

#[tokio::test]
async fn d68_secrets_need_a_data_key_and_mock_connectors_an_option() {
    let replicas = start_with_auth(1).await;
    let root = IdentityAdmin::new(&replicas.client(0));
    let rejected = root.create_client(&example_client("a")).await.unwrap_err();
    assert_eq!(rejected.code(), Code::FailedPrecondition, "{rejected:?}");
    assert!(rejected.message().contains("give every replica the same --data-key-file"));
    let rejected = root.create_connector(&mock_connector("a")).await.unwrap_err();
    assert!(rejected.message().contains("--allow-mock-connectors"), "{rejected:?}");
    assert!(root.connectors().await.is_empty() && root.clients().await.is_empty());
}

#[tokio::test]
async fn environment_configures_the_provider_at_every_start() {
    let (_folder, setup) = setup_with_data_key();
    let issuer = "http://pachd:1658/dex";
    let env = environment(&[
        (
            "AUTH_CONFIG",
            &format!("{{issuer: '{issuer}', client_id: pachd, localhost_issuer: true}}"),
        ),
        ("AUTH_CLIENT_SECRET", CLIENT_SECRET),
        ("IDP_CONFIG", &format!("{{issuer: '{issuer}', id_token_expiry: 24h}}")),
        ("IDP_CONNECTORS", CONNECTORS),
        (
            "IDP_CLIENTS",
            &format!("- {{id: pachd, name: pachd, redirect_uris: ['{REDIRECT_URI}']}}\n"),
        ),
        ("IDP_ADDITIONAL_CLIENTS", "- {id: more, name: More, deviceFlow: true}\n"),
        ("TRUSTED_PEERS", "[console]"),
    ]);
    let mut replicas = Replicas::start_with(3, Setup { env, ..setup });
    for at in 0..3 {
        wait_configured(&replicas, at, 1);
    }
    let root = IdentityAdmin::new(&replicas.client(1));
    assert_eq!(root.config().await.issuer, issuer);
    let connectors = root.connectors().await;
    let versions = connectors.iter().map(|it| (it.id.as_str(), it.config_version));
    assert_eq!(versions.collect::<Vec<_>>(), [("test", 0)]);
    let clients = root.clients().await;
    let [more, pachd] = clients.as_slice() else { panic!("two clients expected: {clients:?}") };
    assert_eq!((more.id.as_str(), more.secret.len()), ("more", 50));
    assert_eq!(pachd.secret, CLIENT_SECRET);
    assert_eq!(pachd.trusted_peers, ["console"]);
    let cli = root_cli(&replicas, 1);
    wait::until("the settings of a client", || {
        cli.ok(&["idp", "get-client", "more"]).contains("device_flow: true").then_some(())
    });
    wait_for_keys(&replicas).await;
    let callback = sign_in(&replicas, &authorization_query("pachd", "openid email", &[])).await;
    let tokens = redeem_code(&replicas, 1, "pachd", &callback.query_parameter("code")).await.json();
    assert_eq!(claims(&tokens["id_token"])["email"], MOCK_EMAIL);

    let text = "identity.CreateIDPConnector() is disabled when the Identity Connectors are set via \
                environment.";
    let refused = root.create_connector(&mock_connector("x")).await.unwrap_err();
    assert!(refused.message().starts_with(text), "{refused:?}");
    let text = "identity.SetIdentityServerConfig() is disable when the Identity Config is set via \
                environment.";
    let refused = root.set_config(IdentityServerConfig::default()).await.unwrap_err();
    assert!(refused.message().starts_with(text), "{refused:?}");
    let cli = root_cli(&replicas, 1);
    cli.ok(&["connector", "check", "test"]);
    let other = "{id: x, name: X, type: mockCallback, config: {a: b}}";
    let refused = cli.run_with(&["connector", "check", "--config", "-"], other).err;
    assert!(refused.contains("only stored connectors can be checked"), "{refused}");

    replicas.restart(0);
    wait_configured(&replicas, 0, 2);
    assert_eq!(root.connectors().await, connectors);
    assert_eq!(root.clients().await, clients);

    for at in [2, 0] {
        replicas.terminate(at);
        let mut command = replicas.command(at);
        command.env("TRUSTED_PEERS", "[console, more]");
        // The chart's example has Dex's spelling of this key.
        let client = "- {id: more, name: More, redirectURIs: ['http://m']}\n";
        replicas.launch_command(at, command.env("IDP_ADDITIONAL_CLIENTS", client));
        replicas.wait_replica_ready(at);
    }
    wait::until("the changed client", || {
        cli.ok(&["idp", "get-client", "more"]).contains("http://m").then_some(())
    });
    assert_eq!(root.connectors().await, connectors);
    let pachd = OidcClient { trusted_peers: owned(&["console", "more"]), ..pachd.clone() };
    let more = OidcClient { redirect_uris: owned(&["http://m"]), ..more.clone() };
    assert_eq!(root.clients().await, [more, pachd]);
}

const CONNECTORS: &str =
    "- {id: test, name: test, type: mockPassword, config: {username: admin, password: password}}
";

/// Waits until a replica has applied its environment at each of `starts`.
fn wait_configured(replicas: &Replicas, at: usize, starts: usize) {
    const LAST: &str = "applied the OIDC configuration from the environment";
    wait::until("the configuration from the environment", || {
        (replicas.log_text(at).matches(LAST).count() >= starts).then_some(())
    });
}
