//! The server of Muster, an enterprise server for fleets of Pachyderm clusters, and its agent.
#![cfg_attr(
    test,
    expect(clippy::wildcard_enum_match_arm, reason = "a test matches only the expected variant")
)]

pub mod actors;
pub mod agent;
pub mod api;
pub mod audit;
pub mod backup;
pub mod config;
pub mod context;
pub mod fleet;
pub mod identity;
pub mod license;
pub mod net;
pub mod replica;
pub mod runtime;
pub mod secrets;
pub mod serve;
pub mod state;
pub mod web;
