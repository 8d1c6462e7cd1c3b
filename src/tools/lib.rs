//! The commands that do more than call a server: they run other processes, generate load, or work
//! on stored data. [`program`] joins them with all other commands.

mod agent;
mod backup;
mod bench;
mod debug;
mod demo;
mod migrate;
pub mod program;
mod recover;
mod snapshot;

use clap::Subcommand;
use muster_cli::block_on;
use muster_cli::client::connect::Invocation;
use muster_cli::output::Failure;

#[derive(Debug, Subcommand)]
enum Command {
    Demo(demo::Demo),
    Agent(Box<agent::AgentArgs>),
    #[command(subcommand)]
    Snapshot(snapshot::Snapshot),
    #[command(subcommand)]
    Backup(backup::Backup),
    #[command(subcommand)]
    Migrate(migrate::Migrate),
    #[command(subcommand)]
    Recover(recover::Recover),
    #[command(subcommand)]
    Bench(bench::Bench),
    #[command(subcommand)]
    Debug(debug::DebugCommand),
}

fn run(command: Command, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Command::Demo(command) => demo::run(&command, invocation),
        Command::Agent(command) => block_on(agent::run(*command, invocation)),
        Command::Snapshot(command) => block_on(snapshot::run(command, invocation)),
        Command::Backup(command) => block_on(backup::run(command, invocation)),
        Command::Migrate(command) => block_on(migrate::run(command, invocation)),
        Command::Recover(command) => recover::run(command),
        Command::Bench(command) => bench::run(&command),
        Command::Debug(command) => block_on(debug::run(command, invocation)),
    }
}
