//! The help of the program, which lists the commands by task.

use std::fmt::Write as _;

use clap::Command;

/// The headings of `muster --help`, each with its commands.
pub const COMMAND_GROUPS: [(&str, &[&str]); 8] = [
    ("Run Muster", &["demo", "init", "install", "bundle", "serve", "agent"]),
    (
        "Connect to a server",
        &[
            "login", "logout", "whoami", "token", "connect", "console", "config", "version",
            "inspect",
        ],
    ),
    (
        "License, enroll and monitor clusters",
        &["license", "enterprise", "fleet", "incident", "notification"],
    ),
    ("Manage users and their access", &["user", "directory", "auth", "idp", "audit"]),
    ("Configure with files", &["apply", "diff", "export"]),
    (
        "Operate the replicas",
        &["status", "doctor", "health", "replica", "upgrade", "tls", "data-key"],
    ),
    ("Back up, recover and migrate", &["snapshot", "backup", "restore", "recover", "migrate"]),
    ("Tools", &["bench", "debug", "completion", "man"]),
];

/// clap has only one heading for all subcommands, so the template contains the list itself.
pub(crate) fn template(program: &Command) -> String {
    let width = program.get_subcommands().map(|it| it.get_name().len()).max().unwrap_or(0);
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in COMMAND_GROUPS {
        let _ = writeln!(text, "\n{heading}:");
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            let _ = writeln!(text, "  {:width$}  {}", command.get_name(), summary(command));
        }
    }
    text + "\nOptions:\n{options}\n\nRun `muster help COMMAND` for the details of a command."
}

/// The first sentence of a command's description.
pub(crate) fn summary(command: &Command) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    about.split(". ").next().unwrap_or_default().to_owned()
}
