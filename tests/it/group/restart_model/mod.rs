//! A seeded model of rollouts and evictions in several Kubernetes clusters. It runs the real rules of the
//! restart lease and of the upgrade check, and asserts:
//!
//! 1. The quorum holds whenever some order within the waits would have kept it.
//! 2. A wrong value breaks the pods of at most one release.
//! 3. Its correction is accepted, unless that would cost the quorum.
//! 4. An upgrade that restarts no pod makes no check time out.
//! 5. The lease ends soon after its rollout, also after a correction that could not take it.
//!
//! `MUSTER_TEST_SEEDS=10000` runs more seeds.

mod pod;
mod scenario;
mod world;

use muster_hooks::{Mutant, activate_mutant};

use self::scenario::Scenario;
use self::world::{Violation, World};

const SEEDS: u64 = 300;

fn play(seed: u64) -> Result<(), Violation> {
    World::new(Scenario::of(seed)).run()
}

#[test]
fn taking_turns_never_makes_things_worse() {
    #[expect(clippy::disallowed_methods, reason = "a setting of the test")]
    let seeds = std::env::var("MUSTER_TEST_SEEDS").map_or(SEEDS, |count| count.parse().unwrap());
    std::thread::scope(|scope| {
        for half in 0..2 {
            scope.spawn(move || {
                for seed in (half..seeds).step_by(2) {
                    assert_eq!(play(seed), Ok(()), "seed {seed}: {:?}", Scenario::of(seed));
                }
            });
        }
    });
}

#[test]
fn the_model_detects_each_faulty_rule() {
    let expected = [
        (Mutant::RolloutBlocksVoters, Violation::AvoidableOutage),
        (Mutant::OnlyHighestPodCorrected, Violation::CorrectionRefused),
        (Mutant::LeaseLapsesEarly, Violation::SeveralReleasesBroken),
        (Mutant::WaitingVotersOvertaken, Violation::AvoidableOutage),
    ];
    assert_eq!(expected.map(|(mutant, _)| mutant), Mutant::RESTARTS);
    for (mutant, violation) in expected {
        activate_mutant(Some(mutant));
        let is_detected = (0..1000).any(|seed| play(seed) == Err(violation));
        activate_mutant(None);
        assert!(is_detected, "{mutant:?}");
    }
}
