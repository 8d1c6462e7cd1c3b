use std::collections::{BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Sender, SyncSender};
use std::time::{Duration, Instant};

use bytes::Bytes;
use muster_system::saturating_cast;

use super::applier::ApplyJob;
use super::exit::{EXIT_REMOVED, ReplicaExit};
use super::log_writer::WriteJob;
use super::metrics::Gauges;
use super::shared::{ReplicaShared, TimedCoreStatus};
use super::snapshot_worker::SnapshotJob;
use crate::core::{Core, Input, Leadership, Output, RaftRole, TimeoutTicks};
use crate::disk::DiskHealth;
use crate::group::{Applied, Clock, MayBeDone, NotDone, ProposeError, StartError};
use crate::members::{Formats, GroupRecord, MembershipOutcome};
use crate::net::{Lane, Peers, SendError};
use crate::stall::{StallAction, StallMonitor};
use crate::state_machine::StateMachine;
use crate::types::{ClockReading, ReplicaId};

/// Election timeouts without a leader after which client requests are rejected immediately.
const LEADERLESS_TIMEOUTS: u64 = 3;

/// Whether a step of the core includes a tick.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tick {
    Due,
    NotDue,
}

pub(super) struct Runner<M: StateMachine> {
    pub(crate) shared: Arc<ReplicaShared<M>>,
    pub(crate) core: Core,
    pub(crate) clock: Clock,
    pub(crate) tick: Duration,
    pub(crate) peers: Peers,
    pub(crate) writer: Sender<WriteJob>,
    pub(crate) snapshot_worker: SyncSender<SnapshotJob<M>>,
    pub(crate) gauges: Gauges,
    /// Lanes with a full queue that was reported to Raft.
    pub(crate) blocked_lanes: BTreeSet<(ReplicaId, Lane)>,
    pub(crate) last_tick: Instant,
    pub(crate) last_leader_contact: Option<Instant>,
    pub(crate) leaderless_ticks: u64,
    /// The last term in which this process has known a leader.
    pub(crate) last_led_term: Option<u64>,
    /// Unfinished writes with their start times.
    pub(crate) writes: VecDeque<(u64, Instant)>,
    pub(crate) stall: StallMonitor,
    pub(crate) stall_action: StallAction,
    /// Start time; `stall` uses the time since then.
    pub(crate) start: Instant,
    /// Kept to reuse its memory.
    pub(crate) outputs: Vec<Output>,
    /// Lanes with messages to flush after this step.
    pub(crate) unflushed_lanes: BTreeSet<(ReplicaId, Lane)>,
}

impl<M: StateMachine> Runner<M> {
    /// Passes the inputs to the core, plus a tick if one is due, and executes its outputs.
    pub(super) fn step(&mut self, mut inputs: Vec<Input>, tick: Tick) -> Result<(), StartError> {
        let now = Instant::now();
        for input in &inputs {
            if let Input::Persisted { number } = input {
                while self.writes.pop_front_if(|(write, _)| *write <= *number).is_some() {}
            }
        }
        if tick == Tick::Due {
            inputs.extend(self.tick_inputs(now)?);
        }

        let mut out = mem::take(&mut self.outputs);
        let monotonic = saturating_cast::<u64>((now - self.start).as_micros());
        self.core.step(ClockReading { wall: (self.clock)(), monotonic }, inputs, &mut out)?;

        let mut leadership_changed = false;
        for output in out.drain(..) {
            leadership_changed |= matches!(output, Output::LeadershipChanged(_));
            if self.execute(output).is_none() {
                // The remaining outputs are dropped, so the core must not be executed again. Its
                // lock is still held.
                self.shared.inbox.close();
                return Ok(());
            }
        }
        self.outputs = out;

        if tick == Tick::Due {
            self.count_leaderless();
            self.last_tick = now;
        }
        if tick == Tick::Due || leadership_changed {
            self.publish();
        }
        Ok(())
    }

    /// Executes an output; `None` if the responsible thread has exited, as the replica is stopping
    /// then. Apply jobs are only queued here, and are executed after this step.
    fn execute(&mut self, output: Output) -> Option<()> {
        match output {
            Output::Persist { number, batch } => {
                self.writes.push_back((number, Instant::now()));
                self.writer.send(WriteJob::Write { number, batch }).ok()?;
            }
            Output::Compact { through } => self.writer.send(WriteJob::Compact { through }).ok()?,
            Output::Send { to, lane, payload } => self.send(to, lane, payload),
            Output::StoreIncarnation(number) => {
                self.writer.send(WriteJob::StoreIncarnation(number)).ok()?;
            }
            Output::Apply { entries, own } => {
                self.shared.apply_jobs.put(ApplyJob::Apply { entries, own });
            }
            Output::Install { meta } => self.shared.apply_jobs.put(ApplyJob::Install(meta)),
            Output::BuildSnapshot { conf, ticket } => {
                self.shared.apply_jobs.put(ApplyJob::Snapshot { conf, ticket });
            }
            Output::ReadAt { ticket, index } => {
                let shared = &self.shared;
                shared.reads.complete_at_index(ticket, index, || {
                    let published = shared.published();
                    (published.index, published)
                });
            }
            Output::ProposalDropped { sequence, sent } => {
                let error = if sent {
                    ProposeError::MayBeDone(MayBeDone::Timeout)
                } else {
                    ProposeError::NotDone(NotDone::NoLeader)
                };
                self.shared.proposals.complete([(sequence, Err(error))]);
            }
            Output::ProposalRejected { sequence } => {
                let error = ProposeError::NotDone(NotDone::DiskFull);
                self.shared.proposals.complete([(sequence, Err(error))]);
            }
            Output::SendChunks { to, transfer, index, first, count } => {
                let job = SnapshotJob::Send { to, transfer, index, first, count };
                self.snapshot_worker.send(job).ok()?;
            }
            Output::ReceiveSnapshot { from, transfer, meta } => {
                self.snapshot_worker.send(SnapshotJob::Receive { from, transfer, meta }).ok()?;
            }
            Output::StoreChunk { from, transfer, last, data } => {
                self.snapshot_worker
                    .send(SnapshotJob::Store { from, transfer, last, data })
                    .ok()?;
            }
            Output::LeadershipChanged(leadership) => self.set_leadership(leadership),
            Output::MembershipApplied { sequence, outcome } => {
                self.complete_membership_request(sequence, &outcome);
            }
            Output::MembershipChanged { record, .. } => self.publish_record(record)?,
            Output::CloseSessions { at, replicas } => {
                self.shared.apply_jobs.put(ApplyJob::Retire { at, replicas });
            }
            Output::RemovalsPersisted => self.set_peers(self.core.record()),
            Output::Removed => {
                let reason = StartError::Removed.to_string();
                self.shared.stop(ReplicaExit { exit_code: EXIT_REMOVED, reason });
                return None;
            }
        }
        Some(())
    }

    /// Passes a changed group record on. Returns `None` if the log writer has exited.
    fn publish_record(&mut self, record: Arc<GroupRecord>) -> Option<()> {
        if record.formats != Formats::default() {
            let format = record.formats.group.max(record.formats.state);
            self.writer.send(WriteJob::RaiseFormat(format)).ok()?;
        }
        // A later start then needs no older rules, and can serve without a leader.
        if record.formats != self.shared.record.borrow().formats {
            self.shared.inbox.push(Input::SaveSnapshot { ticket: 0 });
        }

        // Flush first: removed members must still receive the reason for their disconnection.
        self.peers.flush(mem::take(&mut self.unflushed_lanes));
        self.set_peers(&record);
        self.gauges.set_members(&record);
        self.shared.record.send_replace(record);
        Some(())
    }

    fn set_peers(&self, record: &GroupRecord) {
        self.peers.set_members(self.shared.member_list(record, self.core.persisted_removals()));
    }

    fn complete_membership_request(&self, sequence: u64, outcome: &MembershipOutcome) {
        let core = self.core.status();
        let reply = outcome.encode();
        let time = self.shared.published.load().time;
        let applied = Applied { index: core.commit, term: core.leadership.term, time, reply };
        self.shared.proposals.complete([(sequence, Ok(applied))]);
    }

    /// The inputs of a tick, depending on the state of the disk.
    fn tick_inputs(&mut self, now: Instant) -> Result<Vec<Input>, StartError> {
        let since = self.writes.front().map_or(Duration::ZERO, |(_, began)| now - *began);
        let stalled = self.stall.stall_duration(now - self.start, since);
        let leads = self.shared.leadership.borrow().role == RaftRole::Leader;
        let advice = StallAction::after(stalled, leads);
        if advice != self.stall_action && advice != StallAction::Continue {
            tracing::warn!(?advice, "slow disk: write-ahead log sync took {stalled:?}");
        }
        self.stall_action = advice;
        if advice == StallAction::Exit {
            return Err(StartError::DiskHangs(stalled));
        }

        let low = self.shared.disk_low.load(Ordering::Relaxed);
        let full = self.shared.disk_full.load(Ordering::Relaxed);
        Ok(advice.inputs(DiskHealth::new(stalled, low, full)))
    }

    fn send(&mut self, to: ReplicaId, lane: Lane, payload: Bytes) {
        match self.peers.queue(to, lane, payload) {
            Ok(()) => {
                self.blocked_lanes.remove(&(to, lane));
                self.unflushed_lanes.insert((to, lane));
            }
            // Reported once per lane: reports for each message would keep the peer from catching
            // up.
            Err(SendError::QueueFull(_) | SendError::NotConnected(_))
                if self.blocked_lanes.insert((to, lane)) =>
            {
                self.shared.inbox.put([Input::PeerDown(to)]);
            }
            Err(error) => tracing::trace!(peer = %to, %error, "cannot send message to peer"),
        }
    }

    fn set_leadership(&mut self, leadership: Leadership) {
        tracing::info!(
            term = leadership.term,
            leader = leadership.leader.map(|id| id.to_string()),
            role = ?leadership.role,
            "leadership changed"
        );
        self.shared.leadership.send_replace(leadership);
        if leadership.leader.is_some() {
            let previous_term = self.last_led_term.replace(leadership.term);
            if previous_term.is_some_and(|term| term != leadership.term) {
                metrics::counter!("muster_raft_leader_changes_total").increment(1);
            }
            self.leaderless_ticks = 0;
            self.shared.leaderless.store(false, Ordering::Relaxed);
        }
    }

    fn count_leaderless(&mut self) {
        if self.shared.leadership.borrow().leader.is_none() {
            self.leaderless_ticks += 1;
            self.gauges.count_leaderless(self.tick);
            let election = self.shared.status.load().core.timeouts.election;
            if self.leaderless_ticks > u64::from(election) * LEADERLESS_TIMEOUTS {
                self.shared.leaderless.store(true, Ordering::Relaxed);
            }
        }
    }

    fn publish(&mut self) {
        let core = self.core.status();
        if let Some(ticks) = core.ticks_since_leader_contact {
            let ago = self.tick * saturating_cast::<u32>(ticks);
            self.last_leader_contact = self.last_tick.checked_sub(ago).or(self.last_leader_contact);
        }
        if core.timeouts != self.shared.status.load().core.timeouts {
            let TimeoutTicks { election, heartbeat } = core.timeouts;
            let election = self.tick * election;
            let heartbeat = self.tick * heartbeat;
            tracing::info!(?election, ?heartbeat, "raft timeouts changed");
        }

        self.gauges.set(&core, self.shared.published.load().index, self.tick);
        self.shared.status.store(Arc::new(TimedCoreStatus {
            core,
            last_tick: self.last_tick,
            last_leader_contact: self.last_leader_contact,
        }));
    }
}
