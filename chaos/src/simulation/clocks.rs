//! The clocks of the replicas. Each has an offset and a drift.

use muster_cluster::types::{ClockReading, Timestamp};
use muster_system::saturating_cast;

use crate::simulation::event_queue::Micros;
use crate::simulation::network::NodeIndex;
use crate::simulation::simulator::Simulation;

/// The time at the start of a simulation, microseconds since the Unix epoch.
const START_US: i64 = 1_700_000_000_000_000;

impl Simulation {
    /// The true time, microseconds since the Unix epoch.
    pub(crate) fn true_time(&self) -> u64 {
        u64::try_from(START_US + to_signed(self.now())).unwrap_or(0)
    }

    fn wall_clock(&self, node: NodeIndex) -> Timestamp {
        if self.faults_ended {
            // A leader whose clock drifts would transfer its leadership repeatedly.
            return Timestamp(self.true_time());
        }
        let ahead = self.replicas.get(node).map_or(0, |replica| replica.clock_offset);
        let rate = self.replicas.get(node).map_or(0, |replica| replica.clock_drift);
        let now = to_signed(self.now());
        let micros = START_US + now + now / 1_000_000 * rate + ahead;
        Timestamp(u64::try_from(micros).unwrap_or(0))
    }

    pub(crate) fn read_clocks(&self, node: NodeIndex) -> ClockReading {
        let rate = self.replicas.get(node).map_or(0, |replica| replica.clock_drift);
        let now = to_signed(self.now());
        let monotonic = u64::try_from(now + now * rate / 1_000_000).unwrap_or(0);
        ClockReading { wall: self.wall_clock(node), monotonic }
    }

    /// The true duration of `micros` on the clock of `node`.
    pub(super) fn true_duration(&self, node: NodeIndex, micros: Micros) -> Micros {
        let rate = self.replicas.get(node).map_or(0, |replica| replica.clock_drift);
        let parts = u64::try_from(1_000_000 - rate).unwrap_or(1_000_000);
        micros.saturating_mul(parts) / 1_000_000
    }
}

pub(crate) fn to_signed(micros: Micros) -> i64 {
    saturating_cast::<i64>(micros)
}
