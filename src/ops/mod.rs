//! Probes and metrics over plain HTTP. They contain no secrets, and no label with the name of a
//! cluster or user.

mod fleet_gauges;
mod fleet_scan;
mod gauges;
mod group_labels;
mod server;
mod version_counts;

pub use fleet_scan::FleetScanner;
pub use server::{Ops, serve};
