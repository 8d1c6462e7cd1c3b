//! Counts for how long the conditions of a cluster have failed. Only reports make a failure older,
//! so an outage of the group never does. A failure is *lasting* once its tolerated time is used up.

use muster_hooks::mutant;
use muster_log::{ConditionKind, FailedCondition, Protection};

use super::conditions::{Condition, ConditionOutcome};
use crate::LogTime;
use crate::time::DurationExt as _;

/// For how many periods a condition may fail without an incident, as during a restart.
const TOLERATED_PERIODS: u64 = 3;

/// The failures after a report with these conditions, which has arrived at `now`.
pub(crate) fn failures(
    before: &Protection,
    conditions: Vec<Condition>,
    now: LogTime,
) -> Vec<FailedCondition> {
    let elapsed = (now - before.renewed()).min(before.period());
    let failure = |Condition { kind, outcome }| {
        let known = before.failures.iter().find(|failure| failure.kind() == kind);
        let detail = match outcome {
            ConditionOutcome::Ok => return None,
            ConditionOutcome::Unknown(_) => return known.cloned(),
            ConditionOutcome::Pending(detail) => detail.to_owned(),
            ConditionOutcome::Failed(detail) => detail,
        };
        let tolerated = match known {
            Some(known) if !mutant!(FailureTolerated) => known.tolerated().saturating_sub(elapsed),
            Some(_) | None => before.period().times(TOLERATED_PERIODS),
        };
        let failure = FailedCondition { kind: kind.into(), detail, ..FailedCondition::default() };
        Some(failure.with_tolerated(tolerated))
    };
    conditions.into_iter().filter_map(failure).collect()
}

/// Marks the failures that have become lasting while the cluster was unprotected for another cause.
/// An acknowledgement of that cause must not hide them.
pub(crate) fn mark_unannounced(before: &Protection, failures: &mut [FailedCondition]) {
    if before.cause() == ConditionKind::Unspecified {
        return;
    }
    for failure in failures {
        let known = before.failures.iter().find(|known| known.kind == failure.kind);
        let was_announced = failure.kind == before.cause
            || known.is_some_and(|known| known.tolerated().is_zero() && !known.is_unannounced);
        failure.is_unannounced = failure.tolerated().is_zero() && !was_announced;
    }
}
