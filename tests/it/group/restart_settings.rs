//! Replicas that restart with another peer address or other bootstrap settings.

use std::fs;

use crate::support::operator::{Operator, join_command, join_replica};
use crate::support::process::EXIT_REJECTED;
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

fn peer_address(replicas: &Replicas, at: usize) -> String {
    format!("127.0.0.1:{}", replicas.replica(at).peer)
}

/// Waits until the group is healthy and has the current peer address of every replica.
fn wait_peer_addresses(replicas: &Replicas, operator: &Operator) {
    wait::until(&format!("the current peer addresses: {}", operator.list()), || {
        let list = operator.list();
        let recorded = list["replicas"].as_array()?;
        let is_found = |at: usize| {
            let name = &replicas.replica(at).name;
            let own = recorded.iter().find(|replica| replica["name"] == name.as_str());
            own.is_some_and(|own| own["peer_address"] == peer_address(replicas, at).as_str())
        };
        (list["health"] == "healthy" && (0..replicas.len()).all(is_found)).then_some(())
    });
}

#[tokio::test]
async fn replicas_restart_with_other_addresses_and_initial_clusters() {
    let (mut replicas, _) = Replicas::start_licensed(3).await;
    let operator = Operator::new(&replicas);
    wait_peer_addresses(&replicas, &operator);

    // Only the first start needs the list of the initial cluster.
    replicas.terminate(1);
    replicas.change_peer_port(1);
    let mut command = replicas.command_without_peers(1);
    replicas.launch_command(1, &mut command);
    replicas.wait_replica_ready(1);
    wait_peer_addresses(&replicas, &operator);
    replicas.client(1).add("pach-1", "grpc://member:1").await.unwrap();

    // Another list is only a warning, which names the original replicas.
    replicas.terminate(1);
    let list = format!("r0={},r9=127.0.0.1:1", peer_address(&replicas, 0));
    let mut command = replicas.command_without_peers(1);
    command.args(["--initial-cluster", &list]);
    replicas.launch_command(1, &mut command);
    replicas.wait_replica_ready(1);
    wait_peer_addresses(&replicas, &operator);
    let printed = replicas.log_text(1);
    assert!(printed.contains("r0, r1, r2"), "{printed}");

    for at in 0..3 {
        replicas.terminate(at);
        replicas.change_peer_port(at);
    }
    for at in 0..3 {
        replicas.launch(at);
    }
    replicas.wait_ready();
    wait_peer_addresses(&replicas, &operator);
    assert_eq!(replicas.client(0).cluster_ids().await.unwrap(), ["pach-1"]);
}

#[test]
fn joined_replica_restarts_without_its_token() {
    let mut replicas = Replicas::start_first(2, Setup::with_flags(&["--promote-after=1s"]));
    let operator = Operator::new(&replicas);
    join_replica(&mut replicas, &operator, 1);
    wait_peer_addresses(&replicas, &operator);
    replicas.terminate(1);
    replicas.change_peer_port(1);
    let token = replicas.folder().join("join-token-1");
    fs::remove_file(&token).unwrap();
    let mut command = join_command(&replicas, 1, 0, &token);
    replicas.launch_command(1, &mut command);
    replicas.wait_replica_ready(1);
    wait_peer_addresses(&replicas, &operator);
    let printed = replicas.log_text(1);
    assert!(printed.contains("the data directory takes precedence"), "{printed}");
}

#[test]
fn invalid_peer_certificate_is_reported() {
    let mut replicas = Replicas::prepare(2, Setup { peer_tls: true, ..Setup::default() });
    let tls = replicas.folder().join("tls");
    for file in ["peer.crt", "peer.key"] {
        fs::copy(tls.join("r0").join(file), tls.join("r1").join(file)).unwrap();
    }
    let checked = replicas.command(1).arg("--check-config").output().unwrap();
    let errors = String::from_utf8_lossy(&checked.stderr);
    assert_eq!(checked.status.code(), Some(EXIT_REJECTED), "{errors}");
    assert!(errors.contains("--name among its DNS names"), "{errors}");
    assert!(replicas.command(0).arg("--check-config").status().unwrap().success());
    replicas.launch(0);
    replicas.launch(1);
    replicas.wait_log_line(0, &["WARN", "r1 at", "DNS names"]);
}
