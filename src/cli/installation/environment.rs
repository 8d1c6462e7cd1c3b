//! The file `environment` of an installation. People write it as for a shell, but systemd reads it.

use std::collections::BTreeMap;

use crate::output::Failure;

/// A line `NAME=value`. In quotes, the value may go on in further lines.
struct Assignment<'a> {
    line: usize,
    name: &'a str,
    value: String,
    /// As it is written, without `export`.
    written: &'a str,
    /// How the line means something else to systemd than to a shell.
    misreading: Option<&'static str>,
}

/// Reads the values as systemd does, also if the lines start with `export`.
pub(super) fn variables(text: &str) -> Result<BTreeMap<&str, String>, Failure> {
    Ok(assignments(text)?.into_iter().map(|it| (it.name, it.value)).collect())
}

/// A line that gives this value to systemd, to a shell and to [`variables`].
pub(super) fn line(name: &str, value: &str) -> String {
    if !value.contains('\'') {
        return format!("{name}='{value}'");
    }
    let escaped =
        ESCAPED.iter().fold(value.to_owned(), |text, it| text.replace(*it, &format!("\\{it}")));
    format!("{name}=\"{escaped}\"")
}

/// systemd ignores lines that start with `export`.
pub(super) fn for_systemd(text: &str) -> Result<String, Failure> {
    let text = text.replace("\r\n", "\n");
    let mut result = text.clone();
    for Assignment { written, .. } in assignments(&text)? {
        result = result.replacen(&format!("export {written}"), written, 1);
    }
    Ok(result)
}

/// Fails at a line that means something else to systemd than to a shell. The error quotes no value.
pub(super) fn check(text: &str) -> Result<(), Failure> {
    match assignments(text)?.into_iter().find_map(|it| Some((it.line, it.misreading?))) {
        Some((line, misreading)) => Err(failure(line, misreading)),
        None => Ok(()),
    }
}

fn failure(line: usize, reason: &str) -> Failure {
    Failure::new(format!("line {line} of the file environment: {reason}"))
}

/// In double quotes, a backslash protects these. The backslash itself must come first.
const ESCAPED: [char; 4] = ['\\', '"', '$', '`'];
const EXPANSION: &str =
    "systemd expands no variable or command: write the value itself, in single quotes";

fn assignments(text: &str) -> Result<Vec<Assignment<'_>>, Failure> {
    let mut all = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (first_line, later) = rest.split_once('\n').unwrap_or((rest, ""));
        if first_line.starts_with(['#', ';']) {
            rest = later.trim_start();
            continue;
        }

        let line = text.lines().count() - rest.lines().count() + 1;
        let start = rest.strip_prefix("export ").unwrap_or(rest);
        let Some((name, value)) = start.split_once('=').filter(|(name, _)| !name.contains('\n'))
        else {
            return Err(Failure::new(format!(
                "line {line} of the file environment is not NAME=value"
            )));
        };
        let mut assignment = Assignment {
            line,
            name: name.trim(),
            value: String::new(),
            written: start,
            misreading: None,
        };
        rest = assignment.read_value(value.trim_start_matches([' ', '\t']))?;
        assignment.written = start.strip_suffix(rest).unwrap_or(start);
        all.push(assignment);
        rest = rest.trim_start();
    }
    Ok(all)
}

impl<'a> Assignment<'a> {
    /// Returns the text after the value.
    fn read_value(&mut self, text: &'a str) -> Result<&'a str, Failure> {
        let after_quotes = self.read_quoted(text)?;
        let (plain, rest) = after_quotes.split_once('\n').unwrap_or((after_quotes, ""));
        let plain = plain.trim_end();
        self.value.extend(plain.trim_start().chars().filter(|it| *it != '\\'));

        let is_name = !self.name.starts_with(|first: char| first.is_ascii_digit())
            && self.name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
        if self.name.is_empty() || !is_name {
            self.misreading = Some(
                "systemd ignores the line, because a name may only have letters, digits and _",
            );
        } else if plain.contains(" #") || plain.contains("\t#") {
            self.misreading =
                Some("the comment becomes a part of the value: move it to a line of its own");
        } else if plain.contains(['$', '`']) {
            self.misreading = Some(EXPANSION);
        } else if plain.contains('\\') {
            self.misreading = Some("systemd removes the backslash: put the value in single quotes");
        } else if plain.split_once(' ').is_some_and(|(_, later)| later.contains('=')) {
            self.misreading = Some(
                "systemd reads one variable from a line: divide it, or put the value in single quotes",
            );
        }
        Ok(rest)
    }

    /// Returns the text after the closing quote, or all of it if it starts with no quote.
    fn read_quoted(&mut self, text: &'a str) -> Result<&'a str, Failure> {
        let mut chars = text.chars();
        let Some(quote @ ('"' | '\'')) = chars.next() else { return Ok(text) };
        while let Some(next) = chars.next() {
            match next {
                _ if next == quote => return Ok(chars.as_str()),
                '\r' if chars.as_str().starts_with('\n') => {}
                '\\' if quote == '"' && chars.as_str().starts_with(ESCAPED) => {
                    self.value.extend(chars.next());
                }
                '$' | '`' if quote == '"' => {
                    self.misreading = Some(EXPANSION);
                    self.value.push(next);
                }
                _ => self.value.push(next),
            }
        }
        Err(failure(
            self.line,
            "its quote is not closed, so the following lines become part of the value",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_again() {
        for value in [
            "",
            "pass'",
            "a\"b",
            "it's $5 `now` \\n",
            "{\n  \"key\": \"a\\nb\"\n}",
            "export A=b # c",
        ] {
            let text = format!("# keys\nexport {}\nB=plain\n", line("A", value));
            check(&text).unwrap();
            for text in [for_systemd(&text).unwrap(), text.replace('\n', "\r\n"), text] {
                let expected = BTreeMap::from([("A", value.to_owned()), ("B", "plain".to_owned())]);
                assert_eq!(variables(&text).unwrap(), expected);
            }
        }
    }

    #[test]
    fn lines_that_systemd_misreads_are_named_by_their_number() {
        for (line, reason) in [
            ("A=eu-central-1  # Frankfurt", "comment"),
            ("A='eu' # Frankfurt", "comment"),
            ("export A=\"$HOME/key\"", "expands"),
            ("A=`cat key`", "expands"),
            ("A=DOMAIN\\user", "backslash"),
            ("A=\"open", "not closed"),
            ("export A=x B=y", "one variable"),
            ("AWS-REGION=eu", "ignores"),
        ] {
            let found = check(&format!("# keys\r\n\r\n{line}\r\n")).unwrap_err().summary();
            assert!(found.starts_with("line 3 ") && found.contains(reason), "{line}: {found}");
        }
        check("A=a#b\nB='$x \\ # y'\nC=\"a # b\"\nD=\nexport E = 1").unwrap();
    }
}
