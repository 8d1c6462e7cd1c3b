//! Finds the clocks that are wrong.
//!
//! The group's time follows the majority of the voters. So when two of three clocks jump, the third
//! one soon differs from it. A clock is *steady* if it has kept pace with the machine's monotonic
//! clock since all clocks last agreed, which tells the right clock from those that have jumped.

use tokio::time::Instant;

use super::member::{MemberHealth, most_voters};
use super::{HealthProblem, ProblemKind};

/// The maximum difference between this machine's clock and the group's time, in milliseconds.
pub const CLOCK_SKEW_MAX_MS: i64 = 1_000;

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct ClockReport {
    /// The clock differs from the group's time.
    #[prost(bool, tag = "1")]
    is_skewed: bool,
    /// The clock has jumped, or has not been known to be right since the process started.
    #[prost(bool, tag = "2")]
    is_unsteady: bool,
}

/// What a [`ClockReport`] means.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClockState {
    /// Steady, and agrees with the group's time. Also assumed for a member without a report.
    Synchronized,
    /// Steady, but differs from the group's time, which may have followed wrong clocks.
    SteadySkewed,
    /// Unsteady, but agrees with the group's time, which may have followed this clock.
    UnsteadyAligned,
    /// Unsteady, and differs from the group's time.
    UnsteadySkewed,
}

impl ClockState {
    fn of(member: &MemberHealth) -> ClockState {
        let report = member.observations.as_ref().map_or_default(|own| own.clock);
        match report {
            ClockReport { is_skewed: false, is_unsteady: false } => ClockState::Synchronized,
            ClockReport { is_skewed: true, is_unsteady: false } => ClockState::SteadySkewed,
            ClockReport { is_skewed: false, is_unsteady: true } => ClockState::UnsteadyAligned,
            ClockReport { is_skewed: true, is_unsteady: true } => ClockState::UnsteadySkewed,
        }
    }

    fn is_skewed(self) -> bool {
        matches!(self, ClockState::SteadySkewed | ClockState::UnsteadySkewed)
    }

    fn is_unsteady(self) -> bool {
        matches!(self, ClockState::UnsteadyAligned | ClockState::UnsteadySkewed)
    }
}

#[derive(Clone, Copy)]
pub(super) struct ClockReading {
    /// Microseconds since the Unix epoch.
    pub(super) wall_us: u64,
    pub(super) monotonic: Instant,
    pub(super) ahead_of_group_ms: i64,
}

impl ClockReading {
    /// Whether the wall clock has kept pace with the monotonic clock since `earlier`.
    fn is_steady_since(self, earlier: ClockReading) -> bool {
        let wall_ms = (i128::from(self.wall_us) - i128::from(earlier.wall_us)) / 1000;
        let elapsed_ms = (self.monotonic - earlier.monotonic).as_millis().cast_signed();
        (wall_ms - elapsed_ms).abs() <= i128::from(CLOCK_SKEW_MAX_MS)
    }
}

/// What this process knows about the history of its own clock.
#[derive(Default)]
pub(super) enum ClockWatch {
    #[default]
    Unread,
    /// The first reading was skewed, and the clocks have not all agreed since.
    Unverified,
    /// The last reading at which this clock was known to be right.
    Verified(ClockReading),
}

impl ClockWatch {
    pub(super) fn report(&mut self, now: ClockReading, peers: &[MemberHealth]) -> ClockReport {
        let is_skewed = now.ahead_of_group_ms.abs() > CLOCK_SKEW_MAX_MS;
        if matches!(self, ClockWatch::Unread) {
            // The first reading ignores the peers. Otherwise, a restart while a peer's clock is
            // skewed would report this clock as unsteady.
            *self = if is_skewed { ClockWatch::Unverified } else { ClockWatch::Verified(now) };
        } else if !is_skewed && count_skewed(peers) == 0 {
            *self = ClockWatch::Verified(now);
        }

        let is_unsteady = match *self {
            ClockWatch::Unread | ClockWatch::Unverified => true,
            ClockWatch::Verified(earlier) => !now.is_steady_since(earlier),
        };
        ClockReport { is_skewed, is_unsteady }
    }
}

/// `members` includes `own`.
pub(super) fn problem(
    own: &MemberHealth,
    ahead_ms: i64,
    members: &[MemberHealth],
) -> Option<HealthProblem> {
    // `TimeBehind` already explains the skew, and has the right remedy.
    if members.iter().any(|member| member.has_kind(ProblemKind::TimeBehind)) {
        return None;
    }

    let is_majority_unsteady = most_voters(members, |voter| ClockState::of(voter).is_unsteady());
    let text = match ClockState::of(own) {
        // This clock is right: the group's time has followed the wrong clocks of the majority.
        ClockState::SteadySkewed if is_majority_unsteady => return None,
        ClockState::SteadySkewed | ClockState::UnsteadySkewed => {
            let seconds = ahead_ms.unsigned_abs() / 1000;
            let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
            format!(
                "the machine's clock is {seconds} s {direction} the group's time, which is based on \
                 the clocks of most voters: check the clock of every voter against a time server"
            )
        }
        // This clock is one of the wrong ones, provided that a steady clock contradicts it.
        ClockState::UnsteadyAligned if is_majority_unsteady => {
            let steady_peer =
                members.iter().find(|member| ClockState::of(member) == ClockState::SteadySkewed)?;
            format!(
                "the machine's clock has jumped relative to that of {}, and has shifted the group's \
                 time with it: correct the clock",
                steady_peer.name
            )
        }
        ClockState::Synchronized | ClockState::UnsteadyAligned => return None,
    };
    Some(HealthProblem::new(ProblemKind::ClockSkew, text))
}

/// Whether the group's time is a better guess of the real time than this machine's clock.
pub(super) fn is_outlier(own: &MemberHealth, members: &[MemberHealth]) -> bool {
    let is_majority_synchronized = most_voters(members, |voter| {
        voter.has_reported && ClockState::of(voter) == ClockState::Synchronized
    });
    match ClockState::of(own) {
        ClockState::Synchronized | ClockState::UnsteadyAligned => false,
        ClockState::SteadySkewed => is_majority_synchronized,
        ClockState::UnsteadySkewed => {
            let is_only_skewed_clock = members.len() > 1 && count_skewed(members) == 1;
            is_majority_synchronized || is_only_skewed_clock
        }
    }
}

fn count_skewed(members: &[MemberHealth]) -> usize {
    members.iter().filter(|member| ClockState::of(member).is_skewed()).count()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::health::member::Observations;

    /// Plays steps with the errors of three clocks and of the group's time, in seconds. Returns who is
    /// blamed at the end, and who uses the group's time for logins.
    fn play(steps: &[([i64; 3], i64)]) -> (String, String) {
        let start = Instant::now();
        let mut watches = [(); 3].map(|()| ClockWatch::default());
        let mut members = ["a", "b", "c"].map(|name| MemberHealth::voter(name, &[]));
        for (second, (errors, group_error)) in (0_u32..).zip(steps) {
            let peers = members.clone();
            for ((watch, member), error) in watches.iter_mut().zip(&mut members).zip(errors) {
                let reading = ClockReading {
                    wall_us: (1_000_000 + i64::from(second) + error).unsigned_abs() * 1_000_000,
                    monotonic: start + Duration::from_secs(second.into()),
                    ahead_of_group_ms: (error - group_error) * 1000,
                };
                let clock = watch.report(reading, &peers);
                member.observations = Some(Observations { clock, ..Observations::default() });
            }
        }

        let names = |has: &dyn Fn(&MemberHealth) -> bool| {
            members.iter().filter(|it| has(it)).map(|it| it.name.as_str()).collect()
        };
        (names(&|it| problem(it, 0, &members).is_some()), names(&|it| is_outlier(it, &members)))
    }

    #[test]
    fn one_wrong_clock_is_blamed_and_not_used() {
        assert_eq!(play(&[([0, 0, 0], 0), ([0, 0, -180], 0)]), ("c".into(), "c".into()));
        assert_eq!(play(&[([0, 0, -180], 0)]), ("c".into(), "c".into()));
    }

    #[test]
    fn the_right_clock_is_not_blamed_when_the_groups_time_follows_two_wrong_ones() {
        let wrong = [7200, 7200, 0];
        let steps = [([0; 3], 0), (wrong, 0), (wrong, 120), (wrong, 7200), (wrong, 7200)];
        for end in 2..=steps.len() {
            assert_eq!(play(&steps[..end]), ("ab".into(), String::new()), "after {end} steps");
        }
    }
}
