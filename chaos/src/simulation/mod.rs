//! The simulated group in virtual time: replicas, disks, network, clocks, and the plan made from a
//! seed.

pub(crate) mod applier;
pub(crate) mod clocks;
mod connections;
pub(crate) mod disk;
#[cfg(test)]
mod disk_tests;
mod disk_watch;
mod driver;
pub(crate) mod event_queue;
pub(crate) mod hash;
pub(crate) mod lifecycle;
mod log_writer;
mod membership;
pub(crate) mod network;
pub(crate) mod plan;
pub(crate) mod regions;
mod relays;
pub(crate) mod replica;
pub(crate) mod simulator;
mod snapshot_folder;
mod snapshots;
mod trace;
