//! One-time codes after the password. `tests/login` tests them in a browser, with OpenLDAP.

use futures::future::join_all;
use muster_base::runtime::clock::{Clock as _, SystemClock};
use serde_json::{Value, json};
use totp_rs::{Builder, Secret};

use crate::support::auth::{root_cli, start_setup_with_auth, wait_audit_line};
use crate::support::cli::Cli;
use crate::support::identity_admin::setup_with_data_key;
use crate::support::provider::{
    Browser, BrowserResponse, MOCK_EMAIL, at_replica, authorization_query, claims,
    create_connector, login_url, redeem_code, refresh_tokens, start_provider,
    start_provider_with_key,
};
use crate::support::replicas::{Replicas, Setup};

const STRICT: &str = "{id: test, type: mockPassword, name: T, version: 1, \
                      config: {username: admin, password: password, requireTOTP: true}}";

/// A browser in which a password was entered.
#[derive(Clone)]
struct Login {
    browser: Browser,
    url: String,
    page: BrowserResponse,
}

impl Login {
    async fn start(replicas: &Replicas) -> Login {
        let mut browser = Browser::default();
        let url = authorize(&mut browser, replicas).await.location;
        let page = browser.post(&url, &[("login", "admin"), ("password", "password")]).await;
        Login { browser, url, page }
    }

    fn offered_key(&self) -> Option<String> {
        Some(self.page.body.split_once("?secret=")?.1.get(..32)?.to_owned())
    }

    async fn enter(&mut self, replicas: &Replicas, at: usize, code: &str) -> BrowserResponse {
        let form = [("ticket", &*self.page.field("ticket")), ("code", code)];
        self.browser.post(&at_replica(&self.url, replicas, at), &form).await
    }
}

async fn authorize(browser: &mut Browser, replicas: &Replicas) -> BrowserResponse {
    let query = authorization_query("app", "openid email offline_access", &[]);
    browser.get(&login_url(replicas, "test", &query)).await
}

fn code(key: &str, steps_ahead: u64) -> String {
    let totp = Builder::new().with_secret(Secret::try_from_base32(key).unwrap()).build().unwrap();
    let now = SystemClock.now().0 / 1_000_000;
    totp.generate(now + 30 * steps_ahead).to_string()
}

async fn tokens(replicas: &Replicas, redirect: &BrowserResponse) -> Value {
    redeem_code(replicas, 0, "app", &redirect.query_parameter("code")).await.json()
}

/// Requires codes, and returns the key with which the user has enrolled.
async fn enrolled(replicas: &Replicas) -> String {
    let cli = root_cli(replicas, 0);
    cli.ok_with(&["idp", "update-connector"], STRICT);
    // After this read, the first replica has the change.
    cli.ok(&["connector", "list"]);
    let mut login = Login::start(replicas).await;
    let key = login.offered_key().unwrap();
    assert_eq!(login.enter(replicas, 1, &code(&key, 0)).await.status, 303);
    key
}

#[tokio::test]
async fn nothing_from_before_the_setting_or_a_reset_leads_around_the_code() {
    let replicas = start_provider(1).await;
    let cli = root_cli(&replicas, 0);
    let mut earlier = Login::start(&replicas).await;
    let old_tokens = tokens(&replicas, &earlier.page).await;
    assert_eq!(claims(&old_tokens["id_token"])["amr"], Value::Null);
    let unused_code = authorize(&mut earlier.browser, &replicas).await;

    let plan = cli.run_with(&["idp", "update-connector"], STRICT);
    assert!(plan.err.contains("tokens at the clusters"), "{plan:?}");
    assert!(cli.ok(&["user", "list"]).contains("not enrolled"));
    assert!(authorize(&mut earlier.browser, &replicas).await.location.contains("/test/login"));
    assert_eq!(tokens(&replicas, &unused_code).await["error"], "invalid_grant");
    let refreshed = refresh_tokens(&replicas, 0, "app", &old_tokens["refresh_token"]).await;
    assert!(refreshed.body.contains("with a one-time code"), "{refreshed:?}");

    let (mut user, mut rival) = (Login::start(&replicas).await, Login::start(&replicas).await);
    let key = user.offered_key().unwrap();
    assert!(user.enter(&replicas, 0, "12345").await.body.contains(&key), "the key stays");
    let first_code = code(&key, 0);
    let abandoned = user.clone().enter(&replicas, 0, &first_code).await;
    let signed_in = user.enter(&replicas, 0, &first_code).await;
    assert_eq!(signed_in.location, abandoned.location, "a double click");
    let own_code = code(&rival.offered_key().unwrap(), 1);
    assert_eq!(rival.enter(&replicas, 0, &own_code).await.status, 401, "a second enrollment");
    rival.page = user.page.clone();
    assert_eq!(rival.enter(&replicas, 0, &code(&key, 1)).await.status, 400, "another's ticket");

    let first = tokens(&replicas, &signed_in).await;
    let resumed = tokens(&replicas, &authorize(&mut user.browser, &replicas).await).await;
    let refreshed = refresh_tokens(&replicas, 0, "app", &first["refresh_token"]).await.json();
    for tokens in [&first, &resumed, &refreshed] {
        assert_eq!(claims(&tokens["id_token"])["amr"], json!(["pwd", "otp", "mfa"]));
    }
    assert!(cli.ok(&["user", "describe", MOCK_EMAIL]).contains("test, enrolled"));

    let mut pending = Login::start(&replicas).await;
    let reset = cli.run(&["user", "reset-totp", &MOCK_EMAIL.to_uppercase()]);
    assert!(reset.err.contains(&format!("deleted the enrollment of {MOCK_EMAIL} (")), "{reset:?}");
    assert_eq!(pending.enter(&replicas, 0, &code(&key, 1)).await.status, 400);
    assert!(cli.fails(&["user", "reset-totp", MOCK_EMAIL]).contains("has not enrolled"));
    assert!(authorize(&mut user.browser, &replicas).await.location.contains("/test/login"));
    assert_eq!(refresh_tokens(&replicas, 0, "app", &refreshed["refresh_token"]).await.status, 400);
    assert_ne!(Login::start(&replicas).await.offered_key().unwrap(), key);

    wait_audit_line(&replicas, &["authenticator app of", MOCK_EMAIL]);
    wait_audit_line(&replicas, &["TOTP_WRONG", MOCK_EMAIL]);
    wait_audit_line(&replicas, &["ResetTotp"]);
    assert!(!replicas.log_text(0).contains(&key) && !cli.ok(&["audit", "list"]).contains(&key));
}

#[tokio::test]
async fn three_replicas_accept_a_code_once_and_five_guesses_in_all() {
    let replicas = start_provider(3).await;
    let key = enrolled(&replicas).await;
    let at_once = async |logins: usize, code: &str| {
        let mut started = Vec::new();
        for _ in 0..logins {
            started.push(Login::start(&replicas).await);
        }
        let entered = started.iter_mut().enumerate().map(|(at, it)| it.enter(&replicas, at, code));
        let mut statuses: Vec<u16> = join_all(entered).await.iter().map(|it| it.status).collect();
        statuses.sort_unstable();
        statuses
    };

    // Without the password, a stranger's codes do not count.
    let mut stranger = Browser::default();
    let url = authorize(&mut stranger, &replicas).await.location;
    for _ in 0..6 {
        let form = [("login", "admin"), ("ticket", "made-up"), ("code", "000000")];
        assert_eq!(stranger.post(&url, &form).await.status, 400);
    }

    assert_eq!(at_once(3, &code(&key, 1)).await, [303, 401, 401]);
    assert_eq!(at_once(4, "12345").await, [401; 4]);
    assert_eq!(at_once(3, "12345").await, [429; 3]);
    assert_eq!(at_once(3, &code(&key, 1)).await, [429; 3]);
    assert!(Login::start(&replicas).await.page.body.contains("Try again in one minute"));
    let description = root_cli(&replicas, 0).ok(&["user", "describe", MOCK_EMAIL]);
    assert!(description.contains("5 wrong one-time codes block it"), "{description}");
}

#[tokio::test]
async fn an_enrollment_survives_the_rotation_of_the_data_key() {
    let folder = tempfile::tempdir().unwrap();
    let [current, previous] = ["current", "previous"].map(|name| folder.path().join(name));
    let mut replicas = start_provider_with_key(1, &current, &[]).await;
    let key = enrolled(&replicas).await;

    replicas.kill(0);
    std::fs::rename(&current, &previous).unwrap();
    std::fs::write(&current, "a new data key of more than thirty-two bytes").unwrap();
    let mut command = replicas.command(0);
    replicas.launch_command(0, command.arg("--previous-data-key-file").arg(&previous));
    replicas.wait_ready();
    let report = root_cli(&replicas, 0).run(&["data-key", "reencrypt"]);
    assert!(report.out.contains("keys of authenticator apps"), "{report:?}");
    replicas.kill(0);
    replicas.launch(0);
    replicas.wait_ready();

    assert_eq!(Login::start(&replicas).await.enter(&replicas, 0, &code(&key, 1)).await.status, 303);
}

#[tokio::test]
async fn doctor_names_a_connector_that_admits_the_same_users_without_a_code() {
    let replicas = start_provider(1).await;
    enrolled(&replicas).await;
    for (id, config) in [
        ("any", "{}"),
        ("same", r#"{"allowedEmailDomains": ["kilgore.trout"]}"#),
        ("apart", r#"{"allowedEmailDomains": ["b.example"]}"#),
    ] {
        create_connector(&replicas.client(0), id, "mockCallback", config).await;
    }
    let report = root_cli(&replicas, 0).run(&["doctor"]).out;
    let named =
        ["any", "same", "apart"].map(|id| report.contains(&format!("Connector {id} admits")));
    assert_eq!(named, [true, true, false], "{report}");
}

#[tokio::test]
async fn the_setting_is_rejected_where_it_would_not_be_enforced() {
    let refusal = |cli: &Cli, document: &str| {
        let ran = cli.run_with(&["idp", "create-connector"], document);
        assert_ne!(ran.code, 0, "{ran:?}");
        ran.err
    };
    let (_folder, setup) = setup_with_data_key();
    let replicas = start_setup_with_auth(1, setup).await;
    let cli = root_cli(&replicas, 0);
    for (from, to, reason) in [
        ("requireTOTP", "requireTOPT", "write requireTOTP: true"),
        ("requireTOTP", "requireMFA", "write requireTOTP: true"),
        ("true", "'yes'", "true or false"),
        ("mockPassword", "mockCallback", "does not support it"),
    ] {
        let error = refusal(&cli, &STRICT.replace(from, to));
        assert!(error.contains(reason), "{error}");
    }

    let keyless = start_setup_with_auth(1, Setup::with_flags(&["--allow-mock-connectors"])).await;
    assert!(refusal(&root_cli(&keyless, 0), STRICT).contains("data-key-file"));
}

#[tokio::test]
async fn a_code_raises_no_copied_cookie_and_a_reload_is_no_attempt() {
    let replicas = start_provider(1).await;
    let mut user = Login::start(&replicas).await;
    let mut copy = user.browser.clone();
    let key = enrolled(&replicas).await;

    user.url = authorize(&mut user.browser, &replicas).await.location;
    user.page = user.browser.post(&user.url, &[("login", "admin"), ("password", "password")]).await;
    assert_eq!(user.enter(&replicas, 0, "12345").await.status, 401);
    for _ in 0..5 {
        assert_eq!(user.enter(&replicas, 0, "12345").await.status, 200);
    }
    let mut grouped = code(&key, 1);
    grouped.insert(3, '-');
    assert_eq!(user.enter(&replicas, 0, &grouped).await.status, 303);
    assert!(authorize(&mut copy, &replicas).await.location.contains("/test/login"));

    let cli = root_cli(&replicas, 0);
    cli.ok_with(
        &["idp", "update-connector"],
        &STRICT.replace("true", "false").replace("n: 1", "n: 2"),
    );
    assert!(cli.run(&["doctor"]).out.contains("Users of connector test have enrolled"));
}
