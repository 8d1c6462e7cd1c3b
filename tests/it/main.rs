//! Integration tests: `muster` processes, their public protocols and the command line.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::string_slice,
    clippy::print_stderr,
    clippy::as_conversions,
    clippy::wildcard_enum_match_arm,
    reason = "tests panic on failure and print diagnostics"
)]

mod activations;
mod admin;
mod agent;
mod audit;
mod audit_policy;
mod auth;
mod auth_access;
mod auto_join;
mod backups;
#[cfg(target_os = "linux")]
mod blocked_api;
mod command_line;
mod connections;
mod connector_check;
mod contexts;
mod data_folder;
mod data_key;
mod debug_bundle;
mod defects;
mod disaster_recovery;
mod disk_and_clock;
mod enterprise;
mod environment_secrets;
mod external_login;
mod failover;
mod flags;
mod fleet;
mod fleet_cli;
mod health_checks;
mod id_conflicts;
mod identity;
mod interface;
mod invalid_input;
mod ldap_connector;
mod license;
mod license_server_link;
mod login;
mod membership;
mod migrate_values;
mod migration;
mod module_dependencies;
mod notifications;
mod oidc_connector;
mod ops;
mod pachctl;
mod pachctl_auth;
mod pachctl_config;
mod pachctl_idp;
mod postgres_connection;
mod provider;
mod rate_limits;
mod regions;
mod reload;
mod removed_access;
mod replica_problems;
mod request_limits;
mod requirements;
mod restart_settings;
mod secrets;
mod server_events;
mod stale_reads;
mod streams;
mod support;
mod systemd;
mod tasks;
mod tls;
mod tokens;
mod upgrade;
