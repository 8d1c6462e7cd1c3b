//! Whether a starting process may take part in its group, by the answers of other processes.
//!
//! Silence is no objection. Otherwise, no group could start again, and a replica whose DNS record is
//! late would have to wait for it.

use std::collections::BTreeSet;

use muster_hooks::mutant;

use super::{Phase, ProcessId, Testimony};
use crate::types::ReplicaId;

/// What a process of the same group has said.
#[derive(Clone, Debug)]
pub struct Answer {
    pub replica: ReplicaId,
    pub process: ProcessId,
    pub phase: Phase,
    /// It has answered at an address that the settings or the log give the asking replica.
    pub is_at_own_address: bool,
    pub testimonies: Vec<Testimony>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Start,
    /// Another process may exist, which the next seconds will show.
    Wait,
    /// This peer remembers a longer log.
    OldData {
        witness: ReplicaId,
    },
    /// The original has given the answer at this position. The folder's lock rules out that both use
    /// the same disk, so this verdict is final.
    Copy {
        answer: usize,
    },
}

pub struct StartCheck {
    me: ReplicaId,
    process: ProcessId,
    log_end: u64,
    /// The peers that remember a longer log. Losing contact with them does not make the log current.
    witnesses: BTreeSet<ReplicaId>,
}

impl StartCheck {
    pub fn new(me: ReplicaId, process: ProcessId, log_end: u64) -> StartCheck {
        StartCheck { me, process, log_end, witnesses: BTreeSet::new() }
    }

    /// Judges the answers to one round of questions.
    pub fn judge(&mut self, answers: &[Answer]) -> Verdict {
        if mutant!(LaterProcessWins) {
            return Verdict::Start;
        }

        let is_original = |answer: &Answer| self.is_twin(answer) && answer.phase == Phase::Running;
        if let Some(answer) = answers.iter().position(is_original) {
            return Verdict::Copy { answer };
        }

        self.update_witnesses(answers);
        if let Some(&witness) = self.witnesses.first() {
            return Verdict::OldData { witness };
        }

        // Of two processes that start together, the one at the replica's address goes first.
        let has_rival = answers.iter().any(|answer| {
            self.is_twin(answer) && answer.phase == Phase::Starting && answer.is_at_own_address
        });
        let has_predecessor = answers
            .iter()
            .filter_map(|answer| self.testimony_in(answer))
            .any(|testimony| testimony.is_present);
        if has_rival || has_predecessor { Verdict::Wait } else { Verdict::Start }
    }

    /// Whether the answer comes from another process of this replica.
    fn is_twin(&self, answer: &Answer) -> bool {
        answer.replica == self.me && answer.process != self.process
    }

    fn testimony_in(&self, answer: &Answer) -> Option<Testimony> {
        answer.testimonies.iter().copied().find(|testimony| testimony.replica == self.me)
    }

    /// A witness that runs without its objection has been set back, too.
    fn update_witnesses(&mut self, answers: &[Answer]) {
        for answer in answers.iter().filter(|answer| answer.phase == Phase::Running) {
            self.witnesses.remove(&answer.replica);
        }
        for answer in answers {
            if self.testimony_in(answer).is_some_and(|testimony| self.log_end < testimony.stored) {
                self.witnesses.insert(answer.replica);
            }
        }
    }
}
