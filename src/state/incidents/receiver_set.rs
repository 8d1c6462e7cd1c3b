//! Sets of the receivers of notifications, as the updates of incidents store them.

use muster_log::ReceiverRecord;

/// Each receiver has one bit, whose position is the receiver's `slot`, counted from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReceiverSet(pub(super) u64);

impl ReceiverSet {
    /// Only this receiver. The set is empty until the receiver gets its slot with the next incident.
    pub fn of(receiver: &ReceiverRecord) -> ReceiverSet {
        let bit = receiver.slot.checked_sub(1).and_then(|shift| 1_u64.checked_shl(shift));
        ReceiverSet(bit.unwrap_or(0))
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn overlaps(self, other: ReceiverSet) -> bool {
        !self.intersection(other).is_empty()
    }

    #[must_use]
    pub fn with(self, other: ReceiverSet) -> ReceiverSet {
        ReceiverSet(self.0 | other.0)
    }

    #[must_use]
    pub fn without(self, other: ReceiverSet) -> ReceiverSet {
        ReceiverSet(self.0 & !other.0)
    }

    #[must_use]
    pub fn intersection(self, other: ReceiverSet) -> ReceiverSet {
        ReceiverSet(self.0 & other.0)
    }

    /// Each receiver as a set of its own.
    pub(super) fn each(self) -> impl Iterator<Item = ReceiverSet> {
        (0..u64::BITS).map(|shift| ReceiverSet(1 << shift)).filter(move |one| self.overlaps(*one))
    }

    /// The lowest slot that no receiver of this set has.
    pub(crate) fn free_slot(self) -> u32 {
        self.0.trailing_ones() + 1
    }
}

impl FromIterator<ReceiverSet> for ReceiverSet {
    fn from_iter<I: IntoIterator<Item = ReceiverSet>>(sets: I) -> ReceiverSet {
        sets.into_iter().fold(ReceiverSet::default(), ReceiverSet::with)
    }
}
