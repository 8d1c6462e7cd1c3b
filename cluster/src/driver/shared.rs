use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use bytes::Bytes;
use muster_system::saturating_cast;
use tokio::sync::watch;

use super::applier::{Applier, ApplyJobs};
use super::exit::{EXIT_EXCLUDED, ExitNotifier, ReplicaExit, run_thread};
use super::inbox::Inbox;
use super::runner::Runner;
use super::scheduling::CoreLock;
use crate::copies::LogExtent;
use crate::core::{CoreStatus, Input, Leadership};
use crate::group::health::HealthUpdates;
use crate::group::{PublishedState, SaveError, SavedSnapshot, StartError, leaving};
use crate::members::GroupRecord;
use crate::net::{Lane, MemberList, PeerEvents};
use crate::pending::{PendingProposals, PendingRequests};
use crate::state_machine::StateMachine;
use crate::types::{GroupId, GroupMember, ReplicaId, Timestamp};

#[derive(Clone, Debug)]
pub(crate) struct TimedCoreStatus {
    pub(crate) core: CoreStatus,
    pub(crate) last_tick: Instant,
    /// Time of the last contact with a leader, which may be this replica.
    pub(crate) last_leader_contact: Option<Instant>,
}

impl TimedCoreStatus {
    pub(crate) fn at_start(core: CoreStatus) -> TimedCoreStatus {
        TimedCoreStatus { core, last_tick: Instant::now(), last_leader_contact: None }
    }

    pub(crate) fn log_time(&self) -> Option<Timestamp> {
        let passed = saturating_cast::<u64>(self.last_tick.elapsed().as_micros());
        self.core.time.map(|time| Timestamp(time.0.saturating_add(passed)))
    }
}

pub(crate) struct ReplicaShared<M: StateMachine> {
    pub(crate) me: ReplicaId,
    pub(crate) group: GroupId,
    pub(crate) record: watch::Sender<Arc<GroupRecord>>,
    pub(crate) configured_members: Vec<GroupMember>,
    pub(crate) upgrade_deferred_since: Option<Timestamp>,
    pub(crate) inbox: Inbox,
    pub(super) core: CoreLock<Runner<M>>,
    pub(crate) apply_jobs: ApplyJobs,
    pub(super) applier: CoreLock<Applier<M>>,
    pub(crate) proposals: PendingProposals,
    pub(crate) reads: PendingRequests<PublishedState<M::View>>,
    pub(crate) snapshot_requests: PendingRequests<Result<SavedSnapshot, SaveError>>,
    pub(crate) published: ArcSwap<PublishedState<M::View>>,
    pub(crate) status: ArcSwap<TimedCoreStatus>,
    pub(crate) leadership: watch::Sender<Leadership>,
    /// There has been no leader for so long that requests are rejected immediately.
    pub(crate) leaderless: AtomicBool,
    /// The disk is too full for any command.
    pub(crate) disk_full: AtomicBool,
    /// The disk is too full for commands that add data.
    pub(crate) disk_low: AtomicBool,
    pub(crate) disk_slow: AtomicBool,
    /// The application distrusts its state, so reads and commands are rejected.
    pub(crate) suspended: AtomicBool,
    pub(crate) health_updates: HealthUpdates,
    /// Free disk space in bytes.
    pub(crate) disk_free: AtomicU64,
    /// Free space is below the threshold of the warning, but not low yet.
    pub(crate) disk_filling: AtomicBool,
    /// The size of the newest snapshot.
    pub(crate) snapshot_bytes: AtomicU64,
    pub(crate) exit: ExitNotifier,
    /// Returns the status of this replica, for peers that request it.
    pub(crate) status_report: OnceLock<StatusReport>,
    /// No clients should be routed to this replica until then, as it will be removed.
    pub(crate) leaving_until: Mutex<Option<Instant>>,
}

pub(crate) type StatusReport = Box<dyn Fn() -> Bytes + Send + Sync>;

impl<M: StateMachine> ReplicaShared<M> {
    /// Stops the replica; only the first reason is reported.
    pub(crate) fn stop(&self, ended: ReplicaExit) {
        if ended.exit_code != 0 {
            tracing::error!(reason = %ended.reason, code = ended.exit_code, "replica stopped");
        }
        self.exit.notify(ended);
        self.inbox.close();
        self.apply_jobs.close();
        self.proposals.close();
        self.reads.close();
        self.snapshot_requests.close();
    }

    pub(crate) fn set_leaving_until(&self, until: Option<Instant>) {
        *self.leaving_until.lock().unwrap_or_else(PoisonError::into_inner) = until;
    }

    pub(crate) fn is_leaving(&self) -> bool {
        let leaves = self.leaving_until.lock().unwrap_or_else(PoisonError::into_inner);
        leaves.is_some_and(|until| Instant::now() < until)
    }

    /// Starts a thread of the replica. If it fails, the replica stops.
    pub(crate) fn spawn(
        self: &Arc<Self>,
        name: &'static str,
        thread: impl FnOnce() -> Result<(), StartError> + Send + 'static,
    ) -> Result<thread::JoinHandle<()>, StartError> {
        let shared = Arc::clone(self);
        thread::Builder::new()
            .name(format!("muster-{name}"))
            .spawn(move || {
                if let Some(ended) = run_thread(name, thread) {
                    shared.stop(ended);
                }
            })
            .map_err(StartError::Thread)
    }

    /// The members to connect to. Until the local log contains the entry that added this replica,
    /// this includes the members in its join info.
    pub(crate) fn member_list(
        &self,
        record: &GroupRecord,
        removed: &BTreeSet<ReplicaId>,
    ) -> MemberList {
        let mut members = record.member_addresses();
        if record.members.get(&self.me).is_none_or(|me| me.added_index == 0) {
            let configured = self.configured_members.iter().filter(|member| {
                !record.members.contains_key(&member.id)
                    && !record.tombstones.contains_key(&member.id)
            });
            members.extend(configured.cloned());
        }
        let removed = removed.clone();
        let regions = record.members.iter().map(|(id, it)| (*id, it.placement.region.clone()));
        MemberList { revision: record.revision, members, removed, regions: regions.collect() }
    }

    pub(crate) fn published(&self) -> PublishedState<M::View> {
        PublishedState::clone(&self.published.load())
    }
}

pub(crate) struct PeerEventHandler<M: StateMachine>(pub(crate) Arc<ReplicaShared<M>>);

impl<M: StateMachine> PeerEvents for PeerEventHandler<M> {
    fn received(&self, from: ReplicaId, _lane: Lane, payload: Bytes) {
        if let Some(until) = leaving::decode(&payload, Instant::now()) {
            self.0.set_leaving_until(Some(until));
            return;
        }
        if self.0.health_updates.receive(from, &payload) {
            return;
        }
        if !self.0.inbox.put_message(from, payload) {
            metrics::counter!("muster_raft_messages_dropped_total").increment(1);
        }
    }

    fn received_all(&self) {
        self.0.run_pending();
    }

    fn up(&self, peer: ReplicaId) {
        self.0.inbox.push(Input::PeerUp(peer));
    }

    fn down(&self, peer: ReplicaId) {
        self.0.inbox.push(Input::PeerDown(peer));
    }

    fn report(&self) -> Bytes {
        self.0.status_report.get().map_or_else(Bytes::new, |report| report())
    }

    fn log_extent(&self) -> LogExtent {
        let core = &self.0.status.load().core;
        LogExtent { end: core.last_index, stored: core.stored_index }
    }

    fn round_trip(&self) -> Duration {
        Duration::from_micros(self.0.status.load().core.slowest_round_trip_us)
    }

    fn peer_stored(&self, index: u64) {
        if index > self.log_extent().end {
            self.0.inbox.push(Input::PeerStored { index });
        }
    }

    fn excluded(&self, rejecting_peer: &str) {
        let reason = format!(
            "{rejecting_peer} rejects this process, because its data directory is a copy or was restored \
             from an older snapshot: the replica checks this again at its next start, and does \
             not serve requests if it is still the case"
        );
        self.0.stop(ReplicaExit { exit_code: EXIT_EXCLUDED, reason });
    }

    fn task_panicked(&self, name: &'static str) {
        self.0.stop(ReplicaExit { exit_code: 70, reason: format!("{name}: panicked") });
    }

    fn superseded(&self, peer: &GroupMember) {
        let name = &peer.name;
        let reason = format!(
            "{name} reports that this group was replaced by a new one (muster recover \
             force-new-group): the data of this replica is obsolete; keep its data directory for \
             inspection, and join the new group with an empty one"
        );
        self.0.stop(ReplicaExit { exit_code: 78, reason });
    }

    fn removed_from_group(&self, peer: ReplicaId) {
        tracing::warn!(peer = %peer, "peer reports that this replica was removed from the group");
        self.0.inbox.push(Input::RemovalReported);
    }
}
