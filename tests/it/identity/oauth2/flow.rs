//! What all types share: errors, refreshes, checks, paging and restrictions.

use muster_identity::connectors::{Connector, ConnectorError};
use serde_json::{Value, json};
use url::Url;

use super::server::{RefreshTokens, Reply, Server, TokenEndpoint};
use super::{
    ALL, Fixture, NOTHING, OPTIONS, assert_error, callback, github, google, microsoft, others,
};
use crate::support::provider::{
    Browser, authorization_query, claims, create_connector, encode_form, login_url, redeem_code,
    refresh_tokens, start_provider,
};

fn all_types() -> [Fixture; 9] {
    [
        github::fixture(),
        google::fixture(),
        microsoft::fixture(),
        others::bitbucket(),
        others::generic(),
        others::gitea(),
        others::gitlab(),
        others::linkedin(),
        others::openshift(),
    ]
}

#[tokio::test]
async fn refresh_survives_outages_and_ends_with_the_grant() {
    let none = json!({});
    for it in all_types() {
        let kind = it.kind;
        assert_eq!(it.sign_in_for(&none, NOTHING).await.unwrap().connector_data, None, "{kind}");
        let mut user = it.sign_in(&none).await.unwrap();
        for status in [429, 503] {
            it.server.state().outage = Some(Reply::text(status, "later"));
            let result = it.refresh(&none, &user).await;
            assert!(matches!(result, Err(ConnectorError::Unavailable(_))), "{kind}: {result:?}");
        }
        it.server.state().outage = None;
        user = it.refresh(&none, &user).await.unwrap().expect(kind);
        if it.server.state().endpoint.refresh_tokens != RefreshTokens::None {
            it.server.expire_access_token();
            let wrong = it.refresh(&json!({"clientSecret": "wrong"}), &user).await;
            assert_error(wrong, "clientID or clientSecret is wrong");
            for _ in 0..2 {
                it.server.expire_access_token();
                user = it.refresh(&none, &user).await.unwrap().expect(kind);
            }
        }
        it.server.revoke_tokens();
        assert_eq!(it.refresh(&none, &user).await, Ok(None), "{kind}");
    }
}

#[tokio::test]
async fn rotated_token_is_kept_when_the_api_fails_but_the_identity_only_once() {
    let (it, config) = (others::gitlab(), json!({"groupPrefix": "lab:"}));
    let user = it.sign_in(&config).await.unwrap();
    let outage = Some(Reply::text(502, ""));
    it.server.expire_access_token();
    it.server.state().outage.clone_from(&outage);
    let kept = it.refresh(&config, &user).await.unwrap().unwrap();
    assert_eq!(kept.groups, user.groups);
    assert_error(it.refresh(&config, &kept).await, "unavailable");

    it.server.state().outage = None;
    it.server.expire_access_token();
    it.server.json("/oauth/userinfo", &json!({"groups": ["new"]}));
    let mut user = it.refresh(&config, &kept).await.unwrap().unwrap();
    assert_eq!(user.groups, ["lab:new"]);

    it.server.state().outage = outage;
    it.server.expire_access_token();
    user = it.refresh(&config, &user).await.unwrap().unwrap();
    it.server.expire_access_token();
    assert_error(it.refresh(&config, &user).await, "unavailable");
}

#[tokio::test]
async fn refresh_rejects_blocked_and_other_users() {
    let (it, none) = (others::gitlab(), json!({}));
    let user = it.sign_in(&none).await.unwrap();
    it.server.json("/api/v4/user", &json!({"id": 8, "username": "bob", "email": "b@example.com"}));
    assert_eq!(it.refresh(&none, &user).await, Ok(None));
    it.server.reply("/api/v4/user", Reply::text(403, "<html>firewall</html>"));
    assert_error(it.refresh(&none, &user).await, "returned HTTP status 403");
    let blocked = json!({"message": "403 Forbidden - Your account has been blocked."});
    it.server.reply("/api/v4/user", Reply::json(403, &blocked));
    it.server.expire_access_token();
    assert_error(it.refresh(&none, &user).await, "denied: the account is blocked");
}

#[tokio::test]
async fn checks_name_the_cause() {
    for it in all_types() {
        let kind = it.kind;
        assert_eq!(it.check(&json!({})).await, "", "{kind}");
        let error = it.check(&json!({"redirectURI": "https://other.example/callback"})).await;
        assert!(error.ends_with("but must be https://muster.example/dex/callback"), "{error}");
        if kind != "openshift" {
            let error = it.check(&json!({"clientSecret": "wrong"})).await;
            assert!(error.contains("clientID or clientSecret is wrong"), "{kind}: {error}");
            let unknown = callback(&[("code", "unknown")], ALL);
            let result = it.connector(&json!({})).handle_callback(unknown).await;
            assert_eq!(result, Err(ConnectorError::CodeRejected), "{kind}");
        }
    }
    let it = others::generic();
    for key in ["tokenURL", "userInfoURL"] {
        let error = it.check(&json!({key: format!("{}/wrong?key=secret", it.server.url)})).await;
        assert!(error.ends_with("/wrong returned HTTP status 404: check the connector's URLs"));
    }
    it.server.open_route("/token", |_| Reply::text(200, "<html>"));
    assert!(it.check(&json!({})).await.contains("not the expected JSON"));
    it.server.open_route("/token", |_| Reply::text(301, "").header("location", "/other"));
    assert!(it.check(&json!({})).await.contains("redirects are not followed"));
}

#[tokio::test]
async fn callback_errors_blame_the_user_the_client_or_the_provider() {
    let connector = others::gitlab().connector(&json!({}));
    for (query, expected) in [
        (("error", "access_denied"), "sign-in denied"),
        (("error", "<unknown>"), "sign-in denied"),
        (("error", "invalid_scope"), "configuration: the identity provider returned invalid_scope"),
        (("error", "temporarily_unavailable"), "is unavailable"),
        (("state", "only"), "no authorization code"),
    ] {
        assert_error(connector.handle_callback(callback(&[query], ALL)).await, expected);
    }
}

#[tokio::test]
async fn common_restrictions_apply_without_the_scope_groups() {
    for it in all_types() {
        it.assert_denied(&json!({"allowedEmailDomains": ["example.org"]})).await;
    }
    let it = others::gitlab();
    let config = json!({"allowedGroups": ["dev"], "groupPrefix": "lab:"});
    assert_eq!(it.sign_in_for(&config, NOTHING).await.unwrap().groups, ["lab:dev"]);
    it.assert_denied(&json!({"allowedGroups": ["other"]})).await;
    others::linkedin().assert_invalid(&json!({"allowedGroups": ["dev"]}), "allowedGroups");
}

#[tokio::test]
async fn lists_and_responses_have_limits_and_tokens_stay_at_their_server() {
    let (it, config) = (github::fixture(), json!({"loadAllGroups": true}));
    let other = Server::start(TokenEndpoint::standard("/token"));
    let link_to =
        |url: &str| Reply::text(200, "[]").header("link", &format!("<{url}>; rel=\"next\""));
    it.server.reply("/api/user/teams", link_to(&other.url));
    assert_error(it.sign_in(&config).await, "on another server");
    it.server.reply("/api/user/teams", Reply::text(302, "").header("location", &other.url));
    assert_error(it.sign_in(&config).await, "redirects are not followed");
    assert_eq!(other.state().requests.len(), 0);

    it.server.reply("/api/user/teams", link_to("/api/user/teams"));
    assert_error(it.sign_in(&config).await, "too many pages");
    it.server.reply("/api/user/teams", Reply::text(200, &" ".repeat(5 << 20)));
    assert_error(it.sign_in(&config).await, "too large");
}

#[test]
fn invalid_settings_are_rejected() {
    let it = github::fixture();
    it.assert_invalid(&json!({"clientID": ""}), "no clientID supplied");
    it.assert_invalid(&json!({"rootCA": "/etc/ca.pem"}), "rootCA must be PEM");
    it.assert_invalid(&json!({"apiURL": ""}), "must be set together");
    it.assert_invalid(&json!({"apiURL": "file:///etc"}), "http or https");
    others::generic().assert_invalid(&json!({"tokenURL": ""}), "tokenURL must be an http");
}

#[tokio::test]
async fn application_gets_tokens_until_the_user_leaves_the_organization() {
    let (replicas, it) = (start_provider(1).await, github::fixture());
    let config = it.config(&json!({"orgs": [{"name": "acme"}]})).to_string();
    create_connector(&replicas.client(0), "github", "github", &config).await;
    let query = authorization_query("app", "openid email groups offline_access", &[]);
    let mut browser = Browser::default();
    let redirect = browser.get(&login_url(&replicas, "github", &query)).await;
    let (code, state) =
        (it.server.authorize(&redirect.location), redirect.query_parameter("state"));
    let mut back = Url::parse(&redirect.query_parameter("redirect_uri")).unwrap();
    back.set_query(Some(&encode_form(&[("code", &code), ("state", &state)])));
    let code = browser.get(back.as_str()).await.query_parameter("code");
    let tokens = redeem_code(&replicas, 0, "app", &code).await.json();
    let user = claims(&tokens["id_token"]);
    assert_eq!(user["sub"], "CgE3EgZnaXRodWI", "as in Dex");
    assert_eq!(user["email"], "ann@example.com");
    assert_eq!(user["groups"], json!(["acme:Data Team", "acme:Ops"]));

    let refresh =
        async |tokens: &Value| refresh_tokens(&replicas, 0, "app", &tokens["refresh_token"]).await;
    it.server.state().outage = Some(Reply::text(403, "").header("x-ratelimit-remaining", "0"));
    assert_eq!(refresh(&tokens).await.status, 503);
    it.server.state().outage = None;
    it.server.expire_access_token();
    let tokens = refresh(&tokens).await.json();
    assert_eq!(claims(&tokens["id_token"])["groups"], user["groups"]);
    it.server.reply("/api/orgs/acme/members/ann", Reply::text(404, ""));
    assert_eq!(refresh(&tokens).await.json()["error"], "invalid_grant");
}

#[test]
fn connectors_that_admit_strangers_have_a_fault() {
    let (orgs, domains) = (json!([{"name": "a"}]), json!({"allowedEmailDomains": "example.com"}));
    for (kind, setting, value, domains_suffice) in [
        ("github", "orgs", &orgs, true),
        ("gitea", "orgs", &orgs, true),
        ("gitlab", "groups", &json!(["a"]), true),
        ("bitbucket-cloud", "teams", &json!(["a"]), true),
        ("linkedin", "allowedEmailDomains", &json!(["example.com"]), true),
        ("google", "hostedDomains", &json!(["example.com"]), false),
        ("microsoft", "tenant", &json!("example.com"), false),
    ] {
        let faults = |mut config: Value| {
            config["clientID"] = json!("id");
            if kind == "microsoft" {
                config["groupNameFormat"] = json!("id");
            }
            Connector::new(kind, &config, &OPTIONS).unwrap().faults().join("\n")
        };
        assert!(faults(json!({})).contains(&format!(": set {setting}")), "{kind}");
        assert_eq!(faults(json!({setting: value})), "", "{kind}");
        assert_eq!(faults(domains.clone()).is_empty(), domains_suffice, "{kind}");
    }
    assert!(others::gitlab().connector(&json!({"allowedGroups": "a"})).faults().is_empty());
}

#[tokio::test]
async fn unconfirmed_gitlab_users_are_denied_and_odd_names_are_not() {
    let (it, none) = (others::gitlab(), json!({}));
    let mut account = json!({
        "id": 7, "username": "ann", "name": "Ann\tLee", "email": "ann@example.com",
        "confirmed_at": "2020-01-01T00:00:00Z",
    });
    it.server.json("/api/v4/user", &account);
    it.server.json("/oauth/userinfo", &json!({"groups": ["dev", "a\nb"]}));
    let user = it.sign_in(&none).await.unwrap();
    for user in [&user, &it.refresh(&none, &user).await.unwrap().unwrap()] {
        assert_eq!((&*user.username, &*user.groups.join(" ")), ("Ann Lee", "dev"));
    }
    account["confirmed_at"] = Value::Null;
    it.server.json("/api/v4/user", &account);
    it.assert_denied(&none).await;
}
