//! How much the agent asks pachd in a round. pachd logs each request with its response, so
//! an agent with nothing to do asks little.
//!
//! Two loops have a [`Pace`] each. By default, the loop of locks has a round every 5 seconds, and
//! the loop of settings every 30 seconds.

/// A quiet loop of locks observes the cluster once in this many rounds, which is every 20 seconds.
const OBSERVATION_ROUNDS: u64 = 4;

/// A quiet loop does everything once in this many rounds. So older locks are checked every 2
/// minutes, and older changes of groups every 12 minutes.
const SWEEP_ROUNDS: u64 = 24;

/// After the start and after a reset, a loop does everything for this many rounds.
const BUSY_ROUNDS: u64 = 12;

/// What a round does. The loop of settings only asks whether this is `Everything`: it applies the
/// settings in any case, and then also checks older changes of groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    Nothing,
    /// The round only reads the state of pachd.
    Observe,
    Everything,
}

#[derive(Default)]
pub(super) struct Pace {
    /// The rounds since the start or the last reset.
    quiet_rounds: u64,
}

impl Pace {
    /// Makes the next rounds do everything, because there is work or the cluster has changed.
    pub(super) fn reset(&mut self) {
        self.quiet_rounds = 0;
    }

    pub(super) fn next_round(&mut self) -> Work {
        self.quiet_rounds += 1;
        if self.quiet_rounds <= BUSY_ROUNDS || self.quiet_rounds.is_multiple_of(SWEEP_ROUNDS) {
            Work::Everything
        } else if self.quiet_rounds.is_multiple_of(OBSERVATION_ROUNDS) {
            Work::Observe
        } else {
            Work::Nothing
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_agent_asks_rarely_until_something_happens() {
        let mut pace = Pace::default();
        assert!((0..12).all(|_| pace.next_round() == Work::Everything));

        let hour: Vec<Work> = (0..720).map(|_| pace.next_round()).collect();
        let count = |work| hour.iter().filter(|it| **it == work).count();
        assert_eq!([Work::Everything, Work::Observe].map(count), [30, 150]);

        pace.reset();
        assert_eq!(pace.next_round(), Work::Everything);
    }
}
