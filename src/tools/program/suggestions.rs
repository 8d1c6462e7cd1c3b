//! Suggests commands for a word that names none.

use clap::Command;

const SUGGESTIONS_MAX: usize = 5;
const SIMILARITY_MIN: f64 = 0.7;

/// Words for tasks, and the commands that do them.
#[rustfmt::skip]
const KEYWORDS: &[(&str, &[&str])] = &[
    ("grant give allow assign role roles permission permissions", &["policy create", "access list"]),
    ("offboard leaver disable block suspend deactivate ban", &["user lock"]),
    ("revoke", &["policy delete", "user lock"]),
    ("enable unblock", &["user unlock"]),
    ("admins administrators who group groups", &["access list"]),
    ("uptime availability sla downtime", &["cluster report"]),
    ("unhealthy down health", &["cluster list --unhealthy"]),
    ("mute snooze pause", &["silence create"]),
    ("unmute unsilence expire cancel stop", &["silence end"]),
    ("alert alerts alarm alarms problems", &["incident list", "receiver list"]),
    ("resolve close", &["incident ack"]),
    ("webhook slack pagerduty email teams notify notifications", &["receiver create"]),
    ("enroll register onboard", &["cluster enroll"]),
    ("ldap oidc saml sso provider", &["connector create"]),
    ("log logs history changes", &["audit list", "cluster events"]),
    ("node nodes member members leader", &["replica list"]),
    ("robot robots", &["auth get-robot-token --enterprise", "auth set enterprise"]),
];

/// Verbs that a noun lacks on purpose, and what to do instead.
const INSTEAD: [(&str, &str, &str); 6] = [
    ("license", "renew extend update upload install", "license activate"),
    ("access", "export report", "access list -o csv"),
    ("user", "delete remove rm", "user lock"),
    ("user", "create add invite", "policy create"),
    ("access", "create add", "policy create"),
    ("access", "delete remove rm", "policy delete"),
];

/// A similar spelling must never lead to a command with one of these words.
const DESTRUCTIVE: &str = "abandon approve deactivate delete discard force forget lock recover remove replace restore revoke rotate";

/// `parent` is the path before the unknown `word`, and `next` is the word after it.
pub(super) fn find(program: &Command, parent: &str, word: &str, next: Option<&str>) -> Vec<String> {
    let word = word.to_lowercase();
    let has_word = |words: &str| words.split(' ').any(|it| it == word);
    if let Some((.., command)) =
        INSTEAD.iter().find(|(noun, verbs, _)| *noun == parent && has_word(verbs))
    {
        return vec![(*command).to_owned()];
    }
    // kubectl has the verb first.
    if parent.is_empty()
        && let Some(noun) = next.and_then(|next| program.find_subcommand(next))
    {
        let verb = if word == "get" { "list" } else { &word };
        if let Some(verb) = noun.find_subcommand(verb) {
            return vec![format!("{noun} {verb}")];
        }
    }

    let by_keyword = KEYWORDS.iter().filter(|(words, _)| has_word(words));
    let mut found: Vec<String> =
        by_keyword.flat_map(|(_, commands)| *commands).map(|it| (*it).to_owned()).collect();
    let is_usual_verb =
        super::verb_synonyms::SYNONYMS.iter().any(|names| names.contains(&word.as_str()));
    for (path, command) in all_commands(program, "") {
        let (above, name) = path.rsplit_once(' ').unwrap_or(("", &path));
        let is_sibling = above == parent;
        let is_destructive =
            path.split([' ', '-']).any(|part| DESTRUCTIVE.split(' ').any(|it| it == part));
        let is_similar = is_sibling && !is_destructive && is_similar(&word, name);

        // `backup delete` must not suggest `cluster delete`.
        let may_be_elsewhere = parent.is_empty() || !(is_usual_verb || is_destructive);
        let is_named = name == word || command.get_all_aliases().any(|alias| alias == word);
        if (is_similar || (is_named && may_be_elsewhere)) && !found.contains(&path) {
            found.push(path);
        }
    }
    found.truncate(SUGGESTIONS_MAX);
    found
}

pub(super) fn is_similar(typed: &str, name: &str) -> bool {
    strsim::normalized_damerau_levenshtein(typed, name) >= SIMILARITY_MIN
}

fn all_commands<'a>(parent: &'a Command, path: &str) -> Vec<(String, &'a Command)> {
    let mut all = Vec::new();
    for command in
        parent.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help")
    {
        let path = format!("{path} {command}").trim_start().to_owned();
        all.push((path.clone(), command));
        all.extend(all_commands(command, &path));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::definitions;

    #[test]
    fn a_guess_leads_to_a_useful_command_and_no_typo_to_a_destructive_one() {
        let program = definitions();
        for (parent, word, next, expected) in [
            ("", "offboard", None, "user lock"),
            ("", "get", Some("clusters"), "cluster list"),
            ("", "enroll", None, "cluster enroll"),
            ("user", "grant", None, "policy create, access list"),
            ("license", "renew", None, "license activate"),
            ("user", "remove", None, "user lock"),
            ("cluster", "lsit", None, "cluster list"),
            ("cluster", "delet", None, ""),
            ("backup", "restor", None, ""),
            ("backup", "delete", None, ""),
        ] {
            assert_eq!(find(&program, parent, word, next).join(", "), expected, "{parent} {word}");
        }

        let paths: Vec<String> =
            all_commands(&program, "").into_iter().map(|(path, _)| path).collect();
        for command in KEYWORDS.iter().flat_map(|(_, commands)| *commands) {
            assert!(
                paths.iter().any(|path| command.split(" --").next() == Some(path)),
                "{command}"
            );
        }
    }
}
