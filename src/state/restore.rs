//! The first state of a new group: restored from a snapshot, or recovered from the only surviving
//! replica of a group that lost its quorum.

use std::time::Duration;

use muster_log::RestoreCause;

use crate::State;
use crate::level::Feature;
use crate::time::LogTime;

/// Added to the log index, so that no client of the previous group sees a smaller index than
/// before, even if that group was ahead of the snapshot. A year at 1,000 entries per second.
pub const INDEX_MARGIN: u64 = 1 << 35;

/// Added to the later of the snapshot's time and the clock: the clocks of the previous group may
/// have been ahead of this one.
pub const TIME_MARGIN: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub struct RestoreOptions {
    pub cause: RestoreCause,
    /// First log index of the new group; greater than the state's own.
    pub index: u64,
    pub now: LogTime,
    /// Delete all tokens except root's. Otherwise tokens that were revoked after the snapshot are
    /// valid again.
    pub drop_tokens: bool,
}

impl State {
    /// Makes this the first state of a new group and starts the quarantine. Time only moves
    /// forward, so expired tokens and licenses stay expired.
    pub fn restore(&mut self, options: RestoreOptions) {
        let backup = self.time;
        let later = self.time.max(options.now);
        self.index = self.index.max(options.index);
        self.time = later + TIME_MARGIN;
        if options.drop_tokens {
            self.auth.delete_sessions();
            self.identity.delete_sessions();
            self.management.enrollment_tokens.retain(|_| false);
        }
        self.restart_lease = None;
        self.note_lost_id_tokens();
        self.record_discarded_time(backup);
        self.quarantine.start(options.cause, self.time);
    }

    /// The accounts do not know the ID tokens that were issued in the lost time.
    pub(crate) fn note_lost_id_tokens(&mut self) {
        if !self.has(Feature::ClusterKeys) {
            return self.note_lost_id_tokens_at_level_4();
        }

        self.identity.cluster_keys.note_unrecorded_tokens(self.time);
    }
}
