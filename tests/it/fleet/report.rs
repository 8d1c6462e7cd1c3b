//! `muster cluster report`, and muting with an end and a reason.

use muster_proto::v1::ReportRequest;
use muster_proto::v1::fleet_client::FleetClient;
use serde_json::{Value, json};

use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

/// Three clusters that have sent a heartbeat, with a secret like their ID, and one that has not.
async fn start() -> (Replicas, Cli, Client) {
    let replicas = Replicas::start_with(1, Setup::with_flags(&["--heartbeat-grace=1s"]));
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    client.wait_newest_level().await;
    for (id, version) in [("a", "2.11.6"), ("b", "2.9.3"), ("c", "=1+1")] {
        client.add_with_request_id(id, id, id).await.unwrap();
        client.heartbeat(id, id, version).await.unwrap();
    }
    client.add("unheard", "grpc://unheard:30650").await.unwrap();
    let cli = Cli::connected(&replicas.pachd_address(0));
    (replicas, cli, client)
}

fn run(cli: &Cli, line: &str) -> String {
    cli.ok(&line.split(' ').collect::<Vec<_>>())
}

fn run_json(cli: &Cli, line: &str) -> Value {
    serde_json::from_str(&run(cli, &format!("{line} -o json"))).unwrap()
}

fn wait_lost(cli: &Cli, id: &str) -> Value {
    wait::until("a lost cluster", || {
        Some(run_json(cli, &format!("cluster describe {id}"))).filter(|it| it["state"] == "LOST")
    })
}

#[tokio::test]
async fn a_report_separates_downtime_from_planned_downtime() {
    let (_replicas, cli, client) = start().await;
    run(&cli, "silence create upgrade b --for 1h");
    // A downtime starts when the next heartbeat is due, which must be within the maintenance.
    client.heartbeat("b", "b", "2.9.3").await.unwrap();
    run(&cli, "cluster update a b --interval 1s --yes");
    wait_lost(&cli, "a");
    wait_lost(&cli, "b");
    let report = run_json(&cli, "cluster report");
    let [a, b, c, unheard] = [0, 1, 2, 3].map(|at| &report["clusters"][at]);
    assert!(a["downtime_ms"].as_u64().unwrap() >= 2000, "{a}");
    assert!(a["availability_percent"].as_f64().unwrap() < 90.0, "{a}");
    assert_eq!((&a["downtimes"], &a["planned_downtime_ms"]), (&json!(1), &json!(0)), "{a}");
    assert!(b["planned_downtime_ms"].as_u64().unwrap() >= 2000, "{b}");
    for up in [b, c] {
        assert_eq!((&up["availability_percent"], &up["downtime_ms"]), (&json!(100.0), &json!(0)));
    }
    assert_eq!(c["since"], run_json(&cli, "cluster describe c")["created_at"]);
    assert!(unheard["availability_percent"].is_null() && unheard["downtime_ms"].is_null());

    run(&cli, "cluster update a --interval 1h");
    client.heartbeat("a", "a", "2.11.6").await.unwrap();
    let downtime =
        || run_json(&cli, "cluster report")["clusters"][0]["downtime_ms"].as_u64().unwrap();
    wait::until("the end of the downtime", || (downtime() == downtime()).then_some(()));
    let earlier = run_json(&cli, "cluster report --until 1h");
    assert!(earlier["clusters"][0]["availability_percent"].is_null(), "{earlier}");
}

#[tokio::test]
async fn a_report_has_deleted_clusters_and_muster_itself() {
    let (_replicas, cli, client) = start().await;
    run(&cli, "cluster delete a --yes");
    run(&cli, "cluster delete b --yes");
    client.add("a", "grpc://a:30650").await.unwrap();

    let report = wait::until("the first report of the leader", || {
        Some(run_json(&cli, "cluster report"))
            .filter(|it| it["muster"]["availability_percent"].is_f64())
    });
    let rows = report["clusters"].as_array().unwrap().iter();
    let rows: Vec<String> = rows.map(|it| format!("{} {}", it["id"], it["state"])).collect();
    assert_eq!(rows[..3], [r#""a" "DELETED""#, r#""a" "PENDING""#, r#""b" "DELETED""#]);
    assert_eq!(report["clusters"][0]["until"], report["clusters"][0]["deleted_at"]);
    assert!(run(&cli, "cluster report b").contains("0 of 3, and 1 deleted"));

    let mut api = FleetClient::new(client.channel.clone());
    for (with_deleted, entries) in [(false, 1), (true, 2)] {
        let request = ReportRequest { page_size: 1, with_deleted, ..ReportRequest::default() };
        let page = api.report(request).await.unwrap().into_inner();
        assert_eq!((page.clusters.len(), page.next_page_token.as_str()), (entries, "a"));
    }
}

#[tokio::test]
async fn a_report_has_versions_and_the_use_of_the_license_in_each_format() {
    let (_replicas, cli, client) = start().await;
    let older = run_json(&cli, "cluster report --older-than 2.11");
    assert_eq!(older["versions"], json!([{ "version": "2.9.3", "clusters": 1 }]));
    assert_eq!(older["license"]["clusters"], 4);
    let table = run(&cli, "cluster report --older-than 3");
    for text in ["100.000%", "2.9.3    1\n2.11.6   1\n", "clusters: 2 of 4", "ACTIVE, 4 of "] {
        assert!(table.contains(text), "{text}:\n{table}");
    }
    let csv = run(&cli, "cluster report -o csv");
    assert!(csv.contains("\nc,HEALTHY,,,'=1+1,true,"), "{csv}");
    assert!(csv.ends_with("\nunheard,PENDING,,,unknown,true,,,,,,,,,unknown\n"), "{csv}");
    assert_eq!(run(&cli, "cluster report --state pending -o csv").lines().count(), 2);

    let mut api = FleetClient::new(client.channel.clone());
    let request = ReportRequest { page_size: 3, ..ReportRequest::default() };
    let first = api.report(request.clone()).await.unwrap().into_inner();
    assert_eq!(first.until.unwrap().seconds - first.since.unwrap().seconds, 30 * 86_400);
    let request = ReportRequest { page_token: first.next_page_token, ..request };
    let last = api.report(request).await.unwrap().into_inner();
    assert_eq!((first.clusters.len(), last.clusters.len()), (3, 1));
    assert_eq!(last.next_page_token, "");

    for (line, text) in [
        ("cluster report --older-than <2.11", "a version such as 2.11"),
        ("cluster report --since 1h --until 2h", "must start before its end"),
        ("cluster report --since 2020-02-01 --until 2020-01-01", "must start before its end"),
    ] {
        let ran = cli.run(&line.split(' ').collect::<Vec<_>>());
        assert!(ran.code == 2 && ran.err.contains(text), "{line}: {ran:?}");
    }
}

#[tokio::test]
async fn a_lost_cluster_gets_its_incident_when_the_muting_ends() {
    let (_replicas, cli, _client) = start().await;
    run(&cli, "silence create a --for 2h --maintenance=false --reason moving");
    run(&cli, "cluster update a --interval 1s");
    let muted = wait_lost(&cli, "a");
    assert_eq!((&muted["mute_reason"], &muted["suppressed"]), (&json!("moving"), &json!(true)));
    assert!(muted["muted_until"].is_string(), "{muted}");
    assert!(muted["events"].as_array().unwrap().iter().all(|it| it["incident"].is_null()));
    let text = run(&cli, "cluster describe a");
    assert!(text.contains("(in 1h59m): moving") && text.contains("silenced for another"), "{text}");

    run(&cli, "silence update a --for 3s --yes");
    let ended = wait::until("the end of the muting", || {
        let cluster = run_json(&cli, "cluster describe a");
        (cluster["muted"] == false && cluster["suppressed"] == false).then_some(cluster)
    });
    assert!(ended["muted_until"].is_null(), "{ended}");
    assert_eq!(run_json(&cli, "incident list --cluster a")["incidents"][0]["state"], "open");
}
