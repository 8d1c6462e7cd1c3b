//! Linearizable reads with Raft's read index. One round confirms all reads queued before it. A round
//! without a response is repeated with a new context, so that a late response confirms only the reads
//! of its own round.

use std::collections::VecDeque;

use muster_hooks::mutant;
use raft::{RawNode, StateRole};

use super::CoreConfig;
use super::io::Output;
use super::raft_storage::RaftStorage;

/// The timeout doubles with each pending round. Beyond this number, the oldest one is given up.
const ROUNDS_MAX: usize = 6;
/// The tickets of clients begin at 1.
const NO_TICKET: u64 = 0;

#[derive(Clone, Copy, PartialEq, Eq)]
struct TermLeader {
    term: u64,
    /// 0 if the leader is unknown.
    id: u64,
}

struct ReadRound {
    context: Vec<u8>,
    ticket: u64,
    sent_at: u64,
    /// Term and leader at the start of the round.
    term_leader: TermLeader,
}

pub(super) struct ReadQueue {
    /// Differs between processes, even if a restored disk repeats the incarnation.
    process: [u64; 3],
    rounds: u64,
    /// The highest ticket that is not in a round yet.
    waiting: Option<u64>,
    /// The rounds without a response, oldest first. Each contains the reads of the previous ones.
    pending: VecDeque<ReadRound>,
}

impl ReadQueue {
    pub(super) fn new(config: &CoreConfig) -> Self {
        let process = [config.me.0, config.incarnation, config.seed];
        Self { process, rounds: 0, waiting: None, pending: VecDeque::new() }
    }

    /// For a read of the core itself, which any round confirms.
    pub(super) fn require_round(&mut self) {
        if self.pending.is_empty() {
            self.add(NO_TICKET);
        }
    }

    pub(super) fn add(&mut self, ticket: u64) {
        self.waiting = self.waiting.max(Some(ticket));
    }

    /// Starts a round, unless one is pending that has neither timed out nor another leader.
    pub(super) fn flush(&mut self, node: &mut RawNode<RaftStorage>, tick: u64, timeout: u64) {
        let term_leader = TermLeader { term: node.raft.term, id: node.raft.leader_id };
        let leads = node.raft.state == StateRole::Leader;
        // In both cases raft-rs drops the request silently.
        if term_leader.id == 0 || (leads && !node.raft.commit_to_current_term()) {
            return;
        }

        let newest = self.pending.back();
        let is_due = newest.map_or(self.waiting.is_some(), |round| {
            term_leader != round.term_leader
                || tick >= round.sent_at + (timeout << (self.pending.len() - 1))
        });
        if !is_due {
            return;
        }
        let Some(ticket) = self.waiting.take().max(newest.map(|round| round.ticket)) else {
            return;
        };

        // A response may only be late: from a distant leader, it takes longer than the first timeout.
        self.pending.retain(|round| round.term_leader == term_leader);
        if self.pending.len() == ROUNDS_MAX {
            self.pending.pop_front();
        }

        self.rounds += 1;
        let round = if mutant!(ReadNameReused) { 0 } else { self.rounds };
        let context: Vec<u8> =
            self.process.into_iter().chain([round]).flat_map(u64::to_be_bytes).collect();
        self.pending.push_back(ReadRound {
            context: context.clone(),
            ticket,
            sent_at: tick,
            term_leader,
        });
        node.read_index(context);
    }

    /// Serves the waiting reads without confirmation: a mutant.
    pub(super) fn serve_unconfirmed(&mut self, index: u64, out: &mut Vec<Output>) {
        if let Some(ticket) = self.waiting.take_if(|ticket| *ticket != NO_TICKET) {
            out.push(Output::ReadAt { ticket, index });
        }
    }

    /// Returns whether the round was pending.
    pub(super) fn complete_round(
        &mut self,
        context: &[u8],
        index: u64,
        out: &mut Vec<Output>,
    ) -> bool {
        let round = self.pending.iter().find(|round| round.context == context);
        let Some(ticket) = round.map(|round| round.ticket) else { return false };
        self.pending.retain(|round| round.ticket > ticket);
        if ticket != NO_TICKET {
            out.push(Output::ReadAt { ticket, index: index - u64::from(mutant!(ReadBehind)) });
        }
        true
    }
}
