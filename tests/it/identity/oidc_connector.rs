//! The OpenID Connect connector with a mock of an external provider.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use muster::identity::connectors::{
    Connector, ConnectorCallback, ConnectorError, ConnectorIdentity, ConnectorLoginRequest,
    ConnectorOptions, LoginRequirements,
};
use muster::net::client_tls::TrustedRoots;
use muster::runtime::clock::SystemClock;
use openidconnect::url::Url;
use serde_json::{Value, json};

use crate::support::mock_oidc_provider::{CLIENT_CREDENTIALS, MockOidcProvider};

const CALLBACK: &str = "https://muster.example/dex/callback";
const ALL_REQUIREMENTS: LoginRequirements =
    LoginRequirements { groups: true, offline_access: true, reauthenticate: false, max_age: None };

fn connector(provider: &MockOidcProvider, more: &Value) -> Connector {
    let mut config = json!({
        "issuer": provider.issuer,
        "clientID": CLIENT_CREDENTIALS.0,
        "clientSecret": CLIENT_CREDENTIALS.1,
        "redirectURI": CALLBACK,
        "insecureEnableGroups": true,
    });
    config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let options = ConnectorOptions {
        allow_mocks: false,
        roots: TrustedRoots::load(&[]).unwrap(),
        clock: Arc::new(SystemClock),
    };
    Connector::new("oidc", &config, &options).unwrap()
}

fn login_request() -> ConnectorLoginRequest {
    ConnectorLoginRequest {
        callback: CALLBACK.to_owned(),
        state: "a state".to_owned(),
        nonce: "a nonce".to_owned(),
        verifier: "v".repeat(43),
        requirements: ALL_REQUIREMENTS,
        login_hint: "ann@example.com".to_owned(),
        select_account: false,
    }
}

/// Completes a login with the external provider.
async fn sign_in(
    connector: &Connector,
    provider: &MockOidcProvider,
) -> Result<ConnectorIdentity, ConnectorError> {
    let url = connector.login_url(login_request()).await?;
    let query = provider.authorize(&url);
    connector.handle_callback(callback_request(query)).await
}

fn callback_request(query: Vec<(String, String)>) -> ConnectorCallback {
    let ConnectorLoginRequest { callback, nonce, verifier, requirements, .. } = login_request();
    ConnectorCallback { callback, query, nonce, verifier, requirements }
}

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()
}

#[tokio::test]
async fn login_and_refresh_return_the_identity() {
    let provider = MockOidcProvider::start();
    provider.update(|state| state.claims["groups"] = json!(["staff"]));
    let connector = connector(&provider, &json!({"acrValues": ["high", "low"]}));
    let url = Url::parse(&connector.login_url(login_request()).await.unwrap()).unwrap();
    let parameter =
        |key: &str| url.query_pairs().find(|(name, _)| name == key).unwrap().1.into_owned();
    for (key, value) in [
        ("state", "a state"),
        ("nonce", "a nonce"),
        ("prompt", "consent"),
        ("access_type", "offline"),
        ("scope", "profile email openid"),
        ("acr_values", "high low"),
    ] {
        assert_eq!(parameter(key), value, "{key}");
    }

    let requirements =
        LoginRequirements { reauthenticate: true, max_age: Some(60), ..ALL_REQUIREMENTS };
    let fresh = connector
        .login_url(ConnectorLoginRequest { requirements, ..login_request() })
        .await
        .unwrap();
    assert!(
        fresh.ends_with("&prompt=login+consent&login_hint=ann%40example.com&max_age=60"),
        "{fresh}"
    );

    assert_eq!(sign_in(&connector, &provider).await.unwrap().authenticated_at, None);
    provider.update(|state| state.claims["auth_time"] = json!(1_700_000_000));
    let ann = sign_in(&connector, &provider).await.unwrap();
    assert_eq!(ann.authenticated_at, Some(1_700_000_000));
    assert_eq!((ann.user_id.as_str(), ann.email.as_str()), ("ann-1", "ann@example.com"));
    assert_eq!(
        (ann.username.as_str(), ann.groups.as_slice()),
        ("Ann", ["staff".to_owned()].as_slice())
    );

    provider.update(|state| state.claims["groups"] = json!([]));
    let later = connector.refresh(ann, ALL_REQUIREMENTS).await.unwrap().unwrap();
    assert_eq!(later.groups.len(), 0);
    provider.update(|state| state.claims["groups"] = json!(["staff"]));
    let later = connector.refresh(later, ALL_REQUIREMENTS).await.unwrap().unwrap();
    provider.update(|state| state.claims["groups"] = json!(null));
    let later = connector.refresh(later, ALL_REQUIREMENTS).await.unwrap().unwrap();
    assert_eq!(later.groups.len(), 0, "a missing claim means no groups");
    let later = connector.refresh(later, ALL_REQUIREMENTS).await.unwrap().unwrap();
    provider.update(|state| state.refresh_token = None);
    assert_eq!(connector.refresh(later, ALL_REQUIREMENTS).await.unwrap(), None);
}

#[tokio::test]
async fn missing_claims_are_read_from_userinfo() {
    let provider = MockOidcProvider::start();
    provider.update(|state| {
        state.claims = json!({});
        state.userinfo = json!({
            "sub": "ann-1", "name": "Ann", "email": "ann@example.com", "email_verified": true,
            "department": "x",
        });
    });
    let more = json!({
        "getUserInfo": true, "basicAuthUnsupported": true, "userNameKey": "department",
    });
    let connector = connector(&provider, &more);
    assert_eq!(sign_in(&connector, &provider).await.unwrap().username, "x");
    provider.update(|state| {
        assert!(state.secret_in_body);
        state.userinfo["sub"] = json!("somebody else");
    });
    let error = sign_in(&connector, &provider).await.unwrap_err();
    assert!(matches!(error, ConnectorError::InvalidResponse(_)), "{error}");
}

#[tokio::test]
async fn refresh_keeps_the_identity_when_userinfo_fails() {
    let provider = MockOidcProvider::start();
    // Without a redirect URI, the server's own is used.
    let connector = connector(&provider, &json!({"getUserInfo": true, "redirectURI": ""}));
    let ann = sign_in(&connector, &provider).await.unwrap();
    provider.update(|state| state.userinfo = json!("invalid"));
    let later = connector.refresh(ann.clone(), ALL_REQUIREMENTS).await.unwrap().unwrap();
    assert_ne!(later.connector_data, ann.connector_data);
    let unchanged =
        ConnectorIdentity { connector_data: ann.connector_data.clone(), ..later.clone() };
    assert_eq!(unchanged, ann);
    provider.update(|state| state.userinfo = json!({"sub": "ann-1"}));
    let later = connector.refresh(later, ALL_REQUIREMENTS).await.unwrap().unwrap();
    provider.update(|state| state.userinfo["sub"] = json!("somebody else"));
    let error = connector.refresh(later, ALL_REQUIREMENTS).await.unwrap_err();
    assert!(matches!(error, ConnectorError::InvalidResponse(_)), "{error}");
}

#[tokio::test]
async fn groups_of_the_id_token_apply_when_userinfo_fails() {
    let provider = MockOidcProvider::start();
    let connector = connector(&provider, &json!({"getUserInfo": true}));
    provider.update(|state| state.userinfo["groups"] = json!(["staff"]));
    let ann = sign_in(&connector, &provider).await.unwrap();
    provider.update(|state| state.userinfo = json!("invalid"));
    let later = connector.refresh(ann, ALL_REQUIREMENTS).await.unwrap().unwrap();
    assert_eq!(later.groups, ["staff"]);
    provider.update(|state| state.claims["groups"] = json!([]));
    let later = connector.refresh(later, ALL_REQUIREMENTS).await.unwrap().unwrap();
    assert_eq!(later.groups.len(), 0);
}

#[tokio::test]
async fn unresponsive_provider_is_contacted_once() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let issuer = format!("http://{}", listener.local_addr().unwrap());
    let requests = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&requests);
    std::thread::spawn(move || {
        let mut open = Vec::new();
        for stream in listener.incoming() {
            open.push(stream);
            count.fetch_add(1, Ordering::SeqCst);
        }
    });
    let connector = connector(&MockOidcProvider::start(), &json!({"issuer": issuer}));
    let begun = Instant::now();
    let ask = || connector.login_url(login_request());
    let (one, two) = tokio::join!(ask(), ask());
    for error in [one, two, ask().await].map(Result::unwrap_err) {
        assert_eq!(error, ConnectorError::Unavailable("timed out"));
    }
    assert!(begun.elapsed() < Duration::from_secs(9), "{:?}", begun.elapsed());
    assert_eq!(requests.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn invalid_tokens_and_callbacks_are_rejected() {
    let provider = MockOidcProvider::start();
    let connector = connector(&provider, &json!({}));
    for (claim, value) in [
        ("nonce", json!("another")),
        ("nonce", Value::Null),
        ("aud", json!("another")),
        ("iss", json!("https://another.example")),
        ("exp", json!(1)),
    ] {
        provider.update(|state| state.claims[claim] = value.clone());
        let error = sign_in(&connector, &provider).await.unwrap_err();
        assert!(matches!(error, ConnectorError::InvalidResponse(_)), "{claim} {value}: {error}");
        provider.update(|state| drop(state.claims.as_object_mut().unwrap().remove(claim)));
    }
    sign_in(&connector, &provider).await.unwrap();

    let back = |query: &[(&str, &str)]| connector.handle_callback(callback_request(pairs(query)));
    let refused = back(&[("error", "access_denied")]).await.unwrap_err();
    assert!(matches!(refused, ConnectorError::Denied(_)), "{refused}");
    let other = back(&[("code", "x"), ("iss", "https://another.example")]).await.unwrap_err();
    assert!(matches!(other, ConnectorError::InvalidResponse(_)), "{other}");
    let nothing = back(&[]).await.unwrap_err();
    assert!(matches!(nothing, ConnectorError::InvalidResponse(_)), "{nothing}");
    assert_eq!(back(&[("code", "made up")]).await, Err(ConnectorError::CodeRejected));
}

#[tokio::test]
async fn a_wrong_client_secret_is_named_at_login_and_refresh() {
    let provider = MockOidcProvider::start();
    let ann = sign_in(&connector(&provider, &json!({})), &provider).await.unwrap();
    let wrong = connector(&provider, &json!({"clientSecret": "wrong"}));
    let expected = ConnectorError::InvalidConfig("clientID or clientSecret is wrong".to_owned());
    assert_eq!(sign_in(&wrong, &provider).await, Err(expected.clone()));
    assert_eq!(wrong.refresh(ann, ALL_REQUIREMENTS).await, Err(expected));
}

#[tokio::test]
async fn other_redirect_uris_need_an_option() {
    let provider = MockOidcProvider::start();
    let elsewhere = json!({"redirectURI": "http://localhost:30658/callback"});
    let error = connector(&provider, &elsewhere).login_url(login_request()).await.unwrap_err();
    let text = error.to_string();
    assert!(text.contains("localhost:30658") && text.contains(CALLBACK), "{text}");
    let mut skips = elsewhere;
    skips["insecureSkipIssuerCallbackDomainCheck"] = json!(true);
    sign_in(&connector(&provider, &skips), &provider).await.unwrap();
}

#[tokio::test]
async fn unneeded_fields_may_have_any_type() {
    let provider = MockOidcProvider::start();
    provider.update(|state| {
        state.token_fields = json!({"expires_in": "600", "scope": ["openid"], "token_type": null});
        state.discovery_fields = json!({
            "response_types_supported": null, "subject_types_supported": null,
            "scopes_supported": "openid", "claims_supported": 5,
        });
        state.claims["amr"] = json!("pwd");
        state.claims["acr"] = json!(1);
        state.claims["address"] = json!("Main Street 1");
        state.claims["auth_time"] = json!("1700000000");
        state.claims["email_verified"] = json!("true");
        state.userinfo = json!({"sub": "ann-1", "address": "Main Street 1", "updated_at": "today"});
    });
    let connector = connector(&provider, &json!({"getUserInfo": true}));
    let ann = sign_in(&connector, &provider).await.unwrap();
    assert_eq!((ann.email.as_str(), ann.email_verified), ("ann@example.com", true));
    assert_eq!(ann.authenticated_at, Some(1_700_000_000));
    assert!(connector.refresh(ann, ALL_REQUIREMENTS).await.unwrap().is_some());
}
