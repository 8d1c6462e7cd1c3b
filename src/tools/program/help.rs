//! The help of the program, which lists the commands by task.

use std::fmt::Write as _;

use clap::Command;

/// The top-level commands that Muster shares with pachctl.
pub(super) const PACHCTL_COMMANDS: [&str; 8] =
    ["auth", "config", "connect", "enterprise", "idp", "inspect", "license", "version"];

const TOPIC: &str = "pachctl";

/// The headings of the reference, each with its commands. `muster --help` describes the commands of the
/// first three, and only names those of the next four.
pub const COMMAND_GROUPS: [(&str, &[&str]); 8] = [
    ("Monitor clusters", &["status", "cluster", "incident", "silence", "receiver", "console"]),
    ("Manage access", &["user", "policy", "access", "connector", "directory", "audit"]),
    (
        "Operate Muster",
        &["demo", "login", "doctor", "apply", "license", "backup", "replica", "upgrade"],
    ),
    (
        "Install",
        &[
            "init",
            "install",
            "install-secrets",
            "bundle",
            "serve",
            "agent",
            "tls",
            "data-key",
            "health",
        ],
    ),
    ("Recover", &["snapshot", "restore", "recover", "migrate", "runbook"]),
    ("Scripts", &["diff", "export", "token", "whoami", "logout"]),
    ("Tools", &["bench", "debug", "completion", "man"]),
    (
        "Commands of pachctl",
        &[TOPIC, "auth", "config", "connect", "enterprise", "idp", "inspect", "version"],
    ),
];

const FOOTER: &str = "
Options: -v, --verbose  --rpc-timeout DURATION  --staleness DURATION  -V, --version

Most commands have the verbs list, describe, create, update and delete.
Grant a role at Muster itself:  muster auth set enterprise ROLE PRINCIPAL
Create the token of a robot:    muster auth get-robot-token NAME --enterprise
Run `muster help COMMAND` for the details of a command, and `muster help pachctl`
for contexts, tokens, OIDC clients and the other commands shared with pachctl.";

/// clap has only one heading for all subcommands, so the template contains the list itself.
pub(crate) fn template(program: &Command) -> String {
    let [monitor, access, operate, others @ .., _] = COMMAND_GROUPS;
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in [monitor, access, operate] {
        let _ = write!(text, "\n{heading}:\n{}", described(program, names));
    }

    text.push_str("\nMore commands:\n");
    for (heading, names) in others {
        let _ = writeln!(text, "  {:10}  {}", format!("{heading}:"), names.join(", "));
    }
    text + FOOTER
}

/// Adds `muster help pachctl`.
pub(super) fn add_topic(program: Command) -> Command {
    let commands = described(&program, &PACHCTL_COMMANDS);
    let topic = Command::new(TOPIC)
        .about("List the commands that Muster shares with pachctl")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .help_template(format!(
            "These commands have the arguments and the output of pachctl.\n\nUsage: muster <COMMAND>\n\n{commands}"
        ));
    program.subcommand(topic)
}

fn described(program: &Command, names: &[&str]) -> String {
    let mut text = String::new();
    for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
        let _ = writeln!(text, "  {:10}  {}", command.get_name(), summary(command));
    }
    text
}

/// The first sentence of a command's description.
pub(crate) fn summary(command: &Command) -> String {
    let about = command.get_about().map_or_default(ToString::to_string);
    about.split(". ").next().unwrap_or_default().to_owned()
}
