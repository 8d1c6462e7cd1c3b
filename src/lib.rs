//! Muster: an enterprise server for fleets of Pachyderm clusters, its command line and its agent.
#![cfg_attr(
    test,
    expect(clippy::wildcard_enum_match_arm, reason = "a test matches only the expected variant")
)]

pub mod activation;
pub mod actors;
pub mod address;
pub mod agent;
pub mod api;
pub mod audit;
pub mod backup;
pub mod cli;
pub mod client_tls;
pub mod clock;
pub mod config;
pub mod connection_limits;
pub mod data_key;
pub mod dial;
pub mod disaster_recovery;
pub mod entropy;
pub mod escape;
pub mod go_duration;
pub mod heartbeat_metadata;
mod http_client;
pub mod migration;
pub mod oidc_client;
pub mod ops;
mod outbound;
pub mod parse_error;
pub mod protobuf_struct;
pub mod provider;
pub mod rate_limits;
pub mod redact;
pub mod reencryption;
pub mod serve;
pub mod server_certificate;
pub mod sign_in;
pub mod state;
pub mod supervisor;
pub mod telemetry;
pub mod web;
pub mod yaml;
