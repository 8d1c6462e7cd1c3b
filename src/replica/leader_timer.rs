//! The schedule of jobs that only the leader runs.

use std::time::Duration;

use tokio::time::{Interval, MissedTickBehavior};

use super::Replica;

/// Ticks at an interval while this replica is the leader.
pub(crate) struct LeaderTimer {
    replica: Replica,
    interval: Interval,
}

impl LeaderTimer {
    pub(crate) fn new(replica: Replica, interval: Duration) -> LeaderTimer {
        let mut interval = tokio::time::interval(interval);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        LeaderTimer { replica, interval }
    }

    /// Waits for the next tick at which this replica is the leader.
    pub(crate) async fn tick(&mut self) {
        loop {
            self.interval.tick().await;
            if self.replica.is_leader() {
                return;
            }
        }
    }
}
