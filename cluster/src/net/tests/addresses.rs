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
    assert!(!b.peers.is_announced_address_confirmed().await);

    let _published = Relay::start_at(new_address, socket).unwrap();
    let confirmed = async {
        while !b.peers.is_announced_address_confirmed().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(DEADLINE, confirmed).await.unwrap();
}

#[tokio::test]
async fn with_older_peers_the_replica_tries_its_address_itself() {
    for (host, is_confirmed) in [("127.0.0.1", true), ("127.0.0.2", false)] {
        let (one, two) = (listener().await, listener().await);
        let members = [member(1, "a", &one), member(2, "b", &two)];
        let address = format!("{host}:{}", two.local_addr().unwrap().port());
        let b = moved_to(&address, None).start(two, &members);
        assert!(!b.peers.is_announced_address_confirmed().await, "no peer has connected");

        let mut older = dial(&members[1], None).await;
        let _: Welcome =
            connection::request(&mut older, FrameKind::Hello, &hello_of_a(), FrameKind::Welcome)
                .await
                .unwrap();
        assert_eq!(b.peers.is_announced_address_confirmed().await, is_confirmed, "{host}");
    }
}
