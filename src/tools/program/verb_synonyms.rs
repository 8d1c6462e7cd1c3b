//! Other names that people try for the nouns and verbs of the daily commands.

use clap::{Arg, ArgAction, Command};

/// Each noun with its other names.
const NOUNS: [(&str, &[&str]); 13] = [
    ("cluster", &["clusters"]),
    ("policy", &["policies"]),
    ("access", &[]),
    ("silence", &["silences", "maintenance"]),
    ("receiver", &["receivers"]),
    ("connector", &["connectors"]),
    ("user", &["users"]),
    ("incident", &["incidents"]),
    ("directory", &["directories"]),
    ("backup", &["backups"]),
    ("replica", &["replicas"]),
    ("license", &["licenses"]),
    ("audit", &[]),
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

/// These changes ask no question. They accept `--yes`, so that nobody has to remember which ones do.
const WITHOUT_QUESTION: [&str; 10] = [
    "user lock",
    "user unlock",
    "connector create",
    "connector update",
    "idp create-connector",
    "idp update-connector",
    "incident ack",
    "user reset-totp",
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
    for (noun, other_names) in NOUNS {
        program = program.mut_subcommand(noun, |command| {
            command.aliases(other_names).mut_subcommands(add_synonyms)
        });
    }
    program
}

fn add_synonyms(verb: Command) -> Command {
    let name = verb.get_name();
    let Some(synonyms) = SYNONYMS.into_iter().find(|names| names.contains(&name)) else {
        return verb;
    };
    let is_new =
        |synonym: &&str| *synonym != name && verb.get_all_aliases().all(|alias| alias != *synonym);
    let new: Vec<&'static str> = synonyms.iter().copied().filter(is_new).collect();
    verb.aliases(new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::definitions;

    #[test]
    fn all_nouns_have_the_same_verbs_and_flags() {
        let program = definitions();
        program.clone().debug_assert();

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
                let command =
                    path.split(' ').fold(&program, |it, name| it.find_subcommand(name).unwrap());
                assert!(command.get_arguments().any(|it| it.get_long() == Some(flag)), "{path}");
            }
        }
    }
}
