//! Starts a replica: opens its data, makes sure that it is no copy, connects to peers, and starts its
//! threads.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::mpsc::{channel, sync_channel};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use arc_swap::ArcSwap;
use tokio::sync::watch;

use super::applier::{Applier, ApplyJobs};
use super::exit::ExitNotifier;
use super::inbox::Inbox;
use super::log_writer::LogWriter;
use super::metrics::Gauges;
use super::runner::Runner;
use super::scheduling::{CoreLock, run_apply_thread, run_core_thread};
use super::shared::{PeerEventHandler, ReplicaShared, TimedCoreStatus};
use super::snapshot_worker::{SnapshotWorker, load_state};
use super::{JOB_QUEUE_CAPACITY, addresses};
use crate::client_sessions::ReplicatedState;
use crate::core::{APPEND_WINDOW_BYTES, Core, CoreConfig, Input, Leadership, reconcile};
use crate::folder::DataFolder;
use crate::group::health::HealthUpdates;
use crate::group::{GroupExit, GroupInner, GroupOptions, PublishedState, StartError, Timers};
use crate::log::{FileLog, LogStore};
use crate::members::{Formats, GroupRecord};
use crate::net::{PeerOptions, Peers};
use crate::pending::{PendingProposals, PendingRequests};
use crate::snapshot::{FileSnapshots, SnapshotMeta, SnapshotStore};
use crate::stall::{StallAction, StallMonitor};
use crate::state_machine::StateMachine;
use crate::types::GroupId;

/// The part of the first election timeout that a replica may skip. A longer timeout was configured
/// for a reason, such as slow connections.
const HEAD_START_TICKS_MAX: u32 = 10;

struct OpenedReplica<M> {
    log: Box<dyn LogStore>,
    store: Arc<dyn SnapshotStore>,
    newest: Option<SnapshotMeta>,
    state: ReplicatedState<M>,
    core: Core,
    /// The group record after the last entry of the log, committed or not.
    latest_record: GroupRecord,
    data: DataFolder,
}

pub(crate) async fn start<M: StateMachine>(
    options: GroupOptions,
) -> Result<(GroupInner<M>, GroupExit), StartError> {
    let GroupOptions {
        mut data,
        initial_voters,
        members,
        addresses: peer_addresses,
        listener,
        tls,
        timers,
        placement,
        snapshot,
        membership_timers,
        defers_upgrade,
        seed,
        clock,
        on_excluded,
    } = options;
    let identity = data.identity().cloned().ok_or(StartError::NoIdentity)?;
    let (group, me) = (identity.group, identity.replica);
    let upgraded_at = data.record_release(clock())?;
    let incarnation = data.incarnation();
    members.iter().find(|member| member.id == me).ok_or(StartError::NotAMember(me))?;

    let config = CoreConfig {
        group,
        me,
        incarnation,
        initial_voters,
        members: members.clone(),
        state_format: M::FORMAT,
        state_floor: M::FLOOR,
        loaded_state_format: Formats::default().state,
        defers_upgrade,
        seed,
        election_ticks: timers.election_ticks,
        heartbeat_ticks: timers.heartbeat_ticks,
        probe_ticks: timers.election_ticks,
        append_window_bytes: APPEND_WINDOW_BYTES,
        placement,
        snapshot,
        membership_policy: membership_timers.in_ticks(timers.tick),
    };
    let opened = tokio::task::spawn_blocking(move || open::<M>(data, config))
        .await
        .map_err(|error| StartError::Panicked(error.to_string()))??;
    let peer_addresses = addresses::member_addresses(peer_addresses, &opened.latest_record, me)?;

    let (exit, exit_receiver) = ExitNotifier::new();
    let shared = Arc::new(ReplicaShared {
        me,
        inbox: Inbox::default(),
        core: CoreLock::default(),
        apply_jobs: ApplyJobs::default(),
        applier: CoreLock::default(),
        proposals: PendingProposals::default(),
        reads: PendingRequests::default(),
        snapshot_requests: PendingRequests::default(),
        published: ArcSwap::from_pointee(published(&opened.state)),
        status: ArcSwap::from_pointee(TimedCoreStatus::at_start(opened.core.status())),
        leadership: watch::Sender::new(Leadership::default()),
        leaderless: AtomicBool::new(false),
        disk_full: AtomicBool::new(false),
        disk_low: AtomicBool::new(false),
        disk_slow: AtomicBool::new(false),
        suspended: AtomicBool::new(false),
        health_updates: HealthUpdates::default(),
        disk_free: AtomicU64::new(u64::MAX),
        disk_filling: AtomicBool::new(false),
        snapshot_bytes: AtomicU64::new(0),
        exit,
        status_report: OnceLock::new(),
        leaving_until: Mutex::default(),
        group,
        record: watch::Sender::new(Arc::clone(opened.core.record())),
        configured_members: members,
        upgrade_deferred_since: defers_upgrade.then_some(upgraded_at),
    });

    shared.inbox.put([Input::SessionLoaded { incarnation: opened.state.incarnation_of(me) }]);

    let member_list = shared.member_list(opened.core.record(), opened.core.persisted_removals());
    let peers = Peers::start(
        PeerOptions {
            group,
            replaced_groups: identity.lineage.replaced_groups,
            me,
            incarnation,
            listener,
            tls,
            members: member_list.members.clone(),
            addresses: peer_addresses,
            election_timeout: timers.tick * timers.election_ticks,
        },
        Arc::new(PeerEventHandler(Arc::clone(&shared))),
    );
    peers.set_members(member_list);
    peers.pass_start_check(&opened.data, &on_excluded).await?;
    peers.connect();
    shorten_first_election_timeout(&shared.inbox, timers);

    let inner = GroupInner { shared, peers, timers, threads: Mutex::default() };
    spawn_threads(&inner, opened, group, clock)?;
    Ok((inner, GroupExit(exit_receiver)))
}

/// After a restart of the whole group, there is no leader to wait for. If there is a leader, it
/// sends a message within a heartbeat interval, or the peers reject the early pre-vote.
fn shorten_first_election_timeout(inbox: &Inbox, timers: Timers) {
    let head_start = timers.election_ticks.saturating_sub(timers.heartbeat_ticks + 1);
    inbox.put((0..head_start.min(HEAD_START_TICKS_MAX)).map(|_| Input::Tick));
}

fn open<M: StateMachine>(
    data: DataFolder,
    config: CoreConfig,
) -> Result<OpenedReplica<M>, StartError> {
    let mut log: Box<dyn LogStore> = Box::new(FileLog::open(&data.log_path())?);
    let store: Arc<dyn SnapshotStore> = Arc::new(FileSnapshots::open(&data.snapshots_path())?);
    let newest = store.latest()?;
    let (loaded, repair) = reconcile(log.load()?, newest.as_ref())?;
    if let Some(batch) = repair {
        log.write(&[batch])?;
    }

    let state: ReplicatedState<M> = match &newest {
        Some(meta) => load_state(store.as_ref(), meta.index)?,
        None => ReplicatedState::empty(),
    };
    let requests = addresses::membership_requests(&loaded.entries);
    let config = CoreConfig { loaded_state_format: state.machine().format(), ..config };
    let core = Core::new(config, loaded, newest.clone())?;
    let latest_record = addresses::latest_record(&core, requests);
    Ok(OpenedReplica { log, store, newest, state, core, latest_record, data })
}

fn spawn_threads<M: StateMachine>(
    inner: &GroupInner<M>,
    opened: OpenedReplica<M>,
    group: GroupId,
    clock: crate::group::Clock,
) -> Result<(), StartError> {
    let OpenedReplica { log, store, newest, state, core, data, .. } = opened;
    let opened_record = Arc::clone(core.record());
    let GroupInner { shared, peers, timers, .. } = inner;
    // Unbounded, as the core never blocks; it limits the queued writes itself.
    let (write_sender, write_jobs) = channel();
    let (snapshot_sender, snapshot_jobs) = sync_channel(JOB_QUEUE_CAPACITY);

    let writer = LogWriter::new(Arc::clone(shared), write_jobs, log, data);
    let applier = Applier {
        shared: Arc::clone(shared),
        state,
        store: Arc::clone(&store),
        snapshot_worker: snapshot_sender.clone(),
        duration: metrics::histogram!("muster_raft_apply_duration_seconds"),
    };
    let snapshot_worker =
        SnapshotWorker::new(Arc::clone(shared), snapshot_jobs, store, peers.clone(), group, newest);
    let runner = Runner {
        core,
        clock,
        tick: timers.tick,
        peers: peers.clone(),
        writer: write_sender,
        snapshot_worker: snapshot_sender,
        gauges: Gauges::new(shared.me, opened_record.as_ref()),
        blocked_lanes: BTreeSet::new(),
        last_tick: Instant::now(),
        last_leader_contact: None,
        leaderless_ticks: 0,
        last_led_term: None,
        writes: VecDeque::new(),
        stall: StallMonitor::default(),
        stall_action: StallAction::Continue,
        start: Instant::now(),
        outputs: Vec::new(),
        unflushed_lanes: BTreeSet::new(),
        shared: Arc::clone(shared),
    };
    shared.applier.set(applier);
    shared.core.set(runner);

    let applying = Arc::clone(shared);
    let ticking = Arc::clone(shared);
    let tick = timers.tick;
    let threads = vec![
        shared.spawn("log", || writer.run())?,
        shared.spawn("apply", move || {
            run_apply_thread(&applying);
            Ok(())
        })?,
        shared.spawn("keep", || snapshot_worker.run())?,
        shared.spawn("core", move || {
            run_core_thread(&ticking, tick);
            Ok(())
        })?,
    ];
    *inner.threads.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = threads;
    Ok(())
}

fn published<M: StateMachine>(state: &ReplicatedState<M>) -> PublishedState<M::View> {
    PublishedState {
        view: state.machine().view(),
        index: state.index(),
        term: state.term(),
        time: state.time(),
    }
}
