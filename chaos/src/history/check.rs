use std::fmt;
use std::process::ExitCode;

use super::certificate::{self, FailureCause, KeyResult, UnknownWrites};
use super::events::{self, InvalidHistory, KeyEvent};
use super::{Record, wgl};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HistoryReport {
    /// Number of operations with a response, and of those with unknown outcome.
    pub(crate) with_response: usize,
    pub(crate) with_unknown_outcome: usize,
    pub(crate) keys: usize,
    /// Whether all responses contain their log index; required for the certificate.
    pub(crate) has_certificate: bool,
    /// Records of reads that miss entries in earlier responses.
    pub(crate) stale_reads: Vec<usize>,
    /// Records of writes with a lower index than an earlier response.
    pub(crate) misplaced_writes: Vec<usize>,
    /// Keys and records whose response differs from the replay.
    pub(crate) replay_failures: Vec<(String, usize)>,
    /// How many of these a lost write would explain, and how many others a write applied twice.
    pub(crate) lost_writes: usize,
    pub(crate) duplicate_writes: usize,
    /// Keys and records that no order explains.
    pub(crate) search_failures: Vec<(String, usize)>,
    /// Keys without a result: certificate, search.
    pub(crate) undecided: (Vec<String>, Vec<String>),
}

impl HistoryReport {
    /// Whether no violation was found, possibly with undecided keys.
    pub(crate) fn is_valid(&self) -> bool {
        self.stale_reads.is_empty()
            && self.misplaced_writes.is_empty()
            && self.replay_failures.is_empty()
            && self.search_failures.is_empty()
    }

    pub(crate) fn result(&self) -> TestResult {
        match (self.is_valid(), self.is_decided()) {
            (true, true) => TestResult::Passed,
            (true, false) => TestResult::Undecided,
            (false, _) => TestResult::Failed,
        }
    }

    pub(crate) fn is_decided(&self) -> bool {
        self.undecided.0.is_empty() && self.undecided.1.is_empty()
    }
}

/// The result of a run or a check; the values are exit codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TestResult {
    Passed = 0,
    Failed = 1,
    /// No violation was found, but a checker reached its limit. 2 is the exit code for wrong usage.
    Undecided = 3,
}

impl TestResult {
    pub(crate) fn exit_code(self) -> ExitCode {
        ExitCode::from(self as u8)
    }
}

impl From<bool> for TestResult {
    fn from(well: bool) -> TestResult {
        if well { TestResult::Passed } else { TestResult::Failed }
    }
}

impl fmt::Display for HistoryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HistoryReport { with_response: answered, with_unknown_outcome: unknown, keys, .. } =
            self;
        writeln!(
            f,
            "{answered} operations with a response, {unknown} with unknown outcome, {keys} keys"
        )?;

        if self.has_certificate {
            let stale = self.stale_reads.len();
            let misplaced = self.misplaced_writes.len();
            let broken = self.replay_failures.len();
            let open = self.undecided.0.len();
            let lost = self.lost_writes;
            let twice = self.duplicate_writes;
            writeln!(
                f,
                "certificate: {stale} stale reads, {misplaced} misplaced writes, {broken} keys \
                 that differ from the replay ({lost} lost writes, {twice} duplicate writes), \
                 {open} undecided"
            )?;
        } else {
            writeln!(f, "certificate: not checked, responses without a log index")?;
        }

        let broken = self.search_failures.len();
        let open = self.undecided.1.len();
        write!(f, "search: {broken} keys without a valid order, {open} undecided")?;

        for line in &self.stale_reads {
            write!(f, "\n  record {line}: stale read")?;
        }
        for line in &self.misplaced_writes {
            write!(f, "\n  record {line}: write before an earlier response")?;
        }
        for (key, line) in &self.replay_failures {
            write!(f, "\n  record {line}, {key}: response differs from the replay")?;
        }
        for (key, line) in &self.search_failures {
            write!(
                f,
                "\n  record {line}, {key}: no valid order of the responses up to this record"
            )?;
        }
        for (key, checker) in [(&self.undecided.0, "certificate"), (&self.undecided.1, "search")] {
            for key in key {
                write!(f, "\n  UNDECIDED, {key}: the {checker} reached its limit")?;
            }
        }
        Ok(())
    }
}

/// Tries the likely explanations first, which is fast: only recent writes of unknown outcome, and only
/// those that a read has observed. Any order that is found is valid, but only the last attempt, which
/// omits nothing, can show that there is none.
fn check_likely_orders_first(
    events: &[KeyEvent],
    judge: impl Fn(&[KeyEvent], UnknownWrites) -> KeyResult,
) -> KeyResult {
    let observed = events.iter().filter(|event| event.is_certain() || event.is_observed(events));
    let observed: Vec<KeyEvent> = observed.cloned().collect();
    for count in [4, 8, 16, 32] {
        let is_valid = |events| judge(events, UnknownWrites::Recent(count)) == KeyResult::Valid;
        if is_valid(&observed) || is_valid(events) {
            return KeyResult::Valid;
        }
    }
    judge(events, UnknownWrites::All)
}

/// Checks a history with both checkers, each with at most `budget` steps per key and attempt.
pub(crate) fn check_history(
    records: &[Record],
    budget: usize,
) -> Result<HistoryReport, InvalidHistory> {
    let operations = events::operations(records)?;
    let keys = events::by_key(&operations)?;
    let mut checked = HistoryReport {
        with_response: operations.iter().filter(|it| it.returned != u64::MAX).count(),
        with_unknown_outcome: operations.iter().filter(|it| it.returned == u64::MAX).count(),
        keys: keys.len(),
        has_certificate: certificate::has_all_indexes(&operations),
        ..HistoryReport::default()
    };

    if checked.has_certificate {
        let broken = certificate::real_time_violations(&operations);
        let looks = |line: &usize| operations.iter().any(|it| it.line == *line && it.is_read());
        (checked.stale_reads, checked.misplaced_writes) = broken.into_iter().partition(looks);
    }

    for (key, events) in &keys {
        if checked.has_certificate {
            let replay =
                |events: &[KeyEvent], unknown| certificate::replay(events, unknown, budget);
            match check_likely_orders_first(events, replay) {
                KeyResult::Valid => {}
                KeyResult::Invalid(line) => {
                    let cause = certificate::find_cause(events, line, budget);
                    checked.lost_writes += usize::from(cause == FailureCause::LostWrite);
                    checked.duplicate_writes += usize::from(cause == FailureCause::DuplicateWrite);
                    checked.replay_failures.push((key.clone(), line));
                }
                KeyResult::Undecided => checked.undecided.0.push(key.clone()),
            }
        }
        match check_likely_orders_first(events, |events, unknown| {
            wgl::search(events, unknown, budget)
        }) {
            KeyResult::Valid => {}
            KeyResult::Invalid(line) => checked.search_failures.push((key.clone(), line)),
            KeyResult::Undecided => checked.undecided.1.push(key.clone()),
        }
    }
    Ok(checked)
}
