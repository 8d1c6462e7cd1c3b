//! `muster incident`, and the incidents in `muster status` and in the metrics.

use futures::future::join_all;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::auth::{ROOT_TOKEN, create_robot_token, set_roles, start_with_auth, use_token};
use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::identity_admin::setup_with_data_key;
use crate::support::process::Process;
use crate::support::replicas::{Replicas, Setup, muster};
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
    cli.ok(&["cluster", "label", id, "team=data"]);
    cli.ok(&[&["cluster", "update", id, "--interval", "1s"], flags].concat());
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
        (incident["severity"] == "critical").then(|| incident["id"].to_string())
    })
}

fn wait_critical_losses(replicas: &Replicas, acknowledged: bool, count: u64) {
    let labels = format!(
        r#"alert="MusterClusterUnknown",severity="critical",acknowledged="{acknowledged}""#
    );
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
    for text in [
        "unknown: no heartbeat for",
        "Kim restarts it",
        "team=data",
        "grpc://payroll:30650",
        "next step",
    ] {
        assert!(description.contains(text), "{text}:\n{description}");
    }
    wait_critical_losses(&replicas, false, 0);
    wait_critical_losses(&replicas, true, 1);

    cli.ok(&["cluster", "update", "payroll", "--interval", "1h"]);
    client.heartbeat("payroll", &secret, "2.11.6").await.unwrap();
    wait::until("the end", || (json(&cli, &describe)["state"] == "resolved").then_some(()));
    wait_critical_losses(&replicas, true, 0);
    let list = ["incident", "list", "--cluster", "payroll"];
    assert_eq!(cli.ok(&list), "no incidents\n");
    let all = cli.ok(&[&list[..], &["--all"]].concat());
    assert!(["resolved", "ENDED", "LASTED"].iter().all(|it| all.contains(it)), "{all}");
    let error = cli.fails(&["incident", "ack", &id]);
    assert!(error.contains("is resolved already"), "{error}");
}

#[tokio::test]
async fn status_names_critical_incidents_first_and_a_muted_cluster_last() {
    let (_replicas, client, cli, _key) = start().await;
    add_stopped(&client, &cli, "attic", &[]).await;
    cli.ok(&["silence", "create", "attic", "--permanent"]);
    add_stopped(&client, &cli, "bench", &["--tier", "test"]).await;
    add_stopped(&client, &cli, "payroll", &["--tier", "production"]).await;
    wait::until("a warning", || cli.ok(&["incident", "list"]).contains("bench").then_some(()));
    let id = wait_lost(&cli, "payroll");

    let status = cli.ok(&["status"]);
    let at = |text: &str| status.find(text).unwrap_or_else(|| panic!("{text}:\n{status}"));
    assert!(at("critical: payroll is unknown") < at(&format!("(incident {id})")));
    assert!(at(&format!("(incident {id})")) < at("warning: bench is unknown"));
    assert!(at("warning: bench is unknown") < at("\nattic is unknown"));
    assert_eq!(json(&cli, &["status"])["open_incidents"]["incidents"][0]["subject"], "payroll");
    let critical = cli.ok(&["incident", "list", "--severity", "critical"]);
    assert!(critical.contains("payroll") && !critical.contains("bench"), "{critical}");
}

#[tokio::test]
async fn status_names_a_disabled_receiver_and_a_cluster_that_was_never_heard() {
    let (_replicas, client, cli, _key) = start().await;
    WebhookServer::start(|_| Some(410)).add_to(&client, "pager", "").await;
    client.add("payroll", "grpc://payroll:30650").await.unwrap();
    cli.ok(&["cluster", "update", "payroll", "--interval", "1s"]);
    for text in ["payroll is unknown: no heartbeat since the registration", "receiver pager"] {
        wait::until(text, || cli.ok(&["status"]).contains(text).then_some(()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_production_cluster_that_was_never_heard_is_listed_first() {
    let (_replicas, client, cli, _key) = start().await;
    for id in ["attic", "lab", "payroll"] {
        client.add(id, "grpc://pachd:30650").await.unwrap();
    }
    cli.ok(&["cluster", "update", "lab", "--tier", "test"]);
    cli.ok(&["cluster", "update", "lab", "payroll", "--interval", "1s", "--yes"]);
    let list = ["cluster", "list", "--state", "pending", "--sort", "urgency", "-o", "name"];
    let expected = "payroll\nlab\nattic\n";
    wait::until("the order of the incidents", || (cli.ok(&list) == expected).then_some(()));

    let (log, mut command) = (cli.home().join("watch.log"), muster());
    command.args(list).arg("--watch").env("HOME", cli.home());
    let _watch = Process::spawn("watch", &mut command, &log);
    wait::until("the same order in a watch", || {
        std::fs::read_to_string(&log).ok().filter(|shown| shown.contains(expected))
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_is_complete_and_narrow_after_a_mass_loss() {
    let (_replicas, client, cli, _key) = start().await;
    let ids: Vec<String> = (0..1000).map(|it| format!("c{it}")).chain(["x".repeat(250)]).collect();
    for ids in ids.chunks(100) {
        let added = join_all(ids.iter().map(|id| client.add(id, "grpc://mass"))).await;
        assert!(added.iter().all(Result::is_ok), "{added:?}");
    }
    cli.ok(&["cluster", "update", "--text", "grpc://mass", "--interval", "1s", "--yes"]);
    let table = wait::until("a row for each cluster", || {
        Some(cli.ok(&["incident", "list"])).filter(|it| it.lines().count() == 1 + ids.len())
    });
    assert!(table.lines().all(|line| line.len() < 150), "{table}");

    let rows = table.lines().skip(1);
    let listed: Vec<&str> = rows.filter_map(|row| row.split_whitespace().next()).collect();
    let ack = |ids: &[&str]| cli.run(&[&["incident", "ack"], ids].concat());
    assert!(ack(&listed).err.contains("give at most 1000 IDs"));
    assert_eq!(ack(&listed[1..]).out, "acknowledged 1000 incidents\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrected_receiver_gets_the_open_incident_with_its_acknowledgement() {
    let (_replicas, client, cli, _key) = start().await;
    let [old, new] = [(); 2].map(|()| WebhookServer::start(|_| Some(200)));
    let run = |line: &str| cli.run(&line.split(' ').collect::<Vec<_>>());
    let set = |url: &str| {
        let ran =
            run(&format!("receiver create slack chat {url} --replace --min-severity critical"));
        assert_eq!(ran.code, 0, "{ran:?}");
        ran.err
    };
    let wait_for = |server: &WebhookServer, text: &str| {
        let sent = || server.requests(Some(200)).into_iter().map(|it| it.text);
        wait::until(text, || sent().find(|it| it.contains(text)))
    };
    set(&old.url);
    add_stopped(&client, &cli, "payroll", &["--tier", "production"]).await;
    let id = wait_lost(&cli, "payroll");
    let wait_recorded = || {
        let waiting =
            || json(&cli, &["incident", "describe", &id])["deliveries"][0]["waiting"] == 0;
        wait::until("the record of the delivery", || waiting().then_some(()));
    };
    cli.ok(&["incident", "ack", &id, "--note", "Kim is on it"]);
    wait_recorded();
    assert!(set(&old.url).ends_with("\nno setting changes\n"));
    assert!(set(&new.url).contains("open incidents are sent again (1)"));
    let start = wait_for(&new, "Muster: [critical] unknown, acknowledged: payroll");
    assert!(start.contains("Acknowledged: Kim is on it"), "{start}");

    cli.ok(&["silence", "create", "payroll", "--permanent"]);
    wait_for(&new, "Muster: [silenced] unknown: payroll");
    cli.ok(&["silence", "end", "payroll"]);
    wait_lost(&cli, "payroll");
    wait::until("the new incident at the receiver", || {
        let listed = json(&cli, &["receiver", "list"]);
        (listed["receivers"][0]["queue"] == 0).then_some(())
    });
    assert!(run("receiver delete chat").err.contains("open incidents (1) are resolved"));

    let key = cli.home().join("key");
    std::fs::write(&key, "wrong").unwrap();
    let flags = format!("--routing-key-file {} --region EU", key.display());
    let warnings = run(&format!("receiver create pagerduty pager {} {flags}", old.url)).err;
    assert!(warnings.contains("no cluster has the region \"EU\""), "{warnings}");
    new.set_response(|_| Some(500));
    run(&format!("receiver create alertmanager alerts {} {}", old.url, new.url));
    let test = run("receiver test alerts");
    assert!(test.code == 1 && test.err.contains("1 of its 2 URLs failed"), "{test:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_role_that_a_denial_recommends_suffices_for_on_call_duty_and_for_no_more() {
    let replicas = start_with_auth(1).await;
    let (client, cli) = (replicas.client(0), Cli::connected(&replicas.pachd_address(0)));
    client.wait_newest_level().await;
    let run = |line: &str| cli.run(&line.split(' ').collect::<Vec<_>>());
    use_token(&cli, ROOT_TOKEN);
    run("license add-cluster --id payroll --address grpc://127.0.0.1:1");
    client.heartbeat("payroll", "wrong", "2.11.6").await.unwrap_err();

    use_token(&cli, &create_robot_token(&client, "r", 0).await);
    set_roles(&client, ROOT_TOKEN, "robot:r", &["fleetViewer"]).await.unwrap();
    let described = wait::until("an incident", || {
        Some(run("incident describe payroll")).filter(|it| it.code == 0)
    });
    assert!(described.out.contains("muster help runbook musterclusterrejected"), "{described:?}");

    let duties = [
        "incident ack payroll",
        "silence create payroll --permanent --yes",
        "silence create repair payroll --for 1h --yes",
        "silence delete repair --yes",
    ];
    let recommended = |line: &str| {
        let denied = run(line);
        assert_ne!(denied.code, 0, "{line}");
        denied.err
    };
    for line in &duties[..3] {
        assert!(recommended(line).contains("ask for the role onCall"), "{line}");
    }
    assert!(
        recommended("cluster update payroll --tier test").contains("ask for the role licenseAdmin")
    );

    set_roles(&client, ROOT_TOKEN, "robot:r", &["onCall"]).await.unwrap();
    for line in duties.into_iter().chain(["replica list"]) {
        let done = run(line);
        assert_eq!(done.code, 0, "{line}: {done:?}");
    }
    for line in ["cluster update payroll --tier test", "cluster delete payroll --yes"] {
        assert!(recommended(line).contains("not authorized"), "{line}");
    }
    assert!(run("incident ack payroll").err.contains("has an open incident"));
}

#[tokio::test(flavor = "multi_thread")]
async fn status_shows_the_fleet_to_a_caller_who_may_not_see_the_group() {
    let replicas = start_with_auth(1).await;
    let (client, cli) = (replicas.client(0), Cli::connected(&replicas.pachd_address(0)));
    use_token(&cli, &create_robot_token(&client, "r", 0).await);
    let denied = cli.run(&["status"]);
    assert!(denied.code != 0 && denied.out.is_empty(), "{denied:?}");

    set_roles(&client, ROOT_TOKEN, "robot:r", &["licenseAdmin"]).await.unwrap();
    let part = cli.run(&["status"]);
    assert!(part.out.contains("clusters:") && part.err.contains("role fleetViewer"), "{part:?}");
    assert_eq!(part.code, denied.code);
    let part: Value = serde_json::from_str(&cli.run(&["status", "-o", "json"]).out).unwrap();
    assert!(part["open_incidents"]["incidents"].is_array() && part["group"].is_null(), "{part}");
}
