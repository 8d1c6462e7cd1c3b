//! The `NOUN VERB` spellings of commands, and their original names.

const PROGRAM: &str = "muster ";

/// A noun, a verb, and the original command, possibly with a flag.
pub const VERBS: &[(&str, &str, &str)] = &[
    ("cluster", "list", "fleet list"),
    ("cluster", "describe", "fleet describe"),
    ("cluster", "create", "fleet enroll"),
    ("cluster", "update", "fleet set"),
    ("cluster", "delete", "fleet delete"),
    ("cluster", "label", "fleet label"),
    ("cluster", "events", "fleet events"),
    ("cluster", "report", "fleet report"),
    ("cluster", "outage", "fleet outage"),
    ("cluster", "enrollment-token", "fleet enrollment-token"),
    ("cluster", "rotate-secrets", "fleet rotate-secrets"),
    ("cluster", "ca", "fleet ca"),
    ("policy", "list", "fleet policy list"),
    ("policy", "describe", "fleet policy describe"),
    ("policy", "create", "fleet policy set"),
    ("policy", "update", "fleet policy update"),
    ("policy", "delete", "fleet policy remove"),
    ("policy", "confirm", "fleet policy confirm"),
    ("access", "list", "fleet access"),
    ("access", "describe", "fleet access"),
    ("silence", "list", "fleet maintenance list"),
    ("silence", "describe", "fleet maintenance describe"),
    ("silence", "create", "fleet maintenance start"),
    ("silence", "update", "fleet maintenance start"),
    ("silence", "end", "fleet maintenance end"),
    ("silence", "delete", "fleet maintenance end --delete"),
    ("receiver", "list", "notification list"),
    ("receiver", "describe", "notification describe"),
    ("receiver", "create", "notification add"),
    ("receiver", "update", "notification add --replace"),
    ("receiver", "delete", "notification remove"),
    ("receiver", "test", "notification test"),
    ("receiver", "retry", "notification retry"),
    ("connector", "list", "idp list-connector"),
    ("connector", "describe", "idp get-connector"),
    ("connector", "create", "idp create-connector"),
    ("connector", "update", "idp update-connector"),
    ("connector", "delete", "idp delete-connector"),
    ("connector", "check", "idp check-connector"),
    ("user", "lock", "auth lock"),
    ("user", "unlock", "auth unlock"),
    ("user", "list-locks", "auth list-locks"),
    ("user", "describe-lock", "auth describe-lock"),
    ("user", "session", "auth session"),
    ("replica", "describe", "replica status"),
    ("license", "describe", "license get-state"),
];

/// Rewrites the commands in a hint of the server, which uses the original names because clients of
/// earlier releases know only those.
pub fn current(hint: &str) -> String {
    let mut parts = hint.split(PROGRAM);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for command in parts {
        text.push_str(PROGRAM);
        text.push_str(renamed(command).as_deref().unwrap_or(command));
    }
    text
}

fn renamed(command: &str) -> Option<String> {
    VERBS.iter().find_map(|(noun, verb, original)| {
        let rest = command.strip_prefix(original)?;
        let is_whole_word = !rest.starts_with(|next: char| next.is_alphanumeric() || next == '-');
        (is_whole_word && !original.starts_with(noun)).then(|| format!("{noun} {verb}{rest}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_get_the_current_spellings() {
        assert_eq!(
            current("Run muster fleet enroll a, or muster fleet enrollment-token create."),
            "Run muster cluster create a, or muster cluster enrollment-token create."
        );
    }
}
