//! Connections of commands to servers.

pub(crate) mod connect;
pub(crate) mod failures;
pub(crate) mod group_settings;
pub(crate) mod group_wait;
pub(crate) mod other_replicas;
pub(crate) mod poll;
pub(crate) mod remote;
pub(crate) mod target;
