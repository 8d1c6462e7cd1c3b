//! Appends the proposals of this replica to the leader's log, and sends them again after each
//! change of leader until they are applied. The client sessions remove duplicates.

use std::collections::BTreeMap;
use std::iter;

use bytes::Bytes;
use muster_hooks::{buggify, mutant};
use raft::eraftpb::{Entry, Message, MessageType};
use raft::{RawNode, StateRole};

use super::io::{Output, Proposal};
use super::message::{Forward, ForwardResponse, Kind};
use super::raft_storage::RaftStorage;
use crate::client_sessions::{self, Envelope};
use crate::types::{ReplicaId, Timestamp};

/// Maximum size of the envelopes in a forward message, unless there is only one.
const MAX_FORWARD_BYTES: usize = 1 << 20;
const MAX_FORWARD_COUNT: usize = 4096;

#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct PendingProposal {
    data: Bytes,
    appended: bool,
    pending_forwards: u32,
    /// The term in which it was appended; 0 for none.
    accepted_term: u64,
    sent_at: u64,
    is_membership_request: bool,
    grows_state: bool,
    /// It is appended at one index of the log or not at all.
    is_conditional: bool,
}

impl PendingProposal {
    fn new(data: Bytes, grows_state: bool, is_conditional: bool) -> Self {
        let is_membership_request =
            Envelope::read(data.clone()).is_ok_and(|envelope| envelope.is_membership_request());
        let appended = false;
        let pending_forwards = 0;
        let accepted_term = 0;
        let sent_at = 0;
        Self {
            data,
            appended,
            pending_forwards,
            accepted_term,
            sent_at,
            is_membership_request,
            grows_state,
            is_conditional,
        }
    }

    fn may_be_appended(&self) -> bool {
        self.appended || self.pending_forwards > 0
    }

    /// Whether a leader with little free disk space rejects it. Proposals that may already be in a
    /// log are accepted, because they may still be committed.
    fn is_rejected_when_low(&self) -> bool {
        self.grows_state && !self.may_be_appended()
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
}

impl ForwardedBatch {
    fn response(&self, term: u64, accepted: bool, disk_low: bool) -> Output {
        let sequences = self.proposals.iter().map(|proposal| proposal.sequence).collect();
        let incarnation = self.incarnation;
        let response = ForwardResponse { term, accepted, sequences, incarnation, disk_low };
        Output::control(self.from, Kind::ForwardResponse(response))
    }

    fn split_by_growth(self) -> [Self; 2] {
        let Self { from, incarnation, proposals } = self;
        let (growth, rest): (Vec<_>, Vec<_>) =
            proposals.into_iter().partition(|proposal| proposal.is_rejected_when_low);
        [growth, rest].map(|proposals| Self { from, incarnation, proposals })
    }
}

#[derive(Default)]
pub(super) struct ProposalQueue {
    pending: BTreeMap<u64, PendingProposal>,
    queue: Vec<u64>,
    /// Conditional proposals for the next flush, with the index that must be the last one of the
    /// log.
    conditional: Vec<(u64, Proposal)>,
    add_forwarded: Vec<ForwardedBatch>,
    /// Term and leader of the last flush.
    epoch: (u64, u64),
    /// Raft rejected a proposal; the next tick tries again.
    is_raft_full: bool,
    newest_timestamp: u64,
}

pub(super) struct FlushInput<'a> {
    pub(super) node: &'a mut RawNode<RaftStorage>,
    pub(super) now: Timestamp,
    pub(super) tick: u64,
    pub(super) is_overloaded: bool,
    pub(super) is_disk_low: bool,
    pub(super) incarnation: u64,
}

impl ProposalQueue {
    pub(super) fn add(&mut self, batch: Vec<Proposal>) {
        for Proposal { sequence, data, grows_state: grows } in batch {
            self.pending.insert(sequence, PendingProposal::new(data, grows, false));
            self.queue.push(sequence);
        }
    }

    pub(super) fn add_conditional(&mut self, after: u64, proposal: Proposal) {
        self.conditional.push((after, proposal));
    }

    /// Queues the first conditional proposal whose condition holds before all others, and drops the
    /// rest. `last` is the last log index; `None` if nothing can be appended now.
    fn queue_conditional(&mut self, last: Option<u64>, out: &mut Vec<Output>) {
        let mut taken = false;
        for (after, Proposal { sequence, data, grows_state: grows }) in
            std::mem::take(&mut self.conditional)
        {
            if taken || last != Some(after) {
                out.push(Output::ProposalDropped { sequence, sent: false });
                continue;
            }
            taken = true;
            self.pending.insert(sequence, PendingProposal::new(data, grows, true));
            self.queue.insert(0, sequence);
        }
    }

    pub(super) fn observe_timestamp(&mut self, stamp: Timestamp) {
        self.newest_timestamp = self.newest_timestamp.max(stamp.0);
    }

    pub(super) fn newest_timestamp(&self) -> Timestamp {
        Timestamp(self.newest_timestamp)
    }

    pub(super) fn remove_applied(&mut self, sequences: &[u64]) {
        for sequence in sequences {
            self.pending.remove(sequence);
        }
    }

    /// Returns whether the proposal may still be committed.
    pub(super) fn cancel(&mut self, sequence: u64) -> bool {
        let sent = self.pending.remove(&sequence).is_none_or(|open| open.may_be_appended());
        sent && !mutant!(DenyAbandoned)
    }

    pub(super) fn add_forwarded(&mut self, from: ReplicaId, forward: Forward) {
        let Forward { sequences, envelopes, incarnation, growing } = forward;
        if sequences.len() != envelopes.len() {
            return;
        }
        let growing = growing.into_iter().chain(iter::repeat(false));
        let all = sequences.into_iter().zip(envelopes).zip(growing);
        let proposals = all.map(|((sequence, data), growth)| {
            let envelope = Envelope::read(data.clone()).ok()?;
            let is_membership_request = envelope.is_membership_request();
            (envelope.origin == from.0).then_some(ForwardedProposal {
                sequence,
                data,
                is_membership_request,
                is_rejected_when_low: growth,
            })
        });
        if let Some(proposals) = proposals.collect() {
            self.add_forwarded.push(ForwardedBatch { from, incarnation, proposals });
        }
    }

    /// A timestamp for an entry of the leader itself, later than all before it.
    pub(super) fn next_timestamp(&mut self, now: Timestamp) -> Timestamp {
        self.newest_timestamp = now.0.max(self.newest_timestamp + 1);
        Timestamp(self.newest_timestamp)
    }

    pub(super) fn handle_response(&mut self, response: &ForwardResponse, out: &mut Vec<Output>) {
        for &sequence in &response.sequences {
            let Some(open) = self.pending.get_mut(&sequence) else { continue };
            open.pending_forwards = open.pending_forwards.saturating_sub(1);
            if response.accepted {
                open.appended = true;
                open.accepted_term = open.accepted_term.max(response.term);
            } else if response.disk_low && open.is_rejected_when_low() {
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
        let term = self.epoch.0;
        self.queue.extend(
            self.pending
                .iter()
                .filter(|(_, open)| {
                    !open.is_conditional
                        && open.accepted_term != term
                        && tick >= open.sent_at + timeout
                })
                .map(|(sequence, _)| *sequence),
        );
    }

    pub(super) fn flush(&mut self, input: &mut FlushInput<'_>, out: &mut Vec<Output>) {
        let raft = &input.node.raft;
        let epoch = (raft.term, raft.leader_id);
        let leads = raft.state == StateRole::Leader;
        if epoch.1 != 0 && epoch != self.epoch {
            self.epoch = epoch;
            // Raft rejects proposals during a transfer of the leadership, which has ended now.
            self.is_raft_full = false;
            self.queue = self
                .pending
                .iter()
                .filter(|(_, open)| !open.is_conditional && open.accepted_term != epoch.0)
                .map(|(sequence, _)| *sequence)
                .collect();
        }
        let held = self.is_raft_full || (leads && input.is_overloaded);
        let can_append = leads && !held;
        self.queue_conditional(can_append.then(|| raft.raft_log.last_index()), out);
        if !leads || held {
            let forwarded = std::mem::take(&mut self.add_forwarded);
            out.extend(forwarded.iter().map(|it| it.response(epoch.0, false, false)));
        }
        if held || epoch.1 == 0 {
            return;
        }
        if leads {
            if input.is_disk_low {
                self.reject_growing(epoch.0, out);
            }
            self.append(input, out);
        } else {
            self.forward(ReplicaId(epoch.1), input, out);
        }
    }

    /// The leader decides for the whole group: if its disk is low, no replica's state may grow.
    fn reject_growing(&mut self, term: u64, out: &mut Vec<Output>) {
        let open = &mut self.pending;
        self.queue.retain(|&sequence| {
            let refused = open.get(&sequence).is_some_and(PendingProposal::is_rejected_when_low);
            if refused {
                open.remove(&sequence);
                out.push(Output::ProposalRejected { sequence });
            }
            !refused
        });
        for forwarded in std::mem::take(&mut self.add_forwarded) {
            let [growth, rest] = forwarded.split_by_growth();
            if !growth.proposals.is_empty() {
                out.push(growth.response(term, false, true));
            }
            if !rest.proposals.is_empty() {
                self.add_forwarded.push(rest);
            }
        }
    }

    /// Appends everything with a single message to raft, so that it causes one write and one
    /// message per peer.
    fn append(&mut self, input: &mut FlushInput<'_>, out: &mut Vec<Output>) {
        if self.queue.is_empty() && self.add_forwarded.is_empty() {
            return;
        }
        let own = self.queue.iter().filter_map(|sequence| self.pending.get(sequence));
        let others = self.add_forwarded.iter().flat_map(|forwarded| &forwarded.proposals);
        let others = others.map(|proposal| (&proposal.data, proposal.is_membership_request));
        let mut stamp = input.now.0;
        if !mutant!(StampFromClock) {
            stamp = stamp.max(self.newest_timestamp + 1);
        }
        let mut entries = Vec::new();
        for (data, is_membership_request) in
            own.map(|open| (&open.data, open.is_membership_request)).chain(others)
        {
            let time = Timestamp(stamp);
            let context = if is_membership_request {
                client_sessions::encode_membership_context(time)
            } else {
                client_sessions::encode_context(time)
            };
            entries.push(Entry { data: data.clone(), context, ..Entry::default() });
            stamp += 1;
        }
        let term = input.node.raft.term;
        let mut accepted = true;
        if !entries.is_empty() {
            let mut message = Message::default();
            message.set_msg_type(MessageType::MsgPropose);
            message.from = input.node.raft.id;
            message.set_entries(entries.into());
            accepted = input.node.step(message).is_ok();
        }
        let forwarded = std::mem::take(&mut self.add_forwarded);
        out.extend(forwarded.iter().map(|it| it.response(term, accepted, false)));
        if !accepted {
            self.is_raft_full = true;
            self.drop_conditional(out);
            return;
        }
        self.newest_timestamp = stamp - 1;
        for sequence in std::mem::take(&mut self.queue) {
            if let Some(open) = self.pending.get_mut(&sequence) {
                open.appended = true;
                open.accepted_term = term;
                open.sent_at = input.tick;
            }
        }
    }

    fn drop_conditional(&mut self, out: &mut Vec<Output>) {
        let open = &mut self.pending;
        self.queue.retain(|sequence| {
            let fixed = open.get(sequence).is_some_and(|open| open.is_conditional);
            if fixed {
                open.remove(sequence);
                out.push(Output::ProposalDropped { sequence: *sequence, sent: false });
            }
            !fixed
        });
    }

    fn forward(&mut self, leader: ReplicaId, input: &FlushInput<'_>, out: &mut Vec<Output>) {
        let empty = Forward { incarnation: input.incarnation, ..Forward::default() };
        let mut forward = empty.clone();
        let mut bytes = 0;
        for sequence in std::mem::take(&mut self.queue) {
            let Some(open) = self.pending.get_mut(&sequence) else { continue };
            let growth = open.is_rejected_when_low();
            open.pending_forwards += 1;
            open.sent_at = input.tick;
            if !forward.sequences.is_empty()
                && (bytes + open.data.len() > MAX_FORWARD_BYTES
                    || buggify!(SingleProposal)
                    || forward.sequences.len() >= MAX_FORWARD_COUNT)
            {
                out.push(Output::control(
                    leader,
                    Kind::Forward(std::mem::replace(&mut forward, empty.clone())),
                ));
                bytes = 0;
            }
            bytes += open.data.len();
            forward.sequences.push(sequence);
            forward.envelopes.push(open.data.clone());
            forward.growing.push(growth);
        }
        if !forward.sequences.is_empty() {
            out.push(Output::control(leader, Kind::Forward(forward)));
        }
    }
}
