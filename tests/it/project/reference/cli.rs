//! `docs/reference/cli.md`.

use std::collections::BTreeMap;

use clap::builder::StyledStr;
use clap::{Arg, Command};
use expect_test::expect_file;
use muster_tools::program::help::COMMAND_GROUPS;

use super::{code_list, paragraph, table};

const INTRODUCTION: &str = "\
# Command line

All commands of `muster`, with their arguments. `muster help COMMAND` prints the same texts. This page is generated from
the definitions in `src/cli/`.

The guides explain the [exit codes](../guides/operations.md#exit-codes) and the
[environment variables of Pachyderm](clients.md#environment-variables). Durations have the same syntax as in
the [configuration](configuration.md).

Nouns also work in the plural, and verbs have the usual synonyms, such as `ls`, `get`, `show`, `add` and `rm`.

`muster NOUN update NAME` changes only the settings that you give, and shows their old and new values. If somebody else
changes the silence, receiver or policy at the same time, the command fails and changes nothing. Lists accept `-o name`
and `--no-headers`, which print only rows.

## Times

| form | example | time zone |
| --- | --- | --- |
| a time with an offset | `2030-01-31T18:00+01:00` | its offset |
| a date, with or without a time | `2030-01-31`, `2030-01-31 18:00` | UTC, unless a silence names a zone |
| a time of day, or a named day | `18:00`, `6pm`, `friday`, `last monday`, `yesterday`, `friday 18:00` | that of this machine |
| a duration before or after now | `4h`, `30min`, `2 hours`, `1w`, `2 days ago` | |

Confirmations show times in the zone of this machine, with its name. Files for `muster apply` accept only times that have a date.
At the end of a period, a named day such as `friday` includes that whole day, but a date such as `2030-01-31` means the start of that day.
A period from one date to the same date covers that day.
";

const HEADER: [&str; 2] = ["argument", "meaning"];
/// A flag that this many commands have is described only once.
const SHARED_MIN: usize = 10;
/// The flags of `serve` that are no settings.
const SERVE_FLAGS: [&str; 3] = ["config", "check-config", "print-config"];

type Row = [String; 2];

/// clap removes the full stop of a description.
fn sentence(text: Option<&StyledStr>) -> String {
    text.map_or(String::new(), |text| format!("{}.", text.to_string().trim_end_matches('.')))
}

fn row(argument: &Arg) -> Row {
    let mut meaning = vec![sentence(argument.get_long_help().or(argument.get_help()))];
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values = values.iter().filter(|value| !value.is_hide_set()).map(|value| {
            let help = value.get_help().map_or(String::new(), |help| format!(" ({help})"));
            format!("`{}`{help}", value.get_name())
        });
        let values = values.collect::<Vec<_>>().join(", ");
        meaning.extend((!values.is_empty()).then(|| format!("Values: {values}.")));
        let defaults = argument.get_default_values();
        if !defaults.is_empty() && !argument.is_hide_default_value_set() {
            meaning
                .push(format!("Default: {}.", code_list(defaults.iter().map(|it| it.display()))));
        }
    }
    // The usage shows which positional arguments are required.
    let is_required = argument.is_required_set() && !argument.is_positional();
    meaning.extend(is_required.then(|| "Required.".to_owned()));
    meaning.extend(argument.get_env().map(|name| format!("Variable: `{}`.", name.display())));
    let short = argument.get_short().filter(|_| argument.get_long().is_some());
    let short = short.map_or(String::new(), |short| format!("-{short}, "));
    [format!("`{short}{argument}`"), meaning.join(" ")]
}

fn own_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|it| {
        let is_setting =
            command.get_name() == "serve" && !SERVE_FLAGS.contains(&it.get_id().as_str());
        !it.is_hide_set() && !it.is_global_set() && it.get_id() != "help" && !is_setting
    })
}

/// A command and all visible commands below it.
fn with_subcommands(command: &Command) -> Vec<&Command> {
    let subcommands = command.get_subcommands().filter(|it| !it.is_hide_set());
    std::iter::once(command).chain(subcommands.flat_map(with_subcommands)).collect()
}

fn shared_flags(program: &Command) -> Vec<Row> {
    let mut counts = BTreeMap::<Row, usize>::new();
    let arguments = with_subcommands(program).into_iter().flat_map(own_arguments);
    for flag in arguments.filter(|it| !it.is_positional()) {
        *counts.entry(row(flag)).or_default() += 1;
    }
    counts.into_iter().filter(|(_, count)| *count >= SHARED_MIN).map(|(row, _)| row).collect()
}

fn section(command: &Command, shared: &[Row]) -> String {
    let name = command.get_bin_name().unwrap();
    let level = if name.split(' ').count() == 2 { "###" } else { "####" };
    let about = sentence(command.get_long_about().or(command.get_about()));
    assert_ne!(about, "", "{name} has no description");
    let mut text = format!("\n{level} {name}\n{}", paragraph(&about));
    if own_arguments(command).any(Arg::is_positional) {
        let usage = command.clone().render_usage().to_string();
        text += &paragraph(&format!("Usage: `{}`", usage.trim_start_matches("Usage: ")));
    }
    let (common, own): (Vec<&Arg>, Vec<&Arg>) =
        own_arguments(command).partition(|it| shared.contains(&row(it)));
    text += &table(HEADER, own.into_iter().map(row));
    if !common.is_empty() {
        let flags = code_list(common.iter().map(|it| format!("--{}", it.get_long().unwrap())));
        text += &paragraph(&format!("[Shared flags](#shared-flags): {flags}."));
    }
    if command.get_name() == "serve" {
        text += &paragraph("All other flags are [settings](configuration.md).");
    }
    if let Some(example) = command.get_after_help() {
        text.extend(["\n```text\n", example.to_string().trim_end(), "\n```\n"]);
    }
    text
}

#[test]
fn the_reference_of_the_command_line_is_up_to_date() {
    let mut program = muster_tools::program::definitions().disable_help_subcommand(true);
    program.build();
    let shared = shared_flags(&program);
    let contents = COMMAND_GROUPS.map(|(subject, names)| {
        let links: Vec<_> = names.iter().map(|it| format!("[`{it}`](#muster-{it})")).collect();
        [subject.to_owned(), links.join(", ")]
    });
    let global = program.get_arguments().filter(|it| it.is_global_set() && !it.is_hide_set());
    let mut page = [
        INTRODUCTION,
        &table(["subject", "commands"], contents),
        "\n## Shared flags\n\nEvery command accepts `-h, --help` and these flags:\n",
        &table(HEADER, global.map(row)),
        "\nMany commands accept the following flags. The section of each command names those that it has. Those that choose the server, and `--output`, `--no-headers`, `--dry-run` and `--yes`, can also precede the command.\n",
        &table(HEADER, shared.clone()),
    ]
    .concat();
    for (subject, names) in COMMAND_GROUPS {
        page.extend(["\n## ", subject, "\n"]);
        let commands = names.iter().map(|name| program.find_subcommand(name).unwrap());
        page.extend(commands.flat_map(with_subcommands).map(|it| section(it, &shared)));
    }
    expect_file!["../../../../docs/reference/cli.md"].assert_eq(&page);
}
