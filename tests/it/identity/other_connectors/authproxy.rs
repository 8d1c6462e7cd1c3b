//! The connector `authproxy` in a replica. The test takes the place of the proxy.

use serde_json::{Value, json};

use super::open;
use crate::support::provider::{
    Browser, BrowserResponse, authorization_query, claims, create_connector, login_url,
    provider_url, redeem_code, start_provider_with_flags,
};
use crate::support::replicas::Replicas;

const ANN: (&str, &str) = ("X-Remote-User", "ann@example.com");
const SECRET: (&str, &str) = ("X-Proxy-Secret", "0123456789abcdef");

/// Starts a login, and sends these headers to the callback at `path`.
async fn call_back(
    replicas: &Replicas,
    connector: &str,
    path: &str,
    headers: &[(&str, &str)],
) -> BrowserResponse {
    let query = authorization_query("app", "openid email profile groups offline_access", &[]);
    let mut browser = Browser::default();
    let url = browser.get(&login_url(replicas, connector, &query)).await.location;
    let (place, query) = url.split_once('?').unwrap();
    assert_eq!(place, provider_url(replicas, 0, &format!("/callback/{connector}")));
    browser.request(&provider_url(replicas, 0, &format!("{path}?{query}")), None, headers).await
}

#[track_caller]
fn assert_refused(replicas: &Replicas, page: &BrowserResponse, reason: &str) {
    assert!(page.status >= 400 && page.location.is_empty(), "{page:?}");
    replicas.wait_log_line(0, &["login aborted", reason]);
}

#[tokio::test]
async fn the_headers_of_the_proxy_name_the_user() {
    let replicas = start_provider_with_flags(1, &[]).await;
    let custom = json!({
        "userHeader": "X-User", "emailHeader": "X-User", "groupHeader": "X-Roles",
        "groupHeaderSeparator": ";", "allowedEmailDomains": ["example.com"], "groupPrefix": "p:",
    });
    let usual = json!({
        "emailHeader": "X-Remote-User-Email", "userNameHeader": "X-Remote-User-Name",
        "groupHeader": "X-Remote-Group", "staticGroups": ["all"], "allowedEmailDomains": ["example.com"],
    });
    for (id, mut config) in [("proxy", usual), ("custom", custom)] {
        config["proxySecret"] = json!(SECRET.1);
        create_connector(&replicas.client(0), id, "authproxy", &config.to_string()).await;
    }
    let log_in = async |connector: &str, headers: &[(&str, &str)]| {
        let headers = [headers, &[SECRET]].concat();
        call_back(&replicas, connector, &format!("/callback/{connector}"), &headers).await
    };
    let user = async |connector: &str, headers: &[(&str, &str)]| {
        let code = log_in(connector, headers).await.query_parameter("code");
        let tokens = redeem_code(&replicas, 0, "app", &code).await.json();
        assert_eq!(tokens["refresh_token"], Value::Null);
        let claims = claims(&tokens["id_token"]);
        json!([claims["email"], claims["preferred_username"], claims["groups"]])
    };
    assert_eq!(user("proxy", &[ANN]).await, json!([ANN.1, ANN.1, ["all"]]));
    let mut all = vec![
        ANN,
        ("x-remote-user-email", "lee@example.com"),
        ("X-Remote-User-Name", "Änn"),
        ("X-Remote-Group", "b c, d,,"),
    ];
    let mut found = user("proxy", &all).await;
    found[2].as_array_mut().unwrap().sort_by_key(Value::to_string);
    assert_eq!(found, json!(["lee@example.com", "Änn", ["all", "b c", "d"]]));
    all.extend([("X-User", "bob@example.com"), ("X-Roles", "a,b; c")]);
    // This connector does not name the header of the name, so the browser may have sent it.
    let bob = json!(["bob@example.com", "bob@example.com", ["p:a,b", "p:c"]]);
    assert_eq!(user("custom", &all).await, bob);

    let other = log_in("custom", &[("X-User", "eve@other.example")]).await;
    assert_eq!(other.query_parameter("error"), "access_denied");
    assert_refused(&replicas, &log_in("proxy", &[]).await, "sent no header X-Remote-User");
    let repeated = log_in("proxy", &[("X-Remote-User", "root@example.com"), ANN]).await;
    assert_refused(&replicas, &repeated, "X-Remote-User is repeated");
    // The proxy authenticates only the connector's own path.
    for path in ["/callback", "/callback/custom"] {
        let page = call_back(&replicas, "proxy", path, &[ANN, SECRET]).await;
        assert!(page.status >= 400 && page.location.is_empty(), "{path}: {page:?}");
    }
}

#[tokio::test]
async fn a_request_through_another_trusted_proxy_is_refused() {
    let replicas = start_provider_with_flags(1, &["--trusted-proxy=127.0.0.1/32"]).await;
    let config = json!({"emailHeader": "X-Mail", "proxySecret": SECRET.1});
    create_connector(&replicas.client(0), "proxy", "authproxy", &config.to_string()).await;
    for headers in [&[ANN][..], &[ANN, (SECRET.0, "guess")]] {
        let page = call_back(&replicas, "proxy", "/callback/proxy", headers).await;
        assert_refused(&replicas, &page, "did not come from the proxy");
    }
}

#[test]
fn invalid_and_risky_header_settings_are_reported() {
    let open = |config: Value| open("authproxy", config, &json!({}));
    let error = open(json!({"groupHeader": "X Groups"})).unwrap_err();
    assert!(error.contains("groupHeader must be the name of an HTTP header"), "{error}");
    assert!(open(json!({})).unwrap().faults()[0].contains("set emailHeader"));
    let complete = json!({"emailHeader": "X-Mail", "proxySecret": SECRET.1});
    assert_eq!(open(complete).unwrap().faults(), [""; 0]);
}
