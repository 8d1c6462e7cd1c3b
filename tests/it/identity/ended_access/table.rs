//! The table in `docs/guides/remove-access.md`: each way to end access, each credential, each
//! kind of connector.

use serde_json::Value;

use super::site::{Site, Source};
use crate::identity::saml::idp::Idp;
use crate::support::auth::who_am_i;
use crate::support::mock_oidc_provider::MockOidcProvider;
use crate::support::provider::{Browser, claims, userinfo};
use crate::support::replicas;

#[derive(Clone, Copy, Debug)]
enum Way {
    Nothing,
    Logout,
    RevokeSession,
    Displace,
    DeleteConnector,
    RevokeSessionsOfUser,
    RevokeUser,
    Lock,
}

const ALL: &[&str] = &[
    "session",
    "code",
    "access token",
    "refresh token",
    "console",
    "ID token at Muster",
    "token",
    "ID token at a cluster",
];
const AFTER_BROWSER: &[&str] = &["token", "ID token at a cluster"];
const AFTER_ALL_SESSIONS: &[&str] = &["ID token at a cluster"];

/// What still works after each way, and whether the user's other browser stays signed in.
const TABLE: [(Way, &[&str], bool); 8] = [
    (Way::Displace, AFTER_BROWSER, true),
    (Way::Nothing, ALL, true),
    (Way::Logout, AFTER_BROWSER, true),
    (Way::RevokeSession, AFTER_BROWSER, true),
    (Way::DeleteConnector, &[], false),
    (Way::RevokeSessionsOfUser, &[], false),
    (Way::RevokeUser, AFTER_ALL_SESSIONS, false),
    (Way::Lock, &[], false),
];

/// All that a user has got in one browser.
struct Credentials {
    browser: Browser,
    code: String,
    tokens: Value,
    token: String,
}

impl Credentials {
    async fn get(site: &Site) -> Credentials {
        let mut browser = Browser::default();
        let tokens = site.log_in(&mut browser).await;
        site.browse(&mut browser, &format!("{}/console/sign-in/provider", site.pages)).await;
        let (code, token) =
            (site.silent_code(&mut browser).await, site.exchange(&tokens).await.unwrap());
        Credentials { browser, code, tokens, token }
    }

    async fn has_console(&mut self, site: &Site) -> bool {
        let page = self.browser.get(&format!("{}/console", site.pages)).await;
        !page.location.contains("/sign-in")
    }

    async fn working(&mut self, site: &Site) -> Vec<&'static str> {
        let works = [
            !site.silent_code(&mut self.browser).await.is_empty(),
            site.redeem(&self.code).await["id_token"].is_string(),
            userinfo(&site.replicas, 0, &self.tokens["access_token"]).await.status == 200,
            site.refresh(&self.tokens).await["id_token"].is_string(),
            self.has_console(site).await,
            site.exchange(&self.tokens).await.is_some(),
            who_am_i(&site.replicas.client(0), &self.token).await.is_ok(),
            site.cluster_accepts(&self.tokens).await,
        ];
        ALL.iter().zip(works).filter_map(|(name, works)| works.then_some(*name)).collect()
    }
}

async fn end(way: Way, site: &Site, id_token: &Value) {
    let user = claims(id_token);
    let (email, session) =
        (user["email"].as_str().unwrap().to_uppercase(), user["sid"].as_str().unwrap());
    let run = |words: &[&str]| drop(site.admin.ok(words));
    match way {
        Way::Nothing => (),
        Way::Logout => {
            let form = [("id_token_hint", id_token.as_str().unwrap())];
            Browser::default().post(&site.url("/logout"), &form).await;
        }
        Way::RevokeSession => run(&["user", "session", "revoke", session]),
        Way::Displace => {
            for _ in 1..muster_state::limits::SESSIONS_PER_USER_MAX {
                site.log_in(&mut Browser::default()).await;
            }
        }
        Way::DeleteConnector => {
            run(&["idp", "delete-connector", "company", "--yes"]);
            site.create_connector().await;
        }
        Way::RevokeSessionsOfUser => run(&["user", "session", "revoke", "--user", &email]),
        Way::RevokeUser => run(&["auth", "revoke", "--user", &email]),
        Way::Lock => {
            run(&["user", "lock", &email]);
            run(&["user", "unlock", &email]);
        }
    }
}

async fn check_table(source: Source) {
    let site = Site::start(1, source).await;
    for (way, working, keeps_other) in TABLE {
        // Before the finalization, this command cannot end ID tokens, and exits with 7.
        if matches!(way, Way::RevokeSessionsOfUser) && replicas::is_deferred() {
            continue;
        }
        let (mut own, mut other) = (Credentials::get(&site).await, Credentials::get(&site).await);
        end(way, &site, &own.tokens["id_token"]).await;
        assert_eq!(own.working(&site).await, working, "{way:?}");
        let has_session = !site.silent_code(&mut other.browser).await.is_empty();
        assert_eq!([has_session, other.has_console(&site).await], [keeps_other; 2], "{way:?}");
    }
}

#[tokio::test]
async fn with_a_password() {
    check_table(Source::Password).await;
}

#[tokio::test]
async fn with_oauth2() {
    check_table(Source::Oauth2(MockOidcProvider::start())).await;
}

#[tokio::test]
async fn with_saml() {
    check_table(Source::Saml(Box::new(Idp::new()), vec!["staff"])).await;
}
