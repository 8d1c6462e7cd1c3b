//! Other names that people try for the flags of the daily commands.

use clap::{Arg, Command};

const COMMANDS: [&str; 8] = [
    "cluster ",
    "policy ",
    "access ",
    "silence ",
    "receiver ",
    "incident ",
    "audit list",
    "user lock",
];

const SYNONYMS: [(&str, &[&str]); 11] = [
    ("at", &["start", "from"]),
    ("since", &["start", "from"]),
    ("until", &["end", "to", "expires"]),
    ("for", &["duration", "ttl"]),
    ("schedule", &["cron", "every", "repeat"]),
    ("principal", &["user", "actor"]),
    ("rpc", &["action"]),
    ("min-severity", &["severity"]),
    ("reason", &["note", "comment", "message"]),
    ("note", &["reason", "comment", "message"]),
    ("description", &["reason", "note", "comment"]),
];

/// Adds those that the command does not use for another flag.
pub(super) fn add(command: Command, path: &str) -> Command {
    if !COMMANDS.iter().any(|start| path.starts_with(start)) {
        return command;
    }

    let aliases = command.get_arguments().filter_map(Arg::get_all_aliases).flatten();
    let names = command.get_arguments().filter_map(Arg::get_long).chain(aliases);
    let mut taken: Vec<String> = names.map(str::to_owned).collect();
    command.mut_args(|mut flag| {
        let known = SYNONYMS.iter().find(|(name, _)| flag.get_long() == Some(name));
        for &synonym in known.into_iter().flat_map(|(_, synonyms)| *synonyms) {
            if !taken.iter().any(|name| name == synonym) {
                taken.push(synonym.to_owned());
                flag = flag.alias(synonym);
            }
        }
        if flag.get_all_aliases().is_some_and(|all| all.contains(&"message")) {
            flag = flag.short_alias('m');
        }
        flag
    })
}

#[cfg(test)]
mod tests {
    use crate::program::definitions;

    /// The flags that a list lacks, or another command that has one of the four.
    const EXCEPTIONS: [(&str, &str); 10] = [
        // Records have no labels. `--cluster` searches in the name of the resource.
        ("audit list", "region tier label"),
        // `cluster describe` names the receivers of a cluster.
        ("receiver list", "cluster region tier label"),
        // These take IDs as positional arguments.
        ("cluster enroll", "cluster"),
        ("cluster label", "cluster"),
        ("cluster report", "cluster"),
        ("cluster rotate-secrets", "cluster"),
        ("cluster update", "cluster"),
        // These are about single clusters, or about one region.
        ("cluster outage", "cluster tier label"),
        ("silence delete", "region tier label"),
        ("silence end", "region tier label"),
    ];

    #[test]
    fn a_daily_command_has_all_flags_for_clusters_or_none() {
        const FLAGS: [&str; 4] = ["cluster", "region", "tier", "label"];
        let mut program = definitions();
        program.build();
        for noun in ["access", "audit", "cluster", "incident", "policy", "receiver", "silence"] {
            for verb in program.find_subcommand(noun).unwrap().get_subcommands() {
                let names = verb
                    .get_arguments()
                    .flat_map(|it| it.get_all_aliases().into_iter().flatten().chain(it.get_long()));
                let names: Vec<_> = names.collect();
                let lacking: Vec<_> = FLAGS.into_iter().filter(|it| !names.contains(it)).collect();
                let path = format!("{noun} {}", verb.get_name());
                let is_known = EXCEPTIONS.contains(&(&path, &lacking.join(" ")));
                let selects_nothing = lacking == FLAGS && verb.get_name() != "list";
                assert!(lacking.is_empty() || selects_nothing || is_known, "{path}: {lacking:?}");
            }
        }
    }

    #[test]
    fn the_usual_names_of_flags_are_accepted() {
        let line = "muster silence create a --from 22:00 --duration 2h --comment upgrade";
        definitions().try_get_matches_from(line.split(' ')).unwrap();
    }
}
