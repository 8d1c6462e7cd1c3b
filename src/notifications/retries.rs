//! Finds the notices that make a receiver's requests fail, so that they block no other notices.
//!
//! - A *subject* is what a notice is about, such as a cluster. Its waiting notices form a [`Chain`].
//! - A *rejection* is any failure of one request while other requests may succeed, such as HTTP 500.
//! - A *refusal* is a rejection in which the receiver blames the request, such as HTTP 400.
//! - A *suspect* is a subject that may have caused a failure. Suspects are retried in *parts*,
//!   separately from other subjects. Each rejection halves the part, until a suspect is sent alone.
//!
//! A receiver with a wrong setting refuses everything, and must miss nothing once it is corrected.
//! So these rules give up a notice only if the receiver accepts something else:
//!
//! 1. The suspect is refused alone [`REFUSALS_MIN`] times in a row, and the receiver has accepted
//!    another message between the last two attempts.
//! 2. The suspect is *stuck*, which means that it keeps being rejected alone, and the receiver
//!    accepts a later notice of its chain. The later notice then *overtakes* the earlier ones.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use muster_hooks::mutant;
use muster_state::LogTime;

use super::backlog::Chain;
use super::message::SendError;
use super::pace::{Clock, GATHER_TIME, INTERVAL_MIN};

/// After this many failed attempts a subject is a suspect even without a rejection, because its
/// message may be what makes the receiver unavailable.
const ATTEMPTS_UNTIL_SUSPECT: u32 = 5;
/// A subject is stuck when it was refused alone this many times in a row.
const REFUSALS_MIN: u32 = 3;
/// After this many attempts alone, a rejection that is no refusal also makes a subject stuck.
const ATTEMPTS_UNTIL_STUCK: u32 = 10;
/// The delay between two parts grows with the rejections in a row, up to this many seconds.
const PART_INTERVAL_MAX: u64 = 30;
/// The seconds between two attempts to overtake.
const OVERTAKING_INTERVAL: u64 = 60;

/// The failed attempts of all subjects that wait for one receiver.
#[derive(Debug, Default)]
pub(super) struct Retries {
    by_subject: BTreeMap<String, Retry>,
    /// The most suspects in one part, if there is a limit. A success doubles the limit.
    part_size: Option<usize>,
    rejections_in_a_row: u64,
    /// No suspect is retried before this time.
    next_part: LogTime,
    /// Counts the attempts to overtake, so that the stuck suspects take turns.
    overtaking_turn: usize,
    next_overtaking: LogTime,
}

/// The failed attempts of one subject.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Retry {
    pub(super) attempts: u32,
    /// The subject may be the cause of the failures.
    pub(super) is_suspect: bool,
    /// The earliest time of the next attempt.
    pub(super) next: LogTime,
    /// The time of the last attempt.
    last: LogTime,
    /// The number of attempts without other subjects.
    attempts_alone: u32,
    /// How many of the last attempts without other subjects were refused in a row. The value
    /// stops at [`REFUSALS_MIN`], which marks the subject as stuck.
    refusals: u32,
    /// The receiver has accepted another message since this subject last failed alone.
    was_other_accepted: bool,
}

impl Retry {
    /// Notes the failure of a message that had no other subject.
    fn note_failure_alone(&mut self, error: &SendError) {
        self.attempts_alone = self.attempts_alone.saturating_add(1);
        self.refusals = if matches!(error, SendError::Refused(_)) {
            REFUSALS_MIN.min(self.refusals + 1)
        } else if error.is_rejection() && self.attempts_alone >= ATTEMPTS_UNTIL_STUCK {
            // The subject is stuck at once, so that its later notices can overtake.
            REFUSALS_MIN
        } else {
            0
        };
        self.was_other_accepted = false;
    }
}

impl Retries {
    pub(super) fn is_empty(&self) -> bool {
        self.by_subject.is_empty()
    }

    pub(super) fn get(&self, subject: &str) -> Retry {
        self.by_subject.get(subject).copied().unwrap_or_default()
    }

    /// Removes all suspects from `chains`, and returns the due ones in the order of sending. Also
    /// deletes the failures of subjects that wait no longer.
    ///
    /// `chains` must be the whole backlog, sorted by subject for the binary search.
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

    pub(super) fn is_stuck(&self, subject: &str) -> bool {
        self.get(subject).refusals >= REFUSALS_MIN
    }

    /// Whether the notices of the subject are given up if it is refused alone once more.
    pub(super) fn is_last_attempt(&self, subject: &str) -> bool {
        let retry = self.get(subject);
        retry.was_other_accepted && retry.refusals + 1 >= REFUSALS_MIN
    }

    /// Removes and returns a stuck suspect that has later notices, if an attempt to overtake is due.
    ///
    /// An attempt sends the rejected notice once more, and then a later one. A receiver that
    /// recovers between these requests would miss the rejected notice, so attempts are rare.
    pub(super) fn take_for_overtaking(
        &mut self,
        suspects: &mut Vec<Chain>,
        clock: Clock,
    ) -> Option<Chain> {
        if clock.now < self.next_overtaking {
            return None;
        }

        let mut stuck_positions = Vec::new();
        for (position, chain) in suspects.iter().enumerate() {
            if chain.notices.len() > 1 && self.is_stuck(&chain.subject) {
                stuck_positions.push(position);
            }
        }
        if stuck_positions.is_empty() {
            return None;
        }

        let position = *stuck_positions.get(self.overtaking_turn % stuck_positions.len())?;
        self.overtaking_turn += 1;
        self.next_overtaking = clock.after(clock.now, OVERTAKING_INTERVAL);
        Some(suspects.remove(position))
    }

    pub(super) fn remove(&mut self, subject: &str) {
        self.by_subject.remove(subject);
    }

    /// Shortens the delays of all subjects, because the receiver has shown that it works.
    pub(super) fn note_success(&mut self, clock: Clock) {
        self.part_size = self.part_size.map(|size| size.saturating_mul(2));
        self.rejections_in_a_row = 0;
        self.next_part = self.next_part.min(clock.after(clock.now, INTERVAL_MIN));
        for retry in self.by_subject.values_mut() {
            retry.next = retry.next.min(clock.after(retry.last, GATHER_TIME));
            retry.was_other_accepted = true;
        }
    }

    /// Counts a failed delivery for each of its `subjects`, and schedules their next attempts.
    pub(super) fn note_failure(&mut self, subjects: &[&str], error: &SendError, clock: Clock) {
        let is_alone = subjects.len() == 1;
        let is_rejected = error.is_rejection();
        if is_rejected {
            self.part_size = Some(subjects.len().div_ceil(2).max(1));
            self.rejections_in_a_row += 1;
            let delay_seconds = self.rejections_in_a_row.div_ceil(2).min(PART_INTERVAL_MAX);
            self.next_part = clock.after(clock.now, delay_seconds);
        }

        for subject in subjects {
            let retry = self.by_subject.entry((*subject).to_owned()).or_default();
            retry.attempts = retry.attempts.saturating_add(1);
            retry.is_suspect |= is_rejected || retry.attempts >= ATTEMPTS_UNTIL_SUSPECT;
            retry.last = clock.now;
            retry.next = if is_rejected && !is_alone {
                // Another subject may be the cause, so this one gets no backoff of its own.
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
