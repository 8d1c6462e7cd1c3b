//! The recent heartbeats of a cluster, including those that did not arrive.

use crate::fleet::Cluster;
use crate::monitoring::Monitoring;
use crate::monitoring::silence::Silence;
use crate::time::LogTime;

/// Shown heartbeats that did not arrive between two that did.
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
        let since = |last_heartbeat: LogTime| self.silence_since(cluster, last_heartbeat);
        let mut time = cluster.last_heartbeat;
        let silence = since(time);
        let passed = now.0.saturating_sub(silence.last_seen.0).saturating_sub(silence.slack() + 1);
        let mut heartbeats = absent(&silence, passed / silence.interval.max(1));
        for gap in cluster.health.gaps_ms() {
            let previous = LogTime(time.0.saturating_sub(u64::from(gap) * 1000));
            let silence = since(previous);
            let interval = silence.interval.max(1);
            let passed = time.0.saturating_sub(silence.last_seen.0);
            let number = (passed + interval / 2) / interval;
            let expected = silence.expected_at(number.max(1)).0.saturating_add(silence.slack());
            let result =
                if time.0 > expected { HeartbeatResult::Late } else { HeartbeatResult::Received };
            heartbeats.push((time, result));
            heartbeats.extend(absent(&silence, number.saturating_sub(1)));
            time = previous;
        }
        heartbeats.push((time, HeartbeatResult::Received));
        heartbeats
    }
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
