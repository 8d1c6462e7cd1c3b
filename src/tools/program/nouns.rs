//! Arranges the daily commands as `muster NOUN VERB`.
//!
//! Each such command is a copy of the definition under its original name. After the arguments are
//! checked, they are translated to that name, so there is one implementation, and scripts keep working.

use std::ffi::OsString;

use clap::{Arg, ArgAction, Command};
use muster_views::spellings::VERBS;

/// Each noun with its other names. Those that exist only here have a description.
#[rustfmt::skip]
pub(super) const NOUNS: [(&str, &[&str], &str); 13] = [
    ("cluster", &["clusters"], "Enroll and monitor clusters"),
    ("policy", &["policies"], "Grant roles in all managed clusters that match a selector"),
    ("access", &[], "Review who has which role where"),
    ("silence", &["silences", "maintenance"], "Suppress notifications during maintenance"),
    ("receiver", &["receivers"], "Manage the receivers of notifications"),
    ("connector", &["connectors"], "Connect identity providers, directories and CI platforms"),
    ("user", &["users"], ""),
    ("incident", &["incidents"], ""),
    ("directory", &["directories"], ""),
    ("backup", &["backups"], ""),
    ("replica", &["replicas"], ""),
    ("license", &["licenses"], ""),
    ("audit", &[], ""),
];

/// A verb with one of these names also has the others.
pub(super) const SYNONYMS: [&[&str]; 7] = [
    &["list", "ls"],
    &["describe", "get", "show"],
    &["create", "add"],
    &["update", "set", "edit"],
    &["delete", "remove", "rm"],
    &["ack", "acknowledge"],
    &["list-locks", "locks"],
];

const OWN_SYNONYMS: [(&str, &str, &str); 4] = [
    ("cluster", "create", "enroll"),
    ("silence", "create", "start"),
    ("access", "list", "review"),
    ("connector", "check", "test"),
];

/// These changes ask no question. They accept `--yes`, so that nobody has to remember which ones do.
const WITHOUT_QUESTION: [&str; 9] = [
    "auth lock",
    "auth unlock",
    "idp create-connector",
    "idp update-connector",
    "idp delete-connector",
    "incident ack",
    "user release",
    "backup create",
    "replica add",
];

pub(super) fn accept_yes(command: Command, path: &str) -> Command {
    if !WITHOUT_QUESTION.contains(&path) {
        return command;
    }
    command.arg(Arg::new("yes").short('y').long("yes").action(ArgAction::SetTrue).hide(true))
}

pub(super) fn add(mut program: Command) -> Command {
    for (noun, other_names, description) in NOUNS {
        if !description.is_empty() {
            let command = Command::new(noun).about(description);
            program =
                program.subcommand(command.subcommand_required(true).arg_required_else_help(true));
        }
        let verbs = VERBS.iter().filter(|(of, ..)| *of == noun).zip(0..);
        let verbs: Vec<Command> = verbs
            .filter_map(|((_, verb, original), order)| {
                Some(copy(&program, original)?.name(verb).display_order(order))
            })
            .collect();
        program = program.mut_subcommand(noun, |command| {
            command
                .aliases(other_names)
                .subcommands(verbs)
                .mut_subcommands(|verb| add_synonyms(noun, verb))
        });
    }
    program
}

fn copy(program: &Command, original: &str) -> Option<Command> {
    let (path, flag) = original.split_once(" --").unwrap_or((original, ""));
    let command =
        path.split(' ').try_fold(program, |command, name| command.find_subcommand(name))?;
    let command = command.clone().alias(None);
    Some(match flag {
        "replace" => command.about("Replace a receiver. Give all of its settings again"),
        "delete" => command.about("End a maintenance, and delete its schedule"),
        _ => command,
    })
}

fn add_synonyms(noun: &str, verb: Command) -> Command {
    let name = verb.get_name();
    let common = SYNONYMS
        .iter()
        .filter(|names| names.contains(&name))
        .flat_map(|names| names.iter().copied());
    let own = OWN_SYNONYMS
        .iter()
        .filter(|(of, verb, _)| *of == noun && *verb == name)
        .map(|(.., synonym)| *synonym);
    let new = common
        .chain(own)
        .filter(|it| *it != name && verb.get_all_aliases().all(|alias| alias != *it));
    let new: Vec<&'static str> = new.collect();
    verb.aliases(new)
}

/// The same arguments for the original command; none if they name one already. `words` must be valid,
/// and start with the program's name.
pub(super) fn translate(program: &Command, words: &[OsString]) -> Option<Vec<OsString>> {
    // Only global flags can precede the verb, and their values are no names of commands.
    let mut numbered = words.iter().enumerate().skip(1);
    let (noun_at, noun) =
        numbered.find_map(|(at, word)| Some((at, program.find_subcommand(word)?)))?;
    let (verb_at, verb) =
        numbered.find_map(|(at, word)| Some((at, noun.find_subcommand(word)?)))?;
    let (.., original) =
        VERBS.iter().find(|it| (it.0, it.1) == (noun.get_name(), verb.get_name()))?;

    let is_given = |part: &str| part.starts_with("--") && words.iter().any(|word| word == part);
    let mut translated = words.to_vec();
    translated.splice(
        verb_at..=verb_at,
        original.split(' ').filter(|it| !is_given(it)).map(OsString::from),
    );
    translated.remove(noun_at);
    Some(translated)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::definitions;

    #[test]
    fn all_nouns_have_the_same_verbs_and_flags() {
        let program = definitions();
        program.clone().debug_assert();
        for (noun, verb, _) in VERBS {
            assert!(
                program.find_subcommand(noun).unwrap().find_subcommand(verb).is_some(),
                "{noun} {verb}"
            );
        }

        for (name, ..) in NOUNS.into_iter().filter(|(name, ..)| *name != "license") {
            let noun = program.find_subcommand(name).unwrap();
            assert!(noun.find_subcommand("list").is_some(), "{name}");
            if !["backup", "audit"].contains(&name) {
                assert!(noun.find_subcommand("describe").is_some(), "{name}");
            }
            for (names, flag) in SYNONYMS.into_iter().zip(['o', 'o', 'y', 'y', 'y']) {
                let verbs: Vec<_> =
                    names.iter().filter_map(|it| noun.find_subcommand(it)).collect();
                assert!(verbs.is_empty() || verbs.len() == names.len(), "{name} {names:?}");
                for verb in verbs {
                    assert!(
                        verb.get_arguments().any(|it| it.get_short() == Some(flag)),
                        "{name} {verb} lacks -{flag}"
                    );
                }
            }
        }
    }

    #[test]
    fn selectors_and_dry_runs_exist_wherever_they_apply() {
        let program = definitions();
        let selectors = "cluster list, cluster update, cluster report, access list, incident list, \
                         policy create, silence create, receiver create";
        let dry_runs = "cluster create, cluster update, cluster delete, policy create, policy delete, \
                        silence create, silence delete, receiver create, receiver delete, user lock";
        for (flag, commands) in [("selector", selectors), ("dry-run", dry_runs)] {
            for path in commands.split(", ") {
                let command = copy(&program, path).unwrap();
                assert!(command.get_arguments().any(|it| it.get_long() == Some(flag)), "{path}");
            }
        }
    }

    #[test]
    fn only_the_name_of_the_command_is_translated() {
        let program = definitions();
        for (typed, original) in [
            (
                "m -v clusters --rpc-timeout 1s show list",
                "m -v --rpc-timeout 1s fleet describe list",
            ),
            ("m receiver edit slack a", "m notification add --replace slack a"),
            ("m receiver update slack a --replace", "m notification add slack a --replace"),
            ("m cluster ca status", "m fleet ca status"),
            ("m user describe lock", ""),
        ] {
            let words: Vec<OsString> = typed.split(' ').map(OsString::from).collect();
            assert_eq!(
                translate(&program, &words).unwrap_or_default().join(" ".as_ref()),
                original
            );
        }
    }
}
