//! `muster migrate …`: from Pachyderm's enterprise server to Muster.

mod values;

use clap::Subcommand;

use super::output::Failure;

/// Migrate from Pachyderm's enterprise server.
#[derive(Debug, Subcommand)]
pub(super) enum Migrate {
    Values(values::Values),
}

pub(super) fn run(command: &Migrate) -> Result<(), Failure> {
    match command {
        Migrate::Values(command) => command.run(),
    }
}
