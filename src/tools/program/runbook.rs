//! `muster help runbook NAME`, which needs no server.

use std::ffi::OsString;
use std::fmt::Write as _;

use clap::Args;
use muster_cli::output::{self, Exit, Failure};

const COMMAND: &str = "muster help runbook";

/// Print a runbook of this release, or list all runbooks. It needs no server.
#[derive(Debug, Args)]
pub(super) struct Runbook {
    /// The title of a runbook or the name of an alert, such as `a-node-is-dead` or `MusterNoLeader`.
    /// Other pages of the manual have names such as `guides/backups`.
    name: Vec<String>,
}

/// clap's own `help` command accepts only names of commands, so `help runbook` becomes `runbook`.
pub(super) fn without_help(mut arguments: Vec<OsString>) -> Vec<OsString> {
    if let [_, help, topic, ..] = arguments.as_slice()
        && help == "help"
        && (topic == "runbook" || topic == "runbooks")
    {
        arguments.remove(1);
    }
    arguments
}

pub(super) fn run(command: &Runbook) -> Result<(), Failure> {
    let name = command.name.join(" ");
    if name.is_empty() {
        return output::data(&list());
    }
    if let Some(section) = muster_manual::find(&name) {
        return output::data(&section.to_terminal(COMMAND));
    }

    let part = muster_text::heading_anchor(&name);
    let runbooks = muster_manual::runbooks().into_iter().map(|runbook| runbook.anchor);
    let similar: Vec<String> = runbooks.filter(|anchor| anchor.contains(&part)).take(8).collect();
    let mut failure = Failure::new(format!("there is no runbook {name:?}")).exit(Exit::Usage);
    if !similar.is_empty() {
        failure = failure.hint(format!("one of: {}", similar.join(", ")));
    }
    Err(failure.hint(format!("{COMMAND}, which lists all runbooks")))
}

fn list() -> String {
    let mut text = format!("Usage: muster runbook NAME\n       {COMMAND} NAME\n\nRunbooks:\n");
    for runbook in muster_manual::runbooks() {
        let is_alert = runbook.heading.starts_with("Muster");
        let _ = writeln!(text, "  {}", if is_alert { &runbook.heading } else { &runbook.anchor });
    }
    text
}
