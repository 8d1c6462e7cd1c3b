//! The Raft group: members, failures, disks and upgrades.

mod auto_join;
mod broken_links;
mod copies;
mod data_folder;
mod disk_and_clock;
mod failover;
mod finalization;
mod health;
mod link_model;
mod membership;
mod outages;
mod pages;
mod reachability;
mod regions;
mod restart_model;
mod restart_settings;
mod restart_turns;
mod sick_replica;
mod skipped_release;
mod stale_reads;
pub(crate) mod upgrade;
