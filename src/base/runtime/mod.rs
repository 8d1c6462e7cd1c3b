//! What every task of a process uses: supervision, retries, the clock, logs and metrics.

pub mod backoff;
pub mod clock;
pub mod supervisor;
pub mod telemetry;
pub mod watchdog;
