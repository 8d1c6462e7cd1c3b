//! Checks random sequences of locks and faults against a model of the agents.

use std::collections::{BTreeMap, BTreeSet};

use muster_state::{State, level};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::World;

/// What an agent knows: whether each user is locked, and whose tokens it must still revoke.
#[derive(Default)]
struct ModelAgent {
    locked: BTreeMap<String, bool>,
    owed: BTreeSet<String>,
}

impl ModelAgent {
    fn receive(&mut self, world: &mut World, id: &str) {
        let response = world.sync(id);
        world.received.insert(id.to_owned(), response.revisions.unwrap());
        for lock in response.locks {
            self.owed.remove(&lock.user);
            self.locked.insert(lock.user, !lock.unlocked);
        }
    }
}

/// With lost responses, repeated commands, unlocks, snapshots, restores and agents that lose their
/// record: each agent learns of each lock, and no cluster counts as confirmed before that.
#[test]
fn a_lock_is_never_lost() {
    for seed in 0..30 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut world = World::at_level(level::NEWEST);
        let mut agents = BTreeMap::from(["c1", "c2", "c3"].map(|id| (id, ModelAgent::default())));
        for id in agents.keys() {
            world.check(&format!("enroll {id} agent=a as=root => done"));
        }
        let mut backup = world.replica.state.clone();
        for step in 0..150 {
            world.replica.now = world.replica.state.time().as_seconds() + rng.random_range(0..2);
            let user = format!("user:u{}", rng.random_range(0..4));
            let (id, agent) = agents.iter_mut().nth(rng.random_range(0..3)).unwrap();
            let revision = world.replica.state.management().locks().revision();
            match rng.random_range(0..20) {
                0..4 => {
                    world.run_line(&format!("user-lock {user} request=r{} as=root", step / 4));
                    if world.replica.state.management().locks().revision() != revision {
                        for agent in agents.values_mut() {
                            agent.owed.insert(user.clone());
                        }
                    }
                }
                4..6 => drop(world.run_line(&format!("user-unlock {user} as=root"))),
                6..8 => drop(world.sync(id)),
                8 => drop(world.received.remove(*id)),
                9 => backup = world.replica.state.clone(),
                10 => {
                    // A lock from after the backup stays with the agents that have got it.
                    world.replica.state = backup.clone();
                    world.run_line("restore-state");
                    world.run_line("confirm-restore as=root");
                    let locks = world.replica.state.management().locks();
                    let locked = locks.iter_after("").filter(|it| !it.is_unlocked);
                    let locked: BTreeSet<String> = locked.map(|it| it.user.clone()).collect();
                    for agent in agents.values_mut() {
                        agent.owed.clone_from(&locked);
                    }
                }
                11 => {
                    world.replica.state =
                        State::from_records(world.replica.state.records()).unwrap();
                }
                12 => drop(world.run_line(&format!("user {user} token=t{step} as=internal"))),
                _ => {
                    agent.receive(&mut world, id);
                    assert!(agent.owed.is_empty(), "seed {seed}, step {step}: {:?}", agent.owed);
                }
            }
            let management = world.replica.state.management();
            for lock in management.locks().iter_after("") {
                for (id, agent) in &agents {
                    let report = management.clusters().report(id);
                    if report.is_some_and(|it| it.locks >= lock.revision) {
                        let is_known = lock.is_unlocked || agent.locked[&lock.user];
                        assert!(
                            is_known && !agent.owed.contains(&lock.user),
                            "seed {seed}, step {step}"
                        );
                    }
                }
            }
        }
    }
}
