//! Runs a core: threads, queues and disk access.
//!
//! ```text
//!  clients, peers, ticks ─▶ inbox ─▶ core ─┬─▶ log writer ──────▶ inbox (persisted)
//!                                          ├─▶ applier ─────────▶ clients, view, inbox (applied)
//!                                          ├─▶ snapshot worker ─▶ inbox, peers
//!                                          └─▶ peers
//! ```
//!
//! The thread that adds an input also executes the core (see `scheduling`); the other parts have
//! their own threads. Batches consist of everything that is queued; there is no batching delay.

mod addresses;
mod applier;
mod exit;
mod inbox;
mod log_writer;
mod metrics;
mod runner;
mod scheduling;
mod shared;
mod snapshot_worker;
mod start;
#[cfg(test)]
mod tests;

pub use exit::{EXIT_REMOVED, ReplicaExit};
pub(crate) use shared::ReplicaShared;
pub(crate) use start::start;

/// Capacity of a job queue; senders block when it is full.
const JOB_QUEUE_CAPACITY: usize = 1024;
