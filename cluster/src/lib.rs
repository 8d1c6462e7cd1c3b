//! Raft consensus for Muster: a *group* of *replicas* that replicates one log of opaque commands.
//! Elsewhere a *cluster* is a registered Pachyderm cluster, which this crate does not know.
//!
//! As Raft requires, votes and entries are synced before they are acknowledged. A leader sends
//! entries earlier, but only once its term is synced. Muster adds these rules:
//!
//! - At the start, the last block of the log is written and synced again. The last write of a
//!   killed process may not have been synced.
//! - After a failed write or sync, the log accepts nothing until it is reopened. The content of the
//!   disk is unknown.
//! - A snapshot is synced, read back and renamed before the log is compacted. The log is the only
//!   other copy.
//! - At the start, a snapshot that is newer than the log replaces the log. The process may have
//!   crashed between storing a received snapshot and resetting the log.
//! - An incarnation is higher than any that the group has seen, and is stored before its first request
//!   is sent. A process must never get responses to its predecessor's requests.
//! - The log is created before the identity. A directory with an identity but no log is then known
//!   to be damaged.
//! - The initial members store the IDs of their disks before the group starts. A replica that has
//!   lost its disk may have voted, so it must be detected and join under a new ID.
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
