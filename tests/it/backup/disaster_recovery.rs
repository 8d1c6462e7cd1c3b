//! Disaster recovery: snapshots are verified and restored, a restored group is quarantined, and one
//! surviving replica becomes a new group.
//!
//! The tests have several threads: a replica that stops waits for clients whose only thread is
//! blocked.

use std::fs;

use muster_proto::v1::restore_client::RestoreClient;
use tonic::Code;

use crate::support::auth::{ROOT_TOKEN, create_robot_token, start_with_auth, who_am_i, with_token};
use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::operator::{Operator, join_replica};
use crate::support::process::{EXIT_DAMAGED, EXIT_REJECTED};
use crate::support::replicas::{Replicas, Setup, muster};
use crate::support::{http, wait};

/// The error after which a cluster deactivates its enterprise features.
const ID_OR_SECRET_INVALID: &str = "cluster ID or secret is not valid";

fn json(text: &str) -> serde_json::Value {
    serde_json::from_str(text).unwrap()
}

/// A replica with a license and one cluster, its snapshot, and the secret of the cluster.
async fn start_with_snapshot() -> (Replicas, String, String) {
    let replicas = Replicas::start(1);
    let client = replicas.client(0);
    // Raising the level appends an entry, which must not be between two equal snapshots.
    client.wait_newest_level().await;
    client.activate(&code()).await.unwrap();
    let secret = client.add("kept", "grpc://member:1").await.unwrap();
    client.heartbeat("kept", &secret, "2.11.6").await.unwrap();
    // The replica deletes its own file after two newer snapshots.
    let copy = replicas.folder().join("saved.snap");
    fs::copy(client.save_snapshot().await.unwrap().path, &copy).unwrap();
    (replicas, copy.display().to_string(), secret)
}

fn restore(replicas: &mut Replicas, file: &str, more: &[&str]) {
    replicas.terminate(0);
    replicas.restore(0, &[&["--restore", file], more].concat());
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_snapshot_has_the_same_content() {
    let (mut replicas, file, secret) = start_with_snapshot().await;
    let cli = Cli::new();
    let before = json(&cli.ok(&["snapshot", "verify", &file, "-o", "json"]));
    assert_eq!(before["clusters"], 1);
    let old = replicas.client(0).status().await.unwrap();
    // The same snapshot over gRPC.
    let connected = Cli::connected(&replicas.pachd_address(0));
    let fetched = replicas.folder().join("fetched.snap").display().to_string();
    let downloaded = json(&connected.ok(&["snapshot", "save", &fetched, "-o", "json"]));
    assert_eq!(downloaded["clusters"], before["clusters"]);
    // Not `before`: the audit record of the first snapshot may have been written since.
    let own = fs::read_dir(replicas.data_folder(0).join("snapshots")).unwrap();
    let newest = own.map(|it| it.unwrap().path().display().to_string()).max().unwrap();
    let sent = json(&cli.ok(&["snapshot", "verify", &newest, "-o", "json"]));
    assert_eq!(downloaded["content"], sent["content"]);
    assert!(connected.fails(&["snapshot", "save", &fetched]).contains("exists already"));
    let saved = muster()
        .args(["snapshot", "save", "-", "--address", &replicas.pachd_address(0)])
        .output()
        .unwrap();
    let piped = replicas.folder().join("piped.snap").display().to_string();
    fs::write(&piped, saved.stdout).unwrap();
    assert_eq!(json(&cli.ok(&["snapshot", "verify", &piped, "-o", "json"]))["clusters"], 1);
    restore(&mut replicas, &file, &[]);

    let client = replicas.client(0);
    let new = client.status().await.unwrap();
    assert_ne!(old.group, new.group);
    assert_ne!(old.id, new.id);
    assert!(new.applied_index > old.applied_index + 1_000_000, "the index jumps forward");
    assert!(new.term > old.term && new.quarantined);
    let time = |status: &muster_proto::v1::ReplicaStatus| {
        status.applied_time.as_ref().map(|time| (time.seconds, time.nanos))
    };
    assert!(time(&new) > time(&old), "log time jumps forward");
    let again = client.save_snapshot().await.unwrap().path;
    let after = json(&cli.ok(&["snapshot", "verify", &again, "-o", "json"]));
    assert_eq!(after["content"], before["content"]);
    assert_eq!(after["quarantined"], true);
    client.heartbeat("kept", &secret, "2.11.6").await.unwrap();
    replicas.restart(0);
    assert_eq!(replicas.client(0).status().await.unwrap().group, new.group);
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_server_rejects_no_cluster_even_after_it_is_confirmed() {
    let (mut replicas, file, secret) = start_with_snapshot().await;
    // Registered after the snapshot, so the restore loses it.
    let late = replicas.client(0).add("late", "grpc://member:2").await.unwrap();
    let cli = Cli::connected(&replicas.pachd_address(0));
    restore(&mut replicas, &file, &[]);
    let client = replicas.client(0);

    client.heartbeat("kept", &secret, "2.11.6").await.unwrap();
    for (id, secret) in [("late", late.as_str()), ("kept", "changed since")] {
        let error = client.heartbeat(id, secret, "2.11.6").await.unwrap_err();
        assert_eq!(error.code(), Code::Unavailable, "{error:?}");
        assert!(!error.message().contains(ID_OR_SECRET_INVALID), "{error:?}");
    }
    let error =
        client.activate_enterprise("grpc://localhost:1653", "late", &late).await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error:?}");
    assert!(!error.message().contains(ID_OR_SECRET_INVALID), "{error:?}");

    let status = json(&cli.ok(&["restore", "status", "-o", "json"]));
    assert_eq!(status["origin"], "snapshot");
    assert_eq!(status["strays"][0]["id"], "kept");
    assert_eq!(status["strays"][0]["registered"], true);
    assert_eq!(status["strays"][1]["id"], "late");
    let ops = replicas.replica(0).ops;
    assert!(http::get(ops, "/readyz").unwrap().body.contains("quarantine"));
    assert!(http::get(ops, "/healthz").unwrap().body.contains("quarantined: yes"));
    assert!(http::get(ops, "/metrics").unwrap().body.contains("muster_restore_quarantined 1"));
    assert!(replicas.log_text(0).contains("in quarantine"));

    // The quarantine survives a restart.
    replicas.restart(0);
    let client = replicas.client(0);
    let error = client.heartbeat("late", &late, "2.11.6").await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error:?}");

    cli.ok(&["restore", "confirm"]);
    let error = client.heartbeat("late", &late, "2.11.6").await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error:?}");
    client.heartbeat("kept", &secret, "2.11.6").await.unwrap();
    assert!(!client.status().await.unwrap().quarantined);
    assert!(cli.ok(&["restore", "confirm"]).contains("nothing to confirm"));
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_snapshots_are_rejected() {
    let (mut replicas, file, _) = start_with_snapshot().await;
    let cli = Cli::new();
    replicas.terminate(0);

    let copy = replicas.folder().join("copy.snap");
    let mut bytes = fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&copy, bytes).unwrap();
    let copy = copy.display().to_string();
    for arguments in [&["snapshot", "verify", &copy], &["snapshot", "inspect", &copy]] {
        let ran = cli.run(arguments);
        assert_eq!(ran.code, EXIT_DAMAGED, "{arguments:?}: {ran:?}");
    }
    replicas.set_data_folder(0, replicas.folder().join("to"));
    let mut command = replicas.command(0);
    replicas.launch_command(0, command.args(["--restore", &copy]));
    assert_eq!(replicas.wait_exit(0).code(), Some(EXIT_DAMAGED));
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_can_drop_all_tokens_except_the_root_token() {
    let mut replicas = start_with_auth(1).await;
    let token = create_robot_token(&replicas.client(0), "r", 0).await;
    let mut replica = replicas.client(0).replica;
    let request = muster_proto::v1::SaveSnapshotRequest {};
    let file =
        replica.save_snapshot(with_token(request, ROOT_TOKEN)).await.unwrap().into_inner().path;
    restore(&mut replicas, &file, &["--drop-tokens"]);
    let client = replicas.client(0);
    assert_eq!(who_am_i(&client, ROOT_TOKEN).await.unwrap().username, "pach:root");
    assert!(who_am_i(&client, &token).await.is_err());
    let mut restore = RestoreClient::new(client.channel.clone());
    let request = muster_proto::v1::ConfirmRestoreRequest {};
    let stranger = restore.confirm(request).await.unwrap_err();
    assert_eq!(stranger.code(), Code::Unauthenticated, "{stranger:?}");
    restore.confirm(with_token(request, ROOT_TOKEN)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn surviving_replica_becomes_a_new_group() {
    let setup = Setup { peer_tls: true, ..Setup::with_flags(&["--promote-after=1s"]) };
    let mut replicas = Replicas::start_with(3, setup);
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();
    let secret = client.add("kept", "grpc://member:1").await.unwrap();
    // r2 misses the next write.
    replicas.kill(2);
    replicas.client(0).add("late", "grpc://member:2").await.unwrap();
    let operator = Operator::new(&replicas);
    let members =
        wait::until("the list of replicas", || operator.list()["replicas"].as_array().cloned());
    let ids: Vec<&str> = members.iter().map(|it| it["id"].as_str().unwrap()).collect();

    let cli = Cli::new();
    let folders: Vec<String> =
        (0..3).map(|at| replicas.data_folder(at).display().to_string()).collect();
    let recover = ["recover", "force-new-group", "--data", &folders[0], "--data", &folders[2]];
    let running = cli.fails(&recover);
    assert!(running.contains("in use by another process"), "{running}");
    replicas.terminate(0);
    replicas.terminate(1);

    let seen = json(&cli.ok(&[&recover[..], &["-o", "json"]].concat()));
    assert_eq!(seen["most_advanced_first"][0]["name"], "r0");
    assert_eq!(seen["most_advanced_first"][1]["name"], "r2");
    let with = |more: &[&str]| cli.run(&[&recover[..], more].concat());
    let behind = with(&["--survivor", "r2", "--lost", ids[0], "--lost", ids[1]]);
    assert!(behind.code == 1 && behind.err.contains("more log entries"), "{behind:?}");
    let incomplete = with(&["--survivor", "r0"]);
    assert!(incomplete.code == 2 && incomplete.err.contains("--lost"), "{incomplete:?}");
    let wrong = with(&["--survivor", "r0", "--lost", ids[1]]);
    assert!(wrong.code == 2 && wrong.err.contains(ids[2]), "{wrong:?}");
    let done = with(&["--survivor", "r0", "--lost", ids[1], "--lost", ids[2]]);
    assert_eq!(done.code, 0, "{done:?}");

    // The data folder takes precedence over the unchanged flags.
    replicas.launch(0);
    replicas.wait_replica_ready(0);
    let client = replicas.client(0);
    assert_eq!(client.clusters().await.unwrap().len(), 2, "r0 has all writes");
    client.heartbeat("kept", &secret, "2.11.6").await.unwrap();
    let error = client.heartbeat("unknown", "s", "2.11.6").await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error:?}");
    assert!(client.status().await.unwrap().quarantined);

    // The replaced replicas have a quorum without the survivor, but must not start.
    replicas.launch(1);
    replicas.launch(2);
    for at in [1, 2] {
        let status = replicas.wait_exit(at);
        assert_eq!(status.code(), Some(EXIT_REJECTED), "{}", replicas.log_text(at));
        assert!(
            replicas.log_text(at).contains("replaced by a new one"),
            "{}",
            replicas.log_text(at)
        );
    }
    assert!(replicas.is_running(0));
    client.heartbeat("kept", &secret, "2.11.6").await.unwrap();

    // With empty data folders, they join the new group under new IDs.
    Cli::connected(&replicas.pachd_address(0)).ok(&["restore", "confirm", "--yes"]);
    for at in [1, 2] {
        fs::remove_dir_all(replicas.data_folder(at)).unwrap();
        join_replica(&mut replicas, &operator, at);
    }
    operator.wait_voters(&["r0", "r1", "r2"]);
    let list = operator.list();
    for replica in list["replicas"].as_array().unwrap() {
        assert!(!ids[1..].contains(&replica["id"].as_str().unwrap()), "{list}");
    }
    // The new group keeps its quorum and its data without the survivor.
    replicas.wait_same_index().await;
    replicas.kill(0);
    let client = replicas.client(1);
    wait::until_ok("a heartbeat without the survivor", || async {
        client.heartbeat("kept", &secret, "2.11.7").await.map_err(|status| status.to_string())
    })
    .await;
    assert_eq!(client.clusters().await.unwrap().len(), 2);
    assert_eq!(client.cluster("kept").await.unwrap().unwrap().version, "2.11.7");
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_secrets_are_rate_limited_during_the_quarantine() {
    let (mut replicas, file, secret) = start_with_snapshot().await;
    restore(&mut replicas, &file, &[]);
    replicas.terminate(0);
    let mut command = replicas.command(0);
    command.args(["--limit-loopback", "--rate-limit=heartbeat-secret=3/10m"]);
    replicas.launch_command(0, &mut command);
    replicas.wait_replica_ready(0);
    let client = replicas.client(0);
    client.heartbeat("kept", &secret, "2.11.6").await.unwrap();
    for id in ["kept", "unknown"] {
        let mut codes = Vec::new();
        for _ in 0..4 {
            codes.push(client.heartbeat(id, "wrong", "2.11.6").await.unwrap_err().code());
        }
        let checked = Code::Unavailable;
        assert_eq!(codes, [checked, checked, checked, Code::ResourceExhausted], "{id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_group_shows_unknown_clusters_and_only_a_deletion_is_final() {
    let (replicas, client) = Replicas::start_licensed(1).await;
    let cli = Cli::connected(&replicas.pachd_address(0));
    let refused = client.heartbeat("payroll", "secret", "2.11.6").await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused:?}");
    wait::until("the repair", || cli.ok(&["restore", "status"]).find("register --id=payroll"));
    wait::until("the problem", || cli.run(&["status"]).out.find("not registered"));

    let secret = client.add("payroll", "grpc://member:1").await.unwrap();
    client.heartbeat("payroll", &secret, "2.11.6").await.unwrap();
    assert!(!cli.ok(&["restore", "status"]).contains("payroll"));

    cli.ok(&["license", "delete-cluster", "--id=payroll"]);
    let other = client.heartbeat("payroll", "of another cluster", "2.11.6").await.unwrap_err();
    assert_eq!(other.code(), Code::Unavailable, "{other:?}");
    let ended = client.heartbeat("payroll", &secret, "2.11.6").await.unwrap_err();
    assert!(ended.message().contains(ID_OR_SECRET_INVALID), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_ends_sessions_and_suspends_robots_until_it_is_confirmed() {
    use crate::support::auth::{self, token_info};

    let mut replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let robot = create_robot_token(&client, "old", 0).await;
    auth::restore(&client, token_info("user:ann@x.example", "of-ann", None)).await.unwrap();
    who_am_i(&client, "of-ann").await.unwrap();
    let request = with_token(muster_proto::v1::SaveSnapshotRequest {}, ROOT_TOKEN);
    let file = client.replica.clone().save_snapshot(request).await.unwrap().into_inner().path;
    restore(&mut replicas, &file, &[]);

    let client = replicas.client(0);
    let refused = who_am_i(&client, &robot).await.unwrap_err();
    assert!(refused.message().contains("muster restore confirm"), "{refused:?}");
    who_am_i(&client, &create_robot_token(&client, "new", 0).await).await.unwrap();
    let mut service = RestoreClient::new(client.channel.clone());
    let status = service.status(with_token(muster_proto::v1::RestoreStatusRequest {}, ROOT_TOKEN));
    assert_eq!(status.await.unwrap().into_inner().suspended_robots, ["robot:old"]);

    service
        .confirm(with_token(muster_proto::v1::ConfirmRestoreRequest {}, ROOT_TOKEN))
        .await
        .unwrap();
    who_am_i(&client, &robot).await.unwrap();
    who_am_i(&client, "of-ann").await.unwrap_err();
}
