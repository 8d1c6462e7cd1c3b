//! Token buckets in a fixed amount of memory. The time is an argument.
//!
//! Callers have no bucket of their own. Two seeded hashes map each caller to two slots, and a
//! request passes if either slot has capacity. No entry is ever evicted, so an attacker with many
//! addresses cannot reset its own counters, and a caller that shares one slot with an attacker has
//! the other one.

use std::time::Duration;

use muster_system::saturating_cast;

/// Slots per hash row. If attackers exhaust 5 % of them, one in 400 other callers is rejected.
pub(super) const SLOTS: usize = 1 << 15;
/// Hash rows. A caller has one slot in each.
const HASH_ROWS: usize = 2;
/// Trusted callers that are stored, in 512 KiB.
const TRUSTED_MAX: usize = 1 << 16;

/// A burst of `count`, refilled evenly over `span`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// At least 1.
    pub count: u32,
    /// More than 0.
    pub duration: Duration,
}

impl Rate {
    /// The time in which one unit is refilled.
    pub fn interval(self) -> Duration {
        self.duration / self.count.max(1)
    }
}

/// The buckets of one limit. A slot stores the time, in microseconds, at which it is full again.
#[derive(Debug)]
pub(crate) struct Buckets {
    rate: Rate,
    /// Microseconds to refill one unit.
    cost: u64,
    /// Microseconds to refill an empty bucket.
    refill_time: u64,
    full_at: Vec<u64>,
}

impl Buckets {
    pub(crate) fn new(rate: Rate) -> Buckets {
        let refill_time = micros(rate.duration).max(u64::from(rate.count));
        let cost = refill_time / u64::from(rate.count.max(1));
        Buckets { rate, cost, refill_time, full_at: vec![0; HASH_ROWS * SLOTS] }
    }

    pub(crate) fn rate(&self) -> Rate {
        self.rate
    }

    /// Takes one unit. The error is the wait in microseconds until one is available.
    pub(crate) fn take(&mut self, key: u64, now: u64) -> Result<(), u64> {
        self.check(key, now)?;
        self.charge(key, now);
        Ok(())
    }

    /// Like [`Buckets::take`], but only checks.
    pub(crate) fn check(&self, key: u64, now: u64) -> Result<(), u64> {
        let spare = self.refill_time - self.cost;
        let waits = slots(key).map(|slot| {
            let full_at = self.full_at.get(slot).copied().unwrap_or(0);
            full_at.saturating_sub(now.saturating_add(spare))
        });
        match waits.into_iter().min() {
            Some(wait) if wait > 0 => Err(wait),
            _ => Ok(()),
        }
    }

    /// Takes one unit even from an empty bucket, which then stays empty for the refill time of one
    /// unit.
    pub(crate) fn charge(&mut self, key: u64, now: u64) {
        for slot in slots(key) {
            if let Some(full_at) = self.full_at.get_mut(slot) {
                let later = (*full_at).max(now).saturating_add(self.cost);
                *full_at = later.min(now.saturating_add(self.refill_time));
            }
        }
    }

    /// Returns a unit that was taken.
    pub(crate) fn refund(&mut self, key: u64) {
        for slot in slots(key) {
            if let Some(full_at) = self.full_at.get_mut(slot) {
                *full_at = full_at.saturating_sub(self.cost);
            }
        }
    }
}

/// The slot of a key in each row, from different bits of the key.
fn slots(key: u64) -> [usize; HASH_ROWS] {
    let of = |bits: u64| usize::try_from(bits).unwrap_or(0) % SLOTS;
    [of(key & 0xffff_ffff), SLOTS + of(key >> 32)]
}

fn micros(span: Duration) -> u64 {
    saturating_cast::<u64>(span.as_micros())
}

/// Callers whose credentials were valid before. A table of fixed size, in which a new entry may
/// replace another one.
#[derive(Debug)]
pub struct TrustedCallers {
    keys: Vec<u64>,
}

impl TrustedCallers {
    pub(crate) fn new() -> TrustedCallers {
        TrustedCallers { keys: vec![0; TRUSTED_MAX] }
    }

    pub fn contains(&self, key: u64) -> bool {
        self.keys.get(index(key)) == Some(&key)
    }

    pub fn insert(&mut self, key: u64) {
        if let Some(held) = self.keys.get_mut(index(key)) {
            *held = key;
        }
    }

    pub fn remove(&mut self, key: u64) {
        if let Some(held) = self.keys.get_mut(index(key)).filter(|held| **held == key) {
            *held = 0;
        }
    }
}

fn index(key: u64) -> usize {
    // Two bytes index `TRUSTED_MAX` entries.
    let [low, high, ..] = key.to_le_bytes();
    usize::from(u16::from_le_bytes([low, high]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    fn ten_per_minute() -> Buckets {
        Buckets::new(Rate { count: 10, duration: Duration::from_mins(1) })
    }

    /// A key that shares no slot with the other keys of these tests.
    fn key(number: u64) -> u64 {
        number << 32 | number
    }

    #[test]
    fn a_burst_passes_and_then_one_request_per_refill() {
        let mut buckets = ten_per_minute();
        let now = 77 * SECOND;
        for _ in 0..10 {
            buckets.take(key(1), now).unwrap();
        }
        assert_eq!(buckets.take(key(1), now), Err(6 * SECOND));
        assert_eq!(buckets.take(key(1), now + SECOND), Err(5 * SECOND));
        buckets.take(key(1), now + 6 * SECOND).unwrap();
        assert_eq!(buckets.take(key(1), now + 6 * SECOND), Err(6 * SECOND));
        buckets.take(key(2), now).unwrap();
    }

    #[test]
    fn a_bucket_refills_up_to_its_capacity() {
        let mut buckets = ten_per_minute();
        for later in [0, 60 * SECOND, 3600 * SECOND] {
            let passed = (0..50).filter(|_| buckets.take(key(1), later).is_ok()).count();
            assert_eq!(passed, 10, "after {later}");
        }
    }

    #[test]
    fn checks_are_free_and_refunds_restore_capacity() {
        let mut buckets = ten_per_minute();
        for _ in 0..9 {
            buckets.take(key(1), 0).unwrap();
        }
        for _ in 0..5 {
            buckets.check(key(1), 0).unwrap();
            buckets.take(key(1), 0).unwrap();
            buckets.check(key(1), 0).unwrap_err();
            buckets.refund(key(1));
        }
        for _ in 0..30 {
            buckets.refund(key(1));
        }
        let passed = (0..50).filter(|_| buckets.take(key(1), 90 * SECOND).is_ok()).count();
        assert_eq!(passed, 10, "a bucket never exceeds its capacity");
    }

    #[test]
    fn charges_beyond_zero_do_not_extend_the_wait() {
        let mut buckets = ten_per_minute();
        for _ in 0..1000 {
            buckets.charge(key(1), 0);
        }
        assert_eq!(buckets.check(key(1), 0), Err(6 * SECOND));
        buckets.check(key(1), 6 * SECOND).unwrap();
    }

    #[test]
    fn a_caller_that_shares_one_slot_with_an_attacker_passes() {
        let mut buckets = ten_per_minute();
        for _ in 0..100 {
            buckets.charge(key(1), 0);
        }
        buckets.take(2 << 32 | 1, 0).unwrap();
        buckets.take(1 << 32 | 2, 0).unwrap();
    }

    #[test]
    fn many_addresses_reset_no_counter_and_use_no_memory() {
        let mut buckets = ten_per_minute();
        for _ in 0..10 {
            buckets.take(key(1), 0).unwrap();
        }
        let before = buckets.full_at.capacity();
        for other in 0..200_000_u64 {
            let spread = other.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            buckets.charge(spread, 0);
        }
        buckets.take(key(1), 0).unwrap_err();
        assert_eq!(buckets.full_at.capacity(), before);
    }

    #[test]
    fn rates_are_capped_at_one_per_microsecond() {
        let mut buckets =
            Buckets::new(Rate { count: u32::MAX, duration: Duration::from_micros(1) });
        buckets.take(key(1), 0).unwrap();
        buckets.check(key(1), 0).unwrap();
    }

    #[test]
    fn callers_are_trusted_until_they_fail() {
        let mut known = TrustedCallers::new();
        assert!(!known.contains(5));
        known.insert(5);
        assert!(known.contains(5));
        assert!(!known.contains(5 + (1 << 16)), "another key in the same entry is not known");
        known.remove(5 + (1 << 16));
        assert!(known.contains(5));
        known.remove(5);
        assert!(!known.contains(5));
    }
}
