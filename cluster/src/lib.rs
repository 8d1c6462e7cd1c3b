//! Raft consensus for Muster: a *group* of *replicas* that replicates one log of opaque commands.
//! Elsewhere a *cluster* is a registered Pachyderm cluster, which this crate does not know.
#![expect(
    clippy::as_conversions,
    reason = "lengths are used as offsets everywhere; lossy casts have lints of their own"
)]

pub mod bootstrap;
pub mod client_sessions;
pub mod copies;
pub mod core;
pub mod disk;
mod driver;
mod durable;
pub mod folder;
pub mod group;
pub mod impairment;
pub mod links;
pub mod log;
pub mod members;
pub mod net;
pub mod offline;
pub mod pending;
#[cfg(test)]
mod recording_machine;
pub mod snapshot;
pub mod stall;
pub mod state_machine;
pub mod types;
