//! The command line as a whole: parses the arguments, runs one command and returns its exit code.

mod bool_flags;
mod completion;
pub mod help;
mod man;
mod usage_error;

use std::env;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, CommandFactory as _, Parser, Subcommand};
use muster_cli::client::connect::Invocation;
use muster_cli::environment::Environment;
use muster_cli::output::{self, Failure};
use muster_config::Flags;
use muster_text::go_duration;
use tokio::time::Instant;

pub use self::help::COMMAND_GROUPS;

/// An enterprise server for fleets of Pachyderm clusters, and its command line.
#[derive(Debug, Parser)]
#[command(name = "muster", version, arg_required_else_help = true, help_template = help::template())]
struct Cli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

/// Keeps the global flags apart from those of a command, such as the settings of `serve`.
const CLIENT_OPTIONS: &str = "Options of client commands";

/// Flags that every command accepts. `--verbose`, `--no-color` and `--rpc-timeout` are pachctl's.
#[derive(Debug, Args)]
struct GlobalArgs {
    /// Print more details to standard error.
    #[arg(short, long, global = true, help_heading = CLIENT_OPTIONS)]
    verbose: bool,
    /// Accepted for compatibility: Muster prints no colours.
    #[arg(long, global = true, hide = true)]
    no_color: bool,
    /// Time limit for connecting and all requests together, such as `10s` (0: no limit).
    #[arg(long, global = true, value_name = "DURATION", value_parser = go_duration::parse)]
    #[arg(help_heading = CLIENT_OPTIONS)]
    rpc_timeout: Option<Duration>,
    /// Allow stale reads of the license and the fleet from a replica whose state is at most this
    /// old, such as `10s`. They need no quorum, and the age of the response is printed.
    #[arg(long, global = true, value_name = "DURATION", value_parser = go_duration::parse)]
    #[arg(help_heading = CLIENT_OPTIONS)]
    staleness: Option<Duration>,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Client(Box<muster_cli::Command>),
    /// Run one replica. Every setting can also be given in a file or as a MUSTER_ variable.
    Serve(Flags),
    #[command(flatten)]
    Tool(Box<muster_tools::Command>),
    Completion(completion::Completion),
    Man(man::Man),
}

/// Runs a replica. The binary provides it, so that the command line does not depend on the server.
pub type Serve = fn(Flags) -> Result<(), Failure>;

/// The definitions of all commands and flags.
pub fn definitions() -> clap::Command {
    Cli::command()
}

pub fn main(serve: Serve) -> ExitCode {
    let arguments = bool_flags::normalize(Cli::command, env::args_os().collect());
    let cli = match Cli::try_parse_from(arguments) {
        Ok(cli) => cli,
        Err(error) => {
            let arguments: Vec<String> =
                env::args_os().skip(1).map(|it| it.to_string_lossy().into_owned()).collect();
            return usage_error::report(&error, Cli::command(), &arguments);
        }
    };
    output::report(run(cli, serve))
}

fn run(cli: Cli, serve: Serve) -> Result<(), Failure> {
    let limit = cli.global.rpc_timeout.filter(|limit| !limit.is_zero());
    let invocation = Invocation {
        environment: Environment::from_process(),
        deadline: limit.map(|limit| Instant::now() + limit),
        staleness: cli.global.staleness,
        verbose: cli.global.verbose,
    };
    match cli.command {
        Command::Client(command) => muster_cli::run(*command, invocation),
        Command::Serve(flags) => serve(flags),
        Command::Tool(command) => muster_tools::run(*command, &invocation),
        Command::Completion(command) => completion::run(&command),
        Command::Man(command) => man::run(&command),
    }
}
