//! The connector `keystone`, with a server that has the default policy of Keystone.

use muster_identity::connectors::{Connector, ConnectorError, LoginRequirements};
use serde_json::{Value, json};

use super::json_server::{JsonServer, Request, Response, json_response};
use super::{check_error, open, refresh, with_groups};

const ANN: &str = "Änn \"Lee\"";

struct State {
    /// Null after the deletion.
    ann: Value,
    groups: Value,
    /// How a request must name the domain.
    domain: Value,
    /// Where the service account has a role: `system`, `project` or nowhere.
    role: &'static str,
    /// The tokens that are valid, each with its user and scope.
    tokens: Vec<(String, &'static str)>,
}

fn error(status: u16, message: &str) -> Response {
    json_response(status, &json!({"error": {"code": status, "message": message}}))
}

fn unauthorized() -> Response {
    error(401, "The request you have made requires authentication.")
}

fn issue_token(state: &mut State, auth: &Value) -> Response {
    let user = &auth["identity"]["password"]["user"];
    let name = user["name"].as_str().unwrap();
    if name.len() > 255 {
        return error(400, "Invalid input for field/attribute name.");
    }
    if user["password"] != format!("secret of {name}") || user["domain"] != state.domain {
        return unauthorized();
    }
    let (id, scope) = match (name, auth["scope"]["system"]["all"] == true, state.role) {
        (ANN, false, _) if state.ann["enabled"] == true => ("id-ann", ""),
        ("muster", false, "project") => ("id-muster", "project"),
        ("muster", false, _) => ("id-muster", ""),
        ("muster", true, "system") => ("id-muster", "system"),
        ("expired", ..) => {
            return error(401, "The password is expired and needs to be changed for user: 7.");
        }
        ("totp", ..) => return (401, "Openstack-Auth-Receipt: r".to_owned(), "{}".to_owned()),
        _ => return unauthorized(),
    };
    state.tokens.push((id.to_owned(), scope));
    let mut body = json!({"token": {"user": {"id": id, "name": name}}});
    if !scope.is_empty() {
        body["token"][scope] = json!({});
    }
    (201, format!("X-Subject-Token: {}", state.tokens.len() - 1), body.to_string())
}

fn respond(state: &mut State, request: &Request) -> Response {
    let path = match request.route.as_str() {
        "GET /identity/v3" => return json_response(200, &json!({"version": {"id": "v3.14"}})),
        "POST /identity/v3/auth/tokens" => return issue_token(state, &request.body["auth"]),
        route => route.strip_prefix("GET /identity/v3/users/"),
    };
    let Some(path) = path else { return (404, String::new(), "<html>".to_owned()) };
    let token: usize = request.headers["x-auth-token"].parse().unwrap();
    let Some((user, scope)) = state.tokens.get(token) else { return unauthorized() };
    if scope.is_empty() && !path.starts_with(user) {
        return error(403, "You are not authorized to perform the requested action.");
    }
    match path {
        "id-ann" if !state.ann.is_null() => json_response(200, &json!({"user": state.ann})),
        "id-ann/groups" => json_response(200, &state.groups),
        _ => error(404, "Could not find user."),
    }
}

fn start() -> JsonServer<State> {
    let state = State {
        ann: json!({"id": "id-ann", "name": ANN, "email": "ann@example.com", "enabled": true}),
        groups: json!({"groups": [{"id": "1", "name": "staff"}, {"id": "2", "name": "admins"}]}),
        domain: json!({"id": "default"}),
        role: "system",
        tokens: Vec::new(),
    };
    JsonServer::start(state, respond)
}

fn connector(server: &JsonServer<State>, more: &Value) -> Result<Connector, String> {
    let config = json!({
        "keystoneHost": format!("{}/identity/", server.url), "domain": "default",
        "keystoneUsername": "muster", "keystonePassword": "secret of muster",
    });
    open("keystone", config, more)
}

#[tokio::test]
async fn logins_follow_the_account_and_the_restrictions() {
    let server = start();
    let log_in = async |more: Value, name: &str| {
        let (connector, password) =
            (connector(&server, &more).unwrap(), format!("secret of {name}"));
        connector.check_password(name, &password, LoginRequirements::default()).await
    };
    let ann = log_in(json!({}), ANN).await.unwrap().unwrap();
    assert_eq!((ann.user_id.as_str(), ann.username.as_str()), ("id-ann", ANN));
    assert_eq!((ann.email.as_str(), ann.email_verified), ("ann@example.com", true));
    assert_eq!(ann.groups, [""; 0], "the application did not ask for groups");
    let restricted = json!({"allowedGroups": ["staff"], "groupPrefix": "k:"});
    assert_eq!(log_in(restricted, ANN).await.unwrap().unwrap().groups, ["k:staff"]);
    for (more, name) in [(json!({"allowedEmailDomains": "b.example"}), ANN), (json!({}), "totp")] {
        assert!(matches!(log_in(more, name).await, Err(ConnectorError::Denied(_))), "{name}");
    }
    assert_eq!(log_in(json!({}), "expired").await, Err(ConnectorError::PasswordExpired));
    for unknown in ["nobody", "", &"x".repeat(256)] {
        assert_eq!(log_in(json!({}), unknown).await, Ok(None));
    }
    let usual = connector(&server, &json!({})).unwrap();
    assert_eq!(usual.check_password(ANN, "wrong", with_groups()).await, Ok(None));
    let no_account = log_in(json!({"keystoneUsername": null}), ANN).await.unwrap().unwrap();
    assert_eq!(no_account.connector_data, None, "there is no refresh");

    for (key, domain) in [("name", "Default"), ("id", "1789d1aa0a3c4c0e8d2f7b6e5a4c3b2a")] {
        server.update(|state| state.domain = json!({key: domain}));
        assert!(log_in(json!({"domain": domain}), ANN).await.unwrap().is_some(), "{domain}");
    }
}

#[tokio::test]
async fn a_refresh_reads_the_user_with_one_token_while_it_is_valid() {
    let server = start();
    let connector = connector(&server, &json!({})).unwrap();
    let password = format!("secret of {ANN}");
    let ann = connector.check_password(ANN, &password, with_groups()).await.unwrap().unwrap();
    assert_eq!((ann.groups.join(","), ann.has_groups_overage), ("staff,admins".to_owned(), false));
    assert_eq!(refresh(&connector, &ann).await, Ok(Some(ann.clone())));
    let issued = server.update(|state| state.tokens.len());
    server.update(|state| state.groups = json!({"groups": [{"name": "a"}], "truncated": true}));
    let later = refresh(&connector, &ann).await.unwrap().unwrap();
    assert_eq!((later.groups.join(","), later.has_groups_overage), ("a".to_owned(), true));
    assert_eq!(check_error(&connector).await, "");
    assert_eq!(server.update(|state| state.tokens.len()), issued);

    server.update(|state| state.tokens.clear());
    assert!(refresh(&connector, &ann).await.unwrap().is_some());
    server.update(|state| state.ann["enabled"] = json!(false));
    assert_eq!(refresh(&connector, &ann).await, Ok(None));
    server.update(|state| state.ann = Value::Null);
    assert_eq!(refresh(&connector, &ann).await, Ok(None));
    server.update(|state| (state.role, state.tokens) = ("", Vec::new()));
    let error = refresh(&connector, &ann).await.unwrap_err();
    assert!(error.to_string().contains("may not read users"), "{error}");
}

#[tokio::test]
async fn mistakes_in_the_configuration_are_named() {
    let server = start();
    let expired = json!({"keystoneUsername": "expired", "keystonePassword": "secret of expired"});
    for (mistake, text) in [
        (json!({"keystoneHost": server.url}), "returned HTTP status 404"),
        (json!({"keystonePassword": "hush"}), "keystonePassword or domain is wrong"),
        (expired, "keystonePassword has expired"),
    ] {
        let error = check_error(&connector(&server, &mistake).unwrap()).await;
        assert!(error.contains(text) && !error.contains("hush"), "{error}");
    }
    let usual = connector(&server, &json!({})).unwrap();
    server.update(|state| state.role = "");
    assert!(check_error(&usual).await.contains("give it the role reader"));
    server.update(|state| state.role = "project");
    assert_eq!(check_error(&usual).await, "");
    for key in ["keystoneHost", "domain"] {
        assert!(connector(&server, &json!({key: ""})).unwrap_err().contains(key));
    }
}
