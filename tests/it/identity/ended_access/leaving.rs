//! The ordinary ways to end access, as users and administrators type them.

use muster_base::runtime::clock::{Clock as _, SystemClock, to_message};

use super::accounts::{set_user, start};
use super::site::Site;
use crate::support::auth::{ROOT_TOKEN, use_token, who_am_i};
use crate::support::cli::Cli;
use crate::support::mock_oidc_provider::MockOidcProvider;
use crate::support::provider::Browser;

/// Returns a token for Muster of `NAME@example.com`.
async fn sign_in(site: &Site, provider: &MockOidcProvider, name: &str) -> String {
    set_user(provider, name, &format!("{name}@example.com"), true);
    site.exchange(&site.log_in(&mut Browser::default()).await).await.unwrap()
}

fn cli_with(site: &Site, token: &str) -> Cli {
    let cli = Cli::connected(&site.replicas.pachd_address(0));
    use_token(&cli, token);
    cli
}

async fn is_valid(site: &Site, token: &str) -> bool {
    who_am_i(&site.replicas.client(0), token).await.is_ok()
}

#[tokio::test]
async fn a_token_lasts_12_hours_if_no_directory_is_followed() {
    let (site, provider) = start(1).await;
    let token = sign_in(&site, &provider, "ann").await;
    let expiry = who_am_i(&site.replicas.client(0), &token).await.unwrap().expiration.unwrap();
    let now = to_message(SystemClock.now()).seconds;
    assert!(expiry.seconds <= now + 12 * 3600 + 60);
}

#[tokio::test]
async fn logout_revokes_only_the_token_of_a_user() {
    let (site, provider) = start(1).await;
    let ann = sign_in(&site, &provider, "ann").await;
    let robot = site.admin.ok(&["auth", "get-robot-token", "ci", "--quiet"]);
    for (token, stays_valid) in
        [(&*ann, false), (&*ann, false), (robot.trim(), true), (ROOT_TOKEN, true)]
    {
        cli_with(&site, token).ok(&["logout"]);
        assert_eq!(is_valid(&site, token).await, stays_valid);
    }
}

#[tokio::test]
async fn signing_out_of_the_console_ends_the_session_at_the_provider() {
    let (site, provider) = start(1).await;
    set_user(&provider, "ann", "ann@example.com", true);
    let mut browser = Browser::default();
    let console = format!("{}/console", site.pages);
    site.browse(&mut browser, &format!("{console}/sign-in/provider")).await;
    assert!(!site.silent_code(&mut browser).await.is_empty());

    let page = site.browse(&mut browser, &console).await.body;
    let (_, rest) = page.split_once(r#"name="form-token" value=""#).unwrap();
    let form = [("form-token", rest.split('"').next().unwrap())];
    browser.post(&format!("{console}/sign-out"), &form).await;
    assert_eq!(site.silent_code(&mut browser).await, "");
}

#[tokio::test]
async fn users_list_and_end_only_their_own_sessions() {
    let (site, provider) = start(1).await;
    let (ann, bob) =
        (sign_in(&site, &provider, "ann").await, sign_in(&site, &provider, "bob").await);
    let (as_ann, as_bob) = (cli_with(&site, &ann), cli_with(&site, &bob));
    let sessions = |cli: &Cli| cli.ok(&["user", "session", "list", "-o", "name"]);
    let (of_ann, of_bob) = (sessions(&as_ann), sessions(&as_bob));
    assert!(of_ann.lines().count() == 1 && of_ann != of_bob, "{of_ann}");

    as_ann.fails(&["user", "session", "list", "--user", "bob@example.com"]);
    as_ann.fails(&["user", "session", "revoke", "--user", "bob@example.com"]);
    as_ann.fails(&["user", "session", "revoke", of_ann.trim(), of_bob.trim()]);
    as_ann.ok(&["user", "session", "revoke", of_ann.trim()]);
    assert_eq!(sessions(&site.admin), of_bob);
    let own = as_ann.run(&["user", "session", "revoke", "--user", "ann@example.com"]);
    assert!(own.code == 7 && own.err.contains("an earlier ID token"), "{own:?}");
    assert_eq!([is_valid(&site, &ann).await, is_valid(&site, &bob).await], [false, true]);
}

#[tokio::test]
async fn an_administrator_revokes_one_token_by_its_id() {
    let (site, provider) = start(1).await;
    site.admin.ok(&["auth", "set", "enterprise", "robotUser", "user:ann@example.com"]);
    let ann = cli_with(&site, &sign_in(&site, &provider, "ann").await);
    let [by_ann, by_root] =
        [&ann, &site.admin].map(|cli| cli.ok(&["auth", "get-robot-token", "ci", "--quiet"]));

    let list = [
        "access",
        "token",
        "list",
        "--owner=robot:ci",
        "--created-by=ANN@example.com",
        "-o",
        "name",
    ];
    let id = site.admin.ok(&list);
    assert_eq!(id.lines().count(), 1, "{id}");
    let revoke = ["access", "token", "revoke", id.trim()];
    ann.fails(&list);
    ann.fails(&revoke);

    assert_eq!(site.admin.ok(&revoke), "revoked a token of robot:ci\n");
    assert_eq!(
        [is_valid(&site, by_ann.trim()).await, is_valid(&site, by_root.trim()).await],
        [false, true]
    );
    assert!(site.admin.fails(&revoke).contains("no valid token has this ID"));
    assert_eq!(site.admin.ok(&["access", "token", "list", "--owner=pach:root", "-o", "name"]), "");
}

#[tokio::test]
async fn the_checklist_of_a_lock_has_commands_that_empty_it() {
    let (site, provider) = start(1).await;
    site.admin.ok(&["auth", "set", "enterprise", "robotUser", "user:ann@example.com"]);
    let ann = cli_with(&site, &sign_in(&site, &provider, "ann").await);
    let [by_ann, by_root] =
        [&ann, &site.admin].map(|cli| cli.ok(&["auth", "get-robot-token", "ci", "--quiet"]));
    assert!(site.admin.ok(&["user", "lock", "ann@example.com"]).contains("a token of robot:ci"));
    assert!(is_valid(&site, by_ann.trim()).await);

    let commands = || {
        // The release gives the lock another name.
        let name = site.admin.ok(&["user", "list-locks", "-o", "name"]);
        let shown = site.admin.ok(&["user", "describe-lock", name.trim(), "-o", "json"]);
        let shown: serde_json::Value = serde_json::from_str(&shown).unwrap();
        let items = shown["remaining"]["items"].as_array().unwrap().iter();
        items.map(|item| item["command"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(commands().len(), 2);
    for command in commands() {
        let consent = command.contains("release").then_some("--yes");
        site.admin.ok(&command.split(' ').skip(1).chain(consent).collect::<Vec<_>>());
    }
    assert!(commands().is_empty());
    assert_eq!(
        [is_valid(&site, by_ann.trim()).await, is_valid(&site, by_root.trim()).await],
        [false, true]
    );
    assert!(!site.admin.ok(&["access", "list", "--findings"]).contains("ann@"));
}

#[tokio::test]
async fn a_command_that_ends_no_access_exits_with_7() {
    let (site, provider) = start(1).await;
    let ann = sign_in(&site, &provider, "ann").await;
    for command in ["user lock", "user describe-lock", "user session revoke --user"] {
        let words: Vec<&str> = command.split(' ').chain(["anne@example.com"]).collect();
        assert_eq!(site.admin.run(&words).code, 7, "{command}");
    }
    assert!(site.admin.ok(&["user", "list-locks"]).contains("anne@example.com"));
    site.admin.ok(&["auth", "revoke", "--user", "user:anne@example.com"]);
    site.admin.ok(&["user", "unlock", "anne@example.com"]);
    assert!(is_valid(&site, &ann).await);
}

#[tokio::test]
async fn the_users_of_a_deleted_connector_have_no_roles_through_groups() {
    let (site, provider) = start(1).await;
    set_user(&provider, "ann", "ann@example.com", true);
    provider.update(|state| state.claims["groups"] = serde_json::json!(["staff"]));
    site.exchange(&site.log_in(&mut Browser::default()).await).await.unwrap();
    site.admin.ok(&["auth", "set", "enterprise", "debugger", "group:staff"]);
    let review = || site.admin.ok(&["access", "list", "-o", "csv"]);
    assert!(review().contains("user:ann@example.com"), "{}", review());

    site.admin.ok(&["connector", "delete", "company", "--yes"]);
    assert!(!review().contains("user:ann@example.com"), "{}", review());
}

#[tokio::test]
async fn logout_ends_the_session_of_the_browser_that_made_the_token() {
    let (site, provider) = start(1).await;
    set_user(&provider, "ann", "ann@example.com", true);
    let (mut own, mut other) = (Browser::default(), Browser::default());
    site.log_in(&mut other).await;
    let token = site.exchange(&site.log_in(&mut own).await).await.unwrap();

    cli_with(&site, &token).ok(&["logout"]);
    assert_eq!(site.silent_code(&mut own).await, "");
    assert_ne!(site.silent_code(&mut other).await, "");
}

#[tokio::test]
async fn signing_out_of_a_console_with_a_token_ends_the_session_of_that_browser() {
    let (site, provider) = start(1).await;
    set_user(&provider, "ann", "ann@example.com", true);
    let mut browser = Browser::default();
    site.log_in(&mut browser).await;

    for (page, form) in [("/sign-in", "sign-in"), ("", "sign-out")] {
        let page = browser.get(&format!("{}/console{page}", site.pages)).await;
        let fields = [("form-token", &*page.field("form-token")), ("token", ROOT_TOKEN)];
        assert_eq!(
            browser.post(&format!("{}/console/{form}", site.pages), &fields).await.status,
            303
        );
    }
    assert_eq!(site.silent_code(&mut browser).await, "");
}
