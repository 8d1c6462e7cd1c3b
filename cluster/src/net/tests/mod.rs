//! Tests with real sockets and certificates.

mod addresses;
mod relays;

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::connection::{self, ConnectionError};
use super::frame::FrameKind;
use super::hello::{Hello, InfoRequest, InfoResponse, Reason, Welcome};
use super::*;

const GROUP: GroupId = GroupId(7);
const DEADLINE: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Recorder {
    events: Mutex<Vec<RecordedEvent>>,
    log: Mutex<LogExtent>,
}

#[derive(Clone, Debug, PartialEq)]
enum RecordedEvent {
    Received(ReplicaId, Lane, Bytes),
    Up(ReplicaId),
    Down(ReplicaId),
    Superseded(ReplicaId),
    Removed(ReplicaId),
    Excluded(String),
    Panicked(&'static str),
}

impl Recorder {
    fn push(&self, event: RecordedEvent) {
        self.events.lock().unwrap_or_else(PoisonError::into_inner).push(event);
    }

    fn count(&self, wanted: impl Fn(&RecordedEvent) -> bool) -> usize {
        self.events.lock().unwrap().iter().filter(|event| wanted(event)).count()
    }

    fn payloads(&self, lane: Lane) -> Vec<Bytes> {
        let events = self.events.lock().unwrap();
        let of_lane = events.iter().filter_map(|event| match event {
            RecordedEvent::Received(_, l, payload) if *l == lane => Some(payload.clone()),
            _ => None,
        });
        of_lane.collect()
    }
}

impl PeerEvents for Recorder {
    fn received(&self, from: ReplicaId, lane: Lane, payload: Bytes) {
        self.push(RecordedEvent::Received(from, lane, payload));
    }
    fn up(&self, peer: ReplicaId) {
        self.push(RecordedEvent::Up(peer));
    }
    fn down(&self, peer: ReplicaId) {
        self.push(RecordedEvent::Down(peer));
    }
    fn superseded(&self, peer: &GroupMember) {
        self.push(RecordedEvent::Superseded(peer.id));
    }
    fn excluded(&self, rejecting_peer: &str) {
        self.push(RecordedEvent::Excluded(rejecting_peer.to_owned()));
    }
    fn log_extent(&self) -> LogExtent {
        *self.log.lock().unwrap()
    }
    fn task_panicked(&self, name: &'static str) {
        self.push(RecordedEvent::Panicked(name));
    }
    fn removed_from_group(&self, peer: ReplicaId) {
        self.push(RecordedEvent::Removed(peer));
    }
}

async fn until(what: &str, mut done: impl FnMut() -> bool) {
    let end = tokio::time::Instant::now() + DEADLINE;
    while !done() {
        assert!(tokio::time::Instant::now() < end, "timed out waiting for: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

struct TestCa {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
    folder: tempfile::TempDir,
}

impl TestCa {
    fn new() -> TestCa {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        let folder = tempfile::tempdir().unwrap();
        TestCa { issuer: Issuer::new(params, key), pem, folder }
    }

    fn tls(&self, name: &str) -> PeerTls {
        self.tls_with_ca(name, &self.pem)
    }

    fn tls_with_ca(&self, name: &str, ca: &str) -> PeerTls {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let cert = params.signed_by(&key, &self.issuer).unwrap();
        let file = |kind: &str| self.folder.path().join(format!("{name}-{kind}.pem"));
        let write = |path: &Path, text: &str| std::fs::write(path, text).unwrap();
        write(&file("ca"), ca);
        write(&file("cert"), &cert.pem());
        write(&file("key"), &key.serialize_pem());
        PeerTls::from_pem_files(&file("ca"), &file("cert"), &file("key")).unwrap()
    }
}

async fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

fn member(id: u64, name: &str, listener: &TcpListener) -> GroupMember {
    let address = listener.local_addr().unwrap().to_string();
    GroupMember { id: ReplicaId(id), name: name.into(), address }
}

struct PeerFixture {
    peers: Peers,
    events: Arc<Recorder>,
}

struct ReplicaOptions {
    group: GroupId,
    me: u64,
    incarnation: u64,
    tls: Option<PeerTls>,
    replaced_groups: Vec<GroupId>,
    addresses: BTreeMap<String, Vec<String>>,
}

impl ReplicaOptions {
    fn new(me: u64, tls: Option<PeerTls>) -> ReplicaOptions {
        let (replaced_groups, addresses) = (Vec::new(), BTreeMap::new());
        ReplicaOptions { group: GROUP, me, incarnation: 1, tls, replaced_groups, addresses }
    }

    fn start(self, listener: TcpListener, members: &[GroupMember]) -> PeerFixture {
        let seen = Arc::new(Recorder::default());
        let options = PeerOptions {
            group: self.group,
            replaced_groups: self.replaced_groups,
            me: ReplicaId(self.me),
            incarnation: self.incarnation,
            listener,
            tls: self.tls,
            members: members.to_vec(),
            addresses: self.addresses,
            election_timeout: Duration::from_secs(10),
        };
        let peers = Peers::start(options, Arc::<Recorder>::clone(&seen));
        peers.connect();
        PeerFixture { peers, events: seen }
    }
}

async fn start_two(
    first: ReplicaOptions,
    second: ReplicaOptions,
) -> (PeerFixture, PeerFixture, Vec<GroupMember>) {
    let (one, two) = (listener().await, listener().await);
    let members = vec![member(1, "a", &one), member(2, "b", &two)];
    (first.start(one, &members), second.start(two, &members), members)
}

async fn send(from: &PeerFixture, to: u64, lane: Lane, payload: Bytes) {
    until("sent", || from.peers.send(ReplicaId(to), lane, payload.clone()).is_ok()).await;
}

async fn exchange_messages(tls: impl Fn(&str) -> Option<PeerTls>) {
    let (a, b, _) =
        start_two(ReplicaOptions::new(1, tls("a")), ReplicaOptions::new(2, tls("b"))).await;
    let large = Bytes::from(vec![9; MAX_PAYLOAD]);
    for number in 0..1000_u32 {
        send(&a, 2, Lane::Control, Bytes::copy_from_slice(&number.to_be_bytes())).await;
    }
    send(&a, 2, Lane::Bulk, large.clone()).await;
    send(&b, 1, Lane::Control, Bytes::new()).await;

    until("all received", || {
        b.events.payloads(Lane::Control).len() == 1000
            && b.events.payloads(Lane::Bulk).len() == 1
            && a.events.payloads(Lane::Control).len() == 1
    })
    .await;
    let expected: Vec<_> =
        (0..1000_u32).map(|number| Bytes::copy_from_slice(&number.to_be_bytes())).collect();
    assert_eq!(b.events.payloads(Lane::Control), expected);
    assert_eq!(b.events.payloads(Lane::Bulk), [large]);
    assert_eq!(
        a.events
            .count(|e| *e == RecordedEvent::Received(ReplicaId(2), Lane::Control, Bytes::new())),
        1
    );
    assert_eq!(a.events.count(|e| *e == RecordedEvent::Up(ReplicaId(2))), 1);

    let refused = a.peers.send(ReplicaId(2), Lane::Bulk, Bytes::from(vec![0; MAX_PAYLOAD + 1]));
    assert_eq!(refused, Err(SendError::TooLong(MAX_PAYLOAD + 1)));
    let refused = a.peers.send(ReplicaId(3), Lane::Bulk, Bytes::new());
    assert_eq!(refused, Err(SendError::UnknownPeer(ReplicaId(3))));
}

#[tokio::test]
async fn replicas_connect_with_tls() {
    let authority = TestCa::new();
    exchange_messages(|name| Some(authority.tls(name))).await;
}

#[tokio::test]
async fn replicas_connect_without_tls() {
    exchange_messages(|_| None).await;
}

#[tokio::test]
async fn queued_messages_are_sent_at_shutdown() {
    let (a, b, _) = start_two(ReplicaOptions::new(1, None), ReplicaOptions::new(2, None)).await;
    send(&a, 2, Lane::Control, Bytes::from_static(b"last words")).await;
    a.peers.close().await;
    until("received", || !b.events.payloads(Lane::Control).is_empty()).await;
    let refused = a.peers.send(ReplicaId(2), Lane::Control, Bytes::new());
    assert_eq!(refused, Err(SendError::NotConnected(ReplicaId(2))));
}

#[tokio::test]
async fn peers_reconnect_after_a_restart() {
    let authority = TestCa::new();
    let (a, b, members) = start_two(
        ReplicaOptions::new(1, Some(authority.tls("a"))),
        ReplicaOptions::new(2, Some(authority.tls("b"))),
    )
    .await;
    send(&a, 2, Lane::Control, Bytes::from_static(b"before")).await;
    until("received", || !b.events.payloads(Lane::Control).is_empty()).await;
    b.peers.close().await;
    drop(b);
    until("down", || a.events.count(|e| *e == RecordedEvent::Down(ReplicaId(2))) == 1).await;
    let refused = a.peers.send(ReplicaId(2), Lane::Control, Bytes::new());
    assert_eq!(refused, Err(SendError::NotConnected(ReplicaId(2))));

    let again = TcpListener::bind(&members[1].address).await.unwrap();
    let b = ReplicaOptions { incarnation: 2, ..ReplicaOptions::new(2, Some(authority.tls("b"))) }
        .start(again, &members);
    send(&a, 2, Lane::Control, Bytes::from_static(b"after")).await;
    send(&b, 1, Lane::Control, Bytes::from_static(b"after")).await;
    until("received", || {
        b.events.payloads(Lane::Control) == ["after"]
            && a.events.payloads(Lane::Control) == ["after"]
    })
    .await;
}

async fn dial(to: &GroupMember, tls: Option<&PeerTls>) -> connection::Channel {
    let resolver = CachingResolver::default();
    let target = resolver.resolve(&to.address).await.unwrap();
    connection::dial(&target, &to.name, tls).await.unwrap()
}

/// Sends `hello` to `to` and returns why it was rejected.
async fn rejection_reason(to: &GroupMember, hello: &Hello, tls: Option<&PeerTls>) -> Reason {
    let mut channel = dial(to, tls).await;
    let response =
        connection::request::<Welcome>(&mut channel, FrameKind::Hello, hello, FrameKind::Welcome);
    match response.await {
        Err(ConnectionError::Rejected(reason)) => reason,
        other => panic!("not rejected: {other:?}"),
    }
}

fn hello_of_a() -> Hello {
    Hello {
        protocol_min: 1,
        protocol_max: 1,
        group: GROUP.0.to_be_bytes().to_vec(),
        replica: 1,
        incarnation: 1,
        expects: 2,
        lane: 1,
        ..Hello::default()
    }
}

fn roster(revision: u64, members: &[GroupMember], removed: &[u64]) -> MemberList {
    MemberList {
        regions: BTreeMap::new(),
        revision,
        members: members.to_vec(),
        removed: removed.iter().copied().map(ReplicaId).collect(),
    }
}

#[tokio::test]
async fn connections_follow_the_member_list() {
    let (a, b, mut members) =
        start_two(ReplicaOptions::new(1, None), ReplicaOptions::new(2, None)).await;
    let third = listener().await;
    members.push(member(3, "c", &third));
    let c = ReplicaOptions::new(3, None).start(third, &members);
    // The other members do not know it yet, and its revision is not later than theirs.
    until("b rejects c", || c.events.count(|event| *event == RecordedEvent::Up(ReplicaId(2))) == 0)
        .await;
    a.peers.set_members(roster(5, &members, &[]));
    b.peers.set_members(roster(5, &members, &[]));
    send(&a, 3, Lane::Control, Bytes::from_static(b"welcome")).await;
    until("c received the message", || c.events.payloads(Lane::Control).len() == 1).await;
    send(&c, 1, Lane::Control, Bytes::from_static(b"thanks")).await;
    until("a received the message", || a.events.payloads(Lane::Control).len() == 1).await;

    // A removed member is informed of its removal and disconnected.
    members.pop();
    a.peers.set_members(roster(6, &members, &[3]));
    let removal = RecordedEvent::Removed(ReplicaId(1));
    until("c told", || c.events.count(|event| *event == removal) > 0).await;
    let refused = a.peers.send(ReplicaId(3), Lane::Control, Bytes::new());
    assert_eq!(refused, Err(SendError::UnknownPeer(ReplicaId(3))));
}

#[tokio::test]
async fn a_lagging_replica_accepts_members_that_a_peer_confirms() {
    let (one, two, new) = (listener().await, listener().await, listener().await);
    let members = vec![member(1, "a", &one), member(2, "b", &two), member(9, "new", &new)];
    let a = ReplicaOptions::new(1, None).start(one, &members[..2]);
    let b = ReplicaOptions::new(2, None).start(two, &members[..2]);
    let strange = Hello { replica: 9, expects: 1, ..hello_of_a() };
    assert_eq!(rejection_reason(&members[0], &strange, None).await, Reason::NotAMember);
    // It reports a later revision, but no member confirms it.
    let removed = Hello { name: "new".into(), address: "new:1".into(), revision: 99, ..strange };
    assert_eq!(rejection_reason(&members[0], &removed, None).await, Reason::NotAMember);
    b.peers.set_members(roster(7, &members, &[]));
    let newer = ReplicaOptions::new(9, None).start(new, &members);
    newer.peers.set_members(roster(7, &members, &[]));
    // It reports a later revision and is confirmed, so messages pass in both directions.
    send(&newer, 1, Lane::Control, Bytes::from_static(b"I lead")).await;
    until("a received the message", || a.events.payloads(Lane::Control).len() == 1).await;
    send(&a, 9, Lane::Control, Bytes::from_static(b"I follow")).await;
    until("new received the message", || newer.events.payloads(Lane::Control).len() == 1).await;
    // When the local member list has reached that revision without the member, it is disconnected.
    a.peers.set_members(roster(7, &members[..2], &[]));
    assert_eq!(
        a.peers.send(ReplicaId(9), Lane::Control, Bytes::new()),
        Err(SendError::UnknownPeer(ReplicaId(9)))
    );
}

#[tokio::test]
async fn members_with_a_new_recorded_address_are_connected() {
    let (one, two) = (listener().await, listener().await);
    let mut members = vec![member(1, "a", &one), member(2, "b", &two)];
    let elsewhere = member(2, "b", &listener().await);
    let mut wrong = members.clone();
    wrong[1] = elsewhere;
    let a = ReplicaOptions::new(1, None).start(one, &wrong);
    let b = ReplicaOptions::new(2, None).start(two, &members);
    until("b reaches a", || b.events.count(|event| *event == RecordedEvent::Up(ReplicaId(1))) == 1)
        .await;
    members.sort_by_key(|member| member.id);
    a.peers.set_members(roster(3, &members, &[]));
    send(&a, 2, Lane::Control, Bytes::from_static(b"found")).await;
    until("b received the message", || b.events.payloads(Lane::Control).len() == 1).await;
}

#[tokio::test]
async fn invalid_hellos_are_rejected_with_a_reason() {
    let (a, b, members) = start_two(
        ReplicaOptions { incarnation: 5, ..ReplicaOptions::new(1, None) },
        ReplicaOptions::new(2, None),
    )
    .await;
    until("a connected", || a.events.count(|e| *e == RecordedEvent::Up(ReplicaId(2))) == 1).await;
    let sound = Hello { incarnation: 6, ..hello_of_a() };
    let other_group = Hello { group: vec![1; 16], ..sound.clone() };
    let cut_group = Hello { group: vec![0; 3], ..sound.clone() };
    let to_another = Hello { expects: 3, ..sound.clone() };
    let stranger = Hello { replica: 3, ..sound.clone() };
    let myself = Hello { replica: 2, ..sound.clone() };
    let future = Hello { protocol_min: 9, protocol_max: 12, ..sound.clone() };
    let no_lane = Hello { lane: 3, ..sound.clone() };
    for (hello, reason) in [
        (other_group, Reason::OtherGroup),
        (cut_group, Reason::OtherGroup),
        (to_another, Reason::WrongReplica),
        (stranger, Reason::NotAMember),
        (myself, Reason::NotAMember),
        (future, Reason::Version),
        (no_lane, Reason::BadHello),
        (sound.clone(), Reason::OtherProcess),
    ] {
        assert_eq!(rejection_reason(&members[1], &hello, None).await, reason, "{hello:?}");
    }

    a.peers.close().await;
    until("a is gone", || !b.peers.shared.inbound.peer_records()[0].is_present).await;
    let mut channel = dial(&members[1], None).await;
    let welcome: Welcome =
        connection::request(&mut channel, FrameKind::Hello, &sound, FrameKind::Welcome)
            .await
            .unwrap();
    let expected = Welcome { protocol: 1, replica: 2, incarnation: 1 };
    assert_eq!(welcome, expected);
}

#[tokio::test]
async fn a_copy_that_has_passed_its_start_check_is_rejected_and_reported() {
    let (a, b, members) =
        start_two(ReplicaOptions::new(1, None), ReplicaOptions::new(2, None)).await;
    *a.events.log.lock().unwrap() = LogExtent { end: 9, stored: 9 };
    let inbound = &b.peers.shared.inbound;
    until("the report", || inbound.peer_records().iter().any(|known| known.stored == 9)).await;

    let elsewhere = listener().await;
    let address = elsewhere.local_addr().unwrap().to_string();
    let copy = ReplicaOptions { incarnation: 2, ..ReplicaOptions::new(1, None) }
        .start(elsewhere, &members);
    until("told", || copy.events.count(|e| *e == RecordedEvent::Excluded("b".into())) > 0).await;
    let reported =
        ExcludedProcess { replica: ReplicaId(1), address, exclusion: Exclusion::OldData };
    until("reported", || b.peers.excluded() == [reported.clone()]).await;

    assert_eq!(copy.events.count(|e| matches!(e, RecordedEvent::Up(_))), 0);
    assert_eq!(a.events.count(|e| matches!(e, RecordedEvent::Down(_))), 0);
}

#[tokio::test]
async fn replicas_of_another_group_are_rejected() {
    let (a, b, _) = start_two(
        ReplicaOptions::new(1, None),
        ReplicaOptions { group: GroupId(8), ..ReplicaOptions::new(2, None) },
    )
    .await;
    assert_not_connected(&a, &b).await;
}

#[tokio::test]
async fn pitfall14_certificates_of_another_ca_are_rejected() {
    let (ours, theirs) = (TestCa::new(), TestCa::new());
    // It trusts our CA, so that only our side can reject the connection.
    let tls = theirs.tls_with_ca("b", &ours.pem);
    let (a, b, _) =
        start_two(ReplicaOptions::new(1, Some(ours.tls("a"))), ReplicaOptions::new(2, Some(tls)))
            .await;
    assert_not_connected(&a, &b).await;
}

#[tokio::test]
async fn certificates_with_another_name_are_rejected() {
    let authority = TestCa::new();
    let (a, b, members) = start_two(
        ReplicaOptions::new(1, Some(authority.tls("a"))),
        ReplicaOptions::new(2, Some(authority.tls("c"))),
    )
    .await;
    assert_not_connected(&a, &b).await;

    // The certificate of b is not valid for a.
    let (_, b, members_again) = start_two(
        ReplicaOptions::new(1, Some(authority.tls("a"))),
        ReplicaOptions::new(2, Some(authority.tls("b"))),
    )
    .await;
    let reason =
        rejection_reason(&members_again[1], &hello_of_a(), Some(&authority.tls("b"))).await;
    assert_eq!(reason, Reason::Certificate);
    drop((b, members));
}

#[tokio::test]
async fn replicas_without_tls_are_rejected() {
    let authority = TestCa::new();
    let (a, b, _) =
        start_two(ReplicaOptions::new(1, Some(authority.tls("a"))), ReplicaOptions::new(2, None))
            .await;
    assert_not_connected(&a, &b).await;
}

/// Checks that two replicas do not connect, while other pairs do.
async fn assert_not_connected(a: &PeerFixture, b: &PeerFixture) {
    for _ in 0..3 {
        let (c, d, _) = start_two(ReplicaOptions::new(1, None), ReplicaOptions::new(2, None)).await;
        until("messages of the healthy pair", || {
            c.events.count(|e| matches!(e, RecordedEvent::Up(_))) == 1
                && d.events.count(|e| matches!(e, RecordedEvent::Up(_))) == 1
        })
        .await;
        tokio::task::yield_now().await;
    }
    let refused = b.peers.send(ReplicaId(1), Lane::Control, Bytes::new());
    assert_eq!(refused, Err(SendError::NotConnected(ReplicaId(1))));
    assert_eq!(a.events.count(|_| true), 0);
    assert_eq!(b.events.count(|e| matches!(e, RecordedEvent::Received(..))), 0);
}

#[tokio::test]
async fn invalid_data_closes_only_its_connection() {
    let (a, b, members) =
        start_two(ReplicaOptions::new(1, None), ReplicaOptions::new(2, None)).await;
    for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0; 64], &[0xff; 64], &[0, 0, 0, 2, 1, 1]] {
        let mut stream = TcpStream::connect(&members[1].address).await.unwrap();
        stream.write_all(garbage).await.unwrap();
        let mut rest = Vec::new();
        // The connection may be closed or reset.
        drop(stream.read_to_end(&mut rest).await);
        assert!(rest.is_empty(), "{rest:?}");
    }
    send(&a, 2, Lane::Control, Bytes::from_static(b"still here")).await;
    until("received", || b.events.payloads(Lane::Control) == ["still here"]).await;
}

#[tokio::test]
async fn too_long_frames_close_the_connection() {
    let one = listener().await;
    let two = listener().await;
    let members = [member(1, "a", &one), member(2, "b", &two)];
    let b = ReplicaOptions::new(2, None).start(two, &members);
    let mut channel = dial(&members[1], None).await;
    let _: Welcome =
        connection::request(&mut channel, FrameKind::Hello, &hello_of_a(), FrameKind::Welcome)
            .await
            .unwrap();
    let mut stream = channel.into_inner();
    let length = u32::try_from(MAX_PAYLOAD + 6).unwrap();
    stream.write_all(&length.to_be_bytes()).await.unwrap();
    let mut rest = Vec::new();
    drop(stream.read_to_end(&mut rest).await);
    assert!(rest.is_empty());
    assert_eq!(b.events.count(|e| matches!(e, RecordedEvent::Received(..))), 0);
}

#[tokio::test]
async fn idle_connections_do_not_lock_out_peers() {
    let (one, two) = (listener().await, listener().await);
    let members = [member(1, "a", &one), member(2, "b", &two)];
    let b = ReplicaOptions::new(2, None).start(two, &members);
    let mut silent = Vec::new();
    for _ in 0..300 {
        silent.push(TcpStream::connect(&members[1].address).await.unwrap());
    }
    let a = ReplicaOptions::new(1, None).start(one, &members);
    send(&a, 2, Lane::Control, Bytes::from_static(b"through")).await;
    until("received", || b.events.payloads(Lane::Control) == ["through"]).await;
    drop(silent);
}

#[tokio::test]
async fn members_report_their_group_to_bootstrapping_replicas() {
    let authority = TestCa::new();
    let (_a, _b, members) = start_two(
        ReplicaOptions::new(1, Some(authority.tls("a"))),
        ReplicaOptions::new(2, Some(authority.tls("b"))),
    )
    .await;
    let question = InfoRequest {
        requester: "c".into(),
        report: false,
        member: None,
        process: None,
        dialled: String::new(),
        relay_to: None,
    };
    let tls = authority.tls("c");
    let address = &members[1].address;
    let resolver = CachingResolver::default();
    let response =
        connection::request_info(address, &resolver, "b", Some(&tls), &question, DEADLINE)
            .await
            .unwrap();
    let expected = InfoResponse {
        name: "b".into(),
        group: GROUP.0.to_be_bytes().to_vec(),
        ..InfoResponse::default()
    };
    assert_eq!(response, expected);
}

#[tokio::test]
async fn a_replica_without_tls_listens_only_with_peers() {
    let (one, two) = (listener().await, listener().await);
    let members = vec![member(1, "a", &one), member(2, "b", &two)];
    let a = ReplicaOptions::new(1, None).start(one, &members[..1]);
    // Its port is free while it has no peers.
    until("the port is free", || std::net::TcpListener::bind(&members[0].address).is_ok()).await;
    a.peers.set_members(roster(3, &members, &[]));
    let b = ReplicaOptions::new(2, None).start(two, &members);
    send(&b, 1, Lane::Control, Bytes::from_static(b"joined")).await;
    until("a received the message", || a.events.payloads(Lane::Control) == ["joined"]).await;
}

#[tokio::test]
async fn replicas_of_a_replaced_group_are_rejected_with_the_reason() {
    let old = ReplicaOptions { group: GroupId(1), ..ReplicaOptions::new(1, None) };
    let new = ReplicaOptions {
        replaced_groups: vec![GroupId(7), GroupId(1)],
        ..ReplicaOptions::new(2, None)
    };
    let (a, b, _) = start_two(old, new).await;
    until("told", || a.events.count(|e| *e == RecordedEvent::Superseded(ReplicaId(2))) > 0).await;
    assert_eq!(a.events.count(|e| matches!(e, RecordedEvent::Up(_))), 0);
    assert_eq!(
        b.events.count(|e| matches!(e, RecordedEvent::Up(_) | RecordedEvent::Superseded(_))),
        0
    );
}

#[tokio::test]
async fn peers_are_reached_at_the_address_that_they_report() {
    let authority = TestCa::new();
    let (one, two, moved) = (listener().await, listener().await, listener().await);
    let members = [member(1, "a", &one), member(2, "b", &two)];
    drop(two);
    let a = ReplicaOptions::new(1, Some(authority.tls("a"))).start(one, &members);
    let address = moved.local_addr().unwrap().to_string();
    let places = BTreeMap::from([("b".to_owned(), vec![address.clone()])]);
    let b =
        ReplicaOptions { addresses: places, ..ReplicaOptions::new(2, Some(authority.tls("b"))) }
            .start(moved, &members);
    send(&b, 1, Lane::Control, Bytes::from_static(b"here")).await;
    send(&a, 2, Lane::Control, Bytes::from_static(b"there")).await;
    until("received", || b.events.payloads(Lane::Control) == [Bytes::from_static(b"there")]).await;
    let response = a.peers.request_status(&members[1]).await;
    assert_eq!(
        response.map_err(|error| error.to_string()),
        Err("it is running, but does not report its status".to_owned()),
        "requested from {address}"
    );
}

#[tokio::test]
async fn a_panic_of_a_long_lived_task_is_reported() {
    let (a, _b, _) = start_two(ReplicaOptions::new(1, None), ReplicaOptions::new(2, None)).await;
    a.peers.shared.connections.spawn("returns", async {});
    a.peers.shared.connections.spawn("panics", async { panic!("test") });
    until("the report", || a.events.count(|e| *e == RecordedEvent::Panicked("panics")) == 1).await;
    assert_eq!(a.events.count(|e| matches!(e, RecordedEvent::Panicked(_))), 1);
}
