//! `muster migrate …`: migration from Pachyderm's enterprise server.
//!
//! `ServerData` is what a server has, read from its databases or its API. A `Plan` is the list of
//! `Step`s that reproduce it, and of what is left out. Each step is executed on an empty state while
//! the plan is made: so the plan follows the rules of a real group, and that state is the snapshot.

mod api_reader;
mod connector_settings;
mod destination;
mod group_settings;
mod import;
mod plan;
mod plan_format;
mod postgres;
mod server_data;
mod snapshot;
mod sources;
mod state_builder;
mod step;
mod values;

use clap::Subcommand;
use muster_cli::client::connect::Invocation;
use muster_cli::output::Failure;

/// Migrate from Pachyderm's enterprise server.
#[derive(Debug, Subcommand)]
pub(crate) enum Migrate {
    /// Plan a migration from the Postgres databases of Pachyderm's enterprise server. They contain
    /// all secrets. With `--snapshot` or `--import`, execute the plan.
    Database(Box<sources::FromDatabase>),
    /// Plan a migration from the API of Pachyderm's enterprise server, as its administrator. With
    /// `--snapshot` or `--import`, execute the plan. The API does not return the secrets of
    /// clusters.
    Api(Box<sources::FromApi>),
    Values(values::Values),
}

pub(crate) async fn run(command: Migrate, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Migrate::Database(command) => Box::pin(command.run(invocation)).await,
        Migrate::Values(command) => command.run(),
        Migrate::Api(command) => Box::pin(command.run(invocation)).await,
    }
}
