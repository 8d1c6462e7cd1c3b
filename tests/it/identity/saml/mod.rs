//! SAML logins over HTTP. The checks of a response are unit tests of the connector.

pub(super) mod idp;

use muster_base::runtime::clock::{Clock as _, SystemClock, rfc3339};
use muster_pachyderm::identity_v2::DeleteIdpConnectorRequest;
use serde_json::{Value, json};

use self::idp::{AuthnRequest, Idp};
use crate::support::auth::{ROOT_TOKEN, leader, root_cli, wait_audit_line, with_token};
use crate::support::provider::{
    Browser, BrowserResponse, at_replica, authorization_query, claims, create_connector, login_url,
    provider_url, redeem_code, refresh_tokens, start_provider, start_provider_with_flags,
};
use crate::support::replicas::Replicas;
use crate::support::wait;
use crate::support::webhook_server::WebhookServer;

async fn create(replicas: &Replicas, id: &str, config: Value) {
    create_connector(&replicas.client(0), id, "saml", &config.to_string()).await;
}

/// A login whose browser is at the identity provider.
struct Login {
    browser: Browser,
    page: BrowserResponse,
    request: AuthnRequest,
}

impl Login {
    async fn start(replicas: &Replicas, connector: &str) -> Login {
        Login::start_with(replicas, connector, &[]).await
    }

    async fn start_with(replicas: &Replicas, connector: &str, more: &[(&str, &str)]) -> Login {
        let query = authorization_query("app", "openid email groups offline_access", more);
        let mut browser = Browser::default();
        let page = browser.get(&login_url(replicas, connector, &query)).await;
        Login { browser, request: AuthnRequest::read(&page), page }
    }

    fn response(&self, idp: &Idp, groups: &[&str]) -> String {
        idp.respond(&self.request.id, &self.request.assertion(groups))
    }

    /// The request comes from another site, and so without cookies.
    async fn post(&self, replicas: &Replicas, at: usize, response: &str) -> BrowserResponse {
        let form = [("SAMLResponse", response), ("RelayState", &self.request.relay_state)];
        Browser::default().post(&at_replica(&self.request.callback, replicas, at), &form).await
    }

    /// Follows the redirect after the response, and returns the application's tokens.
    async fn finish(&mut self, replicas: &Replicas, at: usize, posted: &BrowserResponse) -> Value {
        assert_eq!(posted.status, 303, "{posted:?}");
        let back = self.browser.get(&at_replica(&posted.location, replicas, at)).await;
        redeem_code(replicas, at, "app", &back.query_parameter("code")).await.json()
    }
}

#[track_caller]
fn assert_page(page: &BrowserResponse, status: u16) {
    assert_eq!((page.status, page.location.as_str()), (status, ""), "{page:?}");
}

#[tokio::test]
async fn users_log_in_with_both_bindings_and_from_the_portal() {
    let (replicas, idp) = (start_provider(1).await, Idp::new());
    let server = WebhookServer::start(|_| Some(200));
    server.set_body(&idp.metadata(365));
    create(&replicas, "corp", json!({"metadataURL": server.url, "allowAnyAccount": true})).await;
    let config = json!({
        "allowAnyAccount": true,
        "metadataURL": server.url, "ssoBinding": "post", "allowedGroups": ["admins"], "filterGroups": true,
        "groupPrefix": "p:", "portalApplicationURL": "https://app.example/",
    });
    create(&replicas, "portal", config).await;
    let callback = provider_url(&replicas, 0, "/callback");
    let checked = root_cli(&replicas, 0).ok(&["connector", "check", "corp"]);
    assert!(checked.contains("signing keys of urn:example:idp: found 1"), "{checked}");
    let metadata = async |id: &str| {
        Browser::default().get(&provider_url(&replicas, 0, &format!("/saml/{id}/metadata"))).await
    };
    assert!(metadata("corp").await.body.contains(&format!("Location=\"{callback}\"")));
    assert_page(&metadata("test").await, 404);

    let mut login = Login::start(&replicas, "corp").await;
    assert!(login.page.location.starts_with("https://idp.example/redirect?SAMLRequest="));
    assert!(login.request.relay_state.len() <= 80, "{}", login.request.relay_state);
    let posted = login.post(&replicas, 0, &login.response(&idp, &["admins", "staff"])).await;
    let tokens = login.finish(&replicas, 0, &posted).await;
    let refreshed = refresh_tokens(&replicas, 0, "app", &tokens["refresh_token"]).await.json();
    for user in [claims(&tokens["id_token"]), claims(&refreshed["id_token"])] {
        assert_eq!(user["email"], "ann@example.com");
        assert_eq!(user["groups"], json!(["admins", "staff"]));
    }

    let mut login = Login::start(&replicas, "portal").await;
    assert!(login.page.body.contains("action=\"https://idp.example/post\""), "{:?}", login.page);
    // More than a user can have, before the restrictions drop them.
    let many: Vec<String> = (0..1500).map(|n| format!("group-{n}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).chain(["admins"]).collect();
    let posted = login.post(&replicas, 0, &login.response(&idp, &many)).await;
    let tokens = login.finish(&replicas, 0, &posted).await;
    assert_eq!(claims(&tokens["id_token"])["groups"], json!(["p:admins"]));
    let mut login = Login::start(&replicas, "portal").await;
    let posted = login.post(&replicas, 0, &login.response(&idp, &["staff"])).await;
    assert_eq!(login.browser.get(&posted.location).await.query_parameter("error"), "access_denied");

    let unsolicited = idp.respond("", &login.request.assertion(&["admins"]));
    let form = [("SAMLResponse", &*unsolicited), ("RelayState", "https://other.example/")];
    let sent = Browser::default().post(&callback, &form).await;
    assert_eq!((sent.location.as_str(), sent.header("set-cookie")), ("https://app.example/", ""));
    assert_page(&Browser::default().post(&callback, &[("SAMLResponse", "x")]).await, 400);
}

#[tokio::test]
async fn a_response_works_only_in_its_browser_and_failures_are_explained() {
    let (replicas, idp) = (start_provider(1).await, Idp::new());
    create(&replicas, "corp", json!({"metadata": idp.metadata(365)})).await;
    let (mut login, mut other) =
        (Login::start(&replicas, "corp").await, Login::start(&replicas, "corp").await);
    let (request, callback) = (&login.request, &login.request.callback);
    let response = login.response(&idp, &["staff"]);
    let misdirected = request.assertion(&[]).replace(&format!(">{callback}<"), ">urn:wiki<");
    let audience = format!("audience: expected {callback}, received urn:wiki");
    let request_id = format!("expected {}, received {}", other.request.id, request.id);
    for (target, response, reason) in [
        (&login, &idp.respond(&request.id, &misdirected), audience.as_str()),
        (&login, &login.response(&Idp::new(), &[]), "the signature is invalid"),
        (&other, &response, &request_id),
    ] {
        let page = target.post(&replicas, 0, response).await;
        assert_page(&page, 500);
        assert!(!page.body.contains("received") && !page.body.contains("signature"), "{page:?}");
        let (_, number) = page.body.split_once("Error number: ").unwrap();
        let number = number.split('<').next().unwrap();
        replicas.wait_log_line(0, &[number, reason]);
    }
    // Further failures from the same address are only counted there.
    wait_audit_line(&replicas, &["IDENTITY_PROVIDER_FAILED", "login at corp", &audience]);
    assert!(!replicas.log_text(0).contains("<Assertion"));

    let posted = login.post(&replicas, 0, &response).await;
    let state = |login: &Login| login.request.relay_state.split('.').next().unwrap().to_owned();
    // Neither the ticket nor the cookie is enough, and they must belong to the same login.
    assert_page(&other.browser.get(&posted.location).await, 400);
    let swapped = posted.location.replace(&state(&login), &state(&other));
    assert_page(&other.browser.get(&swapped).await, 400);
    let guessed = posted.location.replace(&posted.query_parameter("ticket"), "x");
    assert_page(&login.browser.get(&guessed).await, 400);
    assert!(login.finish(&replicas, 0, &posted).await["id_token"].is_string());

    odd_and_excessive_groups_are_explained(&replicas, &idp).await;
    max_age_needs_a_recent_authentication(&replicas, &idp).await;
}

async fn odd_and_excessive_groups_are_explained(replicas: &Replicas, idp: &Idp) {
    let mut login = Login::start(replicas, "corp").await;
    let many: Vec<String> = (0..1500).map(|n| format!("group-{n}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    for (response, status, reason) in [
        (login.response(idp, &many), 500, "ann@example.com is in 1500 groups"),
        ("A".repeat(256 << 10), 413, "response is too large"),
    ] {
        let page = login.post(replicas, 0, &response).await;
        assert_page(&page, status);
        let (_, number) = page.body.split_once("Error number: ").unwrap();
        replicas.wait_log_line(0, &[number.split('<').next().unwrap(), reason]);
    }
    let posted = login.post(replicas, 0, &login.response(idp, &["staff", "Sales\nCNF:1"])).await;
    let tokens = login.finish(replicas, 0, &posted).await;
    assert_eq!(claims(&tokens["id_token"])["groups"], json!(["staff"]));
    replicas.wait_log_line(0, &["groups ignored", "ann@example.com", "CNF:1"]);
}

async fn max_age_needs_a_recent_authentication(replicas: &Replicas, idp: &Idp) {
    let hour_ago = rfc3339(SystemClock.now().0 - 3_600_000_000);
    let statement =
        format!("</Conditions><AuthnStatement AuthnInstant=\"{hour_ago}\"></AuthnStatement>");
    for (max_age, expected) in [("60", "error=login_required"), ("3600", "code=")] {
        let mut login = Login::start_with(replicas, "corp", &[("max_age", max_age)]).await;
        let assertion = login.request.assertion(&[]).replace("</Conditions>", &statement);
        let posted = login.post(replicas, 0, &idp.respond(&login.request.id, &assertion)).await;
        let back = login.browser.get(&posted.location).await;
        assert!(back.location.contains(expected), "{max_age}: {back:?}");
    }
}

#[tokio::test]
async fn an_assertion_works_once_in_the_group_also_after_the_leader_is_killed() {
    let (mut replicas, idp) = (start_provider(3).await, Idp::new());
    create(&replicas, "corp", json!({"metadata": idp.metadata(365)})).await;
    let raced = Login::start(&replicas, "corp").await;
    let response = raced.response(&idp, &[]);
    let posts = (0..3).map(|at| raced.post(&replicas, at, &response));
    let pages = futures::future::join_all(posts).await;
    let mut statuses: Vec<u16> = pages.iter().map(|page| page.status).collect();
    statuses.sort_unstable();
    assert_eq!(statuses, [303, 400, 400]);
    wait_audit_line(&replicas, &["IDENTITY_PROVIDER_FAILED", "the assertion was already used"]);

    let (mut used, mut pending) =
        (Login::start(&replicas, "corp").await, Login::start(&replicas, "corp").await);
    let (response, killed) = (used.response(&idp, &[]), leader(&replicas));
    let posted = used.post(&replicas, killed, &response).await;
    replicas.kill(killed);
    let [one, other] = [1, 2].map(|step| (killed + step) % 3);
    for at in [one, other] {
        assert_page(&used.post(&replicas, at, &response).await, 400);
    }
    assert!(used.finish(&replicas, one, &posted).await["id_token"].is_string());
    let posted = pending.post(&replicas, one, &pending.response(&idp, &[])).await;
    assert!(pending.finish(&replicas, other, &posted).await["id_token"].is_string());
}

#[tokio::test]
async fn an_expiring_certificate_is_an_incident_until_it_is_renewed() {
    let replicas = start_provider_with_flags(1, &["--connector-check-interval=1s"]).await;
    let (idp, server) = (Idp::new(), WebhookServer::start(|_| Some(200)));
    let cli = root_cli(&replicas, 0);
    let wait_incidents = |severities: &[&str]| {
        wait::until(&format!("incidents of certificates: {severities:?}"), || {
            let listed: Value =
                serde_json::from_str(&cli.ok(&["incident", "list", "-o", "json"])).unwrap();
            let all = listed["incidents"].as_array().into_iter().flatten();
            let own = all.filter(|it| it.to_string().contains("certificate of connector corp"));
            own.map(|it| it["severity"].as_str().unwrap())
                .eq(severities.iter().copied())
                .then_some(())
        });
    };
    server.set_body(&idp.metadata(20));
    create(&replicas, "corp", json!({"metadataURL": server.url})).await;
    wait_incidents(&["warning"]);
    let gauge = "muster_connector_certificate_expiry_timestamp_seconds{connector=\"corp\"";
    assert!(replicas.metrics(0).contains(gauge));
    server.set_body(&idp.metadata(365));
    wait_incidents(&[]);
    server.set_body(&idp.metadata(2));
    wait_incidents(&["critical"]);
    let request = with_token(DeleteIdpConnectorRequest { id: "corp".to_owned() }, ROOT_TOKEN);
    replicas.client(0).identity.clone().delete_idp_connector(request).await.unwrap();
    wait_incidents(&[]);
}
