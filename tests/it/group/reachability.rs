//! A replica counts only while its peers can reach it.

use std::net::SocketAddr;

use muster_test_relay::Relay;

use super::upgrade::{PREVIOUS, with_binary};
use crate::support::cli::Cli;
use crate::support::operator::Operator;
use crate::support::replicas::{Replicas, Setup};
use crate::support::{http, ports, wait};

fn peer_socket(replicas: &Replicas, at: usize) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], replicas.replica(at).peer))
}

fn restart_at(replicas: &mut Replicas, at: usize, address: SocketAddr) {
    replicas.terminate(at);
    let mut command = replicas.command_without_peers(at);
    replicas.launch_command(at, command.arg(format!("--peer-address={address}")));
}

fn recorded_address(replicas: &Replicas, at: usize) -> Option<SocketAddr> {
    Operator::new(replicas).list()["replicas"][at]["peer_address"].as_str()?.parse().ok()
}

fn wait_recorded(replicas: &mut Replicas, at: usize, address: SocketAddr) {
    replicas.wait_replica_ready(at);
    wait::until("the record of the address", || {
        (recorded_address(replicas, at)? == address).then_some(())
    });
}

fn wait_tolerance(replicas: &Replicas, leader: usize, expected: u64) {
    wait::until(&format!("a failure tolerance of {expected}"), || {
        (replicas.metric(leader, "muster_raft_failure_tolerance ")? == expected).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_that_hears_nothing_does_not_count() {
    let (mut replicas, _) = Replicas::start_licensed(3).await;
    let deaf = replicas.follower().await;
    // Otherwise its peers would use the address in their settings.
    replicas.change_peer_port(deaf);
    let relay = Relay::start(peer_socket(&replicas, deaf)).unwrap();
    restart_at(&mut replicas, deaf, relay.address());
    wait_recorded(&mut replicas, deaf, relay.address());
    Operator::new(&replicas).ok(&["transfer-leader", "--to", &format!("r{}", (deaf + 1) % 3)]);
    let leader = replicas.leader().await;
    wait_tolerance(&replicas, leader, 1);

    // New connections do not work either, so the fault lasts. The replica itself still reaches its peers.
    relay.silence();
    relay.set_frozen(true);
    wait_tolerance(&replicas, leader, 0);
    let cli = Cli::connected(&replicas.pachd_address(leader));
    let direction = format!("messages from r{leader} do not reach r{deaf}");
    let status = wait::until("the failing direction", || {
        Some(cli.run(&["status"]).out).filter(|status| status.contains(&direction))
    });
    assert!(status.contains("can lose 0"), "{status}");
    let refused = cli.run(&["upgrade", "run", "--timeout=1s", "--", "false"]);
    assert!(refused.err.contains("no replica should be stopped"), "{refused:?}");

    relay.set_frozen(false);
    wait_tolerance(&replicas, leader, 1);
    let client = replicas.client(deaf);
    wait::until_ok("a write", || client.add_with_request_id("after", "after", "s")).await;
}

#[test]
fn a_new_address_is_recorded_only_after_a_peer_has_connected_there() {
    let mut replicas = Replicas::start_with(3, Setup { peer_tls: true, ..Setup::default() });
    // Peers also try the source of its connections with the announced port, which must not work either.
    let unpublished = SocketAddr::from(([127, 0, 0, 1], ports::free()));
    restart_at(&mut replicas, 2, unpublished);
    let _published = assert_unconfirmed_until_published(&mut replicas, 2, unpublished);

    // Without its previous port, nobody reaches this replica at all.
    let misspelled = SocketAddr::from(([127, 0, 0, 1], ports::free()));
    replicas.change_peer_port(1);
    restart_at(&mut replicas, 1, misspelled);
    let cause = format!("new peer address {misspelled}");
    let cli = Cli::connected(&replicas.pachd_address(0));
    wait::until("the cause in the status", || {
        cli.run(&["status"]).out.contains(&cause).then_some(())
    });
    wait::until("the cause in the probe", || {
        http::get(replicas.replica(1).ops, "/readyz")?.body.contains(&cause).then_some(())
    });
}

#[tokio::test]
async fn a_new_address_is_checked_among_peers_of_the_previous_release() {
    let Some(released) = PREVIOUS.binary() else { return };
    let mut replicas = PREVIOUS.start(&released, Setup::default()).await;
    let unpublished = SocketAddr::from(([127, 0, 0, 1], ports::free()));
    restart_at(&mut replicas, 2, unpublished);
    let _published = assert_unconfirmed_until_published(&mut replicas, 2, unpublished);

    // This replica is also a witness for one of the previous release.
    replicas.terminate(1);
    replicas.change_peer_port(1);
    replicas.launch_command(1, &mut with_binary(&released, &replicas.command_without_peers(1)));
    let moved = peer_socket(&replicas, 1);
    wait_recorded(&mut replicas, 1, moved);
}

fn assert_unconfirmed_until_published(
    replicas: &mut Replicas,
    at: usize,
    address: SocketAddr,
) -> Relay {
    // It follows the leader, because its previous address still works.
    wait::until("the replica to vote", || {
        let list = Operator::new(replicas).list();
        let is_starting = list["problems"].to_string().contains("starting");
        (list["can_lose"] == 1 && !is_starting).then_some(())
    });
    let readiness = http::get(replicas.replica(at).ops, "/readyz").unwrap();
    assert_eq!(readiness.status, 503);
    assert!(readiness.body.contains(&format!("new peer address {address}")), "{}", readiness.body);
    assert_eq!(recorded_address(replicas, at), Some(peer_socket(replicas, at)));

    let relay = Relay::start_at(address, peer_socket(replicas, at)).unwrap();
    wait_recorded(replicas, at, address);
    relay
}

#[test]
fn swapped_addresses_have_a_warning_whose_repair_works() {
    let mut replicas = Replicas::start(3);
    let relays = [1, 2].map(|at| Relay::start(peer_socket(&replicas, at)).unwrap());
    let [first, second] = relays.each_ref().map(Relay::address);
    for (at, address) in [(1, first), (2, second)] {
        restart_at(&mut replicas, at, address);
        wait_recorded(&mut replicas, at, address);
    }

    drop(relays);
    let relay =
        |address, target| wait::until("a free port", || Relay::start_at(address, target).ok());
    let _swapped =
        [relay(second, peer_socket(&replicas, 1)), relay(first, peer_socket(&replicas, 2))];
    restart_at(&mut replicas, 1, second);
    restart_at(&mut replicas, 2, first);
    let cli = Cli::connected(&replicas.pachd_address(0));
    let warning = format!("r1: the group still has the new peer address {second} for r2");
    wait::until("the warning", || cli.run(&["status"]).out.contains(&warning).then_some(()));

    let temporary = peer_socket(&replicas, 1);
    restart_at(&mut replicas, 1, temporary);
    wait_recorded(&mut replicas, 2, first);
    restart_at(&mut replicas, 1, second);
    wait_recorded(&mut replicas, 1, second);
    cli.ok(&["status", "--wait=1m"]);
}

#[test]
fn a_new_address_needs_a_witness_in_another_region() {
    let mut replicas = Replicas::prepare(3, Setup::default());
    for (at, region) in ["eu", "eu", "us"].into_iter().enumerate() {
        replicas.launch_command(at, replicas.command(at).arg(format!("--region={region}")));
    }
    replicas.wait_ready();
    wait::until("the regions", || {
        let list = Operator::new(&replicas).list();
        (0..3)
            .all(|at| list["replicas"][at]["region"].as_str().is_some_and(|it| !it.is_empty()))
            .then_some(())
    });

    replicas.terminate(2);
    let relay = Relay::start(peer_socket(&replicas, 1)).unwrap();
    restart_at(&mut replicas, 1, relay.address());
    wait::until("the neighbor to connect", || {
        let list = Operator::new(&replicas).list();
        let is_starting = list["problems"].to_string().contains("starting");
        (relay.accepted() > 0 && !list["leader"].is_null() && !is_starting).then_some(())
    });
    let problems = Operator::new(&replicas).list()["problems"].to_string();
    assert!(problems.contains("peers have not connected to the new peer address"), "{problems}");

    replicas.launch(2);
    wait_recorded(&mut replicas, 1, relay.address());
}

#[test]
fn a_single_replica_needs_no_peer_to_change_its_address() {
    let mut replicas = Replicas::start(1);
    let address = SocketAddr::from(([127, 0, 0, 1], ports::free()));
    restart_at(&mut replicas, 0, address);
    wait_recorded(&mut replicas, 0, address);
}
