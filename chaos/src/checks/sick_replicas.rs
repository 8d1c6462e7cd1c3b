//! Problems that the application reports, such as a receiver that it cannot reach. They come and go
//! during the faults, and then stay. SIC-1: leadership settles at a voter with the least of them.

use muster_cluster::core::{Input, RaftRole};
use muster_cluster::impairment::Impairment;

use super::{Violation, require};
use crate::random::SeededRng;
use crate::simulation::event_queue::{MILLIS, Micros, SECONDS};
use crate::simulation::network::NodeIndex;
use crate::simulation::replica::replica_id;
use crate::simulation::simulator::{Event, Simulation};

/// All of them weigh less than the broken disks of the replicas outside the quorum.
const WEIGHTS: [Impairment; 3] = [Impairment::NONE, Impairment::MINOR, Impairment::FAILS_TASK];
/// Election times without a new term after which leadership has settled, and the most that it may take.
const SETTLED_ELECTIONS: u64 = 6;
const ELECTIONS_MAX: u64 = 60;

/// Half of the seeds from 100,000 on have such problems.
pub(crate) fn has_sick_replicas(seed: u64) -> bool {
    seed >= 100_000 && SeededRng::stream(seed, "plan of problems").coin()
}

impl Simulation {
    /// Gives one replica, or all of them, other problems.
    pub(crate) fn change_problems(&mut self) {
        if self.faults_ended {
            return;
        }
        let rng = &mut self.rng.problems;
        self.events.schedule_after(rng.between(200 * MILLIS, 4 * SECONDS), Event::ChangeProblems);

        let impairment = rng.pick(&WEIGHTS).unwrap_or_default();
        let chosen = rng.index(self.replicas.len());
        let is_common = rng.permille(200);
        for (node, replica) in self.replicas.iter_mut().enumerate() {
            if is_common || node == chosen {
                replica.impairment = impairment;
            }
        }
    }

    /// What the application of this replica tells its core.
    pub(crate) fn reported_problems(&self, node: NodeIndex) -> Input {
        Input::Impairment(self.impairment_of(node))
    }

    fn impairment_of(&self, node: NodeIndex) -> Impairment {
        self.replicas.get(node).map_or_default(|replica| replica.impairment)
    }

    pub(crate) fn await_healthiest_leader(&mut self, election: Micros) -> Result<(), Violation> {
        let mut previous = None;
        let mut unchanged = 0;
        for _ in 0..ELECTIONS_MAX {
            self.run_until(self.now() + election)?;
            let term = self.term_of_healthiest_leader();
            unchanged = if term.is_some() && term == previous { unchanged + 1 } else { 0 };
            if unchanged == SETTLED_ELECTIONS {
                return Ok(());
            }
            previous = term;
        }
        require(false, "SIC-1", || {
            let weights: Vec<u32> = self.nodes().map(|node| self.impairment_of(node).0).collect();
            format!(
                "leadership does not settle in {:?} with the impairments {weights:?}",
                self.quorum
            )
        })
    }

    /// `None` without a leader, or if a voter of the quorum is less impaired.
    fn term_of_healthiest_leader(&self) -> Option<u64> {
        let running = self
            .nodes()
            .filter_map(|node| Some((node, self.replicas.get(node)?.process.as_ref()?)));
        let leaders = running.filter(|(_, process)| process.leadership.role == RaftRole::Leader);
        let (leader, process) = leaders.max_by_key(|(_, process)| process.leadership.term)?;

        let voters = &process.core.conf().voters;
        let mut able = self.quorum.iter().filter(|node| voters.contains(&replica_id(**node)));
        let is_healthiest =
            able.all(|node| self.impairment_of(*node) >= self.impairment_of(leader));
        is_healthiest.then_some(process.leadership.term)
    }
}
