//! The Raft core of one replica: deterministic, without threads, clocks, sockets or files. It has
//! two drivers: the threads of [`crate::group`] and the simulator.
//!
//! ```text
//!            inputs of one step                        outputs, in order
//!  tick ────────┐                              ┌─▶ Persist ──▶ log writer ──▶ Persisted ─┐
//!  messages ────┤   ┌──────────────────────┐   ├─▶ Send ─────▶ peers                     │
//!  proposals ───┼──▶│ proposals  ┐         ├───┼─▶ Apply ────▶ applier ─────▶ Applied ───┤
//!  reads ───────┤   │ reads      ┼ RawNode │   ├─▶ ReadAt ───▶ waiting readers           │
//!  completions ─┘   │ transfers  ┘         │   └─▶ BuildSnapshot, chunks, Compact        │
//!        ▲          └──────────────────────┘                                             │
//!        └───────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Acknowledgements and votes are held back until the writes that they refer to are persisted. A
//! leader sends appends immediately, unless its own term is not persisted yet: a single voter that
//! crashed then would lead the same term twice.

mod append_probes;
mod append_window;
mod clock;
mod commit_notices;
mod config;
mod contacts;
mod formats;
mod incarnation;
mod io;
mod leadership_transfer;
mod log_time;
mod logger;
mod longer_log;
mod membership;
mod membership_controller;
pub mod message;
mod message_filter;
mod placement;
mod promotion;
mod proposals;
mod raft_conf;
mod raft_storage;
mod reads;
mod ready;
mod recover;
mod round_trips;
mod snapshot_sources;
mod snapshot_transfers;
mod snapshots;
mod status;
mod step_down;
#[cfg(test)]
mod tests;
mod timers;

use std::collections::BTreeMap;

pub use append_window::APPEND_WINDOW_BYTES;
use append_window::AppendWindows;
use bytes::Bytes;
use clock::GroupClock;
use commit_notices::CommitNotices;
pub use config::{CoreConfig, MembershipPolicy, SnapshotPolicy};
pub use contacts::Contact;
use contacts::Contacts;
use incarnation::Incarnation;
pub use io::{CommandProperties, Input, Leadership, Output, Payload, Proposal, RaftRole};
use longer_log::LongerLog;
use membership::MembershipState;
pub use membership::last_conf;
use membership_controller::MembershipController;
use message::{Kind, PeerMessage};
use message_filter::{FilterContext, FilterResult};
use muster_hooks::{buggify, mutant};
pub use promotion::{NotReady, PromotionBlocker};
use proposals::ProposalQueue;
use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType};
use raft::{RawNode, SnapshotStatus, StateRole};
use raft_storage::RaftStorage;
use reads::ReadQueue;
use ready::PendingWrites;
pub use recover::reconcile;
use round_trips::RoundTrips;
use snapshot_sources::SnapshotSources;
use snapshot_transfers::{SnapshotTransfers, TransferOutcome};
use snapshots::SnapshotState;
pub use status::{CoreStatus, MemberStatus};
use step_down::QuorumWatch;
use timers::RAFT_ELECTION_UNITS;
pub use timers::TimeoutTicks;

use crate::client_sessions;
use crate::disk::DiskHealth;
use crate::impairment::Impairment;
use crate::links::LinkTable;
use crate::log::LoadedLog;
pub use crate::members::Formats;
use crate::members::StoredConf;
use crate::snapshot::SnapshotMeta;
use crate::types::{ClockReading, ReplicaId, Timestamp};

/// Bytes that may wait for the applier; beyond this a follower drops appends.
const MAX_BACKLOG_BYTES: u64 = 256 << 20;
const MAX_BACKLOG_JOBS: usize = 4096;

#[derive(Debug, thiserror::Error)]
pub enum CoreError {
    /// Log and snapshot on disk are inconsistent.
    #[error("{0}; replace this replica under a new id")]
    Corrupt(String),
    #[error(
        "this replica acknowledged the log up to {acknowledged}, but has it only up to {last}: its \
         disk lost data; replace it under a new id"
    )]
    LostLog {
        /// The index that the leader knows to be acknowledged.
        acknowledged: u64,
        last: u64,
    },
    #[error(
        "the leader is missing committed entry {index}: a majority of the replicas were restored \
         from older disk snapshots, and {HAS_NEWER_DATA}; follow the runbook \"Restored volumes\""
    )]
    AheadOfGroup {
        /// The first index at which the logs are known to differ.
        index: u64,
    },
    #[error("the data directory has the voters {stored:?}, but the settings have {given:?}")]
    VoterMismatch {
        /// Ids in the data folder.
        stored: Vec<u64>,
        given: Vec<u64>,
    },
    /// A newer release wrote the entry; skipping it would make the replicas diverge.
    #[error("entry {index} is unknown to this release; upgrade this replica")]
    UnknownEntry {
        /// Index of the entry.
        index: u64,
    },
    #[error(
        "the group uses the formats {needed}, but this release supports only {supported}; upgrade \
         this replica"
    )]
    UnsupportedFormats {
        needed: Formats,
        /// The formats that this release supports.
        supported: Formats,
    },
    #[error(
        "replica {0} was removed from its group; its data is kept, but its id cannot be reused"
    )]
    Removed(ReplicaId),
    #[error("raft rejected its configuration: {0}")]
    Raft(#[from] raft::Error),
    #[error("cannot decode the stored configuration of the group: {0}")]
    InvalidStoredConf(#[from] prost::DecodeError),
}

/// Identifies [`CoreError::AheadOfGroup`] in the reason of an exit, whose code it shares with damaged data.
pub const HAS_NEWER_DATA: &str = "this data folder is newer";

pub struct Core {
    config: CoreConfig,
    node: RawNode<RaftStorage>,
    membership: MembershipState,
    controller: MembershipController,
    unpersisted_conf: Option<Bytes>,
    ticks: u64,
    /// Number of campaigns, so that consecutive election timeouts differ.
    campaigns: u64,
    campaigns_at_last_leader: u64,
    writes: PendingWrites,
    append_windows: AppendWindows,
    commit_notices: CommitNotices,
    incarnation: Incarnation,
    proposals: ProposalQueue,
    reads: ReadQueue,
    transfers: SnapshotTransfers,
    sources: SnapshotSources,
    round_trips: RoundTrips,
    snapshots: SnapshotState,
    leadership: Leadership,
    last_contacts: BTreeMap<ReplicaId, u64>,
    contacts: Contacts,
    suspected_leader: Option<ReplicaId>,
    disk: DiskHealth,
    impairment: Impairment,
    links: LinkTable,
    quorum_watch: QuorumWatch,
    /// A leader that has stepped down does not campaign before this tick.
    abstains_until: u64,
    longer_log: LongerLog,
    dropped_messages: u64,
    clock: GroupClock,
    now: ClockReading,
    /// Ticks since the leader last received a message of this replica, as the leader last reported.
    ticks_without_leader_contact: u64,
    missing_entries: u64,
}

impl Core {
    /// Starts from the stored state. `log` is the result of [`reconcile`]; `snapshot` is the newest
    /// one, which the applier has loaded already.
    pub fn new(
        config: CoreConfig,
        log: LoadedLog,
        snapshot: Option<SnapshotMeta>,
    ) -> Result<Self, CoreError> {
        let membership = MembershipState::new(&config, &log, snapshot.as_ref())?;
        if membership.record.tombstones.contains_key(&config.me) {
            return Err(CoreError::Removed(config.me));
        }

        let stored = StoredConf { conf: membership.conf.clone(), record: None };
        let unpersisted_conf = log.conf.is_none().then(|| stored.encode());
        let applied = snapshot.as_ref().map_or(0, |meta| meta.index);
        let proposals = initial_proposal_queue(&log, snapshot.as_ref());
        let storage = RaftStorage::new(log, &membership.conf, snapshot);
        let node = RawNode::new(&raft_config(&config, applied), storage, &logger::logger())?;

        let core = Self {
            membership,
            controller: MembershipController::default(),
            unpersisted_conf,
            ticks: 0,
            campaigns: 0,
            campaigns_at_last_leader: 0,
            writes: PendingWrites::new(
                node.raft.term,
                node.raft.vote,
                node.raft.raft_log.committed,
            ),
            append_windows: AppendWindows::new(config.append_window_bytes),
            commit_notices: CommitNotices::default(),
            incarnation: Incarnation::new(config.incarnation),
            proposals,
            reads: ReadQueue::new(&config),
            transfers: SnapshotTransfers::new(config.incarnation),
            sources: SnapshotSources::default(),
            round_trips: RoundTrips::default(),
            snapshots: SnapshotState::new(applied),
            leadership: Leadership { term: node.raft.term, ..Leadership::default() },
            last_contacts: BTreeMap::new(),
            contacts: Contacts::default(),
            suspected_leader: None,
            disk: DiskHealth::Healthy,
            impairment: Impairment::NONE,
            links: LinkTable::default(),
            quorum_watch: QuorumWatch::default(),
            abstains_until: 0,
            longer_log: LongerLog::default(),
            dropped_messages: 0,
            clock: GroupClock::default(),
            now: ClockReading::default(),
            ticks_without_leader_contact: 0,
            missing_entries: 0,
            node,
            config,
        };
        core.check_formats(core.membership.record.formats)?;
        Ok(core)
    }

    /// Handles all inputs since the last call and appends the outputs, which the driver must
    /// execute in order. After an error the replica must stop.
    pub fn step(
        &mut self,
        now: ClockReading,
        inputs: impl IntoIterator<Item = Input>,
        out: &mut Vec<Output>,
    ) -> Result<(), CoreError> {
        let mut ticked = false;
        self.now = now;
        for input in inputs {
            if self.membership.is_removed {
                return Ok(());
            }
            ticked |= matches!(input, Input::Tick);
            self.handle_input(input, out)?;
        }

        let now = self.log_time();
        if ticked {
            self.send_log_time(now, out);
            self.run_membership_controller(now);
        }

        loop {
            self.flush(now, out);
            if self.membership.is_removed || !self.node.has_ready() {
                break;
            }
            self.handle_ready(out)?;
        }

        self.complete_own_removal(out);
        if !self.membership.is_removed {
            self.update_persisted_removals(out);
            self.start_due_snapshot(out);
        }
        Ok(())
    }

    fn handle_input(&mut self, input: Input, out: &mut Vec<Output>) -> Result<(), CoreError> {
        match input {
            Input::Tick if mutant!(TicksBurst) => {
                (0..self.election_ticks()).for_each(|_| self.tick(out));
            }
            Input::Tick => self.tick(out),
            Input::Disk(health) => self.disk = health,
            Input::Impairment(impairment) => self.impairment = impairment,
            Input::Links(links) => self.links = links,
            Input::Received { from, payload } => self.handle_payload(from, payload, out)?,
            Input::PeerUp(peer) => self.handle_peer_up(peer, out),
            Input::PeerDown(peer) => self.handle_peer_down(peer),
            Input::PeerStored { index } => self.note_longer_log(index),
            Input::Propose(batch) => {
                for proposal in batch {
                    self.incarnation.add(proposal, None);
                }
            }
            Input::ProposeConditional { after, proposal } => {
                self.incarnation.add(proposal, Some(after));
            }
            Input::CancelProposal { sequence } => {
                let sent = !self.incarnation.cancel(sequence) && self.proposals.cancel(sequence);
                out.push(Output::ProposalDropped { sequence, sent });
            }
            Input::SessionLoaded { incarnation } => self.incarnation.note_seen(incarnation),
            Input::IncarnationStored(number) => self.incarnation.note_stored(number),
            Input::Read { ticket } => self.reads.add(ticket),
            Input::Persisted { number } => self.persisted(number, out),
            Input::Applied { index } => {
                self.snapshots.applied(index);
                self.report_applied();
            }
            Input::SaveSnapshot { ticket } => self.snapshots.requested_ticket(ticket),
            Input::SnapshotSaved(meta) => self.snapshot_saved(meta, out),
            Input::SnapshotFailed => self.snapshots.save_failed(self.ticks),
            Input::SnapshotSize(bytes) => self.snapshots.set_size(bytes),
            Input::SnapshotUnreadable { to, transfer } => self.snapshot_unreadable(to, transfer),
            Input::ChunkStored { from, transfer } => {
                self.transfers.request_next_chunk(from, transfer, self.ticks, out);
            }
            Input::SnapshotReceived { from, transfer, ok } => {
                self.snapshot_received(from, transfer, TransferOutcome::from_ok(ok), out)?;
            }
            Input::TransferLeadership { to } => self.transfer_leadership(to, out),
            Input::RemovalReported => self.mark_removed(out),
        }
        Ok(())
    }

    fn handle_peer_up(&mut self, peer: ReplicaId, out: &mut Vec<Output>) {
        self.controller.reconnected_at(peer, self.ticks);
        self.clock.remove_peer_clock(peer);
        self.ping(peer, out);
        if self.node.raft.leader_id == peer.0 {
            self.proposals.tick(self.ticks, 0);
        }
    }

    fn handle_peer_down(&mut self, peer: ReplicaId) {
        self.node.report_unreachable(peer.0);
        self.round_trips.remove(peer);
        self.contacts.note_disconnected(peer);
        self.suspect_leader(peer);
        if self.transfers.abort_sending(peer) && !mutant!(ReportForgotten) {
            self.node.report_snapshot(peer.0, SnapshotStatus::Failure);
        }
    }

    fn flush(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        self.flush_waiting_proposals(out);

        let leads = self.node.raft.state == StateRole::Leader;
        let lacks_log_time = leads && !self.clock.is_known();
        let is_overloaded =
            self.is_overloaded() || self.membership.own_removal.is_some() || lacks_log_time;
        let mut input = proposals::FlushInput {
            node: &mut self.node,
            commit_notices: &mut self.commit_notices,
            now,
            tick: self.ticks,
            is_overloaded,
            is_disk_low: self.disk.is_low(),
            incarnation: self.incarnation.number(),
        };
        self.proposals.flush(&mut input, out);

        if mutant!(ReadUnconfirmed) && self.node.raft.state == StateRole::Leader {
            self.reads.serve_unconfirmed(self.node.raft.raft_log.committed, out);
        }
        let timeout = self.heartbeat_ticks() * 2;
        self.reads.flush(&mut self.node, self.ticks, timeout);
        self.commit_notices.flush(&mut self.node.raft);
    }

    fn tick(&mut self, out: &mut Vec<Output>) {
        self.ticks += 1;
        self.send_health_report(out);
        self.report_placement(out);
        self.probe_round_trips(out);
        let election = self.election_ticks();
        self.proposals.tick(self.ticks, election.div_ceil(2));
        for peer in self.transfers.tick(self.ticks, election, out) {
            if mutant!(ReportForgotten) {
                continue;
            }
            self.node.report_snapshot(peer.0, SnapshotStatus::Failure);
        }
        self.tick_snapshot_sources(out);

        let was_leader = self.node.raft.state == StateRole::Leader;
        if was_leader {
            self.step_down_if_useless();
        }
        self.tick_raft();
        if was_leader && self.node.raft.state != StateRole::Leader {
            self.announce_step_down(out);
        }
    }

    fn is_overloaded(&self) -> bool {
        self.snapshots.backlog_bytes() > MAX_BACKLOG_BYTES
            || self.snapshots.batches() > MAX_BACKLOG_JOBS
            || self.writes.len() > MAX_BACKLOG_JOBS
            || buggify!(Overloaded)
    }

    fn is_only_voter(&self) -> bool {
        let conf = &self.membership.conf;
        !conf.is_joint() && conf.voters.len() == 1 && conf.voters.contains(&self.config.me)
    }

    /// A replica must not campaign in these cases:
    ///
    /// 1. It installs a snapshot, and so cannot lead.
    /// 2. It has just stepped down as the leader.
    /// 3. Its log starts behind a snapshot that is not applied yet. Before a campaign, raft-rs
    ///    reads every entry after the applied index, which would fail.
    /// 4. It is the only voter and has pending writes. A single voter wins in the same call, for
    ///    which raft-rs requires an empty write queue.
    /// 5. It lets a peer with a longer log go first.
    fn cannot_campaign(&self) -> bool {
        self.snapshots.installing()
            || self.ticks < self.abstains_until
            || self.node.raft.raft_log.applied() + 1 < self.node.store().first()
            || (self.is_only_voter() && !self.writes.is_empty())
            || self.yields_to_longer_log()
    }

    fn handle_payload(
        &mut self,
        from: ReplicaId,
        payload: Bytes,
        out: &mut Vec<Output>,
    ) -> Result<(), CoreError> {
        if self.membership.record.tombstones.contains_key(&from) {
            self.dropped_messages += 1;
            return Ok(());
        }

        let kind = PeerMessage::from_payload(payload).ok().and_then(|message| message.kind);
        self.contacts.note_message(from, self.ticks);
        // A replica whose timers are stopped still responds to pings.
        if !matches!(kind, Some(Kind::Ping(_) | Kind::Pong(_))) {
            self.last_contacts.insert(from, self.ticks);
            self.suspected_leader.take_if(|suspect| *suspect == from);
        }
        let Some(kind) = kind else {
            self.dropped_messages += 1;
            return Ok(());
        };

        // An unknown sender may be a new leader that sends entries. Requests are accepted from
        // members only.
        let is_request = matches!(
            kind,
            Kind::Forward(_)
                | Kind::TransferLeader(_)
                | Kind::HealthReport(_)
                | Kind::Placement(_)
                | Kind::SnapshotRequest(_)
        );
        if is_request && !self.membership.record.members.contains_key(&from) {
            self.dropped_messages += 1;
            return Ok(());
        }

        self.handle_message(from, kind, out)
    }

    fn handle_message(
        &mut self,
        from: ReplicaId,
        kind: Kind,
        out: &mut Vec<Output>,
    ) -> Result<(), CoreError> {
        match kind {
            Kind::Raft(bytes) => match Message::parse_from_carllerche_bytes(&bytes) {
                Ok(message) if message.get_msg_type() != MessageType::MsgSnapshot => {
                    self.step_raft(from, message)?;
                }
                _ => self.dropped_messages += 1,
            },
            Kind::Forward(forward) => self.proposals.add_forwarded(from, forward),
            Kind::ForwardResponse(response) => {
                // Each process numbers its requests from 1, so a response to a previous one must be
                // ignored.
                if response.incarnation == self.incarnation.number() {
                    self.proposals.handle_response(&response, out);
                }
            }
            Kind::SnapshotOffer(offer) => self.handle_snapshot_offer(from, &offer, out)?,
            Kind::ChunkRequest(request) => {
                self.transfers.send_chunks(from, request, self.ticks, out);
            }
            Kind::SnapshotChunk(chunk) => self.transfers.store_chunk(from, chunk, self.ticks, out),
            Kind::SnapshotResult(result) => {
                self.finish_sending(from, result.transfer, TransferOutcome::from_ok(result.ok));
            }
            Kind::TransferLeader(request) => {
                if self.node.raft.state == StateRole::Leader {
                    self.transfer_leadership(request.target(), out);
                }
            }
            Kind::HealthReport(report) => self.handle_health_report(from, report),
            Kind::LogTime(time) => self.handle_log_time(from, time),
            Kind::Ping(sent_us) => self.handle_ping(from, sent_us, out),
            Kind::Pong(pong) => self.handle_pong(from, pong),
            Kind::Placement(report) => self.handle_placement(from, report.into()),
            Kind::SnapshotRequest(index) => self.handle_snapshot_request(from, index, out),
            Kind::SteppedDown(term) => self.handle_step_down(from, term),
        }
        Ok(())
    }

    fn step_raft(&mut self, from: ReplicaId, message: Message) -> Result<(), CoreError> {
        if matches!(
            message.get_msg_type(),
            MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse
        ) {
            self.contacts.note_response(from, self.ticks);
        }

        let context = FilterContext {
            is_writing: self.writes.has_data(),
            cannot_campaign: self.cannot_campaign() || self.is_only_voter(),
            is_overloaded: self.is_overloaded(),
        };
        match message_filter::filter(&self.node.raft, from, &message, context) {
            // An error only means that raft ignored the message.
            FilterResult::Accept => drop(self.node.step(message)),
            FilterResult::Drop => self.dropped_messages += 1,
            FilterResult::Stop(error) => return Err(error),
        }
        Ok(())
    }
}

/// An empty queue whose timestamps continue after the newest stored one.
fn initial_proposal_queue(log: &LoadedLog, snapshot: Option<&SnapshotMeta>) -> ProposalQueue {
    let mut proposals = ProposalQueue::default();
    if let Some(meta) = snapshot {
        proposals.observe_timestamp(meta.time);
    }
    for entry in &log.entries {
        if let Some(stamp) = client_sessions::context_timestamp(&entry.context) {
            proposals.observe_timestamp(stamp);
        }
    }
    proposals
}

fn raft_config(config: &CoreConfig, applied: u64) -> raft::Config {
    raft::Config {
        id: config.me.0,
        // See `timers`.
        election_tick: RAFT_ELECTION_UNITS,
        heartbeat_tick: RAFT_ELECTION_UNITS - 1,
        applied,
        // Small enough that raft does not prepare far more than the window admits.
        max_size_per_msg: config.append_window_bytes as u64 / 32,
        max_inflight_msgs: append_window::MESSAGES_MAX,
        check_quorum: !mutant!(NoPreVote),
        pre_vote: !mutant!(NoPreVote),
        min_election_tick: RAFT_ELECTION_UNITS,
        max_election_tick: RAFT_ELECTION_UNITS * 2,
        // Batching could exceed the maximum frame size; proposals are merged before.
        batch_append: false,
        // See `commit_notices`.
        skip_bcast_commit: true,
        max_uncommitted_size: 64 << 20,
        max_committed_size_per_ready: 4 << 20,
        ..raft::Config::default()
    }
}
