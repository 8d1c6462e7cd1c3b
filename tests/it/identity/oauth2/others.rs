//! The types `gitlab`, `gitea`, `bitbucket-cloud`, `linkedin`, `openshift` and `oauth`.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde_json::{Value, json};

use super::server::{RefreshTokens, Reply, Server, TokenEndpoint};
use super::{ALL, Fixture, NOTHING, assert_error, login_request, names};

pub(super) fn gitlab() -> Fixture {
    let server = Server::start(TokenEndpoint::standard("/oauth/token"));
    let user = json!({"id": 7, "username": "ann", "name": "Ann", "email": "ann@example.com", "state": "active"});
    server.json("/api/v4/user", &user);
    let info = json!({
        "groups": ["dev", "dev/api", "developers"],
        "https://gitlab.org/claims/groups/owner": ["dev/api"],
        "https://gitlab.org/claims/groups/developer": ["dev"],
    });
    server.json("/oauth/userinfo", &info);
    Fixture { kind: "gitlab", urls: json!({"baseURL": server.url}), server }
}

#[tokio::test]
async fn gitlab_groups_have_paths_and_roles() {
    let it = gitlab();
    let user = it.sign_in(&json!({})).await.unwrap();
    assert_eq!(names(&user), ["7", "Ann", "ann", "ann@example.com"]);
    assert_eq!(user.groups, ["dev", "dev/api", "developers"]);
    let config = json!({"useLoginAsID": true, "groups": ["dev", "other"]});
    let user = it.sign_in_for(&config, NOTHING).await.unwrap();
    assert_eq!((&*user.user_id, user.groups.join(" ").as_str()), ("ann", "dev"));
    it.assert_denied(&json!({"groups": ["other"]})).await;

    let mut config = json!({"getGroupsPermission": true});
    let expected = ["dev", "dev/api", "developers", "dev:developer", "dev/api:owner"];
    assert_eq!(it.groups(&config).await, expected);
    let groups = [(4, "parent-of-a-project"), (1, "dev/web"), (2, "docs"), (3, "hidden")];
    let groups = groups.map(|it| json!({"id": it.0, "full_path": it.1}));
    it.server.route("/api/v4/groups", move |request| {
        let first = usize::from(request.query.contains_key("min_access_level"));
        Reply::json(200, &json!(request.page(&groups[first..], 2).0))
    });
    it.server.json("/api/v4/groups/2/members/all/7", &json!({"access_level": 20}));
    config["inheritedGroups"] = json!(true);
    let expected = ["dev/web", "docs", "hidden", "dev/web:developer", "docs:reporter"];
    assert_eq!(it.groups(&config).await, expected);
    let (path, parameters) = it.authorization(&config, login_request(ALL)).await;
    assert_eq!((&*path, &*parameters["scope"]), ("/oauth/authorize", "read_user openid read_api"));
}

pub(super) fn gitea() -> Fixture {
    let server = Server::start(TokenEndpoint {
        wrong_client: Reply::error(400, "unauthorized_client", "invalid client secret"),
        wrong_code: Reply::error(400, "unauthorized_client", "client is not authorized"),
        wrong_refresh_token: Reply::error(400, "unauthorized_client", "token was already used"),
        ..TokenEndpoint::standard("/git/login/oauth/access_token")
    });
    let user = json!({"id": 7, "login": "ann", "full_name": "", "email": "ann@example.com"});
    server.json("/git/api/v1/user", &user);
    let teams = [("acme", "data"), ("acme", "ops"), ("club", "Owners")];
    let teams = teams.map(|it| json!({"organization": {"username": it.0}, "name": it.1}));
    server.list("/git/api/v1/user/teams", teams.to_vec());
    Fixture { kind: "gitea", urls: json!({"baseURL": format!("{}/git/", server.url)}), server }
}

#[tokio::test]
async fn gitea_admits_listed_organizations_and_teams() {
    let it = gitea();
    let user = it.sign_in(&json!({})).await.unwrap();
    assert_eq!(names(&user), ["7", "ann@example.com", "ann", "ann@example.com"]);
    assert_eq!(user.groups.len(), 0);
    let expected = ["acme", "acme:data", "acme:ops", "club", "club:Owners"];
    assert_eq!(it.groups(&json!({"loadAllGroups": true})).await, expected);
    assert_eq!(it.groups(&json!({"orgs": [{"name": "club"}]})).await, ["club"]);
    let config = json!({"orgs": [{"name": "acme", "teams": ["ops"]}]});
    assert_eq!(it.groups(&config).await, ["acme", "acme:ops"]);
    it.assert_denied(&json!({"orgs": [{"name": "acme", "teams": ["Owners"]}]})).await;
    it.assert_denied(&json!({"orgs": [{"name": "other"}]})).await;
}

pub(super) fn bitbucket() -> Fixture {
    let server = Server::start(TokenEndpoint {
        wants_secret_in_header: true,
        has_pkce: false,
        wrong_client: Reply::error(400, "unauthorized_client", "Invalid OAuth client credentials"),
        wrong_refresh_token: Reply::error(400, "invalid_request", "Invalid refresh_token"),
        ..TokenEndpoint::standard("/site/oauth2/access_token")
    });
    server.json("/2.0/user", &json!({"uuid": "{1-2}", "username": "ann"}));
    set_bitbucket_address(&server, true);
    let workspaces = ["acme", "club"].map(|slug| json!({"workspace": {"slug": slug}}));
    server.route("/2.0/user/workspaces", move |request| {
        let (values, next) = request.page(&workspaces, 1);
        Reply::json(200, &json!({"values": values, "next": next}))
    });
    server.json("/2.0/user/workspaces/acme/permission", &json!({"permission": "owner"}));
    let urls = json!({"baseURL": server.url, "apiURL": format!("{}/2.0", server.url)});
    Fixture { kind: "bitbucket-cloud", server, urls }
}

fn set_bitbucket_address(server: &Server, is_confirmed: bool) {
    let other = json!({"email": "ann@example.net", "is_primary": false, "is_confirmed": true});
    let primary =
        json!({"email": "ann@example.com", "is_primary": true, "is_confirmed": is_confirmed});
    server.json("/2.0/user/emails", &json!({"values": [other, primary]}));
}

#[tokio::test]
async fn bitbucket_groups_are_workspaces() {
    let it = bitbucket();
    let user = it.sign_in(&json!({"getWorkspacePermissions": true})).await.unwrap();
    assert_eq!(names(&user), ["{1-2}", "ann", "", "ann@example.com"]);
    assert_eq!(user.groups, ["acme", "club", "acme:owner"]);
    assert_eq!(it.groups(&json!({"teams": ["club"]})).await, ["club"]);
    it.assert_denied(&json!({"teams": ["other"]})).await;
    set_bitbucket_address(&it.server, false);
    it.assert_denied(&json!({})).await;
}

pub(super) fn linkedin() -> Fixture {
    let not_found = "Unable to retrieve access token: authorization code not found";
    let server = Server::start(TokenEndpoint {
        has_pkce: false,
        refresh_tokens: RefreshTokens::None,
        wrong_code: Reply::error(401, "invalid_request", not_found),
        ..TokenEndpoint::standard("/oauth/v2/accessToken")
    });
    let user = json!({
        "sub": "782bbtaQ", "given_name": "Ann", "family_name": "Lee", "email": "ann@example.com",
        "email_verified": true,
    });
    server.json("/v2/userinfo", &user);
    let urls = json!({"baseURL": server.url, "apiURL": format!("{}/v2", server.url)});
    Fixture { kind: "linkedin", server, urls }
}

#[tokio::test]
async fn linkedin_uses_the_current_scopes() {
    let (it, none) = (linkedin(), json!({}));
    let (path, parameters) = it.authorization(&none, login_request(ALL)).await;
    assert_eq!(
        (&*path, &*parameters["scope"]),
        ("/oauth/v2/authorization", "openid profile email")
    );
    let user = it.sign_in(&none).await.unwrap();
    assert_eq!(names(&user), ["782bbtaQ", "Ann Lee", "", "ann@example.com"]);
    it.server.json("/v2/userinfo", &json!({"sub": "1", "email": "a@b", "email_verified": false}));
    it.assert_denied(&none).await;
}

const OPENSHIFT_USER: &str = "/apis/user.openshift.io/v1/users/~";

pub(super) fn openshift() -> Fixture {
    let server = Server::start(TokenEndpoint {
        wants_secret_in_header: true,
        refresh_tokens: RefreshTokens::None,
        wrong_client: Reply::error(400, "unauthorized_client", ""),
        wrong_code: Reply::error(400, "unauthorized_client", ""),
        ..TokenEndpoint::standard("/oauth/token")
    });
    let metadata = json!({
        "authorization_endpoint": format!("{}/oauth/authorize", server.url),
        "token_endpoint": format!("{}/oauth/token", server.url),
    });
    server.open_route("/.well-known/oauth-authorization-server", move |_| {
        Reply::json(200, &metadata)
    });
    let user = json!({"metadata": {"name": "ann", "uid": "u-1"}, "groups": ["dev", "ops"]});
    server.json(OPENSHIFT_USER, &user);
    Fixture { kind: "openshift", urls: json!({"issuer": server.url}), server }
}

#[tokio::test]
async fn openshift_requires_groups_without_filtering_them() {
    let it = openshift();
    let user = it.sign_in(&json!({"groups": ["ops"], "insecureCA": false})).await.unwrap();
    assert_eq!((names(&user), user.email_verified), (["u-1", "ann", "ann", "ann"], true));
    assert_eq!(user.groups, ["dev", "ops"]);
    it.assert_denied(&json!({"groups": ["other"]})).await;
    it.server.json(OPENSHIFT_USER, &json!({"metadata": {"name": "kube:admin"}, "groups": null}));
    assert_eq!(it.sign_in(&json!({})).await.unwrap().user_id, "kube:admin");
    let error = it.check(&json!({"issuer": format!("{}/console", it.server.url)})).await;
    assert!(error.contains("oauth-authorization-server returned HTTP status 404"), "{error}");
}

pub(super) fn generic() -> Fixture {
    let server =
        Server::start(TokenEndpoint { has_pkce: false, ..TokenEndpoint::standard("/token") });
    let user = json!({
        "id": "u-1", "user_name": "Ann", "preferred_username": "ann", "email": "ann@example.com",
        "email_verified": true, "groups": ["dev", {"name": "ops"}, 3, "dev"],
    });
    server.json("/me", &user);
    let url = |path: &str| format!("{}{path}", server.url);
    let urls = json!({"authorizationURL": url("/auth?realm=a"), "tokenURL": url("/token"), "userInfoURL": url("/me")});
    Fixture { kind: "oauth", server, urls }
}

#[tokio::test]
async fn generic_servers_choose_authentication_and_pkce() {
    let (it, config) = (generic(), json!({"scopes": ["a", "b"], "pkceChallenge": "S256"}));
    let (_, parameters) = it.authorization(&config, login_request(ALL)).await;
    assert_eq!(["realm", "scope", "state"].map(|key| &*parameters[key]), ["a", "a b", "a state"]);
    it.server.state().endpoint =
        TokenEndpoint { wants_secret_in_header: true, ..TokenEndpoint::standard("/token") };
    let user = it.sign_in(&config).await.unwrap();
    assert_eq!(names(&user), ["u-1", "Ann", "ann", "ann@example.com"]);
    assert!(user.email_verified);
    it.server.revoke_tokens();
    assert_eq!(it.refresh(&config, &user).await, Ok(None));
}

#[tokio::test]
async fn generic_check_tells_an_unknown_code_from_a_rejected_client() {
    let it = generic();
    it.server.state().endpoint.wants_secret_in_header = true;
    for (code, description, passes) in [
        ("invalid_request", "Unknown code", true),
        ("invalid_request", "Missing client_id", false),
        ("unauthorized_client", "client is not authorized", true),
        ("unauthorized_client", "invalid client secret", false),
    ] {
        it.server.state().endpoint.wrong_code = Reply::error(400, code, description);
        assert_eq!(it.check(&json!({})).await.is_empty(), passes, "{description}");
    }
}

#[tokio::test]
async fn generic_users_are_mapped_as_in_dex() {
    let it = generic();
    let payload = BASE64_URL_SAFE_NO_PAD.encode(r#"{"groups": ["admins"]}"#);
    it.server.state().token_suffix = format!(".{payload}.signature");
    assert_eq!(it.groups(&json!({})).await, ["dev", "ops"]);
    assert_eq!(it.groups(&json!({"trustAccessTokenGroups": true})).await, ["dev", "ops", "admins"]);

    let mut config = json!({"userIDKey": "number", "claimMapping": {"emailKey": "mail"}});
    it.server.json("/me", &json!({"number": 1, "mail": "a@example.com"}));
    it.assert_denied(&config).await;
    config["insecureSkipEmailVerified"] = true.into();
    for (id, expected) in [
        (999_999_u64, "999999"),
        (1_000_000, "1e+06"),
        (12_345_670, "1.234567e+07"),
        (9_007_199_254_740_993, "9007199254740993"),
    ] {
        it.server.json("/me", &json!({"number": id, "mail": "a@example.com"}));
        let user = it.sign_in(&config).await.unwrap();
        assert_eq!((&*user.user_id, user.email_verified), (expected, true));
    }
    assert_error(it.sign_in(&json!({})).await, "has no id: see userIDKey");
    it.server.json("/me", &json!({"id": 1, "email": Value::Null}));
    assert_error(it.sign_in(&json!({})).await, "has no email: see claimMapping.emailKey");
}
