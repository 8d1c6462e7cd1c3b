//! Gives the requests of this process IDs that the group has never seen, and recognizes them in the log.
//!
//! Neither the disk nor the clock can supply such IDs: a restored volume repeats its counter, and a
//! clock may be wrong. The group would then answer a new request with the response to an old one. So
//! proposals wait until the process has *claimed* an incarnation:
//!
//! 1. It makes a linearizable read, and applies the log up to there.
//! 2. If the group has seen its incarnation or a higher one, it stores the next one.
//!
//! A committed entry belongs to a waiting request only if it has the bytes that this process has sent.
//! Any other entry with the claimed incarnation is *foreign*: an earlier process had sent it shortly
//! before its end, or this machine was restored with its memory. The outcome of all sent requests is
//! then unknown, and the process claims again. It does the same after it has installed a snapshot,
//! which hides such entries.

use std::collections::BTreeSet;

use muster_hooks::mutant;
use raft::eraftpb::{Entry, EntryType};

use super::proposals::EncodedProposal;
use super::{Core, Output, Payload, Proposal};
use crate::client_sessions::Envelope;
use crate::types::RequestId;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Reading,
    CatchingUp { index: u64 },
    Storing,
    Claimed,
}

struct WaitingProposal {
    proposal: Proposal,
    /// The index that a conditional proposal must follow.
    after: Option<u64>,
}

pub(super) struct Incarnation {
    number: u64,
    phase: Phase,
    /// The highest incarnation of this replica in the committed entries so far.
    seen: u64,
    /// The highest sequence number that was given an envelope.
    last_sequence: u64,
    /// Bounded by [`crate::pending::PendingProposals`].
    waiting: Vec<WaitingProposal>,
}

impl Incarnation {
    pub(super) fn new(stored: u64) -> Self {
        let phase = if mutant!(IncarnationFromClock) { Phase::Claimed } else { Phase::Reading };
        Self { number: stored, phase, seen: 0, last_sequence: 0, waiting: Vec::new() }
    }

    pub(super) fn number(&self) -> u64 {
        self.number
    }

    pub(super) fn add(&mut self, proposal: Proposal, after: Option<u64>) {
        self.waiting.push(WaitingProposal { proposal, after });
    }

    /// Returns whether the proposal was still waiting.
    pub(super) fn cancel(&mut self, sequence: u64) -> bool {
        let count = self.waiting.len();
        self.waiting.retain(|waiting| waiting.proposal.sequence != sequence);
        self.waiting.len() < count
    }

    pub(super) fn note_seen(&mut self, incarnation: u64) {
        self.seen = self.seen.max(incarnation);
    }

    pub(super) fn note_read(&mut self, index: u64) {
        if self.phase == Phase::Reading {
            self.phase = Phase::CatchingUp { index };
        }
    }

    pub(super) fn note_stored(&mut self, incarnation: u64) {
        if self.phase == Phase::Storing && incarnation == self.number {
            self.phase = Phase::Claimed;
        }
    }

    fn is_chosen(&self) -> bool {
        matches!(self.phase, Phase::Storing | Phase::Claimed)
    }
}

impl Core {
    /// Takes the next step of the claim, or else queues the waiting proposals.
    pub(super) fn flush_waiting_proposals(&mut self, out: &mut Vec<Output>) {
        match self.incarnation.phase {
            Phase::Reading => self.reads.require_round(),
            Phase::CatchingUp { index } => {
                if self.snapshots.applied_index() >= index && !self.snapshots.installing() {
                    self.choose_incarnation(out);
                }
            }
            Phase::Storing | Phase::Claimed => (),
        }
        if self.incarnation.phase != Phase::Claimed {
            return;
        }

        for WaitingProposal { proposal, after } in std::mem::take(&mut self.incarnation.waiting) {
            let encoded = self.encode(proposal);
            match after {
                Some(after) => self.proposals.add_conditional(after, encoded),
                None => self.proposals.add(encoded),
            }
        }
    }

    fn choose_incarnation(&mut self, out: &mut Vec<Output>) {
        // Membership requests have no session.
        for (request, _) in &self.membership.record.outcomes {
            if request.replica == self.config.me {
                self.incarnation.note_seen(request.incarnation);
            }
        }

        let own = &mut self.incarnation;
        if own.number > own.seen {
            own.phase = Phase::Claimed;
            return;
        }
        // The session of a removed replica has the highest number, and takes no further request.
        let Some(next) = own.seen.checked_add(1) else { return };
        own.number = next;
        own.phase = Phase::Storing;
        out.push(Output::StoreIncarnation(next));
    }

    fn encode(&mut self, proposal: Proposal) -> EncodedProposal {
        let Proposal { sequence, lowest_pending, payload, properties } = proposal;
        let own = &mut self.incarnation;
        own.last_sequence = own.last_sequence.max(sequence);

        let request = RequestId { replica: self.config.me, incarnation: own.number, sequence };
        let envelope = match payload {
            Payload::Command(command) => Envelope::new(request, lowest_pending, command),
            Payload::MembershipRequest(encoded) => {
                Envelope::with_membership_request(request, lowest_pending, encoded)
            }
        };
        let is_membership_request = envelope.is_membership_request();
        EncodedProposal { sequence, data: envelope.write(), is_membership_request, properties }
    }

    /// Ends the proposals that these committed entries carry, and returns the indexes of their entries.
    pub(super) fn take_own_entries(
        &mut self,
        entries: &[Entry],
        out: &mut Vec<Output>,
    ) -> BTreeSet<u64> {
        let mut own_entries = BTreeSet::new();
        for entry in entries.iter().filter(|it| it.get_entry_type() == EntryType::EntryNormal) {
            // The applier stops at an entry that cannot be decoded.
            let Ok(envelope) = Envelope::read(entry.data.clone()) else { continue };
            let RequestId { replica, incarnation, sequence } = envelope.request();
            if replica != self.config.me || sequence == 0 {
                continue;
            }

            let own = &mut self.incarnation;
            own.note_seen(incarnation);
            if !own.is_chosen() || incarnation < own.number {
                continue;
            }

            let is_ours = match self.proposals.data_of(sequence) {
                Some(sent) => *sent == entry.data,
                // A repetition, or a request whose client has left.
                None => own.phase == Phase::Claimed && sequence <= own.last_sequence,
            };
            let is_foreign = incarnation > own.number || !is_ours;
            if is_foreign && !mutant!(IncarnationFromClock) {
                tracing::warn!(
                    index = entry.index,
                    "another process of this replica has written to the log, so pending writes fail"
                );
                self.renew_incarnation(out);
            } else if incarnation == own.number && self.proposals.remove_applied(sequence) {
                own_entries.insert(entry.index);
            }
        }
        own_entries
    }

    pub(super) fn renew_incarnation(&mut self, out: &mut Vec<Output>) {
        self.proposals.drop_all(out);
        self.incarnation.phase = Phase::Reading;
    }
}
