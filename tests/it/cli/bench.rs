//! `muster bench reconnect`, `agents` and `lock`.

use std::fs;

use base64::Engine as _;
use serde_json::{Value, json};

use crate::support::auth::{ROOT_TOKEN, start_with_auth};
use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::process::Process;
use crate::support::replicas::{Replicas, Setup, muster};
use crate::support::wait;

const CONNECTIONS: &str = "muster_connections{listener=\"api\"}";
const HANDSHAKES: &str = "muster_tls_handshakes_total{listener=\"api\",result=\"ok\"}";
const WAITS: &str = "muster_tls_handshake_wait_seconds_count{listener=\"api\"}";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Each replica gets more heartbeats than the limit of wrong secrets allows for one address.
#[test]
fn clusters_behind_one_address_reconnect_without_a_failed_heartbeat() {
    let flags = ["--limit-loopback", "--rate-limit=heartbeat-address=10/10m"];
    let replicas = Replicas::start_with(3, Setup { api_tls: true, ..Setup::with_flags(&flags) });
    let ca = replicas.folder().join("tls/api-ca.crt");
    let targets = [0, 1, 2].map(|at| format!("grpcs://127.0.0.1:{}", replicas.replica(at).grpc));
    let cli = Cli::new();
    let cas = base64::engine::general_purpose::STANDARD.encode(fs::read(&ca).unwrap());
    let context = json!({"pachd_address": targets[0], "server_cas": cas}).to_string();
    cli.ok_with(&words("config set context test"), &context);
    cli.ok(&words("config set active-context test"));
    cli.ok_with(&["license", "activate", "--no-register"], &format!("{}\n", code()));

    let (ca, targets) = (ca.display(), targets.join(","));
    let line = format!(
        "bench reconnect --json --clusters=300 --seconds=1 --hold=0 --ca={ca} --target={targets}"
    );
    let report: Value = serde_json::from_str(&cli.ok(&words(&line))).unwrap();
    assert!(report["done"] == 300 && report["open"] == 300, "{report}");
    assert!(report["errors"] == 0 && report["errors_by_cause"] == json!({}), "{report}");
    assert!(report["p50_ms"].as_f64().unwrap() > 0.0, "{report}");
    assert!(report["rate"].as_f64().unwrap() < 302.0, "not spread over the second: {report}");
    for at in 0..3 {
        assert!(replicas.metric(at, HANDSHAKES).unwrap() > 100, "{}", replicas.metrics(at));
        assert!(replicas.metric(at, WAITS).unwrap() > 100, "{}", replicas.metrics(at));
    }
    assert_eq!(cli.ok(&words("cluster list --state=pending -o name")), "");
}

#[tokio::test]
async fn simulated_agents_send_heartbeats_and_confirm_locks() {
    let replicas = start_with_auth(1).await;
    let token = replicas.folder().join("bench.token");
    fs::write(&token, ROOT_TOKEN).unwrap();
    let (token, target) = (token.display(), replicas.pachd_address(0));

    for bench in ["agents --seconds=4", "lock --seconds=1"] {
        let line = format!(
            "bench {bench} --json --clients=3 --warm-up=0 --token-file={token} --target={target}"
        );
        let report: Value = serde_json::from_str(&Cli::new().ok(&words(&line))).unwrap();
        assert!(report["done"].as_u64() > Some(0) && report["errors"] == 0, "{report}");
    }
}

#[tokio::test]
async fn simulated_teams_have_policies_and_their_clusters_have_access_reports() {
    let replicas = start_with_auth(1).await;
    let token = replicas.folder().join("bench.token");
    fs::write(&token, ROOT_TOKEN).unwrap();
    let (token, target) = (token.display(), replicas.pachd_address(0));
    let cli = Cli::connected(&target);
    cli.ok_with(&words("auth use-auth-token --enterprise"), ROOT_TOKEN);
    cli.ok(&words(&format!(
        "bench agents --users=80 --seconds=2 --clients=2 --warm-up=0 --token-file={token} --target={target}"
    )));

    // The command calls the reports incomplete, because no real agent keeps them current.
    let report = cli.run(&words("access list --all -o csv"));
    assert_eq!(report.out.matches(",repoWriter,").count(), 2 * 200, "{}", report.err);
    let policy = cli.ok(&words("policy describe bench-team-1"));
    let clusters: Vec<_> = policy.split_whitespace().filter(|word| word.len() > 32).collect();
    assert!(matches!(clusters[..], [only] if only.ends_with("-1")), "{policy}");
}

#[tokio::test]
async fn failed_heartbeats_and_lost_connections_are_reported() {
    // After a stall, all clusters may have connected before the kill.
    let (exit, output) = wait::until_ok("a kill while clusters still connect", || async {
        let (mut replicas, _) = Replicas::start_licensed(1).await;
        let (log, target) = (replicas.folder().join("bench.log"), replicas.pachd_address(0));
        let line = "bench reconnect --json --clusters=100 --seconds=4 --hold=0 --target";
        let mut bench = Process::spawn("bench", muster().args(words(line)).arg(target), &log);
        wait::until("the first clusters to connect", || {
            let have_connected = replicas.metric(0, CONNECTIONS) > Some(5);
            (have_connected || bench.exit_status().is_some()).then_some(())
        });
        replicas.kill(0);
        let (exit, output) = (bench.wait(), fs::read_to_string(log).unwrap());
        if output.contains("Connection refused") { Ok((exit, output)) } else { Err(output) }
    })
    .await;
    assert_eq!(exit.code(), Some(1));

    let report: Value = output.lines().find_map(|line| serde_json::from_str(line).ok()).unwrap();
    let (done, errors) = (report["done"].as_u64().unwrap(), report["errors"].as_u64().unwrap());
    assert!(done + errors == 100 && report["open"] == 0, "{output}");
    let mut causes = report["errors_by_cause"].as_object().unwrap().keys();
    assert!(causes.any(|it| it.starts_with("connection failed: Connection refused")), "{output}");
    assert!(output.contains(&format!("{errors} of 100 heartbeats failed")), "{output}");
}

#[tokio::test]
async fn reconnect_explains_why_it_cannot_start() {
    let (replicas, client) = Replicas::start_licensed(1).await;
    let line = format!("bench reconnect --clusters=100 --target={}", replicas.pachd_address(0));
    let mut limited = std::process::Command::new("sh");
    limited.args(["-c", "ulimit -n 128 && exec \"$0\" \"$@\""]).arg(muster().get_program());
    let ran = limited.args(words(&line)).output().unwrap();
    let error = String::from_utf8(ran.stderr).unwrap();
    assert_eq!(ran.status.code(), Some(1), "{error}");
    assert!(error.contains("need 164 open files, but the limit is 128"), "{error}");
    assert!(error.contains("ulimit -Hn"), "{error}");
    assert!(client.cluster_ids().await.unwrap().is_empty());

    let error = Cli::new().fails(&words(&format!("{line} --start-at=2020-01-01T00:00:00Z")));
    assert!(error.contains("--start-at has passed"), "{error}");
}
