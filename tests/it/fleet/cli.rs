//! `muster fleet` and `muster status` against real replicas, with short heartbeat intervals.

use std::fs;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _};
use muster_pachyderm::license_v2::AddClusterRequest;
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::{ListRequest, WatchRequest};
use serde_json::Value;

use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::process::Process;
use crate::support::replicas::{Replicas, Setup, muster};
use crate::support::wait;

/// A replica with a short grace period and the clusters `pach-1` and `pach-2`, which sent one
/// heartbeat. Returns their secret, too.
async fn start() -> (Replicas, Cli, Client, String) {
    let replicas = Replicas::start_with(1, Setup::with_flags(&["--heartbeat-grace", "1s"]));
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    client.wait_newest_level().await;
    let secret = client.add("pach-1", "grpc://pach-1:30650").await.unwrap();
    client.heartbeat("pach-1", &secret, "2.11.6").await.unwrap();
    let other = client.add("pach-2", "grpc://pach-2:30650").await.unwrap();
    client.heartbeat("pach-2", &other, "2.10.1").await.unwrap();
    let cli = Cli::connected(&replicas.pachd_address(0));
    (replicas, cli, client, secret)
}

fn json(cli: &Cli, arguments: &[&str]) -> Value {
    serde_json::from_str(&cli.ok(&[arguments, &["-o", "json"]].concat())).unwrap()
}

fn state(cli: &Cli, id: &str) -> String {
    json(cli, &["cluster", "describe", id])["state"].as_str().unwrap().to_owned()
}

/// Starts a command that does not end, with its output in a file.
fn follow(replicas: &Replicas, name: &str, arguments: &[&str]) -> (Process, std::path::PathBuf) {
    let file = replicas.folder().join(name);
    let mut command = muster();
    command.args(arguments).args(["--address", &replicas.pachd_address(0)]);
    (Process::spawn(name, &mut command, &file), file)
}

/// Waits until a followed command has printed an object with this field.
fn wait_printed(file: &std::path::Path, key: &str, wanted: &str) {
    wait::until(&format!("{key}: {wanted}"), || {
        let text = fs::read_to_string(file).unwrap_or_default();
        let mut values = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        values.find(|value| value[key] == wanted).map(drop)
    });
}

#[tokio::test]
async fn a_grace_period_with_a_fraction_of_a_millisecond_does_not_stop_the_monitor() {
    let replicas = Replicas::start_with(1, Setup::with_flags(&["--heartbeat-grace", "1.0005s"]));
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    let secret = client.add("pach-1", "grpc://pach-1:30650").await.unwrap();
    client.wait_newest_level().await;
    let cli = Cli::connected(&replicas.pachd_address(0));
    cli.ok(&["cluster", "update", "pach-1", "--interval", "1s"]);
    client.heartbeat("pach-1", &secret, "2.11.6").await.unwrap();
    let events = ["cluster", "events", "-o", "json"];
    wait::until("a missing cluster", || cli.ok(&events).contains("ClusterUnknown").then_some(()));
}

#[tokio::test]
async fn silent_clusters_are_listed_described_and_put_into_maintenance() {
    let (mut replicas, cli, client, secret) = start().await;
    let (mut watch, watched) =
        follow(&replicas, "watch", &["cluster", "list", "--watch", "-o", "json"]);
    let (mut events, followed) =
        follow(&replicas, "events", &["cluster", "events", "--follow", "-o", "json"]);
    let in_region = ["cluster", "events", "--follow", "--region", "eu", "-o", "json"];
    let (_regional_events, regional) = follow(&replicas, "regional", &in_region);
    wait_printed(&watched, "state", "HEALTHY");

    let set = ["cluster", "update", "pach-1", "--interval", "1s", "--region", "eu"];
    assert_eq!(cli.ok(&set), "changed 1 cluster: pach-1\n");
    cli.ok(&["cluster", "label", "pach-1", "team=data"]);
    let problems = ["cluster", "list", "--state", "LATE,missing,lost", "-o", "name"];
    wait::until("a late cluster", || Some(()).filter(|()| cli.ok(&problems) == "pach-1\n"));
    assert_eq!(cli.ok(&["cluster", "list", "-l", "team=data,region=eu", "-o", "name"]), "pach-1\n");
    assert_eq!(cli.ok(&["cluster", "list", "--cluster-version", "2.10", "-o", "name"]), "pach-2\n");
    assert_eq!(
        cli.ok(&["-o", "name", "cluster", "list", "--cluster-version", "v2.10"]),
        "pach-2\n"
    );
    for (subject, filter) in [
        ("cluster", "--cluster-version=<2.12"),
        ("cluster", "--cluster-version=2.x"),
        ("cluster", "--region=eu*"),
        ("cluster", "--tier=!a"),
        ("cluster", "--text=pach*"),
        ("audit", "--cluster=pach-1,pach-2"),
        ("user", "ann*"),
    ] {
        let refused = cli.run(&[subject, "list", filter]);
        assert!(refused.code == 2 && refused.err.contains("invalid"), "{filter}: {refused:?}");
    }
    wait::until("a lost cluster", || Some(()).filter(|()| state(&cli, "pach-1") == "LOST"));
    wait_printed(&regional, "type", "ClusterUnknown");
    assert!(!fs::read_to_string(&regional).unwrap().contains("pach-2"));
    let table = cli.ok(&["cluster", "list"]);
    assert!(table.lines().nth(1).unwrap().starts_with("pach-1"), "most severe first:\n{table}");
    let description = cli.ok(&["cluster", "describe", "pach-1"]);
    for text in
        ["unknown: no heartbeat", "1s (configured)", "missed", "ClusterUnknown", "team=data"]
    {
        assert!(description.contains(text), "{text}:\n{description}");
    }
    assert!(!(table + &description).contains("LOST"), "{description}");
    let status = cli.ok(&["status"]);
    assert!(status.contains("pach-1 is unknown: no heartbeat for"), "{status}");

    let start = ["silence", "create", "upgrade", "--for", "2h"];
    let in_region = [&start[..], &["--region", "eu", "--reason", "new release"]].concat();
    let planned = cli.ok(&[&in_region[..], &["--dry-run"]].concat());
    assert!(planned.starts_with("would start a silence of 1 cluster: pach-1\n* "), "{planned}");
    assert!(cli.ok(&in_region).ends_with(": 1 cluster: pach-1\n"));
    let listed = cli.ok(&["silence", "list"]);
    assert!(listed.contains("region=eu") && listed.contains("new release"), "{listed}");
    assert!(cli.ok(&["cluster", "list"]).contains("silenced"));
    cli.ok(&["silence", "end", "upgrade"]);
    let of = |id| json(&cli, &["cluster", "describe", id])["maintenance_until"].clone();
    assert_eq!(of("pach-1"), Value::Null);
    cli.ok(&[&start[..], &["pach-2"]].concat());
    assert!(of("pach-2").is_string());
    cli.ok(&["silence", "end", "upgrade", "--cluster", "pach-2"]);
    assert_eq!(of("pach-2"), Value::Null);

    // A cluster is RECOVERING for half of its interval.
    cli.ok(&["cluster", "update", "pach-1", "--interval", "1h"]);
    client.heartbeat("pach-1", &secret, "2.11.6").await.unwrap();
    wait_printed(&followed, "type", "ClusterRecovered");
    wait_printed(&watched, "state", "RECOVERING");
    let filtered = ["cluster", "events", "--type", "clusterunknown", "--cluster", "pach-1"];
    let lost = json(&cli, &filtered);
    assert!(lost["events"].as_array().unwrap().iter().all(|it| it["type"] == "ClusterUnknown"));
    assert!(cli.ok(&filtered).contains("pach-1 is unknown"));

    // Both continue after a restart of the replica.
    replicas.restart(0);
    cli.ok(&["cluster", "update", "pach-2", "--region", "us"]);
    wait_printed(&watched, "region", "us");
    wait_printed(&followed, "subject", "pach-2");
    for process in [&mut watch, &mut events] {
        process.signal("-INT");
        assert_eq!(process.wait().code(), Some(0), "an interrupt is no failure");
    }
}

#[tokio::test]
async fn descriptions_events_and_changes_are_printed_in_each_format() {
    let (replicas, cli, client, _) = start().await;
    let watches =
        [("yaml", "removed: true"), ("csv", "\"deleted, or"), ("name", "pach-2\npach-2\n")];
    let watches = watches.map(|(format, removal)| {
        let arguments = ["cluster", "list", "--prefix", "pach-2", "--watch", "-o", format];
        (follow(&replicas, format, &arguments), removal)
    });
    let wait_text = |file: &std::path::Path, text: &str| {
        wait::until(text, || fs::read_to_string(file).ok().filter(|it| it.contains(text)));
    };
    for ((_, file), _) in &watches {
        wait_text(file, "pach-2");
    }
    client.delete("pach-2").await.unwrap();
    for ((_, file), removal) in &watches {
        wait_text(file, removal);
    }

    let describe = |format| cli.ok(&["cluster", "describe", "pach-1", "-o", format]);
    let yaml: Value = serde_saphyr::from_str(&describe("yaml")).unwrap();
    assert_eq!((&yaml["id"], yaml["heartbeats"].is_array()), (&"pach-1".into(), true));
    assert_eq!(describe("name"), "pach-1\n");
    assert!(describe("csv").lines().nth(1).unwrap().starts_with("pach-1,HEALTHY,"));

    let deletions = ["cluster", "events", "--type", "ClusterDeleted"];
    let events = |format| cli.ok(&[&deletions[..], &["-o", format]].concat());
    let expected = json(&cli, &deletions);
    assert_eq!(serde_saphyr::from_str::<Value>(&events("yaml")).unwrap(), expected);
    let id = expected["events"][0]["id"].as_str().unwrap();
    assert_eq!(events("name"), format!("{id}\n"));
    for format in ["csv", "wide"] {
        assert!(events(format).lines().nth(1).unwrap().contains(id), "{format}");
    }
}

#[tokio::test]
async fn several_clusters_are_changed_after_a_confirmation() {
    let (_replicas, cli, _client, _secret) = start().await;
    let set = ["cluster", "update", "--text", "PACH", "--region", "eu"];
    let planned = cli.ok(&[&set[..], &["--dry-run"]].concat());
    assert_eq!(planned, "would change 2 clusters: pach-1, pach-2\n");
    let asked = cli.run(&set);
    assert_eq!(asked.code, 2, "{asked:?}");
    assert!(asked.err.contains("2 clusters: pach-1, pach-2"), "{asked:?}");
    assert!(asked.err.contains("try:   --yes"), "{asked:?}");
    let region = || json(&cli, &["cluster", "describe", "pach-2"])["region"].clone();
    assert_eq!(region(), "");
    assert_eq!(cli.ok(&[&set[..], &["--yes"]].concat()), "changed 2 clusters: pach-1, pach-2\n");
    assert_eq!(region(), "eu");
    cli.ok(&["cluster", "outage", "--from", "20m", "--until", "10m", "--region", "eu"]);
    assert!(cli.ok(&["cluster", "events"]).contains("ServerUnavailable"));
}

#[tokio::test]
async fn invalid_arguments_of_fleet_commands_are_explained() {
    let (_replicas, cli, _client, _secret) = start().await;
    for (line, code, text) in [
        ("cluster list --state sleepy", 2, "[possible values: down, unknown, up, lost, missing"),
        ("cluster list -l team=a=b", 2, "invalid selector"),
        ("cluster list --silent-for 2fortnights", 2, "unknown unit"),
        ("cluster describe pach", 1, "try:   muster cluster describe pach-1"),
        ("cluster update pach-1", 2, "--region"),
        ("cluster update --region eu", 2, "no clusters are selected"),
        ("cluster update pach-1 pach-9 --region eu", 1, "no cluster is registered as \"pach-9\""),
        ("silence create pach-1 --permanent --for 1h", 2, "cannot be used with"),
        ("cluster update pach-1 --region a/b", 2, "invalid region"),
        ("cluster update -l team=x --region eu", 1, "no cluster matches the filter"),
        ("cluster label pach-1 team", 2, "no label is given"),
        ("silence create x --for 2h", 2, "--selector"),
        ("silence create x -l a=b", 2, "--for"),
        ("silence create pach-1 pach-2 --for 2h", 2, "is a cluster"),
        ("silence create x --until 2020-01-01 --region eu", 2, "in the past"),
        ("silence end x", 1, "there is no silence"),
        ("cluster outage --from 1h --until 2h", 2, "invalid outage"),
        ("cluster events --type lost", 2, "ClusterUnknown"),
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        let ran = cli.run(&words);
        assert_eq!(ran.code, code, "{line}: {ran:?}");
        assert!(ran.err.contains(text), "{line}: {ran:?}");
    }
}

#[tokio::test]
async fn the_status_is_shown_with_unreachable_replicas() {
    let (mut replicas, client) = Replicas::start_licensed(3).await;
    client.add("pach-1", "grpc://pach-1:30650").await.unwrap();
    replicas.wait_same_index().await;
    let addresses = [0, 1, 2].map(|at| replicas.pachd_address(at)).join(",");
    let cli = Cli::new();
    let status = || cli.run(&["status", "--address", &addresses]);
    wait::until("a healthy group", || {
        let ran = status();
        (ran.code == 0 && ran.out.contains("license:  ACTIVE")).then_some(())
    });
    replicas.kill(0);
    let started = Instant::now();
    // The command leaves out what a busy replica does not send within a few seconds.
    let wait_status = |code: i32, texts: &[&str]| {
        wait::until(&format!("the exit code {code} with {texts:?}"), || {
            let ran = status();
            (ran.code == code && texts.iter().all(|text| ran.out.contains(text))).then_some(())
        });
    };
    wait_status(7, &["DEGRADED, 2 of 3 voters respond, can lose 0"]);
    assert!(started.elapsed() < Duration::from_secs(30), "{:?}", started.elapsed());
    replicas.kill(1);
    // With the fleet of an older state.
    wait_status(8, &["DOWN, 1 of 3 voters respond", "clusters: 1: 1 unknown"]);
}

#[tokio::test]
async fn clusters_with_long_texts_are_listed_and_watched_in_small_messages() {
    let (replicas, client) = Replicas::start_licensed(1).await;
    let long = "x".repeat(4000);
    let added = (0..300).map(|number| {
        client.add_cluster(AddClusterRequest {
            id: format!("{number:03}{long}"),
            address: long.clone(),
            user_address: long.clone(),
            cluster_deployment_id: long.clone(),
            ..AddClusterRequest::default()
        })
    });
    futures::stream::iter(added).buffered(16).try_collect::<Vec<_>>().await.unwrap();

    // All clusters together exceed the 4 MiB that this client accepts.
    let mut fleet = FleetClient::new(client.channel.clone());
    let page = fleet.list(ListRequest::default()).await.unwrap().into_inner();
    assert!(!page.next_page_token.is_empty());
    let mut watch = fleet.watch(WatchRequest::default()).await.unwrap().into_inner();
    let mut watched = 0;
    while watched < 300 {
        watched += watch.message().await.unwrap().unwrap().clusters.len();
    }

    let cli = Cli::connected(&replicas.pachd_address(0));
    for order in ["id", "severity"] {
        let listed = json(&cli, &["cluster", "list", "--sort", order]);
        let ids = listed["clusters"].as_array().unwrap().iter().map(|it| it["id"].to_string());
        let numbers: Vec<usize> = ids.map(|id| id[1..4].parse().unwrap()).collect();
        assert_eq!(numbers, (0..300).collect::<Vec<_>>());
    }
    assert_eq!(cli.ok(&["cluster", "list", "--limit", "5", "-o", "name"]).lines().count(), 5);
}
