//! Connections of commands to servers.

pub mod connect;
pub mod failures;
pub(crate) mod group_settings;
pub(crate) mod group_wait;
pub mod other_replicas;
pub(crate) mod poll;
pub mod remote;
pub mod target;
