//! This replica in its Raft group: its status, reads of the state, and proposals of commands.

pub mod audit;
mod call;
mod code_cipher;
pub mod health;
pub mod heartbeats;
mod machine;
mod origin;
pub mod proposer;
mod reader;
pub mod receiver_url;
pub mod retry;
pub mod secret_counts;
pub mod staleness;
pub mod status;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use muster_base::calendar::DAY_SECONDS;
use muster_base::net::url_check;
use muster_base::runtime::clock;
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_base::runtime::supervisor::Supervisor;
use muster_base::runtime::watchdog::RuntimeWatchdog;
pub use muster_cluster::disk::DiskHealth;
use muster_cluster::folder::Lineage;
use muster_cluster::group::{Group, GroupMemberStatus, MembershipError, RaftRole};
use muster_cluster::impairment::Impairment;
use muster_cluster::members::MembershipCommand;
use muster_cluster::types::{GroupId, ReplicaId, Timestamp};
use muster_state::LogTime;
use muster_state::restore::TIME_MARGIN;
use muster_state::{State, license};
use muster_system::saturating_cast;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

pub use self::call::{Call, CallError, NotDone, ReadConsistency};
pub use self::code_cipher::ActivationCodeCipher;
use self::health::{HealthProblem, HealthResults, StateDigest};
pub use self::machine::{Machine, Outline};
pub use self::origin::{ApiRequest, CallOrigin};
pub use self::proposer::{CommittedReply, Proposer};
pub use self::reader::{Reader, StateRead};
pub use self::retry::{ATTEMPT_TIMEOUT, RETRY_DELAY};

/// The handle of this process's replica. Cheap to clone.
#[derive(Clone)]
pub struct Replica {
    group: Group<Machine>,
    identity: Arc<ReplicaIdentity>,
    flags: Arc<ReplicaFlags>,
    code_cipher: ActivationCodeCipher,
    /// How long load balancers may still send clients after the replica became unready.
    drain_delay: watch::Receiver<Duration>,
}

struct ReplicaIdentity {
    started: std::time::Instant,
    group: GroupId,
    name: String,
    lineage: Lineage,
    api_port: u16,
}

#[derive(Default)]
struct ReplicaFlags {
    is_ready: AtomicBool,
    is_draining: AtomicBool,
    expiries: Mutex<Vec<Expiry>>,
    api_watchdog: OnceLock<RuntimeWatchdog>,
    health: HealthResults,
    node: OnceLock<Node>,
    stop_deadline: OnceLock<LogTime>,
    finalization_delay: OnceLock<Duration>,
    supervisor: Supervisor,
}

/// The machine or Kubernetes node of a replica.
#[derive(Clone, Debug, Default)]
pub struct Node {
    /// Empty if it is not configured.
    pub name: String,
    /// Whether the replica is a pod, which Kubernetes can move to another node.
    pub is_pod: bool,
    /// Identifies the template of the pod; empty if it is not configured.
    pub pod_revision: String,
}

/// The expiry of a certificate or the license.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// As in log messages, for example `the license`.
    pub name: &'static str,
    /// Zero or less if it has expired.
    pub seconds_left: i64,
    /// In seconds since the Unix epoch.
    pub expires_at: i64,
    /// Of a certificate. The short-lived ones of an automatic CA are reported later.
    pub lifetime_seconds: Option<i64>,
}

impl Expiry {
    /// The name of the certificate that clients get at the public address, wherever TLS ends.
    pub const PUBLIC_CERTIFICATE: &str = "the certificate of the public address";

    /// How long before the expiry it is reported.
    pub fn warning_seconds(&self) -> i64 {
        url_check::warning_seconds(self.lifetime_seconds.unwrap_or(i64::MAX))
    }

    pub fn critical_seconds(&self) -> i64 {
        (self.lifetime_seconds.unwrap_or(i64::MAX) / 10).clamp(1, 3 * DAY_SECONDS)
    }

    /// `now` is in seconds since the Unix epoch.
    pub fn of_license(state: &State, now: i64) -> Option<Expiry> {
        let end = license::effective_expiry(state.licensing().record()?)?;
        Some(Expiry {
            name: "the license",
            seconds_left: end.seconds - now,
            expires_at: end.seconds,
            lifetime_seconds: None,
        })
    }
}

#[derive(Clone, Debug)]
pub struct ReplicaInfo {
    /// 16 hex digits.
    pub id: String,
    pub uptime: Duration,
    pub name: String,
    /// 32 hex digits.
    pub group: String,
    pub role: RaftRole,
    pub leader: Option<String>,
    /// The Raft term.
    pub term: u64,
    /// The index of the last committed entry.
    pub commit: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The index of the last log entry.
    pub last_index: u64,
    /// The size of the log on disk.
    pub log_bytes: u64,
    /// Log time of the last applied entry, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// The time since the last message from a leader; `None` if there was none.
    pub leader_age: Option<Duration>,
    /// The time since the last tick of the Raft timer.
    pub tick_age: Duration,
    /// The process is shutting down.
    pub draining: bool,
    /// The group was restored from a snapshot, which is not confirmed yet.
    pub quarantined: bool,
    pub disk: DiskHealth,
    /// This replica cannot decrypt the license.
    pub license_undecryptable: bool,
    /// The id of the current data key; empty without one.
    pub data_key: String,
    pub expiries: Vec<Expiry>,
    pub members: Vec<GroupMemberStatus>,
    /// The most important first.
    pub problems: Vec<HealthProblem>,
    /// Problems with which the group counts as healthy.
    pub notices: Vec<HealthProblem>,
    pub unready_reason: Option<HealthProblem>,
    /// The time since the replica was last unready.
    pub ready_time: Duration,
    /// See [`Replica::rollout_obstacle`].
    pub rollout_obstacle: Option<String>,
    /// When a replica that waits for its turn stops without one.
    pub stop_deadline: Option<LogTime>,
    pub state_digest: Option<StateDigest>,
    /// The time of the voters' clocks, in microseconds since the Unix epoch, if the group's time
    /// may only jump there after an operator has accepted it.
    pub unaccepted_clock_us: Option<u64>,
    pub feature_level: u32,
    /// If this replica defers finalization for good: since when it runs a release with its feature level.
    pub deferred_since: Option<prost_types::Timestamp>,
    /// Otherwise: from when it lets the group finalize an upgrade by itself.
    pub finalizes_at: Option<LogTime>,
    pub election_timeout: Duration,
    pub heartbeat_interval: Duration,
    pub api_port: u16,
    pub node: Node,
}

/// The timeout for the leadership transfer at shutdown.
const LEADERSHIP_TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// The process counts as blocked after this time without a tick.
const TICK_AGE_MAX: Duration = Duration::from_secs(30);

impl Replica {
    pub fn new(
        group: Group<Machine>,
        own: muster_cluster::folder::Identity,
        code_cipher: ActivationCodeCipher,
        drain_delay: watch::Receiver<Duration>,
        api_port: u16,
        supervisor: Supervisor,
    ) -> Replica {
        let id = own.group;
        let name = own.name;
        let lineage = own.lineage;
        let identity = Arc::new(ReplicaIdentity {
            started: std::time::Instant::now(),
            group: id,
            name,
            lineage,
            api_port,
        });
        let flags = Arc::new(ReplicaFlags { supervisor, ..ReplicaFlags::default() });
        flags.health.listen_for_shutdowns(&group);
        Replica { group, identity, flags, code_cipher, drain_delay }
    }

    pub fn info(&self) -> ReplicaInfo {
        let status = self.group.status();
        let local = self.group.local();
        let id = status.me.to_string();
        let license = Expiry::of_license(&local.view, clock::to_message(self.time()).seconds);
        let (notices, problems) =
            self.problems().into_iter().partition(|found| self.is_notice(found));
        let upgraded_at = self.group.upgrade_deferred_since();
        let delay = self.flags.finalization_delay.get().copied();

        ReplicaInfo {
            uptime: self.identity.started.elapsed(),
            id,
            name: self.identity.name.clone(),
            group: self.identity.group.to_string(),
            role: status.role,
            leader: status.leader.map(|leader| leader.to_string()),
            term: status.term,
            commit: status.commit,
            applied: local.index,
            last_index: status.last_index,
            log_bytes: status.log_bytes,
            time_us: local.time.0,
            leader_age: status.leader_age,
            tick_age: status.tick_age,
            draining: self.is_draining(),
            disk: status.disk,
            license_undecryptable: self.code_cipher.is_undecryptable(&local.view),
            data_key: self.code_cipher.key_id(),
            quarantined: local.view.quarantine().is_active(),
            problems,
            notices,
            unready_reason: self.unready_reason(),
            ready_time: self.ready_time(),
            rollout_obstacle: self.rollout_obstacle(),
            stop_deadline: self.flags.stop_deadline.get().copied(),
            state_digest: self.state_digest(),
            unaccepted_clock_us: status.unaccepted_clock.map(|clock| clock.0),
            feature_level: local.view.level(),
            deferred_since: if delay.is_none() { upgraded_at.map(clock::to_message) } else { None },
            finalizes_at: upgraded_at
                .zip(delay)
                .map(|(at, delay)| LogTime::from_micros(at.0) + delay),
            election_timeout: status.election_timeout,
            heartbeat_interval: status.heartbeat_interval,
            api_port: self.identity.api_port,
            expiries: self.certificate_expiries().into_iter().chain(license).collect(),
            members: status.members,
            node: self.flags.node.get().cloned().unwrap_or_default(),
        }
    }

    /// Only the first call has an effect.
    pub fn set_node(&self, node: Node) {
        self.flags.node.get_or_init(|| node);
    }

    /// Without this call, a deferred finalization waits for an operator. Only the first call has an effect.
    pub fn set_finalization_delay(&self, delay: Duration) {
        self.flags.finalization_delay.get_or_init(|| delay);
    }

    /// Tells other stopping voters how long this one can wait for its turn. Only the first call has an effect.
    pub fn set_stop_deadline(&self, deadline: LogTime) {
        self.flags.stop_deadline.get_or_init(|| deadline);
    }

    /// Includes the API's runtime in the problems. Only the first call has an effect.
    pub fn set_api_watchdog(&self, watchdog: RuntimeWatchdog) {
        self.flags.api_watchdog.get_or_init(|| watchdog);
    }

    /// The time of the voters' clocks, if the group's time may only jump there after an operator
    /// has accepted it. Known only to the leader.
    pub fn unaccepted_clock(&self) -> Option<prost_types::Timestamp> {
        self.group.status().unaccepted_clock.map(clock::to_message)
    }

    /// Milliseconds by which this machine's clock is ahead of the group's time; 0 until a leader is
    /// known. A restored group starts [`TIME_MARGIN`] ahead, which is not an error.
    pub fn clock_ahead(&self) -> i64 {
        let status = self.group.status();
        let Some(time) = status.time else { return 0 };
        let ahead = (SystemClock.now().0.cast_signed() - time.0.cast_signed()) / 1000;

        // The group's time is as old as the leader's last message, which makes a right clock look ahead.
        let delay_max = saturating_cast::<i64>(status.time_delay_max.as_millis());
        if ahead > 0 && ahead.saturating_sub(delay_max) <= health::CLOCK_SKEW_MAX_MS {
            return (ahead - delay_max).max(0);
        }

        let is_restored = self.group.with_local(|state| state.quarantine().is_active());
        let margin = i64::try_from(TIME_MARGIN.as_secs() * 1000).unwrap_or_default();
        if is_restored && (-margin..0).contains(&ahead) { 0 } else { ahead }
    }

    /// The epoch of the group, and the ids of its predecessors: a disaster recovery starts a new
    /// epoch.
    pub fn lineage(&self) -> (u64, Vec<Vec<u8>>) {
        let Lineage { epoch, replaced_groups: before } = &self.identity.lineage;
        (*epoch, before.iter().map(|group| group.0.to_be_bytes().to_vec()).collect())
    }

    /// Sets the response to status requests from peers.
    pub fn set_status_response(
        &self,
        write: impl Fn(ReplicaInfo) -> Vec<u8> + Send + Sync + 'static,
    ) {
        // Without the group, which would keep itself alive.
        let Replica { identity, flags, code_cipher, drain_delay, .. } = self.clone();
        self.group.set_status_report(move |group| {
            let replica = Replica {
                group: group.clone(),
                identity: Arc::clone(&identity),
                flags: Arc::clone(&flags),
                code_cipher: code_cipher.clone(),
                drain_delay: drain_delay.clone(),
            };
            write(replica.info()).into()
        });
    }

    pub fn code_cipher(&self) -> &ActivationCodeCipher {
        &self.code_cipher
    }

    /// The group that this replica belongs to.
    pub fn group(&self) -> &Group<Machine> {
        &self.group
    }

    /// The group's time, by which licenses and tokens expire. Until a leader is known, this
    /// machine's clock is used.
    pub fn time(&self) -> Timestamp {
        self.group.time().unwrap_or_else(|| SystemClock.now())
    }

    pub fn name(&self) -> &str {
        &self.identity.name
    }

    pub fn group_id(&self) -> GroupId {
        self.identity.group
    }

    pub fn is_leader(&self) -> bool {
        self.group.status().role == RaftRole::Leader
    }

    /// Transfers leadership if this replica is the leader.
    pub async fn step_down(&self) {
        let status = self.group.status();
        if status.leader != Some(status.me) || status.members.len() < 2 {
            return;
        }
        let deadline = Instant::now() + LEADERSHIP_TRANSFER_TIMEOUT;
        if let Err(error) = self.group.transfer_leader(None, deadline).await {
            tracing::warn!(
                %error,
                "leadership transfer before shutdown failed, the group will elect a new leader"
            );
        }
    }

    /// Marks the replica as started: something was committed since the start.
    pub fn set_ready(&self) {
        self.flags.is_ready.store(true, Ordering::Relaxed);
    }

    pub fn set_expiries(&self, expiries: Vec<Expiry>) {
        *self.flags.expiries.lock() = expiries;
    }

    pub fn certificate_expiries(&self) -> Vec<Expiry> {
        let mut expiries = self.flags.expiries.lock().clone();
        expiries.extend(self.public_address().expiry);
        expiries
    }

    /// Marks the replica as shutting down.
    pub fn set_draining(&self) {
        self.flags.is_draining.store(true, Ordering::Relaxed);
        // Timers have stopped, and a sick successor must not give leadership back.
        self.group.set_impairment(Impairment(u32::MAX));
    }

    /// Whether the process is shutting down, or the group is about to remove this replica.
    pub fn is_draining(&self) -> bool {
        self.flags.is_draining.load(Ordering::Relaxed) || self.group.is_leaving()
    }

    /// Marks the replicas `ids` as not ready before a change that removes them, and waits until
    /// load balancers have noticed: removed replicas exit immediately. Does not wait if the change
    /// would be rejected.
    pub async fn change_after_drain(
        &self,
        ids: &[ReplicaId],
        command: MembershipCommand,
        deadline: Instant,
        change: impl Future<Output = Result<(), MembershipError>>,
    ) -> Result<(), MembershipError> {
        let left = deadline.saturating_duration_since(Instant::now());
        // The other half of the caller's time is for the change itself.
        let delay = (*self.drain_delay.borrow()).min(left / 2);
        if !self.group.would_reject(command) && self.group.notify_leaving(ids, left) {
            tokio::time::sleep(delay).await;
        }
        let changed = change.await;
        if matches!(changed, Err(MembershipError::Rejected(_))) {
            self.group.notify_leaving(ids, Duration::ZERO);
        }
        changed
    }

    /// Whether the process works; if not, a restart helps.
    pub fn is_live(&self) -> bool {
        self.group.status().tick_age < TICK_AGE_MAX
    }
}
