//! `muster incident`, and the incidents in `muster status` and in the metrics.

use serde_json::Value;
use tempfile::TempDir;

use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::identity_admin::setup_with_data_key;
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;
use crate::support::webhook_server::WebhookServer;

async fn start() -> (Replicas, Client, Cli, TempDir) {
    let (key, mut setup) = setup_with_data_key();
    setup.flags.extend(Setup::with_flags(&["--heartbeat-grace", "1s"]).flags);
    let replicas = Replicas::start_with(1, setup);
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    client.wait_newest_level().await;
    let cli = Cli::connected(&replicas.pachd_address(0));
    (replicas, client, cli, key)
}

/// Registers a cluster that sends one heartbeat and no further one. Returns its secret.
async fn add_stopped(client: &Client, cli: &Cli, id: &str, flags: &[&str]) -> String {
    let secret = client.add(id, &format!("grpc://{id}:30650")).await.unwrap();
    client.heartbeat(id, &secret, "2.11.6").await.unwrap();
    cli.ok(&["fleet", "label", id, "team=data"]);
    cli.ok(&[&["fleet", "set", id, "--interval", "1s"], flags].concat());
    secret
}

fn json(cli: &Cli, arguments: &[&str]) -> Value {
    serde_json::from_str(&cli.ok(&[arguments, &["-o", "json"]].concat())).unwrap()
}

/// Returns the ID of the incident.
fn wait_lost(cli: &Cli, cluster: &str) -> String {
    wait::until("an incident of a lost cluster", || {
        let listed = json(cli, &["incident", "list", "--cluster", cluster]);
        let incident = &listed["incidents"][0];
        (incident["problem"] == "lost").then(|| incident["id"].to_string())
    })
}

fn wait_critical_losses(replicas: &Replicas, acknowledged: bool, count: u64) {
    let labels =
        format!(r#"alert="MusterClusterLost",severity="critical",acknowledged="{acknowledged}""#);
    let line = format!("muster_incidents{{{labels}}} {count}\n");
    wait::until(&line, || replicas.metrics(0).contains(&line).then_some(()));
}

#[tokio::test]
async fn an_incident_is_described_acknowledged_and_resolved() {
    let (replicas, client, cli, _key) = start().await;
    assert_eq!(cli.ok(&["incident", "list"]), "no incidents\n");
    WebhookServer::start(|_| Some(200)).add_to(&client, "ops", "").await;
    WebhookServer::start(|_| Some(500)).add_to(&client, "broken", "").await;
    let secret = add_stopped(&client, &cli, "payroll", &["--tier", "production"]).await;
    let id = wait_lost(&cli, "payroll");
    wait_critical_losses(&replicas, false, 1);
    let describe = ["incident", "describe", &id];
    wait::until("a delivery and a failure", || {
        let deliveries = &json(&cli, &describe)["deliveries"];
        let (broken, ops) = (&deliveries[0], &deliveries[1]);
        let has_failed = broken["delivered"] == 0 && broken["error"].as_str()?.contains("500");
        (has_failed && ops["receiver"] == "ops" && ops["waiting"] == 0).then_some(())
    });

    let error = cli.fails(&["incident", "ack", &id, "999"]);
    assert!(error.contains("there is no incident 999"), "{error}");
    assert_eq!(json(&cli, &describe)["state"], "open");
    let acknowledged = cli.ok(&["incident", "ack", &id, "--note", "Kim restarts it"]);
    assert_eq!(acknowledged, format!("acknowledged incident {id}\n"));
    let description = cli.ok(&describe);
    for text in ["is LOST", "Kim restarts it", "team=data", "grpc://payroll:30650", "next step"] {
        assert!(description.contains(text), "{text}:\n{description}");
    }
    wait_critical_losses(&replicas, false, 0);
    wait_critical_losses(&replicas, true, 1);

    cli.ok(&["fleet", "set", "payroll", "--interval", "1h"]);
    client.heartbeat("payroll", &secret, "2.11.6").await.unwrap();
    wait::until("the end", || (json(&cli, &describe)["state"] == "resolved").then_some(()));
    wait_critical_losses(&replicas, true, 0);
    let list = ["incident", "list", "--cluster", "payroll"];
    assert_eq!(cli.ok(&list), "no incidents\n");
    assert!(cli.ok(&[&list[..], &["--all"]].concat()).contains("resolved"));
    let error = cli.fails(&["incident", "ack", &id]);
    assert!(error.contains("is resolved already"), "{error}");
}

#[tokio::test]
async fn status_names_critical_incidents_first_and_no_muted_cluster() {
    let (_replicas, client, cli, _key) = start().await;
    add_stopped(&client, &cli, "attic", &["--mute"]).await;
    add_stopped(&client, &cli, "bench", &[]).await;
    add_stopped(&client, &cli, "payroll", &["--tier", "production"]).await;
    wait_lost(&cli, "bench");
    let id = wait_lost(&cli, "payroll");

    let status = cli.ok(&["status"]);
    let at = |text: &str| status.find(text).unwrap_or_else(|| panic!("{text}:\n{status}"));
    assert!(at("critical: 1 cluster is LOST: payroll") < at("warning: 1 cluster is LOST: bench"));
    at(&format!("try: muster incident describe {id}\n"));
    assert!(!status.contains("attic"), "{status}");
    assert_eq!(json(&cli, &["status"])["open_incidents"]["incidents"][0]["subject"], "payroll");
    let critical = cli.ok(&["incident", "list", "--severity", "critical"]);
    assert!(critical.contains("payroll") && !critical.contains("bench"), "{critical}");
}

#[tokio::test]
async fn status_names_a_disabled_receiver_and_a_cluster_that_was_never_heard() {
    let (_replicas, client, cli, _key) = start().await;
    WebhookServer::start(|_| Some(410)).add_to(&client, "pager", "").await;
    client.add("payroll", "grpc://payroll:30650").await.unwrap();
    cli.ok(&["fleet", "set", "payroll", "--interval", "1s"]);
    for text in ["1 cluster is SILENT: payroll", "receiver pager"] {
        wait::until(text, || cli.ok(&["status"]).contains(text).then_some(()));
    }
}
