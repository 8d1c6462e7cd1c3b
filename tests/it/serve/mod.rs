//! One process: probes, signals and tasks.

mod ops;
mod reload;
mod replica_problems;
mod systemd;
mod tasks;
