//! The license, registered clusters and their heartbeats.

mod agent;
mod clusters;
mod defects;
mod enterprise;
mod id_conflicts;
mod license_server_link;
