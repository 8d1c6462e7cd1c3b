//! Voters that get SIGTERM together stop one after the other.

use muster_proto::v1::TakeRestartLeaseRequest;
use muster_proto::v1::replica_client::ReplicaClient;
use muster_state::level;

use super::upgrade::wait_feature_level;
use crate::support::cli::Cli;
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

#[tokio::test]
async fn the_second_voter_serves_until_the_first_is_back() {
    let mut replicas = Replicas::start_with(3, Setup::with_flags(&["--shutdown-wait=5m"]));
    wait_feature_level(&replicas, level::NEWEST).await;
    for at in [1, 2] {
        replicas.process(at).signal("-TERM");
    }

    let first = wait::until("one voter to stop", || {
        [1, 2].into_iter().find(|at| replicas.process(*at).exit_status().is_some())
    });
    let second = 3 - first;
    replicas.wait_log_line(second, &["the quorum needs it"]);
    let status = Cli::connected(&replicas.pachd_address(second)).run(&["status"]).out;
    assert!(status.contains(&format!("r{first} holds the restart lease")), "{status}");

    replicas.launch(first);
    assert_eq!(replicas.wait_exit(second).code(), Some(0));
}

#[test]
fn a_voter_stops_when_its_time_is_over_or_the_quorum_is_lost() {
    let mut replicas = Replicas::prepare(3, Setup::default());
    for (at, limit) in ["0s", "1s", "1h"].into_iter().enumerate() {
        let mut command = replicas.command(at);
        replicas.launch_command(at, command.args(["--shutdown-wait", limit]));
    }
    replicas.wait_ready();

    for at in 0..3 {
        assert_eq!(replicas.terminate(at).code(), Some(0));
    }
    replicas.wait_log_line(1, &["stopping out of turn"]);
    replicas.wait_log_line(2, &["cannot ask the group for a turn"]);
}

#[tokio::test]
async fn the_lease_of_a_rollout_waits_for_its_revision_and_lets_other_voters_stop() {
    let mut replicas = Replicas::start_with(3, Setup::with_flags(&["--shutdown-wait=5m"]));
    wait_feature_level(&replicas, level::NEWEST).await;
    let mut client = ReplicaClient::new(replicas.client(0).channel);
    let mut take_lease = async |release: &str, replica: &str| {
        let request = TakeRestartLeaseRequest {
            holder: release.to_owned(),
            replicas: vec![replica.to_owned()],
            pod_revision: "new".to_owned(),
        };
        client.take_restart_lease(request).await.unwrap().into_inner().obstacle
    };
    assert_eq!(take_lease("eu", "r1").await, "");

    // Neither the eviction of another voter nor that of its own ends the rollout.
    for at in [2, 1] {
        assert_eq!(replicas.terminate(at).code(), Some(0));
        replicas.launch(at);
        replicas.wait_replica_ready(at);
        assert!(take_lease("us", "r2").await.ends_with("holds the restart lease"));
    }

    replicas.terminate(1);
    let mut command = replicas.command(1);
    replicas.launch_command(1, command.arg("--pod-revision=new"));
    let cli = Cli::connected(&replicas.pachd_address(0));
    wait::until("the end of the lease", || {
        (!cli.run(&["status"]).out.contains("restart lease")).then_some(())
    });
    assert_eq!(take_lease("us", "r2").await, "");
}
