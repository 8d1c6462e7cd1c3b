//! Reactions to a stalled disk. Pure, so that the simulator uses the same code.

use std::time::Duration;

use muster_hooks::mutant;

use crate::core::Input;
use crate::disk::DiskHealth;

/// A leader whose disk stalls for this long transfers leadership.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// If the transfer fails, the leader stops its ticks after this time, so that the remaining
/// replicas elect a new one.
pub const STEP_DOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// A replica whose disk stalls for this long exits.
pub const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Monitors the writes of one replica. All times are durations of a monotonic clock since the same
/// instant.
#[derive(Clone, Copy, Debug, Default)]
pub struct StallMonitor {
    last_transfer: Option<Duration>,
    last_check: Duration,
    /// Since when there was no long gap between two checks.
    running_since: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StallAction {
    Continue,
    TransferLeadership,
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

    /// Call it at every tick. `stalled` is the result of [`StallMonitor::stall_duration`].
    pub fn check(&mut self, now: Duration, stalled: Duration, leads: bool) -> StallAction {
        if mutant!(HangUnnoticed) {
            return StallAction::Continue;
        }
        if stalled > EXIT_TIMEOUT {
            return StallAction::Exit;
        }
        if !leads {
            return StallAction::Continue;
        }
        if stalled > STEP_DOWN_TIMEOUT {
            return StallAction::StopTicks;
        }
        let may_transfer =
            self.last_transfer.is_none_or(|at| now.saturating_sub(at) > TRANSFER_TIMEOUT);
        if stalled <= TRANSFER_TIMEOUT || !may_transfer {
            return StallAction::Continue;
        }
        self.last_transfer = Some(now);
        StallAction::TransferLeadership
    }
}

impl StallAction {
    /// The inputs of the core for one tick. The transfer comes after the tick, so that it uses the
    /// disk health that the tick reported.
    pub fn inputs(self, health: DiskHealth) -> Vec<Input> {
        match self {
            Self::Continue => vec![Input::Disk(health), Input::Tick],
            Self::TransferLeadership => {
                vec![Input::Disk(health), Input::Tick, Input::TransferLeadership { to: None }]
            }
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
    fn a_stalled_disk_transfers_leadership_and_finally_exits_the_process() {
        let mut watch = StallMonitor::default();
        assert_eq!(watch.check(at(1), at(1), true), StallAction::Continue);
        assert_eq!(watch.check(at(3), at(2), true), StallAction::TransferLeadership);
        assert_eq!(
            watch.check(at(4), at(3), true),
            StallAction::Continue,
            "the transfer was just requested"
        );
        assert_eq!(watch.check(at(5), at(4), true), StallAction::TransferLeadership);
        assert_eq!(watch.check(at(7), at(6), true), StallAction::StopTicks, "the transfer failed");
        assert_eq!(watch.check(at(8), at(7), false), StallAction::Continue);
        assert_eq!(watch.check(at(33), at(31), false), StallAction::Exit);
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
