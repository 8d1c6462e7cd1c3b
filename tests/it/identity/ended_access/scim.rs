//! SCIM from the request to the end of access. The suite `python` tests the protocol.

use serde_json::{Value, json};
use url::Url;

use super::accounts::{assert_refused, set_user, start};
use super::site::Site;
use crate::identity::ldap_directory::{describe, wait_removed};
use crate::support::auth::who_am_i;
use crate::support::provider::{Browser, claims, provider_url};
use crate::support::{http, wait};

const TOKENS: [&str; 2] =
    ["the token from before the rotation", "the token from after the rotation"];

impl Site {
    fn set_scim_tokens(&self, tokens: &[&str]) {
        self.set_connector_key("scimToken", tokens.into());
    }

    /// Each token is sent to another replica.
    fn scim(&self, token: usize, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let url = provider_url(
            &self.replicas,
            (token + 1) % self.replicas.len(),
            &format!("/scim/company/{path}"),
        );
        let url = Url::parse(&url).unwrap();
        let headers = [("authorization", &*format!("Bearer {}", TOKENS[token]))];
        let response = http::request_with_body(
            url.port().unwrap(),
            method,
            url.path(),
            &headers,
            &body.to_string(),
        )
        .unwrap();
        (response.status, serde_json::from_str(&response.body).unwrap_or_default())
    }
}

#[tokio::test]
async fn a_provider_takes_a_group_and_then_all_access() {
    let (site, provider) = start(3).await;
    site.set_scim_tokens(&TOKENS);
    set_user(&provider, "ann", "ann@example.com", true);
    provider.update(|state| state.claims["groups"] = json!(["data", "staff"]));
    let tokens = site.log_in(&mut Browser::default()).await;
    let at_muster = site.exchange(&tokens).await.unwrap();
    assert_eq!(describe(&site.admin, "company")["unmatched"]["listed"], json!(["ann@example.com"]));

    assert!(site.admin.run(&["doctor"]).out.contains("1 account(s) match no active SCIM user"));

    let user = json!({"userName": "ANN@example.com", "password": "never-stored"});
    let (_, user) = site.scim(0, "POST", "Users", &user);
    let group = json!({"displayName": "data", "members": [{"value": user["id"]}]});
    let (_, group) = site.scim(1, "POST", "Groups", &group);
    let group = format!("Groups/{}", group["id"].as_str().unwrap());
    assert_eq!(site.scim(0, "DELETE", &group, &Value::Null).0, 204);
    wait_removed(&site.admin, "company", &["ann: removed from the group data"]);

    site.set_scim_tokens(&TOKENS[1..]);
    let user = format!("Users/{}", user["id"].as_str().unwrap());
    let set_active =
        |value| json!({"Operations": [{"op": "Replace", "path": "active", "value": value}]});
    assert_eq!(site.scim(0, "PATCH", &user, &set_active("False")).0, 401);
    let refused = describe(&site.admin, "company");
    assert_eq!([&refused["state"], &refused["gaps"][0]["kind"]], ["failing", "scim_refused"]);
    assert_eq!(site.scim(1, "PATCH", &user, &set_active("False")).0, 200);
    assert_eq!(describe(&site.admin, "company")["state"], "ok");
    wait_removed(&site.admin, "company", &["ann: deactivated through SCIM"]);
    assert!(!site.cluster_accepts(&tokens).await);
    who_am_i(&site.replicas.client(0), &at_muster).await.unwrap_err();
    assert_refused(&site, "locked").await;

    site.scim(1, "PATCH", &user, &set_active("True"));
    let tokens = site.log_in(&mut Browser::default()).await;
    assert_eq!(claims(&tokens["id_token"])["email"], "ann@example.com");
    assert!(!site.replicas.log_text(1).contains("never-stored"));

    site.set_scim_tokens(&[]);
    wait::until("the record", || site.admin.ok(&["audit", "list"]).find("StopFollowingDirectory"));
}

#[tokio::test]
async fn a_group_with_another_name_ends_and_returns_in_the_same_browser() {
    let (site, provider) = start(1).await;
    let stored = site.admin.ok(&["idp", "get-connector", "company", "-o", "json"]);
    let mut connector: Value = serde_json::from_str(&stored).unwrap();
    connector["Version"] = (connector["Version"].as_i64().unwrap_or(0) + 1).into();
    connector["Config"]["scimToken"] = TOKENS[0].into();
    connector["Config"]["scimGroups"] = json!([{"name": "ops", "loginName": "/data/ops"}]);
    site.admin.ok_with(&["idp", "update-connector"], &connector.to_string());

    set_user(&provider, "ann", "ann@example.com", true);
    provider.update(|state| state.claims["groups"] = json!(["/data/ops"]));
    let mut browser = Browser::default();
    site.log_in(&mut browser).await;
    let (_, user) = site.scim(0, "POST", "Users", &json!({"userName": "ann@example.com"}));
    let group = json!({"displayName": "ops", "members": [{"value": user["id"]}]});
    let (_, stored) = site.scim(0, "POST", "Groups", &group);
    let path = format!("Groups/{}", stored["id"].as_str().unwrap());

    site.scim(0, "PUT", &path, &json!({"displayName": "ops", "members": []}));
    wait_removed(&site.admin, "company", &["ann: removed from the group /data/ops"]);
    provider.update(|state| state.claims["groups"] = json!(["other"]));
    assert_eq!(claims(&site.log_in(&mut browser).await["id_token"])["groups"], json!(["other"]));

    site.scim(0, "PUT", &path, &group);
    provider.update(|state| state.claims["groups"] = json!(["/data/ops"]));
    assert_eq!(
        claims(&site.log_in(&mut browser).await["id_token"])["groups"],
        json!(["/data/ops"])
    );
}

#[tokio::test]
async fn a_leaver_of_the_last_moment_does_not_spoil_an_approval() {
    let (site, provider) = start(1).await;
    site.set_scim_tokens(&TOKENS);
    let mut paths = Vec::new();
    let mut sessions = Vec::new();
    for number in 0..14 {
        let address = format!("u{number}@example.com");
        set_user(&provider, &format!("u{number}"), &address, true);
        let tokens = site.log_in(&mut Browser::default()).await;
        sessions.push(site.exchange(&tokens).await.unwrap());
        let (_, user) = site.scim(0, "POST", "Users", &json!({"userName": address}));
        paths.push(format!("Users/{}", user["id"].as_str().unwrap()));
    }

    let deactivate = json!({"Operations": [{"op": "Replace", "path": "active", "value": false}]});
    for path in &paths[..12] {
        assert_eq!(site.scim(0, "PATCH", path, &deactivate).0, 200);
    }
    wait::until("the hold", || {
        site.admin.ok(&["incident", "list"]).find("directory company waits for approval")
    });
    let client = site.replicas.client(0);
    who_am_i(&client, &sessions[11]).await.unwrap();

    // The deletion has another reason, so it is not held. The leader needs a moment to carry it out.
    assert_eq!(site.scim(0, "DELETE", &paths[12], &Value::Null).0, 204);
    let approved = site.admin.ok(&["directory", "approve", "company", "--yes"]);
    assert!(approved.contains("u11@") && !approved.contains("u12@"), "{approved}");

    wait::until("the removals", || {
        (describe(&site.admin, "company")["removed"]["total"] == 13).then_some(())
    });
    who_am_i(&client, &sessions[11]).await.unwrap_err();
    who_am_i(&client, &sessions[12]).await.unwrap_err();
    who_am_i(&client, &sessions[13]).await.unwrap();
}
