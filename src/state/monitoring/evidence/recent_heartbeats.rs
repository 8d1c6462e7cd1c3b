//! The recent heartbeats of a cluster, including those that did not arrive.

use std::time::Duration;

use super::absence::Absence;
use crate::fleet::Cluster;
use crate::monitoring::Evaluator;
use crate::time::{DurationExt as _, LogTime, TICK};

/// The most absent heartbeats that are shown between two received ones.
const ABSENT_MAX: u64 = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeartbeatResult {
    Received,
    /// Received after the slack.
    Late,
    Missed,
    /// Did not arrive while the group was unavailable.
    Excused,
}

impl Evaluator<'_> {
    /// The last heartbeats of a cluster that were received or expected, newest first.
    pub fn heartbeats(self, cluster: &Cluster, now: LogTime) -> Vec<(LogTime, HeartbeatResult)> {
        if !cluster.has_sent_heartbeat() {
            return Vec::new();
        }

        let absence = self.absence_since(cluster, self.last_heartbeat(cluster));
        let beyond_slack = now - absence.slack() - TICK - absence.last_seen;
        let absent_count = beyond_slack.whole(absence.interval);
        let mut heartbeats = absent(&absence, absent_count);

        // Only the gaps are stored, so each earlier arrival is computed from the next one.
        let mut arrival = self.last_heartbeat(cluster);
        for gap in self.arrivals.of(cluster).gaps_ms() {
            let previous = arrival - Duration::from_millis(gap.into());
            let absence = self.absence_since(cluster, previous);
            let number = nearest_expected(&absence, arrival);
            let deadline = absence.expected_at(number) + absence.slack();
            let result =
                if arrival > deadline { HeartbeatResult::Late } else { HeartbeatResult::Received };

            heartbeats.push((arrival, result));
            heartbeats.extend(absent(&absence, number - 1));
            arrival = previous;
        }

        heartbeats.push((arrival, HeartbeatResult::Received));
        heartbeats
    }
}

/// The number of the heartbeat that was expected closest to an arrival, counted from 1.
fn nearest_expected(absence: &Absence, arrival: LogTime) -> u64 {
    let elapsed = arrival - absence.last_seen;
    (elapsed + absence.interval.divided_by(2)).whole(absence.interval).max(1)
}

/// The last of `number` heartbeats that did not arrive, newest first.
fn absent(absence: &Absence, number: u64) -> Vec<(LogTime, HeartbeatResult)> {
    let shown = (number.saturating_sub(ABSENT_MAX) + 1..=number).rev();
    shown
        .map(|number| {
            let is_excused = absence.is_excused(number);
            let result =
                if is_excused { HeartbeatResult::Excused } else { HeartbeatResult::Missed };
            (absence.expected_at(number), result)
        })
        .collect()
}
