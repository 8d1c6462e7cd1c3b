//! Decides whether a replica may restart.
//!
//! - [`redundancy`] says which voters count, and whether the quorum survives the stop of one.
//! - `own` applies that to this replica, for its probes.
//! - [`turns`] orders the rollouts and the voters that want to stop, with one lease.
//!
//! Other crates only supply the evidence, and store the lease.

mod own;
pub mod redundancy;
pub mod turns;
