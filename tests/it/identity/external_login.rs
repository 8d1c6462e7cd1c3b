//! Logins through external identity providers: tokens follow the users and groups there.

use muster_pachyderm::identity_v2::{
    DeleteIdpConnectorRequest, DeleteOidcClientRequest, OidcClient, UpdateOidcClientRequest,
};
use serde_json::{Value, json};

use crate::support::auth::{ROOT_TOKEN, wait_audit_line, with_token};
use crate::support::ldap_server::LdapServer;
use crate::support::mock_oidc_provider::{CLIENT_CREDENTIALS, MockOidcProvider};
use crate::support::provider::{
    Browser, BrowserResponse, authorization_query, claims, create_connector, encode_form,
    login_url, provider_url, redeem_code, refresh_tokens, sign_in, sign_in_as, start_provider,
    userinfo,
};
use crate::support::replicas::Replicas;

#[tokio::test]
async fn refresh_uses_the_current_groups_of_the_ldap_server() {
    let Some(directory) = LdapServer::start() else { return };
    let replicas = start_provider(1).await;
    let config = directory.connector_config(&json!({})).to_string();
    create_connector(&replicas.client(0), "ldap", "ldap", &config).await;
    let query =
        authorization_query("app", "openid groups offline_access", &[("connector_id", "ldap")]);
    let callback = sign_in_as(&replicas, &query, ("ann", "ann's secret")).await;
    let first = redeem_code(&replicas, 0, "app", &callback.query_parameter("code")).await.json();
    assert_eq!(claims(&first["id_token"])["groups"], json!(["inner"]));
    directory.apply_ldif(
        "dn: cn=top,ou=groups,dc=example\nchangetype: modify\nadd: member\n\
         member: employeeNumber=ann,ou=people,dc=example\n\n",
    );
    let next = refresh_tokens(&replicas, 0, "app", &first["refresh_token"]).await.json();
    assert_eq!(claims(&next["id_token"])["groups"], json!(["inner", "top"]));

    let rename = |uid: &str| {
        let ann = "dn: employeeNumber=ann,ou=people,dc=example\nchangetype: modify";
        directory.apply_ldif(&format!("{ann}\nreplace: uid\nuid: {uid}\n\n"));
    };
    rename("gone");
    let rejected = refresh_tokens(&replicas, 0, "app", &next["refresh_token"]).await;
    assert_eq!(rejected.json()["error"], "invalid_grant");
    let again = refresh_tokens(&replicas, 0, "app", &first["refresh_token"]).await.json();
    assert_eq!(again["refresh_token"], next["refresh_token"], "repeated without a search");
    rename("ann");
    let renewed = refresh_tokens(&replicas, 0, "app", &next["refresh_token"]).await;
    assert_eq!(renewed.status, 200, "the refresh token stays valid: {renewed:?}");
}

/// Replicas with connectors to an external provider. Only `groups` uses its groups.
async fn start_with_external_provider() -> (Replicas, MockOidcProvider) {
    let (replicas, company) = (start_provider(1).await, MockOidcProvider::start());
    for (id, groups) in [("company", false), ("groups", true)] {
        let config = json!({
            "issuer": company.issuer, "clientID": CLIENT_CREDENTIALS.0, "clientSecret": CLIENT_CREDENTIALS.1,
            "insecureEnableGroups": groups, "allowAnyAccount": true,
        });
        create_connector(&replicas.client(0), id, "oidc", &config.to_string()).await;
    }
    (replicas, company)
}

/// Starts a login and returns the URL of the external provider.
async fn start(replicas: &Replicas, connector: &str, query: &str) -> (Browser, String) {
    let mut browser = Browser::default();
    let redirect = browser.get(&login_url(replicas, connector, query)).await;
    (browser, redirect.location)
}

/// Returns to the server with the response of the external provider.
async fn send_callback(
    replicas: &Replicas,
    browser: &mut Browser,
    query: &[(String, String)],
) -> BrowserResponse {
    let query: Vec<(&str, &str)> = query.iter().map(|(key, value)| (&**key, &**value)).collect();
    browser.get(&provider_url(replicas, 0, &format!("/callback?{}", encode_form(&query)))).await
}

#[tokio::test]
async fn auth_time_and_refresh_tokens_depend_on_the_external_provider() {
    let (replicas, company) = start_with_external_provider().await;
    let log_in = async |more: &[(&str, &str)]| {
        let query = authorization_query("app", "openid offline_access", more);
        let (mut browser, url) = start(&replicas, "company", &query).await;
        let code = send_callback(&replicas, &mut browser, &company.authorize(&url))
            .await
            .query_parameter("code");
        let tokens = redeem_code(&replicas, 0, "app", &code).await.json();
        (url, claims(&tokens["id_token"])["auth_time"].clone(), tokens["refresh_token"].clone())
    };
    let (_, auth_time, refresh) = log_in(&[]).await;
    assert_eq!(auth_time, Value::Null);
    assert!(refresh.is_string());
    let (url, auth_time, _) = log_in(&[("prompt", "login"), ("max_age", "60")]).await;
    assert!(url.ends_with("&prompt=login+consent&max_age=60"), "{url}");
    assert!(auth_time.as_u64().unwrap() > 1_700_000_000, "max_age requires auth_time");
    company.update(|state| {
        state.claims["auth_time"] = json!(1_700_000_000);
        state.refresh_token = None;
    });
    let (_, auth_time, refresh) = log_in(&[]).await;
    assert_eq!(auth_time, 1_700_000_000);
    assert_eq!(refresh, Value::Null);
    let (_, auth_time, _) = log_in(&[("max_age", "60")]).await;
    assert_eq!(auth_time, 1_700_000_000, "the provider's time is never replaced");
}

#[tokio::test]
async fn problems_of_connectors_are_in_the_audit_log() {
    let (replicas, company) = start_with_external_provider().await;
    let log_in = async |connector: &str| {
        let query = authorization_query("app", "openid email groups", &[]);
        let (mut browser, url) = start(&replicas, connector, &query).await;
        send_callback(&replicas, &mut browser, &company.authorize(&url)).await
    };
    company.update(|state| {
        state.claims["groups"] = Value::Null;
        state.claims["hasgroups"] = json!(true);
    });
    assert_eq!(log_in("groups").await.status, 303);
    wait_audit_line(&replicas, &["GROUPS_OVERAGE", "login at groups: user:"]);

    company.update(|state| state.claims["email"] = Value::Null);
    let page = log_in("company").await;
    let (_, number) = page.body.split_once("Error number: ").unwrap();
    let number = number.split('<').next().unwrap();
    wait_audit_line(
        &replicas,
        &["IDENTITY_PROVIDER_FAILED", "company", number, "claimMapping.email"],
    );
}

#[tokio::test]
async fn a_rejected_scope_is_in_the_audit_log() {
    let (replicas, company) = start_with_external_provider().await;
    let query = authorization_query("app", "openid", &[]);
    let (mut browser, url) = start(&replicas, "company", &query).await;
    let mut response = company.authorize(&url);
    response[0] = ("error".to_owned(), "invalid_scope".to_owned());
    let page = send_callback(&replicas, &mut browser, &response).await;
    assert!(page.location.is_empty() && page.body.contains("Error number"), "{page:?}");
    wait_audit_line(&replicas, &["IDENTITY_PROVIDER_FAILED", "company", "invalid_scope"]);
}

#[tokio::test]
async fn errors_of_the_external_provider_are_sent_to_the_application() {
    let (replicas, company) = start_with_external_provider().await;
    let (mut browser, url) =
        start(&replicas, "company", &authorization_query("app", "openid", &[])).await;
    let [denied, invalid] = [("error", "access_denied"), ("code", "x")]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
    let state = company.authorize(&url)[1].clone();
    let sent = send_callback(&replicas, &mut browser, &[denied.clone(), state.clone()]).await;
    assert_eq!((sent.status, sent.query_parameter("error").as_str()), (303, "access_denied"));
    assert_eq!(sent.query_parameter("state"), "a b&c=#%");

    // Another replica may have used the code before its response was lost, so the login is repeated
    // once.
    let again = send_callback(&replicas, &mut browser, &[invalid.clone(), state]).await;
    assert!(again.location.starts_with(&company.issuer), "{again:?}");
    let callback = company.authorize(&again.location);
    let page = send_callback(&replicas, &mut browser, &[invalid, callback[1].clone()]).await;
    assert_eq!((page.status, page.location.as_str()), (502, ""), "{page:?}");
    // A callback is valid once, so a reload would not help.
    assert!(!page.body.contains("Reload"), "{}", page.body);
    let (_, number) = page.body.split_once("Error number: ").unwrap();
    let number = number.split('<').next().unwrap();
    replicas.wait_log_line(0, &[&format!("reference=\"{number}\"")]);

    let client = OidcClient {
        id: "app".to_owned(),
        redirect_uris: vec!["http://elsewhere.example".to_owned()],
        ..OidcClient::default()
    };
    let request = UpdateOidcClientRequest { client: Some(client) };
    replicas
        .client(0)
        .identity
        .clone()
        .update_oidc_client(with_token(request, ROOT_TOKEN))
        .await
        .unwrap();
    for query in [&callback[..], &[denied, callback[1].clone()]] {
        let page = send_callback(&replicas, &mut browser, query).await;
        assert_eq!((page.status, page.location.as_str()), (400, ""), "{page:?}");
        assert!(page.body.contains("unregistered redirect_uri"), "{}", page.body);
    }
}

#[tokio::test]
async fn access_tokens_do_not_contain_the_groups() {
    let (replicas, company) = start_with_external_provider().await;
    let groups: Vec<String> =
        (0..400).map(|n| format!("GG_DataPlatform_Production_Readers_Europe_{n:03}")).collect();
    company.update(|state| state.claims["groups"] = json!(groups));
    let tokens = async |scope: &str| {
        let query = authorization_query("app", scope, &[("prompt", "select_account")]);
        let (mut browser, url) = start(&replicas, "groups", &query).await;
        assert!(url.contains("prompt=select_account"), "{url}");
        let code = send_callback(&replicas, &mut browser, &company.authorize(&url))
            .await
            .query_parameter("code");
        redeem_code(&replicas, 0, "app", &code).await.json()
    };
    let groups_of = async |tokens: &Value| {
        let access = &tokens["access_token"];
        assert!(access.as_str().unwrap().len() < 2048, "{access}");
        userinfo(&replicas, 0, access).await.json()["groups"].clone()
    };
    let first = tokens("openid groups email phone").await;
    assert_eq!(first["scope"], "openid groups email", "the granted scopes");
    assert_eq!(first["expires_in"], 840, "no longer than the groups are stored");
    assert_eq!(groups_of(&first).await, json!(groups));
    let first = tokens("openid groups offline_access").await;
    assert_eq!(first["expires_in"], 3600);
    company.update(|state| state.claims["groups"] = json!(&groups[1..]));
    let next = refresh_tokens(&replicas, 0, "app", &first["refresh_token"]).await.json();
    assert_eq!(groups_of(&next).await, json!(&groups[1..]));
}

#[tokio::test]
async fn access_tokens_need_their_application_and_connector() {
    let replicas = start_provider(1).await;
    let access_token = async |client: &str| {
        let callback = sign_in(&replicas, &authorization_query(client, "openid", &[])).await;
        let tokens =
            redeem_code(&replicas, 0, client, &callback.query_parameter("code")).await.json();
        tokens["access_token"].clone()
    };
    let tokens = [access_token("app").await, access_token("console").await];
    let status = async |at: usize| userinfo(&replicas, 0, &tokens[at]).await.status;
    assert_eq!((status(0).await, status(1).await), (200, 200));
    let mut api = replicas.client(0).identity.clone();
    let client = DeleteOidcClientRequest { id: "app".to_owned() };
    api.delete_oidc_client(with_token(client, ROOT_TOKEN)).await.unwrap();
    assert_eq!((status(0).await, status(1).await), (401, 200));
    let connector = DeleteIdpConnectorRequest { id: "test".to_owned() };
    api.delete_idp_connector(with_token(connector, ROOT_TOKEN)).await.unwrap();
    assert_eq!(status(1).await, 401);
}
