//! Notices a path that loses large packets, as a tunnel with a wrong MTU does.
//!
//! Followers exchange only small messages, so such a fault would stay hidden until one of them leads.
//! Therefore the bulk lane to each peer carries a padded message from time to time (`progress.rs`). If that
//! is lost, TCP delivers nothing after it, and the peer acknowledges only the control lane. A link that
//! is merely slow keeps delivering bytes, so its acknowledgements continue.

use std::sync::atomic::{AtomicU32, Ordering};

use super::Lane;

/// The first acknowledgements on a connection may be those of the handshake, and of a small message
/// before the padded one.
const EARLY_ACKNOWLEDGEMENTS: u64 = 2;
/// There is one a second. The bulk lane needs up to this long to reconnect after an interruption.
const UNMATCHED_ACKNOWLEDGEMENTS_MAX: u32 = 10;

/// Compares the acknowledgements on the two lanes to one peer.
#[derive(Default)]
pub(super) struct LargeMessages {
    /// Those on the control lane since the last one on the bulk lane.
    unmatched: AtomicU32,
}

impl LargeMessages {
    /// `number` counts the acknowledgements of one connection, from 1.
    pub(super) fn note_acknowledgement(&self, lane: Lane, number: u64) {
        if number <= EARLY_ACKNOWLEDGEMENTS {
            return;
        }
        match lane {
            Lane::Control => {
                self.unmatched.fetch_add(1, Ordering::Relaxed);
            }
            Lane::Bulk => self.unmatched.store(0, Ordering::Relaxed),
        }
    }

    pub(super) fn are_lost(&self) -> bool {
        self.unmatched.load(Ordering::Relaxed) >= UNMATCHED_ACKNOWLEDGEMENTS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bulk_lane_that_only_reconnects_does_not_carry_large_messages() {
        let messages = LargeMessages::default();
        for second in 1..=12 {
            assert!(!messages.are_lost(), "after {second} s");
            messages.note_acknowledgement(Lane::Control, second);
            messages.note_acknowledgement(Lane::Bulk, 1 + second % 2);
        }
        assert!(messages.are_lost());

        messages.note_acknowledgement(Lane::Bulk, 3);
        assert!(!messages.are_lost());
    }
}
