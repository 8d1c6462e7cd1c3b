//! The type `microsoft`.

use muster_identity::connectors::{ConnectorLoginRequest, LoginRequirements};
use serde_json::{Value, json};

use super::server::{RefreshTokens, Reply, SECRET, Server, TokenEndpoint};
use super::{ALL, Fixture, NOTHING, assert_error, login_request, names};

pub(super) fn fixture() -> Fixture {
    let server = Server::start(TokenEndpoint {
        refresh_tokens: RefreshTokens::Reusable,
        wrong_refresh_token: Reply::error(400, "interaction_required", "AADSTS50076"),
        ..TokenEndpoint::standard("/example.com/oauth2/v2.0/token")
    });
    server.state().other_grants = Some(Box::new(|request| {
        let number = match request.form()["client_secret"].as_str() {
            SECRET => return Reply::json(200, &json!({"access_token": "application"})),
            "expired" => 7_000_222,
            _ => 7_000_215,
        };
        Reply::json(401, &json!({"error": "invalid_client", "error_codes": [number]}))
    }));
    let user = json!({
        "id": "u-1", "displayName": "Ann", "userPrincipalName": "Ann@Example.com",
        "mail": "boss@example.org", "mailNickname": "annie", "onPremisesSamAccountName": null,
    });
    server.json("/graph/v1.0/me", &user);
    set_group_count(&server, 3);
    server.route("/graph/v1.0/directoryObjects/getByIds", |request| {
        let body: Value = serde_json::from_slice(&request.body).unwrap();
        let ids = body["ids"].as_array().unwrap();
        if ids.is_empty() || ids.len() > 1000 {
            return Reply::json(400, &json!({"error": {"code": "Request_BadRequest"}}));
        }
        let group =
            |id: &Value| json!({"displayName": id.as_str().unwrap().replace("id-", "Group ")});
        let (page, next) = request.page(&ids.iter().map(group).collect::<Vec<_>>(), 600);
        Reply::json(200, &json!({"value": page, "@odata.nextLink": next}))
    });
    let graph = format!("{}/graph", server.url);
    let urls = json!({"apiURL": server.url, "graphURL": graph, "tenant": "example.com"});
    Fixture { kind: "microsoft", server, urls }
}

/// Only the first one is a security group.
fn set_group_count(server: &Server, count: usize) {
    server.route("/graph/v1.0/me/getMemberGroups", move |request| {
        let body: Value = serde_json::from_slice(&request.body).unwrap();
        let count = if body["securityEnabledOnly"] == true { 1 } else { count };
        let ids: Vec<Value> = (0..count).map(|at| json!(format!("id-{at}"))).collect();
        let (page, next) = request.page(&ids, 1500);
        Reply::json(200, &json!({"value": page, "@odata.nextLink": next}))
    });
}

#[tokio::test]
async fn users_are_identified_by_their_principal_name() {
    let it = fixture();
    assert_eq!(
        names(&it.sign_in(&json!({})).await.unwrap()),
        ["u-1", "Ann", "", "Ann@Example.com"]
    );
    let config = json!({"emailToLowercase": true, "preferredUsernameField": "mailNickname"});
    let user = it.refresh(&config, &it.sign_in(&config).await.unwrap()).await.unwrap().unwrap();
    assert_eq!(names(&user), ["u-1", "Ann", "annie", "ann@example.com"]);
    it.assert_invalid(&json!({"clientAssertion": "/run/token"}), "not supported");
}

#[tokio::test]
async fn a_configured_scope_for_groups_replaces_the_default() {
    let config = json!({"scopes": ["User.Read", "GroupMember.Read.All"]});
    let (_, parameters) = fixture().authorization(&config, login_request(ALL)).await;
    assert_eq!(parameters["scope"], "User.Read GroupMember.Read.All offline_access");
}

#[tokio::test]
async fn authorization_request_follows_the_application() {
    let (it, config) = (fixture(), json!({"promptType": "consent", "domainHint": "example.com"}));
    let (path, parameters) = it.authorization(&config, login_request(ALL)).await;
    assert_eq!(path, "/example.com/oauth2/v2.0/authorize");
    assert_eq!(
        ["scope", "prompt", "domain_hint", "login_hint"].map(|key| &*parameters[key]),
        [
            "user.read directory.read.all offline_access",
            "consent",
            "example.com",
            "ann@example.com"
        ]
    );
    let again = login_request(LoginRequirements { reauthenticate: true, ..NOTHING });
    let (_, parameters) = it.authorization(&config, again).await;
    assert_eq!((&*parameters["scope"], &*parameters["prompt"]), ("user.read", "login"));
    let select = ConnectorLoginRequest { select_account: true, ..login_request(ALL) };
    let (_, parameters) = it.authorization(&config, select).await;
    assert_eq!((&*parameters["prompt"], parameters.get("login_hint")), ("select_account", None));
}

#[tokio::test]
async fn groups_are_read_in_pages_and_batches() {
    let it = fixture();
    assert_eq!(it.groups(&json!({"groupNameFormat": "id"})).await, ["id-0", "id-1", "id-2"]);
    assert_eq!(it.groups(&json!({"onlySecurityGroups": true})).await, ["Group 0"]);
    assert_eq!(it.groups(&json!({"groups": ["Group 1"]})).await.len(), 3);
    it.assert_denied(&json!({"groups": ["Group 3"]})).await;
    set_group_count(&it.server, 0);
    assert_eq!(it.groups(&json!({})).await.len(), 0);
    set_group_count(&it.server, 2100);
    assert_error(it.sign_in(&json!({"batchGroupLookups": false})).await, "is in 2100 groups");
    let config = json!({"groups": ["Group 2099"], "useGroupsAsWhitelist": true});
    assert_eq!(it.groups(&config).await, ["Group 2099"]);

    let denied = json!({"error": {"code": "Authorization_RequestDenied"}});
    it.server.reply("/graph/v1.0/me/getMemberGroups", Reply::json(403, &denied));
    assert_error(it.sign_in(&config).await, "admin consent for Directory.Read.All");
}

#[tokio::test]
async fn shared_tenants_have_no_groups() {
    let it = fixture();
    it.server.state().endpoint.path = "/common/oauth2/v2.0/token";
    assert_eq!(it.groups(&json!({"tenant": ""})).await.len(), 0);
    it.assert_invalid(
        &json!({"tenant": "Organizations", "groups": ["a"]}),
        "groups requires tenant",
    );
    it.assert_invalid(&json!({"tenant": "", "allowedGroups": ["a"]}), "allowedGroups");
    it.assert_invalid(&json!({"tenant": "a/../common"}), "tenant must be");
}

#[tokio::test]
async fn check_finds_an_expired_secret() {
    let error = fixture().check(&json!({"clientSecret": "expired"})).await;
    assert!(error.ends_with("clientSecret has expired (invalid_client, AADSTS7000222)"), "{error}");
}
