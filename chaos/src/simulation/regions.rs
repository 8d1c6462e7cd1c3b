//! Groups in several regions: the places of the machines, the delays between them, and an operator
//! who prefers regions and sets timeouts.

use muster_cluster::members::{LeaderPreference, MembershipCommand, Placement, Timeouts};

use crate::random::SeededRng;
use crate::simulation::event_queue::{MILLIS, Micros, SECONDS};
use crate::simulation::network::NodeIndex;
use crate::simulation::simulator::{Event, Simulation};

const REGIONS: [&str; 3] = ["eu", "us", "ap"];
/// More machines than any plan has.
const MACHINES: usize = 16;

#[derive(Clone, Debug, Default)]
pub(crate) struct RegionPlan {
    /// The region of each machine, as an index into [`REGIONS`]; empty without regions.
    regions: Vec<usize>,
    /// The one-way delay between the two regions other than the one of this index, microseconds.
    delays: [Micros; 3],
    /// The minimum time between two automatic transfers of leadership, microseconds.
    move_interval: Micros,
    /// This machine runs with the role observer; 0 for none.
    observer: NodeIndex,
}

impl RegionPlan {
    /// A quarter of the seeds from 1000 on have regions. `founders` is the number of initial voters.
    pub(crate) fn from_seed(seed: u64, founders: usize, tick: Micros) -> Self {
        let mut rng = SeededRng::stream(seed, "plan of regions");
        if seed < 1000 || !rng.permille(250) {
            return Self::default();
        }
        let regions = (0..MACHINES).map(|_| rng.index(REGIONS.len())).collect();
        // With the shortest tick, the longest round trip is most of the configured election timeout.
        let delays = [(); 3].map(|()| rng.pick(&[10, 40, 75]).unwrap_or(10) * MILLIS);
        Self {
            regions,
            delays: delays.map(|delay| delay.min(3 * tick)),
            move_interval: rng.pick(&[1, 5, 3600]).unwrap_or(1) * SECONDS,
            observer: if rng.coin() { founders + 1 } else { 0 },
        }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        !self.regions.is_empty()
    }

    pub(crate) fn is_observer(&self, node: NodeIndex) -> bool {
        node > 0 && node == self.observer
    }

    pub(super) fn placement(&self, node: NodeIndex) -> Placement {
        let region = self.regions.get(node).and_then(|region| REGIONS.get(*region));
        Placement {
            region: region.copied().unwrap_or_default().to_owned(),
            zone: String::new(),
            is_observer_only: self.is_observer(node),
        }
    }

    /// The additional delay of a message, microseconds.
    pub(super) fn delay(&self, from: NodeIndex, to: NodeIndex) -> Micros {
        match (self.regions.get(from), self.regions.get(to)) {
            (Some(from), Some(to)) if from != to => {
                self.delays.get(3 - from - to).copied().unwrap_or(0)
            }
            _ => 0,
        }
    }
}

impl Simulation {
    /// A preferred voter with a permanent fault could otherwise be tried again and again.
    pub(crate) fn remove_leader_preference(&mut self) {
        let Some(node) = self.quorum.first().copied() else { return };
        if self.record_of(node).is_some_and(|record| !record.leader_preference.regions.is_empty()) {
            let command = MembershipCommand::SetLeaderPreference(LeaderPreference::default());
            self.propose_membership_command(node, command);
        }
    }

    /// An operator prefers other regions, or changes the timeouts.
    pub(super) fn configure_regions(&mut self) {
        if self.faults_ended {
            return;
        }

        let rng = &mut self.rng.regions;
        self.events.schedule_after(rng.between(SECONDS, 10 * SECONDS), Event::ConfigureRegions);
        let command = if rng.permille(750) {
            let mut regions = REGIONS.map(str::to_owned).to_vec();
            rng.shuffle(&mut regions);
            regions.truncate(1 + rng.index(2));
            let interval_us = self.plan.regions.move_interval;
            MembershipCommand::SetLeaderPreference(LeaderPreference { regions, interval_us })
        } else {
            let heartbeat_us = self.plan.tick * rng.between(1, 4);
            let election_us = self.plan.tick * rng.between(15, 30);
            MembershipCommand::SetTimeouts(
                rng.coin().then_some(Timeouts { election_us, heartbeat_us }),
            )
        };

        let node = rng.index(self.replicas.len());
        // As in production, only once all voters support the command.
        if self.record_of(node).is_some_and(|record| record.formats.group >= 2) {
            self.print_trace(|| format!("{node} receives the request {command:?}"));
            self.propose_membership_command(node, command);
        }
    }
}
