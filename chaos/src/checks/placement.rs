//! PLA-1: automatic transfers of leadership keep the interval. PLA-2: they do not follow a
//! disturbance. PLA-3: a replica with the role observer never votes. PLA-4: without faults, a
//! preferred region leads in the end.

use muster_cluster::core::RaftRole;
use muster_cluster::members::{Conf, GroupRecord};
use muster_cluster::types::Timestamp;

use super::{Violation, require};
use crate::simulation::event_queue::{Micros, SECONDS};
use crate::simulation::network::NodeIndex;
use crate::simulation::replica::{node_of, replica_id};
use crate::simulation::simulator::Simulation;

#[derive(Default)]
pub(crate) struct PlacementChecks {
    /// The revision of the newest record, and its last transfer.
    newest: (u64, Timestamp),
}

impl Simulation {
    /// Checks a record that `node` has just applied.
    pub(crate) fn check_placement(
        &mut self,
        node: NodeIndex,
        record: &GroupRecord,
        conf: &Conf,
    ) -> Result<(), Violation> {
        let observer = conf.voters.iter().find(|id| self.plan.regions.is_observer(node_of(**id)));
        require(observer.is_none(), "PLA-3", || format!("the observer {observer:?} votes"))?;

        let (revision, previous) = self.checks.placement.newest;
        if record.revision <= revision {
            return Ok(());
        }
        let moved = record.last_leader_move;
        self.checks.placement.newest = (record.revision, moved);
        if moved == previous || moved == Timestamp(0) {
            return Ok(());
        }

        let interval = record.leader_preference.interval_us;
        require(previous.0 == 0 || moved.0 >= previous.0 + interval, "PLA-1", || {
            format!("leadership moves {} µs after the last time", moved.0 - previous.0)
        })?;

        // An election is a disturbance. The entry was proposed earlier, so this is a weaker check.
        let Some(process) = self.replicas.get(node).and_then(|it| it.process.as_ref()) else {
            return Ok(());
        };
        let is_own_entry = process.leadership.role == RaftRole::Leader
            && process
                .core_log
                .get(record.revision)
                .is_some_and(|it| it.term == process.leadership.term);
        let led = self.now() - process.leadership_since;
        let policy = self.plan.membership.policy(self.plan.tick);
        let least = policy.reconnect_grace_ticks * self.plan.tick * 3 / 4;
        require(!is_own_entry || led >= least, "PLA-2", || {
            format!("replica {node} moves leadership {led} µs after its election")
        })
    }

    /// Waits until the most preferred region leads, if the quorum has a voter there.
    pub(crate) fn await_preferred_leader(&mut self, step: Micros) -> Result<(), Violation> {
        let deadline = self.now() + 60 * SECONDS + 20 * step;
        while let Some(better) = self.better_leader() {
            require(self.now() < deadline, "PLA-4", || {
                format!("replica {better} is in a preferred region, but does not lead")
            })?;
            self.run_until(self.now() + step)?;
        }
        Ok(())
    }

    fn better_leader(&self) -> Option<NodeIndex> {
        let process = |node: NodeIndex| self.replicas.get(node)?.process.as_ref();
        let core = &process(*self.quorum.first()?)?.core;
        let record = core.record();
        let leader = core.status().leadership.leader?;
        let impairment =
            |node: NodeIndex| self.replicas.get(node).map(|replica| replica.impairment);
        if record.leader_preference.interval_us > 10 * SECONDS {
            return None;
        }
        self.quorum.iter().copied().find(|node| {
            let id = replica_id(*node);
            core.conf().voters.contains(&id)
                && record.preference_rank(id) == 0
                && record.preference_rank(leader) > 0
                && impairment(*node) <= impairment(node_of(leader))
        })
    }
}
