//! Reactions to a stalled disk. Pure, so that the simulator uses the same code.

use std::time::Duration;

use muster_hooks::mutant;

use crate::core::Input;
use crate::disk::DiskHealth;

/// After this time, a disk counts as stalled, so that its leader yields.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// If the transfer fails, the leader stops its ticks after this time, so that the remaining
/// replicas elect a new one.
pub const STEP_DOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// A replica whose disk stalls for this long exits.
pub const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// A healthy disk needs milliseconds for a write.
const SLOW_WRITE: Duration = Duration::from_millis(500);
/// So many writes in a row make a disk slow, or healthy again.
const DECISIVE_WRITES: u8 = 4;

/// Notices a disk that finishes its writes, but slowly.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WriteSpeed {
    is_slow: bool,
    contradicting_writes: u8,
}

impl WriteSpeed {
    pub(crate) fn is_slow_after(&mut self, write: Duration) -> bool {
        let was_slow = write > SLOW_WRITE;
        self.contradicting_writes += 1;
        if was_slow == self.is_slow || self.contradicting_writes == DECISIVE_WRITES {
            *self = WriteSpeed { is_slow: was_slow, contradicting_writes: 0 };
        }
        self.is_slow
    }
}

/// Monitors the writes of one replica. All times are durations of a monotonic clock since the same
/// instant.
#[derive(Clone, Copy, Debug, Default)]
pub struct StallMonitor {
    last_check: Duration,
    /// Since when there was no long gap between two checks.
    running_since: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StallAction {
    Continue,
    /// Stop the ticks of the core, so that it sends no more heartbeats as the leader.
    StopTicks,
    Exit,
}

impl StallMonitor {
    /// How long the disk has stalled, if the oldest pending write started `since` ago. Excludes
    /// time in which the process was suspended. Call it at every tick.
    pub fn stall_duration(&mut self, now: Duration, since: Duration) -> Duration {
        if now.saturating_sub(self.last_check) > STEP_DOWN_TIMEOUT {
            self.running_since = now;
        }
        self.last_check = now;
        since.min(now.saturating_sub(self.running_since))
    }
}

impl StallAction {
    /// `stalled` is the result of [`StallMonitor::stall_duration`].
    pub fn after(stalled: Duration, leads: bool) -> StallAction {
        if mutant!(HangUnnoticed) {
            return StallAction::Continue;
        }
        if stalled > EXIT_TIMEOUT {
            return StallAction::Exit;
        }
        if leads && stalled > STEP_DOWN_TIMEOUT {
            return StallAction::StopTicks;
        }
        StallAction::Continue
    }

    /// The inputs of the core for one tick.
    pub fn inputs(self, health: DiskHealth) -> Vec<Input> {
        match self {
            Self::Continue => vec![Input::Disk(health), Input::Tick],
            Self::StopTicks | Self::Exit => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: Duration = Duration::ZERO;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_stalled_disk_ends_the_leadership_and_finally_the_process() {
        assert_eq!(StallAction::after(at(4), true), StallAction::Continue);
        assert_eq!(StallAction::after(at(6), true), StallAction::StopTicks);
        assert_eq!(StallAction::after(at(7), false), StallAction::Continue);
        assert_eq!(StallAction::after(at(31), false), StallAction::Exit);
    }

    #[test]
    fn single_writes_do_not_decide_whether_a_disk_is_slow() {
        let mut speed = WriteSpeed::default();
        let seconds = [9, 0, 1, 1, 1, 1, 0, 1, 0, 0, 0, 0];
        let slow = seconds.map(|seconds| u8::from(speed.is_slow_after(at(seconds))));
        assert_eq!(slow, [0, 0, 0, 0, 0, 1, 1, 1, 1, 1, 1, 0]);
    }

    #[test]
    fn suspended_time_does_not_count_as_a_stall() {
        let mut watch = StallMonitor::default();
        assert_eq!(watch.stall_duration(at(1), NONE), NONE);
        assert_eq!(watch.stall_duration(at(2), at(1)), at(1));
        assert_eq!(watch.stall_duration(at(61), at(60)), NONE);
        assert_eq!(watch.stall_duration(at(63), at(62)), at(2), "the disk still stalls");
    }
}
