//! Random numbers from a seed. Each area has its own named stream, so that an additional draw in
//! one area does not change the others. Stream names and the order of draws are part of what a seed
//! means: changing them invalidates all known seeds.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use sha2::{Digest, Sha256};

#[derive(Clone, Debug)]
pub(crate) struct SeededRng {
    generator: ChaCha8Rng,
}

impl SeededRng {
    pub(crate) fn stream(seed: u64, name: &str) -> Self {
        let mut hasher = Sha256::new();
        hasher.update(seed.to_be_bytes());
        hasher.update(name.as_bytes());
        Self { generator: ChaCha8Rng::from_seed(hasher.finalize().into()) }
    }

    /// A number in `low..=high`; `low` if the range is empty.
    pub(crate) fn between(&mut self, low: u64, high: u64) -> u64 {
        if high <= low { low } else { self.generator.random_range(low..=high) }
    }

    /// A number in `0..bound`; 0 if `bound` is 0.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.between(0, bound.saturating_sub(1))
    }

    /// An index into a list of `len` elements.
    pub(crate) fn index(&mut self, len: usize) -> usize {
        if len < 2 { 0 } else { self.generator.random_range(0..len) }
    }

    /// True with a probability of `permille` / 1000.
    pub(crate) fn permille(&mut self, permille: u64) -> bool {
        permille > 0 && self.below(1000) < permille
    }

    /// True with a probability of one half.
    pub(crate) fn coin(&mut self) -> bool {
        self.generator.random()
    }

    pub(crate) fn pick<T: Copy>(&mut self, things: &[T]) -> Option<T> {
        things.get(self.index(things.len())).copied()
    }

    pub(crate) fn shuffle<T>(&mut self, things: &mut [T]) {
        for last in (1..things.len()).rev() {
            things.swap(last, self.index(last + 1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_of_one_seed_differ_and_repeat() {
        let draw = |name| SeededRng::stream(7, name).between(0, u64::MAX);
        assert_eq!(draw("disk"), draw("disk"));
        assert_ne!(draw("disk"), draw("network"));
        assert_ne!(draw("disk"), SeededRng::stream(8, "disk").between(0, u64::MAX));
    }

    #[test]
    fn empty_ranges_return_their_lower_bound() {
        let mut rng = SeededRng::stream(1, "x");
        assert_eq!(rng.between(5, 3), 5);
        assert_eq!(rng.below(0), 0);
        assert!(!rng.permille(0));
        assert!(rng.permille(1000));
    }
}
