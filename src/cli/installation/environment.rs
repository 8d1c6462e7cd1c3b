//! The file `environment` of an installation. People write it as for a shell, but systemd reads it.

use std::collections::BTreeMap;

use crate::output::{self, Failure};

/// Reads lines `NAME=value`, also in the form of a shell script.
pub(super) fn variables(text: &str) -> Result<BTreeMap<&str, &str>, Failure> {
    let mut variables = BTreeMap::new();
    for (line, number) in text.lines().map(str::trim).zip(1..) {
        if is_blank(line) {
            continue;
        }
        let Some((name, value)) = line.trim_start_matches("export ").split_once('=') else {
            return Err(Failure::new(format!(
                "line {number} of the file environment is not NAME=value"
            )));
        };
        variables.insert(name.trim(), value.trim().trim_matches(['"', '\'']));
    }
    Ok(variables)
}

/// systemd ignores lines that start with `export`.
pub(super) fn for_systemd(text: &str) -> Result<String, Failure> {
    variables(text)?;
    Ok(output::lines(text.lines().map(|line| line.trim().trim_start_matches("export "))))
}

fn is_blank(line: &str) -> bool {
    line.is_empty() || line.starts_with(['#', ';'])
}

/// Fails at a line that means something else to systemd than to a shell. The error quotes no value.
pub(super) fn check(text: &str) -> Result<(), Failure> {
    variables(text)?;
    for (line, number) in text.lines().map(str::trim).zip(1..).filter(|(line, _)| !is_blank(line)) {
        let (name, value) = line.trim_start_matches("export ").split_once('=').unwrap_or_default();
        if let Some(misreading) = misreading(name.trim(), value.trim()) {
            return Err(Failure::new(format!(
                "line {number} of the file environment: {misreading}"
            )));
        }
    }
    Ok(())
}

fn misreading(name: &str, value: &str) -> Option<&'static str> {
    let is_name = !name.starts_with(|first: char| first.is_ascii_digit())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
    if name.is_empty() || !is_name {
        return Some(
            "systemd ignores the line, because a name may only have letters, digits and _",
        );
    }

    let quote = value.chars().next().filter(|first| ['"', '\''].contains(first));
    let (quoted, unquoted) = match quote.map(|quote| value.split_at(1).1.rsplit_once(quote)) {
        Some(None) => {
            return Some(
                "its quote is not closed, so the following lines become part of the value",
            );
        }
        Some(Some(parts)) => parts,
        None => ("", value),
    };
    let expanded_by_shells = if quote == Some('"') { quoted } else { unquoted };

    if unquoted.contains(" #") || unquoted.contains("\t#") {
        Some("the comment becomes a part of the value: move it to a line of its own")
    } else if expanded_by_shells.contains(['$', '`']) {
        Some("systemd expands no variable or command: write the value itself, in single quotes")
    } else if unquoted.contains('\\') {
        Some("systemd removes the backslash: put the value in single quotes")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_that_systemd_misreads_are_named_by_their_number() {
        for (line, reason) in [
            ("A=eu-central-1  # Frankfurt", "comment"),
            ("A='eu' # Frankfurt", "comment"),
            ("export A=\"$HOME/key\"", "expands"),
            ("A=`cat key`", "expands"),
            ("A=DOMAIN\\user", "backslash"),
            ("A=\"open", "not closed"),
            ("AWS-REGION=eu", "ignores"),
        ] {
            let found = check(&format!("# keys\r\n\r\n{line}\r\n")).unwrap_err().summary();
            assert!(found.starts_with("line 3 ") && found.contains(reason), "{line}: {found}");
        }
        check("A=a#b\nB='$x \\ # y'\nC=\"a # b\"\nD=\nexport E = 1").unwrap();
    }
}
