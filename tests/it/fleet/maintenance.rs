//! Maintenance that starts later or recurs, and the output that an operator reads during one.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::{fs, io, thread};

use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::{ListOrder, ListRequest};
use prost_types::Timestamp;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::identity_admin::setup_with_data_key;
use crate::support::process::Process;
use crate::support::replicas::{Replicas, Setup, muster};
use crate::support::wait;
use crate::support::webhook_server::WebhookServer;

/// Starts a group, and connects to a replica that does not lead if there is one.
async fn start(size: usize) -> (Replicas, Client, Cli, TempDir) {
    let (key, mut setup) = setup_with_data_key();
    setup.flags.extend(Setup::with_flags(&["--heartbeat-grace", "1s"]).flags);
    let replicas = Replicas::start_with(size, setup);
    let at = (replicas.leader().await + 1) % size;
    let client = replicas.client(at);
    client.activate(&code()).await.unwrap();
    client.wait_newest_level().await;
    let cli = Cli::connected(&replicas.pachd_address(at));
    (replicas, client, cli, key)
}

/// The arguments of a command, in which `_` is a space within an argument.
fn with_words<T>(command: &str, run: impl FnOnce(&[&str]) -> T) -> T {
    let words: Vec<String> = command.split(' ').map(|word| word.replace('_', " ")).collect();
    run(&words.iter().map(String::as_str).collect::<Vec<_>>())
}

fn ok(cli: &Cli, command: &str) -> String {
    with_words(command, |words| cli.ok(words))
}

fn json(cli: &Cli, command: &str) -> Value {
    serde_json::from_str(&ok(cli, &format!("{command} -o json"))).unwrap()
}

/// The time of the group.
async fn now(client: &Client) -> Timestamp {
    let listed = FleetClient::new(client.channel.clone()).list(ListRequest::default()).await;
    listed.unwrap().into_inner().time.unwrap()
}

/// The types of the starts and ends, oldest first.
fn maintenance_events(cli: &Cli) -> Vec<String> {
    let events = json(cli, "cluster events --type MaintenanceStarted,MaintenanceEnded");
    let events = events["events"].as_array().unwrap().iter();
    events.map(|it| it["type"].as_str().unwrap().to_owned()).collect()
}

async fn add_with_heartbeat(client: &Client, id: &str) {
    let secret = client.add(id, "grpc://cluster").await.unwrap();
    client.heartbeat(id, &secret, "2.11.6").await.unwrap();
}

#[tokio::test]
async fn a_loss_in_a_scheduled_occurrence_pages_after_it_across_a_leader_failure() {
    let (mut replicas, client, cli, _key) = start(3).await;
    let receiver = WebhookServer::start(|_| Some(200));
    receiver.add_to(&client, "ops", "").await;
    add_with_heartbeat(&client, "payroll").await;
    ok(&cli, "cluster update payroll --tier production --region eu");

    // Kolkata is 5:30 ahead of UTC all year, so the schedule is right only in that time zone.
    let minute = now(&client).await.seconds / 60 * 60;
    let local = minute + 19_800;
    let schedule = format!("{}_{}_*_*_*", local / 60 % 60, local / 3600 % 24);
    let nightly = format!(
        "silence create nightly --region eu --schedule {schedule} --time-zone asia/kolkata"
    );
    // The occurrence is long until the cluster is lost.
    let started = ok(&cli, &format!("{nightly} --for 1h"));
    assert_eq!(started.matches("+05:30").count(), 4, "the end and three starts: {started}");
    let window = || json(&cli, "silence list")["silences"][0].clone();
    let occurrence = wait::until("the start", || Some(window()).filter(|it| it["running"] == true));
    let seconds = |time: &Value| time.as_str().unwrap().parse::<Timestamp>().unwrap().seconds;
    assert_eq!(seconds(&occurrence["end"]), minute + 3600, "{occurrence}");
    ok(&cli, "cluster update payroll --interval 500ms");
    let is_lost = || json(&cli, "cluster describe payroll")["state"] == "LOST";
    wait::until("the loss", || is_lost().then_some(()));
    assert_eq!(maintenance_events(&cli), ["MaintenanceStarted"]);

    let leader = replicas.leader().await;
    let end = wait::until_ok("an earlier end", || async {
        let end = now(&client).await.seconds + 3;
        let ran = with_words(&format!("{nightly} --for {}s", end - minute), |it| cli.run(it));
        assert!(ran.code == 0 || ran.err.contains("in the past"), "{ran:?}");
        if ran.code == 0 { Ok(end) } else { Err(ran.err) }
    })
    .await;
    // That is another start, unless the command has arrived after the new end.
    let mut expected = maintenance_events(&cli);
    expected.retain(|it| it == "MaintenanceStarted");
    expected.push("MaintenanceEnded".to_owned());
    replicas.kill(leader);
    let cli = Cli::connected(&replicas.pachd_address((leader + 1) % 3));
    let page = wait::until("a page", || {
        let mut events = receiver.requests(Some(200)).into_iter();
        events.find(|it| it.json()["subject"] == "payroll").map(|it| it.json())
    });
    assert_eq!(page["type"], "muster.ClusterUnknown", "{page}");
    assert_eq!(page["data"]["severity"], "critical", "{page}");
    assert!(seconds(&page["time"]) >= end, "{page} {end}");

    let next = &json(&cli, "silence list")["silences"][0];
    assert_eq!((&next["running"], &next["time_zone"]), (&false.into(), &"Asia/Kolkata".into()));
    assert_eq!(next["next_start"], occurrence["next_start"]);
    assert!(next["next_start"].as_str().unwrap().ends_with("+05:30"), "{next}");
    assert_eq!(maintenance_events(&cli), expected);
}

#[tokio::test]
async fn maintenance_is_planned_listed_and_ended_and_mistakes_are_named() {
    let (replicas, client, cli, _key) = start(1).await;
    for id in ["attic", "bench", "payroll", "web"] {
        add_with_heartbeat(&client, id).await;
    }
    for (arguments, problem) in [
        ("web --until 2001-01-01", "in the past"),
        ("web --at 2099-01-02 --until 2099-01-01", "after the start"),
        ("web --for 1h --schedule 0_0_30_2_*", "a day that does not exist"),
        ("web --for 25h --schedule @daily", "shorter than the time between two starts"),
        ("web --for 1h --schedule @daily --time-zone Berlin", "such as Europe/Berlin"),
        ("web --for 1h --schedule @daily --time-zone=", "it is empty"),
        ("web --for 1h --schedule 0_2_1-7_*_*/7", "SAT#2"),
        ("wep --for 1h --at 2099-01-01", "no cluster is registered as \"wep\""),
    ] {
        let error = with_words(&format!("silence create m {arguments}"), |it| cli.run(it));
        assert!(error.code != 0 && error.err.contains(problem), "{arguments}: {error:?}");
    }

    let later = "--at 2099-01-31T02:00 --time-zone Europe/Berlin --for 2h";
    // The first command lacks `--at`, and the others correct it.
    ok(&cli, "silence create move bench --for 2h");
    for _ in 0..2 {
        let planned = ok(&cli, &format!("silence create move bench {later}"));
        assert_eq!(planned, "maintenance starts at 2099-01-31T02:00:00+01:00: 1 cluster: bench\n");
    }
    ok(&cli, "silence create leap -l team --schedule 0_2_29_2_* --for 1s");
    ok(&cli, "silence create disk web --for 1h --reason new_disk");
    let listed = ok(&cli, "silence list");
    for text in ["1 of 4 clusters", "new disk", "2099-01-31T01:00:00Z", "0 2 29 2 *"] {
        assert!(listed.contains(text), "{text}:\n{listed}");
    }
    assert!(ok(&cli, "cluster describe web").contains("disk: new disk"));
    let refused = cli.run(&["silence", "end", "leap"]);
    assert!(refused.code == 2 && refused.err.contains("silence delete"), "{refused:?}");
    assert!(refused.err.contains("repeat this command after its start"), "{refused:?}");
    check_schedule_stays(&cli);
    check_end_by_cluster(&client, &cli).await;
    for (arguments, text) in [
        ("delete leap", "deleted the silence leap with its schedule\n"),
        ("end move", "cancelled the silence move before its start\n"),
        ("end disk", "ended the silence disk\n"),
    ] {
        assert_eq!(ok(&cli, &format!("silence {arguments}")), text);
    }
    assert_eq!(ok(&cli, "silence list").lines().count(), 2);
    assert_eq!(json(&cli, "cluster describe web")["maintenance_until"], Value::Null);
    let audit = ok(&cli, "audit list -o json");
    for text in [
        "move of bench: for 2h from 2099-01-31T01:00:00Z",
        "for 1s on the schedule 0 2 29 2 * in UTC",
        "maintenance:leap: deletes the schedule",
        "(new disk)",
    ] {
        assert!(audit.contains(text), "{text}:\n{audit}");
    }

    check_interruption(&replicas, &cli);
    check_warnings(&cli);
    check_order(&client, &cli).await;
}

/// `leap` is a waiting schedule.
fn check_schedule_stays(cli: &Cli) {
    let refused = with_words("silence create leap -l team --for 5m", |it| cli.run(it));
    assert!(refused.code == 2 && refused.err.contains("use another name"), "{refused:?}");
    ok(cli, "silence create leap attic --for 3h");
    ok(cli, "silence end leap --dry-run");
    ok(cli, "silence end leap");
    assert_eq!(json(cli, "cluster describe attic")["maintenance_until"], Value::Null);
    assert!(ok(cli, "silence list").contains("0 2 29 2 *"));

    let command = "silence create leap attic --schedule 0_2_29_2_* --for 1s --dry-run";
    let planned = json(cli, command);
    let starts = planned["next_starts"].as_array().unwrap();
    assert!(starts.len() == 3 && starts[1] != starts[2], "{planned}");
    assert!(starts[2].as_str().unwrap().ends_with("-02-29T02:00:00Z"), "{planned}");
}

async fn check_end_by_cluster(client: &Client, cli: &Cli) {
    let mut soon = now(client).await;
    soon.seconds += 1;
    ok(cli, &format!("silence create soon bench --at {soon} --for 1h"));
    let name = || json(cli, "cluster describe bench")["maintenance_name"].clone();
    wait::until("the start", || (name() == "soon").then_some(()));
    ok(cli, "silence create quick bench --for 2h");
    assert_eq!(name(), "quick");
    let ended = cli.run(&["silence", "end", "quick", "--cluster", "bench"]);
    assert!(ended.code == 0 && ended.err.contains("stays in"), "{ended:?}");
    assert_eq!(name(), "soon");
    ok(cli, "silence end soon");
}

/// Forwards one connection to `server`, up to the first request that contains `text`.
fn forward_until(listener: &TcpListener, server: &str, text: &[u8]) -> TcpStream {
    let (mut client, mut server) =
        (listener.accept().unwrap().0, TcpStream::connect(server).unwrap());
    let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
    thread::spawn(move || io::copy(&mut from, &mut to));
    let mut buffer = [0; 4096];
    loop {
        let count = client.read(&mut buffer).unwrap();
        assert!(count > 0, "the command has ended");
        if buffer[..count].windows(text.len()).any(|it| it == text) {
            return client;
        }
        server.write_all(&buffer[..count]).unwrap();
    }
}

fn check_interruption(replicas: &Replicas, cli: &Cli) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("grpc://{}", listener.local_addr().unwrap());
    let mut command = muster();
    command.args(["cluster", "update", "--text", "payr", "--interval=2h", "--address", &address]);
    let log = cli.home().join("interrupted");
    let mut process = Process::spawn("cluster update", command.env("HOME", cli.home()), &log);
    // Only the request after the dry run has the whole ID.
    let server = replicas.address(0).replace("http://", "");
    let proxy = thread::spawn(move || forward_until(&listener, &server, b"payroll"));
    wait::until("the change", || proxy.is_finished().then_some(()));
    let _connection = proxy.join().unwrap();
    process.signal("-INT");
    assert_eq!(process.wait().code(), Some(130));
    let printed = fs::read_to_string(log).unwrap();
    assert!(printed.contains("may have been changed") && printed.contains("repeat"), "{printed}");
}

fn check_warnings(cli: &Cli) {
    let receiver = WebhookServer::start(|_| Some(200));
    let warnings = |command: &str| {
        let ran = with_words(command, |it| cli.run(it));
        assert_eq!(ran.code, 0, "{ran:?}");
        ran.err
    };
    assert!(
        warnings("cluster update payroll --tier Production").contains("not the tier Production")
    );
    assert!(!warnings("cluster update payroll --tier production --region eu").contains("warning"));
    let added = warnings(&format!("receiver create webhook ops {} --region eu,EU", receiver.url));
    assert!(added.contains("region \"EU\"") && !added.contains("region \"eu\""), "{added}");
}

async fn check_order(client: &Client, cli: &Cli) {
    ok(cli, "silence create attic --permanent");
    ok(cli, "cluster update bench --tier test");
    ok(cli, "cluster update attic bench payroll --interval 500ms --yes");
    let lost = || ok(cli, "cluster list --state lost -o name");
    wait::until("three losses", || (lost().lines().count() == 3).then_some(()));
    let table = ok(cli, "cluster list");
    let first = table.lines().nth(1).unwrap();
    assert!(first.starts_with("payroll") && first.contains("production"), "{table}");
    assert_eq!(ok(cli, "cluster list --sort severity -o name"), "attic\nbench\npayroll\nweb\n");
    assert_eq!(ok(cli, "cluster list --managed=false --limit 1 -o name"), "attic\n");

    let order = ListOrder::Severity.into();
    let mut request = ListRequest { order, critical_first: true, page_size: 1, ..<_>::default() };
    for id in ["payroll", "bench", "web", "attic"] {
        let page = FleetClient::new(client.channel.clone()).list(request.clone()).await;
        let page = page.unwrap().into_inner();
        assert_eq!(page.clusters[0].id, id);
        request.page_token = page.next_page_token;
    }
    assert_eq!(request.page_token, "");
}

#[tokio::test]
async fn a_silence_without_a_name_gets_one_by_which_it_is_ended() {
    let (_replicas, client, cli, _key) = start(1).await;
    add_with_heartbeat(&client, "payroll").await;
    ok(&cli, "cluster update payroll --region eu");

    let created = with_words("silence create --region eu --for 1h --yes", |words| cli.run(words));
    assert_eq!(created.code, 0, "{created:?}");
    let name = json(&cli, "silence list")["silences"][0]["name"].as_str().unwrap().to_owned();
    assert!(created.err.contains(&format!("gets the name {name}")), "{created:?}");
    assert!(json(&cli, "cluster describe payroll")["maintenance_until"].is_string());

    ok(&cli, &format!("silence end {name} --yes"));
    assert_eq!(json(&cli, "silence list")["silences"], serde_json::json!([]));
}
