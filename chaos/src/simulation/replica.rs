//! One replica: its persistent parts, and its current process.

use muster_cluster::core::CommandProperties;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use muster_cluster::client_sessions::ReplicatedState;
use muster_cluster::core::{Core, Input, Leadership, Payload, Proposal};
use muster_cluster::disk::{DiskSpace, DiskSpaceMonitor};
use muster_cluster::impairment::Impairment;
use muster_cluster::log::{EntryId, FileLog, LogBatch, LogEntry};
use muster_cluster::pending::{
    AdmittedProposal, PendingProposals, PendingRequests, ProposalResult,
};
use muster_cluster::snapshot::{FileSnapshots, SnapshotMeta, SnapshotReceiver};
use muster_cluster::stall::StallMonitor;
use muster_cluster::state_machine::StateMachine;
use muster_cluster::types::{ReplicaId, RequestId};
use muster_replica::Machine;
use muster_system::saturating_cast;
use tokio::sync::oneshot;

use crate::checks::log_model::{DiskLogModel, LogModel};
use crate::checks::monotonicity::HighestValues;
use crate::simulation::disk::Disk;
use crate::simulation::event_queue::Micros;
use crate::simulation::hash::StableHasher;
use crate::simulation::network::NodeIndex;
use crate::simulation::simulator::ProcessEvent;
use crate::simulation::snapshot_folder::SimulatedFolder;

#[expect(clippy::struct_excessive_bools, reason = "independent conditions, in any combination")]
pub(crate) struct Replica {
    pub(crate) disk: Disk,
    /// Holds the watermark file of the log.
    pub(crate) watermark: Disk,
    pub(crate) log_model: DiskLogModel,
    pub(crate) folder: SimulatedFolder,
    /// Free disk space as reported to the process.
    pub(crate) free_space: DiskSpace,
    /// Acknowledged data on its disk may have been corrupted.
    pub(crate) may_be_corrupt: bool,
    /// It detected the corruption and does not start again.
    pub(crate) is_corrupt: bool,
    /// The incarnation with which its process has started.
    pub(crate) incarnation: u64,
    pub(crate) stored_incarnation: u64,
    pub(crate) highest_values: HighestValues,
    /// Offset of the wall clock, microseconds.
    pub(crate) clock_offset: i64,
    /// Drift of all clocks, parts per million.
    pub(crate) clock_drift: i64,
    /// Writes do not complete before this time.
    pub(crate) stalled_until: Micros,
    /// Each write takes an additional second.
    pub(crate) has_slow_disk: bool,
    /// The problems that its application reports.
    pub(crate) impairment: Impairment,
    /// Number of further crashes right after the start.
    pub(crate) crashes_left: u64,
    pub(crate) is_paused: bool,
    pub(crate) resumed_at: Micros,
    /// Events of a paused process.
    pub(crate) delayed_events: VecDeque<ProcessEvent>,
    pub(crate) process: Option<Process>,
}

impl Replica {
    pub(crate) fn new(clock_offset: i64, clock_drift: i64) -> Self {
        Self {
            disk: Disk::default(),
            watermark: Disk::default(),
            log_model: DiskLogModel::default(),
            folder: SimulatedFolder::default(),
            free_space: EMPTY_DISK,
            may_be_corrupt: false,
            is_corrupt: false,
            incarnation: 0,
            stored_incarnation: 0,
            highest_values: HighestValues::default(),
            clock_offset,
            clock_drift,
            stalled_until: 0,
            has_slow_disk: false,
            impairment: Impairment::NONE,
            crashes_left: 0,
            is_paused: false,
            resumed_at: 0,
            delayed_events: VecDeque::new(),
            process: None,
        }
    }
}

pub(crate) const EMPTY_DISK: DiskSpace = DiskSpace { available: 50 << 30, total: 100 << 30 };

#[derive(Debug)]
pub(crate) enum LogWriterJob {
    Persist { number: u64, batch: LogBatch },
    Compact(EntryId),
}

#[derive(Debug)]
pub(crate) enum ApplierJob {
    Entries {
        entries: Vec<LogEntry>,
        own: BTreeSet<u64>,
    },
    Install(SnapshotMeta),
    /// The entry at this index removes these replicas.
    CloseSessions(u64, Vec<ReplicaId>),
    /// Save a snapshot of the state with this configuration.
    SaveSnapshot(Bytes),
}

/// An operation whose client waits for a response.
pub(crate) struct PendingOperation<T> {
    pub(crate) operation: u64,
    pub(crate) response: oneshot::Receiver<T>,
}

/// What a read returns: the applied index and the state.
pub(crate) type ReadResult = (u64, <Machine as StateMachine>::View);

/// The volatile part of a replica, which production keeps in threads and memory.
pub(crate) struct Process {
    pub(crate) core: Core,
    pub(crate) store: FileLog,
    pub(crate) snapshots: FileSnapshots,
    pub(super) watch: DiskSpaceMonitor,
    /// Result of the last check of the free disk space.
    pub(crate) is_disk_low: bool,
    pub(crate) is_disk_full: bool,
    pub(crate) stall: StallMonitor,
    pub(crate) started_at: Micros,
    /// Submitted writes and their start times.
    pub(super) write_times: VecDeque<(u64, Micros)>,
    pub(crate) machine: ReplicatedState<Machine>,
    pub(crate) applied: u64,
    pub(crate) leadership: Leadership,
    /// The time of its last change.
    pub(crate) leadership_since: Micros,
    /// The log in the core's memory.
    pub(crate) core_log: LogModel,
    pub(crate) writer_jobs: VecDeque<LogWriterJob>,
    /// Length of the prefix of `writer_jobs` that the current write covers.
    pub(crate) jobs_in_write: usize,
    /// Number of the current write.
    pub(super) write_number: u64,
    pub(crate) applier_jobs: VecDeque<ApplierJob>,
    pub(super) is_applying: bool,
    /// Inputs not processed by the core yet.
    pub(super) inputs: Vec<Input>,
    pub(crate) new_proposals: Vec<Proposal>,
    /// Pending requests, as in production.
    pub(super) proposals: PendingProposals,
    pub(crate) tickets: PendingRequests<ReadResult>,
    /// By sequence.
    pub(crate) writes: BTreeMap<u64, PendingOperation<ProposalResult>>,
    /// By ticket.
    pub(crate) reads: BTreeMap<u64, PendingOperation<ReadResult>>,
    /// The newest snapshot that this process wrote or received.
    pub(crate) newest_snapshot: Option<SnapshotMeta>,
    pub(super) snapshots_busy_until: Micros,
    /// By receiver: the current transfer and its chunks.
    pub(super) outgoing_transfers: BTreeMap<ReplicaId, (u64, Arc<Vec<Bytes>>)>,
    pub(super) incoming_transfer: Option<(ReplicaId, u64, SnapshotReceiver)>,
}

pub(crate) fn replica_id(node: NodeIndex) -> ReplicaId {
    ReplicaId(node as u64 + 1)
}

pub(crate) fn node_of(id: ReplicaId) -> NodeIndex {
    saturating_cast::<usize>(id.0.saturating_sub(1))
}

pub(crate) fn hash_chunks(chunks: impl Iterator<Item = Bytes>) -> u64 {
    let mut fold = StableHasher::new();
    for chunk in chunks {
        fold.add_bytes(&chunk);
    }
    fold.finish()
}

impl Replica {
    /// Whether an injected disk fault caused an error since the last call.
    pub(super) fn take_disk_error(&self) -> bool {
        let log = self.disk.take_error();
        self.folder.take_error() || log
    }

    /// Ends all disk faults. Corrupted data stays corrupted.
    pub(crate) fn end_disk_faults(&mut self) {
        self.disk.end_faults();
        self.folder.end_faults();
        self.free_space = EMPTY_DISK;
        self.stalled_until = 0;
    }
}

impl Process {
    pub(crate) fn check_disk_space(&mut self, space: DiskSpace) {
        self.is_disk_low = self.watch.update(space) == muster_cluster::disk::DiskSpaceState::Low;
        self.is_disk_full = self.watch.is_full();
    }

    /// Queues a client's command as a proposal; `None` if too many requests are pending.
    pub(crate) fn add_proposal(
        &mut self,
        operation: u64,
        (replica, incarnation): (ReplicaId, u64),
        command: Bytes,
        properties: CommandProperties,
    ) -> Option<RequestId> {
        let admitted = self.proposals.admit(command.len()).ok()?;
        let AdmittedProposal { sequence, lowest_pending, result: told } = admitted;
        let request = RequestId { replica, incarnation, sequence };
        self.writes.insert(sequence, PendingOperation { operation, response: told });
        let payload = Payload::Command(command);
        self.new_proposals.push(Proposal { sequence, lowest_pending, payload, properties });
        Some(request)
    }

    /// Completes a write; returns its operation and the response, if a client waits for it.
    pub(crate) fn complete_write(
        &mut self,
        sequence: u64,
        answer: ProposalResult,
    ) -> Option<(u64, ProposalResult)> {
        self.proposals.complete([(sequence, answer)]);
        let PendingOperation { operation, response: mut told } = self.writes.remove(&sequence)?;
        Some((operation, told.try_recv().ok()?))
    }

    /// Releases the reads up to `ticket`: they can be served once `index` is applied.
    pub(super) fn release_reads(&self, ticket: u64, index: u64) {
        self.tickets.complete_at_index(ticket, index, || {
            (self.applied, (self.applied, self.machine.machine().view()))
        });
    }

    /// The reads that the applied state can serve, and their responses.
    pub(crate) fn take_served_reads(&mut self) -> Vec<(u64, ReadResult)> {
        let Process { tickets, machine, applied, reads, .. } = self;
        tickets.notify_index(*applied, || (*applied, machine.machine().view()));
        let mut served = Vec::new();
        reads.retain(|_, asked| match asked.response.try_recv() {
            Ok(seen) => {
                served.push((asked.operation, seen));
                false
            }
            Err(_) => true,
        });
        served
    }
}
