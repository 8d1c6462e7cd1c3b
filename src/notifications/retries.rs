//! Finds out which subject a receiver rejects, so that it blocks nothing else.
//!
//! A rejected message is halved until the subject is alone. A receiver with a wrong setting refuses
//! everything, and must miss nothing once it is corrected. So a refusal counts as permanent only if the
//! receiver accepts another message meanwhile.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use muster_hooks::mutant;
use muster_state::LogTime;

use super::backlog::Chain;
use super::message::SendError;
use super::pace::{Clock, FULL_INTERVAL, GATHER_TIME};

/// Attempts while the receiver is unavailable, after which the message may be the cause.
const UNAVAILABLE_ATTEMPTS: u32 = 5;
/// Refusals of a subject that is sent alone, before its message may be skipped.
const REFUSALS_MIN: u32 = 3;
/// Attempts of a subject alone, after which an error such as HTTP 500 counts as a refusal. Its
/// message is then skipped only for a later notice of the subject.
const ERRORS_MIN: u32 = 10;
/// Seconds between two parts of a rejected message, after many rejections in a row.
const PART_INTERVAL_MAX: u64 = 30;

#[derive(Debug, Default)]
pub(super) struct Retries {
    by_subject: BTreeMap<String, Retry>,
    /// Suspects in one message. A rejection halves it, and a success doubles it.
    part_size: Option<usize>,
    rejections_in_a_row: u64,
    next_part: LogTime,
    overtakings: usize,
    next_overtaking: LogTime,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Retry {
    pub(super) attempts: u32,
    /// The message may be the cause, so it shares no message with new notices.
    pub(super) is_suspect: bool,
    pub(super) next: LogTime,
    last: LogTime,
    /// Attempts without other subjects, and the refusals among the last of them.
    attempts_alone: u32,
    refusals: u32,
    /// The receiver has accepted another message since the last attempt.
    is_overtaken: bool,
}

impl Retry {
    /// Notes the failure of a message that had no other subject.
    fn note_failure_alone(&mut self, error: &SendError) {
        self.attempts_alone = self.attempts_alone.saturating_add(1);
        self.refusals = if matches!(error, SendError::Refused(_)) {
            REFUSALS_MIN.min(self.refusals + 1)
        } else if error.is_rejection() && self.attempts_alone >= ERRORS_MIN {
            REFUSALS_MIN
        } else {
            0
        };
        self.is_overtaken = false;
    }
}

impl Retries {
    pub(super) fn is_empty(&self) -> bool {
        self.by_subject.is_empty()
    }

    pub(super) fn get(&self, subject: &str) -> Retry {
        self.by_subject.get(subject).copied().unwrap_or_default()
    }

    /// Takes the suspects out of all `chains`, and returns those that are due in the order of sending.
    pub(super) fn take_suspects(&mut self, chains: &mut Vec<Chain>, now: LogTime) -> Vec<Chain> {
        self.by_subject.retain(|subject, _| {
            chains.binary_search_by(|chain| chain.subject.cmp(subject)).is_ok()
        });
        if self.is_empty() {
            self.part_size = None;
        }

        let mut due: Vec<_> =
            chains.extract_if(.., |chain| self.get(&chain.subject).is_suspect).collect();
        due.retain(|chain| self.get(&chain.subject).next.max(self.next_part) <= now);
        due.sort_by_cached_key(|chain| {
            (
                self.get(&chain.subject).attempts_alone,
                Reverse(chain.severity),
                chain.first_sequence(),
            )
        });
        due
    }

    pub(super) fn part_size(&self) -> usize {
        if let Some(size) = self.part_size
            && !mutant!(RejectionUnsplit)
        {
            return size;
        }
        usize::MAX
    }

    pub(super) fn is_refused(&self, subject: &str) -> bool {
        self.get(subject).refusals >= REFUSALS_MIN
    }

    /// Whether one more refusal of the subject alone is permanent.
    pub(super) fn is_last_attempt(&self, subject: &str) -> bool {
        let retry = self.get(subject);
        retry.is_overtaken && retry.refusals + 1 >= REFUSALS_MIN
    }

    /// A suspect whose later notices may overtake the refused one. They take turns, and rarely, because a
    /// receiver that recovers just between the two would miss the first.
    pub(super) fn take_blocked(
        &mut self,
        suspects: &mut Vec<Chain>,
        clock: Clock,
    ) -> Option<Chain> {
        if clock.now < self.next_overtaking {
            return None;
        }

        let blocked = suspects
            .iter()
            .enumerate()
            .filter(|(_, chain)| chain.notices.len() > 1 && self.is_refused(&chain.subject));
        let blocked: Vec<usize> = blocked.map(|(at, _)| at).collect();
        let at = *blocked.get(self.overtakings.checked_rem(blocked.len())?)?;

        self.overtakings += 1;
        self.next_overtaking = clock.retry_at(REFUSALS_MIN);
        Some(suspects.remove(at))
    }

    pub(super) fn remove(&mut self, subject: &str) {
        self.by_subject.remove(subject);
    }

    /// The receiver works, so what has failed need not wait for long.
    pub(super) fn note_success(&mut self, clock: Clock) {
        self.part_size = self.part_size.map(|size| size.saturating_mul(2));
        self.rejections_in_a_row = 0;
        self.next_part = self.next_part.min(clock.after(clock.now, FULL_INTERVAL));
        for retry in self.by_subject.values_mut() {
            retry.next = retry.next.min(clock.after(retry.last, GATHER_TIME));
            retry.is_overtaken = true;
        }
    }

    pub(super) fn note_failure(&mut self, subjects: &[&str], error: &SendError, clock: Clock) {
        let is_alone = subjects.len() == 1;
        let is_rejected = error.is_rejection();
        if is_rejected {
            self.part_size = Some(subjects.len().div_ceil(2).max(1));
            self.rejections_in_a_row += 1;
            self.next_part =
                clock.after(clock.now, self.rejections_in_a_row.div_ceil(2).min(PART_INTERVAL_MAX));
        }

        for subject in subjects {
            let retry = self.by_subject.entry((*subject).to_owned()).or_default();
            retry.attempts = retry.attempts.saturating_add(1);
            retry.is_suspect |= is_rejected || retry.attempts >= UNAVAILABLE_ATTEMPTS;
            retry.last = clock.now;
            retry.next = if is_rejected && !is_alone {
                self.next_part
            } else {
                clock.retry_at(retry.attempts)
            };
            if is_alone {
                retry.note_failure_alone(error);
            }
        }
    }
}
