//! What the console's forms do with wrong and outdated input. `tests/login/console` uses a browser.

use serde_json::{Value, json};

use super::json_client::{Response, Server};
use crate::support::auth::{ROOT_TOKEN, activate_auth, create_robot_token, set_roles};
use crate::support::webhook_server::WebhookServer;

pub(crate) struct Visitor<'a> {
    server: &'a Server,
    cookie: String,
    form_token: String,
}

pub(crate) fn between<'a>(text: &'a str, start: &str, end: char) -> &'a str {
    text.split_once(start).unwrap().1.split_once(end).unwrap().0
}

impl<'a> Visitor<'a> {
    pub(crate) fn sign_in(server: &'a Server, token: &str) -> Visitor<'a> {
        let mut visitor = Visitor { server, cookie: String::new(), form_token: String::new() };
        let mut page = server.send("GET /console/sign-in", &[], "");
        visitor.remember(&page.head.clone(), &page.text(200));
        let session = visitor.post("/sign-in", &format!("token={token}")).head;
        between(&session, "set-cookie: ", ';').clone_into(&mut visitor.cookie);
        let page = visitor.get("/no-such-page").text(404);
        visitor.remember(&session, &page);
        visitor
    }

    fn remember(&mut self, head: &str, page: &str) {
        between(head, "set-cookie: ", ';').clone_into(&mut self.cookie);
        between(page, r#"name="form-token" value=""#, '"').clone_into(&mut self.form_token);
    }

    pub(crate) fn get(&self, path: &str) -> Response {
        self.server.send(&format!("GET /console{path}"), &[&format!("cookie: {}", self.cookie)], "")
    }

    pub(crate) fn post(&self, path: &str, form: &str) -> Response {
        let (start, cookie) = (format!("POST /console{path}"), format!("cookie: {}", self.cookie));
        self.server.send(&start, &[&cookie], &format!("form-token={}&{form}", self.form_token))
    }

    /// Sends a form, and confirms its plan if the console shows one.
    pub(crate) fn submit(&self, path: &str, form: &str) {
        let mut response = self.post(path, form);
        if response.status == 200 {
            let page = response.text(200);
            let plan = between(&page, r#"name="confirmed" value=""#, '"');
            response = self.post(path, &format!("{form}&confirmed={plan}"));
        }
        response.text(303);
    }
}

#[tokio::test]
async fn forms_change_only_what_the_user_meant() {
    let server = Server::start(&[]);
    let client = server.replicas.client(0);
    activate_auth(&client).await;
    let call = |rpc: &str, request: Value| server.ok(rpc, ROOT_TOKEN, &request.to_string());
    call("license_v2.API/AddCluster", json!({"id": "a", "address": "grpc://127.0.0.1:1"}));
    let cluster = || call("muster.v1.Fleet/Describe", json!({"id": "a"}))["cluster"].clone();
    let viewer = create_robot_token(&client, "viewer", 0).await;
    set_roles(&client, ROOT_TOKEN, "robot:viewer", &["fleetViewer"]).await.unwrap();
    let root = Visitor::sign_in(&server, ROOT_TOKEN);

    // Another user has set these since the form was shown.
    let change = json!({"filter": {"ids": ["a"]}, "region": "eu", "setLabels": {"team": "data"}});
    call("muster.v1.Fleet/SetAttributes", change);
    root.post("/cluster/edit?id=a", "region=&tier=test&labels=env%3Ddev").text(303);
    let edited = cluster();
    assert_eq!((&edited["region"], &edited["tier"]), (&json!("eu"), &json!("test")));
    assert_eq!(edited["labels"], json!({"env": "dev", "team": "data"}));

    let large = format!("labels={}", "a".repeat(65 << 10));
    for (path, form, status, text) in [
        ("/cluster/edit?id=a", "labels=a%3D1%0Aa%3D2", 400, "a=2 repeats a key"),
        ("/cluster/edit?id=a", &large, 413, "at most 64 KiB"),
        ("/cluster/silence?id=a", "name=m&seconds=soon", 400, "Choose a duration"),
        (
            "/maintenance/start",
            "name=m&seconds=3600&selector=%2C",
            400,
            "Either choose some clusters",
        ),
        ("/access/roles", "principal=robot:viewer&roles=%2C", 200, "loses the role fleetViewer"),
        ("/access/roles", "principal=user:&roles=fleetViewer", 400, "no name after the colon"),
    ] {
        let page = root.post(path, form).text(status);
        assert!(page.contains(text), "{path}: {page}");
    }
    for field in ["labels", "muted", "maintenanceUntil"] {
        assert_eq!(cluster()[field], edited[field]);
    }

    let page = Visitor::sign_in(&server, &viewer)
        .post("/cluster/silence?id=a", "name=m&seconds=3600")
        .text(403);
    assert!(page.contains("You need the role onCall."), "{page}");
    let page = Visitor::sign_in(&server, &viewer)
        .post("/access/roles", "principal=user:a&roles=debugger")
        .text(403);
    assert!(page.contains("You need the role clusterAdmin."), "{page}");
    let nobody = create_robot_token(&client, "nobody", 0).await;
    let visitor = Visitor::sign_in(&server, &nobody);
    assert!(visitor.get("").head.contains("location: /console/your-clusters"));
    assert!(visitor.get("/your-clusters").text(200).contains("robot:nobody exists only at Muster"));
    let page = visitor.get("/clusters").text(403);
    assert!(page.contains("You need the role fleetViewer."), "{page}");
}

#[tokio::test]
async fn a_form_confirms_the_plan_on_its_page() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "a".repeat(32)).unwrap();
    let server = Server::start(&[&format!("--data-key-file={}", key.path().display())]);
    let client = server.replicas.client(0);
    client.wait_newest_level().await;
    activate_auth(&client).await;
    let call = |rpc: &str, request: Value| server.ok(rpc, ROOT_TOKEN, &request.to_string());
    let root = Visitor::sign_in(&server, ROOT_TOKEN);
    let confirm = |path: &str, form: &str, page: &str| {
        let version = between(page, r#"name="confirmed" value=""#, '"');
        root.post(path, &format!("{form}&confirmed={version}"))
    };

    let robot = Visitor::sign_in(&server, &create_robot_token(&client, "new", 0).await);
    let (path, form) = ("/access/roles", "principal=robot:new&roles=clusterAdmin");
    let page = root.post(path, form).text(200);
    assert!(page.contains("robot:new gets the role clusterAdmin"), "{page}");
    assert!(page.contains("auth set enterprise clusterAdmin robot:new"), "{page}");
    root.post(path, "principal=pach:root&roles=fleetViewer").text(400);
    set_roles(&client, ROOT_TOKEN, "robot:new", &["idpAdmin"]).await.unwrap();
    let page = confirm(path, form, &page).text(200);
    assert!(page.contains("robot:new loses the role idpAdmin"), "{page}");
    robot.get("/clusters").text(403);
    confirm(path, form, &page).text(303);
    robot.get("/clusters").text(200);

    let hook = WebhookServer::start(|_| Some(200));
    let mut receiver =
        json!({"name": "hook", "kind": "NOTIFICATION_RECEIVER_KIND_WEBHOOK", "urls": [hook.url]});
    call("muster.v1.Notification/Set", json!({"receiver": receiver}));
    let path = "/notifications/remove?name=hook";
    let page = root.get(path).text(200);
    receiver["minSeverity"] = json!("critical");
    call("muster.v1.Notification/Set", json!({"receiver": receiver, "replace": true}));
    let page = confirm(path, "confirmation=hook", &page).text(200);
    call("license_v2.API/AddCluster", json!({"id": "a", "address": "grpc://127.0.0.1:1"}));
    call("muster.v1.Fleet/SetAttributes", json!({"filter": {"ids": ["a"]}, "tier": "production"}));
    let page = confirm(path, "confirmation=typo", &page).text(400);
    assert!(page.contains("not the name") && page.contains("no longer the one shown"), "{page}");
    confirm(path, "confirmation=hook", &page).text(303);
}

#[tokio::test]
async fn entering_the_name_of_a_maintenance_does_not_count_as_a_changed_plan() {
    let server = Server::start(&[]);
    let client = server.replicas.client(0);
    client.wait_newest_level().await;
    activate_auth(&client).await;
    let call = |rpc: &str, request: Value| server.ok(rpc, ROOT_TOKEN, &request.to_string());
    call("license_v2.API/AddCluster", json!({"id": "a", "address": "grpc://127.0.0.1:1"}));
    let root = Visitor::sign_in(&server, ROOT_TOKEN);
    let path = "/maintenance/start?cluster=a";
    root.post(path, "name=second&seconds=86400").text(303);

    // The same name with a shorter time has an effect to confirm.
    let empty_form = root.get(path).text(200);
    assert!(!empty_form.contains(r#"name="confirmed""#), "{empty_form}");
    let plan = root.post(path, "name=second&seconds=3600").text(200);
    assert!(plan.contains("Silence second ends earlier"), "{plan}");
    assert!(!plan.contains("no longer the one shown"), "{plan}");

    // Another duration has the same effects.
    let version = between(&plan, r#"name="confirmed" value=""#, '"');
    root.post(path, &format!("name=second&seconds=7200&confirmed={version}")).text(303);
    let described = call("muster.v1.Fleet/Describe", json!({"id": "a"}));
    assert_eq!(described["cluster"]["maintenanceName"], "second");
}

#[tokio::test]
async fn a_repeated_sign_in_keeps_the_session_and_continues() {
    let server = Server::start(&[]);
    activate_auth(&server.replicas.client(0)).await;
    let visitor = Visitor { form_token: "old".to_owned(), ..Visitor::sign_in(&server, ROOT_TOKEN) };

    let response = visitor.post("/sign-in", "token=ignored&next=/console/clusters");
    assert!(response.head.contains("location: /console/clusters"), "{}", response.head);
    visitor.get("/clusters").text(200);
    visitor.post("/sign-out", "").text(303);
    visitor.get("/clusters").text(303);

    let stranger = Visitor { cookie: "other=1".to_owned(), ..visitor };
    stranger.post("/sign-in", &format!("token={ROOT_TOKEN}")).text(403);
}

#[tokio::test]
async fn previews_say_what_starts_at_once_and_which_tokens_end() {
    let server = Server::start(&[]);
    activate_auth(&server.replicas.client(0)).await;
    let call = |rpc: &str, request: Value| server.ok(rpc, ROOT_TOKEN, &request.to_string());
    call("license_v2.API/AddCluster", json!({"id": "a", "address": "grpc://127.0.0.1:1"}));
    let root = Visitor::sign_in(&server, ROOT_TOKEN);

    for (schedule, starts_at_once) in [("0+*+*+*+*", true), ("0+0+29+2+*", false)] {
        let form = format!(
            "name=m&selector=tier%21%3Dx&days=SAT&time=02:00&zone=UTC&seconds=3599&schedule={schedule}"
        );
        let page = root.post("/maintenance/schedule", &form).text(200);
        assert_eq!(page.contains("It starts at once"), starts_at_once, "{page}");
    }

    let create =
        || call("muster.v1.Management/CreateEnrollmentToken", json!({"token": {"cluster": "a"}}));
    let token = create()["token"].clone();
    let repeated = create();
    assert_eq!((&repeated["existing"]["id"], &repeated["earlierTokens"][0]), (&json!("a"), &token));
    assert!(root.get("/cluster/delete?id=a").text(200).contains(token["id"].as_str().unwrap()));
    root.submit("/cluster/delete?id=a", "confirmation=a");
    let remaining = call("muster.v1.Management/ListEnrollmentTokens", json!({}));
    assert!(remaining["tokens"][0].is_null(), "{remaining}");
}
