//! After an outage of the group, the state still has the regions that were disconnected before it. Evaluated at
//! once, they would page for the length of that outage, even if their replicas have just returned. So the leader
//! first waits for its own report of the replicas, and for the agents' heartbeats.

use std::time::Duration;

use muster_state::LogTime;
use muster_state::monitoring::Monitoring;

const WAIT: Duration = Duration::from_secs(15);
/// Longer than [`WAIT`], which itself counts as an outage.
const OUTAGE_MIN: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct ReturningRegions {
    /// The start of the last long outage.
    outage_start: Option<LogTime>,
    waits_until: LogTime,
}

impl ReturningRegions {
    pub(super) fn are_awaited(&mut self, monitoring: &Monitoring, now: LogTime) -> bool {
        if monitoring.disconnected_regions().next().is_none() {
            return false;
        }
        // The first heartbeat records the outage, and may come before this call.
        let outages = monitoring.outages();
        let recorded = outages.since("", now - WAIT).into_iter().map(|it| (it.start, it.end));
        self.waits_after(recorded.chain([(outages.available_until(), now)]), now)
    }

    fn waits_after(
        &mut self,
        mut gaps: impl Iterator<Item = (LogTime, LogTime)>,
        now: LogTime,
    ) -> bool {
        if let Some((start, _)) = gaps.find(|(start, end)| *end - *start > OUTAGE_MIN)
            && self.outage_start.replace(start) != Some(start)
        {
            self.waits_until = now + WAIT;
        }
        now < self.waits_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_waits_once_after_each_long_outage() {
        let mut regions = ReturningRegions::default();
        let mut waits = |start, now| {
            let [start, now] = [start, now].map(LogTime::from_seconds);
            regions.waits_after([(start, now)].into_iter(), now)
        };
        assert!(!waits(95, 100), "an ordinary change of the leader");
        assert_eq!([waits(100, 220), waits(100, 234), waits(100, 235)], [true, true, false]);
        assert!(!waits(220, 236), "the wait itself");
        assert!(waits(300, 400));
    }
}
