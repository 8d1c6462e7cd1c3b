//! The definitions of the command line.

use clap::Command;

/// All commands with their names, such as `muster cluster list`.
pub(crate) fn commands() -> Vec<(String, Command)> {
    let mut program = muster_tools::program::definitions().disable_help_subcommand(true);
    program.build();
    let mut commands = Vec::new();
    let mut pending = vec![(program.get_name().to_owned(), program)];
    while let Some((name, command)) = pending.pop() {
        let named = |it: &Command| (format!("{name} {}", it.get_name()), it.clone());
        pending.extend(command.get_subcommands().map(named));
        commands.push((name, command));
    }
    commands
}
