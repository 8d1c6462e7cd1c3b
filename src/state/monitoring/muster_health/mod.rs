//! The health of Muster itself: its outages, replicas, certificates and license.

mod availability;
pub mod certificates;
pub(crate) mod disconnection;
pub mod group;
pub(crate) mod members;
pub mod own_outages;
pub(super) mod own_timeline;
pub(super) mod replica_problems;
pub mod server_events;
