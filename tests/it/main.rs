//! Integration tests: `muster` processes, their public protocols and the command line.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::string_slice,
    clippy::print_stderr,
    clippy::as_conversions,
    reason = "tests panic on failure and print diagnostics"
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
