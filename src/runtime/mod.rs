//! What every task of a process uses: supervision, actor mailboxes, the clock, logs and metrics.

pub mod actor_thread;
pub mod clock;
pub mod mailbox;
pub mod supervisor;
pub mod telemetry;
pub mod watchdog;
