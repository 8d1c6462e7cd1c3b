//! Tests with several replicas in one process, with real sockets and files.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep};

use crate::bootstrap;
use crate::folder::{DataFolder, Identity, Lineage};
use crate::group::CommandProperties;
use crate::group::{
    Applied, EXIT_REMOVED, Group, GroupExit, GroupOptions, MembershipError, MembershipTimers,
    NotDone, ProposeError, PublishedState, RaftRole, ReadError, SaveError, SnapshotPolicy,
    StartError, Timers,
};
use crate::members::{JoinDigest, JoinInfo, MembershipRejection};
use crate::state_machine::{CommittedCommand, LoadError, StateMachine};
use crate::types::{GroupId, GroupMember, ReplicaId, Timestamp};

/// Counts each command and returns its count.
struct CommandCounter(BTreeMap<Bytes, u64>);

impl StateMachine for CommandCounter {
    type View = BTreeMap<Bytes, u64>;

    fn empty() -> Self {
        Self(BTreeMap::new())
    }

    fn apply(&mut self, entry: CommittedCommand<'_>) -> Bytes {
        assert_ne!(entry.command, b"panic", "requested panic");
        let count = self.0.entry(Bytes::copy_from_slice(entry.command)).or_default();
        *count += 1;
        Bytes::from(count.to_string())
    }

    fn view(&self) -> Self::View {
        self.0.clone()
    }

    fn save(view: &Self::View) -> Box<dyn Iterator<Item = Bytes> + Send + '_> {
        Box::new(view.iter().flat_map(|(key, count)| [key.clone(), count.to_string().into()]))
    }

    fn load(records: &mut dyn Iterator<Item = Bytes>) -> Result<Self, LoadError> {
        let mut tally = BTreeMap::new();
        while let (Some(key), Some(count)) = (records.next(), records.next()) {
            let count = String::from_utf8_lossy(&count).parse();
            tally.insert(key, count.map_err(|_| LoadError::Damaged("no number".into()))?);
        }
        Ok(Self(tally))
    }
}

struct GroupFixture {
    folder: tempfile::TempDir,
    members: Vec<GroupMember>,
    snapshot: SnapshotPolicy,
    tick: Duration,
    groups: BTreeMap<ReplicaId, (Group<CommandCounter>, GroupExit)>,
}

const TEST_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

fn deadline() -> Instant {
    Instant::now() + TEST_TIMEOUT
}

impl GroupFixture {
    async fn new(count: u64, snapshot: SnapshotPolicy) -> Self {
        Self::with_tick(Duration::from_millis(20), count, snapshot).await
    }

    async fn with_tick(tick: Duration, count: u64, snapshot: SnapshotPolicy) -> Self {
        let mut members = Vec::new();
        let mut listeners = Vec::new();
        for id in 1..=count {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            members.push(GroupMember { id: ReplicaId(id), name: format!("m{id}"), address });
            listeners.push((ReplicaId(id), listener));
        }
        let folder = tempfile::tempdir().unwrap();
        let mut party = Self { folder, members, snapshot, tick, groups: BTreeMap::new() };
        for (id, listener) in listeners {
            party.start_on(id, listener).await.unwrap();
        }
        party
    }

    /// Starts a new replica with an empty data folder.
    async fn join(&mut self, admission: JoinInfo, listener: TcpListener) {
        let path = self.folder.path().join(admission.replica.to_string());
        let mut data = DataFolder::open(&path).unwrap();
        let started =
            bootstrap::join(&mut data, &admission, Lineage::default(), Timestamp(1)).unwrap();
        assert_eq!(bootstrap::joined(&data), Some(started.clone()));
        let options = self.options(data, started.initial_voters, started.members, listener);
        self.groups.insert(admission.replica, Group::start(options).await.unwrap());
    }

    async fn start(&mut self, id: ReplicaId) {
        let member = self.members.iter().find(|member| member.id == id).unwrap();
        let address = member.address.clone();
        let listener = until(async || TcpListener::bind(&address).await.ok()).await;
        // The previous instance unlocks its folder only when its threads have exited.
        let mut listener = Some(listener);
        until(async || {
            let taken = match listener.take() {
                Some(listener) => listener,
                None => TcpListener::bind(&address).await.ok()?,
            };
            self.start_on(id, taken).await.ok()
        })
        .await;
    }

    async fn start_on(&mut self, id: ReplicaId, listener: TcpListener) -> Result<(), StartError> {
        let path = self.folder.path().join(id.to_string());
        let data = open(&path, id).ok_or(StartError::NoIdentity)?;
        let options = self.options(data, self.members.clone(), self.members.clone(), listener);
        self.groups.insert(id, Group::start(options).await?);
        Ok(())
    }

    fn options(
        &self,
        data: DataFolder,
        founders: Vec<GroupMember>,
        members: Vec<GroupMember>,
        listener: TcpListener,
    ) -> GroupOptions {
        static CLOCK: AtomicU64 = AtomicU64::new(1_000_000);
        let place = |member: &GroupMember| (member.name.clone(), member.address.clone());
        GroupOptions {
            data,
            initial_voters: founders,
            addresses: members.iter().map(place).collect(),
            members,
            listener,
            tls: None,
            // An election must outlast two syncs, also on a disk that other tests keep busy.
            timers: Timers { tick: self.tick, election_ticks: 50, heartbeat_ticks: 2 },
            placement: crate::members::Placement::default(),
            snapshot: self.snapshot,
            defers_upgrade: false,
            membership_timers: MembershipTimers {
                stabilization: Duration::from_millis(200),
                ..MembershipTimers::default()
            },
            seed: 7,
            on_excluded: Box::new(|_, _| ()),
            clock: Arc::new(|| Timestamp(CLOCK.fetch_add(1, Ordering::Relaxed))),
        }
    }

    fn group(&self, id: ReplicaId) -> Group<CommandCounter> {
        self.groups[&id].0.clone()
    }

    async fn leader(&self) -> ReplicaId {
        until(async || {
            let leads = |group: &Group<CommandCounter>| group.status().role == RaftRole::Leader;
            self.groups.iter().find(|(_, (group, _))| leads(group)).map(|(id, _)| *id)
        })
        .await
    }

    async fn follower(&self) -> ReplicaId {
        let leader = self.leader().await;
        *self.groups.keys().find(|id| **id != leader).unwrap()
    }
}

fn open(path: &Path, id: ReplicaId) -> Option<DataFolder> {
    let mut data = DataFolder::open(path).ok()?;
    let identity = Identity {
        group: GroupId(9),
        replica: id,
        name: format!("m{}", id.0),
        created: Timestamp(0),
        lineage: Lineage::default(),
    };
    data.set_identity(identity).ok()?;
    Some(data)
}

async fn until<T>(mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = deadline();
    loop {
        if let Some(found) = probe().await {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out");
        sleep(POLL_INTERVAL).await;
    }
}

fn command(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// Proposes a command, and retries as a client does while there is no leader: a stalled disk can
/// cause an election in any test. The error guarantees that the command was not applied.
async fn write(group: &Group<CommandCounter>, text: &str) -> Applied {
    let deadline = deadline();
    loop {
        match group.propose(command(text), CommandProperties::default(), deadline).await {
            Err(ProposeError::NotDone(NotDone::NoLeader)) if Instant::now() < deadline => {
                sleep(POLL_INTERVAL).await;
            }
            result => return result.unwrap(),
        }
    }
}

/// A linearizable read that is retried while there is no leader.
async fn read(group: &Group<CommandCounter>) -> PublishedState<BTreeMap<Bytes, u64>> {
    until(async || match group.read(deadline()).await {
        Err(ReadError::NoLeader) => None,
        result => Some(result.unwrap()),
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_with_the_leader() {
    let mut party = GroupFixture::new(3, SnapshotPolicy::default()).await;
    let leader = party.leader().await;
    let survivor = party.follower().await;
    let group = party.group(survivor);
    for number in 0..20 {
        let applied = write(&group, &number.to_string()).await;
        assert_eq!(applied.reply, "1");
    }
    // Some proposals are pending when the leader fails; a retried one is applied only once.
    let under_way: Vec<_> = (20..60)
        .map(|number| {
            let group = group.clone();
            tokio::spawn(async move { write(&group, &number.to_string()).await })
        })
        .collect();
    party.groups.remove(&leader);
    for proposal in under_way {
        assert_eq!(proposal.await.unwrap().reply, "1");
    }
    party.start(leader).await;
    let back = party.group(leader);
    let view = read(&back).await.view;
    assert_eq!(view.len(), 60);
    assert!(view.values().all(|count| *count == 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_are_linearizable_across_replicas() {
    let party = GroupFixture::new(3, SnapshotPolicy::default()).await;
    party.leader().await;
    let groups: Vec<_> = party.groups.values().map(|(group, _)| group.clone()).collect();
    for number in 0_usize..30 {
        let text = number.to_string();
        let written = write(&groups[number % 3], &text).await;
        let state = read(&groups[(number + 1) % 3]).await;
        assert!(state.view.contains_key(text.as_bytes()));
        assert!(state.index >= written.index);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shutdown_transfers_leadership() {
    let mut party = GroupFixture::new(3, SnapshotPolicy::default()).await;
    let leader = party.leader().await;
    write(&party.group(leader), "one").await;
    let (group, end) = party.groups.remove(&leader).unwrap();
    group.shutdown().await;
    assert_eq!(end.await.exit_code, 0);
    let refused =
        group.propose(command("two"), CommandProperties::default(), deadline()).await.unwrap_err();
    assert_eq!(refused, ProposeError::NotDone(NotDone::Stopping));
    let next = party.leader().await;
    assert_ne!(next, leader);
    write(&party.group(next), "three").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_replica_receives_a_snapshot() {
    let policy = SnapshotPolicy { every_entries: 50, keep_entries: 5, ..SnapshotPolicy::default() };
    let mut party = GroupFixture::new(3, policy).await;
    let away = party.follower().await;
    party.groups.remove(&away);
    let leader = party.leader().await;
    let group = party.group(leader);
    for number in 0..200 {
        write(&group, &number.to_string()).await;
    }
    let (meta, path) = group.save_snapshot().await.unwrap();
    assert!(meta.index >= 200);
    assert!(path.is_file());
    party.start(away).await;
    let back = party.group(away);
    until(async || (back.local().view.len() == 200).then_some(())).await;
    write(&party.group(away), "again").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_proposals_and_reads_fail() {
    let mut party = GroupFixture::new(3, SnapshotPolicy::default()).await;
    let only = party.follower().await;
    let others: Vec<_> = party.groups.keys().copied().filter(|id| *id != only).collect();
    for id in others {
        party.groups.remove(&id);
    }
    let group = party.group(only);
    until(async || group.status().leader.is_none().then_some(())).await;
    let refused = until(async || {
        let deadline = Instant::now() + Duration::from_millis(50);
        match group.propose(command("alone"), CommandProperties::default(), deadline).await {
            Err(ProposeError::NotDone(reason)) => Some(reason),
            _ => None,
        }
    })
    .await;
    assert_eq!(refused, NotDone::NoLeader);
    assert!(group.read(Instant::now() + Duration::from_millis(50)).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pitfall19_a_panic_in_the_state_machine_stops_the_replica() {
    let mut party = GroupFixture::new(1, SnapshotPolicy::default()).await;
    let leader = party.leader().await;
    let (group, end) = party.groups.remove(&leader).unwrap();
    group.propose(command("fine"), CommandProperties::default(), deadline()).await.unwrap();
    assert!(
        group.propose(command("panic"), CommandProperties::default(), deadline()).await.is_err()
    );
    assert_eq!(end.await.exit_code, 70);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_transferred_to_the_requested_replica() {
    let party = GroupFixture::new(3, SnapshotPolicy::default()).await;
    let follower = party.follower().await;
    let group = party.group(party.leader().await);
    write(&group, "settle").await;
    group.transfer_leader(Some(follower), deadline()).await.unwrap();
    until(async || (party.group(follower).status().role == RaftRole::Leader).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_replica_restarts_with_its_state() {
    let mut party = GroupFixture::new(1, SnapshotPolicy::default()).await;
    let me = party.leader().await;
    for _ in 0..3 {
        write(&party.group(me), "tick").await;
    }
    let (group, _) = party.groups.remove(&me).unwrap();
    group.shutdown().await;
    drop(group);
    party.start(me).await;
    party.leader().await;
    let reply = write(&party.group(me), "tick").await.reply;
    assert_eq!(reply, "4");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_snapshot_does_not_stop_the_replica() {
    let party =
        GroupFixture::with_tick(Duration::from_millis(5), 1, SnapshotPolicy::default()).await;
    let me = party.leader().await;
    write(&party.group(me), "tick").await;
    let snapshots = party.folder.path().join(me.to_string()).join("snapshots");
    // This also waits for the snapshot that follows the first rise of the formats.
    party.group(me).save_snapshot().await.unwrap();
    std::fs::remove_dir_all(&snapshots).unwrap();
    write(&party.group(me), "tick").await;
    let refused = party.group(me).save_snapshot().await.unwrap_err();
    assert_eq!(refused, SaveError::NotWritten);
    write(&party.group(me), "tick").await;
    std::fs::create_dir(&snapshots).unwrap();
    let (meta, path) = party.group(me).save_snapshot().await.unwrap();
    assert!(meta.index > 1 && path.starts_with(&snapshots), "{path:?}");
}

/// Adds a new replica through `through` and starts it.
async fn add_replica(party: &mut GroupFixture, through: ReplicaId, name: &str) -> ReplicaId {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (group, digest) = (party.group(through), JoinDigest::new(name));
    group.create_join_token(digest, Duration::from_hours(1), deadline()).await.unwrap();
    let admission = group.join(digest, name, &address, "", deadline()).await.unwrap();
    let again = group.join(digest, name, &address, "", deadline()).await.unwrap();
    assert_eq!(admission.replica, again.replica, "a repeated request is idempotent");
    let id = admission.replica;
    party.join(admission, listener).await;
    id
}

fn voters(group: &Group<CommandCounter>) -> usize {
    group.status().members.iter().filter(|member| member.is_voter).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_grows_to_three_and_shrinks_to_one_under_load() {
    let mut party = GroupFixture::new(1, SnapshotPolicy::default()).await;
    let first = party.leader().await;
    let busy = party.group(first);
    let load = tokio::spawn(async move {
        let mut written = 0;
        while written < 20_000 {
            match busy
                .propose(
                    command(&format!("load {written}")),
                    CommandProperties::default(),
                    deadline(),
                )
                .await
            {
                Ok(applied) => assert_eq!(applied.reply, "1"),
                Err(ProposeError::MayBeDone(_) | ProposeError::NotDone(NotDone::Stopping)) => break,
                Err(ProposeError::NotDone(_)) => {
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
            }
            written += 1;
        }
        written
    });
    let second = add_replica(&mut party, first, "second").await;
    let third = add_replica(&mut party, second, "third").await;
    // Both are promoted in one change, which must be complete before the next one.
    until(async || {
        let status = party.group(third).status();
        (voters(&party.group(third)) == 3 && status.change.is_none()).then_some(())
    })
    .await;
    // Remove the first replica while it leads.
    let group = party.group(third);
    group.transfer_leader(Some(first), deadline()).await.unwrap();
    let refused = group.remove(&[first], false, deadline()).await;
    assert_eq!(refused, Err(MembershipError::Rejected(MembershipRejection::EvenVoters(2))));
    group.remove(&[first, second], false, deadline()).await.unwrap();
    for gone in [first, second] {
        // Keep the group: when it is dropped, the replica stops before it is informed of its
        // removal.
        let (_group, end) = party.groups.remove(&gone).unwrap();
        let end = tokio::time::timeout(TEST_TIMEOUT, end).await.unwrap();
        assert_eq!(end.exit_code, EXIT_REMOVED, "{}", end.reason);
    }
    let written = load.await.unwrap();
    assert!(written > 0);
    write(&group, "alone").await;
    let view = read(&group).await.view;
    for number in 0..written {
        let acknowledged = command(&format!("load {number}"));
        assert!(view.contains_key(&acknowledged), "{acknowledged:?} was acknowledged");
    }
    assert!(view.values().all(|count| *count == 1));
    assert_eq!(group.record().tombstones.len(), 2);

    // A removed replica cannot rejoin with its old data folder.
    let back = until(async || {
        let listener = TcpListener::bind("127.0.0.1:0").await.ok()?;
        let path = party.folder.path().join(first.to_string());
        let data = open(&path, first)?;
        let options = party.options(data, party.members.clone(), party.members.clone(), listener);
        Some(Group::<CommandCounter>::start(options).await)
    })
    .await;
    match back {
        Ok((_group, end)) => {
            let end = tokio::time::timeout(TEST_TIMEOUT, end).await.unwrap();
            assert_eq!(end.exit_code, EXIT_REMOVED);
        }
        Err(refused) => assert_eq!(refused.exit_code(), EXIT_REMOVED, "{refused}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joined_replica_restarts_and_its_token_is_used_up() {
    let policy = SnapshotPolicy { every_entries: 20, keep_entries: 5, ..SnapshotPolicy::default() };
    let mut party = GroupFixture::new(1, policy).await;
    let first = party.leader().await;
    for number in 0..100 {
        write(&party.group(first), &number.to_string()).await;
    }
    let second = add_replica(&mut party, first, "second").await;
    until(async || (party.group(second).local().view.len() == 100).then_some(())).await;
    let digest = JoinDigest::new("second");
    let refused = party.group(first).join(digest, "other", "h:1", "", deadline()).await;
    assert_eq!(refused, Err(MembershipError::Rejected(MembershipRejection::TokenUsed)));
    let address = party.group(second).record().members[&second].member.address.clone();
    let (group, end) = party.groups.remove(&second).unwrap();
    group.shutdown().await;
    assert_eq!(end.await.exit_code, 0);
    drop(group);
    let listener = until(async || TcpListener::bind(&address).await.ok()).await;
    let path = party.folder.path().join(second.to_string());
    let data = until(async || DataFolder::open(&path).ok()).await;
    let started = bootstrap::joined(&data).unwrap();
    let options = party.options(data, started.initial_voters, started.members, listener);
    party.groups.insert(second, Group::start(options).await.unwrap());
    let reply = write(&party.group(second), "99").await.reply;
    assert_eq!(reply, "2");
    assert_eq!(voters(&party.group(second)), 1, "no promotion to an even number of voters");
}

/// Inputs are processed immediately, whichever thread executes the core: the next tick would be too
/// late.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn proposals_and_reads_do_not_wait_for_a_tick() {
    let tick = TEST_TIMEOUT;
    let party = GroupFixture::with_tick(tick, 1, SnapshotPolicy::default()).await;
    let group = party.group(party.leader().await);
    let deadline = Instant::now() + tick / 2;
    let clients: Vec<_> = (0..16)
        .map(|client| {
            let group = group.clone();
            tokio::spawn(async move {
                for number in 0..100 {
                    let text = format!("{client}.{number}");
                    group
                        .propose(command(&text), CommandProperties::default(), deadline)
                        .await
                        .unwrap();
                    let read = group.read(deadline).await.unwrap();
                    assert!(read.view.contains_key(text.as_bytes()));
                }
            })
        })
        .collect();
    for client in clients {
        client.await.unwrap();
    }
}
