//! The connector `atlassian-crowd`, with a server that follows Crowd's API reference.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use muster_identity::connectors::{Connector, ConnectorError, LoginRequirements};
use serde_json::{Value, json};

use super::json_server::{JsonServer, Request, Response, json_response};
use super::{check_error, open, refresh, with_groups};
use crate::support::provider::{
    Browser, at_replica, authorization_query, claims, create_connector, login_url, redeem_code,
    refresh_tokens, start_provider,
};

/// Has characters with a meaning in queries.
const ANN: &str = "ann+lee&username=root";

struct State {
    ann: Value,
    groups: Vec<String>,
    /// Status and reason with which sessions are refused.
    refusal: Option<(u16, &'static str)>,
    allows_address: bool,
    sessions: usize,
}

fn error(status: u16, reason: &str) -> Response {
    json_response(status, &json!({"reason": reason, "message": "details"}))
}

fn respond(state: &mut State, request: &Request) -> Response {
    let text = |status, body: &str| (status, String::new(), body.to_owned());
    if request.headers["authorization"] != format!("Basic {}", BASE64_STANDARD.encode("app:a b")) {
        return text(401, "Application failed to authenticate");
    }
    if !state.allows_address {
        return text(403, "Client with address \"127.0.0.1\" is forbidden from making requests");
    }
    assert_eq!(request.headers["accept"], "application/json", "the default is XML");
    let (query, body) = (&request.query, &request.body);
    let is_ann = |name: &str| name.eq_ignore_ascii_case(ANN);
    match request.route.replace("/crowd/rest/usermanagement/1/", "").as_str() {
        "GET config/cookie" => json_response(200, &json!({"name": "crowd.token_key"})),
        "POST session" => {
            let is_trusted = query.get("validate-password").is_some_and(|it| it == "false");
            let is_correct = is_trusted || body["password"] == "secret";
            if !is_ann(body["username"].as_str().unwrap()) || !is_correct {
                return error(400, "INVALID_USER_AUTHENTICATION");
            }
            state.sessions += 1;
            let created = json_response(201, &json!({"token": "t", "user": {"name": ANN}}));
            state.refusal.map_or(created, |(status, reason)| error(status, reason))
        }
        "GET user" if is_ann(&query["username"]) => json_response(200, &state.ann),
        "GET user/group/nested" if is_ann(&query["username"]) => {
            let number =
                |key: &str, default| query.get(key).map_or(default, |it| it.parse().unwrap());
            let page = state.groups.iter().skip(number("start-index", 0));
            let page = page.take(number("max-results", 1000)).map(|name| json!({"name": name}));
            json_response(200, &json!({"expand": "group", "groups": page.collect::<Value>()}))
        }
        "GET user" | "GET user/group/nested" => error(404, "USER_NOT_FOUND"),
        _ => text(404, "<html>"),
    }
}

fn start() -> JsonServer<State> {
    let state = State {
        ann: json!({"key": "32769:1", "name": ANN, "active": true, "email": "ann@example.com"}),
        groups: vec!["staff".to_owned(), "admins".to_owned()],
        refusal: None,
        allows_address: true,
        sessions: 0,
    };
    JsonServer::start(state, respond)
}

fn connector(server: &JsonServer<State>, more: &Value) -> Connector {
    let url = format!("{}/crowd", server.url);
    let config = json!({"baseURL": url, "clientID": "app", "clientSecret": "a b"});
    open("atlassian-crowd", config, more).unwrap()
}

#[tokio::test]
async fn logins_follow_the_account_and_the_groups() {
    let server = start();
    let log_in = async |more: Value, name: &str, password: &str| {
        connector(&server, &more).check_password(name, password, LoginRequirements::default()).await
    };
    let ann = log_in(json!({}), &ANN.to_uppercase(), "secret").await.unwrap().unwrap();
    assert_eq!((ann.user_id.as_str(), ann.username.as_str()), ("32769:1", ANN));
    assert_eq!((ann.email.as_str(), ann.email_verified), ("ann@example.com", true));
    assert_eq!((ann.preferred_username.as_str(), ann.groups.len()), ("", 0));
    for (name, password) in [(ANN, "wrong"), (ANN, ""), ("nobody", "secret")] {
        assert_eq!(log_in(json!({}), name, password).await, Ok(None));
    }
    let more =
        json!({"groups": ["staff", "x"], "groupPrefix": "c:", "preferredUsernameField": "key"});
    let ann = log_in(more, ANN, "secret").await.unwrap().unwrap();
    assert_eq!((ann.groups.join(","), ann.preferred_username), ("c:staff".to_owned(), ann.user_id));
    for key in ["groups", "allowedGroups"] {
        let denied = log_in(json!({key: ["x"]}), ANN, "secret").await;
        assert!(matches!(denied, Err(ConnectorError::Denied(_))), "{key}: {denied:?}");
    }
    server.update(|state| state.refusal = Some((400, "EXPIRED_CREDENTIAL")));
    assert_eq!(log_in(json!({}), ANN, "secret").await, Err(ConnectorError::PasswordExpired));
    server.update(|state| state.refusal = Some((403, "INACTIVE_ACCOUNT")));
    assert_eq!(log_in(json!({}), ANN, "secret").await, Ok(None));
}

#[tokio::test]
async fn a_refresh_reads_all_groups_and_ends_with_the_access() {
    let server = start();
    let connector = connector(&server, &json!({}));
    let ann = connector.check_password(ANN, "secret", with_groups()).await.unwrap().unwrap();
    assert_eq!(ann.groups, ["staff", "admins"]);
    let many: Vec<String> = (0..1024).map(|it| format!("group {it}")).collect();
    server.update(|state| state.groups.clone_from(&many));
    assert_eq!(refresh(&connector, &ann).await.unwrap().unwrap().groups, many);
    server.update(|state| state.groups = vec![String::new(); 10_001]);
    let too_many = ConnectorError::InvalidResponse("the user has too many groups");
    assert_eq!(refresh(&connector, &ann).await, Err(too_many));

    server.update(|state| (state.groups, state.ann["key"]) = (Vec::new(), json!("32769:2")));
    assert_eq!(refresh(&connector, &ann).await, Ok(None), "another user has the name");
    server
        .update(|state| (state.ann["key"], state.ann["active"]) = (json!("32769:1"), json!(false)));
    assert_eq!(refresh(&connector, &ann).await, Ok(None));
    server.update(|state| state.refusal = Some((403, "APPLICATION_ACCESS_DENIED")));
    assert!(matches!(refresh(&connector, &ann).await, Err(ConnectorError::Denied(_))));
    server.update(|state| state.refusal = Some((500, "OPERATION_FAILED")));
    assert!(matches!(refresh(&connector, &ann).await, Err(ConnectorError::Unavailable(_))));
}

#[tokio::test]
async fn the_check_names_mistakes_and_creates_no_session() {
    let server = start();
    let usual = connector(&server, &json!({"usernamePrompt": "Login"}));
    assert_eq!(usual.password_prompt(), Some("Login"));
    assert_eq!(check_error(&usual).await, "");
    assert_eq!(usual.check(None, Some(ANN)).await.user.unwrap().groups, ["staff", "admins"]);
    let unknown = usual.check(None, Some("nobody")).await.steps.pop().unwrap().error;
    assert_eq!(unknown, Some(ConnectorError::Denied("no active user has this name")));
    assert_eq!(server.update(|state| state.sessions), 0);
    for (mistake, text) in [
        (json!({"baseURL": server.url}), "returned HTTP status 404"),
        (json!({"clientSecret": "wrong"}), "clientID or clientSecret is wrong"),
    ] {
        let error = check_error(&connector(&server, &mistake)).await;
        assert!(error.contains(text), "{error}");
    }
    server.update(|state| state.allows_address = false);
    assert!(check_error(&usual).await.contains("remote addresses"));
    let error = usual.check_password(ANN, "secret", with_groups()).await.unwrap_err();
    assert!(matches!(error, ConnectorError::InvalidConfig(_)), "{error}");
}

#[tokio::test]
async fn an_application_gets_tokens_until_the_user_is_inactive() {
    let (server, replicas) = (start(), start_provider(1).await);
    let url = format!("{}/crowd", server.url);
    let config = json!({"baseURL": url, "clientID": "app", "clientSecret": "a b"});
    create_connector(&replicas.client(0), "crowd", "atlassian-crowd", &config.to_string()).await;
    let query = authorization_query("app", "openid email groups offline_access", &[]);
    let mut browser = Browser::default();
    let form = browser.get(&login_url(&replicas, "crowd", &query)).await.location;
    let form = at_replica(&form, &replicas, 0);
    assert_eq!(browser.post(&form, &[("login", ANN), ("password", "wrong")]).await.status, 401);
    let done = browser.post(&form, &[("login", ANN), ("password", "secret")]).await;
    let tokens = redeem_code(&replicas, 0, "app", &done.query_parameter("code")).await.json();
    assert_eq!(claims(&tokens["id_token"])["email"], "ann@example.com");

    server.update(|state| state.groups = vec!["other".to_owned()]);
    let tokens = refresh_tokens(&replicas, 0, "app", &tokens["refresh_token"]).await.json();
    assert_eq!(claims(&tokens["id_token"])["groups"], json!(["other"]));
    server.update(|state| state.refusal = Some((403, "INACTIVE_ACCOUNT")));
    let refused = refresh_tokens(&replicas, 0, "app", &tokens["refresh_token"]).await;
    assert_eq!(refused.json()["error"], "invalid_grant");
}
