//! Fetches a snapshot from a nearby follower instead of a distant leader.
//!
//! ```text
//!  leader ── offer ──▶ receiver ── request ──▶ follower: saves a snapshot if its newest is older
//!                      receiver ◀── offer, chunks ──┘
//!  leader ◀── result, and the acknowledgement of raft
//! ```
//!
//! Raft gets the follower's snapshot as a message of the leader. That is correct if both are in the
//! same term: the follower has applied only entries that this leader has committed or inherited.
//!
//! A peer is a source only if its round trip is at most half of the leader's; if that transfer fails, the
//! leader sends the snapshot. A broken transfer resumes at the first missing chunk, unless the receiver has
//! restarted or the sender has a newer snapshot.

use std::collections::BTreeMap;

use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType};
use raft::{StateRole, Storage as _};

use super::message::Kind;
use super::round_trips::LOCAL_ROUND_TRIP_US;
use super::snapshot_transfers::{
    ABORT_TIMEOUTS, Offer, OfferCause, RETRY_TIMEOUTS, TransferOutcome, chunk_request,
    result_message,
};
use super::{Core, Output};
use crate::types::ReplicaId;

/// Election timeouts without progress after which the snapshot is fetched from the leader. The
/// follower may have to save it first.
const FALLBACK_TIMEOUTS: u64 = 15;

#[derive(Default)]
pub(super) struct SnapshotSources {
    /// Requests that this replica has not served yet.
    requests: BTreeMap<ReplicaId, PendingRequest>,
    fetch: Option<NearbyFetch>,
    /// A follower has failed as the source: the leader sends the next snapshot.
    has_failed: bool,
}

struct PendingRequest {
    /// The least index that is requested.
    index: u64,
    tick: u64,
}

struct NearbyFetch {
    /// The latest offer of the leader, which waits for the result.
    leader: Offer,
    source: ReplicaId,
    /// The least index that is requested.
    index: u64,
    started_tick: u64,
}

impl Core {
    /// Starts to fetch the snapshot that the leader offers, from the nearest source.
    pub(super) fn fetch_snapshot(&mut self, offer: Offer, out: &mut Vec<Output>) {
        let running = self.sources.fetch.take();
        if let Some(fetch) = running.filter(|it| it.leader.message.term == offer.message.term) {
            self.sources.fetch = Some(NearbyFetch { leader: offer, ..fetch });
            return;
        }
        let Some(source) = self.nearer_source(&offer) else {
            return self.transfers.receive(offer, self.ticks, out);
        };
        let index = offer.meta.index;
        out.push(Output::control(source, Kind::SnapshotRequest(index)));
        let started_tick = self.ticks;
        self.sources.fetch = Some(NearbyFetch { leader: offer, source, index, started_tick });
    }

    /// A member that keeps up and is at most half as far away as the leader.
    fn nearer_source(&self, offer: &Offer) -> Option<ReplicaId> {
        if self.sources.has_failed || self.transfers.can_resume(&offer.meta) {
            return None;
        }
        let to_leader = self.round_trips.to(offer.from).filter(|it| *it >= LOCAL_ROUND_TRIP_US)?;
        // The index that a peer reported is up to one probe old.
        let recent = offer.meta.index.saturating_sub(self.config.membership_policy.max_lag_entries);
        let least = recent.max(self.node.raft.raft_log.last_index() + 1);
        let (to_source, source) = self.round_trips.nearest(least)?;
        (to_source <= to_leader / 2).then_some(source)
    }

    /// Handles the response of a follower to the request for a snapshot.
    pub(super) fn handle_requested_offer(&mut self, mut offer: Offer, out: &mut Vec<Output>) {
        let fetch = self.sources.fetch.as_ref().filter(|fetch| {
            fetch.source == offer.from
                && fetch.leader.message.term == offer.message.term
                && fetch.index <= offer.meta.index
        });
        let Some(fetch) = fetch else {
            return out.push(result_message(offer.from, offer.transfer, TransferOutcome::Failed));
        };
        offer.message.from = fetch.leader.from.0;
        self.transfers.receive(offer, self.ticks, out);
    }

    /// A transfer has ended: tells the leader, or fetches the snapshot from it after a failure.
    pub(super) fn finish_fetch(
        &mut self,
        from: ReplicaId,
        outcome: TransferOutcome,
        out: &mut Vec<Output>,
    ) {
        if outcome == TransferOutcome::Done {
            self.sources.has_failed = false;
        }

        let Some(fetch) = self.sources.fetch.take_if(|fetch| fetch.source == from) else { return };
        if outcome == TransferOutcome::Done {
            out.push(result_message(
                fetch.leader.from,
                fetch.leader.transfer,
                TransferOutcome::Done,
            ));
        } else {
            self.sources.has_failed = true;
            self.transfers.receive(fetch.leader, self.ticks, out);
        }
    }

    pub(super) fn tick_snapshot_sources(&mut self, out: &mut Vec<Output>) {
        self.serve_snapshot_requests(out);

        let tick = self.ticks;
        let election = self.election_ticks();
        let term = self.node.raft.term;
        self.sources.fetch.take_if(|fetch| fetch.leader.message.term < term);
        let Some(fetch) = &self.sources.fetch else { return };

        let progress = self.transfers.last_progress(fetch.source, tick).unwrap_or(0);
        let idle = tick - progress.max(fetch.started_tick);
        if idle >= election * FALLBACK_TIMEOUTS {
            return self.finish_fetch(fetch.source, TransferOutcome::Failed, out);
        }
        // The follower drops its transfer when the connection breaks.
        if idle > 0 && idle.is_multiple_of(2 * election * RETRY_TIMEOUTS) {
            out.push(Output::control(fetch.source, Kind::SnapshotRequest(fetch.index)));
        }
        if tick.is_multiple_of(election * ABORT_TIMEOUTS / 4) {
            out.push(chunk_request(fetch.leader.from, fetch.leader.transfer, 0, 0));
        }
    }

    pub(super) fn handle_snapshot_request(
        &mut self,
        from: ReplicaId,
        index: u64,
        out: &mut Vec<Output>,
    ) {
        self.sources.requests.insert(from, PendingRequest { index, tick: self.ticks });
        self.serve_snapshot_requests(out);
    }

    fn serve_snapshot_requests(&mut self, out: &mut Vec<Output>) {
        let oldest = self.ticks.saturating_sub(self.election_ticks() * FALLBACK_TIMEOUTS);
        for (to, PendingRequest { index, tick }) in std::mem::take(&mut self.sources.requests) {
            // A leader offers snapshots when raft requires it.
            if tick < oldest || self.node.raft.state == StateRole::Leader {
                continue;
            }
            if self.snapshots.applied_index() < index || !self.offer_on_request(to, index, out) {
                self.sources.requests.insert(to, PendingRequest { index, tick });
            }
        }
    }

    /// Returns `false` if a newer snapshot has to be saved first, which then starts.
    fn offer_on_request(&mut self, to: ReplicaId, index: u64, out: &mut Vec<Output>) -> bool {
        if self.snapshots.is_saving() {
            return false;
        }
        let Ok(snapshot) = self.node.store().snapshot(index, to.0) else { return false };

        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgSnapshot);
        message.from = self.config.me.0;
        message.to = to.0;
        message.term = self.node.raft.term;
        message.set_snapshot(snapshot);

        let meta = self.node.store().newest_snapshot();
        let Some((meta, raft)) = meta.zip(message.write_to_bytes().ok()) else { return false };
        self.transfers.offer(to, meta, raft.into(), OfferCause::PeerRequest, self.ticks, out);
        true
    }
}
