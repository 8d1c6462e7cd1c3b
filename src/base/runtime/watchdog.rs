//! Detects a blocked async runtime.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// After this time without a tick, only a restart helps.
const TICK_AGE_MAX: Duration = Duration::from_secs(30);

/// The time of the last tick. Cheap to clone.
#[derive(Clone, Debug)]
pub struct RuntimeWatchdog(Arc<Mutex<Instant>>);

impl Default for RuntimeWatchdog {
    fn default() -> RuntimeWatchdog {
        RuntimeWatchdog(Arc::new(Mutex::new(Instant::now())))
    }
}

impl RuntimeWatchdog {
    /// Ticks on the current runtime; never returns.
    pub async fn run(self) -> ! {
        let mut interval = tokio::time::interval(TICK_INTERVAL);
        loop {
            interval.tick().await;
            *self.0.lock() = Instant::now();
        }
    }

    pub fn is_live(&self) -> bool {
        self.is_live_at(Instant::now())
    }

    fn is_live_at(&self, now: Instant) -> bool {
        self.tick_age(now) <= TICK_AGE_MAX
    }

    pub fn tick_age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(*self.0.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_runtime_that_runs_nothing_for_half_a_minute_is_not_live() {
        let pulse = RuntimeWatchdog::default();
        assert!(pulse.is_live());
        assert!(!pulse.is_live_at(Instant::now() + TICK_AGE_MAX + TICK_INTERVAL));
    }
}
