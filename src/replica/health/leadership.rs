//! Weighs the problems of a replica for the choice of the leader.
//!
//! Replicas notice a common problem, and its end, some seconds apart. So that this moves no
//! leadership, a leader counts only problems that have lasted, and a follower also counts those that
//! have just ended.

use std::collections::BTreeMap;

use muster_cluster::group::RaftRole;
use muster_cluster::impairment::Impairment;
use tokio::time::Instant;

use super::{Delays, HealthProblem};

/// By the topic and object of each problem.
#[derive(Default)]
pub(super) struct RecentProblems(BTreeMap<String, Observation>);

struct Observation {
    weight: Impairment,
    first: Instant,
    last: Instant,
}

impl RecentProblems {
    pub(super) fn weigh(
        &mut self,
        problems: &[HealthProblem],
        role: RaftRole,
        delays: Delays,
        now: Instant,
    ) -> Impairment {
        self.0.retain(|_, seen| now - seen.last < delays.recovery());
        // Of two degrees of one problem, the more important one comes last here, and so counts.
        for problem in problems.iter().rev().filter(|it| !it.is_of_any_leader) {
            let subject = problem.subject(None);
            let first = self.0.get(&subject).map_or(now, |seen| seen.first);
            let weight = problem.kind.rule().impairment;
            self.0.insert(subject, Observation { weight, first, last: now });
        }

        let counts = |seen: &&Observation| {
            let is_lasting = seen.last == now && now - seen.first >= delays.leadership();
            is_lasting || role != RaftRole::Leader
        };
        self.0.values().filter(counts).map(|seen| seen.weight).sum()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::health::ProblemKind;

    #[test]
    fn a_problem_that_any_leader_would_have_weighs_nothing() {
        let full = HealthProblem::new(ProblemKind::BackupsUnwritable, "");
        let weight = |problem| {
            RecentProblems::default().weigh(
                &[problem],
                RaftRole::Follower,
                Delays::new(Duration::from_mins(1)),
                Instant::now(),
            )
        };
        assert!(weight(full.clone()) > Impairment::NONE);
        assert_eq!(weight(full.of_any_leader()), Impairment::NONE);
    }

    /// The first second at which the leader yields, if both have the problem during these seconds.
    fn yields_at(leader: std::ops::Range<u64>, follower: std::ops::Range<u64>) -> Option<u64> {
        let start = Instant::now();
        let weights = |role, sick: std::ops::Range<u64>| {
            let mut recent = RecentProblems::default();
            (0..300).map(move |second| {
                let problem = HealthProblem::new(ProblemKind::ReceiverUnreachable, "");
                let problems = Vec::from_iter(sick.contains(&second).then_some(problem));
                let now = start + Duration::from_secs(second);
                recent.weigh(&problems, role, Delays::new(Duration::from_mins(1)), now)
            })
        };
        let both = weights(RaftRole::Leader, leader).zip(weights(RaftRole::Follower, follower));
        (0..).zip(both).find(|(_, (own, other))| other < own).map(|(second, _)| second)
    }

    #[test]
    fn only_a_lasting_problem_of_the_leader_alone_moves_leadership() {
        assert_eq!(yields_at(0..100, 0..0), Some(10));
        assert_eq!(yields_at(0..9, 0..0), None);
        assert_eq!(yields_at(0..100, 8..80), None);
        assert_eq!(yields_at(0..300, 8..80), Some(109));
    }
}
