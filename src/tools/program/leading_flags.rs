//! Shared flags before the command, as kubectl accepts them: `muster --context prod cluster list`.
//!
//! They are not global flags of the parser, because only some commands have them, and the values of
//! `--output` differ between commands.

use std::ffi::OsString;

use clap::{Arg, Command};
use muster_cli::client::connection::SERVER_ADDRESS;

const WITH_VALUE: [&str; 8] = [
    "--address",
    "--ca-cert",
    "--context",
    "--output",
    "--server",
    "--server-cert",
    "--token-file",
    "-o",
];
const SWITCHES: [&str; 5] = ["--dry-run", "--enterprise", "--no-headers", "--yes", "-y"];

/// Moves the shared flags behind the name of the command. `words` starts with the program's name.
pub(super) fn move_behind_command(program: &Command, words: Vec<OsString>) -> Vec<OsString> {
    let mut words = words.into_iter();
    let mut ordered: Vec<OsString> = words.next().into_iter().collect();
    let mut moved = Vec::new();

    let mut command = program;
    while command.has_subcommands()
        && let Some(word) = words.next()
    {
        if let Some(inner) = command.find_subcommand(&word) {
            command = inner;
            ordered.push(word);
            continue;
        }

        let text = word.to_string_lossy().into_owned();
        if is_shared(&text) {
            moved.push(word);
            if WITH_VALUE.contains(&text.as_str()) {
                moved.extend(words.next());
            }
        } else {
            ordered.push(word);
            // The parser explains anything else, such as an unknown command.
            if !text.starts_with('-') || text == "--" {
                break;
            }
            if is_global_with_value(program, &text) {
                ordered.extend(words.next());
            }
        }
    }

    ordered.extend(moved.into_iter().map(|word| with_server_flag(command, word)));
    ordered.extend(words);
    ordered
}

/// Also with an attached value, as in `--context=prod` and `-ojson`.
fn is_shared(word: &str) -> bool {
    let flag = word.split('=').next().unwrap_or_default();
    WITH_VALUE.contains(&flag) || SWITCHES.contains(&flag) || word.starts_with("-o")
}

fn is_global_with_value(program: &Command, word: &str) -> bool {
    let Some(name) = word.strip_prefix("--") else { return false };
    program.get_arguments().any(|it| it.get_long() == Some(name) && it.get_action().takes_values())
}

/// Before the command, `--address` always names the server, even if the command uses it for a cluster.
fn with_server_flag(command: &Command, word: OsString) -> OsString {
    let server = command.get_arguments().find(|argument| argument.get_id() == SERVER_ADDRESS);
    let rest = word.to_str().and_then(|word| word.strip_prefix("--address"));
    let renamed =
        server.and_then(Arg::get_long).zip(rest).map(|(name, rest)| format!("--{name}{rest}"));
    renamed.map_or(word, OsString::from)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use super::*;
    use crate::program::definitions;

    #[test]
    fn shared_flags_move_behind_the_command() {
        let program = definitions();
        for (line, expected) in [
            ("--context prod cluster list --tier a", "cluster list --context prod --tier a"),
            ("--context cluster status", "status --context cluster"),
            ("-ojson cluster --context=a ls", "cluster ls -ojson --context=a"),
            ("--rpc-timeout 5s -v -y apply -f a", "--rpc-timeout 5s -v apply -y -f a"),
            ("--address a status", "status --address a"),
            (
                "--address=a license add-cluster --address b",
                "license add-cluster --server=a --address b",
            ),
            ("--context a clustr list", "clustr --context a list"),
            ("--wings cluster list -o json", "--wings cluster list -o json"),
        ] {
            let words = format!("muster {line}").split(' ').map(OsString::from).collect();
            let moved = move_behind_command(&program, words).join(OsStr::new(" "));
            assert_eq!(moved.to_string_lossy(), format!("muster {expected}"));
        }
    }
}
