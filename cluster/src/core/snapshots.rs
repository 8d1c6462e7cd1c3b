//! When to save snapshots, how far they allow the log to be compacted, and how snapshots of other
//! replicas are installed.

use std::collections::VecDeque;

use bytes::Bytes;
use muster_hooks::{buggify, mutant};
use protobuf::Message as _;
use raft::eraftpb::{Entry, Message, MessageType};
use raft::{SnapshotStatus, StateRole};

use super::io::Output;
use super::message::SnapshotOffer;
use super::snapshot_transfers::{Offer, OfferCause, TransferOutcome, result_message};
use super::{Core, CoreError, raft_conf, raft_storage};
use crate::members::StoredConf;
use crate::snapshot::SnapshotMeta;
use crate::types::ReplicaId;

/// With a larger log, compaction does not wait for slow followers.
const MAX_LAG_BYTES: u64 = 256 << 20;

/// Up to this size, a snapshot costs less than the log entries that trigger it.
const SMALL_SNAPSHOT_BYTES: u64 = 2 << 20;

/// What an entry costs besides its bytes: up to a sector on disk, and about as much in memory.
const ENTRY_OVERHEAD_BYTES: u64 = 512;

/// Ticks between a failed snapshot and the next attempt.
const RETRY_TICKS: u64 = 200;

pub(super) struct SnapshotState {
    applied: u64,
    /// Batches that the applier has not reported yet: last index and size of each.
    applying: VecDeque<(u64, u64)>,
    backlog_bytes: u64,
    bytes_since_snapshot: u64,
    /// The size of the newest snapshot.
    size: u64,
    saved_index: u64,
    is_saving: bool,
    next_attempt_tick: u64,
    requested_ticket: Option<u64>,
    /// The snapshot that was passed to raft and that raft has not returned yet.
    received: Option<SnapshotMeta>,
    installing: Option<u64>,
}

impl SnapshotState {
    pub(super) fn new(applied: u64) -> Self {
        Self {
            applied,
            applying: VecDeque::new(),
            backlog_bytes: 0,
            bytes_since_snapshot: 0,
            size: 0,
            saved_index: applied,
            is_saving: false,
            next_attempt_tick: 0,
            requested_ticket: None,
            received: None,
            installing: None,
        }
    }

    pub(super) fn applied_index(&self) -> u64 {
        self.applied
    }

    pub(super) fn backlog_bytes(&self) -> u64 {
        self.backlog_bytes
    }

    pub(super) fn batches(&self) -> usize {
        self.applying.len()
    }

    pub(super) fn set_size(&mut self, bytes: u64) {
        self.size = bytes;
    }

    pub(super) fn is_saving(&self) -> bool {
        self.is_saving
    }

    pub(super) fn installing(&self) -> bool {
        self.installing.is_some()
    }

    pub(super) fn applying(&mut self, entries: &[Entry]) {
        let bytes = entries.iter().map(raft_storage::entry_size).sum();
        let last = entries.last().map_or(0, |entry| entry.index);
        self.applying.push_back((last, bytes));
        self.backlog_bytes += bytes;
    }

    pub(super) fn applied(&mut self, index: u64) {
        self.applied = self.applied.max(index);
        while let Some((_, bytes)) = self.applying.pop_front_if(|(last, _)| *last <= index) {
            self.backlog_bytes -= bytes;
            self.bytes_since_snapshot += bytes;
        }
        if self.installing.is_some_and(|installing| index >= installing) {
            self.installing = None;
        }
    }

    pub(super) fn install(&mut self, index: u64) {
        self.installing = Some(index);
        self.saved_index = index;
        self.bytes_since_snapshot = 0;
    }

    pub(super) fn take_received(&mut self, index: u64) -> Option<SnapshotMeta> {
        self.received.take_if(|meta| meta.index == index)
    }

    pub(super) fn requested_ticket(&mut self, ticket: u64) {
        self.requested_ticket = self.requested_ticket.max(Some(ticket));
    }

    pub(super) fn save_failed(&mut self, tick: u64) {
        self.is_saving = false;
        self.next_attempt_tick = tick + RETRY_TICKS;
    }
}

impl Core {
    /// Starts a snapshot if the policy or a request requires one and none is in progress.
    pub(super) fn start_due_snapshot(&mut self, out: &mut Vec<Output>) {
        let policy = self.config.snapshot;
        let peer_needs_newer = self.node.store().take_needs_newer_snapshot();
        let state = &mut self.snapshots;
        if peer_needs_newer && state.requested_ticket.is_none() {
            state.requested_ticket = Some(0);
        }

        let entries = state.applied.saturating_sub(state.saved_index);
        // So a snapshot costs at most about twice as much as the entries that it replaces.
        let cost = state.bytes_since_snapshot + entries * ENTRY_OVERHEAD_BYTES;
        let is_worth_it = cost >= state.size.saturating_sub(SMALL_SNAPSHOT_BYTES) / 2;
        let has_grown = (entries >= policy.every_entries && is_worth_it)
            || state.bytes_since_snapshot >= policy.every_bytes;
        let awaits_retry = self.ticks < state.next_attempt_tick;
        let is_due = has_grown || state.requested_ticket.is_some() || buggify!(SnapshotDue);
        if awaits_retry || state.is_saving || state.installing() || !is_due {
            return;
        }

        state.is_saving = true;
        state.bytes_since_snapshot = 0;
        let ticket = state.requested_ticket.take().unwrap_or(0);
        out.push(Output::BuildSnapshot { conf: self.membership.encode(), ticket });
    }

    /// Compacts the log after a local snapshot was persisted, except for entries that slow
    /// followers may need.
    pub(super) fn snapshot_saved(&mut self, meta: SnapshotMeta, out: &mut Vec<Output>) {
        self.snapshots.is_saving = false;
        let newest = self.node.store().newest_snapshot().map_or(0, |newest| newest.index);
        if meta.index < newest {
            return;
        }

        self.snapshots.saved_index = self.snapshots.saved_index.max(meta.index);
        let mut covered = meta.index.min(self.node.raft.raft_log.applied());
        if mutant!(CompactUnsaved) {
            covered = self.node.raft.raft_log.applied();
        }
        // The configuration was either encoded here, or validated when the snapshot was offered.
        let Ok(stored) = StoredConf::decode(&meta.conf) else { return };
        self.node.mut_store().set_newest_snapshot(meta, stored.conf);
        self.compact_log(covered, out);
    }

    /// Compacts the log at most up to `covered`. A leader keeps the entries that active followers
    /// lack, unless its log is too large.
    fn compact_log(&mut self, mut covered: u64, out: &mut Vec<Output>) {
        let raft = &self.node.raft;
        if raft.state == StateRole::Leader && self.node.store().bytes() < MAX_LAG_BYTES {
            for (_, peer) in raft.prs().iter().filter(|(id, _)| self.is_active(ReplicaId(**id))) {
                covered = covered.min(peer.matched);
            }
        }

        let policy = self.config.snapshot;
        let surplus =
            self.node.store().compactable(covered, policy.keep_entries, policy.keep_bytes);
        if let Some(through) = surplus {
            self.node.mut_store().compact(through);
            out.push(Output::Compact { through });
        }
    }

    /// Offers a peer the snapshot at `index`, which was the newest one when raft requested it.
    pub(super) fn offer_snapshot(
        &mut self,
        to: ReplicaId,
        index: u64,
        raft: Bytes,
        out: &mut Vec<Output>,
    ) {
        match self.node.store().newest_snapshot().filter(|meta| meta.index == index).cloned() {
            Some(meta) => self.transfers.offer(to, &meta, raft, OfferCause::Raft, self.ticks, out),
            // A newer snapshot was saved in the meantime: raft will request that one.
            None => self.node.report_snapshot(to.0, SnapshotStatus::Failure),
        }
    }

    /// Ends the transfer to a peer. After a failure, raft requests the newest snapshot for it.
    pub(super) fn finish_sending(
        &mut self,
        to: ReplicaId,
        transfer: u64,
        outcome: TransferOutcome,
    ) {
        if self.transfers.finish_sending(to, transfer) {
            let status = if outcome == TransferOutcome::Done {
                SnapshotStatus::Finish
            } else {
                SnapshotStatus::Failure
            };
            self.node.report_snapshot(to.0, status);
        }
    }

    /// Ends the transfer if there is a newer snapshot, or else saves one: raft would offer the
    /// unreadable one again at once. The receiver repeats its request in the meantime.
    pub(super) fn snapshot_unreadable(&mut self, to: ReplicaId, transfer: u64) {
        let Some(index) = self.transfers.sending_index(to, transfer) else { return };
        if self.node.store().newest_snapshot().is_some_and(|newest| newest.index > index) {
            self.finish_sending(to, transfer, TransferOutcome::Failed);
        } else {
            self.snapshots.requested_ticket(0);
        }
    }

    /// Requests an offered snapshot only if raft would install it.
    pub(super) fn handle_snapshot_offer(
        &mut self,
        from: ReplicaId,
        received: &SnapshotOffer,
        out: &mut Vec<Output>,
    ) -> Result<(), CoreError> {
        let Some(offer) = self.decode_offer(from, received) else {
            self.dropped_messages += 1;
            return Ok(());
        };
        if let Ok(StoredConf { record: Some(record), .. }) = StoredConf::decode(&offer.meta.conf) {
            self.check_formats(record.formats)?;
        }
        if offer.message.term < self.node.raft.term || self.snapshots.installing() {
            self.dropped_messages += 1;
            out.push(result_message(from, received.transfer, TransferOutcome::Failed));
            return Ok(());
        }

        let log = &self.node.raft.raft_log;
        let is_known =
            offer.meta.index < log.committed || log.match_term(offer.meta.index, offer.meta.term);
        if received.is_requested && is_known {
            out.push(result_message(from, received.transfer, TransferOutcome::Done));
            self.finish_fetch(from, TransferOutcome::Done, out);
        } else if received.is_requested {
            self.handle_requested_offer(offer, out);
        } else if is_known {
            out.push(result_message(from, received.transfer, TransferOutcome::Done));
            return self.step_raft(from, offer.message);
        } else {
            self.fetch_snapshot(offer, out);
        }
        Ok(())
    }

    /// Returns `None` unless the offer is for this group and agrees with the raft message in it.
    fn decode_offer(&self, from: ReplicaId, received: &SnapshotOffer) -> Option<Offer> {
        let message = Message::parse_from_carllerche_bytes(&received.raft).ok()?;
        let meta = received.meta()?;

        let metadata = message.get_snapshot().get_metadata();
        let is_valid = message.get_msg_type() == MessageType::MsgSnapshot
            && message.from == from.0
            && (metadata.index, metadata.term) == (meta.index, meta.term)
            && meta.group == self.config.group
            && StoredConf::decode(&meta.conf)
                .is_ok_and(|stored| stored.conf == raft_conf::from_raft(metadata.get_conf_state()));
        is_valid.then_some(Offer { from, transfer: received.transfer, meta, message })
    }

    pub(super) fn snapshot_received(
        &mut self,
        from: ReplicaId,
        transfer: u64,
        outcome: TransferOutcome,
        out: &mut Vec<Output>,
    ) -> Result<(), CoreError> {
        let Some(offer) = self.transfers.finish_receiving(from, transfer, outcome, out) else {
            return Ok(());
        };
        self.finish_fetch(offer.from, outcome, out);
        if outcome == TransferOutcome::Done {
            let Offer { meta, message, .. } = offer;
            self.snapshots.received = Some(meta);
            self.step_raft(ReplicaId(message.from), message)?;
            if self.node.snap().is_none() {
                self.snapshots.received = None;
            }
        }
        Ok(())
    }
}
