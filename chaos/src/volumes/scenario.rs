//! The course of one simulation: a calm start, one old disk after a power failure, a backup of all volumes,
//! copies beside the group, and finally all disks reverted to that backup, with or without an automatic
//! replacement in between.
//!
//! The originals have at most one fault at a time. If all of them had lost their memory while a copy
//! starts, no rule could tell it from a replica that has moved.

use std::collections::BTreeMap;

use muster_cluster::copies::Phase;
use muster_log::command::Kind;
use muster_log::{
    AccessPolicy, ActivateLicense, AddCluster, EnrollCluster, License, SetAccessPolicy,
};
use muster_state::State;
use muster_state::secret::cluster_secret_digest;

use super::Invariant;
use super::agent::{Agent, CLUSTER};
use super::host::{Address, Disk};
use super::joins::REPLACE_AFTER;
use super::world::{TICK, World};
use crate::random::SeededRng;
use crate::simulation::event_queue::{MILLIS, Micros, SECONDS};
use crate::simulation::replica::replica_id;

/// For an election, after the connections of a dead host have expired.
const RECOVERY: Micros = 15 * SECONDS;

/// A hardware clock that runs in local time is off by this much.
const CLOCK_ERROR: i64 = 2 * 3600 * 1_000_000;

pub(super) struct Outcome {
    pub(super) writes: usize,
    pub(super) violations: BTreeMap<Invariant, String>,
}

struct Scenario {
    world: World,
    agent: Agent,
    /// The cluster that each write registers, by its process and sequence number.
    writes: BTreeMap<(u64, u64), String>,
    changes_policies: bool,
    has_empty_copies: bool,
}

pub(super) fn run(seed: u64, is_traced: bool) -> Outcome {
    let mut rng = SeededRng::stream(seed, "volumes");
    let voters = rng.pick(&[1, 3, 3, 3, 5]).unwrap_or(3);
    let agent = Agent::default();
    let world = World::new(rng, voters, is_traced);
    let mut scenario = Scenario {
        world,
        agent,
        writes: BTreeMap::new(),
        changes_policies: false,
        has_empty_copies: false,
    };

    scenario.set_up();
    if voters > 1 {
        scenario.restore_one_disk_after_an_outage();
    }
    let backup = scenario.back_up_volumes();
    scenario.run_copies(&backup);
    let writes = scenario.world.done.len();
    if scenario.world.violations.is_empty() {
        if voters > 1 && scenario.world.rng.permille(300) {
            scenario.revert_and_replace_one_by_one(&backup);
        } else {
            scenario.set_disks_back(&backup);
        }
    }
    Outcome { writes, violations: scenario.world.violations }
}

fn registration(id: &str) -> Kind {
    Kind::AddCluster(AddCluster {
        id: id.to_owned(),
        address: "grpc://cluster.example:30650".to_owned(),
        secret_digest: cluster_secret_digest(id, "secret").to_vec().into(),
        ..AddCluster::default()
    })
}

impl Scenario {
    fn pass(&mut self, duration: Micros) {
        for _ in 0..duration / TICK {
            self.world.tick();
            self.agent.tick(&mut self.world);
            self.send_a_request();
            if self.has_empty_copies {
                self.world.ask_as_empty_copy();
            }
        }
    }

    /// Clients also reach copies.
    fn send_a_request(&mut self) {
        let world = &mut self.world;
        let at = world.rng.index(world.hosts.len());
        let kind = world.rng.below(8);
        let now = world.now;
        let Some(process) = world.running(at) else { return };

        if kind < 2 {
            let id = format!("cluster-{now}");
            let sequence = process.propose(registration(&id));
            self.writes.insert((process.id.0, sequence), id);
        } else if kind == 2 && self.changes_policies {
            let policy = AccessPolicy {
                name: "readers".to_owned(),
                principals: vec![format!("user:{now}@example.com")],
                roles: vec!["repoReader".to_owned()],
                ..AccessPolicy::default()
            };
            let command = SetAccessPolicy {
                policy: Some(policy),
                keep_newer: false,
                if_version: String::new(),
            };
            process.propose(Kind::SetAccessPolicy(command));
        }
    }

    /// Repeats a command at an original until it is done, and returns the state there.
    fn commit(&mut self, at: Address, command: impl Fn(Micros) -> Kind) -> Option<State> {
        let deadline = self.world.now + RECOVERY;
        let mut attempts = Vec::new();
        while self.world.now < deadline {
            let kind = command(self.world.now);
            if let Some(process) = self.world.running(at) {
                attempts.push((process.id.0, process.propose(kind)));
            }
            self.pass(3 * TICK);
            if attempts.iter().any(|attempt| self.world.done.contains(attempt)) {
                return self.world.process(at).map(super::host::Process::state);
            }
            // Its disk was the newest one, and came too late. Other causes are violations already.
            if self.world.has_stopped_for_good(at) {
                return None;
            }
        }
        self.world.violate(Invariant::OriginalServes, &format!("original {at} takes no write"));
        None
    }

    fn states_after_a_write(&mut self) -> Vec<State> {
        let write = |now| registration(&format!("probe-{now}"));
        (0..self.world.voters).filter_map(|at| self.commit(at, write)).collect()
    }

    fn set_up(&mut self) {
        let license = License {
            activation_code: "code".to_owned(),
            expires: Some(prost_types::Timestamp { seconds: 1 << 40, nanos: 0 }),
            ..License::default()
        };
        let enrollment = EnrollCluster {
            id: CLUSTER.to_owned(),
            address: "grpc://payroll.example:30650".to_owned(),
            agent_secret_digest: cluster_secret_digest(CLUSTER, "agent").to_vec().into(),
            ..EnrollCluster::default()
        };
        self.commit(0, |_| {
            Kind::ActivateLicense(ActivateLicense { license: Some(license.clone()) })
        });
        self.commit(0, |_| Kind::EnrollCluster(enrollment.clone()));
        self.changes_policies = true;
        self.pass(SECONDS);
    }

    /// No peer remembers the longer log then, so the old disk takes part. Its counter of starts is behind
    /// the group's, and its clock need not make up for that.
    fn restore_one_disk_after_an_outage(&mut self) {
        let at = self.world.rng.index(self.world.voters);
        self.start_badly(at);
        let Some(old) = self.world.hosts.get(at).map(|host| host.disk.clone()) else { return };
        for _ in 0..self.world.rng.between(1, 2) {
            self.world.crash_repeatedly(at, 1);
            self.commit(at, |now| registration(&format!("probe-{now}")));
        }
        // The old disk forgets its acknowledgements, so the others must have each entry without it.
        self.world.stop(at, None);
        let other = (at + 1) % self.world.voters;
        self.commit(other, |now| registration(&format!("probe-{now}")));

        for each in 0..self.world.voters {
            self.world.stop(each, Some(self.world.now + TICK));
        }
        if let Some(host) = self.world.hosts.get_mut(at) {
            host.disk = old;
            host.starts_at = Some(self.world.now + 3 * SECONDS);
        }
        let offset = self.world.rng.pick(&[0, 0, -CLOCK_ERROR, CLOCK_ERROR]).unwrap_or(0);
        self.world.set_clock_offset(at, offset);
        self.pass(4 * SECONDS);
        self.check_writes();
        self.world.set_clock_offset(at, 0);
    }

    /// With a clock that is ahead, in a crash loop, or normally.
    fn start_badly(&mut self, at: Address) {
        let (offset, starts) =
            self.world.rng.pick(&[(CLOCK_ERROR, 1), (0, 200), (0, 1)]).unwrap_or((0, 1));
        self.world.set_clock_offset(at, offset);
        self.world.crash_repeatedly(at, starts);
        self.world.set_clock_offset(at, 0);
        self.commit(at, |now| registration(&format!("probe-{now}")));
    }

    /// Tools copy one volume after the other.
    fn back_up_volumes(&mut self) -> Vec<Disk> {
        let mut backup = Vec::new();
        for at in 0..self.world.voters {
            backup.extend(self.world.hosts.get(at).map(|host| host.disk.clone()));
            let pause = self.world.rng.between(0, 300 * MILLIS);
            self.pass(pause);
        }
        self.states_after_a_write();
        self.pass(500 * MILLIS);
        backup
    }

    fn run_copies(&mut self, backup: &[Disk]) {
        let late = self.add_copies(backup);
        self.has_empty_copies = true;
        for _ in 0..self.world.rng.between(1, 3) {
            self.disturb_an_original();
            let pause = self.world.rng.between(500 * MILLIS, 2 * SECONDS);
            self.pass(pause);
            for &at in &late {
                self.world.set_cut_off(at, false);
            }
        }

        self.pass(3 * SECONDS);
        self.states_after_a_write();
        for at in self.world.voters..self.world.hosts.len() {
            if self.world.process(at).is_some_and(|copy| copy.phase == Phase::Running) {
                self.world.violate(Invariant::CopyStaysOut, &format!("copy {at} still runs"));
            }
            self.world.stop(at, None);
        }
        self.has_empty_copies = false;
        self.check_writes();
    }

    /// As with auto-join, where the operator waits until each machine is ready. No write may be lost.
    fn revert_and_replace_one_by_one(&mut self, backup: &[Disk]) {
        self.changes_policies = false;
        self.world.expects_old_data = true;
        for (at, disk) in backup.iter().enumerate() {
            let downtime = self.world.rng.between(2 * TICK, 2 * SECONDS);
            self.world.stop(at, Some(self.world.now + downtime));
            if let Some(host) = self.world.hosts.get_mut(at) {
                host.disk = disk.clone();
            }

            let deadline = self.world.now + REPLACE_AFTER + RECOVERY;
            while !self.world.advance_replacement(at) {
                if self.world.now > deadline {
                    self.world.violate(
                        Invariant::OriginalServes,
                        &format!("original {at} is not replaced"),
                    );
                    return;
                }
                self.pass(3 * TICK);
            }
        }
        self.check_writes();
    }

    /// Returns the copies whose network is late.
    fn add_copies(&mut self, backup: &[Disk]) -> Vec<Address> {
        let world = &mut self.world;
        let mut copied: Vec<(Address, &Disk)> = backup.iter().enumerate().collect();
        world.rng.shuffle(&mut copied);
        copied.truncate(world.rng.index(world.voters) + 1);

        let mut configured = world.original_addresses();
        if world.rng.coin() {
            let own = copied.iter().zip(world.voters..);
            configured.extend(own.map(|((original, _), at)| (replica_id(*original), at)));
        }

        // The copy of a single server is a whole group, so only its original can stop it.
        let is_alone = world.voters == 1;
        let mut late = Vec::new();
        for (original, disk) in copied {
            let delay = if is_alone { 0 } else { world.rng.between(0, 3 * SECONDS) };
            world.add_host(
                replica_id(original),
                disk.clone(),
                configured.clone(),
                world.now + delay,
            );
            if !is_alone && world.rng.permille(300) {
                late.push(world.hosts.len() - 1);
            }
        }
        for &at in &late {
            world.set_cut_off(at, true);
        }
        self.pass(TICK);
        late
    }

    fn disturb_an_original(&mut self) {
        let at = self.world.rng.index(self.world.voters);
        let duration = self.world.rng.between(TICK, 4 * SECONDS);
        match self.world.rng.below(4) {
            0 => self.world.stop(at, Some(self.world.now + duration)),
            // Its machine dies without a word, and the disk moves to another one.
            1 => {
                self.world.set_cut_off(at, true);
                self.world.stop(at, Some(self.world.now + duration));
                self.world.set_cut_off(at, false);
            }
            2 => self.world.set_cut_off(at, true),
            _ => (),
        }
        self.pass(duration);
        self.world.set_cut_off(at, false);
        self.commit(at, |now| registration(&format!("probe-{now}")));
    }

    fn check_writes(&mut self) {
        let done = &self.world.done;
        let writes = self.writes.iter().filter(|(write, _)| done.contains(write));
        let acknowledged: Vec<String> = writes.map(|(_, id)| id.clone()).collect();

        for state in self.states_after_a_write() {
            if let Some(lost) = acknowledged.iter().find(|id| state.fleet().get(id).is_none()) {
                self.world.violate(Invariant::NoLostWrite, &format!("{lost} is lost"));
            }
            if state.quarantine().is_active() {
                self.world.violate(Invariant::RollbackReported, "a restart passes for a restore");
            }
        }
    }

    /// All at once, as a namespace is restored, or one machine after the other.
    fn set_disks_back(&mut self, backup: &[Disk]) {
        self.changes_policies = false;
        self.pass(SECONDS);
        self.world.expects_old_data = true;
        let is_gradual = self.world.rng.coin();
        for (at, disk) in backup.iter().enumerate() {
            let downtime = self.world.rng.between(2 * TICK, SECONDS);
            self.world.stop(at, Some(self.world.now + downtime));
            if let Some(host) = self.world.hosts.get_mut(at) {
                host.disk = disk.clone();
            }
            if is_gradual && at + 1 < backup.len() {
                self.pass(downtime + 5 * TICK);
            }
        }

        // The terms after the backup come again.
        self.world.leaders.clear();
        self.states_after_a_write();
        self.pass(3 * SECONDS);

        let states = self.states_after_a_write();
        if states.len() <= self.world.voters / 2 {
            self.world.violate(Invariant::OriginalServes, "no majority of the old disks serves");
        }
        for state in states {
            if state.quarantine().is_active() {
                self.world
                    .violate(Invariant::RollbackReported, "an agent has started a quarantine");
            }
            if self.agent.has_newer_policies_than(&state) && !self.agent.is_told_so_by(&state) {
                self.world.violate(Invariant::RollbackReported, "newer policies go unnoticed");
            }
        }
    }
}
