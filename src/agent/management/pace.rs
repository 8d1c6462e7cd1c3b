//! How much the agent asks pachd in a round. pachd logs each request with its response, so
//! an agent with nothing to do asks little.

/// The rounds of locks are 5 seconds apart. An idle agent observes the cluster every 20 seconds.
const OBSERVATION_ROUNDS: u64 = 4;
/// It sweeps older locks every 2 minutes, and settled groups, whose rounds are longer, every 12.
const SWEEP_ROUNDS: u64 = 24;
/// After its start and after any event, it does everything for a minute.
const ALERT_ROUNDS: u64 = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    Nothing,
    Observe,
    Everything,
}

#[derive(Default)]
pub(super) struct Pace {
    quiet_rounds: u64,
}

impl Pace {
    pub(super) fn alert(&mut self) {
        self.quiet_rounds = 0;
    }

    pub(super) fn next_round(&mut self) -> Work {
        self.quiet_rounds += 1;
        if self.quiet_rounds <= ALERT_ROUNDS || self.quiet_rounds.is_multiple_of(SWEEP_ROUNDS) {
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

        pace.alert();
        assert_eq!(pace.next_round(), Work::Everything);
    }
}
