//! A replica that announces a new address.

use muster_test_relay::Relay;

use super::*;

fn moved_to(address: &str, tls: Option<PeerTls>) -> ReplicaOptions {
    let addresses = BTreeMap::from([("b".to_owned(), vec![address.to_owned()])]);
    ReplicaOptions { addresses, ..ReplicaOptions::new(2, tls) }
}

#[tokio::test]
async fn an_address_is_confirmed_only_once_a_peer_has_connected_there() {
    let ca = TestCa::new();
    let (one, two) = (listener().await, listener().await);
    let members = [member(1, "a", &one), member(2, "b", &two)];
    let socket = two.local_addr().unwrap();
    // The port of a running listener cannot be given to another test, also not on this address.
    let new_address = std::net::SocketAddr::from(([127, 0, 0, 2], socket.port()));
    let a = ReplicaOptions::new(1, Some(ca.tls("a"))).start(one, &members);
    let b = moved_to(&new_address.to_string(), Some(ca.tls("b"))).start(two, &members);

    send(&a, 2, Lane::Control, Bytes::new()).await;
    send(&b, 1, Lane::Control, Bytes::new()).await;
    until("a message at the recorded address", || b.events.payloads(Lane::Control).len() == 1)
        .await;
    assert_eq!(b.peers.address_witnesses(), []);

    let _published = Relay::start_at(new_address, socket).unwrap();
    until("a witness", || b.peers.address_witnesses() == [ReplicaId(1)]).await;
}
