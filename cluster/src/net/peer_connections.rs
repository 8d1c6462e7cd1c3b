use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use futures::FutureExt as _;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::address_checks::AddressChecks;
use super::dialler::Dialler;
use super::hello::{Hello, PROTOCOL, ProcessInfo, Reason};
use super::large_messages::LargeMessages;
use super::new_connections::NewConnections;
use super::peer_addresses::PeerAddresses;
use super::send_queue::{Route, SendQueue};
use super::start_check::ProbeTarget;
use super::{Lane, LocalReplica};
use crate::copies::Phase;
use crate::links::Contact;
use crate::types::{GroupMember, ReplicaId};

/// Maximum number of connected members that are not in the local member list yet.
const UNLISTED_PEERS_MAX: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberList {
    /// Index of the latest membership change in it.
    pub revision: u64,
    /// All members, including this replica.
    pub members: Vec<GroupMember>,
    /// Removed replicas. Their connections are rejected with this reason.
    pub removed: BTreeSet<ReplicaId>,
    /// The regions of the members; empty where unknown.
    pub regions: BTreeMap<ReplicaId, String>,
}

pub(super) struct PeerConnections {
    pub(super) local: Arc<LocalReplica>,
    pub(super) address_checks: AddressChecks,
    peers: RwLock<PeerTable>,
    tasks: TaskTracker,
    /// The member list is set by a thread without a runtime.
    runtime: Handle,
    stop: CancellationToken,
    /// Configured addresses by member name, used if the recorded address does not respond.
    configured_addresses: BTreeMap<String, Vec<String>>,
    peers_added: Notify,
    /// Only a running process dials, and accepts connections.
    phase: watch::Sender<Phase>,
}

struct PeerTable {
    revision: u64,
    me: GroupMember,
    removed: BTreeSet<ReplicaId>,
    peers: BTreeMap<ReplicaId, Peer>,
}

struct Peer {
    member: GroupMember,
    /// Set for a member that is not in the local member list yet: the revision that it reported.
    unlisted_revision: Option<u64>,
    addresses: Arc<PeerAddresses>,
    lanes: BTreeMap<Lane, PeerLane>,
    large_messages: Arc<LargeMessages>,
    new_connections: Arc<NewConnections>,
    stop: CancellationToken,
}

#[derive(Clone)]
struct PeerLane {
    queue: Arc<SendQueue>,
    /// Makes the dialler start its next attempt immediately.
    wake: Arc<Notify>,
}

impl PeerTable {
    /// Stops the diallers of changed and removed members. Returns the IDs of the removed ones.
    fn stop_outdated_peers(&mut self, wanted: &BTreeMap<ReplicaId, GroupMember>) -> Vec<ReplicaId> {
        let mut disconnected = Vec::new();
        let PeerTable { peers, removed, revision, .. } = self;
        peers.retain(|id, peer| {
            let is_newer = peer.unlisted_revision.is_some_and(|reported| reported > *revision);
            let is_kept = match wanted.get(id) {
                Some(member) => *member == peer.member,
                None => is_newer && !removed.contains(id),
            };
            if !is_kept {
                peer.stop.cancel();
                if !wanted.contains_key(id) {
                    disconnected.push(*id);
                }
            }
            is_kept
        });
        disconnected
    }
}

impl PeerConnections {
    pub(super) fn new(
        local: Arc<LocalReplica>,
        me: GroupMember,
        configured_addresses: BTreeMap<String, Vec<String>>,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Arc<PeerConnections> {
        let removed = BTreeSet::new();
        let peers = BTreeMap::new();
        let table = RwLock::new(PeerTable { revision: 0, me, removed, peers });
        let runtime = Handle::current();
        let peers_added = Notify::new();
        Arc::new(PeerConnections {
            local,
            address_checks: AddressChecks::default(),
            peers: table,
            tasks,
            runtime,
            stop,
            configured_addresses,
            peers_added,
            phase: watch::Sender::new(Phase::Starting),
        })
    }

    pub(super) fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    pub(super) fn set_phase(&self, phase: Phase) {
        self.phase.send_replace(phase);
    }

    pub(super) async fn is_running(&self) {
        // The sender lives as long as `self`, so this cannot fail.
        drop(self.phase.subscribe().wait_for(|phase| *phase == Phase::Running).await);
    }

    pub(super) fn process_info(&self) -> ProcessInfo {
        ProcessInfo {
            group: self.local.group.0.to_be_bytes().to_vec(),
            replica: self.local.me.0,
            id: self.local.process.0,
            phase: self.phase().into(),
            listener: self.local.listener.clone(),
        }
    }

    /// Starts a long-lived task, and reports its panic.
    pub(super) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let events = Arc::clone(&self.local.events);
        let task = AssertUnwindSafe(task).catch_unwind();
        let reported =
            task.map(move |result| result.unwrap_or_else(|_| events.task_panicked(name)));
        self.tasks.spawn_on(reported, &self.runtime);
    }

    fn read(&self) -> RwLockReadGuard<'_, PeerTable> {
        self.peers.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, PeerTable> {
        self.peers.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn queue(&self, to: ReplicaId, lane: Lane) -> Option<Arc<SendQueue>> {
        let table = self.read();
        let PeerLane { queue, .. } = table.peers.get(&to)?.lanes.get(&lane)?;
        Some(Arc::clone(queue))
    }

    /// Connects to new and moved members; disconnects removed ones and returns their IDs.
    pub(super) fn set_members(
        self: &Arc<PeerConnections>,
        member_list: MemberList,
    ) -> Vec<ReplicaId> {
        let mut table = self.write();
        let me = self.local.me;
        let wanted: BTreeMap<_, _> =
            member_list.members.into_iter().map(|member| (member.id, member)).collect();
        table.revision = member_list.revision;
        table.removed = member_list.removed;
        if let Some(member) = wanted.get(&me) {
            table.me = member.clone();
        }
        let disconnected = table.stop_outdated_peers(&wanted);

        let peers = &mut table.peers;
        let region = |id| member_list.regions.get(&id).map_or("", String::as_str);
        for (id, member) in wanted {
            if id == me {
                continue;
            }
            let peer = peers.entry(id).or_insert_with(|| self.connect(member, None));
            peer.unlisted_revision = None;
            let is_remote = region(id) != region(me);
            for PeerLane { queue, .. } in peer.lanes.values() {
                queue.set_route(Route::new(&peer.member.name, region(id), is_remote));
            }
        }
        if !peers.is_empty() {
            self.peers_added.notify_one();
        }
        disconnected
    }

    pub(super) async fn has_peers(&self) {
        while self.is_alone() {
            self.peers_added.notified().await;
        }
    }

    pub(super) fn is_alone(&self) -> bool {
        self.read().peers.is_empty()
    }

    /// The peers to which this replica can send at the moment.
    pub(super) fn connected_members(&self) -> Vec<GroupMember> {
        let is_open =
            |peer: &&Peer| peer.lanes.get(&Lane::Control).is_some_and(|lane| lane.queue.is_open());
        self.read().peers.values().filter(is_open).map(|peer| peer.member.clone()).collect()
    }

    pub(super) fn contact_with_responding(&self, id: ReplicaId) -> Contact {
        let table = self.read();
        match table.peers.get(&id) {
            Some(peer) if peer.large_messages.are_lost() => Contact::OnlySmall,
            Some(peer) if peer.new_connections.are_blocked() => Contact::OnlyEstablished,
            Some(_) | None => Contact::BothWays,
        }
    }

    pub(super) fn listed_members(&self) -> Vec<GroupMember> {
        let table = self.read();
        let known = table.peers.values().filter(|peer| peer.unlisted_revision.is_none());
        known.map(|peer| peer.member.clone()).collect()
    }

    pub(super) fn is_member(&self, id: ReplicaId) -> bool {
        let is_known = |peer: &Peer| peer.unlisted_revision.is_none();
        id == self.local.me || self.read().peers.get(&id).is_some_and(is_known)
    }

    fn connect(
        self: &Arc<PeerConnections>,
        member: GroupMember,
        unlisted_revision: Option<u64>,
    ) -> Peer {
        let stop = self.stop.child_token();
        let mut lanes = BTreeMap::new();
        let configured = self.configured_addresses.get(&member.name).map_or(&[][..], Vec::as_slice);
        let addresses = Arc::new(PeerAddresses::new(&member.address, configured));
        let large_messages = Arc::<LargeMessages>::default();
        let new_connections = Arc::<NewConnections>::default();

        for lane in [Lane::Control, Lane::Bulk] {
            let queue = Arc::new(SendQueue::default());
            let wake = Arc::new(Notify::new());
            lanes.insert(lane, PeerLane { queue: Arc::clone(&queue), wake: Arc::clone(&wake) });
            let dialler = Dialler {
                connections: Arc::clone(self),
                peer: member.clone(),
                addresses: Arc::clone(&addresses),
                lane,
                queue,
                large_messages: Arc::clone(&large_messages),
                new_connections: Arc::clone(&new_connections),
                wake,
                stop: stop.clone(),
            };
            self.spawn("peer-dialler", dialler.run());
        }

        let checks = Arc::clone(self).check_announced_addresses(member.clone());
        self.spawn("peer-dialler", stop.clone().run_until_cancelled_owned(checks).map(drop));

        let probes =
            Arc::clone(self).check_new_connections(member.clone(), Arc::clone(&new_connections));
        self.spawn("peer-dialler", stop.clone().run_until_cancelled_owned(probes).map(drop));

        Peer { member, unlisted_revision, addresses, lanes, large_messages, new_connections, stop }
    }

    pub(super) fn addresses(&self, member: &GroupMember) -> Vec<String> {
        let known = self.read().peers.get(&member.id).map(|peer| Arc::clone(&peer.addresses));
        known.map_or_else(|| vec![member.address.clone()], |addresses| addresses.all())
    }

    /// Empty unless it is a peer.
    pub(super) fn addresses_of(&self, id: ReplicaId) -> Vec<String> {
        self.read().peers.get(&id).map_or_default(|peer| peer.addresses.all())
    }

    /// The addresses of the members that have the `name` of a removed replica.
    pub(super) fn successor_addresses(&self, id: ReplicaId, name: &str) -> Vec<String> {
        let table = self.read();
        if !table.removed.contains(&id) {
            return Vec::new();
        }
        let successors = table.peers.values().filter(|peer| peer.member.name == name);
        successors.map(|peer| peer.member.address.clone()).collect()
    }

    /// The ID stands in for the name of an unknown replica.
    pub(super) fn name_of(&self, id: ReplicaId) -> String {
        self.read().peers.get(&id).map_or_else(|| id.to_string(), |peer| peer.member.name.clone())
    }

    /// Every recorded or configured address of a member, including this replica.
    pub(super) fn probe_targets(&self) -> BTreeSet<ProbeTarget> {
        let table = self.read();
        let mut targets = BTreeSet::new();
        for member in table.peers.values().map(|peer| &peer.member).chain([&table.me]) {
            targets
                .insert(ProbeTarget { name: member.name.clone(), address: member.address.clone() });
        }
        for (name, addresses) in &self.configured_addresses {
            for address in addresses {
                targets.insert(ProbeTarget { name: name.clone(), address: address.clone() });
            }
        }
        targets.retain(|target| !target.address.is_empty());
        targets
    }

    /// This replica with the address that it tells its peers, which may not be recorded yet.
    pub(super) fn announced_member(&self) -> GroupMember {
        let mut me = self.read().me.clone();
        let configured = self.configured_addresses.get(&self.local.name);
        if let Some(address) = configured.and_then(|addresses| addresses.first()) {
            me.address.clone_from(address);
        }
        me
    }

    pub(super) fn hello(&self, peer: ReplicaId, lane: Lane) -> Hello {
        let me = self.announced_member();
        let revision = self.read().revision;
        Hello {
            protocol_min: *PROTOCOL.start(),
            protocol_max: *PROTOCOL.end(),
            group: self.local.group.0.to_be_bytes().to_vec(),
            replica: self.local.me.0,
            incarnation: self.local.incarnation,
            expects: peer.0,
            lane: lane.number(),
            name: me.name,
            address: me.address,
            revision,
            process: self.local.process.0,
            log_end: Some(self.local.events.log_extent().end),
            listener: self.local.listener.clone(),
        }
    }

    /// The name that the certificate of the sender of `hello` must contain; an error if it is
    /// rejected.
    ///
    /// A lagging replica does not know the latest members, and one of them may be the leader. So it
    /// accepts a sender with a later revision of the member list, if a known member confirms the
    /// sender (`is_confirmed`), until its own list has reached that revision.
    pub(super) fn expected_name(&self, hello: &Hello) -> Result<String, Reason> {
        let id = ReplicaId(hello.replica);
        let table = self.read();
        if table.removed.contains(&id) {
            return Err(Reason::Removed);
        }
        if id == self.local.me {
            return Err(Reason::NotAMember);
        }
        if let Some(peer) = table.peers.get(&id) {
            return Ok(peer.member.name.clone());
        }

        let unlisted_count =
            table.peers.values().filter(|peer| peer.unlisted_revision.is_some()).count();
        let is_plausible = hello.revision > table.revision
            && !hello.name.is_empty()
            && !hello.address.is_empty()
            && unlisted_count < UNLISTED_PEERS_MAX;
        if is_plausible { Ok(hello.name.clone()) } else { Err(Reason::NotAMember) }
    }

    /// Handles the hello of an authenticated peer: connects to it, or wakes up its diallers.
    pub(super) fn hello_accepted(
        self: &Arc<PeerConnections>,
        hello: &Hello,
        source: Option<IpAddr>,
    ) {
        self.address_checks.note_hello(hello);

        let id = ReplicaId(hello.replica);
        let known = self.read().peers.get(&id).map(|peer| {
            // The group may need this peer to commit its new address.
            peer.addresses.set_reported(&hello.address, source);
            peer.lanes.clone()
        });
        if let Some(lanes) = known {
            for PeerLane { wake, .. } in lanes.values() {
                wake.notify_one();
            }
            return;
        }

        let name = hello.name.clone();
        let address = hello.address.clone();
        tracing::info!(
            name,
            address,
            "accepted a connection from a group member that is not in this replica's member list yet"
        );
        let peer = self.connect(GroupMember { id, name, address }, Some(hello.revision));
        match self.write().peers.entry(id) {
            Entry::Occupied(_) => peer.stop.cancel(),
            Entry::Vacant(free) => {
                free.insert(peer);
            }
        }
    }
}
