//! Notifications of three replicas about clusters that stop sending heartbeats. All receivers are
//! servers of the tests on the loopback.

use std::collections::BTreeSet;

use aws_lc_rs::hmac;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::incident_client::IncidentClient;
use muster_proto::v1::{
    ClusterFilter, DescribeIncidentRequest, ListIncidentsRequest, SetAttributesRequest,
};
use serde_json::{Value, json};

use crate::support::alertmanager::Alertmanager;
use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::replicas::{Replicas, Setup};
use crate::support::webhook_server::{ReceivedRequest, WebhookServer};
use crate::support::{http, wait};

/// A licensed group that notices silent clusters after seconds.
async fn start_group(size: usize) -> Replicas {
    let mut replicas = Replicas::prepare(size, Setup::with_flags(&["--heartbeat-grace", "1s"]));
    let key = replicas.folder().join("data-key");
    std::fs::write(&key, "a data key of more than thirty-two bytes").unwrap();
    for at in 0..size {
        let mut command = replicas.command(at);
        command.arg("--data-key-file").arg(&key);
        replicas.launch_command(at, &mut command);
    }
    replicas.wait_ready();
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    wait::until_ok("the newest feature level", || async {
        let level = client.status().await.map_err(|error| error.to_string())?.feature_level;
        if level == crate::support::replicas::level_of_new_groups() {
            Ok(())
        } else {
            Err(format!("level {level}"))
        }
    })
    .await;
    replicas
}

/// `muster notification` with the addresses of all replicas.
struct Operator {
    cli: Cli,
    addresses: String,
}

impl Operator {
    fn new(replicas: &Replicas) -> Operator {
        let addresses = (0..replicas.len()).map(|at| replicas.pachd_address(at));
        let addresses: Vec<String> = addresses.collect();
        Operator { cli: Cli::new(), addresses: addresses.join(",") }
    }

    fn words<'a>(&'a self, words: &[&'a str]) -> Vec<&'a str> {
        [&["receiver"], words, &["--address", &self.addresses]].concat()
    }

    fn ok(&self, words: &[&str]) -> String {
        self.cli.ok(&self.words(words))
    }

    fn fails(&self, words: &[&str]) -> String {
        self.cli.fails(&self.words(words))
    }

    /// A receiver in the output of `muster receiver list`.
    fn receiver(&self, name: &str) -> Value {
        let list: Value = serde_json::from_str(&self.ok(&["list", "-o", "json"])).unwrap();
        let found = list["receivers"].as_array().unwrap().iter().find(|it| it["name"] == name);
        found.unwrap_or_else(|| panic!("no receiver {name}: {list}")).clone()
    }
}

/// Registers clusters that send one heartbeat with an interval of a second, and no further one.
async fn lose_clusters(replicas: &Replicas, at: usize, ids: &[&str]) {
    let client = replicas.client(at);
    let mut secrets = Vec::new();
    for id in ids {
        secrets.push(client.add(id, "grpc://cluster").await.unwrap());
    }
    // Before the short interval, with which a late first heartbeat would be an incident, and all
    // at once, as a cluster that is silent for ten seconds by then skips MISSING.
    let sent = ids.iter().zip(&secrets).map(|(id, secret)| client.heartbeat(id, secret, "2.11.6"));
    futures::future::try_join_all(sent).await.unwrap();
    let filter = ClusterFilter {
        ids: ids.iter().map(|id| (*id).to_owned()).collect(),
        ..ClusterFilter::default()
    };
    let request = SetAttributesRequest {
        filter: Some(filter),
        interval: Some(prost_types::Duration { seconds: 1, nanos: 0 }),
        region: Some("eu".to_owned()),
        ..SetAttributesRequest::default()
    };
    FleetClient::new(client.channel.clone()).set_attributes(request).await.unwrap();
}

/// The subjects and IDs of all events of clusters with a notification, oldest first.
async fn notified_events(replicas: &Replicas, at: usize) -> Vec<(String, String)> {
    let mut client = IncidentClient::new(replicas.client(at).channel);
    let open = client.list(ListIncidentsRequest::default()).await.unwrap().into_inner();
    let mut ids = Vec::new();
    for incident in open.incidents {
        let request = DescribeIncidentRequest { id: incident.id };
        let timeline = client.describe(request).await.unwrap().into_inner().timeline;
        let events = timeline
            .into_iter()
            .filter_map(|entry| entry.event)
            .filter(|event| !event.severity.is_empty());
        let events = events.filter(|event| event.r#type.starts_with("Cluster"));
        ids.extend(events.map(|event| (event.subject, event.id)));
    }
    ids
}

/// Checks the signature of a webhook and returns its event.
fn verified(request: &ReceivedRequest, secret: &str) -> Value {
    let header = |name: &str| request.headers[name].as_str();
    let key = BASE64_STANDARD.decode(secret.trim().strip_prefix("whsec_").unwrap()).unwrap();
    let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
    let content =
        format!("{}.{}.{}", header("webhook-id"), header("webhook-timestamp"), request.text);
    let is_signed = header("webhook-signature").split(' ').any(|signature| {
        let signature = BASE64_STANDARD.decode(signature.strip_prefix("v1,").unwrap()).unwrap();
        hmac::verify(&key, content.as_bytes(), &signature).is_ok()
    });
    assert!(is_signed, "{request:?}");
    let event = request.json();
    assert_eq!(
        (event["specversion"].as_str(), event["id"].as_str()),
        (Some("1.0"), Some(header("webhook-id")))
    );
    event
}

/// The subjects and IDs of the accepted events of clusters.
fn ids_of(server: &WebhookServer) -> Vec<(String, String)> {
    let events = server.requests(Some(200)).into_iter().map(|request| request.json());
    let events = events.filter(|it| it["type"].as_str().unwrap().starts_with("muster.Cluster"));
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    events.map(|it| (text(&it["subject"]), text(&it["id"]))).collect()
}

/// Removes repeated IDs, and keeps the order only for each cluster.
fn by_cluster(mut ids: Vec<(String, String)>) -> Vec<(String, String)> {
    let mut known = BTreeSet::new();
    ids.retain(|id| known.insert(id.clone()));
    ids.sort_by(|a, b| a.0.cmp(&b.0));
    ids
}

async fn wait_for_all_events(replicas: &Replicas, at: usize, server: &WebhookServer, least: usize) {
    wait::until_ok("all events at the webhook", || async {
        let (events, received) = (notified_events(replicas, at).await, ids_of(server));
        if events.len() >= least && by_cluster(received.clone()) == by_cluster(events.clone()) {
            Ok(())
        } else {
            Err(format!("{} of {events:?}", received.len()))
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_are_signed_and_none_is_lost_with_the_leader() {
    let mut replicas = start_group(3).await;
    let operator = Operator::new(&replicas);
    let (fast, hanging) = (WebhookServer::start(|_| Some(200)), WebhookServer::start(|_| None));
    let secret = operator.ok(&["add", "webhook", "fast", &fast.url]);
    operator.ok(&["add", "webhook", "hanging", &hanging.url]);

    lose_clusters(&replicas, 0, &["a", "b", "c"]).await;
    // Each gets a warning, and then becomes critical.
    wait_for_all_events(&replicas, 0, &fast, 6).await;
    let event = verified(&fast.requests(Some(200))[0], &secret);
    assert_eq!(event["type"], "muster.ClusterUnknown", "{event}");
    assert_eq!(
        (&event["data"]["region"], &event["data"]["severity"]),
        (&"eu".into(), &"warning".into())
    );
    assert!(hanging.requests(None).len() <= 3, "one request at a time");

    let leader = replicas.leader().await;
    let follower = replicas.follower().await;
    lose_clusters(&replicas, follower, &["d", "e", "f"]).await;
    wait::until_ok("the next events", || async {
        let received = ids_of(&fast).len();
        if received > 6 { Ok(()) } else { Err(received) }
    })
    .await;
    replicas.kill(leader);
    wait_for_all_events(&replicas, follower, &fast, 12).await;
    for request in fast.requests(Some(200)) {
        verified(&request, &secret);
    }

    // The other receiver gets everything as soon as it responds.
    hanging.set_response(|_| Some(200));
    operator.ok(&["retry", "hanging"]);
    wait_for_all_events(&replicas, follower, &hanging, 12).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_deliveries_are_listed_and_retried() {
    let replicas = start_group(1).await;
    let operator = Operator::new(&replicas);
    let is_about_a = |request: &ReceivedRequest| request.json()["subject"] == "a";
    let server =
        WebhookServer::start(move |request| Some(if is_about_a(request) { 500 } else { 200 }));
    let secret_file = operator.cli.home().join("secret");
    let secret = format!("whsec_{}", BASE64_STANDARD.encode([7; 32]));
    std::fs::write(&secret_file, format!("{secret}\n")).unwrap();
    let add = ["add", "webhook", "ops", &server.url];
    let printed =
        operator.ok(&[&add[..], &["--secret-file", secret_file.to_str().unwrap()]].concat());
    assert!(!printed.contains(&secret), "{printed}");
    assert!(operator.fails(&add).contains("already"));

    assert!(operator.ok(&["test", "ops"]).contains("ok"));
    assert_eq!(verified(&server.requests(Some(200))[0], &secret)["type"], "muster.Test");

    lose_clusters(&replicas, 0, &["a", "b"]).await;
    // Events about `b` do not wait for those about `a`.
    wait::until("a failed delivery, and the events of the other cluster", || {
        let listed = operator.receiver("ops");
        let failed = listed["failed"].as_array().unwrap();
        let is_only_a = !failed.is_empty() && failed.iter().all(|it| it["subject"] == "a");
        (is_only_a && server.requests(Some(200)).len() == 3).then_some(())
    });
    let failed = &operator.receiver("ops")["failed"][0];
    assert_eq!((&failed["subject"], &failed["error"]), (&"a".into(), &"HTTP status 500".into()));
    let table = operator.ok(&["list"]);
    assert!(table.contains("cluster a is unknown: "), "{table}");

    // After ten errors, the escalation tries to overtake the warning, and fails too.
    let printed = operator.ok(&["retry", "ops"]);
    assert!(printed.contains(" 1 failed") || printed.contains(" 2 failed"), "{printed}");
    server.set_response(|_| Some(200));
    wait::until("the failed deliveries", || {
        let is_settled = operator.receiver("ops")["failed"].as_array().unwrap().is_empty();
        (is_settled && server.requests(Some(200)).len() == 5).then_some(())
    });
    let retried: Vec<Value> = server.requests(Some(200))[3..]
        .iter()
        .map(|it| it.json()["data"]["severity"].clone())
        .collect();
    assert_eq!(retried, ["warning", "critical"]);

    // A new secret: both sign.
    let new = operator.ok(&[&add[..], &["--replace", "--new-secret"]].concat());
    operator.ok(&["test", "ops"]);
    let sample = server.requests(Some(200)).pop().unwrap();
    verified(&sample, &secret);
    verified(&sample, &new);

    server.set_response(|_| Some(410));
    assert!(operator.fails(&["test", "ops"]).contains("did not accept"));
    lose_clusters(&replicas, 0, &["c"]).await;
    wait::until("the receiver to be disabled", || {
        (operator.receiver("ops")["disabled"] == true).then_some(())
    });
    assert_eq!(server.requests(Some(410)).len(), 2);
    operator.ok(&["remove", "ops"]);
    assert!(operator.ok(&["list"]).contains("no receivers"));
}

#[tokio::test(flavor = "multi_thread")]
async fn alertmanager_gets_active_and_resolved_alerts() {
    let replicas = start_group(1).await;
    let operator = Operator::new(&replicas);
    let servers = [WebhookServer::start(|_| Some(200)), WebhookServer::start(|_| None)];
    let urls = servers.each_ref().map(|server| server.url.as_str());
    operator.ok(&["add", "alertmanager", "alerts", urls[0], urls[1]]);
    lose_clusters(&replicas, 0, &["a"]).await;

    let alerts = |severity: &str| {
        let requests = servers[0].requests(Some(200)).into_iter();
        let alerts = requests.flat_map(|request| {
            assert_eq!(request.path, "/api/v2/alerts");
            request.json().as_array().unwrap().clone()
        });
        alerts
            .filter(|it| it["labels"]["cluster_id"] == "a" && it["labels"]["severity"] == severity)
            .collect::<Vec<_>>()
    };
    let is_resolved = |alert: &Value| alert["annotations"]["resolution"].is_string();
    let lost = wait::until("the escalation", || alerts("critical").pop());
    wait::until("the end of the warning", || {
        alerts("warning").into_iter().find(|it| it["annotations"]["escalated"].is_string())
    });
    assert_eq!(lost["labels"]["alertname"], "MusterClusterUnknown", "{lost}");
    assert_eq!(lost["labels"]["region"], "eu", "{lost}");
    assert!(lost["annotations"]["summary"].as_str().unwrap().starts_with("cluster a is unknown"));
    assert!(lost["endsAt"].as_str() > lost["startsAt"].as_str(), "{lost}");

    replicas.client(0).delete("a").await.unwrap();
    let end = wait::until("its end", || alerts("critical").into_iter().find(&is_resolved));
    assert!(end["annotations"]["summary"].is_string(), "{end}");
    wait::until("the error of the other server", || {
        let attempts = operator.receiver("alerts")["attempts"].clone();
        let errors = attempts.as_array()?.iter().map(|it| it["error"].clone());
        errors.into_iter().any(|error| error == "timed out").then_some(())
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_real_alertmanager_accepts_the_alerts() {
    let Some(alertmanager) = Alertmanager::start() else { return };
    let replicas = start_group(1).await;
    let operator = Operator::new(&replicas);
    operator.ok(&["add", "alertmanager", "alerts", &alertmanager.url()]);
    operator.ok(&["test", "alerts"]);
    lose_clusters(&replicas, 0, &["a"]).await;
    wait::until("the alert", || {
        (alertmanager.active_alerts() == ["MusterClusterUnknown", "MusterTest"]).then_some(())
    });
    replicas.client(0).delete("a").await.unwrap();
    wait::until("its end", || (alertmanager.active_alerts() == ["MusterTest"]).then_some(()));
    assert_eq!(operator.receiver("alerts")["attempts"][0]["error"], "");
}

/// Whether a new snapshot contains the text.
fn is_stored(operator: &Operator, text: &str) -> bool {
    let file = operator.cli.home().join("snapshot");
    drop(std::fs::remove_file(&file));
    operator.cli.ok(&["snapshot", "save", "snapshot", "--address", &operator.addresses]);
    String::from_utf8_lossy(&std::fs::read(file).unwrap()).contains(text)
}

#[tokio::test(flavor = "multi_thread")]
async fn urls_are_masked_and_survive_a_replacement_with_the_masked_ones() {
    let replicas = start_group(1).await;
    let operator = Operator::new(&replicas);
    let server = WebhookServer::start(|_| Some(200));
    let url = |rest: &str| format!("{}{rest}", server.url);
    let last_path = || server.requests(Some(200)).pop().unwrap().path;
    operator.ok(&["add", "webhook", "chat", &url("/hush-1?key=hush-2")]);
    operator.ok(&["add", "alertmanager", "am", &url("/hush-3"), &url("/hush-4/"), &server.url]);
    let masked = url("/(secret)");
    assert_eq!(operator.receiver("chat")["urls"], json!([masked]));
    assert_eq!(operator.receiver("am")["urls"], json!([masked, url("/(secret)#2"), server.url]));
    for words in [&["list"][..], &["test", "chat"], &["test", "am"], &["test", "am", "-o", "json"]]
    {
        let printed = operator.ok(words);
        assert!(printed.contains(&masked) && !printed.contains("hush"), "{printed}");
    }
    let paths: BTreeSet<_> = server.requests(Some(200)).into_iter().map(|it| it.path).collect();
    let expected =
        ["/api/v2/alerts", "/hush-1?key=hush-2", "/hush-3/api/v2/alerts", "/hush-4/api/v2/alerts"];
    assert_eq!(Vec::from_iter(paths), expected);
    assert!(!is_stored(&operator, "hush") && !is_stored(&operator, &server.url));

    operator.ok(&["add", "webhook", "chat", &masked, "--replace", "--min-severity=warning"]);
    operator.ok(&["test", "chat"]);
    assert_eq!(last_path(), "/hush-1?key=hush-2");
    operator.ok(&["add", "alertmanager", "am", &url("/(secret)#2"), "--replace"]);
    operator.ok(&["test", "am"]);
    assert_eq!(last_path(), "/hush-4/api/v2/alerts");

    let longest = format!("{:x<2048}", url("/hush"));
    operator.ok(&["add", "webhook", "longest", &longest]);
    for (urls, problem) in [
        (&[masked.as_str()][..], "it is a masked URL"),
        (&[&format!("{longest}x")], "2048"),
        (&[&url("/hush\n")], "control characters"),
        (&[&url("/hush"), &url("/hush")], "twice"),
    ] {
        let printed = operator.fails(&[&["add", "alertmanager", "other"], urls].concat());
        assert!(printed.contains(problem) && !printed.contains("hush"), "{printed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plaintext_urls_are_encrypted_once_there_is_a_data_key() {
    let (mut replicas, _) = Replicas::start_licensed(1).await;
    let operator = Operator::new(&replicas);
    let server = WebhookServer::start(|_| Some(200));
    // Without a key, only a URL without a path is accepted.
    let url = server.url.clone();
    let add = operator.words(&["add", "alertmanager", "am", &url]);
    wait::until("a receiver", || (operator.cli.run(&add).code == 0).then_some(()));
    assert!(is_stored(&operator, &url));

    let restart = |replicas: &mut Replicas, key: &str| {
        let file = replicas.folder().join("data-key");
        std::fs::write(&file, key.repeat(32)).unwrap();
        replicas.terminate(0);
        let mut command = replicas.command(0);
        replicas.launch_command(0, command.arg("--data-key-file").arg(file));
        replicas.wait_ready();
    };
    restart(&mut replicas, "a");
    replicas.wait_log_line(0, &["encrypted the URLs of a receiver"]);
    assert!(!is_stored(&operator, &url));

    replicas.terminate(0);
    replicas.launch(0);
    replicas.wait_ready();
    operator.ok(&["add", "alertmanager", "later", &url]);

    // Another key cannot send, and destroys neither encrypted nor plaintext URLs.
    restart(&mut replicas, "b");
    let tested = operator.cli.run(&operator.words(&["test", "am"]));
    assert!(tested.code == 1 && tested.out.contains("another data key"), "{tested:?}");
    operator.ok(&["add", "alertmanager", "am", "(secret)", "--replace"]);
    wait::until("the problem", || {
        let health = http::get(replicas.replica(0).ops, "/healthz")?.body;
        health.contains("cannot be decrypted: 1 ").then_some(())
    });

    restart(&mut replicas, "a");
    for name in ["am", "later"] {
        assert!(operator.ok(&["test", name]).contains(&url));
        assert_eq!(server.requests(Some(200)).pop().unwrap().path, "/api/v2/alerts");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_forges_no_log_line_and_reveals_no_url() {
    let replicas = start_group(1).await;
    let operator = Operator::new(&replicas);
    let server = WebhookServer::start(|_| Some(400));
    for (name, path, body) in
        [("plain", "", "bad\nFORGED\r\u{1b}[31m\u{9b}"), ("prefix", "/hush", "no page %2Fhush")]
    {
        server.set_body(body);
        operator.ok(&["add", "alertmanager", name, &format!("{}{path}", server.url)]);
        operator.fails(&["test", name]);
        replicas.wait_log_line(0, &["alerts rejected by Alertmanager", name]);
    }
    let log = replicas.log_text(0);
    assert!(log.contains(r"bad\nFORGED") && !log.contains("hush"), "{log}");
    assert!(!log.contains(|c: char| c.is_control() && c != '\n'), "{log}");
}
