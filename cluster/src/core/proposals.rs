//! Appends the proposals of this replica to the leader's log, and sends them again after each
//! change of leader until they are applied. The client sessions remove duplicates.

use std::collections::BTreeMap;

use bytes::Bytes;
use muster_hooks::{buggify, mutant};
use raft::eraftpb::{Entry, Message, MessageType};
use raft::{RawNode, StateRole};

use super::commit_notices::CommitNotices;
use super::io::{CommandProperties, Output};
use super::message::{Forward, ForwardResponse, Kind};
use super::raft_storage::RaftStorage;
use crate::client_sessions::{self, Envelope};
use crate::types::{ReplicaId, Timestamp};

/// Maximum size of the envelopes in a forward message, unless there is only one.
const MAX_FORWARD_BYTES: usize = 1 << 20;
const MAX_FORWARD_COUNT: usize = 4096;

pub(super) struct EncodedProposal {
    pub(super) sequence: u64,
    /// The encoded [`Envelope`] for the log.
    pub(super) data: Bytes,
    pub(super) is_membership_request: bool,
    pub(super) properties: CommandProperties,
}

struct PendingProposal {
    data: Bytes,
    appended: bool,
    pending_forwards: u32,
    /// The term in which it was appended; 0 for none.
    accepted_term: u64,
    sent_at: u64,
    is_membership_request: bool,
    properties: CommandProperties,
    /// The proposal is appended at one index of the log or not at all.
    is_conditional: bool,
}

impl PendingProposal {
    fn new(proposal: EncodedProposal) -> Self {
        let EncodedProposal { data, is_membership_request, properties, .. } = proposal;
        Self {
            data,
            appended: false,
            pending_forwards: 0,
            accepted_term: 0,
            sent_at: 0,
            is_membership_request,
            properties,
            is_conditional: false,
        }
    }

    fn conditional(proposal: EncodedProposal) -> Self {
        Self { is_conditional: true, ..Self::new(proposal) }
    }

    /// Whether the proposal must be sent again to the leader of this term.
    fn needs_resend_in(&self, term: u64) -> bool {
        !self.is_conditional && self.accepted_term != term
    }

    fn may_be_appended(&self) -> bool {
        self.appended || self.pending_forwards > 0
    }

    /// Whether a leader with little free disk space rejects it. Proposals that may already be in a
    /// log are accepted, because they may still be committed.
    fn is_rejected_when_low(&self) -> bool {
        self.properties.grows_state && !self.may_be_appended()
    }
}

struct ForwardedBatch {
    from: ReplicaId,
    incarnation: u64,
    proposals: Vec<ForwardedProposal>,
}

struct ForwardedProposal {
    sequence: u64,
    data: Bytes,
    is_membership_request: bool,
    is_rejected_when_low: bool,
    is_routine: bool,
}

/// What a replica did with a batch that was forwarded to it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ForwardOutcome {
    Appended,
    NotAppended,
    /// The proposals let the state grow, and the leader has little free disk space.
    DiskLow,
}

impl ForwardedBatch {
    fn response(&self, term: u64, outcome: ForwardOutcome) -> Output {
        let accepted = outcome == ForwardOutcome::Appended;
        let disk_low = outcome == ForwardOutcome::DiskLow;
        let sequences = self.proposals.iter().map(|proposal| proposal.sequence).collect();
        let incarnation = self.incarnation;
        let response = ForwardResponse { term, accepted, sequences, incarnation, disk_low };
        Output::control(self.from, Kind::ForwardResponse(response))
    }

    fn split_by_growth(self) -> [Self; 2] {
        let Self { from, incarnation, proposals } = self;
        let (growing, others): (Vec<_>, Vec<_>) =
            proposals.into_iter().partition(|proposal| proposal.is_rejected_when_low);
        [growing, others].map(|proposals| Self { from, incarnation, proposals })
    }
}

#[derive(Default)]
pub(super) struct ProposalQueue {
    pending: BTreeMap<u64, PendingProposal>,
    queue: Vec<u64>,
    /// Conditional proposals for the next flush, with the index that must be the last one of the
    /// log.
    conditional: Vec<(u64, EncodedProposal)>,
    forwarded: Vec<ForwardedBatch>,
    /// The term of the last flush that had a leader.
    term: u64,
    /// The leader in `term`.
    leader: u64,
    /// Raft rejected a proposal; the next tick tries again.
    is_raft_full: bool,
    newest_timestamp: u64,
}

pub(super) struct FlushInput<'a> {
    pub(super) node: &'a mut RawNode<RaftStorage>,
    pub(super) commit_notices: &'a mut CommitNotices,
    pub(super) now: Timestamp,
    pub(super) tick: u64,
    pub(super) is_overloaded: bool,
    pub(super) is_disk_low: bool,
    pub(super) incarnation: u64,
}

impl ProposalQueue {
    pub(super) fn add(&mut self, proposal: EncodedProposal) {
        self.queue.push(proposal.sequence);
        self.pending.insert(proposal.sequence, PendingProposal::new(proposal));
    }

    pub(super) fn add_conditional(&mut self, after: u64, proposal: EncodedProposal) {
        self.conditional.push((after, proposal));
    }

    /// Queues the first conditional proposal whose condition holds before all others, and drops the
    /// rest. `last` is the last log index; `None` if nothing can be appended now.
    fn queue_conditional(&mut self, last: Option<u64>, out: &mut Vec<Output>) {
        let mut taken = false;
        for (after, proposal) in std::mem::take(&mut self.conditional) {
            let sequence = proposal.sequence;
            if taken || last != Some(after) {
                out.push(Output::ProposalDropped { sequence, sent: false });
                continue;
            }
            taken = true;
            self.pending.insert(sequence, PendingProposal::conditional(proposal));
            self.queue.insert(0, sequence);
        }
    }

    pub(super) fn observe_timestamp(&mut self, stamp: Timestamp) {
        self.newest_timestamp = self.newest_timestamp.max(stamp.0);
    }

    pub(super) fn newest_timestamp(&self) -> Timestamp {
        Timestamp(self.newest_timestamp)
    }

    pub(super) fn data_of(&self, sequence: u64) -> Option<&Bytes> {
        self.pending.get(&sequence).map(|proposal| &proposal.data)
    }

    /// Returns whether the proposal was pending.
    pub(super) fn remove_applied(&mut self, sequence: u64) -> bool {
        self.pending.remove(&sequence).is_some()
    }

    pub(super) fn drop_all(&mut self, out: &mut Vec<Output>) {
        self.queue.clear();
        for (sequence, proposal) in std::mem::take(&mut self.pending) {
            out.push(Output::ProposalDropped { sequence, sent: proposal.may_be_appended() });
        }
    }

    /// Returns whether the proposal may still be committed.
    pub(super) fn cancel(&mut self, sequence: u64) -> bool {
        let sent = self.pending.remove(&sequence).is_none_or(|proposal| proposal.may_be_appended());
        sent && !mutant!(DenyAbandoned)
    }

    pub(super) fn add_forwarded(&mut self, from: ReplicaId, forward: Forward) {
        let Forward { sequences, envelopes, incarnation, growing, is_routine } = forward;
        if sequences.len() != envelopes.len() || sequences.len() != growing.len() {
            return;
        }

        let all = sequences.into_iter().zip(envelopes).zip(growing);
        let proposals = all.map(|((sequence, data), is_rejected_when_low)| {
            let envelope = Envelope::read(data.clone()).ok()?;
            let is_membership_request = envelope.is_membership_request();
            (envelope.origin == from.0).then_some(ForwardedProposal {
                sequence,
                data,
                is_membership_request,
                is_rejected_when_low,
                is_routine,
            })
        });
        if let Some(proposals) = proposals.collect() {
            self.forwarded.push(ForwardedBatch { from, incarnation, proposals });
        }
    }

    /// A timestamp for an entry of the leader itself, later than all before it.
    pub(super) fn next_timestamp(&mut self, now: Timestamp) -> Timestamp {
        self.newest_timestamp = now.0.max(self.newest_timestamp + 1);
        Timestamp(self.newest_timestamp)
    }

    pub(super) fn handle_response(&mut self, response: &ForwardResponse, out: &mut Vec<Output>) {
        for &sequence in &response.sequences {
            let Some(proposal) = self.pending.get_mut(&sequence) else { continue };
            proposal.pending_forwards = proposal.pending_forwards.saturating_sub(1);
            if response.accepted {
                proposal.appended = true;
                proposal.accepted_term = proposal.accepted_term.max(response.term);
            } else if response.disk_low && proposal.is_rejected_when_low() {
                self.pending.remove(&sequence);
                out.push(Output::ProposalRejected { sequence });
            }
        }
    }

    /// Queues the proposals again that got no response for `timeout` ticks.
    pub(super) fn tick(&mut self, tick: u64, timeout: u64) {
        self.is_raft_full = false;
        if !self.queue.is_empty() {
            return;
        }

        for (sequence, proposal) in &self.pending {
            if proposal.needs_resend_in(self.term) && tick >= proposal.sent_at + timeout {
                self.queue.push(*sequence);
            }
        }
    }

    /// Appends the queued proposals if this replica leads, and otherwise forwards them.
    pub(super) fn flush(&mut self, input: &mut FlushInput<'_>, out: &mut Vec<Output>) {
        let raft = &input.node.raft;
        let term = raft.term;
        let leader = raft.leader_id;
        let leads = raft.state == StateRole::Leader;
        if leader != 0 && (term != self.term || leader != self.leader) {
            self.requeue_for_new_leader(term, leader);
        }

        let is_held_back = self.is_raft_full || (leads && input.is_overloaded);
        let can_append = leads && !is_held_back;
        self.queue_conditional(can_append.then(|| raft.raft_log.last_index()), out);
        if !can_append {
            self.respond_to_forwarded(term, ForwardOutcome::NotAppended, out);
        }
        if is_held_back || leader == 0 {
            return;
        }

        if leads {
            if input.is_disk_low {
                self.reject_growing(term, out);
            }
            self.append(input, out);
        } else {
            self.forward(ReplicaId(leader), input, out);
        }
    }

    fn requeue_for_new_leader(&mut self, term: u64, leader: u64) {
        self.term = term;
        self.leader = leader;
        // Raft rejects proposals during a transfer of the leadership, which has ended now.
        self.is_raft_full = false;

        let unaccepted = self.pending.iter().filter(|(_, proposal)| proposal.needs_resend_in(term));
        self.queue = unaccepted.map(|(sequence, _)| *sequence).collect();
    }

    fn respond_to_forwarded(&mut self, term: u64, outcome: ForwardOutcome, out: &mut Vec<Output>) {
        let batches = std::mem::take(&mut self.forwarded);
        out.extend(batches.iter().map(|batch| batch.response(term, outcome)));
    }

    /// The leader decides for the whole group: if its disk is low, no replica's state may grow.
    fn reject_growing(&mut self, term: u64, out: &mut Vec<Output>) {
        let pending = &mut self.pending;
        self.queue.retain(|&sequence| {
            let is_rejected =
                pending.get(&sequence).is_some_and(PendingProposal::is_rejected_when_low);
            if is_rejected {
                pending.remove(&sequence);
                out.push(Output::ProposalRejected { sequence });
            }
            !is_rejected
        });

        for forwarded in std::mem::take(&mut self.forwarded) {
            let [growing, others] = forwarded.split_by_growth();
            if !growing.proposals.is_empty() {
                out.push(growing.response(term, ForwardOutcome::DiskLow));
            }
            if !others.proposals.is_empty() {
                self.forwarded.push(others);
            }
        }
    }

    /// Appends everything with a single message to raft, so that it causes one write and one
    /// message per peer.
    fn append(&mut self, input: &mut FlushInput<'_>, out: &mut Vec<Output>) {
        if self.queue.is_empty() && self.forwarded.is_empty() {
            return;
        }

        let mut first_stamp = input.now.0;
        if !mutant!(StampFromClock) {
            first_stamp = first_stamp.max(self.newest_timestamp + 1);
        }
        let entries = self.stamped_entries(first_stamp);
        let next_stamp = first_stamp + entries.len() as u64;

        let term = input.node.raft.term;
        let first_index = input.node.raft.raft_log.last_index() + 1;
        let is_accepted = entries.is_empty() || propose_entries(input.node, entries);
        if !is_accepted {
            self.respond_to_forwarded(term, ForwardOutcome::NotAppended, out);
            self.is_raft_full = true;
            self.drop_conditional(out);
            return;
        }

        self.note_routine_entries(first_index, input);
        self.respond_to_forwarded(term, ForwardOutcome::Appended, out);
        self.newest_timestamp = next_stamp - 1;
        for sequence in std::mem::take(&mut self.queue) {
            if let Some(proposal) = self.pending.get_mut(&sequence) {
                proposal.appended = true;
                proposal.accepted_term = term;
                proposal.sent_at = input.tick;
            }
        }
    }

    /// The queued and then the forwarded proposals as entries with consecutive timestamps.
    fn stamped_entries(&self, first_stamp: u64) -> Vec<Entry> {
        let local = self.queue.iter().filter_map(|sequence| self.pending.get(sequence));
        let local = local.map(|proposal| (&proposal.data, proposal.is_membership_request));
        let forwarded = self.forwarded.iter().flat_map(|batch| &batch.proposals);
        let forwarded = forwarded.map(|proposal| (&proposal.data, proposal.is_membership_request));

        let mut entries = Vec::new();
        for (data, is_membership_request) in local.chain(forwarded) {
            let time = Timestamp(first_stamp + entries.len() as u64);
            let context = if is_membership_request {
                client_sessions::encode_membership_context(time)
            } else {
                client_sessions::encode_context(time)
            };
            entries.push(Entry { data: data.clone(), context, ..Entry::default() });
        }
        entries
    }

    /// Takes the proposals in the order of [`Self::stamped_entries`].
    fn note_routine_entries(&self, first_index: u64, input: &mut FlushInput<'_>) {
        let me = ReplicaId(input.node.raft.id);
        let local = self.queue.iter().filter_map(|sequence| self.pending.get(sequence));
        let local = local.map(|proposal| (me, proposal.properties.is_routine));
        let forwarded = self.forwarded.iter().flat_map(|batch| {
            batch.proposals.iter().map(|proposal| (batch.from, proposal.is_routine))
        });

        for (index, (proposer, is_routine)) in (first_index..).zip(local.chain(forwarded)) {
            if is_routine {
                input.commit_notices.add_routine(index, proposer);
            }
        }
    }

    fn drop_conditional(&mut self, out: &mut Vec<Output>) {
        let pending = &mut self.pending;
        self.queue.retain(|sequence| {
            let is_conditional =
                pending.get(sequence).is_some_and(|proposal| proposal.is_conditional);
            if is_conditional {
                pending.remove(sequence);
                out.push(Output::ProposalDropped { sequence: *sequence, sent: false });
            }
            !is_conditional
        });
    }

    fn forward(&mut self, leader: ReplicaId, input: &FlushInput<'_>, out: &mut Vec<Output>) {
        let empty =
            Forward { incarnation: input.incarnation, is_routine: true, ..Forward::default() };
        let mut forward = empty.clone();
        let mut bytes = 0;
        for sequence in std::mem::take(&mut self.queue) {
            let Some(proposal) = self.pending.get_mut(&sequence) else { continue };
            let is_rejected_when_low = proposal.is_rejected_when_low();
            proposal.pending_forwards += 1;
            proposal.sent_at = input.tick;

            let is_full = !forward.sequences.is_empty()
                && (bytes + proposal.data.len() > MAX_FORWARD_BYTES
                    || buggify!(SingleProposal)
                    || forward.sequences.len() >= MAX_FORWARD_COUNT);
            if is_full {
                let full = std::mem::replace(&mut forward, empty.clone());
                out.push(Output::control(leader, Kind::Forward(full)));
                bytes = 0;
            }

            bytes += proposal.data.len();
            forward.sequences.push(sequence);
            forward.envelopes.push(proposal.data.clone());
            forward.growing.push(is_rejected_when_low);
            forward.is_routine &= proposal.properties.is_routine;
        }

        if !forward.sequences.is_empty() {
            out.push(Output::control(leader, Kind::Forward(forward)));
        }
    }
}

/// Returns whether raft has appended the entries.
fn propose_entries(node: &mut RawNode<RaftStorage>, entries: Vec<Entry>) -> bool {
    let mut message = Message::default();
    message.set_msg_type(MessageType::MsgPropose);
    message.from = node.raft.id;
    message.set_entries(entries.into());
    node.step(message).is_ok()
}
