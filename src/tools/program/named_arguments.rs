//! Accepts positional arguments as flags, as in `receiver create ops --type slack --url URL`.

use std::ffi::OsString;

use clap::Command;

use super::usage_error::takes_next_argument;

/// For each position, the flags that can stand for it.
type Positions = &'static [&'static [&'static str]];

fn positions_of(noun: &str, verb: &str) -> Positions {
    match (noun, verb) {
        ("receiver", "create" | "update") => &[&["--type", "--kind"], &["--name"], &["--url"]],
        ("silence", "create" | "update") => &[&["--name"], &["--cluster"]],
        ("policy" | "receiver" | "silence", _) => &[&["--name"]],
        ("access", _) => &[&["--user", "--principal"]],
        ("user", "describe" | "lock" | "unlock") => &[&["--user", "--email"]],
        ("cluster", "describe" | "report" | "update") => &[&["--cluster", "--id"]],
        _ => &[],
    }
}

/// Moves the values of such flags to their positions. `words` start with the program's name.
pub(super) fn to_positions(program: &Command, words: &[OsString]) -> Option<Vec<OsString>> {
    let words: Vec<&str> = words.iter().map(|word| word.to_str()).collect::<Option<_>>()?;
    let (path, rest) = words.split_first_chunk::<3>()?;
    let [_, noun, verb] = path;
    let noun = program.find_subcommand(noun)?;
    let command = noun.find_subcommand(verb)?;
    let positions = positions_of(noun.get_name(), command.get_name());

    let mut named = vec![Vec::new(); positions.len()];
    let mut unnamed = Vec::new();
    let mut flags = Vec::new();
    let mut rest = rest.iter().copied();
    while let Some(word) = rest.next() {
        let (flag, value) = word.split_once('=').map_or((word, None), |(a, b)| (a, Some(b)));
        if let Some(at) = positions.iter().position(|names| names.contains(&flag)) {
            named.get_mut(at)?.push(value.or_else(|| rest.next())?);
        } else if word.starts_with('-') {
            flags.push(word);
            if takes_next_argument(command, word) || takes_next_argument(program, word) {
                flags.extend(rest.next());
            }
        } else {
            unnamed.push(word);
        }
    }
    if named.iter().all(Vec::is_empty) {
        return None;
    }

    let mut result = path.to_vec();
    let mut unnamed = unnamed.into_iter();
    for values in named {
        if values.is_empty() {
            result.extend(unnamed.next());
        }
        result.extend(values);
    }
    Some(result.into_iter().chain(unnamed).chain(flags).map(OsString::from).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::definitions;

    #[test]
    fn flags_and_positional_arguments_can_be_mixed() {
        let program = definitions();
        for (typed, expected) in [
            (
                "m receiver add ops --url=u?a=b --severity critical --type slack",
                "m receiver add slack ops u?a=b --severity critical",
            ),
            ("m silence create -y --cluster a --for 1h", "m silence create a -y --for 1h"),
            ("m silence end --cluster a", ""),
            ("m access list --user", ""),
        ] {
            let words: Vec<OsString> = typed.split(' ').map(OsString::from).collect();
            assert_eq!(
                to_positions(&program, &words).unwrap_or_default().join(" ".as_ref()),
                expected
            );
        }
    }
}
