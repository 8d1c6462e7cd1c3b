//! Messages and exit codes for invalid arguments.
//!
//! Commands that Muster shares with pachctl print pachctl's messages and exit with 1, as pachctl
//! does; Muster's own commands exit with 2.

use std::process::ExitCode;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command};
use muster_cli::output;
use muster_cli::output::Exit;

use super::help::PACHCTL_COMMANDS;
use super::suggestions;

/// Prints what is wrong with `words`, the arguments without the program's name.
pub(crate) fn report(mut error: clap::Error, mut program: Command, words: &[String]) -> ExitCode {
    let is_help = matches!(
        error.kind(),
        ErrorKind::DisplayHelp
            | ErrorKind::DisplayVersion
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    );
    if is_help {
        // As in pachctl, the help goes to standard output even if a subcommand is missing. A closed
        // output is ignored.
        drop(output::data(&error.render().to_string()));
        return ExitCode::SUCCESS;
    }

    program.build();
    let parsed = ParsedCommand::parse(&program, words);
    if words.iter().any(|word| word.contains("-----BEGIN ")) {
        // A PEM document starts like a flag, and clap's message would print all of it.
        output::write_stderr_line(
            "error: an argument contains a PEM document: give the name of the file instead",
        );
    } else if is_split_connection_string(&error, words) {
        // clap's message would print the argument, which may be a part of a password.
        output::write_stderr_line(
            "error: an argument is unexpected: put the value of --postgres in quotes",
        );
    } else if let Some(text) = parsed.pachctl_message(&error) {
        output::write_stderr(&text);
    } else {
        suggest_commands(&mut error, &program, words);
        suggest_flags(&mut error, parsed.command);
        suggest_examples(&mut error, parsed.command);
        drop(error.print());
    }

    let exit = if parsed.is_pachctl_command() { Exit::Failed } else { Exit::Usage };
    ExitCode::from(exit.code())
}

/// Replaces clap's suggestion, which compares only spellings, and only at one level.
fn suggest_commands(error: &mut clap::Error, program: &Command, words: &[String]) {
    let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidSubcommand).cloned()
    else {
        return;
    };
    let Some(at) = words.iter().position(|word| *word == unknown) else { return };
    let parent = ParsedCommand::parse(program, words.get(..at).unwrap_or_default()).command;
    let path =
        parent.get_bin_name().and_then(|name| name.split_once(' ')).map_or("", |(_, path)| path);

    let found = suggestions::find(program, path, &unknown, words.get(at + 1).map(String::as_str));
    let mut tips: Vec<String> =
        found.iter().map(|command| format!("try 'muster {command}'")).collect();
    if tips.is_empty() && parent.find_subcommand("list").is_some() {
        let verbs =
            parent.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help");
        let verbs: Vec<&str> = verbs.map(Command::get_name).collect();
        tips.push(format!("'muster {path}' must be followed by one of: {}", verbs.join(", ")));
    }
    error.remove(ContextKind::SuggestedSubcommand);
    if !tips.is_empty() {
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(tips.into_iter().map(Into::into).collect()),
        );
    }
}

/// For a flag that is no mere typing error, shows the flags and examples of the command. clap would
/// suggest an unrelated flag, such as `--server` for `--user`.
fn suggest_flags(error: &mut clap::Error, command: &Command) {
    let text_of = |kind| error.get(kind).map_or_default(ToString::to_string);
    let unknown = text_of(ContextKind::InvalidArg);
    let similar = text_of(ContextKind::SuggestedArg);
    let is_typing_error = similar.starts_with(&unknown)
        || suggestions::is_similar(
            unknown.trim_start_matches('-'),
            similar.trim_start_matches('-'),
        );
    if error.kind() != ErrorKind::UnknownArgument || !unknown.starts_with('-') || is_typing_error {
        return;
    }

    let own =
        command.get_arguments().filter(|it| !it.is_hide_set() && it.get_help_heading().is_none());
    let flags: Vec<&str> = own.filter_map(Arg::get_long).filter(|name| *name != "help").collect();
    if flags.is_empty() {
        return;
    }
    let mut tips = vec![format!("its main flags are --{}", flags.join(", --")).into()];
    tips.extend(examples(command));

    error.remove(ContextKind::SuggestedArg);
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    error.insert(ContextKind::Usage, ContextValue::StyledStr(command.clone().render_usage()));
}

/// clap's message for a missing or surplus argument does not show what a correct command looks like.
fn suggest_examples(error: &mut clap::Error, command: &Command) {
    let has_tip =
        [ContextKind::Suggested, ContextKind::SuggestedArg].map(|it| error.get(it).is_some());
    let tips = examples(command);
    if !has_tip.contains(&true) && !tips.is_empty() {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    }
}

fn examples(command: &Command) -> Vec<StyledStr> {
    let help = command.get_after_help().map_or_default(ToString::to_string);
    let lines = help.lines().map(str::trim).filter(|line| line.starts_with("muster "));
    lines.map(|example| format!("for example: {example}").into()).collect()
}

fn is_split_connection_string(error: &clap::Error, words: &[String]) -> bool {
    let argument = error.get(ContextKind::InvalidArg).map(ToString::to_string);
    error.kind() == ErrorKind::UnknownArgument
        && argument.is_some_and(|argument| !argument.starts_with("--"))
        && words.iter().any(|word| word.starts_with("--postgres"))
}

/// The command that the arguments name, as far as they can be parsed.
struct ParsedCommand<'a> {
    top_level: Option<&'a str>,
    /// The innermost command; the program itself if there is none.
    command: &'a Command,
    /// The number of positional arguments.
    positionals: usize,
}

impl<'a> ParsedCommand<'a> {
    fn parse(program: &'a Command, words: &[String]) -> ParsedCommand<'a> {
        let mut parsed = ParsedCommand { top_level: None, command: program, positionals: 0 };
        let mut words = words.iter();
        while let Some(word) = words.next() {
            if word == "--" {
                parsed.positionals += words.len();
                break;
            }
            if word.len() > 1 && word.starts_with('-') {
                if takes_next_argument(parsed.command, word) {
                    words.next();
                }
            } else if let Some(next) = parsed.command.find_subcommand(word) {
                parsed.top_level = parsed.top_level.or(Some(next.get_name()));
                parsed.command = next;
            } else {
                parsed.positionals += 1;
            }
        }
        parsed
    }

    fn is_pachctl_command(&self) -> bool {
        self.top_level.is_some_and(|noun| PACHCTL_COMMANDS.contains(&noun))
    }

    /// pachctl's message; none if pachctl has no message of its own.
    fn pachctl_message(&self, error: &clap::Error) -> Option<String> {
        if !self.is_pachctl_command() {
            return None;
        }
        let usage = self.command.clone().render_usage();
        if error.kind() == ErrorKind::UnknownArgument
            && let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidArg)
            && word.starts_with('-')
        {
            let what = format!("unknown flag: {word}");
            return Some(format!("Error: {what}\n{usage}\n\n{what}\n"));
        }

        let may_be_count_error =
            matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::MissingRequiredArgument);
        let least = self.command.get_positionals().filter(|it| it.is_required_set()).count();
        let most = self.command.get_positionals().count();
        let is_count_valid = (least..=most).contains(&self.positionals);
        if !may_be_count_error || is_count_valid || self.command.has_subcommands() {
            return None;
        }
        let expected = if least == most { least.to_string() } else { format!("{least} to {most}") };
        Some(format!("expected {expected} arguments, got {}\n\n{usage}\n", self.positionals))
    }
}

/// Whether the value of this flag is the next argument.
fn takes_next_argument(command: &Command, flag: &str) -> bool {
    let matches_flag = |arg: &&Arg| match flag.strip_prefix("--") {
        Some(long) => {
            arg.get_long() == Some(long)
                || arg.get_all_aliases().is_some_and(|all| all.contains(&long))
        }
        None => flag.chars().nth(1) == arg.get_short() && flag.chars().count() == 2,
    };
    command.get_arguments().find(matches_flag).is_some_and(|arg| arg.get_action().takes_values())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;
    use expect_test::{Expect, expect};

    use super::*;
    use crate::program::Cli;

    #[expect(clippy::needless_pass_by_value, reason = "keeps the callers short")]
    fn check(line: &str, said: Expect) {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let mut program = Cli::command();
        let arguments = std::iter::once("muster").chain(line.split(' '));
        let error = program.try_get_matches_from_mut(arguments).unwrap_err();
        program.build();
        let parsed = ParsedCommand::parse(&program, &words);
        said.assert_eq(&parsed.pachctl_message(&error).unwrap_or_default());
    }

    #[test]
    fn wrong_argument_counts_are_reported() {
        check(
            "license list-clusters x y",
            expect![[r#"
            expected 0 arguments, got 2

            Usage: muster license list-clusters [OPTIONS]
        "#]],
        );
        check(
            "config set active-context",
            expect![[r#"
            expected 1 arguments, got 0

            Usage: muster config set active-context [OPTIONS] <NAME>
        "#]],
        );
        check(
            "--rpc-timeout 5s auth get-robot-token",
            expect![[r#"
            expected 1 arguments, got 0

            Usage: muster auth get-robot-token [OPTIONS] <ROBOT>
        "#]],
        );
        check(
            "config update context a b",
            expect![[r#"
            expected 0 to 1 arguments, got 2

            Usage: muster config update context [OPTIONS] [NAME]
        "#]],
        );
    }

    #[test]
    fn unknown_flags_have_pachctls_message() {
        check(
            "license activate --bogus",
            expect![[r#"
            Error: unknown flag: --bogus
            Usage: muster license activate [OPTIONS]

            unknown flag: --bogus
        "#]],
        );
    }

    #[test]
    fn other_errors_have_no_pachctl_message() {
        check("serve --wings", expect![[r#""#]]);
        check("license fly", expect![[r#""#]]);
        check("--rpc-timeout soon license get-state", expect![[r#""#]]);
    }

    #[test]
    fn commands_are_found_after_flags_with_values() {
        let mut program = Cli::command();
        program.build();
        let noun = |line: &str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            ParsedCommand::parse(&program, &words).is_pachctl_command()
        };
        assert!(noun("--rpc-timeout 5s license x"));
        assert!(noun("-v --staleness=5s version x"));
        assert!(!noun("--rpc-timeout 5s replica x"));
        assert!(!noun("--rpc-timeout license replica x"));
    }
}
