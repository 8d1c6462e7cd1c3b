//! Commands, flags, settings and environment variables.

use std::cell::RefCell;

use clap::{Arg, Command};
use muster_config::{Flags, Settings};

use super::list::List;
use super::sources::{SOURCES, captures};

/// All commands with their names, such as `muster fleet list`.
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

fn properties(argument: &Arg) -> Vec<String> {
    let shorts = argument.get_all_short_aliases().into_iter().flatten().chain(argument.get_short());
    let mut words: Vec<String> = shorts.map(|short| format!("-{short}")).collect();
    words.extend(argument.get_all_aliases().into_iter().flatten().map(|it| format!("--{it}")));
    words.extend(argument.get_env().map(|name| format!("${}", name.display())));
    for value in argument.get_possible_values() {
        words.extend(value.get_name_and_aliases().map(|name| format!("={name}")));
    }
    let values = argument.get_num_args().unwrap();
    let is_repeated = matches!(argument.get_action(), clap::ArgAction::Append);
    let kinds = [
        ("switch", values.min_values() == 0),
        ("value", values.takes_values()),
        ("repeated", is_repeated || values.max_values() > 1),
        ("commas", argument.get_value_delimiter() == Some(',') || takes_cluster_ids(argument)),
        ("global", argument.is_global_set()),
    ];
    words.extend(kinds.into_iter().filter(|(_, applies)| *applies).map(|(it, _)| it.to_owned()));
    words
}

/// The command splits these lists itself, because only the server knows whether an ID has a comma.
/// `management::routine` tests that.
fn takes_cluster_ids(argument: &Arg) -> bool {
    let is_list = matches!(argument.get_action(), clap::ArgAction::Append);
    is_list && matches!(argument.get_long(), Some("cluster" | "add-cluster" | "remove-cluster"))
}

#[test]
fn commands_and_flags_stay() {
    let mut list = List::default();
    for (name, command) in commands() {
        list.add(&name, command.get_all_aliases());
        let is_inherited = |it: &Arg| it.is_global_set() || it.get_long() == Some("help");
        for argument in command.get_arguments().filter(|it| name == "muster" || !is_inherited(it)) {
            let item = match (argument.get_long(), argument.get_index()) {
                (Some(long), _) => format!("{name} --{long}"),
                (_, Some(position)) => format!("{name} <{position}>"),
                _ => format!("{name} -{}", argument.get_short().unwrap()),
            };
            list.add(&item, properties(argument));
        }
    }
    let legend = "Commands with their aliases. Flags and <positions> with short forms, aliases, \
                  $VARIABLES and =values.";
    list.assert_keeps("commands", legend);
}

#[test]
fn settings_stay() {
    let mut list = List::default();
    for line in Settings::merge(&Flags::default(), &|_| None).print().lines() {
        list.add_item(line.trim_start_matches("# ").split(' ').next().unwrap());
    }
    list.assert_keeps("settings", "Keys of the configuration file of `muster serve`.");
}

#[test]
fn environment_variables_stay() {
    let list = RefCell::new(List::default());
    Settings::merge(&Flags::default(), &|name| {
        list.borrow_mut().add_item(name);
        None
    });
    let mut list = list.into_inner();
    // Other code reads the environment directly. The pattern excludes `env!("…")`.
    let pattern = r#"(?:[^!]\(|[^(])"([A-Z][A-Z0-9_]+[A-Z0-9])""#;
    let readers = captures(pattern, SOURCES.iter().filter(|text| text.contains("env::var")));
    let released = List::released("variables");
    for name in captures(pattern, &*SOURCES) {
        // A name may also be in a table in another file, as those of PostgreSQL are.
        let is_in_table = name.starts_with("PG") || released.items().any(|it| it == name);
        let is_internal = name == "OUT_DIR" || name.starts_with("MUSTER_TEST_");
        if (readers.contains(&name) || is_in_table) && !is_internal {
            list.add_item(&name);
        }
    }
    list.assert_keeps("variables", "Environment variables. Those of flags are in commands.txt.");
}
