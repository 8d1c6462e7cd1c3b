//! A seeded model of rollouts and evictions in several Kubernetes clusters. It runs the real rules of the
//! restart lease and of the upgrade check, and asserts:
//!
//! 1. The quorum holds whenever some order within the waits would have kept it.
//! 2. A wrong value breaks the pods of at most one release.
//! 3. Its correction is accepted, unless that would cost the quorum.
//! 4. An upgrade that restarts no pod makes no check time out.
//! 5. The lease ends soon after its rollout, also after a correction that could not take it.
//! 6. A rollout stops no ready pod while it waits for another one.
//! 7. Stale DNS answers and firewalls for new connections delay or halt a rollout, but cost no quorum.
//!
//! Each seed runs with the controllers of Kubernetes before and from 1.37. `MUSTER_TEST_SEEDS=10000` runs more seeds.

mod connections;
mod pod;
mod scenario;
mod world;

use muster_hooks::{Mutant, activate_mutant};

use self::scenario::{Controller, Scenario};
use self::world::{Violation, World};

const SEEDS: u64 = 300;

fn play(seed: u64, controller: Controller) -> Result<(), Violation> {
    connections::play(seed)?;
    World::new(Scenario::of(seed, controller)).run()
}

#[test]
fn taking_turns_never_makes_things_worse() {
    #[expect(clippy::disallowed_methods, reason = "a setting of the test")]
    let seeds = std::env::var("MUSTER_TEST_SEEDS").map_or(SEEDS, |count| count.parse().unwrap());
    std::thread::scope(|scope| {
        for controller in [Controller::HighestFirst, Controller::UnavailableFirst] {
            scope.spawn(move || {
                for seed in 0..seeds {
                    let scenario = Scenario::of(seed, controller);
                    assert_eq!(play(seed, controller), Ok(()), "{scenario:?}");
                }
            });
        }
    });
}

/// Release 0.11.0 had the last of these faults.
#[test]
fn the_model_detects_each_faulty_rule() {
    let expected = [
        (Mutant::RolloutBlocksVoters, Violation::AvoidableOutage),
        (Mutant::OnlyHighestPodCorrected, Violation::CorrectionRefused),
        (Mutant::LeaseLapsesEarly, Violation::SeveralReleasesBroken),
        (Mutant::WaitingVotersOvertaken, Violation::AvoidableOutage),
        (Mutant::ReadyWithoutLinks, Violation::RolloutOutrunsLinks),
    ];
    assert_eq!(expected.map(|(mutant, _)| mutant), Mutant::RESTARTS);
    for (mutant, violation) in expected {
        activate_mutant(Some(mutant));
        let is_detected =
            (0..1000).any(|seed| play(seed, Controller::HighestFirst) == Err(violation));
        activate_mutant(None);
        assert!(is_detected, "{mutant:?}");
    }
}
