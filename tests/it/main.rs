//! Integration tests: `muster` processes, their public protocols and the command line.
#![expect(
    clippy::string_slice,
    clippy::as_conversions,
    reason = "a panic or a wrong number only fails a test"
)]

mod api;
mod audit;
mod auth;
mod backup;
mod cli;
mod fleet;
mod group;
mod identity;
mod interface;
mod license;
mod management;
mod migration;
mod project;
mod secrets;
mod serve;
mod support;
