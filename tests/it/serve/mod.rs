//! One process: probes, signals and tasks.

mod expected_auth;
mod ops;
mod reload;
mod replica_problems;
mod systemd;
mod tasks;
