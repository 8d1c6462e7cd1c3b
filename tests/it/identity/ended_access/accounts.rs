//! Locks follow accounts, and older claims never undo newer ones.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures::future::join_all;
use serde_json::{Value, json};

use super::site::{Site, Source};
use crate::identity::saml::idp::{AuthnRequest, Idp};
use crate::support::auth::who_am_i;
use crate::support::mock_oidc_provider::MockOidcProvider;
use crate::support::provider::{
    Browser, BrowserResponse, authorization_query, claims, refresh_tokens, userinfo,
};

pub(super) async fn start(size: usize) -> (Site, MockOidcProvider) {
    let provider = MockOidcProvider::start();
    (Site::start(size, Source::Oauth2(provider.clone())).await, provider)
}

pub(super) fn set_user(provider: &MockOidcProvider, id: &str, email: &str, is_verified: bool) {
    let claims = json!({"sub": id, "name": id, "email": email, "email_verified": is_verified});
    provider.update(|state| state.claims = claims);
}

/// A login whose ID token no cluster accepts.
pub(super) async fn log_in_to_application(site: &Site) -> Value {
    let url = site.url(&format!("/auth?{}", authorization_query("app", "openid email", &[])));
    let code = site.browse(&mut Browser::default(), &url).await.query_parameter("code");
    let tokens = site.redeem(&code).await;
    assert!(tokens["id_token"].is_string());
    tokens
}

pub(super) async fn assert_refused(site: &Site, reason: &str) {
    let page = site.authorize(&mut Browser::default(), &[]).await;
    assert!(page.status == 403 && page.body.contains(reason), "{page:?}");
}

#[tokio::test]
async fn an_unverified_address_signs_nobody_in_and_does_not_harm_its_owner() {
    let (site, provider) = start(1).await;
    set_user(&provider, "ann", "ann@example.com", true);
    let mut browser = Browser::default();
    let tokens = site.log_in(&mut browser).await;

    set_user(&provider, "eve", "ann@example.com", false);
    assert_refused(&site, "is not verified").await;
    let url = site.url(&format!("/auth?{}", authorization_query("app", "openid email", &[])));
    assert_eq!(site.browse(&mut Browser::default(), &url).await.status, 403);
    crate::support::wait::until("the reason in the audit log", || {
        let refused = site.admin.ok(&["audit", "list", "--outcome", "refused"]);
        refused.contains("has not verified the e-mail address").then_some(())
    });
    set_user(&provider, "eve", "eve@example.com", true);
    log_in_to_application(&site).await;
    site.admin.ok(&["user", "lock", "eve@example.com"]);
    assert_ne!(site.silent_code(&mut browser).await, "");
    assert!(site.cluster_accepts(&tokens).await);

    set_user(&provider, "ann", "bob@example.com", false);
    assert_eq!(site.refresh(&tokens).await["error"], "invalid_grant");
}

#[tokio::test]
async fn a_lock_follows_the_account_and_spares_other_users() {
    let (site, provider) = start(1).await;
    let mut logins = Vec::new();
    for (id, email) in
        [("1", "oz@home.example"), ("1", "Özlem@example.com"), ("2", "bob@example.com")]
    {
        set_user(&provider, id, email, true);
        let tokens = site.log_in(&mut Browser::default()).await;
        logins.push((site.exchange(&tokens).await.unwrap(), tokens));
    }
    let locked = site.admin.run(&["user", "lock", "özlem@example.com"]);
    assert!(
        locked.err.contains("signing key was replaced") && locked.err.contains("pipelines"),
        "{locked:?}"
    );
    for ((token, tokens), works) in logins.iter().zip([false, false, true]) {
        assert_eq!(who_am_i(&site.replicas.client(0), token).await.is_ok(), works);
        assert_eq!(userinfo(&site.replicas, 0, &tokens["access_token"]).await.status == 200, works);
    }
    set_user(&provider, "1", "new@home.example", true);
    assert_refused(&site, "is locked").await;

    // Bob's ID token has ended with that key, so his lock needs no further one.
    set_user(&provider, "3", "carl@example.com", true);
    let carl = site.log_in(&mut Browser::default()).await;
    site.admin.ok(&["user", "lock", "bob@example.com"]);
    assert!(site.cluster_accepts(&carl).await && site.exchange(&carl).await.is_some());

    // Dora gets the address that is locked only after her last login.
    set_user(&provider, "4", "maiden@example.com", true);
    let dora = site.log_in(&mut Browser::default()).await;
    let token = site.exchange(&dora).await.unwrap();
    assert_eq!(site.admin.run(&["user", "lock", "dora@example.com"]).code, 7);
    for email in ["dora@example.com", "dora@home.example"] {
        set_user(&provider, "4", email, true);
        assert_refused(&site, "is locked").await;
    }
    assert!(
        who_am_i(&site.replicas.client(0), &token).await.is_err()
            && !site.cluster_accepts(&dora).await
    );

    site.admin.ok(&["user", "unlock", "ÖZLEM@example.com"]);
    set_user(&provider, "1", "new@home.example", true);
    site.log_in(&mut Browser::default()).await;
}

#[tokio::test]
async fn a_group_that_a_new_prefix_separates_from_its_roles_is_reported() {
    let site = Site::start(1, Source::Saml(Box::new(Idp::new()), vec!["staff", "other"])).await;
    site.log_in(&mut Browser::default()).await;
    site.admin.ok(&["auth", "set", "enterprise", "licenseAdmin", "group:staff"]);
    site.set_connector_key("groupPrefix", json!("corp:"));

    let report = site.admin.run(&["doctor"]).out;
    assert!(report.contains("lose the roles of group:staff"), "{report}");
    assert!(!report.contains("group:other"), "{report}");
    site.admin.ok(&["auth", "set", "enterprise", "licenseAdmin", "group:corp:staff"]);
    assert!(!site.admin.run(&["doctor"]).out.contains("lose the roles"));
}

#[tokio::test]
async fn nothing_brings_back_the_groups_of_an_earlier_login() {
    let mut site = Site::start(1, Source::Saml(Box::new(Idp::new()), vec!["old"])).await;
    let mut browser = Browser::default();
    let (first, code) = (site.log_in(&mut browser).await, site.silent_code(&mut browser).await);
    if let Source::Saml(_, groups) = &mut site.source {
        *groups = vec!["new"];
    }
    let later = site.log_in(&mut Browser::default()).await;
    site.exchange(&first).await.unwrap();
    assert_eq!(site.admin.ok(&["auth", "get-groups", "user:ann@example.com"]).trim(), "");
    assert_eq!(
        userinfo(&site.replicas, 0, &first["access_token"]).await.json()["groups"],
        json!([])
    );
    site.exchange(&later).await.unwrap();

    for tokens in
        [site.redeem(&code).await, site.refresh(&first).await, site.log_in(&mut browser).await]
    {
        assert_eq!(claims(&tokens["id_token"])["groups"], json!(["new"]));
    }
    site.exchange(&first).await.unwrap();
    assert_eq!(site.admin.ok(&["auth", "get-groups", "user:ann@example.com"]), "group:new\n");
}

#[tokio::test]
async fn a_refusal_of_the_provider_ends_single_sign_on_in_all_browsers() {
    let (site, provider) = start(1).await;
    let mut browsers = [Browser::default(), Browser::default()];
    site.log_in(&mut browsers[0]).await;
    let tokens = site.log_in(&mut browsers[1]).await;
    let valid = provider.update(|state| state.refresh_token.take());
    assert_eq!(site.refresh(&tokens).await["error"], "invalid_grant");
    for browser in &mut browsers {
        assert_eq!(site.silent_code(browser).await, "");
    }
    provider.update(|state| state.refresh_token = valid);
    assert!(site.refresh(&tokens).await["id_token"].is_string());
}

#[tokio::test]
async fn parallel_refreshes_at_all_replicas_ask_the_provider_once() {
    let (site, provider) = start(3).await;
    let tokens = site.log_in(&mut Browser::default()).await;
    let refresh = |at| refresh_tokens(&site.replicas, at, "app", &tokens["refresh_token"]);
    let responses = join_all([0, 1, 2, 0, 1, 2].map(refresh)).await;
    assert!(
        responses.iter().all(|response| [200, 503].contains(&response.status)),
        "{responses:?}"
    );
    assert_eq!(provider.update(|state| state.refresh_token.clone()).unwrap(), "refresh-0'");
}

#[tokio::test]
async fn a_logout_by_post_with_many_groups_reaches_the_earlier_user_of_the_browser() {
    let (site, provider) = start(1).await;
    let mut browser = Browser::default();
    let earlier = site.log_in(&mut browser).await;
    set_user(&provider, "bob", "bob@example.com", true);
    let groups: Vec<String> = (0..1000).map(|number| format!("{number:050}")).collect();
    provider.update(|state| state.claims["groups"] = json!(groups));
    let later = site.log_in(&mut browser).await;

    let form = [("id_token_hint", later["id_token"].as_str().unwrap())];
    let response = Browser::default().post(&site.url("/logout"), &form).await;
    assert!(response.status == 303 && response.location.len() < 200, "{response:?}");
    for tokens in [earlier, later] {
        assert_eq!(userinfo(&site.replicas, 0, &tokens["access_token"]).await.status, 401);
    }
}

#[tokio::test]
async fn a_session_does_not_repeat_an_address_that_has_changed() {
    let (site, provider) = start(1).await;
    for (email, is_verified) in [("ann@example.com", false), ("lee@example.com", true)] {
        let mut browser = Browser::default();
        set_user(&provider, "ann", "ann@example.com", true);
        site.log_in(&mut browser).await;
        set_user(&provider, "ann", email, is_verified);
        if is_verified {
            log_in_to_application(&site).await;
        } else {
            assert_refused(&site, "is not verified").await;
        }
        assert_eq!(site.silent_code(&mut browser).await, "", "{email}");
    }
}

#[tokio::test]
async fn a_lock_spares_the_earlier_user_of_the_browser() {
    let (site, provider) = start(1).await;
    let mut browser = Browser::default();
    let ann = site.log_in(&mut browser).await;
    set_user(&provider, "bob", "bob@example.com", true);
    site.log_in(&mut browser).await;
    site.admin.ok(&["user", "lock", "bob@example.com"]);
    assert_eq!(userinfo(&site.replicas, 0, &ann["access_token"]).await.status, 200);
}

#[tokio::test]
async fn a_logout_reaches_two_logins_that_finish_at_once() {
    let (site, mut browser) = (Site::start(1, Source::Password).await, Browser::default());
    let url = site.url(&format!("/auth/company?{}", authorization_query("app", "openid", &[])));
    let mut logins = Vec::new();
    for form in [browser.get(&url).await, browser.get(&url).await] {
        let back = browser.clone().post(&form.location, &[("login", "u"), ("password", "p")]).await;
        logins.push(site.redeem(&back.query_parameter("code")).await);
    }
    browser
        .post(&site.url("/logout"), &[("id_token_hint", logins[0]["id_token"].as_str().unwrap())])
        .await;
    for tokens in logins {
        assert_eq!(userinfo(&site.replicas, 0, &tokens["access_token"]).await.status, 401);
    }
}

#[tokio::test]
async fn a_lock_ends_the_id_tokens_of_a_client_that_a_cluster_has_adopted_since() {
    let (site, provider) = start(1).await;
    set_user(&provider, "1", "ann@example.com", true);
    let tokens = log_in_to_application(&site).await;
    let client =
        json!({"id": "app", "redirect_uris": ["http://late.example/authorization-code/callback"]});
    site.admin.ok_with(&["idp", "update-client"], &client.to_string());
    assert!(site.cluster_accepts(&tokens).await);
    site.admin.ok(&["user", "lock", "ann@example.com"]);
    assert!(!site.cluster_accepts(&tokens).await);
}

async fn start_saml_login(site: &Site, browser: &mut Browser) -> AuthnRequest {
    let query = authorization_query("app", "openid email groups", &[("prompt", "login")]);
    AuthnRequest::read(&browser.get(&site.url(&format!("/auth/company?{query}"))).await)
}

async fn finish_saml_login(
    browser: &mut Browser,
    request: &AuthnRequest,
    response: &str,
) -> BrowserResponse {
    let form = [("SAMLResponse", response), ("RelayState", &request.relay_state)];
    let posted = Browser::default().post(&request.callback, &form).await;
    browser.get(&posted.location).await
}

#[tokio::test]
async fn the_newest_assertion_counts_in_whichever_order_they_arrive() {
    let site = Site::start(1, Source::Saml(Box::new(Idp::new()), Vec::new())).await;
    let Source::Saml(idp, _) = &site.source else { unreachable!() };
    let mut logins = Vec::new();
    for group in ["first", "second", "third"] {
        let mut browser = Browser::default();
        let request = start_saml_login(&site, &mut browser).await;
        let response = idp.respond(&request.id, &request.assertion(&[group]));
        logins.push((browser, request, response));
        // Assertions have whole seconds.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    for (at, expected) in [(1, "second"), (0, "second"), (2, "third")] {
        let (browser, request, response) = &mut logins[at];
        let code = finish_saml_login(browser, request, response).await.query_parameter("code");
        assert_eq!(claims(&site.redeem(&code).await["id_token"])["groups"], json!([expected]));
    }
}

#[tokio::test]
async fn a_refusal_of_a_saml_provider_ends_single_sign_on() {
    let site = Site::start(1, Source::Saml(Box::new(Idp::new()), Vec::new())).await;
    let mut browser = Browser::default();
    site.log_in(&mut browser).await;
    let request = start_saml_login(&site, &mut browser).await;
    let refusal = r#"<Response xmlns="urn:oasis:names:tc:SAML:2.0:protocol" Version="2.0"><Status>
        <StatusCode Value="urn:oasis:names:tc:SAML:2.0:status:Responder">
        <StatusCode Value="urn:oasis:names:tc:SAML:2.0:status:RequestDenied"/>
        </StatusCode></Status></Response>"#;
    assert_ne!(site.silent_code(&mut browser).await, "");
    let page = finish_saml_login(&mut browser, &request, &BASE64_STANDARD.encode(refusal)).await;
    assert_eq!(page.query_parameter("error"), "access_denied");
    assert_eq!(site.silent_code(&mut browser).await, "");
}
