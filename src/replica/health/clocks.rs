//! Finds the clocks that are wrong.
//!
//! The group's time follows the majority of the voters. So when two of three clocks jump, the third
//! one soon differs from it. A clock is *steady* if it has kept pace with the machine's monotonic
//! clock since all clocks last agreed, which tells the right clock from those that have jumped.

use tokio::time::Instant;

use super::member::{MemberHealth, most_voters};
use super::{Problem, ProblemKind};

/// The maximum difference between this machine's clock and the group's time, in milliseconds.
pub const CLOCK_SKEW_MAX_MS: i64 = 1_000;

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct ClockReport {
    /// It differs from the group's time.
    #[prost(bool, tag = "1")]
    is_off: bool,
    #[prost(bool, tag = "2")]
    has_jumped: bool,
}

#[derive(Clone, Copy)]
pub(super) struct ClockReading {
    /// Microseconds since the Unix epoch.
    pub(super) wall_us: u64,
    pub(super) monotonic: Instant,
    pub(super) ahead_of_group_ms: i64,
}

#[derive(Default)]
pub(super) struct ClockWatch {
    /// The last reading at which this clock was known to be right.
    agreed: Option<ClockReading>,
    has_been_read: bool,
}

impl ClockWatch {
    pub(super) fn report(&mut self, now: ClockReading, peers: &[MemberHealth]) -> ClockReport {
        let is_off = now.ahead_of_group_ms.abs() > CLOCK_SKEW_MAX_MS;
        // A restart while a peer is off must not make this clock a suspect.
        let is_first = !std::mem::replace(&mut self.has_been_read, true);
        if !is_off && (is_first || peers.iter().all(|peer| !clock_of(peer).is_off)) {
            self.agreed = Some(now);
        }

        let is_steady = self.agreed.is_some_and(|agreed| {
            let wall_ms = (i128::from(now.wall_us) - i128::from(agreed.wall_us)) / 1000;
            let elapsed_ms = (now.monotonic - agreed.monotonic).as_millis().cast_signed();
            (wall_ms - elapsed_ms).abs() <= i128::from(CLOCK_SKEW_MAX_MS)
        });
        ClockReport { is_off, has_jumped: !is_steady }
    }
}

fn clock_of(member: &MemberHealth) -> ClockReport {
    member.observations.as_ref().map(|own| own.clock).unwrap_or_default()
}

/// `members` includes `own`.
pub(super) fn problem(
    own: &MemberHealth,
    ahead_ms: i64,
    members: &[MemberHealth],
) -> Option<Problem> {
    // That problem has the right remedy.
    if members.iter().any(|member| member.has_kind(ProblemKind::TimeBehind)) {
        return None;
    }

    let clock = clock_of(own);
    let is_left_behind = |clock: ClockReport| clock.is_off && !clock.has_jumped;
    let has_majority_jumped = most_voters(members, |voter| clock_of(voter).has_jumped);
    let steady_peer = members.iter().find(|member| is_left_behind(clock_of(member)));

    let text = if has_majority_jumped && is_left_behind(clock) {
        return None;
    } else if clock.is_off {
        let seconds = ahead_ms.unsigned_abs() / 1000;
        let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
        format!(
            "the machine's clock is {seconds} s {direction} the group's time, which is based on \
             the clocks of most voters: check the clock of every voter against a time server"
        )
    } else if has_majority_jumped && clock.has_jumped {
        format!(
            "the machine's clock has jumped relative to that of {}, and has shifted the group's \
             time with it: correct the clock",
            steady_peer?.name
        )
    } else {
        return None;
    };
    Some(Problem::new(ProblemKind::ClockSkew, text))
}

/// Whether the group's time is a better guess of the real time than this machine's clock.
pub(super) fn is_outlier(own: &MemberHealth, members: &[MemberHealth]) -> bool {
    let are_most_right = most_voters(members, |voter| {
        voter.has_reported && clock_of(voter) == ClockReport::default()
    });
    clock_of(own).is_off && (are_most_right || clock_of(own).has_jumped && is_only_off(members))
}

fn is_only_off(members: &[MemberHealth]) -> bool {
    members.len() > 1 && members.iter().filter(|member| clock_of(member).is_off).count() == 1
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
