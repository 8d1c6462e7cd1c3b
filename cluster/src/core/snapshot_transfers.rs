//! Transfers snapshots between replicas. The receiver requests chunks as it stores them; raft gets
//! the snapshot only when all of it is persisted at the receiver. An interrupted transfer continues
//! at the first missing chunk when the same snapshot is offered again.
//!
//! Each side repeats its own messages. An offer is easily lost, because raft asks for it as soon as a
//! broken connection has ended the previous transfer.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft::eraftpb::Message;

use super::io::Output;
use super::message::{
    ChunkRequest, Kind, PeerMessage, SnapshotChunk, SnapshotOffer, SnapshotResult,
};
use crate::net::Lane;
use crate::snapshot::SnapshotMeta;
use crate::types::ReplicaId;

/// Number of requested chunks in flight.
const WINDOW: u64 = 4;
/// Election timeouts without progress after which the sender aborts a transfer.
pub(super) const ABORT_TIMEOUTS: u64 = 30;
/// Election timeouts without progress after which the receiver requests the missing chunks again.
/// The time doubles with each attempt, as a slow link delivers them all in the end.
pub(super) const RETRY_TIMEOUTS: u64 = 3;

/// A snapshot that a peer offers.
#[derive(Clone)]
pub(super) struct Offer {
    pub(super) from: ReplicaId,
    pub(super) transfer: u64,
    pub(super) meta: SnapshotMeta,
    /// For raft, once the snapshot is persisted.
    pub(super) message: Message,
}

/// Why this replica offers a snapshot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OfferCause {
    /// This replica leads, and raft has found that the peer needs a snapshot.
    Raft,
    /// The peer has sent [`Kind::SnapshotRequest`] to this follower.
    PeerRequest,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TransferOutcome {
    /// The receiver has persisted the snapshot, or no longer needs it.
    Done,
    Failed,
}

impl TransferOutcome {
    /// Converts the field `ok` of a message or an input.
    pub(super) fn from_ok(ok: bool) -> Self {
        if ok { Self::Done } else { Self::Failed }
    }
}

struct Sending {
    transfer: u64,
    index: u64,
    last_active_tick: u64,
    /// The encoded offer, until the receiver has answered it.
    unanswered_offer: Option<Bytes>,
}

struct Receiving {
    /// The latest offer of this snapshot.
    offer: Offer,
    /// Sender and transfer of the first offer, by which the driver knows the file.
    file: (ReplicaId, u64),
    next: u64,
    requested: u64,
    last_active_tick: u64,
    /// Repeated requests of this transfer.
    retries: u32,
    /// All chunks are received; syncing them may take any time.
    is_syncing: bool,
}

impl Receiving {
    fn request(&self, first: u64, count: u64) -> Output {
        chunk_request(self.offer.from, self.offer.transfer, first, count)
    }

    fn request_missing(&self) -> Output {
        self.request(self.next, if self.is_syncing { 0 } else { self.requested - self.next })
    }
}

#[derive(Default)]
pub(super) struct SnapshotTransfers {
    started: u64,
    sending: BTreeMap<ReplicaId, Sending>,
    receiving: Option<Receiving>,
}

impl SnapshotTransfers {
    /// Transfer ids of different incarnations differ.
    pub(super) fn new(incarnation: u64) -> Self {
        Self { started: incarnation << 24, ..Self::default() }
    }

    pub(super) fn offer(
        &mut self,
        to: ReplicaId,
        meta: &SnapshotMeta,
        raft: Bytes,
        cause: OfferCause,
        tick: u64,
        out: &mut Vec<Output>,
    ) {
        self.started += 1;
        let is_requested = cause == OfferCause::PeerRequest;
        let offer = SnapshotOffer { is_requested, ..SnapshotOffer::new(self.started, meta, raft) };
        let payload = PeerMessage::payload(Kind::SnapshotOffer(offer));
        let sending = Sending {
            transfer: self.started,
            index: meta.index,
            last_active_tick: tick,
            unanswered_offer: Some(payload.clone()),
        };
        self.sending.insert(to, sending);
        out.push(Output::Send { to, lane: Lane::Bulk, payload });
    }

    pub(super) fn send_chunks(
        &mut self,
        from: ReplicaId,
        request: ChunkRequest,
        tick: u64,
        out: &mut Vec<Output>,
    ) {
        let Some(sending) = self.sending.get_mut(&from) else { return };
        if sending.transfer != request.transfer {
            return;
        }
        sending.last_active_tick = tick;
        sending.unanswered_offer = None;
        if request.count == 0 {
            // Only reports that the receiver is still writing.
            return;
        }
        out.push(Output::SendChunks {
            to: from,
            transfer: request.transfer,
            index: sending.index,
            first: request.first,
            count: request.count.min(WINDOW),
        });
    }

    /// The index of the snapshot, if this is the current transfer to the peer.
    pub(super) fn sending_index(&self, to: ReplicaId, transfer: u64) -> Option<u64> {
        self.sending.get(&to).filter(|it| it.transfer == transfer).map(|it| it.index)
    }

    /// Ends a transfer; returns whether it was the current one.
    pub(super) fn finish_sending(&mut self, from: ReplicaId, transfer: u64) -> bool {
        let is_current = self.sending_index(from, transfer).is_some();
        if is_current {
            self.sending.remove(&from);
        }
        is_current
    }

    /// Aborts the transfer to this peer; returns whether there was one.
    pub(super) fn abort_sending(&mut self, peer: ReplicaId) -> bool {
        self.sending.remove(&peer).is_some()
    }

    /// Aborts all transfers: after losing leadership, raft needs no reports.
    pub(super) fn abort_all_sending(&mut self) {
        self.sending.clear();
    }

    /// Aborts the transfers without progress and returns their receivers. A sender repeats its offer. A
    /// receiver requests lost chunks again, or reports that it is still syncing the snapshot.
    pub(super) fn tick(
        &mut self,
        tick: u64,
        election_ticks: u64,
        out: &mut Vec<Output>,
    ) -> Vec<ReplicaId> {
        let timeout = election_ticks * ABORT_TIMEOUTS;
        if let Some(receiving) = &mut self.receiving {
            let idle = tick - receiving.last_active_tick;
            let retry = (election_ticks * RETRY_TIMEOUTS) << receiving.retries;
            if receiving.is_syncing && idle >= timeout / 4 {
                receiving.last_active_tick = tick;
                out.push(receiving.request_missing());
            } else if !receiving.is_syncing && idle >= retry && retry < timeout {
                receiving.retries += 1;
                out.push(receiving.request_missing());
            }
        }

        for (&to, sending) in &self.sending {
            let is_due = (tick - sending.last_active_tick).is_multiple_of(election_ticks);
            if is_due && let Some(payload) = sending.unanswered_offer.clone() {
                out.push(Output::Send { to, lane: Lane::Bulk, payload });
            }
        }

        let timed_out: Vec<ReplicaId> = self
            .sending
            .iter()
            .filter(|(_, sending)| tick >= sending.last_active_tick + timeout)
            .map(|(peer, _)| *peer)
            .collect();
        self.sending.retain(|peer, _| !timed_out.contains(peer));
        timed_out
    }

    /// Whether a part of this snapshot is stored.
    pub(super) fn can_resume(&self, meta: &SnapshotMeta) -> bool {
        self.receiving.as_ref().is_some_and(|it| it.offer.meta == *meta && it.next > 0)
    }

    /// The number of chunks that have arrived, if this replica is receiving a snapshot.
    pub(super) fn received_chunks(&self) -> Option<u64> {
        self.receiving.as_ref().map(|receiving| receiving.next)
    }

    /// The tick of the last progress of a transfer from this peer; now, while it is synced.
    pub(super) fn last_progress(&self, from: ReplicaId, tick: u64) -> Option<u64> {
        let receiving = self.receiving.as_ref().filter(|it| it.offer.from == from)?;
        Some(if receiving.is_syncing { tick } else { receiving.last_active_tick })
    }

    pub(super) fn receive(&mut self, offer: Offer, tick: u64, out: &mut Vec<Output>) {
        let resumes = self.can_resume(&offer.meta);
        let receiving = if let Some(previous) = self.receiving.take()
            && resumes
        {
            Receiving { offer, last_active_tick: tick, retries: 0, ..previous }
        } else {
            let from = offer.from;
            let transfer = offer.transfer;
            out.push(Output::ReceiveSnapshot { from, transfer, meta: offer.meta.clone() });
            Receiving {
                offer,
                file: (from, transfer),
                next: 0,
                requested: WINDOW,
                last_active_tick: tick,
                retries: 0,
                is_syncing: false,
            }
        };
        out.push(receiving.request_missing());
        self.receiving = Some(receiving);
    }

    pub(super) fn store_chunk(
        &mut self,
        from: ReplicaId,
        chunk: SnapshotChunk,
        tick: u64,
        out: &mut Vec<Output>,
    ) {
        let Some(receiving) = &mut self.receiving else { return };
        let is_expected = receiving.offer.from == from
            && receiving.offer.transfer == chunk.transfer
            && receiving.next == chunk.number
            && receiving.next < receiving.requested
            && !receiving.is_syncing;
        if !is_expected {
            return;
        }

        receiving.next += 1;
        receiving.last_active_tick = tick;
        receiving.is_syncing = chunk.last;
        let (from, transfer) = receiving.file;
        out.push(Output::StoreChunk { from, transfer, last: chunk.last, data: chunk.data });
    }

    pub(super) fn request_next_chunk(
        &mut self,
        from: ReplicaId,
        transfer: u64,
        tick: u64,
        out: &mut Vec<Output>,
    ) {
        let Some(receiving) = &mut self.receiving else { return };
        if receiving.file == (from, transfer) {
            out.push(receiving.request(receiving.requested, 1));
            receiving.requested += 1;
            receiving.last_active_tick = tick;
        }
    }

    /// Ends a transfer, and returns its offer.
    pub(super) fn finish_receiving(
        &mut self,
        from: ReplicaId,
        transfer: u64,
        outcome: TransferOutcome,
        out: &mut Vec<Output>,
    ) -> Option<Offer> {
        let offer = self.receiving.take_if(|receiving| receiving.file == (from, transfer))?.offer;
        out.push(result_message(offer.from, offer.transfer, outcome));
        Some(offer)
    }
}

pub(super) fn result_message(to: ReplicaId, transfer: u64, outcome: TransferOutcome) -> Output {
    let ok = outcome == TransferOutcome::Done;
    Output::control(to, Kind::SnapshotResult(SnapshotResult { transfer, ok }))
}

pub(super) fn chunk_request(to: ReplicaId, transfer: u64, first: u64, count: u64) -> Output {
    Output::control(to, Kind::ChunkRequest(ChunkRequest { transfer, first, count }))
}
