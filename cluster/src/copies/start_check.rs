//! Whether a starting process may take part in its group, by the answers of other processes.
//!
//! A peer that does not respond does not block the start. Otherwise, no group could start again,
//! and a replica whose DNS record is late would have to wait for it.

use std::collections::BTreeSet;

use muster_hooks::mutant;

use super::{PeerRecord, Phase, ProcessId};
use crate::types::ReplicaId;

/// What a process of the same group has said.
#[derive(Clone, Debug)]
pub struct Answer {
    pub replica: ReplicaId,
    pub process: ProcessId,
    pub phase: Phase,
    /// It has answered at an address that the settings or the log give the asking replica.
    pub is_at_own_address: bool,
    pub peer_records: Vec<PeerRecord>,
    /// The asking replica was replaced, and its successor has the address of the asking process. So
    /// the successor's disk was reverted to a time before it joined.
    pub has_successor_here: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartDecision {
    Start,
    /// Another process may exist, which the next seconds will show.
    Wait,
    /// This peer remembers a longer log, or a successor on this machine.
    OldData {
        rejecting_peer: ReplicaId,
    },
    /// The original has given the answer at this position. The folder's lock rules out that both use
    /// the same disk, so this decision is final.
    Copy {
        answer: usize,
    },
}

pub struct StartCheck {
    me: ReplicaId,
    process: ProcessId,
    log_end: u64,
    /// The peers that remember a longer log. Losing contact with them does not make the log current.
    rejecting_peers: BTreeSet<ReplicaId>,
}

impl StartCheck {
    pub fn new(me: ReplicaId, process: ProcessId, log_end: u64) -> StartCheck {
        StartCheck { me, process, log_end, rejecting_peers: BTreeSet::new() }
    }

    /// Judges the answers to one round of questions.
    pub fn judge(&mut self, answers: &[Answer]) -> StartDecision {
        if mutant!(LaterProcessWins) {
            return StartDecision::Start;
        }

        let is_original = |answer: &Answer| self.is_twin(answer) && answer.phase == Phase::Running;
        if let Some(answer) = answers.iter().position(is_original) {
            return StartDecision::Copy { answer };
        }

        self.update_rejecting_peers(answers);
        if let Some(&rejecting_peer) = self.rejecting_peers.first() {
            return StartDecision::OldData { rejecting_peer };
        }

        // Of two processes that start together, the one at the replica's address goes first.
        let has_rival = answers.iter().any(|answer| {
            self.is_twin(answer) && answer.phase == Phase::Starting && answer.is_at_own_address
        });
        let has_predecessor = answers
            .iter()
            .filter_map(|answer| self.own_record_in(answer))
            .any(|peer_record| peer_record.is_present);
        if has_rival || has_predecessor { StartDecision::Wait } else { StartDecision::Start }
    }

    /// Whether the answer comes from another process of this replica.
    fn is_twin(&self, answer: &Answer) -> bool {
        answer.replica == self.me && answer.process != self.process
    }

    fn own_record_in(&self, answer: &Answer) -> Option<PeerRecord> {
        answer.peer_records.iter().copied().find(|peer_record| peer_record.replica == self.me)
    }

    /// A running peer that no longer remembers a longer log has been rolled back, too.
    fn update_rejecting_peers(&mut self, answers: &[Answer]) {
        for answer in answers.iter().filter(|answer| answer.phase == Phase::Running) {
            self.rejecting_peers.remove(&answer.replica);
        }
        for answer in answers {
            let own_record = self.own_record_in(answer);
            let lacks_entries = own_record.is_some_and(|record| self.log_end < record.stored);
            if lacks_entries || answer.has_successor_here {
                self.rejecting_peers.insert(answer.replica);
            }
        }
    }
}
