//! The OpenID Connect provider. `tests/login` tests it with a browser and with the libraries of
//! Console.

use std::time::{Duration, Instant};

use futures::future::join_all;
use muster_pachyderm::identity_v2::{DeleteIdpConnectorRequest, IdentityServerConfig, OidcClient};
use muster_proto::v1::StatusRequest;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::support::auth::{ROOT_TOKEN, leader, root_cli, use_token, with_token};
use crate::support::cli::Cli;
use crate::support::identity_admin::IdentityAdmin;
use crate::support::provider::{
    Browser, CLIENT_SECRET, MOCK_EMAIL, REDIRECT_URI, authorization_query, claims,
    create_connector, login_url, provider_url, redeem_code, refresh_tokens, request_tokens,
    sign_in, start_provider, start_provider_with_flags, start_provider_with_key,
    start_provider_without_waiting, userinfo,
};
use crate::support::replicas::Replicas;
use crate::support::{http, wait};

#[tokio::test]
async fn each_step_of_a_login_can_use_another_replica() {
    let folder = tempfile::tempdir().unwrap();
    // The first login waits for the first signing key.
    let replicas = start_provider_without_waiting(3, &folder.path().join("data-key"), &[]).await;
    let issuer = provider_url(&replicas, 0, "");
    for at in 0..3 {
        let url = provider_url(&replicas, at, "/.well-known/openid-configuration");
        let found = Browser::default().get(&url).await.json();
        assert_eq!(found["issuer"], issuer.as_str());
        assert_eq!(found["token_endpoint"], format!("{issuer}/token"));
    }

    let scope = "openid email profile groups offline_access audience:server:client_id:app";
    let callback = sign_in(&replicas, &authorization_query("console", scope, &[])).await;
    assert_eq!(callback.status, 303, "{callback:?}");
    assert!(
        callback.location.starts_with(&format!("{REDIRECT_URI}&code=")),
        "{}",
        callback.location
    );
    assert_eq!(callback.query_parameter("state"), "a b&c=#%");
    assert_eq!(callback.query_parameter("iss"), issuer);
    let response = redeem_code(&replicas, 1, "console", &callback.query_parameter("code")).await;
    assert_eq!(response.status, 200, "{response:?}");
    assert_eq!(response.header("cache-control"), "no-store");
    let tokens = response.json();
    let id = claims(&tokens["id_token"]);
    assert_eq!(id["iss"], issuer.as_str());
    assert_eq!(id["aud"], json!(["app", "console"]), "peers are first");
    assert_eq!(id["azp"], "console");
    assert_eq!((&id["email"], &id["email_verified"]), (&json!(MOCK_EMAIL), &json!(true)));
    assert_eq!(id["sub"], "Cg0wLTM4NS0yODA4OS0wEgR0ZXN0");
    assert_eq!(id.get("nonce"), None);

    let access = &tokens["access_token"];
    let user = userinfo(&replicas, 2, access).await;
    assert_eq!((user.status, &user.json()["email"]), (200, &json!(MOCK_EMAIL)));
    assert_eq!(userinfo(&replicas, 2, &tokens["id_token"]).await.status, 401);

    // For a short time, a used refresh token returns the same new one, on all replicas.
    let refresh = &tokens["refresh_token"];
    let renewed = async |at: usize, token: &Value| {
        refresh_tokens(&replicas, at, "console", token).await.json()
    };
    let next = renewed(2, refresh).await["refresh_token"].clone();
    assert_ne!(next, *refresh);
    assert_eq!(renewed(0, refresh).await["refresh_token"], next);
    let token = next.as_str().unwrap();
    let more = [
        ("grant_type", "refresh_token"),
        ("refresh_token", token),
        ("scope", "openid federated:id"),
    ];
    assert_eq!(
        request_tokens(&replicas, 0, "console", &more).await.json()["error"],
        "invalid_scope"
    );
    assert_eq!(
        request_tokens(&replicas, 0, "app", &more[..2]).await.json()["error"],
        "invalid_grant"
    );

    let form = [("client_id", "console"), ("client_secret", CLIENT_SECRET), ("token", token)];
    let revoked =
        Browser::default().post(&provider_url(&replicas, 1, "/token/revoke"), &form).await;
    assert_eq!(revoked.status, 200, "{revoked:?}");
    for at in 0..3 {
        assert_eq!(renewed(at, &next).await["error"], "invalid_grant");
        assert_eq!(userinfo(&replicas, at, access).await.status, 401);
    }
}

#[tokio::test]
async fn configuration_changes_apply_to_the_next_request() {
    let replicas = start_provider(1).await;
    let client = replicas.client(0);
    let root = IdentityAdmin::new(&client);
    let auth = provider_url(
        &replicas,
        0,
        &format!("/auth?{}", authorization_query("app", "openid email", &[])),
    );
    let delete = DeleteIdpConnectorRequest { id: "test".to_owned() };
    client.identity.clone().delete_idp_connector(with_token(delete, ROOT_TOKEN)).await.unwrap();
    let page = Browser::default().get(&auth).await;
    assert_eq!((page.status, page.header("location")), (200, ""), "{page:?}");
    assert_eq!(Browser::default().get(&provider_url(&replicas, 0, "/")).await.status, 200);

    let config = r#"{"username":"admin","password":"password"}"#;
    create_connector(&client, "new", "mockPassword", config).await;
    let redirect = Browser::default().get(&auth).await;
    assert!(
        redirect.location.starts_with(&provider_url(&replicas, 0, "/auth/new?")),
        "{redirect:?}"
    );

    let short = IdentityServerConfig { id_token_expiry: "1h".to_owned(), ..root.config().await };
    root.set_config(short.clone()).await.unwrap();
    let callback = sign_in(&replicas, &authorization_query("app", "openid email", &[])).await;
    let tokens = redeem_code(&replicas, 0, "app", &callback.query_parameter("code")).await.json();
    let id = claims(&tokens["id_token"]);
    assert_eq!(id["exp"].as_u64().unwrap() - id["iat"].as_u64().unwrap(), 3600);

    let issuer = "https://elsewhere.example/dex".to_owned();
    root.set_config(IdentityServerConfig { issuer: issuer.clone(), ..short }).await.unwrap();
    let url = provider_url(&replicas, 0, "/.well-known/openid-configuration");
    assert_eq!(Browser::default().get(&url).await.json()["issuer"], issuer.as_str());
}

#[tokio::test]
async fn concurrent_requests_redeem_a_code_once() {
    let replicas = start_provider(3).await;
    let query = authorization_query("app", "openid offline_access", &[("nonce", "n")]);
    let code = sign_in(&replicas, &query).await.query_parameter("code");
    let wrong =
        [("grant_type", "authorization_code"), ("code", &code), ("redirect_uri", "http://x")];
    assert_eq!(request_tokens(&replicas, 0, "app", &wrong).await.json()["error"], "invalid_grant");
    assert_eq!(redeem_code(&replicas, 0, "console", &code).await.json()["error"], "invalid_grant");
    let wrong = [("client_id", "app"), ("client_secret", "x"), ("code", code.as_str())];
    let rejected = Browser::default().post(&provider_url(&replicas, 0, "/token"), &wrong).await;
    assert_eq!((rejected.status, &rejected.json()["error"]), (401, &json!("invalid_client")));

    let all = join_all((0..60).map(|at| redeem_code(&replicas, at % 3, "app", &code))).await;
    let (redeemed, rejected): (Vec<_>, Vec<_>) = all.iter().partition(|it| it.status == 200);
    assert_eq!(redeemed.len(), 1, "{all:?}");
    assert!(rejected.iter().all(|it| it.json()["error"] == "invalid_grant"));
    let tokens = redeemed[0].json();
    assert_eq!(claims(&tokens["id_token"])["nonce"], "n");
    // The code may be stolen: its refresh token is revoked.
    let renewed = refresh_tokens(&replicas, 1, "app", &tokens["refresh_token"]).await;
    assert_eq!(renewed.json()["error"], "invalid_grant");

    // All replicas use a new connector immediately.
    for number in 0..20 {
        let id = format!("new-{number}");
        create_connector(&replicas.client(0), &id, "mockCallback", "{}").await;
        let url = provider_url(&replicas, 2, &format!("/auth/{id}?{query}"));
        assert_eq!(Browser::default().get(&url).await.status, 302, "{id}");
    }
}

/// IDs of the published keys, the signing key first.
async fn key_ids(replicas: &Replicas) -> Vec<String> {
    let keys = Browser::default().get(&provider_url(replicas, 0, "/keys")).await.json();
    let keys = keys["keys"].as_array().unwrap();
    keys.iter().map(|key| key["kid"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn replacing_the_signing_key_invalidates_access_tokens() {
    let replicas = start_provider(1).await;
    let before = key_ids(&replicas).await;
    let callback =
        sign_in(&replicas, &authorization_query("app", "openid offline_access", &[])).await;
    let tokens = redeem_code(&replicas, 0, "app", &callback.query_parameter("code")).await.json();
    let status =
        async |tokens: &Value| userinfo(&replicas, 0, &tokens["access_token"]).await.status;
    assert_eq!(status(&tokens).await, 200);

    let cli = Cli::connected(&replicas.pachd_address(0));
    assert!(cli.fails(&["idp", "rotate-key"]).contains("no authentication token"));
    use_token(&cli, ROOT_TOKEN);
    let shown = cli.ok(&["idp", "rotate-key"]);
    let after = key_ids(&replicas).await;
    assert_eq!(after.len(), 1, "{after:?}");
    assert!(shown.contains(&after[0]) && after != before, "{shown}");
    assert_eq!(status(&tokens).await, 401);
    let renewed = refresh_tokens(&replicas, 0, "app", &tokens["refresh_token"]).await.json();
    assert_eq!(status(&renewed).await, 200, "refresh tokens stay valid");
}

#[tokio::test]
async fn signing_key_is_replaced_after_the_first_use_of_a_new_data_key() {
    let folder = tempfile::tempdir().unwrap();
    let data_key = folder.path().join("data-key");
    let mut replicas = start_provider_with_key(1, &data_key, &[]).await;
    let before = wait::until_ok("the key of applications, and two of clusters", || async {
        let ids = key_ids(&replicas).await;
        if ids.len() == 3 { Ok(ids) } else { Err(format!("{ids:?}")) }
    })
    .await;
    std::fs::write(&data_key, "another data key of more than thirty-two bytes").unwrap();
    replicas.kill(0);
    replicas.launch(0);
    replicas.wait_replica_started(0);
    assert_eq!(key_ids(&replicas).await, before, "the new data key may be a mistake");
    let client = OidcClient { id: "new".into(), name: "new".into(), ..OidcClient::default() };
    IdentityAdmin::new(&replicas.client(0)).create_client(&client).await.unwrap();
    wait::until_ok("new signing keys beside the two that have signed", || async {
        let after = key_ids(&replicas).await;
        let kept = before.iter().filter(|id| after.contains(id)).count();
        let is_new = after.len() == 5 && kept == 2 && after[1] == before[0];
        if is_new { Ok(()) } else { Err(format!("{after:?}")) }
    })
    .await;
}

#[tokio::test]
async fn a_login_can_be_continued_only_in_its_browser() {
    let replicas = start_provider(1).await;
    create_connector(&replicas.client(0), "else", "mockCallback", "{}").await;
    let mut browser = Browser::default();
    let query = authorization_query("app", "openid groups", &[]);
    let choice = browser.get(&provider_url(&replicas, 0, &format!("/auth?{query}"))).await;
    assert_eq!(choice.status, 200);
    for text in ["The else", "The test", "&#60;app&#62;"] {
        assert!(choice.body.contains(text), "{}", choice.body);
    }
    assert!(!choice.body.contains("<app>"));
    assert!(choice.header("content-security-policy").contains("frame-ancestors 'none'"));

    let redirect = browser.get(&login_url(&replicas, "else", &query)).await;
    assert!(redirect.location.starts_with(&provider_url(&replicas, 0, "/callback?state=")));
    let mut other = Browser::default();
    assert_eq!(other.get(&redirect.location).await.status, 400);
    let callback = browser.get(&redirect.location).await;
    assert_eq!(callback.status, 303, "{callback:?}");
    assert_eq!(browser.get(&redirect.location).await.status, 400, "a callback is valid once");
    let tokens = redeem_code(&replicas, 0, "app", &callback.query_parameter("code")).await.json();
    let id = claims(&tokens["id_token"]);
    assert_eq!((&id["groups"], id.get("auth_time")), (&json!(["authors"]), None));

    let form = browser.get(&login_url(&replicas, "test", &query)).await.location;
    let rejected = browser.post(&form, &[("login", "<b>"), ("password", "x")]).await;
    assert_eq!(rejected.status, 401);
    // These headers would restrict where the application redirects the browser, and its windows.
    assert!(!rejected.header("content-security-policy").contains("form-action"));
    assert_eq!(rejected.header("cross-origin-opener-policy"), "");
    assert!(rejected.body.contains("value=\"&#60;b&#62;\""), "{}", rejected.body);
    let right = [("login", "admin"), ("password", "password")];
    let cross_site = [("sec-fetch-site", "cross-site")];
    assert_eq!(browser.request(&form, Some(&right), &cross_site).await.status, 400);
    assert_eq!(other.post(&form, &right).await.status, 400);
    assert_eq!(browser.post(&form, &right).await.status, 303);
    browser.clear_cookies();
    assert_eq!(browser.post(&form, &right).await.status, 400);
}

#[tokio::test]
async fn requests_without_a_login_append_no_log_entries() {
    let replicas = start_provider(1).await;
    let applied = async || {
        let request = with_token(StatusRequest {}, ROOT_TOKEN);
        let status = replicas.client(0).replica.clone().status(request).await;
        status.unwrap().into_inner().applied_index
    };
    let before = applied().await;
    let url = login_url(&replicas, "test", &authorization_query("app", "openid", &[]));
    for _ in 0..20 {
        let visits = join_all((0..50).map(|_| async { Browser::default().get(&url).await.status }));
        assert!(visits.await.into_iter().all(|status| status == 302));
    }
    let guesses = join_all(
        (0..50).map(|at| redeem_code(&replicas, 0, "app", if at % 2 == 0 { "x" } else { "y" })),
    );
    assert!(guesses.await.into_iter().all(|response| response.status == 400));
    // The leader also appends entries by itself, at any time.
    let appended = applied().await - before;
    assert!(appended < 20, "{appended} entries for 1000 visits and 50 guesses");
}

#[tokio::test]
async fn without_a_quorum_only_metadata_and_keys_are_served() {
    // On a busy machine, an election may take longer than the token endpoint waits.
    let redeem_during_election = || async {
        let mut replicas = start_provider(3).await;
        let callback = sign_in(&replicas, &authorization_query("app", "openid", &[])).await;
        let keys = Browser::default().get(&provider_url(&replicas, 2, "/keys")).await.body;
        let leader = leader(&replicas);
        replicas.kill(leader);
        let code = callback.query_parameter("code");
        let response = redeem_code(&replicas, (leader + 1) % 3, "app", &code).await;
        if response.status == 503 {
            return Err(response.body);
        }
        assert_eq!(response.status, 200, "{response:?}");
        Ok((replicas, leader, keys))
    };
    let (mut replicas, leader, keys) =
        wait::until_ok("tokens during an election", redeem_during_election).await;
    let left = (leader + 1) % 3;
    replicas.kill((leader + 2) % 3);
    let metadata = provider_url(&replicas, left, "/.well-known/openid-configuration");
    assert_eq!(Browser::default().get(&metadata).await.status, 200);
    assert_eq!(Browser::default().get(&provider_url(&replicas, left, "/keys")).await.body, keys);
    // A server that waits too long is late in every attempt, a stalled machine only in some.
    wait::until_ok("an error within Console's timeout of 3.5 seconds", || async {
        let start = Instant::now();
        let rejected = redeem_code(&replicas, left, "app", "x").await;
        let elapsed = start.elapsed();
        let error = json!("temporarily_unavailable");
        assert_eq!((rejected.status, &rejected.json()["error"]), (503, &error));
        assert_eq!(rejected.header("retry-after"), "1");
        if elapsed < Duration::from_millis(3500) { Ok(()) } else { Err(format!("{elapsed:?}")) }
    })
    .await;
}

#[tokio::test]
async fn errors_are_sent_only_to_registered_redirect_uris() {
    let replicas = start_provider(1).await;
    let auth = async |query: String| {
        Browser::default().get(&provider_url(&replicas, 0, &format!("/auth?{query}"))).await
    };
    let valid = authorization_query("app", "openid", &[]);
    for (error, query) in [
        ("unregistered redirect_uri", valid.replace("inline", "Inline")),
        ("invalid client_id", valid.replace("client_id=app", "client_id=nobody")),
        ("the same parameter more than once", format!("{valid}&state=x")),
    ] {
        let page = auth(query).await;
        assert_eq!((page.status, page.header("location")), (400, ""), "{error}");
        assert!(page.body.contains(error), "{error}: {}", page.body);
    }
    let sent = auth(valid.replace("scope=openid", "scope=email")).await;
    assert_eq!((sent.status, sent.query_parameter("error").as_str()), (303, "invalid_scope"));
    assert_eq!(sent.query_parameter("state"), "a b&c=#%");
    for path in ["/nothing", "/auth/", "/auth/a/b", "/auth/a/login/c", "/token/", "/keys/x"] {
        let page = Browser::default().get(&provider_url(&replicas, 0, path)).await;
        assert!([400, 404].contains(&page.status), "{path}: {}", page.status);
    }
    for post_only in ["/token", "/token/revoke"] {
        let page = Browser::default().get(&provider_url(&replicas, 0, post_only)).await;
        assert_eq!(page.status, 404, "{post_only}");
    }
    let query = authorization_query("app", "openid", &[("login_hint", "ann\"@x")]);
    let mut browser = Browser::default();
    let redirect = browser.get(&login_url(&replicas, "test", &query)).await;
    let form = browser.get(&redirect.location).await;
    assert!(form.body.contains("value=\"ann&#34;@x\""), "{}", form.body);
    let top = provider_url(&replicas, 0, "").replace("/dex", "/");
    assert_eq!(Browser::default().get(&top).await.body, "200 OK");
    let basic = [("authorization", "Basic YXBwOng=")];
    let form = [("grant_type", "authorization_code"), ("code", "x")];
    let token = provider_url(&replicas, 0, "/token");
    let rejected = Browser::default().request(&token, Some(&form), &basic).await;
    assert_eq!(rejected.status, 401);
    assert_eq!(rejected.header("www-authenticate"), "Basic realm=\"muster\"");
}

#[tokio::test]
async fn logins_are_rate_limited_and_authenticated_applications_are_not() {
    let limits = "--rate-limit=login=2/10m,callback=1/10m,sign-in=3/10m";
    let replicas = start_provider_with_flags(1, &["--limit-loopback", limits]).await;
    let mut browser = Browser::default();
    let login = login_url(&replicas, "test", &authorization_query("app", "openid", &[]));
    let callback = provider_url(&replicas, 0, "/callback?state=x&code=y");
    for (url, accepted) in [(login, vec![302, 302]), (callback, vec![400])] {
        for status in accepted {
            assert_eq!(browser.get(&url).await.status, status);
        }
        let limited = browser.get(&url).await;
        assert_eq!(limited.status, 429, "{limited:?}");
        assert!(limited.header("retry-after").parse::<u64>().unwrap() > 0);
    }

    assert_eq!(redeem_code(&replicas, 0, "app", "x").await.status, 400);
    let wrong = [("client_id", "console"), ("client_secret", "x"), ("code", "x")];
    for status in [401, 401, 401, 429, 429] {
        assert_eq!(
            browser.post(&provider_url(&replicas, 0, "/token"), &wrong).await.status,
            status
        );
    }
    assert_eq!(redeem_code(&replicas, 0, "app", "x").await.status, 400);
}

#[tokio::test]
async fn wrong_secrets_are_audited_with_the_address_from_a_trusted_proxy() {
    let replicas = start_provider_with_flags(1, &["--trusted-proxy", "127.0.0.0/8"]).await;
    let proxied = [("x-forwarded-for", "192.0.2.7")];
    let mut browser = Browser::default();
    let wrong = [("client_id", "console"), ("client_secret", "x"), ("code", "x")];
    let rejected =
        browser.request(&provider_url(&replicas, 0, "/token"), Some(&wrong), &proxied).await;
    assert_eq!(rejected.status, 401);
    let url = login_url(&replicas, "test", &authorization_query("app", "openid", &[]));
    let form = browser.get(&url).await.location;
    let wrong = [("login", "admin"), ("password", "x")];
    assert_eq!(browser.request(&form, Some(&wrong), &proxied).await.status, 401);

    let cli = root_cli(&replicas, 0);
    for (refusal, resource) in
        [("CLIENT_SECRET_WRONG", "client:console"), ("PASSWORD_WRONG", "login at test")]
    {
        let record = wait::until("the audit record", || {
            let list = cli.ok(&["audit", "list", "--limit", "0", "-o", "json"]);
            let list: Value = serde_json::from_str(&list).unwrap();
            list["records"].as_array()?.iter().find(|it| it["refusal"] == refusal).cloned()
        });
        assert_eq!(record["peer"], "192.0.2.7:0");
        assert_eq!(record["resource"], resource);
    }
}

#[tokio::test]
async fn incomplete_requests_time_out() {
    let replicas = start_provider(1).await;
    let port = replicas.replica(0).identity;
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let head = "POST /dex/token HTTP/1.1\r\nhost: h\r\ncontent-length: 10\r\n\r\nhalf";
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut response = String::new();
    let read = stream.read_to_string(&mut response);
    tokio::time::timeout(wait::TIMEOUT, read).await.unwrap().unwrap();
    assert!(response.starts_with("HTTP/1.1 408 "), "{response}");
}

#[tokio::test]
async fn routes_follow_the_path_of_the_issuer() {
    let replicas = start_provider(1).await;
    let client = replicas.client(0);
    let root = IdentityAdmin::new(&client);
    let request = |method: &str, path: &str| {
        let headers = [("content-length", "0")];
        http::request(replicas.replica(0).identity, method, path, &headers).unwrap()
    };
    for prefix in ["", "/a%20b/c", "/dex"] {
        let issuer = format!("https://id.example{prefix}");
        root.set_config(IdentityServerConfig { issuer, ..root.config().await }).await.unwrap();
        for (method, path, status, header) in [
            ("GET", "/keys", 200, "cache-control: private, max-age=600"),
            ("POST", "/keys", 405, "allow: GET, HEAD"),
            ("POST", "/callback", 400, "cache-control: no-store"),
            ("PUT", "/callback", 405, "allow: GET, POST, HEAD"),
            ("PUT", "/token", 405, "allow: POST"),
            ("POST", "/token", 401, "cache-control: no-store"),
            ("GET", "/token", 404, "x-frame-options: DENY"),
            ("PUT", "/auth", 404, "strict-transport-security: max-age=31536000"),
        ] {
            let response = request(method, &format!("{prefix}{path}"));
            let has_header = response.head.lines().any(|line| line == header);
            assert!(response.status == status && has_header, "{prefix}{path}: {response:?}");
        }
    }
    for (path, status) in [("/dex", 200), ("/healthz", 200), ("/keys", 404), ("/dexx/auth", 404)] {
        assert_eq!(request("GET", path).status, status, "{path}");
    }
}

#[tokio::test]
async fn connector_ids_are_encoded_in_paths() {
    let replicas = start_provider(1).await;
    let (id, config) = ("a/b+c%41é", r#"{"username":"admin","password":"password"}"#);
    create_connector(&replicas.client(0), id, "mockPassword", config).await;
    let query = authorization_query("app", "openid", &[("connector_id", id)]);
    let mut browser = Browser::default();
    let start = browser.get(&provider_url(&replicas, 0, &format!("/auth?{query}"))).await.location;
    assert!(start.starts_with(&login_url(&replicas, "a%2Fb%2Bc%2541%C3%A9", "")), "{start}");
    let form = browser.get(&start).await.location;
    let signed_in = browser.post(&form, &[("login", "admin"), ("password", "password")]).await;
    assert!(signed_in.location.starts_with(REDIRECT_URI), "{signed_in:?}");
}

#[tokio::test]
async fn group_prefixes_are_reserved_for_their_connector() {
    let replicas = start_provider(1).await;
    let client = replicas.client(0);
    create_connector(&client, "company", "mockCallback", "{}").await;
    let groups = |tokens: &Value| claims(&tokens["id_token"])["groups"].clone();
    let query = authorization_query("app", "openid email groups offline_access", &[]);
    let tokens = async |connector: &str| {
        let mut browser = Browser::default();
        let redirect = browser.get(&login_url(&replicas, connector, &query)).await;
        let callback = browser.get(&redirect.location).await;
        redeem_code(&replicas, 0, "app", &callback.query_parameter("code")).await.json()
    };
    let before = tokens("company").await;
    assert_eq!(groups(&before), json!(["authors"]));

    let partner = r#"{"groupPrefix": "auth", "allowedEmailDomains": ["kilgore.trout"]}"#;
    create_connector(&client, "partner", "mockCallback", partner).await;
    assert_eq!(groups(&tokens("partner").await), json!(["authauthors"]));
    assert_eq!(groups(&tokens("company").await), json!([]));
    let renewed = refresh_tokens(&replicas, 0, "app", &before["refresh_token"]).await.json();
    assert_eq!(groups(&renewed), json!([]), "also after earlier logins");
}

#[tokio::test]
async fn logins_are_redirected_to_the_host_of_the_callback() {
    let replicas = start_provider(1).await;
    create_connector(&replicas.client(0), "else", "mockCallback", "{}").await;
    let url = login_url(&replicas, "else", &authorization_query("app", "openid", &[]));
    let mut browser = Browser::default();
    let moved = browser.get(&url.replace("127.0.0.1", "localhost")).await;
    assert_eq!(moved.status, 302, "{moved:?}");
    assert!(moved.location.starts_with(&provider_url(&replicas, 0, "/auth/else?")), "{moved:?}");
    let redirect = browser.get(&moved.location).await;
    let callback = browser.get(&redirect.location).await;
    assert!(callback.location.starts_with(REDIRECT_URI), "{callback:?}");
    // A proxy may replace the host, so a second request is not redirected again.
    browser.clear_cookies();
    let hidden = browser.get(&moved.location.replace("127.0.0.1", "localhost")).await;
    assert!(hidden.location.starts_with(&provider_url(&replicas, 0, "/callback?")), "{hidden:?}");
}
