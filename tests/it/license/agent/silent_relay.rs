//! Lasting connections of clients, behind a balancer that loses them without closing them.

use std::fs;
use std::net::SocketAddr;

use muster_test_relay::Relay;

use super::start_agent;
use crate::support::process::Process;
use crate::support::replicas::{Replicas, muster};
use crate::support::wait;

/// One test has all of them, because each needs 20 seconds to notice the silence.
#[tokio::test(flavor = "multi_thread")]
async fn agents_and_commands_that_follow_leave_a_silent_connection() {
    let (replicas, client) = Replicas::start_licensed(1).await;
    client.wait_newest_level().await;
    let relay = Relay::start(SocketAddr::from(([127, 0, 0, 1], replicas.replica(0).grpc))).unwrap();
    let server = relay.address().to_string();

    let (agent, cli) = start_agent(&replicas, &[]).await;
    let register =
        ["enterprise", "register", "--id", "pach-1", "--pachd-address", &agent.address()];
    cli.ok(&[&register[..], &["--enterprise-server-address", &server]].concat());

    let commands = [["events", "--follow"], ["list", "--watch"]].map(|words| {
        let output = replicas.folder().join(words[0]);
        let mut command = muster();
        command.arg("cluster").args(words).arg(format!("--address=grpc://{server}"));
        (Process::spawn(words[0], &mut command, &output), output)
    });
    let wait_printed = |cluster: &str| {
        for (_, output) in &commands {
            wait::until(&format!("{cluster} in {}", output.display()), || {
                fs::read_to_string(output).ok()?.contains(cluster).then_some(())
            });
        }
    };
    wait_printed("pach-1");

    relay.silence();
    client.add("pach-2", "grpc://member:1").await.unwrap();
    let last_heartbeat = || {
        let described = cli.ok(&["cluster", "describe", "pach-1", "-o", "json"]);
        serde_json::from_str::<serde_json::Value>(&described).unwrap()["last_heartbeat"].clone()
    };
    let before = last_heartbeat();
    wait::until("the next heartbeat", || (last_heartbeat() != before).then_some(()));
    wait_printed("pach-2");
}
