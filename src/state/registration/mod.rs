//! The commands of the license server. They register clusters and the server itself, and accept
//! their heartbeats. Each of them concerns several other subjects.

pub(crate) mod accept_heartbeats;
mod attributes;
pub(crate) mod clusters;
mod enrollment;
mod enterprise;
mod license;
mod license_server_link;
mod new_secrets;
mod own_entry;
mod refused_clusters;
