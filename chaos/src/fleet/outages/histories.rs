//! Histories of one production cluster for which it is clear whether somebody must be woken.

use super::world::Expectation::{OnePage, Quiet};
use super::world::{CRASHED, Episode, Expectation, Fault};

/// A fault that repeats. Times are in seconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct History {
    pub(super) name: &'static str,
    pub(super) expectation: Expectation,
    fault: Fault,
    length: u64,
    period: u64,
    count: u64,
}

#[rustfmt::skip]
pub(super) const HISTORIES: [History; 11] = [
    History { name: "one restart of 120 s", expectation: Quiet, fault: CRASHED, length: 120, period: 400, count: 1 },
    History { name: "two restarts of 90 s", expectation: Quiet, fault: CRASHED, length: 90, period: 400, count: 2 },
    History { name: "two restarts of 120 s", expectation: Quiet, fault: CRASHED, length: 120, period: 400, count: 2 },
    History { name: "three restarts of 60 s", expectation: Quiet, fault: CRASHED, length: 60, period: 300, count: 3 },
    History { name: "agent away for 7 min", expectation: Quiet, fault: Fault::AgentDead, length: 420, period: 900, count: 1 },
    History { name: "down for 30 min", expectation: OnePage, fault: CRASHED, length: 1800, period: 1800, count: 1 },
    History { name: "down 5 min in 6", expectation: OnePage, fault: CRASHED, length: 300, period: 360, count: 5 },
    History { name: "down 110 s in 240", expectation: OnePage, fault: CRASHED, length: 110, period: 240, count: 8 },
    History { name: "down 50 s in 100", expectation: OnePage, fault: CRASHED, length: 50, period: 100, count: 18 },
    History { name: "dead", expectation: OnePage, fault: Fault::NodeDead, length: 1800, period: 1800, count: 1 },
    History { name: "dead 7 min in 8", expectation: OnePage, fault: Fault::NodeDead, length: 420, period: 480, count: 4 },
];

impl History {
    pub(super) fn episodes(self, first: u64) -> Vec<Episode> {
        let starts = (0..self.count).map(|number| first + number * self.period);
        starts
            .map(|start| Episode { time: start..start + self.length, fault: self.fault })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use muster_log::Severity;
    use muster_state::level;
    use muster_state::monitoring::sentences::event_sentence;
    use muster_types::component::Component;

    use super::super::pager::Pager;
    use super::super::run::{Outcome, run};
    use super::super::world::{Cluster, Engineer, MINUTE, Story, World};
    use super::*;
    use crate::random::SeededRng;

    const START: u64 = 2 * MINUTE;

    fn pages(episodes: Vec<Episode>, seed: u64) -> usize {
        pager(episodes, Engineer::default(), seed).pages.len()
    }

    fn pager(episodes: Vec<Episode>, engineer: Engineer, seed: u64) -> Pager {
        outcome(episodes, engineer, seed).pager
    }

    fn outcome(episodes: Vec<Episode>, engineer: Engineer, seed: u64) -> Outcome {
        let end = 35 * MINUTE;
        let stories = vec![Story { chapter: 0..end, episodes, engineer, ..Story::default() }];
        let cluster =
            Cluster { id: "a".to_owned(), stories, is_production: true, probes_first: false };
        let world = World { clusters: vec![cluster], end, ..World::default() };
        run(&world, seed, level::NEWEST, |_, _| ())
    }

    #[test]
    fn the_page_of_a_relapse_names_its_own_cause() {
        let database = Component::Database;
        for (fault, expected) in
            [(Fault::Broken(database), Some(database)), (Fault::AgentDead, None)]
        {
            let episodes = vec![
                Episode { time: START..9 * MINUTE, fault: Fault::Broken(Component::ObjectStore) },
                Episode { time: 10 * MINUTE + 30..30 * MINUTE, fault },
            ];
            let pager = pager(episodes, Engineer { resolves: true, ..Engineer::default() }, 1);
            assert!(pager.pages.len() > 1, "{pager:?}");
            assert!(
                pager.pages[1..].iter().all(|page| page.mentions[0].component == expected),
                "{pager:?}"
            );
        }
    }

    #[test]
    fn only_the_page_for_intermittent_trouble_says_so() {
        for history in HISTORIES.into_iter().filter(|it| it.expectation == OnePage) {
            let state = outcome(history.episodes(START), Engineer::default(), 1).state;
            let starts = state.incidents().iter().flat_map(|incident| &incident.updates);
            let page =
                starts.map(|it| &it.event).find(|it| it.severity == Severity::Critical).unwrap();
            let sentence = event_sentence(page);
            let is_too_short = history.length < if history.fault == CRASHED { 150 } else { 600 };
            assert_eq!(
                sentence.contains("intermittently"),
                is_too_short,
                "{history:?}: {sentence}"
            );
        }
    }

    #[test]
    fn a_pause_never_pages_after_its_end() {
        let mut paged = 0;
        let lengths = (8 * MINUTE..=11 * MINUTE).step_by(15);
        for (length, seed) in lengths.zip(1..) {
            let time = START..START + length;
            let episodes = vec![Episode { time: time.clone(), fault: Fault::Paused }];
            for page in pager(episodes, Engineer::default(), seed).pages {
                assert!(time.contains(&page.open.start), "paused for {length} s: {page:?}");
                paged += 1;
            }
        }
        assert!(paged >= 3, "only {paged} pauses have paged");
    }

    #[test]
    fn each_history_pages_once_or_never() {
        for history in HISTORIES {
            for seed in 1..=5 {
                let expected = usize::from(history.expectation == OnePage);
                assert_eq!(
                    pages(history.episodes(START), seed),
                    expected,
                    "{history:?}, seed {seed}"
                );
            }
        }
    }

    /// The result is a matter of chance, so the simulation with its new seeds omits these histories.
    #[test]
    fn random_failures_page_if_they_hit_half_of_the_probes_but_not_if_they_hit_a_twentieth() {
        for (permille, must_page) in [(50, false), (500, true)] {
            for seed in 1..=5 {
                let mut rng = SeededRng::stream(seed, "probes");
                let starts =
                    (START..START + 30 * MINUTE).step_by(10).filter(|_| rng.permille(permille));
                let episodes =
                    starts.map(|start| Episode { time: start..start + 10, fault: CRASHED });
                assert_eq!(
                    pages(episodes.collect(), seed) > 0,
                    must_page,
                    "{permille}, seed {seed}"
                );
            }
        }
    }
}
