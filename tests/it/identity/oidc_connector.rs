//! The OpenID Connect connector with a mock of an external provider.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use muster_base::net::client_tls::TrustedRoots;
use muster_base::runtime::clock::SystemClock;
use muster_identity::connectors::{
    BrowserRequest, Connector, ConnectorCallback, ConnectorError, ConnectorIdentity,
    ConnectorLoginRequest, ConnectorOptions, LoginRequirements,
};
use serde_json::{Value, json};
use url::Url;

use crate::support::mock_oidc_provider::{CLIENT_CREDENTIALS, MockOidcProvider};
use crate::support::wait;

const CALLBACK: &str = "https://muster.example/dex/callback";
const ALL_REQUIREMENTS: LoginRequirements =
    LoginRequirements { groups: true, offline_access: true, reauthenticate: false, max_age: None };

fn connector(provider: &MockOidcProvider, more: &Value) -> Connector {
    try_connector(provider, more).unwrap()
}

fn try_connector(provider: &MockOidcProvider, more: &Value) -> Result<Connector, String> {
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
    Connector::new("oidc", &config, &options).map_err(|error| error.to_string())
}

fn login_request() -> ConnectorLoginRequest {
    ConnectorLoginRequest {
        callback: CALLBACK.to_owned(),
        connector_id: "company".to_owned(),
        state: "a state".to_owned(),
        nonce: "a nonce".to_owned(),
        verifier: "v".repeat(43),
        requirements: ALL_REQUIREMENTS,
        login_hint: "ann@example.com".to_owned(),
        select_account: false,
    }
}

async fn login_url(
    connector: &Connector,
    request: ConnectorLoginRequest,
) -> Result<String, ConnectorError> {
    let sent = connector.login_request(request, "").await?;
    let BrowserRequest::Redirect(url) = sent else { panic!("{sent:?}") };
    Ok(url)
}

/// A parameter of the authorization request of a connector with these settings.
async fn parameter(provider: &MockOidcProvider, more: Value, key: &str) -> Option<String> {
    let url = login_url(&connector(provider, &more), login_request()).await.unwrap();
    let url = Url::parse(&url).unwrap();
    url.query_pairs().find(|(name, _)| name == key).map(|(_, value)| value.into_owned())
}

/// Completes a login with the external provider.
async fn sign_in(
    connector: &Connector,
    provider: &MockOidcProvider,
) -> Result<ConnectorIdentity, ConnectorError> {
    let url = login_url(connector, login_request()).await?;
    let query = provider.authorize(&url);
    connector.handle_callback(callback_request(query)).await
}

fn callback_request(query: Vec<(String, String)>) -> ConnectorCallback {
    let ConnectorLoginRequest { callback, nonce, verifier, requirements, .. } = login_request();
    ConnectorCallback { callback, query, headers: Vec::new(), nonce, verifier, requirements }
}

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()
}

#[tokio::test]
async fn login_and_refresh_return_the_identity() {
    let provider = MockOidcProvider::start();
    provider.update(|state| state.claims["groups"] = json!(["staff"]));
    let connector = connector(&provider, &json!({"acrValues": ["high", "low"]}));
    let url = Url::parse(&login_url(&connector, login_request()).await.unwrap()).unwrap();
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
    let fresh = login_url(&connector, ConnectorLoginRequest { requirements, ..login_request() })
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
    // A stall delays the errors, and may outlast the time for which the failure is cached.
    let requests =
        wait::until_ok("three errors after one timeout", ask_unresponsive_provider).await;
    assert_eq!(requests, 1);
}

/// Starts three logins, and returns the number of connections to the provider if they fail in time.
async fn ask_unresponsive_provider() -> Result<usize, String> {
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
    let ask = || login_url(&connector, login_request());
    let (one, two) = tokio::join!(ask(), ask());
    for error in [one, two, ask().await].map(Result::unwrap_err) {
        assert_eq!(error, ConnectorError::Unavailable("timed out"));
    }
    if begun.elapsed() >= Duration::from_secs(9) {
        return Err(format!("{:?}", begun.elapsed()));
    }
    Ok(requests.load(Ordering::SeqCst))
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
    let error = login_url(&connector(&provider, &elsewhere), login_request()).await.unwrap_err();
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

/// Entra ID never sends that claim.
#[tokio::test]
async fn a_missing_email_verified_is_accepted_only_if_configured() {
    let provider = MockOidcProvider::start();
    provider.update(|state| state.claims["email_verified"] = json!(null));
    sign_in(&connector(&provider, &json!({})), &provider).await.unwrap_err();

    let trusting = connector(&provider, &json!({"insecureSkipEmailVerified": true}));
    assert!(sign_in(&trusting, &provider).await.unwrap().email_verified);

    // As in Dex, that key does not override the provider's answer.
    provider.update(|state| state.claims["email_verified"] = json!(false));
    sign_in(&trusting, &provider).await.unwrap_err();
    sign_in(&connector(&provider, &json!({"trustAddresses": true})), &provider).await.unwrap();
}

#[tokio::test]
async fn offline_access_is_passed_on_if_the_provider_lists_it() {
    let provider = MockOidcProvider::start();
    let list = |scopes: Value| {
        provider.update(|state| state.discovery_fields = json!({"scopes_supported": scopes}));
    };
    let scope = async |more| parameter(&provider, more, "scope").await.unwrap();
    list(json!(["openid", "email"]));
    assert_eq!(scope(json!({})).await, "profile email openid");
    list(json!(["openid", "offline_access"]));
    assert_eq!(scope(json!({})).await, "profile email offline_access openid");
    assert_eq!(scope(json!({"scopes": ["offline_access"]})).await, "offline_access openid");
    assert_eq!(scope(json!({"forwardOfflineAccess": false})).await, "profile email openid");
    let online =
        ConnectorLoginRequest { requirements: LoginRequirements::default(), ..login_request() };
    let url = login_url(&connector(&provider, &json!({})), online).await.unwrap();
    assert!(!url.contains("offline") && !url.contains("prompt"), "{url}");
}

#[tokio::test]
async fn an_empty_prompt_type_sends_no_prompt() {
    let provider = MockOidcProvider::start();
    let prompt = |given: Value| parameter(&provider, json!({"promptType": given}), "prompt");
    assert_eq!(prompt(json!("")).await, None);
    assert_eq!(prompt(Value::Null).await.unwrap(), "consent");
    assert_eq!(prompt(json!("login consent")).await.unwrap(), "login consent");
}

#[tokio::test]
async fn names_are_optional_and_survive_a_refresh() {
    let provider = MockOidcProvider::start();
    let connector = connector(&provider, &json!({}));
    let set = |claim: &str, value: Value| provider.update(|state| state.claims[claim] = value);
    set("preferred_username", json!("ann"));
    let ann = sign_in(&connector, &provider).await.unwrap();
    set("name", Value::Null);
    assert_eq!(sign_in(&connector, &provider).await.unwrap().username, "ann");
    set("preferred_username", Value::Null);
    assert_eq!(sign_in(&connector, &provider).await.unwrap().username, "ann@example.com");
    let later = connector.refresh(ann, ALL_REQUIREMENTS).await.unwrap().unwrap();
    assert_eq!((later.username.as_str(), later.preferred_username.as_str()), ("Ann", "ann"));
    set("name", json!("Ann Lee"));
    let later = connector.refresh(later, ALL_REQUIREMENTS).await.unwrap().unwrap();
    assert_eq!(later.username, "Ann Lee");
}

#[tokio::test]
async fn errors_of_the_configuration_are_not_denials() {
    let provider = MockOidcProvider::start();
    let connector = connector(&provider, &json!({"scopes": ["email", "groups"]}));
    for (code, expected) in [
        ("invalid_scope", "invalid connector configuration: the provider returned invalid_scope"),
        ("unauthorized_client", "invalid connector configuration"),
        ("server_error", "the identity provider is unavailable"),
        ("login_required", "sign-in denied"),
        ("planted", "sign-in denied"),
    ] {
        let query = pairs(&[("error", code), ("error_description", "planted")]);
        let text =
            connector.handle_callback(callback_request(query)).await.unwrap_err().to_string();
        assert!(text.starts_with(expected) && !text.contains("planted"), "{text}");
    }
}

#[tokio::test]
async fn the_check_warns_about_scopes_that_the_provider_does_not_list() {
    let provider = MockOidcProvider::start();
    let warnings = async |listed: Value| {
        provider.update(|state| state.discovery_fields = json!({"scopes_supported": listed}));
        let connector = connector(&provider, &json!({"scopes": ["email", "groups"]}));
        let report = connector.check(Some(CALLBACK), None).await;
        assert!(report.steps.iter().all(|step| step.error.is_none()), "{report:?}");
        report.warnings
    };
    let found = warnings(json!(["openid", "email"])).await;
    assert!(found.len() == 1 && found[0].contains("the scope \"groups\""), "{found:?}");
    assert_eq!(warnings(json!(["email", "groups"])).await, [""; 0]);
    assert_eq!(warnings(Value::Null).await, [""; 0]);
}

#[tokio::test]
async fn hosted_domains_require_the_claim_at_login_and_refresh() {
    let provider = MockOidcProvider::start();
    let hint = |domains: Value| parameter(&provider, json!({"hostedDomains": domains}), "hd");
    assert_eq!(hint(json!([])).await, None);
    assert_eq!(hint(json!(["example.com"])).await.unwrap(), "example.com");
    assert_eq!(hint(json!(["a.example", "b.example"])).await.unwrap(), "*");
    let connector = connector(&provider, &json!({"hostedDomains": ["Example.com"]}));
    provider.update(|state| state.claims["hd"] = json!("example.com"));
    let ann = sign_in(&connector, &provider).await.unwrap();
    for other in [Value::Null, json!("sub.example.com")] {
        provider.update(|state| state.claims["hd"] = other);
        assert!(matches!(sign_in(&connector, &provider).await, Err(ConnectorError::Denied(_))));
    }
    let refreshed = connector.refresh(ann, ALL_REQUIREMENTS).await;
    assert!(matches!(refreshed, Err(ConnectorError::Denied(_))), "{refreshed:?}");
}

#[tokio::test]
async fn with_an_alias_only_its_tokens_are_accepted() {
    const ALIAS: &str = "https://alias.example/";
    let provider = MockOidcProvider::start();
    provider.update(|state| state.discovery_fields = json!({"issuer": "https://{tenant}.example"}));
    let error = sign_in(&connector(&provider, &json!({})), &provider).await.unwrap_err();
    assert!(error.to_string().contains("names another issuer"), "{error}");
    let connector = connector(&provider, &json!({"issuerAlias": ALIAS}));
    let log_in = async |issuer: &str| {
        let mut query = provider.authorize(&login_url(&connector, login_request()).await?);
        query.retain(|(key, _)| key != "iss");
        query.extend(pairs(&[("iss", issuer)]));
        connector.handle_callback(callback_request(query)).await
    };
    assert_eq!(
        log_in(ALIAS).await,
        Err(ConnectorError::InvalidResponse("iss names another issuer"))
    );
    provider.update(|state| state.claims["iss"] = json!(ALIAS));
    assert_eq!(
        log_in(&provider.issuer).await,
        Err(ConnectorError::InvalidResponse("wrong issuer"))
    );
    let ann = log_in(ALIAS).await.unwrap();
    assert!(connector.refresh(ann, ALL_REQUIREMENTS).await.unwrap().is_some());
}

#[tokio::test]
async fn settings_override_the_discovery_document() {
    let provider = MockOidcProvider::start();
    let at = |path: &str| format!("{}/{path}", provider.issuer);
    provider.update(|state| {
        state.discovery_fields = json!({
            "authorization_endpoint": at("wrong"), "token_endpoint": at("wrong"), "jwks_uri": null,
            "userinfo_endpoint": at("wrong"), "code_challenge_methods_supported": null,
        });
    });
    let mut config = json!({"getUserInfo": true, "providerDiscoveryOverrides": {
        "authURL": at("other"), "tokenURL": at("token"), "jwksURL": at("keys"),
        "userInfoURL": at("info"), "endSessionURL": at("logout"),
    }});
    assert_eq!(parameter(&provider, config.clone(), "code_challenge").await, None);
    config["pkceChallenge"] = json!("S256");
    let connector = connector(&provider, &config);
    assert!(connector.warnings()[0].starts_with("endSessionURL has no effect"));
    assert!(login_url(&connector, login_request()).await.unwrap().starts_with(&at("other?")));
    sign_in(&connector, &provider).await.unwrap();

    for (wrong, text) in [
        (json!({"providerDiscoveryOverrides": {"jwksURL": "keys"}}), "jwksURL must be an http"),
        (json!({"issuerAlias": "alias"}), "issuerAlias must be an http"),
        (json!({"pkceChallenge": "plain"}), "must be S256"),
        (json!({"claimModifications": {"filterGroupClaims": {"groupsFilter": "("}}}), "regular"),
    ] {
        let error = try_connector(&provider, &wrong).unwrap_err();
        assert!(error.contains(text), "{error}");
    }
}

#[tokio::test]
async fn groups_are_filtered_renamed_and_formed_from_claims() {
    let provider = MockOidcProvider::start();
    provider.update(|state| {
        state.claims["groups"] = json!(["data-a", "data-b", "other"]);
        state.userinfo = json!({"sub": "ann-1", "org": "a::b", "job": {"team": "c"}, "floor": 3});
    });
    let mut config = json!({"getUserInfo": true, "groupPrefix": "p:", "claimModifications": {
        "filterGroupClaims": {"groupsFilter": "^data-"},
        "modifyGroupNames": {"prefix": "<", "suffix": ">"},
        "newGroupFromClaims": [
            {"prefix": "x", "delimiter": "::", "clearDelimiter": true, "claims": ["org", "job.team"]},
            {"prefix": "y", "delimiter": "::", "claims": ["floor", "org"]},
            {"prefix": "z", "delimiter": "::", "claims": ["missing"]},
        ],
    }});
    let all = connector(&provider, &config);
    assert_eq!(all.warnings(), [""; 0]);
    let ann = sign_in(&all, &provider).await.unwrap();
    assert_eq!(ann.groups, ["p:<data-a>", "p:<data-b>", "p:x::ab::c", "p:y::a::b"]);

    config["allowedGroups"] = json!(["data-b", "other", "x::ab::c"]);
    let allowed = connector(&provider, &config);
    assert!(allowed.warnings()[0].contains("allowedGroups also applies"));
    assert_eq!(sign_in(&allowed, &provider).await.unwrap().groups, ["p:<data-b>", "p:x::ab::c"]);
    config["allowedGroups"] = json!(["<data-a>", "other"]);
    let denied = sign_in(&connector(&provider, &config), &provider).await;
    assert!(matches!(denied, Err(ConnectorError::Denied(_))), "{denied:?}");

    provider.update(|state| state.userinfo = json!("invalid"));
    let later = all.refresh(ann.clone(), ALL_REQUIREMENTS).await.unwrap().unwrap();
    assert_eq!(later.groups, ann.groups, "without the userinfo, the groups stay as they are");
}
