//! Sign-in at a server through an OpenID Connect provider. `tests/login` tests it with a browser.

use muster_pachyderm::auth_v2::{
    AuthenticateRequest, GetConfigurationRequest, GetOidcLoginRequest, OidcConfig,
    SetConfigurationRequest,
};
use muster_pachyderm::identity_v2::OidcClient;
use serde_json::Value;
use tonic::{Code, Status};

use crate::support::auth::{
    ROOT_TOKEN, TOKEN_UNKNOWN, environment, owned, root_cli, start_setup_with_auth,
    wait_audit_line, who_am_i, with_token,
};
use crate::support::client::Client;
use crate::support::identity_admin::{IdentityAdmin, setup_with_data_key};
use crate::support::mock_oidc_provider::{CLIENT_CREDENTIALS, MockOidcProvider};
use crate::support::provider::{
    Browser, CLIENT_SECRET, MOCK_EMAIL, encode_form, start_provider_with_flags,
};
use crate::support::replicas::{Replicas, Setup};
use crate::support::{http, ports, wait};

fn configuration() -> OidcConfig {
    OidcConfig {
        issuer: "http://pachd:1658".to_owned(),
        client_id: "pachd".to_owned(),
        redirect_uri: "http://pachd:1657/authorization-code/callback".to_owned(),
        localhost_issuer: true,
        ..OidcConfig::default()
    }
}

async fn configure(client: &Client, configuration: OidcConfig) {
    let request = SetConfigurationRequest { configuration: Some(configuration) };
    client.auth.clone().set_configuration(with_token(request, ROOT_TOKEN)).await.unwrap();
}

#[tokio::test]
async fn d35_d46_failed_logins_return_the_reason() {
    let issuer = format!("--localhost-issuer=http://127.0.0.1:{}", ports::free());
    let replicas = start_setup_with_auth(1, Setup::with_flags(&[&issuer])).await;
    let client = replicas.client(0);
    let start =
        async || client.auth.clone().get_oidc_login(GetOidcLoginRequest {}).await.unwrap_err();
    let finish = async |id_token: &str, oidc_state: &str| -> Status {
        let (id_token, oidc_state) = (id_token.to_owned(), oidc_state.to_owned());
        let request = AuthenticateRequest { id_token, oidc_state };
        client.auth.clone().authenticate(request).await.unwrap_err()
    };
    let text = "OIDC ID provider configuration not found";
    assert_eq!(start().await.message(), text);
    assert_eq!(finish("x", "").await.message(), text);
    let text = "unrecognized authentication mechanism (old pachd?)";
    assert_eq!(finish("", "").await.message(), text);

    configure(&client, configuration()).await;
    let failed = start().await;
    let text =
        "could not create OIDC login session: request to the issuer failed: connection failed";
    assert_eq!((failed.code(), failed.message()), (Code::Unavailable, text));
    let failed = finish("a.b.c", "").await;
    assert!(failed.message().starts_with("could not verify token: "), "{failed:?}");
    let text = "error during authorization: OIDC state token expired";
    assert_eq!(finish("", &"a".repeat(31)).await.message(), text);
}

#[tokio::test]
async fn d47_discovery_document_is_cached() {
    let provider = MockOidcProvider::start();
    let (_folder, setup) = setup_with_data_key();
    let replicas = start_setup_with_auth(1, setup).await;
    let client = replicas.client(0);
    let issuer = provider.issuer.clone();
    configure(&client, OidcConfig { issuer, localhost_issuer: false, ..configuration() }).await;
    let start = async || {
        client.auth.clone().get_oidc_login(GetOidcLoginRequest {}).await.unwrap();
        provider.update(|state| state.discoveries)
    };
    let first = start().await;
    assert!((1..=2).contains(&first), "{first}");
    for _ in 0..10 {
        assert_eq!(start().await, first);
    }
}

#[tokio::test]
async fn problems_of_a_direct_provider_are_in_the_audit_log() {
    let (provider, pages) = (MockOidcProvider::start(), ports::free());
    let (_folder, mut setup) = setup_with_data_key();
    setup.flags.push(format!("--login-listen=127.0.0.1:{pages}"));
    let replicas = start_setup_with_auth(1, setup).await;
    let client = replicas.client(0);
    let configuration = OidcConfig {
        issuer: provider.issuer.clone(),
        client_id: CLIENT_CREDENTIALS.0.to_owned(),
        client_secret: CLIENT_CREDENTIALS.1.to_owned(),
        redirect_uri: format!("http://127.0.0.1:{pages}/authorization-code/callback"),
        ..OidcConfig::default()
    };
    configure(&client, configuration).await;
    let log_in = async || {
        let login = client.auth.clone().get_oidc_login(GetOidcLoginRequest {}).await.unwrap();
        let query = provider.authorize(&login.into_inner().login_url);
        let query: Vec<_> = query.iter().map(|(key, value)| (&**key, &**value)).collect();
        http::get(pages, &format!("/authorization-code/callback?{}", encode_form(&query))).unwrap()
    };
    provider.update(|state| {
        state.claims["groups"] = Value::Null;
        state.claims["hasgroups"] = true.into();
    });
    assert_eq!(log_in().await.status, 200);
    wait_audit_line(&replicas, &["GROUPS_OVERAGE", "login: user:"]);
    provider.update(|state| state.claims["groups"] = 7.into());
    assert_eq!(log_in().await.status, 401);
    wait_audit_line(&replicas, &["IDENTITY_PROVIDER_FAILED", "groups must be a list"]);
}

#[tokio::test]
async fn replica_without_a_data_key_ignores_the_client_secret_of_the_environment() {
    let pages = ports::free();
    let env = environment(&[
        ("AUTH_CONFIG", "issuer: http://127.0.0.1:1\nclient_id: pachd\n"),
        ("AUTH_CLIENT_SECRET", "a-planted-client-secret"),
    ]);
    let flags = vec![format!("--login-listen=127.0.0.1:{pages}")];
    let replicas = Replicas::start_with(1, Setup { flags, env, ..Setup::default() });
    let client = replicas.client(0);
    wait::until_ok("the root token", || who_am_i(&client, ROOT_TOKEN)).await;
    replicas.wait_log_line(0, &["give every replica the same --data-key-file"]);
    assert!(!replicas.log_text(0).contains("a-planted-client-secret"));
    let request = with_token(GetConfigurationRequest {}, ROOT_TOKEN);
    let stored = client.auth.clone().get_configuration(request).await.unwrap().into_inner();
    assert_eq!(stored.configuration, Some(OidcConfig::default()));
    for (path, status) in [("/", 200), ("/authorization-code/callback", 400), ("/elsewhere", 404)] {
        assert_eq!(http::get(pages, path).unwrap().status, status, "{path}");
    }
}

/// Makes `server` a client of the provider. `pages` is the port of its login callback.
async fn register(provider: &IdentityAdmin, server: &Client, id: &str, pages: u16) {
    let callback = format!("http://127.0.0.1:{pages}/authorization-code/callback");
    let client = OidcClient {
        id: id.to_owned(),
        name: id.to_owned(),
        redirect_uris: vec![callback.clone()],
        secret: CLIENT_SECRET.to_owned(),
        ..OidcClient::default()
    };
    provider.create_client(&client).await.unwrap();
    let configuration = OidcConfig {
        issuer: provider.config().await.issuer,
        client_id: client.id,
        client_secret: client.secret,
        redirect_uri: callback,
        scopes: owned(&["openid", "email"]),
        ..OidcConfig::default()
    };
    configure(server, configuration).await;
}

/// Signs the mock user in and returns the session token.
async fn log_in(server: &Client) -> String {
    let login = server.auth.clone().get_oidc_login(GetOidcLoginRequest {}).await.unwrap();
    let login = login.into_inner();
    let mut browser = Browser::default();
    let redirect = browser.get(&login.login_url).await;
    let form = browser.get(&redirect.location).await;
    let filled = [("login", "admin"), ("password", "password")];
    let callback = browser.post(&form.location, &filled).await;
    let page = browser.get(&callback.location).await;
    assert_eq!(page.status, 200, "{page:?}");
    let request = AuthenticateRequest { oidc_state: login.state, ..AuthenticateRequest::default() };
    server.auth.clone().authenticate(request).await.unwrap().into_inner().pach_token
}

#[tokio::test]
async fn d69_session_tokens_are_valid_only_on_the_server_of_the_login() {
    let pages = [ports::free(), ports::free()];
    let listen = pages.map(|port| format!("--login-listen=127.0.0.1:{port}"));
    let server = start_provider_with_flags(1, &[&listen[0]]).await;
    let (_folder, mut setup) = setup_with_data_key();
    setup.flags.push(listen[1].clone());
    let member = start_setup_with_auth(1, setup).await;
    let clients = [server.client(0), member.client(0)];
    let provider = IdentityAdmin::new(&clients[0]);
    register(&provider, &clients[0], "server", pages[0]).await;
    register(&provider, &clients[1], "member", pages[1]).await;

    let user = format!("user:{MOCK_EMAIL}");
    for (here, there) in [(0, 1), (1, 0)] {
        let token = log_in(&clients[here]).await;
        assert_eq!(who_am_i(&clients[here], &token).await.unwrap().username, user);
        assert_eq!(who_am_i(&clients[there], &token).await.unwrap_err().message(), TOKEN_UNKNOWN);
    }

    let listed = root_cli(&server, 0).ok(&["audit", "list", "--limit", "0", "-o", "json"]);
    let listed: Value = serde_json::from_str(&listed).unwrap();
    for client in ["server", "member"] {
        let resource = format!("login to client:{client} by connector:test");
        let mut records = listed["records"].as_array().unwrap().iter();
        let record = records.find(|record| record["resource"] == resource.as_str());
        assert_eq!(record.unwrap()["principal"], user.as_str(), "{listed}");
    }
}
