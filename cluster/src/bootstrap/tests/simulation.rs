//! Random interleavings of starts, crashes, disk losses and late responses, for three and five
//! replicas.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use super::super::protocol::{
    BootstrapAction, BootstrapPhase, BootstrapRejection, BootstrapState, PeerState,
};
use super::super::settings::{
    BootstrapRecord, BootstrapSettings, BootstrapSettingsError, DiskId, SettingsMismatch,
    TokenDigest,
};
use crate::net::hello;
use crate::types::GroupId;

fn list(replicas: usize) -> Vec<(String, String)> {
    (0..replicas).map(|n| (format!("r{n}"), format!("r{n}:31659"))).collect()
}

fn plan(me: usize, replicas: usize) -> BootstrapSettings {
    BootstrapSettings::new(&format!("r{me}"), &list(replicas), TokenDigest::of("secret")).unwrap()
}

/// The content of a disk, which survives crashes.
#[derive(Clone, Default)]
struct SimulatedDisk {
    disk_id: Option<DiskId>,
    record: Option<BootstrapRecord>,
    group: Option<GroupId>,
}

enum SimulatedProcess {
    Down,
    Querying(BootstrapState),
    Running(GroupId),
    Rejected(BootstrapRejection),
}

struct Simulation {
    rng: ChaCha8Rng,
    disks: Vec<SimulatedDisk>,
    processes: Vec<SimulatedProcess>,
    /// Number of starts, so that responses to a previous process are ignored.
    starts: Vec<u64>,
    /// Responses in transit: receiver, its start, sender, response.
    in_transit: Vec<(usize, u64, usize, PeerState)>,
    /// Replicas that lost a disk.
    lost: BTreeSet<usize>,
    /// All groups that replicas have started, with the disk.
    started_groups: BTreeMap<(GroupId, usize), DiskId>,
}

impl Simulation {
    fn new(seed: u64, replicas: usize) -> Simulation {
        Simulation {
            rng: ChaCha8Rng::seed_from_u64(seed),
            disks: vec![SimulatedDisk::default(); replicas],
            processes: (0..replicas).map(|_| SimulatedProcess::Down).collect(),
            starts: vec![0; replicas],
            in_transit: Vec::new(),
            lost: BTreeSet::new(),
            started_groups: BTreeMap::new(),
        }
    }

    fn start(&mut self, replica: usize) {
        self.starts[replica] += 1;
        let disk = &mut self.disks[replica];
        self.processes[replica] = if let Some(group) = disk.group {
            SimulatedProcess::Running(group)
        } else {
            let mark = *disk.disk_id.get_or_insert_with(|| DiskId(self.rng.random()));
            let plan = plan(replica, self.processes.len());
            SimulatedProcess::Querying(BootstrapState::new(plan, mark, disk.record.clone()))
        };
    }

    fn send_state(&mut self, to: usize, from: usize) {
        let response = match &self.processes[from] {
            SimulatedProcess::Querying(candidate) => candidate.peer_state(),
            SimulatedProcess::Running(group) => {
                PeerState { name: format!("r{from}"), phase: BootstrapPhase::Running(*group) }
            }
            SimulatedProcess::Down | SimulatedProcess::Rejected(_) => return,
        };
        let sent = hello::InfoResponse::from(response.clone());
        assert_eq!(PeerState::try_from(sent).unwrap(), response);
        if to != from {
            self.in_transit.push((to, self.starts[to], from, response));
        }
    }

    fn deliver(&mut self, which: usize) {
        let (to, start, from, answer) = self.in_transit.swap_remove(which);
        let SimulatedProcess::Querying(candidate) = &mut self.processes[to] else { return };
        if start != self.starts[to] {
            return;
        }
        candidate.handle_response(&format!("r{from}"), answer);
        // Only one action per step, so that crashes occur between any two of them.
        match candidate.next_action() {
            Ok(BootstrapAction::Wait) => {}
            Ok(BootstrapAction::StoreRecord(promise)) => {
                assert_eq!(self.disks[to].record, None, "a second record on one disk");
                self.disks[to].record = Some(promise.clone());
                if self.rng.random_bool(0.2) {
                    self.processes[to] = SimulatedProcess::Down;
                } else {
                    candidate.record_stored(promise);
                }
            }
            Ok(BootstrapAction::Start(promise)) => {
                let group = promise.group();
                let mark = self.disks[to].disk_id.unwrap();
                self.disks[to].group = Some(group);
                self.processes[to] = SimulatedProcess::Running(group);
                let before = self.started_groups.insert((group, to), mark);
                assert!(
                    before.is_none_or(|disk| disk == mark),
                    "a replica with a wiped disk returned under its old ID"
                );
            }
            Err(refusal) => self.processes[to] = SimulatedProcess::Rejected(refusal),
        }
    }

    fn step(&mut self, may_lose: bool) {
        let replicas = self.processes.len();
        let replica = self.rng.random_range(0..replicas);
        match self.rng.random_range(0..100) {
            0..4 => self.processes[replica] = SimulatedProcess::Down,
            4..6 if may_lose
                && (self.lost.len() < replicas - 1 || self.lost.contains(&replica)) =>
            {
                self.processes[replica] = SimulatedProcess::Down;
                self.disks[replica] = SimulatedDisk::default();
                self.lost.insert(replica);
            }
            6..20 => {
                if matches!(
                    self.processes[replica],
                    SimulatedProcess::Down | SimulatedProcess::Rejected(_)
                ) {
                    self.start(replica);
                }
            }
            20..60 => {
                let from = self.rng.random_range(0..replicas);
                self.send_state(replica, from);
            }
            60..64 if !self.in_transit.is_empty() => {
                let which = self.rng.random_range(0..self.in_transit.len());
                self.in_transit.swap_remove(which);
            }
            _ if !self.in_transit.is_empty() => {
                let which = self.rng.random_range(0..self.in_transit.len());
                self.deliver(which);
            }
            _ => {}
        }
        let groups: BTreeSet<_> = self.started_groups.keys().map(|(group, _)| group).collect();
        assert!(groups.len() <= 1, "two groups were started: {groups:?}");
    }

    /// Starts all replicas and delivers all responses.
    fn run_to_completion(&mut self) {
        let replicas = self.processes.len();
        self.in_transit.clear();
        for replica in 0..replicas {
            self.start(replica);
        }
        for _ in 0..4 {
            for to in 0..replicas {
                for from in 0..replicas {
                    self.send_state(to, from);
                }
            }
            while !self.in_transit.is_empty() {
                self.deliver(0);
            }
        }
    }
}

#[test]
fn pitfall12_at_most_one_group_is_created_and_wiped_disks_are_rejected() {
    let mut refused = 0;
    for seed in 0..600 {
        let replicas = *[3, 5].choose(&mut ChaCha8Rng::seed_from_u64(seed)).unwrap();
        let mut world = Simulation::new(seed, replicas);
        for _ in 0..600 {
            world.step(true);
        }
        world.run_to_completion();
        world.step(true);
        for (replica, process) in world.processes.iter().enumerate() {
            let SimulatedProcess::Rejected(_) = process else { continue };
            refused += 1;
            assert!(!world.lost.is_empty(), "{replica} was rejected although no disk was lost");
        }
    }
    assert!(refused > 0, "no seed led to a rejection");
}

#[test]
fn all_replicas_start_if_no_disk_is_lost() {
    for seed in 0..200 {
        let replicas = *[3, 5].choose(&mut ChaCha8Rng::seed_from_u64(seed)).unwrap();
        let mut world = Simulation::new(seed, replicas);
        for _ in 0..seed {
            world.step(false);
        }
        for _ in 0..5 {
            world.run_to_completion();
        }
        let begun = |process: &SimulatedProcess| matches!(process, SimulatedProcess::Running(_));
        assert!(world.processes.iter().all(begun), "seed {seed}");
    }
}

#[test]
fn a_wiped_replica_of_a_running_group_does_not_start() {
    let mut world = Simulation::new(1, 3);
    while world.started_groups.len() < 3 {
        world.run_to_completion();
    }
    world.disks[1] = SimulatedDisk::default();
    world.start(1);
    world.send_state(1, 2);
    world.deliver(0);
    let refused = matches!(&world.processes[1], SimulatedProcess::Rejected(BootstrapRejection::DiskLost { peer, .. }) if peer == "r2");
    assert!(refused);
}

#[test]
fn disks_lost_after_a_stored_record_are_detected() {
    let mut world = Simulation::new(1, 3);
    for replica in 0..3 {
        world.start(replica);
    }
    // r0 gets both responses and stores its record; then the other replicas lose their disks.
    world.send_state(0, 1);
    world.send_state(0, 2);
    world.deliver(0);
    world.deliver(0);
    assert!(world.disks[0].record.is_some());
    world.disks[1] = SimulatedDisk::default();
    world.disks[2] = SimulatedDisk::default();
    world.run_to_completion();
    assert!(world.started_groups.is_empty());
    assert!(matches!(
        world.processes[1],
        SimulatedProcess::Rejected(BootstrapRejection::OtherDisks { .. })
    ));
}

#[test]
fn a_peer_with_other_settings_blocks_the_bootstrap() {
    let other_token = BootstrapSettings::new("r1", &list(3), TokenDigest::of("other")).unwrap();
    let other_list = plan(1, 5);
    let strange_name = plan(2, 3);
    for (peer, complaint) in [
        (other_token, "r1 has a different bootstrap token"),
        (other_list, "r1 has a different list of initial members"),
        (strange_name, "r2 responds at r1:31659, the address of r1"),
    ] {
        let mut me = BootstrapState::new(plan(0, 3), DiskId(0), None);
        me.handle_response("r2", BootstrapState::new(plan(2, 3), DiskId(2), None).peer_state());
        me.handle_response("r1", BootstrapState::new(peer, DiskId(1), None).peer_state());
        assert_eq!(me.next_action(), Ok(BootstrapAction::Wait));
        assert_eq!(me.missing_conditions().collect::<Vec<_>>(), [complaint]);
    }
}

#[test]
fn a_single_replica_starts_immediately() {
    let mut me = BootstrapState::new(plan(0, 1), DiskId(0), None);
    let Ok(BootstrapAction::StoreRecord(promise)) = me.next_action() else {
        panic!("{:?}", me.next_action())
    };
    me.record_stored(promise.clone());
    assert_eq!(me.next_action(), Ok(BootstrapAction::Start(promise)));
}

#[test]
fn changed_settings_are_rejected_and_changed_addresses_are_not() {
    let marks = (0..3).map(|n| (format!("r{n}"), DiskId(n))).collect();
    let promise = BootstrapRecord::new(TokenDigest::of("secret"), &marks);
    let moved = [("r0", "elsewhere:1"), ("r1", "r1:1"), ("r2", "r2:1")]
        .map(|(name, address)| (name.to_owned(), address.to_owned()));
    let moved = BootstrapSettings::new("r0", &moved, TokenDigest::of("secret")).unwrap();
    assert_eq!(promise.check(&moved), Ok(()));
    let other_token = BootstrapSettings::new("r0", &list(3), TokenDigest::of("other")).unwrap();
    assert_eq!(promise.check(&other_token), Err(SettingsMismatch::Token));
    let misfit = promise.check(&plan(0, 1)).unwrap_err();
    assert_eq!(
        misfit.to_string(),
        "the group was created with the members r0, r1, r2, but the settings contain r0"
    );
}

#[test]
fn invalid_member_lists_are_rejected() {
    let token = TokenDigest::of("");
    let entry = |name: &str, address: &str| (name.to_owned(), address.to_owned());
    let refused =
        |me: &str, list: &[(String, String)]| BootstrapSettings::new(me, list, token).unwrap_err();
    assert_eq!(refused("x", &list(3)), BootstrapSettingsError::MissingSelf("x".into()));
    let twice = [entry("a", "a:1"), entry("a", "b:1")];
    assert_eq!(refused("a", &twice), BootstrapSettingsError::DuplicateName("a".into()));
    let same = [entry("a", "a:1"), entry("b", "a:1")];
    assert_eq!(refused("a", &same), BootstrapSettingsError::DuplicateAddress("a:1".into()));
    let strange = [entry("a b", "a:1")];
    assert_eq!(refused("a b", &strange), BootstrapSettingsError::InvalidName("a b".into()));
}
