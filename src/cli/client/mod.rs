//! Connections of commands to servers.

mod choice;
pub mod connect;
pub mod connection;
pub(crate) mod dial;
pub mod failures;
pub(crate) mod group_settings;
pub(crate) mod group_wait;
pub mod other_replicas;
mod pachctl_handshake;
pub(crate) mod poll;
pub mod remote;
pub mod target;
