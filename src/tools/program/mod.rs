//! The command line as a whole: parses the arguments, runs one command and returns its exit code.

mod bool_flags;
mod completion;
mod examples;
mod flag_synonyms;
pub mod help;
mod leading_flags;
mod man;
mod runbook;
mod server_flags;
mod suggestions;
mod usage_error;
mod verb_synonyms;

use std::env;
use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use muster_cli::client::connect::Invocation;
use muster_cli::client::connection::Connection;
use muster_cli::environment::Environment;
use muster_cli::output::{self, Failure};
use muster_config::Flags;
use muster_text::go_duration;
use tokio::time::Instant;

pub use self::help::COMMAND_GROUPS;

/// An enterprise server for fleets of Pachyderm clusters, and its command line.
#[derive(Debug, Parser)]
#[command(name = "muster", version, arg_required_else_help = true)]
struct Cli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

/// Keeps the global flags apart from a command's flags, such as the settings of `serve`.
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
    #[arg(hide_short_help = true, help_heading = CLIENT_OPTIONS)]
    rpc_timeout: Option<Duration>,
    /// Allow stale reads of the license and the fleet from a replica whose state is at most this
    /// old, such as `10s`. They need no quorum, and the age of the response is printed.
    #[arg(long, global = true, value_name = "DURATION", value_parser = go_duration::parse)]
    #[arg(hide_short_help = true, help_heading = CLIENT_OPTIONS)]
    staleness: Option<Duration>,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Client(Box<muster_cli::Command>),
    /// Run one replica. Every setting can also be given in a file or as a MUSTER_ variable.
    Serve(Flags),
    #[command(flatten)]
    Tool(Box<crate::Command>),
    Completion(completion::Completion),
    Man(man::Man),
    #[command(alias = "runbooks")]
    Runbook(runbook::Runbook),
}

/// Runs a replica. The binary provides it, so that the command line does not depend on the server.
pub type Serve = fn(Flags) -> Result<(), Failure>;

/// The definitions of all commands and flags.
pub fn definitions() -> clap::Command {
    let program = change_leaves(Cli::command(), "", |command, path| {
        let command = flag_synonyms::add(server_flags::add(command, path), path);
        verb_synonyms::accept_yes(command, path)
    });
    let program = help::add_topic(change_leaves(verb_synonyms::add(program), "", examples::add));
    let template = help::template(&program);
    program.help_template(template)
}

/// Adds what is defined for many commands in one place.
fn change_leaves(
    command: clap::Command,
    path: &str,
    change: fn(clap::Command, &str) -> clap::Command,
) -> clap::Command {
    if !command.has_subcommands() {
        return change(command, path);
    }
    command.mut_subcommands(|inner| {
        let path = format!("{path} {inner}");
        change_leaves(inner, path.trim_start(), change)
    })
}

fn parse(program: clap::Command, words: Vec<OsString>) -> Result<(Cli, Connection), clap::Error> {
    let words = bool_flags::normalize(definitions, runbook::without_help(words));
    let matches = program.try_get_matches_from(words)?;
    Ok((Cli::from_arg_matches(&matches)?, server_flags::read(&matches)?))
}

pub fn main(serve: Serve) -> ExitCode {
    let program = definitions();
    let words = leading_flags::move_behind_command(&program, env::args_os().collect());
    let arguments: Vec<String> =
        words.iter().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();

    match parse(program, words) {
        Ok((cli, connection)) => output::report(run(cli, connection, serve)),
        Err(error) => usage_error::report(error, definitions(), &arguments),
    }
}

fn run(cli: Cli, connection: Connection, serve: Serve) -> Result<(), Failure> {
    let limit = cli.global.rpc_timeout.filter(|limit| !limit.is_zero());
    let invocation = Invocation {
        environment: Environment::from_process(),
        deadline: limit.map(|limit| Instant::now() + limit),
        staleness: cli.global.staleness,
        verbose: cli.global.verbose,
        connection,
    };
    match cli.command {
        Command::Client(command) => muster_cli::run(*command, invocation),
        Command::Serve(flags) => serve(flags),
        Command::Tool(command) => crate::run(*command, &invocation),
        Command::Completion(command) => completion::run(&command),
        Command::Man(command) => man::run(&command),
        Command::Runbook(command) => runbook::run(&command),
    }
}
