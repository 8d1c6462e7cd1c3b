//! Connections of commands to servers.

mod choice;
pub(crate) mod config;
pub mod connect;
pub mod connection;
pub(crate) mod dial;
pub mod failures;
pub(crate) mod group_wait;
pub mod other_replicas;
mod pachctl_handshake;
pub(crate) mod poll;
pub mod release;
pub mod remote;
pub mod target;

use muster_pachyderm::versionpb_v2::Version;

/// The Pachyderm version whose commands and protocol Muster's client implements.
pub(crate) fn compatible_version() -> Version {
    Version { major: 2, minor: 11, micro: 6, ..Version::default() }
}
