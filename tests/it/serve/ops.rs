//! The operations port, the log, and the shutdown of a replica.

use std::net::TcpStream;
use std::process::{Command, Stdio};

use crate::support::authority::code;
use crate::support::operator::Operator;
use crate::support::process::EXIT_REMOVED;
use crate::support::replicas::{Replicas, Setup};
use crate::support::{http, ports, wait};

fn status(replicas: &Replicas, at: usize, path: &str) -> u16 {
    http::get(replicas.replica(at).ops, path).map_or(0, |response| response.status)
}

#[test]
fn probes_and_pages_respond_to_get_and_head() {
    let login = ports::free();
    let flag = format!("--login-listen=127.0.0.1:{login}");
    let replicas = Replicas::start_with(1, Setup::with_flags(&[&flag]));
    let ops = replicas.replica(0).ops;
    let probes = ["/livez", "/readyz", "/startupz", "/leaderz", "/quorumz", "/healthz", "/metrics"];
    let pages = [(login, "/"), (replicas.replica(0).identity, "/")];
    for (port, path) in probes.map(|path| (ops, path)).into_iter().chain(pages) {
        assert_eq!(http::get(port, path).unwrap().status, 200, "{path}");
        let response = http::request(port, "HEAD", path, &[]).unwrap();
        assert_eq!((response.status, response.body.as_str()), (200, ""), "{path}");
    }
    assert_eq!(http::request(ops, "POST", "/livez", &[]).unwrap().status, 405);
    assert_eq!(http::get(ops, "/nothing-here").unwrap().status, 404);

    let wait_connections = |count: u64| {
        wait::until(&format!("{count} connections to the login page"), || {
            let open = replicas.metric(0, "muster_connections{listener=\"login\"}");
            open.filter(|open| *open == count)
        })
    };
    let page = TcpStream::connect(("127.0.0.1", login)).unwrap();
    wait_connections(1);
    drop(page);
    wait_connections(0);
}

#[tokio::test]
async fn blocked_log_output_does_not_block_the_replica() {
    let mut replicas = Replicas::prepare(1, Setup::with_flags(&["--log-level=debug"]));
    let mut command = replicas.command(0);
    let process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut process = process.spawn().unwrap();
    replicas.wait_replica_ready(0);
    let client = replicas.client(0);
    wait::until_ok("dropped log lines", || async {
        for _ in 0..200 {
            client.version().await.map_err(|status| status.to_string())?;
        }
        let dropped = replicas.metric(0, "muster_log_lines_dropped_total");
        if dropped > Some(0) { Ok(()) } else { Err(format!("{dropped:?}")) }
    })
    .await;
    client.version().await.unwrap();
    assert_eq!(status(&replicas, 0, "/livez"), 200);
    let id = process.id().to_string();
    assert!(Command::new("kill").args(["-TERM", &id]).status().unwrap().success());
    let exit = wait::until("the exit of the replica", || process.try_wait().unwrap());
    assert_eq!(exit.code(), Some(0));
}

#[test]
fn replica_without_its_initial_peers_is_live_but_not_ready() {
    let mut replicas = Replicas::prepare(3, Setup::default());
    replicas.launch(0);
    wait::until("the probes", || (status(&replicas, 0, "/livez") == 200).then_some(()));
    assert_eq!(status(&replicas, 0, "/readyz"), 503);
    // A reload of the certificates must not stop a replica that is still starting.
    replicas.process(0).signal("-HUP");
    replicas.launch(1);
    replicas.launch(2);
    replicas.wait_ready();
    wait::until("connections of both peers", || {
        replicas.metric(0, "muster_connections{listener=\"peer\"}").filter(|open| *open >= 2)
    });
}

#[tokio::test]
async fn metrics_have_the_prometheus_format() {
    let (replicas, client) = Replicas::start_licensed(1).await;
    let secret = client.add("pach-with-a-name", "grpc://member:1").await.unwrap();
    client.heartbeat("pach-with-a-name", &secret, "2.11.6").await.unwrap();
    client.add("silent", "grpc://member:2").await.unwrap();
    // Some numbers are computed in the background.
    let late =
        ["muster_cluster_versions{version=\"unknown\"} 1", "muster_cluster_transitions_total"];
    let metrics = wait::until("the numbers of both clusters", || {
        let metrics = replicas.metrics(0);
        late.iter().all(|text| metrics.contains(text)).then_some(metrics)
    });
    for line in [
        "muster_clusters{state=\"healthy\",region=\"\",tier=\"\"} 1",
        "muster_clusters{state=\"pending\",region=\"\",tier=\"\"} 1",
        "muster_clusters{state=\"lost\",region=\"\",tier=\"\"} 0",
        "muster_clusters_alerted{state=\"lost\",region=\"\",tier=\"\"} 0",
        "muster_clusters_overlay{overlay=\"maintenance\"} 0",
        "muster_region_disrupted{region=\"\"} 0",
        "muster_fleet_disrupted 0",
        "muster_fleet_events ",
        "muster_cluster_transitions_total{from=\"healthy\",to=\"late\"} 0",
        "muster_cluster_heartbeat_age_clusters{bracket=\"60\",region=\"\"} 1",
        "muster_cluster_heartbeat_age_clusters{bracket=\"never\",region=\"\"} 1",
        "muster_state_objects{kind=\"clusters\"} 2",
        "muster_cluster_versions{version=\"2.11.6\"} 1",
        "muster_cluster_versions{version=\"unknown\"} 1",
        "muster_connections{listener=\"api\"} 1",
        "muster_disk_free_bytes ",
    ] {
        assert!(metrics.contains(line), "no {line} in:\n{metrics}");
    }
    let mut typed = Vec::new();
    for line in metrics.lines().filter(|line| !line.is_empty()) {
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').unwrap();
            assert!(["counter", "gauge", "histogram"].contains(&kind), "{line}");
            typed.push(name);
        } else if !line.starts_with('#') {
            assert!(line.starts_with("muster_") || line.starts_with("process_"), "{line}");
            assert!(typed.iter().any(|name| line.starts_with(name)), "no type: {line}");
        }
    }
    assert!(typed.len() > 10, "{typed:?}");
    assert!(!metrics.contains("pach-with-a-name"), "a label per cluster");
}

#[tokio::test]
async fn a_stopping_replica_serves_requests_during_the_drain_delay() {
    // A stall may outlast the delay, and a longer one would make every run slow.
    wait::until_ok("requests within the drain delay", drain_at_signal_and_removal).await;
}

async fn drain_at_signal_and_removal() -> Result<(), String> {
    let mut replicas = Replicas::start_with(3, Setup::with_flags(&["--drain-delay=5s"]));
    replicas.client(1).activate(&code()).await.unwrap();
    replicas.process(0).signal("-TERM");
    drain(&mut replicas, 0, 0).await?;

    replicas.launch(0);
    replicas.wait_replica_ready(0);
    let operator = Operator::new(&replicas);
    operator.wait_voters(&["r0", "r1", "r2"]);
    let removing = std::thread::spawn(move || operator.run(&["remove", "r1", "r2"]));
    drain(&mut replicas, 2, EXIT_REMOVED).await?;
    let removed = removing.join().unwrap();
    assert_eq!(removed.code, 0, "{removed:?}");
    assert_eq!(replicas.client(0).cluster_ids().await.unwrap(), ["late-0", "late-2"]);
    Ok(())
}

/// Waits until a replica is not ready. Fails unless it serves a request before it exits.
async fn drain(replicas: &mut Replicas, at: usize, exit: i32) -> Result<(), String> {
    let probed = wait::until("the replica to be not ready", || {
        Some(status(replicas, at, "/readyz")).filter(|probed| *probed != 200)
    });
    if probed != 503 {
        return Err(format!("the probe of r{at} has the status {probed}"));
    }
    let added = replicas.client(at).add(&format!("late-{at}"), "grpc://late:1").await;
    added.map_err(|status| status.to_string())?;
    assert_eq!(replicas.wait_exit(at).code(), Some(exit), "{}", replicas.log_text(at));
    Ok(())
}

#[tokio::test]
async fn each_version_has_its_own_series() {
    let (replicas, client) = Replicas::start_licensed(1).await;
    let labels = [
        (r"v\", r"v\\"),
        (r"v\\", r"v\\\\"),
        ("v\"", r#"v\""#),
        ("v\\\"", r#"v\\\""#),
        (r"v\n", r"v\\n"),
        ("v\u{202e}", r"v\\u{202e}"),
        (r"v\u{202e}", r"v\\u{5c}u{202e}"),
    ];
    for (at, (version, _)) in labels.iter().enumerate() {
        let id = format!("pach-{at}");
        let secret = client.add(&id, "grpc://member:1").await.unwrap();
        client.heartbeat(&id, &secret, version).await.unwrap();
    }
    for (_, label) in labels {
        let series = format!("muster_cluster_versions{{version=\"{label}\"}} ");
        wait::until(&series, || replicas.metric(0, &series).filter(|count| *count == 1));
        assert_eq!(replicas.metrics(0).matches(&series).count(), 1, "{series}");
    }
}
