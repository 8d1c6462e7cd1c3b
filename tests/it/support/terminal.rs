//! A person who answers the question of a command.

use std::io::{Read as _, Write as _};
use std::process::{Command, Stdio};

use super::cli::Cli;

pub(crate) const OUTDATED: &str = "the plan is no longer the one shown";

fn terminal(cli: &Cli, line: &str) -> Command {
    let mut script = Command::new("script");
    script.args(["-qec", &format!("{} {line}", env!("CARGO_BIN_EXE_muster")), "/dev/null"]);
    script.env("HOME", cli.home()).current_dir(cli.home());
    script
}

/// Runs a command at a terminal where nobody answers, and requires its success.
pub(crate) fn unattended(cli: &Cli, line: &str) {
    let ran = terminal(cli, line).stdin(Stdio::null()).output().unwrap();
    let shown = String::from_utf8_lossy(&ran.stdout);
    assert!(ran.status.success() && !shown.contains("[y/N]"), "{line}: {shown}");
}

/// Runs a command at a terminal, and types `answer` at its question. Returns the screen.
pub(crate) fn at_terminal(cli: &Cli, line: &str, answer: impl FnOnce() -> &'static str) -> String {
    let mut script = terminal(cli, line);
    let mut child = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let (mut screen, mut shown) = (child.stdout.take().unwrap(), String::new());
    let asks = |shown: &str| shown.ends_with("[y/N] ") || shown.ends_with(" to continue: ");
    let mut byte = [0];
    while !asks(&shown) && screen.read_exact(&mut byte).is_ok() {
        shown.push(byte[0].into());
    }
    assert!(asks(&shown), "no question: {shown}");
    writeln!(child.stdin.as_ref().unwrap(), "{}", answer()).unwrap();
    let rest = std::io::read_to_string(screen).unwrap();
    child.wait().unwrap();
    shown + &rest
}
