//! Replicas with the same settings create a group or join it. `tests/kubernetes` has the usual cases.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use muster_api::AutoJoinKey;
use muster_proto::v1::JoinRequest;
use muster_proto::v1::membership_client::MembershipClient;

use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::operator::Operator;
use crate::support::process::EXIT_REMOVED;
use crate::support::replicas::{Replicas, Setup};
use crate::support::{http, ports, wait};

const TOKEN: &str = "a token for any number of replicas of this test";

/// Adds `--auto-join` with the address of the replica `through`.
fn auto_join(replicas: &Replicas, mut command: Command, through: usize, token: &str) -> Command {
    let file = replicas.folder().join(format!("join-{}", token.len()));
    if !file.exists() {
        fs::write(&file, token).unwrap();
    }
    command.args(["--auto-join", &replicas.pachd_address(through)]);
    command.arg("--auto-join-token-file").arg(file);
    command
}

/// Starts a replica whose list of initial members has only itself.
fn launch_alone(replicas: &mut Replicas, at: usize, through: usize, token: &str) {
    let mut command = auto_join(replicas, replicas.command_without_peers(at), through, token);
    let own = format!("r{at}=127.0.0.1:{}", replicas.replica(at).peer);
    replicas.launch_command(at, command.args(["--initial-cluster", &own]));
}

#[tokio::test]
async fn a_single_initial_member_joins_a_group_that_responds_and_needs_its_token() {
    let mut replicas = Replicas::prepare(2, Setup::default());
    launch_alone(&mut replicas, 0, 1, TOKEN);
    replicas.wait_replica_ready(0);

    launch_alone(&mut replicas, 1, 0, "a token that is long enough, but another one");
    replicas.wait_log_line(1, &["a different --auto-join-token-file"]);
    assert_eq!(replicas.client(0).status().await.unwrap().members.len(), 1);
    replicas.kill(1);

    launch_alone(&mut replicas, 1, 0, TOKEN);
    replicas.wait_replica_ready(1);
    let first = replicas.client(0).status().await.unwrap();
    assert_eq!(replicas.client(1).status().await.unwrap().group, first.group);
    assert!(!replicas.log_text(0).contains(TOKEN) && !replicas.log_text(1).contains(TOKEN));
}

#[tokio::test]
async fn a_disk_may_be_lost_again_before_the_replacement_is_complete() {
    let mut replicas = Replicas::prepare(3, Setup::with_flags(&["--replace-after=1h"]));
    let launch = |replicas: &mut Replicas, at: usize| {
        let mut command = auto_join(replicas, replicas.command(at), (at + 1) % 3, TOKEN);
        replicas.launch_command(at, &mut command);
    };
    (0..3).for_each(|at| launch(&mut replicas, at));
    replicas.wait_ready();
    let mut ids = vec![replicas.client(0).status().await.unwrap().id];
    for _ in 0..2 {
        replicas.kill(0);
        fs::remove_dir_all(replicas.data_folder(0)).unwrap();
        launch(&mut replicas, 0);
        wait::until("the wait for the replacement", || {
            let response = http::get(replicas.replica(0).ops, "/readyz")?;
            (response.status == 503 && response.body.contains("has not replaced")).then_some(())
        });
        let id = replicas.client(0).status().await.unwrap().id;
        assert!(!ids.contains(&id), "{id} in {ids:?}");
        ids.push(id);
    }
    let ops = replicas.replica(0).ops;
    assert_eq!(http::get(ops, "/readyz?strict").unwrap().status, 503);

    let operator = Operator::new(&replicas);
    operator.ok(&["replace", &ids[0], &ids[2]]);
    operator.wait_voters(&["r0", "r1", "r2"]);
    wait::until("the strict probe", || {
        http::get(ops, "/readyz?strict").filter(|response| response.status == 200)
    });
}

fn launch_pod(replicas: &mut Replicas, at: usize, uid: &str) {
    let mut command = auto_join(replicas, replicas.command(at), 0, TOKEN);
    replicas.launch_command(at, command.args(["--pod-uid", uid]));
}

/// A group whose pods all have the UID `first`.
fn four_pods() -> Replicas {
    let mut replicas = Replicas::prepare(4, Setup::default());
    (0..4).for_each(|at| launch_pod(&mut replicas, at, "first"));
    replicas.wait_ready();
    replicas
}

#[tokio::test]
async fn only_a_new_pod_joins_with_the_volume_of_a_removed_replica() {
    let mut replicas = four_pods();
    let data = replicas.data_folder(3);
    wait::until("the UID", || fs::read(data.join("pod")).ok());

    Operator::new(&replicas).ok(&["remove", "r3"]);
    assert_eq!(replicas.wait_exit(3).code(), Some(EXIT_REMOVED));
    assert!(data.exists());

    launch_pod(&mut replicas, 3, "second");
    assert_eq!(replicas.wait_exit(3).code(), Some(EXIT_REMOVED));
    assert!(data.with_added_extension("removed").join("identity").exists());
    launch_pod(&mut replicas, 3, "second");
    replicas.wait_replica_ready(3);
}

#[tokio::test]
async fn a_new_pod_is_no_member_until_a_leader_has_confirmed_it() {
    let mut replicas = four_pods();
    replicas.client(3).activate(&code()).await.unwrap();
    let data = replicas.data_folder(3);
    wait::until("the UID", || fs::read(data.join("pod")).ok().filter(|uid| uid == b"first"));

    // The volume does not know of its removal, and no peer can tell it at first.
    replicas.terminate(3);
    Operator::new(&replicas).ok(&["remove", "r3"]);
    (0..3).for_each(|at| replicas.kill(at));
    launch_pod(&mut replicas, 3, "second");
    wait::until("the start without peers", || {
        (replicas.log_text(3).matches("serving grpc").count() == 2).then_some(())
    });

    (0..3).for_each(|at| launch_pod(&mut replicas, at, "first"));
    assert_eq!(replicas.wait_exit(3).code(), Some(EXIT_REMOVED));
    assert!(data.with_added_extension("removed").join("identity").exists());
}

fn launch_member(replicas: &mut Replicas, at: usize) {
    let mut command = auto_join(replicas, replicas.command(at), (at + 1) % 3, TOKEN);
    replicas.launch_command(at, &mut command);
}

fn start_three(flags: &[&str]) -> Replicas {
    let mut replicas = Replicas::prepare(3, Setup::with_flags(flags));
    (0..3).for_each(|at| launch_member(&mut replicas, at));
    replicas.wait_ready();
    replicas
}

fn wait_status(replicas: &Replicas, text: &str) {
    let cli = Cli::connected(&replicas.pachd_address(0));
    wait::until(text, || cli.run(&["status"]).out.find(text));
}

/// Copies all data directories, and then registers the cluster `later`.
async fn snapshot_machines(replicas: &mut Replicas) -> Vec<PathBuf> {
    replicas.client(0).activate(&code()).await.unwrap();
    let snapshots = (0..3).map(|at| replicas.copy_data_folder(at, "snapshot")).collect();
    for id in ["later", "later-still"] {
        replicas.client(0).add(id, "grpc://later.example:30650").await.unwrap();
    }
    // With its start, a replica tells its peers how much it has stored.
    replicas.wait_same_index().await;
    for at in [1, 2] {
        replicas.kill(at);
        launch_member(replicas, at);
        replicas.wait_replica_ready(at);
    }
    snapshots
}

#[tokio::test]
async fn an_empty_copy_is_refused_and_reported() {
    let mut replicas = start_three(&[]);
    let mut copies = Replicas::prepare(3, Setup::default());
    let mut command = auto_join(&replicas, copies.command_without_peers(2), 0, TOKEN);
    copies.launch_command(2, &mut command);
    wait_status(&replicas, "127.0.0.1 with the name r2");

    replicas.kill(2);
    copies.wait_log_line(2, &["r2 may be restarting"]);
    assert_eq!(replicas.client(0).status().await.unwrap().members.len(), 3);
    assert!(!copies.data_folder(2).join("identity").exists());
}

#[tokio::test]
async fn machines_that_are_reverted_one_by_one_lose_no_write() {
    let mut replicas = start_three(&["--replace-after=3s", "--promote-after=100ms"]);
    let snapshots = snapshot_machines(&mut replicas).await;
    for at in [2, 1, 0] {
        replicas.kill(at);
        replicas.set_data_folder(at, snapshots[at].clone());
        launch_member(&mut replicas, at);
        replicas.wait_replica_ready(at);
        assert!(snapshots[at].join("outdated-1/identity").exists());
    }
    assert_eq!(replicas.client(0).cluster_ids().await.unwrap(), ["later", "later-still"]);
}

#[tokio::test]
async fn a_second_revert_to_the_same_snapshot_is_repaired_like_the_first() {
    let mut replicas = start_three(&["--replace-after=3s", "--promote-after=100ms"]);
    let second = replicas.copy_data_folder(2, "second");
    let first = snapshot_machines(&mut replicas).await.remove(2);
    for snapshot in [first, second] {
        replicas.kill(2);
        replicas.set_data_folder(2, snapshot.clone());
        launch_member(&mut replicas, 2);
        replicas.wait_replica_ready(2);
        assert!(snapshot.join("outdated-1/identity").exists());
    }

    // Readiness means that the group can lose another replica.
    replicas.kill(0);
    let client = replicas.client(2);
    wait::until_ok("a write", || client.delete("later")).await;
}

#[tokio::test]
async fn a_reverted_majority_keeps_its_data_and_status_names_the_newest() {
    let mut replicas = start_three(&[]);
    let snapshots = snapshot_machines(&mut replicas).await;
    for at in [1, 2] {
        replicas.kill(at);
        replicas.set_data_folder(at, snapshots[at].clone());
    }
    (1..3).for_each(|at| launch_member(&mut replicas, at));
    wait_status(&replicas, "r0 has the newest data");
    assert!(snapshots[1].join("identity").exists() && !snapshots[1].join("outdated-1").exists());
}

#[tokio::test]
async fn a_learner_that_never_starts_is_removed() {
    let mut replicas = Replicas::prepare(2, Setup::with_flags(&["--replace-after=3s"]));
    launch_alone(&mut replicas, 0, 1, TOKEN);
    replicas.wait_replica_ready(0);

    let peer_address = format!("127.0.0.1:{}", ports::free());
    let mut request =
        JoinRequest { name: "gone".to_owned(), peer_address, ..JoinRequest::default() };
    request.token = AutoJoinKey::new(TOKEN).token(&request);
    MembershipClient::new(replicas.client(0).channel).join(request).await.unwrap();
    replicas.wait_log_line(0, &["removed a learner that did not finish joining", "gone"]);
    Cli::connected(&replicas.pachd_address(0)).ok(&["status", "--wait=30s"]);
}

#[test]
fn incomplete_settings_are_rejected() {
    let cli = Cli::new();
    fs::write(cli.home().join("short"), "a short secret").unwrap();
    let check = ["serve", "--check-config", "--insecure", "--data=d", "--auto-join=a.example:1"];
    for (flags, problem) in [
        (&[][..], "auto-join-token-file is required with --auto-join"),
        (&["--auto-join-token-file=short"], "has fewer than 32 bytes"),
        (&["--auto-join-token-file=short"], "peer-address is required with --auto-join"),
        (&["--join=a.example:1"], "cannot be combined with --join"),
    ] {
        let ran = cli.run(&[&check[..], flags].concat());
        assert_eq!(ran.code, 78, "{ran:?}");
        assert!(ran.err.contains(problem) && !ran.err.contains("a short secret"), "{ran:?}");
    }
}
