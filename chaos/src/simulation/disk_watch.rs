//! Monitoring of free disk space and stalled writes with the production code.

use std::time::Duration;

use muster_cluster::core::{Input, RaftRole};
use muster_cluster::disk::DiskHealth;
use muster_cluster::stall::{EXIT_TIMEOUT, StallAction};

use crate::checks::{Violation, require};
use crate::simulation::network::NodeIndex;
use crate::simulation::simulator::Simulation;

impl Simulation {
    pub(crate) fn check_disk_space(&mut self, node: NodeIndex) {
        let Some(replica) = self.replicas.get_mut(node) else { return };
        let space = replica.free_space;
        if let Some(process) = &mut replica.process {
            process.check_disk_space(space);
        }
    }

    /// Checks for a stalled write at every tick, and returns the inputs for the core. WAT-1: a
    /// process exits if a write hangs for longer than the limit.
    pub(super) fn check_stalled_write(&mut self, node: NodeIndex) -> Result<Vec<Input>, Violation> {
        let now = self.now();
        let awake = now - self.replicas.get(node).map_or(0, |replica| replica.resumed_at);
        let Some(process) = self.process(node) else { return Ok(Vec::new()) };
        let began = process.write_times.front().map_or(now, |(_, began)| *began);
        let hangs = Duration::from_micros(now - began);
        let uptime = Duration::from_micros(now - process.started_at);
        let stalled = process.stall.stall_duration(uptime, hangs);
        let leads = process.leadership.role == RaftRole::Leader;
        let low = process.is_disk_low;
        let full = process.is_disk_full;
        let advice = StallAction::after(stalled, leads);
        let is_tolerated = hangs.min(Duration::from_micros(awake)) <= EXIT_TIMEOUT;
        require(is_tolerated || advice == StallAction::Exit, "WAT-1", || {
            format!("replica {node} runs although a write has been hanging for {hangs:?}")
        })?;
        if advice == StallAction::Exit {
            self.exit_with_error(node, "the disk hangs");
        }
        Ok(advice.inputs(DiskHealth::new(stalled, low, full)))
    }
}
