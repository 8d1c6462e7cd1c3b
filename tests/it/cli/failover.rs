//! Commands use any replica of their group, and no other server.

use crate::support::auth::{root_cli, start_with_auth};
use crate::support::cli::Cli;
use crate::support::replicas::Replicas;
use crate::support::wait;

#[tokio::test(flavor = "multi_thread")]
async fn commands_leave_a_frozen_a_cut_off_and_a_dead_replica() {
    let mut replicas = start_with_auth(3).await;
    replicas.client(0).wait_all_addresses().await;
    let cli = root_cli(&replicas, 0);
    cli.ok(&["whoami"]);
    let works = |id: &str| {
        cli.ok(&["license", "add-cluster", "--id", id, "--address", "grpc://127.0.0.1:9"]);
        assert!(cli.ok(&["cluster", "list"]).contains(id));
        assert_eq!(cli.run(&["status"]).code, 7, "degraded, and not down");
    };

    replicas.process(0).signal("-STOP");
    works("frozen");
    replicas.kill(0);
    works("dead");
    assert!(cli.run(&["whoami"]).err.contains("of the context test is unavailable, using grpc://"));

    // With TLS between the peers on one side only, neither understands the other.
    replicas.make_certificates("own");
    let certificates = replicas.folder().join("own/r0");
    let mut command = replicas.command(0);
    for (flag, file) in [("ca", "peer-ca.crt"), ("cert", "peer.crt"), ("key", "peer.key")] {
        command.arg(format!("--peer-{flag}")).arg(certificates.join(file));
    }
    replicas.launch_command(0, &mut command);
    wait::until_ok("the cut-off replica", || async { replicas.client(0).version().await }).await;
    works("cut-off");

    replicas.kill(1);
    wait::until("the group to be down", || (cli.run(&["status"]).code == 8).then_some(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learnt_address_that_another_group_has_taken_is_not_used() {
    let mut replicas = Replicas::start(2);
    replicas.client(0).wait_all_addresses().await;
    let cli = Cli::connected(&replicas.pachd_address(0));
    cli.ok(&["cluster", "list"]);

    replicas.kill(0);
    replicas.kill(1);
    replicas.set_data_folder(1, replicas.folder().join("other"));
    replicas.launch_command(1, &mut replicas.command_without_peers(1));
    replicas.wait_replica_ready(1);
    assert!(
        cli.fails(&["cluster", "list", "--rpc-timeout=2s"]).contains("cannot reach the replica")
    );
}
