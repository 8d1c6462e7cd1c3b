//! Learns the interval of a cluster from the gaps between its heartbeats.

use std::time::Duration;

use super::record::INTERVAL_DEFAULT_MS;
use crate::fleet::arrivals::{Arrivals, GAPS, gap_ms};

const LEARNED_MS_MAX: u32 = 24 * 3_600_000;

/// Whether the time between two heartbeats shows the interval of their cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GapKind {
    Regular,
    /// The cluster was restarted, or the group had an outage.
    Irregular,
}

/// It stays the same for as long as a cluster keeps its pace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LearnedInterval {
    /// Zero = none.
    pub(crate) milliseconds: u32,
    /// Number of last gaps from which the interval can be learned.
    pub(super) regular_gaps: u8,
}

impl LearnedInterval {
    /// What is learned from a further gap, which `arrivals` already contain.
    pub(crate) fn after(self, gap: Duration, kind: GapKind, arrivals: Arrivals) -> LearnedInterval {
        if kind == GapKind::Irregular {
            return LearnedInterval { regular_gaps: 0, ..self };
        }
        let regular_gaps = (self.regular_gaps + 1).min(8);

        let is_known_short = (1..INTERVAL_DEFAULT_MS).contains(&self.milliseconds.into());
        if is_known_short && gap_ms(gap) / 2 > self.milliseconds {
            // The short interval was learned from regular restarts, or from an agent.
            return LearnedInterval { milliseconds: 0, regular_gaps };
        }
        if usize::from(regular_gaps) < GAPS {
            return LearnedInterval { regular_gaps, ..self };
        }
        LearnedInterval { milliseconds: self.adopt_median(arrivals), regular_gaps }
    }

    /// The median gap, if all gaps are similar and differ from the learned interval. Otherwise that
    /// interval stays.
    fn adopt_median(self, arrivals: Arrivals) -> u32 {
        let sorted = arrivals.sorted_gaps_ms();
        let [shortest, .., longest] = sorted;
        let median = sorted[GAPS / 2];

        let agree = |a: u32, b: u32| a.abs_diff(b) <= median / 5;
        let learned = median.min(LEARNED_MS_MAX).next_multiple_of(1000);
        if !agree(shortest, longest) || agree(learned, self.milliseconds) {
            return self.milliseconds;
        }
        learned
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::LogTime;

    #[test]
    fn the_interval_is_learned_from_eight_regular_gaps() {
        let mut arrivals = Arrivals::only(LogTime::from_seconds(1));
        let mut learned = LearnedInterval::default();
        let mut add = |seconds, kind| {
            let gap = Duration::from_secs(seconds);
            arrivals = arrivals.followed_by(arrivals.last + gap);
            learned = learned.after(gap, kind, arrivals);
            learned.milliseconds
        };

        for number in 0..7 {
            assert_eq!(add(600 + number, GapKind::Regular), 0);
        }
        assert_eq!(add(5, GapKind::Irregular), 0, "the cluster was restarted");
        for _ in 0..7 {
            assert_eq!(add(600, GapKind::Regular), 0);
        }
        assert_eq!(add(600, GapKind::Regular), 600_000);
        assert_eq!(add(620, GapKind::Regular), 600_000, "almost the same");
        assert_eq!(add(900, GapKind::Regular), 600_000, "the gaps do not agree");
    }
}
