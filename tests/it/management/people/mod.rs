//! A seeded simulation of people, with the production code of the state, the login's decisions, the plans of
//! a release and of files, and the agent. Only pachd and the identity providers are models.
//!
//! Its truth is persons: what each was given, and when it was taken away. Each grant has a project of its
//! own, so a role shows whose it is. Once the agents have caught up:
//!
//! 1. Nobody can use a role that belongs to another person or was taken away, with any token they ever had.
//! 2. Nobody who is entitled is denied, unless an incident names the address, and its release admits them.
//! 3. What a command has reported as done is true.
//! 4. For any past time, the history has what pachd allowed then, or says that it is incomplete.
//!
//! The schedule avoids only what "What is not revoked" in the manual lists. `MUSTER_TEST_SEEDS=1000` runs more
//! seeds, from `MUSTER_TEST_FIRST_SEED` on.

mod agents;
mod events;
mod faults;
mod history;
mod invariants;
mod real_pachd;
mod server;
mod truth;

use std::sync::Arc;

use muster_hooks::{Mutant, activate_mutant};
use muster_state::State;
use parking_lot::Mutex;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use self::agents::Member;
use self::invariants::{Invariant, Violation};
use self::server::Server;
use self::truth::Truth;

const SEEDS: u64 = 12;
/// These have found faults.
const PINNED_SEEDS: [u64; 7] = [20337, 20435, 20455, 20699, 20834, 20887, 20901];
const EVENTS: u32 = 50;
const CLUSTERS: [&str; 2] = ["east", "west"];

struct World {
    random: StdRng,
    server: Arc<Mutex<Server>>,
    members: Vec<Member>,
    truth: Truth,
    backups: Vec<State>,
    moments: Vec<history::Moment>,
    /// Shown if an invariant is broken.
    story: Vec<String>,
}

impl World {
    fn new(seed: u64) -> World {
        let server = Arc::new(Mutex::new(Server::new()));
        let mut world = World {
            random: StdRng::seed_from_u64(seed),
            members: CLUSTERS.iter().map(|id| Member::enroll(id, &server)).collect(),
            server,
            truth: Truth::default(),
            backups: Vec::new(),
            moments: Vec::new(),
            story: Vec::new(),
        };
        world.apply_files();
        world.catch_up();
        world
    }

    fn now(&self) -> u64 {
        self.server.lock().now
    }

    fn tell(&mut self, event: &str) {
        self.story.push(format!("{}: {event}", self.now() - server::START));
    }

    /// Lets the agents that are present, and the leader, work until they are done.
    fn catch_up(&mut self) {
        for _ in 0..8 {
            let before = self.server.lock().state.index();
            for member in self.members.iter().filter(|it| !it.is_away) {
                member.run_agent();
            }
            let mut server = self.server.lock();
            server.lead();
            if server.state.index() == before {
                return;
            }
        }
        panic!("the agents do not come to rest:\n{}", self.story.join("\n"));
    }
}

fn play(seed: u64) -> Result<(), (Violation, Vec<String>)> {
    let mut world = World::new(seed);
    let outcome = (0..EVENTS).try_for_each(|_| {
        world.next_event()?;
        world.catch_up();
        world.note_moment();
        world.check()
    });
    outcome.and_then(|()| world.check_history()).map_err(|violation| (violation, world.story))
}

#[expect(clippy::disallowed_methods, reason = "a setting of the test")]
fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |number| number.parse().unwrap())
}

#[test]
fn leavers_stay_gone_and_nobody_else_is_kept_out() {
    let first = setting("MUSTER_TEST_FIRST_SEED", 0);
    let seeds = (first..first + setting("MUSTER_TEST_SEEDS", SEEDS)).chain(PINNED_SEEDS);
    let failures = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for half in 0..2 {
            let (seeds, failures) = (seeds.clone(), &failures);
            scope.spawn(move || {
                for seed in seeds.skip(half).step_by(2) {
                    if let Err((violation, story)) = play(seed) {
                        failures.lock().push((story, seed, violation));
                    }
                }
            });
        }
    });

    let mut failures = failures.into_inner();
    failures.sort_by_key(|(story, ..)| story.len());
    let shortest = failures.iter().take(8).map(|(story, seed, violation)| {
        format!("{}\nseed {seed}: {:?}: {}", story.join("\n"), violation.invariant, violation.text)
    });
    let shortest = Vec::from_iter(shortest).join("\n\n");
    let seeds = Vec::from_iter(failures.iter().map(|(_, seed, _)| seed));
    assert!(seeds.is_empty(), "the seeds {seeds:?} fail:\n{shortest}");
}

/// Release 0.13.0 had the first two of these faults.
#[test]
fn the_simulation_detects_each_faulty_rule() {
    let expected = [
        (Mutant::OffboardingForgotten, Invariant::OwnRolesOnly),
        (Mutant::NewIssuerIsEvidence, Invariant::Admitted),
        (Mutant::SuccessorIgnored, Invariant::TrueReports),
    ];
    assert_eq!(expected.map(|(mutant, _)| mutant), Mutant::PEOPLE);
    for (mutant, invariant) in expected {
        activate_mutant(Some(mutant));
        let is_found = (0..100).any(|seed| play(seed).is_err_and(|it| it.0.invariant == invariant));
        activate_mutant(None);
        assert!(is_found, "{mutant:?} is not detected");
    }
}
