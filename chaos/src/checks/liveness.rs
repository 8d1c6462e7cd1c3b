//! The phase after the faults. All faults end inside a quorum; the remaining replicas stay broken.
//! LIV-1: every replica of the quorum serves a new write and a new read. LIV-2: the term is then
//! stable. LIV-3: the replicas of the quorum reach the same index and state. OPS-1: a saved
//! snapshot restores the same state.

use muster_cluster::core::Input;

use crate::checks::sick_replicas::has_sick_replicas;
use crate::checks::{Violation, require};
use crate::simulation::event_queue::{MILLIS, Micros, SECONDS};
use crate::simulation::lifecycle::ELECTION_TICKS;
use crate::simulation::network::{NetworkPlan, NodeIndex};
use crate::simulation::replica::{Process, hash_chunks, node_of};
use crate::simulation::simulator::Simulation;

/// The permanent fault of a replica outside of the quorum.
#[derive(Clone, Copy, Debug)]
enum PermanentFault {
    Stopped,
    Paused,
    NothingSent,
    NothingReceived,
    /// Each write takes an additional second.
    SlowDisk,
    HangingDisk,
    /// No free disk space, not even for the log.
    FullDisk,
}

impl Simulation {
    pub(crate) fn check_liveness(&mut self) -> Result<(), Violation> {
        self.end_all_faults()?;
        self.await_replaced_connections()?;
        if self.plan.membership.interval.is_some() {
            self.await_membership_changes()?;
            self.break_tolerated_voters();
        } else {
            self.break_minority();
        }
        // With few operations, chance would decide whether each replica gets one.
        let limit = std::mem::take(&mut self.plan.clients.limited_pause_max);
        self.check_service()?;
        self.plan.clients.limited_pause_max = limit;
        self.await_preferred_leader(self.election_time(1))?;
        self.remove_leader_preference();
        if has_sick_replicas(self.plan.seed) {
            self.await_healthiest_leader(self.election_time(1))?;
        }
        self.check_stable_term()?;
        self.check_equal_states()
    }

    /// The time for `count` elections, with a margin for split votes.
    fn election_time(&self, count: u64) -> Micros {
        let processes = self.replicas.iter().filter_map(|replica| replica.process.as_ref());
        let ticks = processes.map(|process| process.core.status().timeouts.election);
        2 * u64::from(ticks.fold(ELECTION_TICKS, u32::max)) * self.plan.tick * count
    }

    fn end_all_faults(&mut self) -> Result<(), Violation> {
        self.faults_ended = true;
        self.print_trace(|| "end of the fault phase".into());

        let one_way_lives = self.plan.network.survives_one_way_cut;
        self.network.plan = NetworkPlan {
            delay_max: 5 * MILLIS,
            survives_one_way_cut: one_way_lives,
            queue: self.plan.network.queue,
            ..NetworkPlan::without_faults()
        };
        self.plan.disk.stall_permille = 0;
        self.plan.applier.slow_permille = 0;
        self.plan.snapshots.fail_permille = 0;
        self.plan.clients.pause_max = self.plan.clients.pause_max.min(50 * MILLIS);

        for from in self.nodes() {
            for to in self.nodes() {
                while self.network.is_cut(from, to) {
                    self.remove_cut(from, to)?;
                }
            }
        }

        for node in self.nodes() {
            self.resume(node)?;
            if let Some(replica) = self.replicas.get_mut(node) {
                replica.end_disk_faults();
                replica.crashes_left = 0;
            }
            self.check_disk_space(node);
            self.complete_stalled_write(node);
            self.start(node)?;
        }
        Ok(())
    }

    fn break_minority(&mut self) {
        let mut nodes: Vec<_> = self.nodes().collect();
        self.rng.faults.shuffle(&mut nodes);
        // Possibly corrupt replicas are not counted on.
        let rotten =
            |node: &NodeIndex| self.replicas.get(*node).is_some_and(|it| it.may_be_corrupt);
        nodes.sort_by_key(rotten);
        let sound = nodes.iter().filter(|node| !rotten(node)).count();
        let quorum = self.replicas.len() / 2 + 1;
        let size = if self.rng.faults.permille(300) { sound } else { quorum };
        let (core, outside) = nodes.split_at(size.min(nodes.len()));
        self.quorum = core.to_vec();
        self.print_trace(|| format!("quorum {core:?}"));
        for node in outside {
            self.break_permanently(*node);
        }
    }

    fn break_tolerated_voters(&mut self) {
        let voters = &self.checks.members.newest_conf().voters;
        let bearable = voters.len().saturating_sub(1) / 2;
        let mut voters: Vec<NodeIndex> = voters.iter().map(|id| node_of(*id)).collect();
        let (mut alive, lost): (Vec<_>, Vec<_>) =
            voters.drain(..).partition(|node| self.quorum.contains(node));
        self.rng.faults.shuffle(&mut alive);
        alive.truncate(bearable.saturating_sub(lost.len()));
        self.quorum.retain(|node| !alive.contains(node));
        for node in alive {
            self.break_permanently(node);
        }
    }

    fn break_permanently(&mut self, node: NodeIndex) {
        let fates = [
            PermanentFault::Stopped,
            PermanentFault::Paused,
            PermanentFault::NothingSent,
            PermanentFault::NothingReceived,
            PermanentFault::SlowDisk,
            PermanentFault::HangingDisk,
            PermanentFault::FullDisk,
        ];
        let fate = self.rng.faults.pick(&fates).unwrap_or(PermanentFault::Stopped);
        self.print_trace(|| format!("permanent fault of {node}: {fate:?}"));

        match fate {
            PermanentFault::Stopped => self.crash(node),
            PermanentFault::Paused => self.pause(node),
            PermanentFault::NothingSent => {
                for peer in self.nodes().filter(|peer| *peer != node) {
                    self.cut(node, peer);
                }
            }
            PermanentFault::NothingReceived => {
                for peer in self.nodes().filter(|peer| *peer != node) {
                    self.cut(peer, node);
                }
            }
            PermanentFault::SlowDisk => {
                if let Some(replica) = self.replicas.get_mut(node) {
                    replica.has_slow_disk = true;
                }
            }
            PermanentFault::HangingDisk => {
                if let Some(replica) = self.replicas.get_mut(node) {
                    replica.stalled_until = Micros::MAX / 2;
                }
            }
            PermanentFault::FullDisk => self.set_free_space(node, 0),
        }
    }

    fn check_service(&mut self) -> Result<(), Violation> {
        let slack = 2 * self.plan.clients.timeout + self.plan.disk.stall_max + 10 * SECONDS;
        let by = self.now() + self.election_time(20) + slack;
        let step = self.election_time(1);
        while self.now() < by {
            self.run_until(self.now() + step)?;
            if self.all_served() {
                return Ok(());
            }
        }
        require(false, "LIV-1", || {
            format!(
                "after {} s replicas {:?} served (writes, reads) {:?}",
                by / SECONDS,
                self.quorum,
                self.served
            )
        })
    }

    fn all_served(&self) -> bool {
        self.quorum.iter().all(|node| {
            self.served.get(*node).is_some_and(|(writes, reads)| *writes > 0 && *reads > 0)
        })
    }

    fn quorum_processes(&self) -> impl Iterator<Item = &Process> {
        self.quorum.iter().filter_map(|node| self.replicas.get(*node)?.process.as_ref())
    }

    fn highest_term(&self) -> u64 {
        self.quorum_processes().map(|process| process.leadership.term).max().unwrap_or(0)
    }

    fn check_stable_term(&mut self) -> Result<(), Violation> {
        // The term may still change until a broken leader is replaced.
        self.run_until(self.now() + self.election_time(3))?;
        let first = self.highest_term();
        // A replica with a slow disk may still be in an election that started during the faults.
        for _ in 0..3 {
            let before = self.highest_term();
            self.run_until(self.now() + self.election_time(5))?;
            if self.highest_term() <= before + 1 {
                return Ok(());
            }
        }
        require(false, "LIV-2", || {
            format!("the term increased from {first} to {} without a fault", self.highest_term())
        })
    }

    fn check_equal_states(&mut self) -> Result<(), Violation> {
        // Clients stop, pending work is completed.
        self.clients_stopped = true;
        let slack = self.election_time(4) + 2 * self.plan.clients.timeout + 5 * SECONDS;
        self.run_until(self.now() + slack)?;

        // The leader may just have appended an entry of its own.
        for _ in 0..3 {
            let last = self.checks.agreement.last_index();
            if self.quorum_processes().all(|process| process.applied == last) {
                break;
            }
            self.run_until(self.now() + SECONDS)?;
        }

        let last = self.checks.agreement.last_index();
        for node in self.quorum.clone() {
            let Some(replica) = self.replicas.get(node) else { continue };
            let Some(process) = &replica.process else { continue };
            let applied = process.applied;
            require(applied == last, "LIV-3", || {
                format!("replica {node} has applied {applied} of {last} entries")
            })?;
            let hash = process.state_hash();
            self.checks.state_equality.check_state(node, applied, hash)?;
        }
        self.check_snapshots()
    }

    /// OPS-1: a snapshot requested by an operator restores the same state.
    fn check_snapshots(&mut self) -> Result<(), Violation> {
        let takes = self.plan.snapshots.write_max + self.plan.applier.batch_max * 2 + SECONDS;

        // The leader may append entries of its own after the snapshot, and a request may wait for an
        // earlier snapshot: then repeat it.
        for _ in 0..4 {
            let last = self.checks.agreement.last_index();
            for node in self.quorum.clone() {
                self.send_input(node, Input::SaveSnapshot { ticket: 1 })?;
            }
            self.run_until(self.now() + takes)?;
            let is_saved = |process: &Process| {
                process.newest_snapshot.as_ref().is_some_and(|it| it.index == process.applied)
            };
            if self.checks.agreement.last_index() == last && self.quorum_processes().all(is_saved) {
                break;
            }
        }

        for node in self.quorum.clone() {
            let Some(replica) = self.replicas.get(node) else { continue };
            let Some(process) = &replica.process else { continue };
            let restored =
                crate::simulation::applier::load_snapshot(&process.snapshots, process.applied);
            let restored = restored.map(|state| hash_chunks(state.snapshot().records()));
            require(
                restored.as_ref().is_ok_and(|it| *it == process.state_hash()),
                "OPS-1",
                || format!("a snapshot of replica {node} restores a different state: {restored:?}"),
            )?;
        }
        Ok(())
    }
}
