//! Mock connectors, restrictions and invalid configurations.

use muster_base::runtime::clock::SystemClock;
use serde_json::{Value, json};

use super::*;

fn options(allow_mocks: bool) -> ConnectorOptions {
    ConnectorOptions {
        allow_mocks,
        roots: TrustedRoots::load(&[]).unwrap(),
        clock: Arc::new(SystemClock),
    }
}

fn config_error(kind: &str, config: &Value) -> String {
    Connector::new(kind, config, &options(true)).unwrap_err().to_string()
}

#[test]
fn invalid_configs_are_rejected_with_pachyderms_texts() {
    let refused = |kind, config| config_error(kind, &config);
    assert_eq!(refused("weirdType", json!({})), "unknown connector type \"weirdType\"");
    assert_eq!(refused("Ldap", json!({})), "unknown connector type \"Ldap\"");
    assert_eq!(refused("\u{1b}[2J", json!({})), r#"unknown connector type "\u{1b}[2J""#);
    let no_username = "unable to open connector: no username supplied";
    assert_eq!(refused("mockPassword", json!({})), no_username);
    assert_eq!(refused("mockPassword", json!({"useless": "key"})), no_username);
    let no_password = "unable to open connector: no password supplied";
    assert_eq!(refused("mockPassword", json!({"username": "a"})), no_password);
    let cut = parse_config("{").unwrap_err().to_string();
    assert_eq!(cut, "unable to deserialize JSON: unexpected end of JSON input");
}

#[test]
fn types_with_texts_that_clients_match_are_hidden() {
    assert!(!config_error("no such ID already exists", &json!({})).contains("already"));
}

#[test]
fn mock_connectors_need_the_option() {
    let config = json!({"username": "admin", "password": "password"});
    let error = Connector::new("mockPassword", &config, &options(false)).unwrap_err();
    assert!(error.to_string().contains("--allow-mock-connectors"), "{error}");
    Connector::new("mockCallback", &json!({}), &options(false)).unwrap_err();
}

#[tokio::test]
async fn mock_password_connector_checks_the_password() {
    let config = json!({"Username": "admin", "PASSWORD": "password"});
    let connector = Connector::new("mockPassword", &config, &options(true)).unwrap();
    assert_eq!(connector.password_prompt(), Some("Username"));
    let check =
        |login, password| connector.check_password(login, password, LoginRequirements::default());
    let found = check("admin", "password").await.unwrap().unwrap();
    assert_eq!((found.email.as_str(), found.groups.len()), ("kilgore@kilgore.trout", 0));
    assert_eq!(check("admin", "Password").await.unwrap(), None);
    assert_eq!(check("Admin", "password").await.unwrap(), None);
    assert_eq!(
        connector.refresh(found.clone(), LoginRequirements::default()).await.unwrap(),
        Some(found)
    );
}

#[tokio::test]
async fn mock_callback_connector_redirects_to_the_callback() {
    let connector = Connector::new("mockCallback", &json!({}), &options(true)).unwrap();
    assert_eq!(connector.password_prompt(), None);
    let (nonce, verifier, requirements) =
        (String::new(), String::new(), LoginRequirements::default());
    let callback = "http://h/dex/callback".to_owned();
    let state = "a&b".to_owned();
    let (login_hint, select_account) = (String::new(), false);
    let request = ConnectorLoginRequest {
        callback,
        connector_id: "mock".to_owned(),
        state,
        nonce,
        verifier,
        requirements,
        login_hint,
        select_account,
    };
    let sent = connector.login_request(request.clone(), "").await.unwrap();
    assert_eq!(sent, BrowserRequest::Redirect("http://h/dex/callback?state=a%26b".to_owned()));
    let ConnectorLoginRequest { callback, nonce, verifier, .. } = request;
    let response = ConnectorCallback {
        callback,
        query: Vec::new(),
        headers: Vec::new(),
        nonce,
        verifier,
        requirements,
    };
    assert_eq!(connector.handle_callback(response).await.unwrap().groups, ["authors"]);
}

#[tokio::test]
async fn restrictions_apply_to_logins_and_refreshes() {
    let open = |config: Value| Connector::new("mockCallback", &config, &options(true)).unwrap();
    let response = || ConnectorCallback {
        callback: String::new(),
        query: Vec::new(),
        headers: Vec::new(),
        nonce: String::new(),
        verifier: String::new(),
        requirements: LoginRequirements::default(),
    };
    let free = open(json!({}));
    let known = free.handle_callback(response()).await.unwrap();
    let strict = open(json!({"allowedEmailDomains": ["company.example"]}));
    let refused = |error: ConnectorError| matches!(error, ConnectorError::Denied(_));
    assert!(refused(strict.handle_callback(response()).await.unwrap_err()));
    let again = strict.refresh(known.clone(), LoginRequirements::default()).await;
    assert!(refused(again.unwrap_err()), "also for users who signed in before the restriction");
    let prefixed = open(json!({"groupPrefix": "p:"}));
    let now = prefixed.refresh(known, LoginRequirements::default()).await.unwrap().unwrap();
    assert_eq!(now.groups, ["p:authors"]);
    assert_eq!(prefixed.refresh(now.clone(), LoginRequirements::default()).await, Ok(Some(now)));

    let config = json!({"username": "a", "password": "b", "allowedEmailDomains": "x.example"});
    let password = Connector::new("mockPassword", &config, &options(true)).unwrap();
    assert!(refused(
        password.check_password("a", "b", LoginRequirements::default()).await.unwrap_err()
    ));
    assert_eq!(password.check_password("a", "c", LoginRequirements::default()).await, Ok(None));
}

#[test]
fn allowed_groups_require_a_connector_with_groups() {
    let config = json!({"issuer": "https://i.example", "clientID": "m", "allowedGroups": ["a"]});
    assert!(config_error("oidc", &config).contains("the connector reads no groups"));
}
