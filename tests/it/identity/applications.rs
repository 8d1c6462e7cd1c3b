//! The kinds of clients: public ones, devices, services, and those whose secret is replaced.

use muster_identity::pkce;
use serde_json::{Value, json};

use crate::support::auth::{ROOT_TOKEN, leader, root_cli};
use crate::support::provider::{
    Browser, BrowserResponse, CLIENT_SECRET, MOCK_EMAIL, authorization_query, claims,
    create_connector, encode_form, provider_url, redeem_code, refresh_tokens, request_tokens,
    sign_in, start_provider, userinfo,
};
use crate::support::replicas::Replicas;
use crate::support::wait;

const VERIFIER: &str = "a-verifier-of-at-least-forty-three-characters-0123456789";
const DEVICE_GRANT: (&str, &str) = ("grant_type", "urn:ietf:params:oauth:grant-type:device_code");

async fn post(
    replicas: &Replicas,
    at: usize,
    path: &str,
    form: &[(&str, &str)],
) -> BrowserResponse {
    Browser::default().post(&provider_url(replicas, at, path), form).await
}

async fn introspect(replicas: &Replicas, client: &str, token: &Value) -> Value {
    let form = [
        ("client_id", client),
        ("client_secret", CLIENT_SECRET),
        ("token", token.as_str().unwrap()),
    ];
    post(replicas, 0, "/token/introspect", &form).await.json()
}

#[tokio::test]
async fn public_clients_need_pkce_instead_of_a_secret() {
    let replicas = start_provider(1).await;
    let cli = root_cli(&replicas, 0);
    let client = "{id: spa, name: S, public: true, redirect_uris: ['http://127.0.0.1/cb', 'https://spa.example/cb']}";
    assert!(cli.ok_with(&["idp", "create-client"], client).contains("needs no secret"));
    assert!(cli.ok(&["idp", "get-client", "spa"]).contains("public: true"));

    let to = ("redirect_uri", "http://127.0.0.1:4711/cb");
    let challenge = pkce::challenge_of(VERIFIER).unwrap();
    let usual =
        [("client_id", "spa"), to, ("response_type", "code"), ("scope", "openid offline_access")];
    let url = provider_url(&replicas, 0, &format!("/auth?{}", encode_form(&usual)));
    let refused = Browser::default().get(&url).await;
    assert_eq!(refused.query_parameter("error"), "invalid_request");
    assert!(!refused.location.contains("state="), "none was sent: {refused:?}");
    let proof = [("code_challenge", challenge.as_str()), ("code_challenge_method", "S256")];
    let code = sign_in(&replicas, &encode_form(&[&usual[..], &proof].concat()))
        .await
        .query_parameter("code");
    let form = [
        ("client_id", "spa"),
        ("grant_type", "authorization_code"),
        ("code", &code),
        to,
        ("code_verifier", VERIFIER),
    ];
    assert_eq!(post(&replicas, 0, "/token", &form[..4]).await.json()["error"], "invalid_grant");
    let tokens = post(&replicas, 0, "/token", &form).await.json();
    let token = tokens["refresh_token"].as_str().unwrap();
    let form = [("client_id", "spa"), ("grant_type", "refresh_token"), ("refresh_token", token)];
    assert_eq!(post(&replicas, 0, "/token", &form).await.status, 200);
    assert_eq!(
        post(&replicas, 0, "/token", &[("client_id", "app"), form[1], form[2]]).await.status,
        401
    );
    assert_eq!(
        post(&replicas, 0, "/token/introspect", &[form[0], ("token", token)]).await.status,
        401
    );

    for (path, origin, expected) in [
        ("/token", "https://spa.example", "https://spa.example"),
        ("/userinfo", "https://spa.example", "https://spa.example"),
        ("/token", "http://app.example", ""),
        ("/token", "null", ""),
        ("/token", "http://127.0.0.1:8000", "http://127.0.0.1:8000"),
        ("/token", "http://localhost:8000", ""),
        ("/auth", "https://spa.example", ""),
        ("/keys", "https://any.example", "*"),
    ] {
        let (url, form) =
            (provider_url(&replicas, 0, path), (path == "/token").then_some(&form[..]));
        let response = Browser::default().request(&url, form, &[("origin", origin)]).await;
        assert_eq!(response.header("access-control-allow-origin"), expected, "{path} {origin}");
    }
}

#[tokio::test]
async fn services_get_own_tokens_and_see_only_those_of_trusted_peers() {
    let replicas = start_provider(1).await;
    let grant = [("grant_type", "client_credentials"), ("scope", "openid email")];
    let refused = request_tokens(&replicas, 0, "console", &grant).await;
    assert_eq!(refused.json()["error"], "unauthorized_client");
    let cli = root_cli(&replicas, 0);
    cli.ok_with(&["idp", "update-client"], "{id: console, clientCredentials: true}");
    let own = request_tokens(&replicas, 0, "console", &grant).await.json();
    assert_eq!((own.get("id_token"), own.get("refresh_token")), (None, None));
    assert_eq!(userinfo(&replicas, 0, &own["access_token"]).await.status, 401);
    let for_app = [grant[0], ("scope", "audience:server:client_id:app")];
    let for_app = request_tokens(&replicas, 0, "console", &for_app).await.json();
    assert_eq!(
        claims(&for_app["access_token"])["aud"],
        json!(["app", provider_url(&replicas, 0, "")])
    );
    let seen = introspect(&replicas, "app", &own["access_token"]).await;
    assert_eq!(
        (&seen["active"], &seen["sub"], seen.get("email")),
        (&json!(true), &json!("console"), None)
    );

    let callback =
        sign_in(&replicas, &authorization_query("app", "openid email offline_access", &[])).await;
    let tokens = redeem_code(&replicas, 0, "app", &callback.query_parameter("code")).await.json();
    let inactive = json!({"active": false});
    for kind in ["access_token", "refresh_token"] {
        let seen = introspect(&replicas, "app", &tokens[kind]).await;
        assert_eq!((&seen["username"], &seen["token_use"]), (&json!(MOCK_EMAIL), &json!(kind)));
        assert_eq!(introspect(&replicas, "console", &tokens[kind]).await, inactive);
    }
    assert_eq!(introspect(&replicas, "app", &tokens["id_token"]).await, inactive);
    refresh_tokens(&replicas, 0, "app", &tokens["refresh_token"]).await;
    assert_eq!(introspect(&replicas, "app", &tokens["refresh_token"]).await, inactive);
    cli.ok(&["user", "session", "revoke", "--user", MOCK_EMAIL]);
    assert_eq!(introspect(&replicas, "app", &tokens["access_token"]).await, inactive);
}

#[tokio::test]
async fn two_secrets_are_valid_while_one_is_replaced() {
    let replicas = start_provider(1).await;
    let cli = root_cli(&replicas, 0);
    let rotate = |keep| {
        let shown = cli.ok(&["idp", "rotate-client-secret", "app", keep]);
        shown.split('"').nth(1).unwrap().to_owned()
    };
    let is_valid = async |secret: &str| {
        let form = [("client_id", "app"), ("client_secret", secret), ("token", "x")];
        post(&replicas, 0, "/token/introspect", &form).await.status == 200
    };
    let second = rotate("--keep=1h");
    assert!(is_valid(CLIENT_SECRET).await && is_valid(&second).await && !is_valid("").await);
    assert!(cli.ok(&["idp", "get-client", "app"]).contains("The previous secret is valid until"));
    cli.ok(&["idp", "rotate-client-secret", "app", "--finish"]);
    assert!(!is_valid(CLIENT_SECRET).await && is_valid(&second).await);
    let third = rotate("--keep=0s");
    assert!(!is_valid(&second).await && is_valid(&third).await);
    cli.fails(&["idp", "rotate-client-secret", "app", "--keep=91d"]);
    cli.fails(&["idp", "rotate-client-secret", "unknown"]);
    assert!(is_valid(&third).await);
}

#[tokio::test]
async fn a_device_gets_tokens_once_after_its_user_has_confirmed() {
    let mut replicas = start_provider(3).await;
    let (client, old_leader) = (("client_id", "tv"), leader(&replicas));
    let at = (old_leader + 1) % 3;
    root_cli(&replicas, 0)
        .ok_with(&["idp", "create-client"], "{id: tv, name: TV, public: true, deviceFlow: true}");
    let other = [("client_id", "app"), ("client_secret", CLIENT_SECRET)];
    assert_eq!(
        post(&replicas, at, "/device/code", &other).await.json()["error"],
        "unauthorized_client"
    );
    let start = [client, ("scope", "email")];
    let device = post(&replicas, at, "/device/code", &start).await.json();
    let cancelled = post(&replicas, at, "/device/code", &start).await.json();
    replicas.kill(old_leader);
    let poll = async |device: &Value| {
        let form = [client, DEVICE_GRANT, ("device_code", device["device_code"].as_str().unwrap())];
        post(&replicas, at, "/token", &form).await.json()
    };
    wait::until_ok("a new leader", || async {
        let answer = poll(&device).await;
        if answer["error"] == "authorization_pending" { Ok(()) } else { Err(answer) }
    })
    .await;

    let (mut browser, code) = (Browser::default(), device["user_code"].as_str().unwrap());
    let url = |path: &str| provider_url(&replicas, at, path);
    for path in [
        "/device?user_code=BBBB-BBBB",
        "/device/callback",
        "/auth?client_id=tv&redirect_uri=http://127.0.0.1/",
    ] {
        assert_eq!(browser.get(&url(path)).await.status, 400, "{path}");
    }
    let page = browser.get(&url(&format!("/device?user_code={}", code.to_lowercase()))).await;
    assert!(page.body.contains("TV on a device at 127.0.0.1"), "{page:?}");
    let form = [("user_code", code), ("device_token", &page.field("device_token"))];
    let elsewhere = Browser::default().post(&url("/auth"), &form).await;
    assert_eq!(elsewhere.status, 400, "the confirmation holds only in its browser");
    let connector = browser.post(&url("/auth"), &form).await.location;
    let password = browser.get(&connector).await.location;
    let done = browser.post(&password, &[("login", "admin"), ("password", "password")]).await;
    assert_eq!(done.query_parameter("code"), "", "only the device has it");
    assert_eq!(claims(&poll(&device).await["id_token"])["email"], MOCK_EMAIL);
    assert_eq!(poll(&device).await["error"], "invalid_grant");

    let code = cancelled["user_code"].as_str().unwrap();
    browser.get(&url(&format!("/device/callback?error=access_denied&state={code}"))).await;
    assert_eq!(poll(&cancelled).await["error"], "access_denied");
}

#[tokio::test]
async fn the_benchmark_signs_in_and_removes_its_clients() {
    let replicas = start_provider(1).await;
    create_connector(&replicas.client(0), "mock", "mockCallback", "{}").await;
    let cli = root_cli(&replicas, 0);
    std::fs::write(cli.home().join("root"), ROOT_TOKEN).unwrap();
    let line = format!(
        "bench login --json --clients=2 --seconds=1 --warm-up=0 --token-file={} --target={} --connector",
        cli.home().join("root").display(),
        replicas.pachd_address(0)
    );
    let with = |connector| line.split(' ').chain([connector]).collect::<Vec<_>>();
    assert!(cli.fails(&with("test")).contains("cannot sign in"));
    // A stall may fill the second of a part.
    wait::until("requests in each part", || {
        let shown = cli.ok(&with("mock"));
        let parts: Vec<Value> =
            shown.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert!(parts.len() == 3 && parts.iter().all(|it| it["errors"] == 0), "{shown}");
        parts.iter().all(|it| it["done"] != 0).then_some(())
    });
    assert!(!cli.ok(&["idp", "list-client"]).contains("bench"));
}
