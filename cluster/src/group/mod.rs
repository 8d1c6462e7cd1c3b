//! The public API of the consensus crate: a running replica of a group.

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use muster_system::saturating_cast;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use crate::client_sessions::AppliedResponse;
use crate::core::{Contact, Input, Payload, Proposal};
use crate::disk::DiskHealth;
use crate::driver::ReplicaShared;
use crate::folder::DataFolder;
use crate::members::{Formats, MemberRole, Placement};
use crate::net::{ExcludedProcess, Exclusion, PeerTls, Peers};
use crate::pending::AddRequestError;
use crate::snapshot::SnapshotMeta;
use crate::state_machine::StateMachine;
use crate::types::{GroupMember, ReplicaId, Timestamp};
mod errors;
pub(crate) mod health;
pub(crate) mod leaving;
mod membership;
mod peer_status;

pub use errors::{
    MayBeDone, NotDone, ProposeError, ReadError, SaveError, StartError, TransferError,
};
pub use membership::{MembershipError, MembershipTimers};
pub use peer_status::PeerStatus;

pub use crate::core::{CommandProperties, NotReady, PromotionBlocker, RaftRole, SnapshotPolicy};
pub use crate::driver::{EXIT_REMOVED, ReplicaExit};
pub use crate::pending::MAX_COMMAND_BYTES;

/// The wall clock, for the timestamps of log entries.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// Raft timers. An election starts after one to two times `tick * election_ticks` without a leader.
/// The group uses longer timeouts if its voters are far apart.
#[derive(Clone, Copy, Debug)]
pub struct Timers {
    pub tick: Duration,
    pub election_ticks: u32,
    pub heartbeat_ticks: u32,
}

impl Default for Timers {
    fn default() -> Self {
        Self { tick: Duration::from_millis(50), election_ticks: 20, heartbeat_ticks: 2 }
    }
}

pub struct GroupOptions {
    /// The data folder, which must have an identity.
    pub data: DataFolder,
    /// The initial voters of the group. They never change; the log contains the current members.
    pub initial_voters: Vec<GroupMember>,
    /// The members according to the settings, including this replica. The log takes precedence if
    /// it contains members.
    pub members: Vec<GroupMember>,
    /// The configured addresses by member name, used if the recorded address does not respond. The
    /// address of this replica is announced to peers, as it may have changed.
    pub addresses: BTreeMap<String, String>,
    pub listener: TcpListener,
    /// `None`: plain TCP, only for replicas on one machine.
    pub tls: Option<PeerTls>,
    pub timers: Timers,
    pub placement: Placement,
    pub snapshot: SnapshotPolicy,
    pub membership_timers: MembershipTimers,
    /// The group keeps its formats until [`Group::finalize_upgrade`] is called.
    pub defers_upgrade: bool,
    /// Seed of the random election timeouts.
    pub seed: u64,
    pub clock: Clock,
    /// Learns why [`Group::start`] does not return: the folder is a copy, or has gone back in time.
    pub on_excluded: ExclusionHandler,
}

/// Receives the kind of an exclusion, and its explanation for the operator.
pub type ExclusionHandler = Box<dyn Fn(Exclusion, &str) + Send + Sync>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    pub index: u64,
    pub term: u64,
    pub time: Timestamp,
    pub reply: Bytes,
}

impl From<AppliedResponse> for Applied {
    fn from(AppliedResponse { index, term, time, response: reply }: AppliedResponse) -> Self {
        Self { index, term, time, reply }
    }
}

#[derive(Clone, Debug)]
pub struct PublishedState<V> {
    pub view: V,
    pub index: u64,
    pub term: u64,
    pub time: Timestamp,
}

#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct GroupStatus {
    pub me: ReplicaId,
    pub role: RaftRole,
    pub leader: Option<ReplicaId>,
    pub term: u64,
    pub commit: u64,
    pub applied: u64,
    pub last_index: u64,
    pub log_bytes: u64,
    /// Free disk space in bytes.
    pub disk_free: u64,
    pub disk: DiskHealth,
    /// Free space is running out, but nothing is rejected yet.
    pub is_disk_filling: bool,
    /// Several writes in a row have taken long.
    pub is_disk_slow: bool,
    /// Time since the last tick of the core.
    pub tick_age: Duration,
    /// Time since the last contact with a leader; `None` if there was none.
    pub leader_age: Option<Duration>,
    pub members: Vec<GroupMemberStatus>,
    /// ID of the current membership change; see [`Group::record`].
    pub change: Option<u64>,
    /// The change cannot be cancelled any more: a joint configuration is active.
    pub is_joint: bool,
    /// A step of the change was executed: cancelling it leaves it incomplete.
    pub is_partly_applied: bool,
    /// The current log time; `None` until a leader has reported it.
    pub time: Option<Timestamp>,
    /// How far `time` may be behind, because the leader's messages take time.
    pub time_delay_max: Duration,
    /// The time of the voters' clocks, if an operator must accept it before log time jumps to it;
    /// known to the leader.
    pub unaccepted_clock: Option<Timestamp>,
    /// Time since the leader's last contact with this replica, as reported by the leader.
    pub time_since_leader_contact: Duration,
    /// Number of entries that this replica lacks, as reported by the leader.
    pub missing_entries: u64,
    /// The chunks that have arrived of a snapshot that this replica is receiving.
    pub snapshot_chunks: Option<u64>,
    pub formats: Formats,
    /// The timeouts in use.
    pub election_timeout: Duration,
    pub heartbeat_interval: Duration,
}

#[derive(Clone, Debug)]
pub struct GroupMemberStatus {
    pub member: GroupMember,
    pub placement: Placement,
    /// From this replica; `None` if it does not respond.
    pub round_trip: Option<Duration>,
    pub is_voter: bool,
    /// The index up to which its log matches; known to the leader.
    pub matched: Option<u64>,
    /// Time since the last contact; `None` if there was none.
    pub contact_age: Option<Duration>,
    /// `None` shortly after the start of this replica, until the member responds.
    pub contact: Option<Contact>,
    /// Why it is still an observer; known to the leader.
    pub promotion_blocker: Option<PromotionBlocker>,
}

#[derive(Clone, Debug)]
pub(crate) struct SavedSnapshot {
    pub(crate) meta: SnapshotMeta,
    pub(crate) path: PathBuf,
}

/// Resolves with the reason when the replica has stopped.
#[derive(Debug)]
pub struct GroupExit(pub(crate) oneshot::Receiver<ReplicaExit>);

impl Future for GroupExit {
    type Output = ReplicaExit;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<ReplicaExit> {
        // All threads have exited without an error.
        Pin::new(&mut self.0)
            .poll(context)
            .map(|ended| ended.unwrap_or_else(|_| ReplicaExit::requested()))
    }
}

/// A running replica; a cheap clone. It stops when the last clone is dropped.
pub struct Group<M: StateMachine> {
    inner: Arc<GroupInner<M>>,
}

impl<M: StateMachine> Clone for Group<M> {
    fn clone(&self) -> Self {
        Self { inner: Arc::clone(&self.inner) }
    }
}

pub(crate) struct GroupInner<M: StateMachine> {
    pub(crate) shared: Arc<ReplicaShared<M>>,
    pub(crate) peers: Peers,
    pub(crate) timers: Timers,
    pub(crate) threads: Mutex<Vec<JoinHandle<()>>>,
}

impl<M: StateMachine> Drop for GroupInner<M> {
    fn drop(&mut self) {
        self.shared.stop(ReplicaExit::requested());
    }
}

impl<M: StateMachine> Group<M> {
    pub async fn start(options: GroupOptions) -> Result<(Self, GroupExit), StartError> {
        let (inner, end) = crate::driver::start(options).await?;
        Ok((Self { inner: Arc::new(inner) }, end))
    }

    /// Commits and applies `command` exactly once. Returns the response of the state machine.
    pub async fn propose(
        &self,
        command: Bytes,
        properties: CommandProperties,
        deadline: Instant,
    ) -> Result<Applied, ProposeError> {
        let start = Instant::now();
        let result = self.propose_inner(command, properties, deadline).await;
        count_proposal("command", start, &result);
        result
    }

    /// Like [`Group::propose`], but only if this replica leads and the log has no entry after
    /// `after`: the command is applied to the state that [`Group::local`] returned with that index,
    /// or not at all. Otherwise fails with [`NotDone::NoLeader`].
    pub async fn propose_next(
        &self,
        command: Bytes,
        after: u64,
        deadline: Instant,
    ) -> Result<Applied, ProposeError> {
        let start = Instant::now();
        let input = |proposal| Input::ProposeConditional { after, proposal };
        let properties = CommandProperties { grows_state: true, is_routine: false };
        let result = self.submit(Payload::Command(command), input, properties, deadline).await;
        count_proposal("command", start, &result);
        result
    }

    async fn propose_inner(
        &self,
        command: Bytes,
        properties: CommandProperties,
        deadline: Instant,
    ) -> Result<Applied, ProposeError> {
        let shared = &self.inner.shared;
        if shared.leaderless.load(Ordering::Relaxed) {
            return Err(ProposeError::NotDone(NotDone::NoLeader));
        }
        if self.is_suspended() {
            return Err(ProposeError::NotDone(NotDone::Suspended));
        }
        // A follower forwards the command, and its own log will receive the entry too.
        let leads = shared.leadership.borrow().role == RaftRole::Leader;
        if leads && shared.disk_full.load(Ordering::Relaxed) {
            return Err(ProposeError::NotDone(NotDone::DiskFull));
        }
        self.submit(Payload::Command(command), propose, properties, deadline).await
    }

    /// Membership requests are accepted even if the disk is full, as they may solve the problem.
    async fn propose_membership_request(
        &self,
        request: Bytes,
        deadline: Instant,
    ) -> Result<Applied, ProposeError> {
        let start = Instant::now();
        let result = if self.inner.shared.leaderless.load(Ordering::Relaxed) {
            Err(ProposeError::NotDone(NotDone::NoLeader))
        } else {
            let request = Payload::MembershipRequest(request);
            self.submit(request, propose, CommandProperties::default(), deadline).await
        };
        count_proposal("wish", start, &result);
        result
    }

    async fn submit(
        &self,
        payload: Payload,
        input: impl FnOnce(Proposal) -> Input,
        properties: CommandProperties,
        deadline: Instant,
    ) -> Result<Applied, ProposeError> {
        let shared = &self.inner.shared;
        let admitted =
            shared.proposals.admit(payload.bytes().len()).map_err(ProposeError::NotDone)?;
        let sequence = admitted.sequence;
        let lowest_pending = admitted.lowest_pending;
        let mut guard = ProposalGuard { shared, sequence, is_pending: true };
        shared.submit([input(Proposal { sequence, lowest_pending, payload, properties })]);

        let mut receiver = admitted.result;
        if let Ok(result) = timeout_at(deadline, &mut receiver).await {
            guard.is_pending = false;
            return result.unwrap_or(Err(ProposeError::MayBeDone(MayBeDone::Stopped)));
        }

        // Dropping the guard makes the core report whether the command was sent.
        drop(guard);
        match timeout(Duration::from_secs(1), receiver).await {
            Ok(Ok(result)) => result,
            _ => Err(ProposeError::MayBeDone(MayBeDone::Timeout)),
        }
    }

    /// A linearizable read: the state includes all writes that any replica acknowledged before this
    /// call.
    pub async fn read(&self, deadline: Instant) -> Result<PublishedState<M::View>, ReadError> {
        let start = Instant::now();
        let shared = &self.inner.shared;
        if shared.leaderless.load(Ordering::Relaxed) {
            return Err(ReadError::NoLeader);
        }
        if self.is_suspended() {
            return Err(ReadError::Suspended);
        }

        let (ticket, response) = shared.reads.add().map_err(|error| match error {
            AddRequestError::TooMany => ReadError::Overloaded,
            AddRequestError::Closed => ReadError::Stopping,
        })?;
        shared.submit([Input::Read { ticket }]);
        let result = match timeout_at(deadline, response).await {
            Ok(Ok(published)) => Ok(published),
            Ok(Err(_)) => Err(ReadError::Stopping),
            Err(_) if shared.leadership.borrow().leader.is_none() => Err(ReadError::NoLeader),
            Err(_) => Err(ReadError::Timeout),
        };
        metrics::histogram!("muster_raft_read_index_duration_seconds")
            .record(start.elapsed().as_secs_f64());
        result
    }

    /// The state that this replica has applied; may be stale.
    pub fn local(&self) -> PublishedState<M::View> {
        self.inner.shared.published()
    }

    /// Like [`Group::local`], without a copy; `look` must be fast.
    pub fn with_local<T>(&self, look: impl FnOnce(&M::View) -> T) -> T {
        look(&self.inner.shared.published.load().view)
    }

    pub fn status(&self) -> GroupStatus {
        let shared = &self.inner.shared;
        let status = shared.status.load();
        let leadership = *shared.leadership.borrow();
        let applied = shared.published.load().index;
        let tick_age = status.last_tick.elapsed();
        let age = |ticks: u64| self.inner.timers.tick * saturating_cast::<u32>(ticks) + tick_age;

        let group = self.record();
        let mut members = Vec::with_capacity(group.members.len());
        for record in group.members.values() {
            let seen = status.core.members.iter().find(|seen| seen.id == record.member.id);
            let mut contact = seen.and_then(|seen| seen.contact);
            if contact == Some(Contact::BothWays) {
                contact = Some(self.inner.peers.contact_with_responding(record.member.id));
            }
            members.push(GroupMemberStatus {
                member: record.member.clone(),
                placement: record.placement.clone(),
                round_trip: seen.and_then(|seen| seen.round_trip_us).map(Duration::from_micros),
                is_voter: record.role == MemberRole::Voter,
                matched: seen.and_then(|seen| seen.matched),
                contact_age: seen.and_then(|seen| seen.last_contact).map(age),
                contact,
                promotion_blocker: seen.and_then(|seen| seen.promotion_blocker),
            });
        }

        GroupStatus {
            me: shared.me,
            role: leadership.role,
            leader: leadership.leader,
            term: leadership.term,
            commit: status.core.commit.max(applied),
            applied,
            last_index: status.core.last_index.max(applied),
            log_bytes: status.core.log_bytes,
            disk_free: shared.disk_free.load(Ordering::Relaxed),
            disk: status.core.disk,
            is_disk_filling: shared.disk_filling.load(Ordering::Relaxed),
            is_disk_slow: shared.disk_slow.load(Ordering::Relaxed),
            tick_age,
            leader_age: status.last_leader_contact.map(|heard| heard.elapsed()),
            members,
            change: group.change.as_ref().map(|change| change.id),
            is_joint: status.core.is_joint,
            is_partly_applied: status.core.is_partly_applied,
            time: status.log_time(),
            time_delay_max: Duration::from_micros(status.core.time_delay_max_us),
            unaccepted_clock: status.core.unaccepted_clock,
            time_since_leader_contact: self.inner.timers.tick
                * saturating_cast::<u32>(status.core.ticks_without_leader_contact),
            missing_entries: status.core.missing_entries,
            snapshot_chunks: status.core.snapshot_chunks,
            formats: status.core.formats,
            election_timeout: self.inner.timers.tick * status.core.timeouts.election,
            heartbeat_interval: self.inner.timers.tick * status.core.timeouts.heartbeat,
        }
    }

    /// The processes with a copied or old data folder that have called this replica lately.
    pub fn excluded_processes(&self) -> Vec<ExcludedProcess> {
        self.inner.peers.excluded()
    }

    /// The longest round trip that a write of this replica waits for; zero within a local network.
    pub fn round_trip(&self) -> Duration {
        Duration::from_micros(self.inner.shared.status.load().core.write_round_trip_us)
    }

    /// Whether this replica has the role observer, and is one.
    pub fn is_observer_only(&self) -> bool {
        let record = self.inner.shared.record.borrow();
        let member = record.members.get(&self.inner.shared.me);
        member.is_some_and(|member| {
            member.placement.is_observer_only && member.role == MemberRole::Observer
        })
    }

    /// The current log time, from the leader's reports and the monotonic clock; independent of the
    /// wall clock. `None` until a leader was in contact.
    pub fn time(&self) -> Option<Timestamp> {
        self.inner.shared.status.load().log_time()
    }

    /// Transfers leadership to `to`, or to the most suitable voter. Works on any replica.
    pub async fn transfer_leader(
        &self,
        to: Option<ReplicaId>,
        deadline: Instant,
    ) -> Result<(), TransferError> {
        let shared = &self.inner.shared;
        let record = self.record();
        if let Some(id) = to {
            let successor = record.members.get(&id).ok_or(TransferError::Unknown(id))?;
            if successor.role == MemberRole::Observer {
                return Err(TransferError::Observer);
            }
        } else if record.voters().count() < 2 {
            return Err(TransferError::SingleVoter);
        }

        let mut leadership = shared.leadership.subscribe();
        let previous = leadership.borrow().leader;
        let is_transferred = |leader: Option<ReplicaId>| match to {
            Some(_) => leader == to,
            None => leader.is_some() && leader != previous,
        };
        let retry_interval = self.status().election_timeout;
        while Instant::now() < deadline {
            shared.inbox.push(Input::TransferLeadership { to });
            let until = deadline.min(Instant::now() + retry_interval);
            let waited = leadership.wait_for(|now| is_transferred(now.leader));
            match timeout_at(until, waited).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(_)) => break,
                // Raft aborts a transfer after an election timeout.
                Err(_) => {}
            }
        }
        Err(TransferError::Timeout)
    }

    /// Saves a snapshot of the applied state; returns its metadata and path.
    pub async fn save_snapshot(&self) -> Result<(SnapshotMeta, PathBuf), SaveError> {
        let shared = &self.inner.shared;
        if shared.published.load().index == 0 {
            return Err(SaveError::NoData);
        }
        let (ticket, response) = shared.snapshot_requests.add().map_err(|error| match error {
            AddRequestError::TooMany => SaveError::Overloaded,
            AddRequestError::Closed => SaveError::Stopping,
        })?;
        shared.inbox.push(Input::SaveSnapshot { ticket });
        let saved = response.await.map_err(|_| SaveError::Stopping)??;
        Ok((saved.meta, saved.path))
    }

    /// Rejects further commands, transfers leadership, and stops after all data is written.
    pub async fn shutdown(&self) {
        let shared = &self.inner.shared;
        shared.proposals.stop_accepting();
        let leads = shared.leadership.borrow().role == RaftRole::Leader;
        if leads && self.record().voters().count() > 1 {
            let timeout = self.status().election_timeout * 2;
            // If the transfer fails, the remaining replicas elect a leader after the election
            // timeout.
            let _unchanged = self.transfer_leader(None, Instant::now() + timeout).await;
        }

        shared.stop(ReplicaExit::requested());
        let threads =
            std::mem::take(&mut *self.inner.threads.lock().unwrap_or_else(PoisonError::into_inner));
        let joined = tokio::task::spawn_blocking(move || {
            for thread in threads {
                // A panic was reported already.
                let _reported = thread.join();
            }
        });
        let _joined = joined.await;
        self.inner.peers.close().await;
    }
}

/// Counts a proposal by its result. `kind` is `command` for state machine commands, `wish` for
/// membership requests.
fn count_proposal(kind: &'static str, start: Instant, result: &Result<Applied, ProposeError>) {
    let label = match result {
        Ok(_) => "applied",
        Err(ProposeError::NotDone(_)) => "not_done",
        Err(ProposeError::MayBeDone(_)) => "may_be_done",
    };
    metrics::counter!("muster_raft_proposals_total", "kind" => kind, "result" => label)
        .increment(1);
    metrics::histogram!("muster_raft_propose_duration_seconds", "kind" => kind)
        .record(start.elapsed().as_secs_f64());
}

/// Cancels the proposal in the core on drop, because no caller waits for it any more.
struct ProposalGuard<'a, M: StateMachine> {
    shared: &'a ReplicaShared<M>,
    sequence: u64,
    is_pending: bool,
}

impl<M: StateMachine> Drop for ProposalGuard<'_, M> {
    fn drop(&mut self) {
        if self.is_pending {
            self.shared.inbox.push(Input::CancelProposal { sequence: self.sequence });
        }
    }
}

fn propose(proposal: Proposal) -> Input {
    Input::Propose(vec![proposal])
}
