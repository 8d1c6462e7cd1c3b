//! The JSON API, and the links of notifications to the console.

use muster_state::rpcs::RPCS;
use serde_json::{Value, json};

use super::json_client::{JSON, Server};
use crate::support::auth::{
    ROOT_TOKEN, activate_auth, create_robot_token, set_roles, wait_expired, with_token,
};
use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::webhook_server::WebhookServer;
use crate::support::{http, wait};

const ADD: &str = "license_v2.API/AddCluster";
const LIST: &str = "muster.v1.Fleet/List";
const POST_LIST: &str = "POST /api/muster.v1.Fleet/List";

fn cluster(id: &str) -> String {
    json!({"id": id, "address": "grpc://127.0.0.1:1"}).to_string()
}

#[tokio::test]
async fn every_rpc_is_documented_and_has_the_denials_and_audit_records_of_grpc() {
    let server = Server::start(&[]);
    let client = server.replicas.client(0);
    activate_auth(&client).await;
    let expiring = create_robot_token(&client, "expiring", 1).await;
    let document = server.send("GET /api/openapi.json", &[], "").json(200);
    let index = server.send("GET /api", &[], "").json(200);
    assert_eq!(document["paths"].as_object().unwrap().len(), RPCS.len());
    for rpc in RPCS {
        let path = format!("/api{}", rpc.path);
        assert!(index["paths"].as_array().unwrap().contains(&json!(path)), "{path}");
        let needs_token =
            document["paths"][&path]["post"]["security"].as_array().unwrap().len() == 1;
        let response = server.send(&format!("POST {path}"), &[JSON], "{}");
        // Some of Pachyderm's RPCs check their request first.
        let expected: &[u16] = if needs_token { &[400, 401] } else { &[200, 400, 401, 403, 409] };
        assert!(expected.contains(&response.status), "{path}: {response:?}");
    }
    let field =
        &document["components"]["schemas"]["muster.v1.ListRequest"]["properties"]["idPrefix"];
    assert_eq!(field["description"], "Lists only clusters whose ID starts with this text.");

    let robot = create_robot_token(&client, "r", 0).await;
    wait_expired(&client, &expiring).await;
    for (token, status, reason) in [
        ("", 401, "TOKEN_ABSENT"),
        ("wrong", 401, "TOKEN_UNKNOWN"),
        (&expiring, 401, "TOKEN_EXPIRED"),
        (&robot, 403, "NOT_AUTHORIZED"),
    ] {
        let request = with_token(muster_pachyderm::license_v2::ListClustersRequest {}, token);
        let grpc = client.license.clone().list_clusters(request).await.unwrap_err();
        let response = server.call("license_v2.API/ListClusters", token, "");
        assert_eq!(response.head.contains("www-authenticate: Bearer"), status == 401);
        let error =
            json!({"code": i32::from(grpc.code()), "message": grpc.message(), "reason": reason});
        assert_eq!(response.json(status), error);
    }
    server.send(POST_LIST, &[JSON, "authorization: Basic YTpi"], "").fails(401, "UNAUTHENTICATED");
    server
        .call("identity_v2.API/GetOIDCClient", ROOT_TOKEN, r#"{"id":"a"}"#)
        .fails(404, "NOT_FOUND");

    server.call(ADD, &robot, &cluster("a")).fails(403, "NOT_AUTHORIZED");
    set_roles(&client, ROOT_TOKEN, "robot:r", &["licenseAdmin"]).await.unwrap();
    server.ok(ADD, &robot, &cluster("a"));
    let filter = r#"{"principal":"robot:r","rpc":"AddCluster"}"#;
    let records = wait::until("both records", || {
        let list = server.ok("muster.v1.Audit/List", ROOT_TOKEN, filter);
        list["records"].as_array().cloned().filter(|it| it.len() == 2)
    });
    assert_eq!([&records[0]["refusal"], &records[1]["refusal"]], ["", "NOT_AUTHORIZED"]);
    assert!(records[0]["peer"].as_str().unwrap().starts_with("127.0.0.1:"), "{records:?}");

    let mut watch = server.call("muster.v1.Fleet/Watch", &robot, "");
    watch.event_with(r#""id":"a""#);
    server.ok("auth_v2.API/RevokeAuthToken", ROOT_TOKEN, &json!({"token": robot}).to_string());
    assert!(watch.event_with("event: error").contains(r#""code":16"#));
}

#[tokio::test]
async fn requests_are_translated_and_mistakes_are_explained() {
    let server = Server::start(&[]);
    server.call(ADD, "", &cluster("a")).fails(409, "LICENSE_NOT_ACTIVE");
    server.ok("license_v2.API/Activate", "", &json!({"activation_code": code()}).to_string());
    let add =
        || server.send(&format!("POST /api/{ADD}"), &[JSON, "muster-request-id: 1"], &cluster("a"));
    add().json(200);
    add().json(200);
    server.call(ADD, "", &cluster("a")).fails(409, "CLUSTER_ID_TAKEN");
    server.call("auth_v2.API/WhoAmI", "", "").fails(409, "AUTH_NOT_ACTIVATED");
    server.call("license_v2.API/UpdateCluster", "", &cluster("b")).fails(404, "CLUSTER_UNKNOWN");

    let padded = format!("{{}}{}", " ".repeat(100_000));
    for body in ["", "\u{feff}{}", r#"{"idPrefix":"a"}"#, r#"{"id_prefix":"a"}"#, &padded] {
        let cluster = &server.ok(LIST, "", body)["clusters"][0];
        assert_eq!((&cluster["id"], &cluster["authEnabled"]), (&json!("a"), &json!(false)));
    }
    for (body, text) in [
        (r#"{"prefix":"a"}"#, "'prefix'"),
        (r#"{"filter":{"regions":"eu"}}"#, "filter.regions"),
        ("{} {}", "trailing"),
        ("[]", "muster.v1.ListRequest"),
    ] {
        let message = server.call(LIST, "", body).fails(400, "JSON_INVALID");
        assert!(message.contains(text), "{message}");
    }
    let form = "content-type: application/x-www-form-urlencoded";
    for (start, headers, status, reason) in [
        ("POST /api/muster.v1.Fleet/Lost", &[JSON][..], 404, "RPC_UNKNOWN"),
        ("GET /api/muster.v1.Fleet/List", &[], 405, "METHOD_NOT_ALLOWED"),
        ("POST /api/muster.v1.Fleet/List?idPrefix=b", &[JSON], 400, "INVALID_ARGUMENT"),
        (POST_LIST, &[], 415, "MEDIA_TYPE_UNSUPPORTED"),
        (POST_LIST, &[form], 415, "MEDIA_TYPE_UNSUPPORTED"),
        (POST_LIST, &[JSON, "muster-timeout: soon"], 400, "INVALID_ARGUMENT"),
    ] {
        server.send(start, headers, "{}").fails(status, reason);
    }
    // The short timeout has its own server, because a busy machine exceeds it with any request.
    Server::start(&["--request-timeout=1s"])
        .send(POST_LIST, &[JSON, "content-length: 9"], "{}")
        .fails(408, "REQUEST_TIMEOUT");
    // Beyond the limit of the message, and beyond that of its JSON.
    for bytes in [70_000, 132_000] {
        let body = json!({"id": "x".repeat(bytes)}).to_string();
        server.call("license_v2.API/Heartbeat", "", &body).fails(413, "REQUEST_TOO_LARGE");
    }
    let stale = server.send(POST_LIST, &[JSON, "staleness: 1m", "muster-timeout: 1m"], "");
    assert!(stale.status == 200 && stale.head.contains("staleness: "), "{stale:?}");
}

#[tokio::test]
async fn streams_end_with_an_event_also_at_shutdown() {
    let mut server = Server::start(&[]);
    server.replicas.client(0).activate(&code()).await.unwrap();
    let mut watch = server.call("muster.v1.Fleet/Watch", "", "");
    assert!(watch.head.contains("content-type: text/event-stream"), "{watch:?}");
    server.ok(ADD, "", &cluster("a"));
    let event = watch.event_with(r#""id":"a""#);
    let message: Value = serde_json::from_str(event.strip_prefix("data: ").unwrap()).unwrap();
    assert_eq!(message["clusters"][0]["id"], "a");
    let mut export = server.call("muster.v1.Audit/Export", "", "");
    export.event_with("AddCluster");
    assert_eq!(export.event_with("event:"), "event: end\ndata: {}\n\n");

    assert_eq!(watch.event_with("keep-alive"), ": keep-alive\n\n");
    assert!(server.replicas.terminate(0).success());
    assert!(watch.event_with("event: error").contains("shutting down"));
}

#[tokio::test]
async fn other_websites_are_refused_and_rate_limits_apply_behind_a_proxy() {
    let server = Server::start(&[
        "--console-url=https://console.example/console",
        "--trusted-proxy=127.0.0.1/32",
        "--rate-limit=open=1/1h",
        "--insecure",
    ]);
    let send = |headers: &[&str]| server.send(POST_LIST, &[&[JSON], headers].concat(), "");
    for headers in [
        ["host: localhost:1", "origin: http://localhost:1"],
        ["host: console.example", "origin: https://console.example"],
        ["host: other.example", "user-agent: curl"],
    ] {
        send(&headers).json(200);
    }
    for headers in [
        ["host: localhost:1", "origin: http://localhost:2"],
        ["host: localhost", "sec-fetch-site: cross-site"],
        ["host: other.example", "origin: http://other.example"],
    ] {
        assert!(send(&headers).fails(403, "CROSS_SITE").contains("--console-url"));
    }
    let preflight = ["origin: http://other.example", "access-control-request-method: POST"];
    let preflight = server.send("OPTIONS /api/muster.v1.Fleet/List", &preflight, "");
    assert!(preflight.status == 405 && !preflight.head.contains("access-control"), "{preflight:?}");

    send(&["x-forwarded-for: 192.0.2.1"]).json(200);
    send(&["x-forwarded-for: 192.0.2.2"]).json(200);
    let limited = send(&["x-forwarded-for: 192.0.2.1"]);
    assert!(limited.head.contains("retry-after: "), "{limited:?}");
    limited.fails(429, "RESOURCE_EXHAUSTED");
}

#[test]
fn a_disabled_api_is_absent_and_the_other_routes_are_the_same() {
    let servers = [Server::start(&[]), Server::start(&["--no-json-api"])];
    for path in ["/", "/apix", "/authorization-code/callback"] {
        let [on, off] = servers.each_ref().map(|it| http::get(it.port, path).unwrap());
        assert_eq!((on.status, on.body), (off.status, off.body), "{path}");
    }
    for start in ["GET /api", "GET /api/openapi.json", POST_LIST] {
        assert_eq!(servers.each_ref().map(|it| it.send(start, &[JSON], "").status), [200, 404]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn notifications_link_to_their_incident() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, "k".repeat(32)).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let key = format!("--data-key-file={}", file("key"));
    let server = Server::start(&[&key, "--console-url=https://m.example/", "--heartbeat-grace=1s"]);
    let (client, cli) =
        (server.replicas.client(0), Cli::connected(&server.replicas.pachd_address(0)));
    client.activate(&code()).await.unwrap();
    client.wait_newest_level().await;
    let routing_key = file("routing-key");
    let receivers = [
        ("webhook", "/data/console_url"),
        ("alertmanager", "/0/generatorURL"),
        ("pagerduty", "/client_url"),
        ("slack", "/blocks"),
        ("teams", "/attachments"),
    ];
    let receivers = receivers.map(|(kind, place)| {
        let receiver = WebhookServer::start(|_| Some(200));
        let mut arguments = vec!["receiver", "create", kind, kind, &receiver.url];
        if kind == "pagerduty" {
            arguments.extend(["--routing-key-file", &routing_key]);
        }
        cli.ok(&arguments);
        (kind, place, receiver)
    });
    let secret = client.add("payroll", "grpc://127.0.0.1:1").await.unwrap();
    cli.ok(&["cluster", "update", "payroll", "--tier", "production", "--interval", "1s"]);
    client.heartbeat("payroll", &secret, "2.11.6").await.unwrap();
    let link = wait::until("an incident", || {
        let list = server.ok("muster.v1.Incident/List", "", "");
        let id = list["incidents"][0]["id"].as_str()?;
        Some(format!("https://m.example/console/incidents/{id}"))
    });
    for (kind, place, receiver) in receivers {
        wait::until(&format!("a link for {kind}"), || {
            let bodies = receiver.requests(Some(200)).into_iter().map(|it| it.json());
            let mut places = bodies.filter_map(|it| Some(it.pointer(place)?.to_string()));
            places.any(|it| it.contains(&link)).then_some(())
        });
    }
}

#[tokio::test]
async fn empty_lists_select_nothing_and_repetitions_do_no_more() {
    const ENROLLMENT: &str = "muster.v1.Management/CreateEnrollmentToken";
    let server = Server::start(&[]);
    activate_auth(&server.replicas.client(0)).await;
    server.replicas.client(0).wait_newest_level().await;
    let ok = |rpc: &str, body: &str| server.ok(rpc, ROOT_TOKEN, body);
    ok(ADD, &cluster("a"));
    assert_eq!(ok(LIST, r#"{"filter": {"ids": []}}"#)["clusters"], json!([]));
    let start = |window: &str, rest: &str| {
        let body = format!(
            r#"{{"window": {{"name": "m", "end": "2099-01-01T00:00:00Z"{window}}}{rest}}}"#
        );
        server.call("muster.v1.Fleet/StartMaintenance", ROOT_TOKEN, &body)
    };
    start(r#", "clusters": []"#, "").fails(400, "JSON_INVALID");
    start(r#", "clusters": [], "selector": " , ""#, "").fails(400, "JSON_INVALID");
    start(r#", "name": "n""#, "").fails(400, "JSON_INVALID");
    start("", r#", "dryRun": true, "dry_run": false"#).fails(400, "JSON_INVALID");
    assert_eq!(start(r#", "clusters": [], "selector": "team""#, "").json(200)["clusters"], "0");
    assert_ne!(start("", "").json(200)["clusters"], "0");

    let headers = [JSON, "muster-request-id: 1", &format!("authorization: Bearer {ROOT_TOKEN}")];
    let twice = |rpc: &str, body| {
        [(); 2].map(|()| server.send(&format!("POST /api/{rpc}"), &headers, body).json(200))
    };
    let tokens = twice("auth_v2.API/GetRobotToken", r#"{"robot": "r"}"#);
    let statuses = tokens
        .map(|it| server.call("auth_v2.API/WhoAmI", it["token"].as_str().unwrap(), "").status);
    assert_eq!(statuses, [401, 200]);
    let [_, last] = twice(ENROLLMENT, "{}");
    assert_eq!(
        ok("muster.v1.Management/ListEnrollmentTokens", "")["tokens"],
        json!([last["token"]])
    );
}
