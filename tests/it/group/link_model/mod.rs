//! A seeded model of lasting partial partitions, firewalls and stale DNS answers, with restarts and changes
//! of the leader. It runs the real rules of the status and of incidents, computes the truth from its own
//! links, and asserts:
//!
//! 1. "Can lose N" and "survives the loss of region R" never promise more than is true.
//! 2. A broken link has an incident for as long as it lasts, and not afterwards. Nothing else has one.
//! 3. All replicas that reach the leader name the same links, and make the same promises.
//! 4. The choice of a successor knows exactly which members each voter would cut off.
//! 5. Leadership moves to a voter that reaches the most others, and then stays there.
//!
//! `MUSTER_TEST_SEEDS=10000` runs more seeds.

mod network;
mod observers;
mod promises;

use muster_hooks::{Mutant, activate_mutant};

use self::promises::{Violation, play};

const SEEDS: u64 = 200;

#[test]
fn no_single_point_of_failure_goes_unannounced() {
    #[expect(clippy::disallowed_methods, reason = "a setting of the test")]
    let seeds = std::env::var("MUSTER_TEST_SEEDS").map_or(SEEDS, |count| count.parse().unwrap());
    std::thread::scope(|scope| {
        for half in 0..2 {
            scope.spawn(move || {
                for seed in (half..seeds).step_by(2) {
                    assert_eq!(play(seed), Ok(()), "seed {seed}");
                }
            });
        }
    });
}

/// Release 0.10.0 had the first and the third of these faults, and 0.11.0 those from the fifth on.
#[test]
fn the_model_detects_each_faulty_rule() {
    let expected = [
        (Mutant::LinksUnreported, Violation::NoIncident),
        (Mutant::UnknownLinkWorks, Violation::IncidentEndedEarly),
        (Mutant::StatusNotRelayed, Violation::ReplicasDisagree),
        (Mutant::FollowerLinksIgnored, Violation::FalsePromise),
        (Mutant::NewConnectionsUntested, Violation::FalsePromise),
        (Mutant::LeaderKeepsBrokenLink, Violation::VoterLeftCutOff),
    ];
    assert_eq!(expected.map(|(mutant, _)| mutant), Mutant::LINKS);
    for (mutant, violation) in expected {
        activate_mutant(Some(mutant));
        let is_detected = (0..300).any(|seed| play(seed).is_err_and(|(it, _)| it == violation));
        activate_mutant(None);
        assert!(is_detected, "{mutant:?}");
    }
}
