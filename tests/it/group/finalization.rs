//! A group finalizes an upgrade by itself, but not at once.

use muster_state::level;

use super::upgrade::wait_feature_level;
use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::replicas::{Replicas, Setup, starting_at};

#[tokio::test]
async fn a_group_finalizes_when_the_time_of_every_replica_is_over() {
    let setup = Setup { env: vec![starting_at(level::FLOOR)], ..Setup::default() };
    let mut replicas = Replicas::start_with(3, setup);
    replicas.client(0).activate(&code()).await.unwrap();
    let cli = Cli::connected(&replicas.pachd_address(0));

    for at in 0..3 {
        let status = cli.ok(&["status", "--wait=1m"]);
        assert!(status.contains("until the group finalizes by itself at"), "{status}");

        replicas.terminate(at);
        let mut command = replicas.command(at);
        replicas.launch_command(at, command.arg("--finalize-after=1s"));
        replicas.wait_replica_ready(at);
    }
    wait_feature_level(&replicas, level::NEWEST).await;
}
