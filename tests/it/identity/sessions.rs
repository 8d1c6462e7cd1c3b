//! Single sign-on and logout. `tests/login` tests them in a browser.

use serde_json::{Value, json};

use crate::support::auth::{create_robot_token, leader, root_cli, use_token};
use crate::support::provider::{
    Browser, BrowserResponse, MOCK_EMAIL, authorization_query, claims, create_connector,
    encode_form, provider_url, redeem_code, refresh_tokens, start_provider,
    start_provider_with_flags, userinfo,
};
use crate::support::replicas::Replicas;
use crate::support::wait;
use crate::support::webhook_server::WebhookServer;

const SCOPE: &str = "openid email offline_access";

/// A browser that uses one replica.
struct Visitor {
    browser: Browser,
    at: usize,
}

impl Visitor {
    fn at(at: usize) -> Visitor {
        Visitor { browser: Browser::default(), at }
    }

    async fn get(&mut self, replicas: &Replicas, path: &str) -> BrowserResponse {
        self.browser.get(&provider_url(replicas, self.at, path)).await
    }

    /// The first response to an authorization request.
    async fn ask(
        &mut self,
        replicas: &Replicas,
        client: &str,
        more: &[(&str, &str)],
    ) -> BrowserResponse {
        self.get(replicas, &format!("/auth?{}", authorization_query(client, SCOPE, more))).await
    }

    /// `code`, the error for the application, or `page` if the user must act.
    async fn outcome(&mut self, replicas: &Replicas, more: &[(&str, &str)]) -> String {
        let response = self.ask(replicas, "console", more).await;
        if !response.location.starts_with("http://app.example/") {
            return "page".to_owned();
        }
        let error = response.query_parameter("error");
        if error.is_empty() { "code".to_owned() } else { error }
    }

    /// Enters the password, and returns the tokens of `app`.
    async fn sign_in(&mut self, replicas: &Replicas) -> Value {
        let path = format!("/auth/test?{}", authorization_query("app", SCOPE, &[]));
        let form = self.get(replicas, &path).await.location;
        let filled = [("login", "admin"), ("password", "password")];
        let code = self.browser.post(&form, &filled).await.query_parameter("code");
        redeem_code(replicas, self.at, "app", &code).await.json()
    }
}

fn configure_logout(replicas: &Replicas, client: &str, backchannel: &str) {
    let settings = format!(
        "{{id: {client}, postLogoutRedirectUris: ['http://app.example/bye'], \
         backchannelLogoutUri: '{backchannel}'}}"
    );
    root_cli(replicas, 0).ok_with(&["idp", "update-client"], &settings);
}

#[tokio::test]
async fn one_sign_in_serves_further_applications_unless_they_ask_for_more() {
    let replicas = start_provider(1).await;
    let (mut ann, silent) = (Visitor::at(0), [("prompt", "none")]);
    assert_eq!(ann.outcome(&replicas, &silent).await, "login_required");
    let first = ann.sign_in(&replicas).await;
    let code = ann.ask(&replicas, "console", &silent).await.query_parameter("code");
    let second = claims(&redeem_code(&replicas, 0, "console", &code).await.json()["id_token"]);
    let id = claims(&first["id_token"]);
    assert!(id["sid"].is_string() && id["auth_time"].is_u64(), "{id}");
    for claim in ["sub", "email", "sid", "auth_time"] {
        assert_eq!(id[claim], second[claim], "{claim}");
    }

    let hint = first["id_token"].as_str().unwrap();
    for (more, expected) in [
        (&[][..], "code"),
        (&[("max_age", "3600")], "code"),
        (&[("id_token_hint", hint), silent[0]], "code"),
        (&[("id_token_hint", "e30.e30.e30"), silent[0]], "login_required"),
        (&[("max_age", "0")], "page"),
        (&[("max_age", "0"), silent[0]], "login_required"),
        (&[("prompt", "login")], "page"),
    ] {
        assert_eq!(ann.outcome(&replicas, more).await, expected, "{more:?}");
    }
    assert_eq!(Visitor::at(0).outcome(&replicas, &[]).await, "page", "another browser");

    // The restrictions of the connector may have changed.
    let changed = "{id: test, type: mockPassword, name: T, version: 1, config: {username: admin, password: password}}";
    root_cli(&replicas, 0).ok_with(&["idp", "update-connector"], changed);
    assert_eq!(ann.outcome(&replicas, &silent).await, "login_required");

    create_connector(&replicas.client(0), "other", "mockCallback", "{}").await;
    let select = [("prompt", "select_account")];
    let order = |page: &str| page.find("/auth/test?") < page.find("/auth/other?");
    let page = ann.ask(&replicas, "app", &select).await.body;
    assert!(order(&page) && page.contains("Last used"), "{page}");
    let page = Visitor::at(0).ask(&replicas, "app", &select).await.body;
    assert!(!page.contains("Last used"), "{page}");
}

#[tokio::test]
async fn single_sign_on_can_be_turned_off() {
    let replicas = start_provider_with_flags(1, &["--sso-lifetime=0s"]).await;
    let mut ann = Visitor::at(0);
    assert!(ann.sign_in(&replicas).await["id_token"].is_string());
    assert_eq!(ann.outcome(&replicas, &[]).await, "page");
    assert_eq!(root_cli(&replicas, 0).ok(&["user", "session", "list"]).trim(), "no sessions");
}

#[tokio::test]
async fn a_logout_reaches_the_applications_also_after_a_leader_failure() {
    let mut replicas = start_provider(3).await;
    let application = WebhookServer::start(|_| Some(503));
    configure_logout(&replicas, "app", &application.url);
    let old_leader = leader(&replicas);
    let at = (old_leader + 1) % 3;
    let (mut ann, mut phone) = (Visitor::at(at), Visitor::at(at));
    let (tokens, other) = (ann.sign_in(&replicas).await, phone.sign_in(&replicas).await);
    let mut stolen = Visitor { browser: ann.browser.clone(), at: (old_leader + 2) % 3 };
    assert_eq!(stolen.outcome(&replicas, &[]).await, "code", "all replicas have the session");

    let hint = ("id_token_hint", tokens["id_token"].as_str().unwrap());
    let logout = |to| {
        let query = [hint, ("post_logout_redirect_uri", to), ("state", "a&b")];
        format!("/logout?{}", encode_form(&query))
    };
    let done = ann.get(&replicas, &logout("http://app.example/bye")).await;
    assert_eq!(done.location, "http://app.example/bye?state=a%26b");
    assert_eq!(stolen.outcome(&replicas, &[("prompt", "none")]).await, "login_required");
    let renewed = refresh_tokens(&replicas, at, "app", &tokens["refresh_token"]).await;
    assert_eq!(renewed.json()["error"], "invalid_grant");
    assert_eq!(userinfo(&replicas, at, &tokens["access_token"]).await.status, 401);
    assert_eq!(userinfo(&replicas, at, &other["access_token"]).await.status, 200);

    wait::until("a failed notice", || application.requests(Some(503)).pop());
    replicas.kill(old_leader);
    application.set_response(|_| Some(200));
    let notice = wait::until("the notice", || application.requests(Some(200)).pop());
    let notice = claims(&json!(notice.text.strip_prefix("logout_token=").unwrap()));
    let id = claims(&tokens["id_token"]);
    for claim in ["iss", "sub", "sid", "aud"] {
        assert_eq!(notice[claim], id[claim], "{claim}");
    }
    assert_eq!(notice["events"], json!({"http://schemas.openid.net/event/backchannel-logout": {}}));
    assert_eq!(phone.outcome(&replicas, &[]).await, "code", "other sessions go on");
}

#[tokio::test]
async fn a_logout_needs_the_user_or_an_administrator() {
    let replicas = start_provider(1).await;
    let mut ann = Visitor::at(0);
    ann.sign_in(&replicas).await;
    let (page, url) = (ann.get(&replicas, "/logout").await, provider_url(&replicas, 0, "/logout"));
    assert!(page.body.contains(MOCK_EMAIL), "{page:?}");
    ann.browser.clone().post(&url, &[("logout_token", "guessed")]).await;
    assert_eq!(ann.outcome(&replicas, &[]).await, "code", "a link signs nobody out");
    let confirmed = ann.browser.post(&url, &[("logout_token", &page.field("logout_token"))]).await;
    assert!(confirmed.body.contains("You are signed out"), "{confirmed:?}");
    assert_eq!(ann.outcome(&replicas, &[]).await, "page");

    let cli = root_cli(&replicas, 0);
    let mut phone = Visitor::at(0);
    let tokens = ann.sign_in(&replicas).await;
    phone.sign_in(&replicas).await;
    let id = claims(&tokens["id_token"])["sid"].as_str().unwrap().to_owned();
    let listed = cli.ok(&["user", "session", "list", "--user", MOCK_EMAIL]);
    assert!(listed.contains(&id) && listed.matches(MOCK_EMAIL).count() == 2, "{listed}");
    assert_eq!(cli.ok(&["user", "session", "list", "--user=bob"]).trim(), "no sessions");
    assert_eq!(cli.ok(&["user", "session", "revoke", &id]).trim(), "ended 1 session");
    assert!(cli.fails(&["user", "session", "revoke", &id]).contains("no session matches"));
    let renewed = refresh_tokens(&replicas, 0, "app", &tokens["refresh_token"]).await;
    assert_eq!(renewed.json()["error"], "invalid_grant");
    assert_eq!(
        [ann.outcome(&replicas, &[]).await, phone.outcome(&replicas, &[]).await],
        ["page", "code"]
    );
    cli.ok(&["auth", "revoke", "--user", &format!("user:{MOCK_EMAIL}")]);
    assert_eq!(phone.outcome(&replicas, &[]).await, "page");

    use_token(&cli, &create_robot_token(&replicas.client(0), "no-role", 0).await);
    assert_eq!(cli.ok(&["user", "session", "list"]).trim(), "no sessions");
    for command in ["list", "revoke"] {
        let error = cli.fails(&["user", "session", command, "--user", MOCK_EMAIL]);
        assert!(error.contains("not authorized"), "{error}");
    }
    let invalid = "{id: a, name: a, public: true, client_credentials: true}";
    let refused = cli.run_with(&["idp", "create-client"], invalid).err;
    assert!(refused.contains("not authorized"), "the role is checked first: {refused}");
}

#[tokio::test]
async fn a_logout_works_after_the_expiry_without_the_cookie_and_with_bad_parameters() {
    let replicas = start_provider_with_flags(1, &["--sso-lifetime=1s"]).await;
    let (mut ann, mut bob) = (Visitor::at(0), Visitor::at(0));
    let (first, second) = (ann.sign_in(&replicas).await, bob.sign_in(&replicas).await);
    let cli = root_cli(&replicas, 0);
    wait::until("their expiry", || {
        (cli.ok(&["user", "session", "list"]).matches("expired").count() == 2).then_some(())
    });
    assert_eq!(ann.outcome(&replicas, &[]).await, "page");
    let status =
        async |tokens: &Value| userinfo(&replicas, 0, &tokens["access_token"]).await.status;

    let query = [
        ("id_token_hint", first["id_token"].as_str().unwrap()),
        ("post_logout_redirect_uri", "http://evil.example/"),
    ];
    let done = Visitor::at(0).get(&replicas, &format!("/logout?{}", encode_form(&query))).await;
    assert_eq!((done.status, done.location.as_str()), (200, ""));
    assert!(done.body.contains("unregistered post_logout_redirect_uri"), "{done:?}");
    assert_eq!([status(&first).await, status(&second).await], [401, 200]);

    let path = "/logout?id_token_hint=of-a-replaced-key";
    assert_eq!(Visitor::at(0).get(&replicas, path).await.status, 400);
    let token = bob.get(&replicas, path).await.field("logout_token");
    bob.browser.post(&provider_url(&replicas, 0, path), &[("logout_token", &token)]).await;
    assert_eq!(status(&second).await, 401);
}

#[tokio::test]
async fn a_new_client_or_connector_inherits_nothing_from_a_deleted_one() {
    let replicas = start_provider(1).await;
    let (cli, mut ann) = (root_cli(&replicas, 0), Visitor::at(0));
    let recreate = |kind: &str, id: &str| {
        let document = cli.ok(&["idp", &format!("get-{kind}"), id]);
        cli.ok(&["idp", &format!("delete-{kind}"), id, "--yes"]);
        cli.ok_with(&["idp", &format!("create-{kind}")], &document);
    };
    let refresh = async |client, tokens: &Value| {
        refresh_tokens(&replicas, 0, client, &tokens["refresh_token"]).await
    };
    let first = ann.sign_in(&replicas).await;
    let code = ann.ask(&replicas, "console", &[]).await.query_parameter("code");
    let second = redeem_code(&replicas, 0, "console", &code).await.json();
    recreate("client", "app");
    assert_eq!(refresh("app", &first).await.json()["error"], "invalid_grant");
    let second = refresh("console", &second).await.json();
    assert!(second["refresh_token"].is_string() && ann.outcome(&replicas, &[]).await == "code");
    recreate("connector", "test");
    assert_eq!(refresh("console", &second).await.json()["error"], "invalid_grant");
    assert_eq!(ann.outcome(&replicas, &[]).await, "page");
}

#[tokio::test]
async fn wrong_passwords_count_at_all_replicas_until_they_are_unlocked() {
    let flags = ["--limit-loopback", "--rate-limit=password=3/1h"];
    let replicas = start_provider_with_flags(3, &flags).await;
    let attempt = async |at: usize, name: &str, password: &str| {
        let mut visitor = Visitor::at(at);
        let path = format!("/auth/test?{}", authorization_query("app", SCOPE, &[]));
        let form = visitor.get(&replicas, &path).await.location;
        visitor.browser.post(&form, &[("login", name), ("password", password)]).await.status
    };
    for (at, name) in ["admin", "CORP\\Admin ", "ａdmín@corp.example"].into_iter().enumerate() {
        assert_eq!(attempt(at, name, "wrong").await, 401);
    }
    for at in 0..3 {
        // A linearizable read, after which this replica knows all three.
        root_cli(&replicas, at).ok(&["idp", "list-connector"]);
        assert_eq!(attempt(at, "admin", "password").await, 429);
    }
    assert_eq!(attempt(0, "bob", "wrong").await, 401, "other names are not affected");
    let cli = root_cli(&replicas, 1);
    assert!(
        cli.ok(&["idp", "unlock", "carol"]).starts_with("this name has no failed login attempts")
    );
    assert_eq!(cli.ok(&["idp", "unlock", "ADMIN"]).trim(), "unlocked");
    wait::until_ok("a sign-in", || async {
        let status = attempt(2, "admin", "password").await;
        if status == 303 { Ok(()) } else { Err(status) }
    })
    .await;
}

#[tokio::test]
async fn pages_show_the_brand_as_text() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("logo.svg"), "<svg/>").unwrap();
    let logo = format!("--brand-logo={}", folder.path().join("logo.svg").display());
    let flags =
        [&logo, "--brand-name=A<b>", "--brand-color=#fd0", "--brand-help-url=mailto:it@a.example"];
    let replicas = start_provider_with_flags(1, &flags).await;
    let page = Visitor::at(0).get(&replicas, "/device").await;
    for text in [
        "· A&#60;b&#62;</title>",
        "<img src=\"data:image/svg+xml;base64,PHN2Zy8+\"",
        "--brand: #ffdd00; --on-brand: #000;",
        "<a href=\"mailto:it@a.example\">",
    ] {
        assert!(page.body.contains(text), "{text}: {}", page.body);
    }
    assert!(page.header("content-security-policy").contains("img-src data:;"));
}

#[tokio::test]
async fn pages_link_to_the_manual_on_their_own_port_unless_the_console_is_disabled() {
    for (flags, has_manual) in [(&[][..], true), (&["--no-console"][..], false)] {
        let replicas = start_provider_with_flags(1, flags).await;
        for path in ["/device", "/no-such-page"] {
            let page = Visitor::at(0).get(&replicas, path).await;
            assert_eq!(page.body.contains(r#"href="/console/docs""#), has_manual, "{path}");
        }

        let issuer = provider_url(&replicas, 0, "");
        let origin = issuer.trim_end_matches("/dex");
        for path in ["docs", "runbooks", "assets/style.css"] {
            let page = Browser::default().get(&format!("{origin}/console/{path}")).await;
            assert_eq!(page.status == 200, has_manual, "{path}");
            assert!(!page.body.contains(r#"href="/console/incidents""#), "{path}");
        }
        assert_eq!(Browser::default().get(&format!("{origin}/console/sign-in")).await.status, 404);
    }
}
