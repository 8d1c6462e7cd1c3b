//! Notices when the agent's clock is set, by comparing it with the monotonic clock.
//!
//! The ends of policies are stored by the agent's clock, so that they also hold while Muster is away.
//! A correction of that clock must move them, too.

use std::time::{Duration, Instant};

use muster_system::Timestamp;

/// Smaller differences can come from a pause between the two readings.
const STEP_US_MIN: u64 = 2_000_000;

/// The clock may have been set while the agent was stopped. So after a start, no role ends for this
/// long, unless Muster has sent the ends again or is unreachable.
const START_GRACE: Duration = Duration::from_secs(5);

pub(super) struct ClockSteps {
    started: Instant,
    last_reading: (Timestamp, Instant),
}

impl ClockSteps {
    pub(super) fn new(now: Timestamp) -> ClockSteps {
        let started = Instant::now();
        ClockSteps { started, last_reading: (now, started) }
    }

    pub(super) fn has_just_started(&self) -> bool {
        self.started.elapsed() < START_GRACE
    }

    /// The microseconds by which the clock was set forward since the last call.
    pub(super) fn take_step(&mut self, now: Timestamp) -> Option<i64> {
        let (before, read_at) = std::mem::replace(&mut self.last_reading, (now, Instant::now()));
        let expected = before.0.saturating_add(u64::try_from(read_at.elapsed().as_micros()).ok()?);
        now.0.checked_signed_diff(expected).filter(|step| step.unsigned_abs() >= STEP_US_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_is_reported_once() {
        const HOUR: u64 = 3_600_000_000;
        let mut steps = ClockSteps::new(Timestamp(HOUR));
        let mut minutes = |now| steps.take_step(Timestamp(now)).map(|step| step / 59_900_000);
        assert_eq!(minutes(3 * HOUR), Some(120));
        assert_eq!(minutes(3 * HOUR), None);
        assert_eq!(minutes(2 * HOUR), Some(-60));
    }
}
