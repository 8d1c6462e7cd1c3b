//! What happens in one run of the model. All times are seconds.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Revision {
    Old,
    New,
    Wrong,
}

/// What the wrong value does to a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Breakage {
    NeverStarts,
    VotesButIsUnready,
}

/// How Kubernetes chooses the pods that it updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Controller {
    /// Up to 1.36: the highest outdated pod, once all above it are available.
    HighestFirst,
    /// From 1.37: all outdated pods that are unavailable; otherwise the highest one, once all are available.
    UnavailableFirst,
}

#[derive(Debug)]
pub(super) struct Scenario {
    pub(super) seed: u64,
    pub(super) controller: Controller,
    /// The number of voters in each release.
    pub(super) layout: &'static [usize],
    /// It is synced to all releases at about the same time.
    pub(super) update: Revision,
    /// The wrong value breaks this pod of each release, or the highest one of a smaller release.
    pub(super) broken_ordinal: usize,
    pub(super) breakage: Breakage,
    pub(super) corrected_at: u64,
    pub(super) correction: Revision,
    /// Further hooks and sync waves, between a check and the update of its `StatefulSet`.
    pub(super) hook_time: u64,
    /// From the exit of a pod to the start of its successor.
    pub(super) scheduling_time: u64,
    /// From the start of a pod until it votes and is ready.
    pub(super) start_time: u64,
    /// When, and in which release.
    pub(super) evictions: Vec<(u64, usize)>,
}

impl Scenario {
    pub(super) fn of(seed: u64, controller: Controller) -> Scenario {
        let rng = &mut StdRng::seed_from_u64(seed);
        let layouts: [&[usize]; 6] =
            [&[3], &[1, 1, 1], &[2, 2, 1], &[2, 2, 1], &[2, 2, 1], &[3, 3, 3]];
        let layout = *layouts.choose(rng).unwrap();

        // A change of the node pools drains nodes in all regions within a short time.
        let mut evictions = Vec::new();
        for _ in 0..rng.random_range(0..=3) {
            let start = rng.random_range(0..900);
            for release in 0..layout.len() {
                if rng.random_bool(0.8) {
                    evictions.push((start + rng.random_range(0..60), release));
                }
            }
        }

        Scenario {
            seed,
            controller,
            layout,
            update: *[Revision::Old, Revision::New, Revision::Wrong, Revision::Wrong]
                .choose(rng)
                .unwrap(),
            broken_ordinal: rng.random_range(0..3),
            breakage: *[Breakage::NeverStarts, Breakage::VotesButIsUnready].choose(rng).unwrap(),
            corrected_at: rng.random_range(100..1200),
            correction: *[Revision::Old, Revision::New].choose(rng).unwrap(),
            hook_time: *[0, 4, 40, 70, 300].choose(rng).unwrap(),
            scheduling_time: rng.random_range(2..30),
            start_time: *[2, 10, 40, 70, 150].choose(rng).unwrap(),
            evictions,
        }
    }
}
