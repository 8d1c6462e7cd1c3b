//! The recent heartbeats of a cluster, including those that did not arrive.

use crate::fleet::Cluster;
use crate::monitoring::Monitoring;
use crate::monitoring::silence::Silence;
use crate::time::LogTime;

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

impl Monitoring {
    /// The last heartbeats of a cluster that were received or expected, newest first.
    pub fn heartbeats(&self, cluster: &Cluster, now: LogTime) -> Vec<(LogTime, HeartbeatResult)> {
        if cluster.last_heartbeat == LogTime::NEVER {
            return Vec::new();
        }

        let silence = self.silence_since(cluster, cluster.last_heartbeat);
        let silent_us = now.0.saturating_sub(silence.last_seen.0);
        let absent_count = silent_us.saturating_sub(silence.slack() + 1) / silence.interval.max(1);
        let mut heartbeats = absent(&silence, absent_count);

        // Only the gaps are stored, so each earlier arrival is computed from the next one.
        let mut arrival = cluster.last_heartbeat;
        for gap in cluster.health.gaps_ms() {
            let previous = LogTime(arrival.0.saturating_sub(u64::from(gap) * 1000));
            let silence = self.silence_since(cluster, previous);
            let number = nearest_expected(&silence, arrival);
            let deadline = silence.expected_at(number).0.saturating_add(silence.slack());
            let result = if arrival.0 > deadline {
                HeartbeatResult::Late
            } else {
                HeartbeatResult::Received
            };

            heartbeats.push((arrival, result));
            heartbeats.extend(absent(&silence, number - 1));
            arrival = previous;
        }

        heartbeats.push((arrival, HeartbeatResult::Received));
        heartbeats
    }
}

/// The number of the heartbeat that was expected closest to an arrival, counted from 1.
fn nearest_expected(silence: &Silence, arrival: LogTime) -> u64 {
    let interval = silence.interval.max(1);
    let silent_us = arrival.0.saturating_sub(silence.last_seen.0);
    ((silent_us + interval / 2) / interval).max(1)
}

/// The last of `number` heartbeats that did not arrive, newest first.
fn absent(silence: &Silence, number: u64) -> Vec<(LogTime, HeartbeatResult)> {
    let shown = (number.saturating_sub(ABSENT_MAX) + 1..=number).rev();
    shown
        .map(|number| {
            let is_excused = silence.is_excused(number);
            let result =
                if is_excused { HeartbeatResult::Excused } else { HeartbeatResult::Missed };
            (silence.expected_at(number), result)
        })
        .collect()
}
