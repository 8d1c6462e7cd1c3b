//! Lets the replica with the newest disk lead, after all disks were restored.
//!
//! Backup tools copy one volume after the other, so the older disks can be a majority. Their leader
//! would lack entries that the newest disk has as committed, and that replica would have to stop. In
//! normal operation this rule changes nothing, as a candidate without a committed entry cannot win.

use super::Core;

/// The peer campaigns within two election timeouts. If it cannot win, the others must get their turn.
const YIELDED_TIMEOUTS: u64 = 4;

#[derive(Default)]
pub(super) struct LongerLog {
    /// The highest committed index that a peer has reported.
    index: u64,
    yields_until_tick: u64,
}

impl Core {
    pub(super) fn note_longer_log(&mut self, index: u64) {
        if self.node.raft.leader_id == 0 && index > self.longer_log.index {
            let yields_until_tick = self.ticks + YIELDED_TIMEOUTS * self.election_ticks();
            self.longer_log = LongerLog { index, yields_until_tick };
        }
    }

    pub(super) fn yields_to_longer_log(&self) -> bool {
        self.ticks < self.longer_log.yields_until_tick
            && self.node.raft.raft_log.last_index() < self.longer_log.index
    }
}
