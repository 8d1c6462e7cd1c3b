//! The group's clock, from which the leader stamps entries.
//!
//! Licenses, tokens and audit records depend on log time. It never runs backwards, and one machine
//! with a wrong clock must not change it. The leader follows the median of the voters' clocks, but
//! log time gains on the leader's monotonic clock only within [`SLEW_DIVISOR`] and [`SLEW_BURST`].
//! A new leader continues from the time that the previous one sent. After a restart of the whole
//! group the downtime is unknown: the median applies immediately, unless it is more than
//! [`MAX_STEP`] ahead, which an operator must accept.
//!
//! - If the clocks are behind log time, it runs at half speed.
//! - If they differ from it by more than a day, it advances with the monotonic clock alone.
//! - If they stay ahead for 10 minutes, as after a suspension of the machines, it jumps to their
//!   median.
//! - In an idle group, the leader writes the time to the log once a day, so that a restart does not
//!   mistake idle time for downtime.

use std::collections::BTreeMap;

use muster_hooks::mutant;

use crate::types::{ClockReading, ReplicaId, Timestamp};

const SECOND: u64 = 1_000_000;
/// Log time may gain this much on the monotonic clock in one step.
const SLEW_BURST: u64 = SECOND / 2;
/// In the long run, log time gains at most this fraction (1/20) on the monotonic clock.
const SLEW_DIVISOR: u64 = 20;
/// If the clocks differ from log time by more than this, log time is not adjusted gradually: one of
/// the two is wrong.
const MAX_SLEW_OFFSET: u64 = 24 * 3600 * SECOND;
/// Log time steps to the voters' clocks when they have been ahead for this long: the machines were
/// suspended, or their clocks were corrected.
const STEP_DELAY: u64 = 600 * SECOND;
/// A larger step requires an operator.
const MAX_STEP: u64 = 7 * MAX_SLEW_OFFSET;
/// A clock that was never set shows a time shortly after the epoch.
const MAX_UNSET_CLOCK: u64 = 365 * MAX_SLEW_OFFSET;
/// The voters' clocks are ahead of log time if they differ from it by more than this.
const MAX_CLOCK_OFFSET: u64 = SECOND;

/// A time of another replica, and the local monotonic clock to which it belongs.
#[derive(Clone, Copy, Debug)]
struct PeerClock {
    wall: u64,
    received_at: u64,
}

impl PeerClock {
    fn now(self, steady: u64) -> u64 {
        self.wall.saturating_add(steady.saturating_sub(self.received_at))
    }
}

#[derive(Debug, Default)]
pub(super) struct GroupClock {
    /// Log time when the monotonic clock was `at`. `None` until the leader sends it or this replica
    /// initializes it as the leader.
    time: Option<u64>,
    at: u64,
    slew_budget: u64,
    ahead_since: Option<u64>,
    /// The voters' time, if an operator must accept it.
    unaccepted: Option<u64>,
    peer_clocks: BTreeMap<ReplicaId, PeerClock>,
    /// When this follower sent the ping that the leader has answered since its last time.
    answered_ping: Option<u64>,
    /// Log time is not later than this.
    upper_bound: Option<PeerClock>,
    /// How far `time` may be behind, because the leader's message was delayed.
    delay_max: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ClockContext<'a> {
    pub(super) me: ReplicaId,
    pub(super) voters: &'a [ReplicaId],
    pub(super) newest_timestamp: Timestamp,
    pub(super) accepted_until: Timestamp,
    /// The voters had enough time to report their clocks.
    pub(super) had_time_to_report: bool,
}

impl GroupClock {
    /// `sent_at` is the monotonic clock at which this follower sent the ping.
    pub(super) fn note_leader_response(&mut self, sent_at: u64) {
        self.answered_ping = Some(sent_at);
    }

    /// Takes the leader's time from a message, which may have waited in a queue or for a paused process.
    pub(super) fn follow(&mut self, time: Timestamp, now: ClockReading) {
        // Messages arrive in order, so the leader has read this time after the ping was sent.
        if let Some(sent_at) = self.answered_ping.take() {
            self.upper_bound = Some(PeerClock { wall: time.0, received_at: sent_at });
        }
        let latest = self.upper_bound.map_or(time.0, |bound| bound.now(now.monotonic));

        self.set_time(time, now);
        self.delay_max = latest.saturating_sub(time.0);
        // If this replica is elected next, it may make up for the delay at once.
        self.slew_budget = self.slew_budget.max(self.delay_max);
    }

    pub(super) fn delay_max(&self) -> u64 {
        self.delay_max
    }

    fn set_time(&mut self, time: Timestamp, now: ClockReading) {
        self.time = Some(time.0);
        self.at = now.monotonic;
        self.slew_budget = SLEW_BURST;
        self.ahead_since = None;
        self.unaccepted = None;
    }

    pub(super) fn set_peer_clock(&mut self, member: ReplicaId, wall: Timestamp, now: ClockReading) {
        self.peer_clocks.insert(member, PeerClock { wall: wall.0, received_at: now.monotonic });
    }

    /// Deletes the reported clock of a member whose process may have changed.
    pub(super) fn remove_peer_clock(&mut self, member: ReplicaId) {
        self.peer_clocks.remove(&member);
    }

    /// Whether log time is known. After a restart of the whole group, entries wait for the voters'
    /// clocks.
    pub(super) fn is_known(&self) -> bool {
        self.time.is_some()
    }

    pub(super) fn follower_time(&self, now: ClockReading) -> Option<Timestamp> {
        self.time.map(|time| Timestamp(time.saturating_add(now.monotonic.saturating_sub(self.at))))
    }

    pub(super) fn unaccepted(&self) -> Option<Timestamp> {
        self.unaccepted.map(Timestamp)
    }

    pub(super) fn leader_time(
        &mut self,
        context: ClockContext<'_>,
        now: ClockReading,
    ) -> Timestamp {
        if mutant!(ClockUnbounded) || mutant!(StampFromClock) {
            self.set_time(now.wall, now);
            return now.wall;
        }

        self.answered_ping = None;
        self.upper_bound = None;
        self.delay_max = 0;

        let median = self.median(context, now);
        let Some(time) = self.time else { return self.initialize(median, context, now) };
        let clock = median.unwrap_or(now.wall.0);

        let elapsed = now.monotonic.saturating_sub(self.at);
        let monotonic = time.saturating_add(elapsed).max(context.newest_timestamp.0);
        self.slew_budget = self.slew_budget.saturating_add(elapsed / SLEW_DIVISOR);
        let latest = monotonic.saturating_add(self.slew_budget);
        let next = if monotonic.abs_diff(clock) > MAX_SLEW_OFFSET {
            monotonic
        } else {
            // If log time is ahead of the clocks, it runs at half speed instead of stopping.
            // After a pause, it first reads old reports of the clocks, so one step may lose only little.
            let loss_max = (elapsed / 2).min(SLEW_BURST);
            let earliest = monotonic - loss_max.min(monotonic - context.newest_timestamp.0);
            clock.clamp(earliest, latest)
        };

        self.slew_budget =
            self.slew_budget.saturating_sub(next.saturating_sub(monotonic)).min(SLEW_BURST);
        self.time = Some(next);
        self.at = now.monotonic;
        self.step_if_ahead(clock, latest, context, now);
        Timestamp(self.time.unwrap_or(next))
    }

    fn initialize(
        &mut self,
        median: Option<u64>,
        context: ClockContext<'_>,
        now: ClockReading,
    ) -> Timestamp {
        let Some(clock) = median.or_else(|| context.had_time_to_report.then_some(now.wall.0))
        else {
            return context.newest_timestamp;
        };

        let is_accepted = may_step(clock, context);
        let time = if is_accepted {
            clock.max(context.newest_timestamp.0)
        } else {
            context.newest_timestamp.0
        };
        self.set_time(Timestamp(time), now);
        self.unaccepted = (!is_accepted).then_some(clock);
        Timestamp(time)
    }

    fn step_if_ahead(
        &mut self,
        clock: u64,
        latest: u64,
        context: ClockContext<'_>,
        now: ClockReading,
    ) {
        if clock <= latest.saturating_add(MAX_CLOCK_OFFSET) {
            self.ahead_since = None;
            self.unaccepted = None;
            return;
        }

        let since = *self.ahead_since.get_or_insert(now.monotonic);
        let is_accepted = may_step(clock, context);
        self.unaccepted = (!is_accepted).then_some(clock);

        let is_lasting =
            now.monotonic.saturating_sub(since) >= STEP_DELAY || clock <= context.accepted_until.0;
        if is_accepted && is_lasting {
            self.set_time(Timestamp(clock), now);
        }
    }

    /// The median of the voters' clocks, if a majority is known; of two, the earlier one.
    fn median(&self, context: ClockContext<'_>, now: ClockReading) -> Option<u64> {
        let clock = |id: &ReplicaId| {
            if *id == context.me {
                return Some(now.wall.0);
            }
            self.peer_clocks.get(id).map(|reading| reading.now(now.monotonic))
        };
        let mut clocks: Vec<u64> = context.voters.iter().filter_map(clock).collect();
        clocks.sort_unstable();
        let is_majority = clocks.len() > context.voters.len() / 2;
        if !is_majority {
            return None;
        }
        clocks.get(clocks.len().saturating_sub(1) / 2).copied()
    }
}

/// Whether log time may step to `clock`. An empty log may step to any time.
fn may_step(clock: u64, context: ClockContext<'_>) -> bool {
    context.newest_timestamp.0 < MAX_UNSET_CLOCK
        || clock <= context.newest_timestamp.0.saturating_add(MAX_STEP)
        || clock <= context.accepted_until.0
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = MAX_SLEW_OFFSET;
    const START: u64 = 20_000 * DAY;

    /// The leader of three voters.
    struct Leader {
        clock: GroupClock,
        newest: u64,
        accepted: u64,
    }

    impl Leader {
        fn new() -> Leader {
            Leader { clock: GroupClock::default(), newest: START, accepted: 0 }
        }

        /// The offset of log time at `steady` seconds, for these offsets of the three clocks.
        fn at(&mut self, steady: u64, [own, second, third]: [i64; 3]) -> i64 {
            let (me, voters) = (ReplicaId(1), [1, 2, 3].map(ReplicaId));
            let wall = |ahead: i64| Timestamp((START + steady * SECOND).strict_add_signed(ahead));
            let now = ClockReading { wall: wall(own), monotonic: steady * SECOND };
            self.clock.set_peer_clock(ReplicaId(2), wall(second), now);
            self.clock.set_peer_clock(ReplicaId(3), wall(third), now);
            let (newest, accepted) = (Timestamp(self.newest), Timestamp(self.accepted));
            let facts = ClockContext {
                me,
                voters: &voters,
                newest_timestamp: newest,
                accepted_until: accepted,
                had_time_to_report: true,
            };
            let time = self.clock.leader_time(facts, now).0;
            assert!(time >= self.newest, "log time decreased");
            self.newest = time;
            (time - START).cast_signed() - (steady * SECOND).cast_signed()
        }
    }

    fn days(days: i64) -> i64 {
        days * DAY.cast_signed()
    }

    #[test]
    fn one_wrong_clock_of_three_does_not_move_log_time() {
        for wrong in [days(400), days(-400), days(1) / 2, SECOND.cast_signed() * 2] {
            let mut leader = Leader::new();
            assert_eq!(leader.at(0, [0; 3]), 0);
            for steady in 1..100 {
                assert_eq!(leader.at(steady, [wrong, 0, 0]), 0, "own clock off by {wrong} us");
                assert_eq!(leader.at(steady, [0, wrong, 0]), 0, "other clock off by {wrong} us");
            }
        }
    }

    #[test]
    fn log_time_follows_a_jump_of_all_clocks_within_its_limits() {
        let mut leader = Leader::new();
        leader.at(0, [0; 3]);
        let hour = 3600 * SECOND.cast_signed();
        let ahead = leader.at(100, [hour; 3]);
        assert_eq!(ahead, SLEW_BURST.cast_signed() + 5 * SECOND.cast_signed());
        assert_eq!(leader.at(101, [hour; 3]) - ahead, SECOND.cast_signed() / 20);
        assert!(leader.at(102, [0; 3]) < ahead, "it slows down when the clocks are correct again");
    }

    #[test]
    fn log_time_steps_to_clocks_that_stay_ahead_unless_the_step_is_too_large() {
        let mut leader = Leader::new();
        leader.at(0, [0; 3]);
        for steady in 1..600 {
            assert!(leader.at(steady, [days(2); 3]) < days(1));
        }
        leader.at(601, [days(2); 3]);
        assert_eq!(leader.at(602, [days(2); 3]), days(2));
        for steady in 603..2000 {
            assert!(leader.at(steady, [days(90); 3]) < days(3));
        }
        assert!(leader.clock.unaccepted().is_some());
        leader.accepted = START + 91 * DAY;
        leader.at(2000, [days(90); 3]);
        assert_eq!(leader.at(2001, [days(90); 3]), days(90));
        assert_eq!(leader.clock.unaccepted(), None);
    }

    #[test]
    fn old_reports_after_a_pause_of_the_leader_do_not_set_log_time_back() {
        let mut leader = Leader::new();
        leader.at(0, [0; 3]);
        let pause = 15 * SECOND.cast_signed();
        assert_eq!(leader.at(15, [0, -pause, -pause]), -SLEW_BURST.cast_signed());
        assert_eq!(leader.at(16, [0; 3]), 0);
    }

    #[test]
    fn a_follower_knows_how_old_the_time_of_the_leader_may_be() {
        let at = |seconds| ClockReading { wall: Timestamp(0), monotonic: seconds * SECOND };
        let mut follower = Leader::new();
        follower.clock.note_leader_response(0);
        follower.clock.follow(Timestamp(START), at(0));
        assert_eq!(follower.clock.delay_max(), 0);

        // The last message of the leader has waited while this replica was paused.
        follower.clock.follow(Timestamp(START + SECOND), at(15));
        assert_eq!(follower.clock.delay_max(), 14 * SECOND);
        assert_eq!(follower.at(16, [0; 3]), 0, "as the next leader, it is not behind the clocks");
    }

    #[test]
    fn after_a_restart_of_the_group_the_median_applies_immediately() {
        let mut leader = Leader::new();
        assert_eq!(leader.at(0, [days(400), days(3), days(3)]), days(3));
        let mut leader = Leader::new();
        assert_eq!(leader.at(0, [days(30); 3]), 0, "a large step requires an operator");
        assert_eq!(leader.clock.unaccepted(), Some(Timestamp(START + 30 * DAY)));
    }
}
