//! Gives the commands that Muster shares with pachctl the flags that choose the server.

use clap::{ArgMatches, Args as _, Command, FromArgMatches as _};
use muster_cli::client::connection::{Connection, SERVER_ADDRESS};

const CONNECTING: [&str; 7] =
    ["auth", "connector", "enterprise", "idp", "inspect", "license", "version"];
const OFFLINE: [&str; 5] =
    ["auth logout", "auth use-auth-token", "license inspect", "license issue", "license keygen"];

/// `path` is the name of a command without subcommands, such as `license activate`.
fn applies_to(path: &str) -> bool {
    let top_level = path.split(' ').next().unwrap_or_default();
    CONNECTING.contains(&top_level) && !OFFLINE.contains(&path)
}

pub(crate) fn add(command: Command, path: &str) -> Command {
    let has_them = command.get_arguments().any(|argument| argument.get_id() == SERVER_ADDRESS);
    if has_them || !applies_to(path) {
        return command;
    }

    let is_name_taken =
        command.get_arguments().any(|argument| argument.get_long() == Some("address"));
    let command = Connection::augment_args(command);
    if is_name_taken {
        return command.mut_arg(SERVER_ADDRESS, |address| address.alias(None).long("server"));
    }
    command
}

pub(crate) fn read(mut matches: &ArgMatches) -> Result<Connection, clap::Error> {
    let mut path = Vec::new();
    while let Some((name, inner)) = matches.subcommand() {
        path.push(name);
        matches = inner;
    }
    if applies_to(&path.join(" ")) {
        Connection::from_arg_matches(matches)
    } else {
        Ok(Connection::default())
    }
}
