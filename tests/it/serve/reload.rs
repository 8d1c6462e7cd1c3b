//! The reload of the configuration on SIGHUP.

use std::fs;

use muster_pachyderm::license_v2::HeartbeatRequest;
use tonic::{Code, Request};

use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

/// A replica that reads `muster.toml` of its folder. Does not wait until it is ready.
fn launch(size: usize, settings: &str) -> Replicas {
    let mut replicas = Replicas::prepare(size, Setup::default());
    let file = replicas.folder().join("muster.toml");
    fs::write(&file, settings).unwrap();
    let mut command = replicas.command(0);
    replicas.launch_command(0, command.arg("--config").arg(file).env_remove("MUSTER_DRAIN_DELAY"));
    replicas
}

/// Replaces the settings, and returns the log from the signal to the end of the reload.
fn reload(replicas: &mut Replicas, settings: &str) -> String {
    fs::write(replicas.folder().join("muster.toml"), settings).unwrap();
    let before = replicas.log_text(0).len();
    replicas.process(0).signal("-HUP");
    wait::until("the end of the reload", || {
        let log = replicas.log_text(0).split_off(before);
        (log.contains("configuration reload") && log.ends_with('\n')).then_some(log)
    })
}

#[track_caller]
fn assert_logged(log: &str, texts: &[&str]) {
    let is_found = log.lines().any(|line| texts.iter().all(|text| line.contains(text)));
    assert!(is_found, "no line with {texts:?} in:\n{log}");
}

/// Whether a heartbeat with a wrong secret, forwarded for this address, is rate limited.
async fn is_limited(client: &Client, address: &str) -> bool {
    let (id, secret) = ("pach-1".to_owned(), "wrong".to_owned());
    let mut request = Request::new(HeartbeatRequest { id, secret, ..HeartbeatRequest::default() });
    request.metadata_mut().insert("x-forwarded-for", address.parse().unwrap());
    client.license.clone().heartbeat(request).await.unwrap_err().code() == Code::ResourceExhausted
}

#[tokio::test]
async fn limits_change_without_a_restart_and_invalid_settings_change_nothing() {
    let mut replicas = launch(1, "");
    replicas.wait_ready();
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    let strict = "trusted-proxy = '127.0.0.1'\nrate-limit = 'heartbeat-secret=1/1h'\n";
    let log = reload(&mut replicas, strict);
    assert_logged(&log, &["setting changed", "old=not set new=[\"heartbeat-secret=1/1h\"]"]);
    assert_logged(&log, &["configuration reloaded", "changed=2 need_restart=0"]);
    assert!(!is_limited(&client, "192.0.2.1").await);
    assert!(is_limited(&client, "192.0.2.1").await);
    assert!(!is_limited(&client, "192.0.2.2").await);

    assert_logged(&reload(&mut replicas, strict), &["changed=0"]);
    assert!(is_limited(&client, "192.0.2.1").await, "a reload does not reset the counters");

    for (invalid, reason) in [
        ("tick = 'soon'", "is not a duration"),
        ("issuer-ca = 'missing.crt'", "missing.crt"),
        ("join-token = \"planted", "line 2: invalid TOML"),
    ] {
        let log = reload(&mut replicas, &format!("no-rate-limits = true\n{invalid}\n"));
        assert_logged(&log, &["ERROR", "keeping the current one", reason]);
        assert!(!log.contains("planted"), "{log}");
        assert!(is_limited(&client, "192.0.2.1").await);
    }
    assert_eq!(replicas.metric(0, "muster_config_reloads_total{result=\"failed\"}"), Some(3));

    reload(&mut replicas, &format!("{strict}unlimited-address = '192.0.2.1'"));
    assert!(!is_limited(&client, "192.0.2.1").await);
    assert!(is_limited(&client, "192.0.2.2").await);
    reload(&mut replicas, &format!("{strict}no-rate-limits = true"));
    assert!(!is_limited(&client, "192.0.2.2").await);
}

#[test]
fn settings_that_need_a_restart_are_named_without_secrets() {
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key");
    fs::write(&key, "planted-key-".repeat(3)).unwrap();
    let original = format!("data-key-file = '{}'\nlog-level = 'error'\n", key.display());
    let mut replicas = launch(1, &original);
    replicas.wait_ready();
    fs::write(&key, "planted-other-key-".repeat(3)).unwrap();
    let changed = format!(
        "{original}zone = 'west'\njoin-token = 'planted-token'\ndrain-timeout = '3s'\n\
         localhost-issuer = 'http://ann:planted@localhost'\n"
    );
    for applied in ["changed=1", "changed=0"] {
        let log = reload(&mut replicas, &changed);
        assert_logged(&log, &["WARN", "needs a restart", "zone", "old=not set new=\"west\""]);
        assert_logged(&log, &["needs a restart", "data-key-file", "with other content"]);
        assert_logged(&log, &["needs a restart", "http://(secret)@localhost"]);
        assert_logged(&log, &["only the first start", "join-token"]);
        assert_logged(&log, &[applied, "need_restart=3"]);
    }
    assert_eq!(replicas.metric(0, "muster_config_restart_needed"), Some(3));
    assert!(!replicas.log_text(0).contains("planted"));

    // White space is not part of a key.
    fs::write(&key, "planted-key-".repeat(3) + "\r\n").unwrap();
    assert_logged(&reload(&mut replicas, &original), &["changed=1 need_restart=0"]);
    assert_eq!(replicas.metric(0, "muster_config_restart_needed"), Some(0));
}

#[test]
fn a_first_start_that_waits_for_peers_reloads_log_level_and_drain_delay() {
    let mut replicas = launch(2, "log-level = 'warn'\ndrain-delay = '1h'");
    replicas.wait_log_line(0, &["cannot bootstrap the group yet"]);
    let log = reload(&mut replicas, "drain-delay = '0s'");
    assert_logged(&log, &["setting changed", "log-level", "old=\"warn\" new=\"info\""]);
    replicas.launch(1);
    replicas.wait_log_line(0, &["INFO", "replica is ready"]);
    assert!(replicas.terminate(0).success());
}

#[tokio::test]
async fn the_group_uses_a_reloaded_heartbeat_grace() {
    let mut replicas = launch(1, "heartbeat-grace = '1h'");
    replicas.wait_ready();
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    let secret = client.add("pach-1", "grpc://pach-1:30650").await.unwrap();
    let cli = Cli::connected(&replicas.pachd_address(0));
    cli.ok(&["cluster", "update", "pach-1", "--interval", "1s"]);
    client.heartbeat("pach-1", &secret, "2.11.6").await.unwrap();
    reload(&mut replicas, "heartbeat-grace = '1s'");
    wait::until("a cluster with missing heartbeats", || {
        let listed = cli.ok(&["cluster", "list", "--state", "late,missing,lost", "-o", "name"]);
        (listed == "pach-1\n").then_some(())
    });
}
