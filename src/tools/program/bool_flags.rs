//! Boolean flags with a value, which pachctl accepts: `--enterprise=true`.

use std::ffi::OsString;

use clap::{ArgAction, Command};

/// Replaces `--flag=true` with `--flag` and removes `--flag=false`. Invalid values stay, so that
/// the parser rejects them. `words` starts with the program's name.
pub(crate) fn normalize(program: impl FnOnce() -> Command, words: Vec<OsString>) -> Vec<OsString> {
    // Building all commands takes longer than the rest of the parsing.
    if !words.iter().filter_map(|word| word.to_str()).any(has_bool_value) {
        return words;
    }

    let mut program = program();
    program.build();
    let mut command = &program;

    let mut plain = Vec::new();
    let mut words = words.into_iter();
    plain.extend(words.next());
    for word in words.by_ref() {
        if word == "--" {
            plain.push(word);
            break;
        }
        if let Some(next) = command.find_subcommand(&word) {
            command = next;
        }
        match word.to_str().and_then(|word| parse_flag(command, word)) {
            Some((switch, true)) => plain.push(switch.into()),
            Some((_, false)) => {}
            None => plain.push(word),
        }
    }
    plain.extend(words);
    plain
}

fn has_bool_value(word: &str) -> bool {
    word.split_once('=').is_some_and(|(_, value)| parse_bool(value).is_some())
}

/// The boolean flag of `command` that `word` sets, and its value.
fn parse_flag(command: &Command, word: &str) -> Option<(String, bool)> {
    let (switch, value) = word.split_once('=')?;
    let name = switch.strip_prefix("--")?;
    let argument = command.get_arguments().find(|it| it.get_long() == Some(name))?;
    if !matches!(argument.get_action(), ArgAction::SetTrue) {
        return None;
    }
    Some((switch.to_owned(), parse_bool(value)?))
}

/// Accepts what Go's `strconv.ParseBool` accepts, which pachctl uses.
fn parse_bool(value: &str) -> Option<bool> {
    match value {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use clap::CommandFactory as _;

    use super::*;
    use crate::program::Cli;

    #[track_caller]
    fn check(line: &str, same: &str) {
        let words = line.split(' ').map(OsString::from).collect();
        assert_eq!(normalize(Cli::command, words).join(OsStr::new(" ")), same);
    }

    #[test]
    fn flags_with_a_boolean_value_are_normalized() {
        check("muster auth whoami --enterprise=true", "muster auth whoami --enterprise");
        check("muster auth whoami --enterprise=F", "muster auth whoami");
        check("muster --verbose=1 auth whoami", "muster --verbose auth whoami");
    }

    #[test]
    fn other_arguments_are_unchanged() {
        for line in [
            "muster auth whoami --enterprise=yes",
            "muster auth whoami --nonsense=true",
            "muster auth get-robot-token robot --ttl=1h",
            "muster auth get groups -- --enterprise=true",
            "--enterprise=true",
        ] {
            check(line, line);
        }
    }
}
