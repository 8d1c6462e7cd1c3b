//! The command line.

mod bench;
mod certificate_renewal;
mod command_line;
mod contexts;
mod debug_bundle;
mod demo;
mod failover;
mod flags;
mod health_checks;
mod help;
mod installation;
mod login;
mod pachctl;
mod pachctl_auth;
mod pachctl_config;
mod pachctl_idp;
mod releases;
mod server_choice;
mod updates;
