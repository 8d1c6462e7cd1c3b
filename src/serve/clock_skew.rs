//! Monitors the difference between this machine's clock and the group's time.

use std::time::Duration;

use muster_replica::Replica;
use muster_replica::health::CLOCK_SKEW_MAX_MS;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Checks regularly; never returns.
pub(super) async fn watch(replica: Replica) -> ! {
    let mut every = tokio::time::interval(CHECK_INTERVAL);
    let mut was_off = false;
    let mut had_unaccepted_clock = false;
    loop {
        every.tick().await;
        let ahead = replica.clock_ahead();
        metrics::gauge!("muster_clock_skew_seconds").set(seconds_behind(ahead));

        let is_off = ahead.abs() > CLOCK_SKEW_MAX_MS;
        if is_off && !was_off {
            tracing::error!(
                seconds_ahead = ahead / 1000,
                "this machine's clock differs from the group's time, by which licenses and tokens \
                 expire: correct the clock"
            );
        } else if was_off && !is_off {
            tracing::info!("clock offset is back within bounds");
        }
        was_off = is_off;

        let unaccepted_clock = replica.unaccepted_clock();
        if !had_unaccepted_clock && let Some(clock) = unaccepted_clock.as_ref() {
            tracing::error!(
                %clock,
                "the clocks of the voters are more than a week ahead of the group's time, which \
                 was not advanced: if they are correct, run muster replica configure \
                 --accept-clock TIME with a time shortly after theirs"
            );
        }
        had_unaccepted_clock = unaccepted_clock.is_some();
    }
}

/// The seconds by which this machine's clock is behind the group's time; 0 if it is not.
fn seconds_behind(ahead_ms: i64) -> f64 {
    let behind = u64::try_from(ahead_ms.saturating_neg()).unwrap_or(0);
    Duration::from_millis(behind).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gauge_shows_the_lag_of_this_machines_clock() {
        assert!(seconds_behind(3_000).abs() < f64::EPSILON);
        assert!((seconds_behind(-3_500) - 3.5).abs() < f64::EPSILON);
    }
}
