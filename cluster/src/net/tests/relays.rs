//! Connections through a relay that terminates TCP.

use muster_test_relay::Relay;
use tokio::time::{Instant, sleep};

use super::*;
use crate::links::Contact;
use crate::net::Peers;
use crate::net::liveness::PROBE_AFTER;

/// Longer than it takes to give up a dead connection.
const OBSERVATION: Duration = Duration::from_secs(7);

/// `a` reaches `b` only through the relay.
async fn connected_through_relay() -> (PeerFixture, PeerFixture, Relay) {
    let ca = TestCa::new();
    let (one, two) = (listener().await, listener().await);
    let relay = Relay::start(two.local_addr().unwrap()).unwrap();
    let behind_relay = GroupMember { address: relay.address().to_string(), ..member(2, "b", &two) };
    let members = [member(1, "a", &one), behind_relay];
    let a = ReplicaOptions::new(1, Some(ca.tls("a"))).start(one, &members);
    let b = ReplicaOptions::new(2, Some(ca.tls("b"))).start(two, &members);
    exchange_on_both_lanes(&a, &b, "first").await;
    (a, b, relay)
}

async fn exchange_on_both_lanes(a: &PeerFixture, b: &PeerFixture, text: &'static str) {
    let message = Bytes::from(text);
    for lane in [Lane::Control, Lane::Bulk] {
        until(text, || {
            let _may_be_disconnected = a.peers.send(ReplicaId(2), lane, message.clone());
            b.events.payloads(lane).contains(&message)
        })
        .await;
    }
}

fn disconnections(peer: &PeerFixture) -> usize {
    peer.events.count(|event| matches!(event, RecordedEvent::Down(_)))
}

#[tokio::test]
async fn silent_connections_are_replaced_on_both_lanes() {
    let replaced = async |silence: fn(&Relay)| {
        let (a, b, relay) = connected_through_relay().await;
        silence(&relay);
        exchange_on_both_lanes(&a, &b, "second").await;
        assert_eq!((disconnections(&a), disconnections(&b)), (1, 0));
    };
    tokio::join!(replaced(Relay::silence), replaced(Relay::silence_requests));
}

#[tokio::test]
async fn lost_large_packets_are_noticed_without_any_traffic() {
    let (one, two) = (listener().await, listener().await);
    let relay = Relay::start(two.local_addr().unwrap()).unwrap();
    relay.limit_packets(1400);
    let behind_relay = GroupMember { address: relay.address().to_string(), ..member(2, "b", &two) };
    let members = [member(1, "a", &one), behind_relay];
    let a = ReplicaOptions::new(1, None).start(one, &members);
    let b = ReplicaOptions::new(2, None).start(two, &members);

    let works =
        |peers: &Peers, id| peers.contact_with_responding(ReplicaId(id)) == Contact::BothWays;
    until("the loss", || !works(&a.peers, 2)).await;
    assert!(works(&b.peers, 1));
    assert_eq!(disconnections(&a), 0, "votes and heartbeats still pass");

    relay.limit_packets(0);
    until("the repair", || works(&a.peers, 2)).await;
}

#[tokio::test]
async fn an_idle_connection_is_acknowledged_and_needs_no_probe() {
    let (a, _b, relay) = connected_through_relay().await;
    let accepted = relay.accepted();
    sleep(2 * PROBE_AFTER).await;
    assert_eq!((relay.accepted(), disconnections(&a)), (accepted, 0));
}

#[tokio::test]
async fn one_frame_may_take_long_on_a_saturated_link() {
    let (a, b, relay) = connected_through_relay().await;
    let bytes_per_second = 50_000;
    relay.limit_rate(bytes_per_second);
    let large =
        Bytes::from(vec![9; usize::try_from(bytes_per_second * OBSERVATION.as_secs()).unwrap()]);

    let started = Instant::now();
    for lane in [Lane::Control, Lane::Bulk] {
        send(&a, 2, lane, large.clone()).await;
    }
    for lane in [Lane::Control, Lane::Bulk] {
        until("the large message", || b.events.payloads(lane).contains(&large)).await;
    }
    assert!(started.elapsed() >= OBSERVATION);
    assert_eq!(disconnections(&a), 0);
}

#[tokio::test]
async fn a_peer_that_pauses_keeps_its_connections_and_loses_no_message() {
    let (a, b, relay) = connected_through_relay().await;
    relay.set_frozen(true);
    let waiting = Bytes::from("waiting");
    send(&a, 2, Lane::Bulk, waiting.clone()).await;
    sleep(OBSERVATION).await;

    relay.set_frozen(false);
    until("the delayed message", || b.events.payloads(Lane::Bulk).contains(&waiting)).await;
    sleep(PROBE_AFTER).await;
    assert_eq!(disconnections(&a), 0);
}
