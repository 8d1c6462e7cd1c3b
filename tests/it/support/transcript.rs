//! The output of commands, with placeholders for values that differ between runs.

use std::fmt::Write as _;

use super::authority::code;
use super::cli::Cli;
use super::replicas::Replicas;

/// Commands with their output and exit code. Lines of standard error start with `2| `. The prompt
/// `E$` instead of `$` means that the command printed `Using enterprise context: test`.
pub(crate) struct Transcript<'a> {
    cli: &'a Cli,
    placeholders: Vec<(String, &'static str)>,
    pub(crate) text: String,
}

impl<'a> Transcript<'a> {
    pub(crate) fn new(cli: &'a Cli, replicas: &Replicas) -> Transcript<'a> {
        let placeholders = vec![
            (replicas.pachd_address(0), "SERVER"),
            (code(), "CODE"),
            (cli.home().display().to_string(), "HOME"),
        ];
        Transcript { cli, placeholders, text: String::new() }
    }

    /// Prints `name` instead of `value` from now on.
    pub(crate) fn replace(&mut self, value: &str, name: &'static str) -> &mut Self {
        self.placeholders.push((value.to_owned(), name));
        self
    }

    pub(crate) fn run(&mut self, line: &str) -> &mut Self {
        self.run_with(line, "")
    }

    pub(crate) fn run_with(&mut self, line: &str, input: &str) -> &mut Self {
        let arguments: Vec<&str> = line.split_whitespace().collect();
        let ran = self.cli.run_with(&arguments, input);
        let with_names = |text: &str| {
            let text = self
                .placeholders
                .iter()
                .fold(text.to_owned(), |text, (value, name)| text.replace(value.as_str(), name));
            let lines: Vec<String> = text.lines().map(with_placeholders).collect();
            lines.iter().fold(String::new(), |text, line| text + line + "\n")
        };
        let (line, out, err) = (with_names(line), with_names(&ran.out), with_names(&ran.err));
        let mut errors: Vec<&str> = err.lines().collect();
        errors.retain(|line| *line != "Using enterprise context: test");
        let prompt = if errors.len() < err.lines().count() { "E$" } else { "$" };
        let is_complete = ran.out.is_empty() || ran.out.ends_with('\n');
        let end = if is_complete { "" } else { "(no newline)\n" };
        write!(self.text, "{prompt} {line}{out}{end}").unwrap();
        for line in errors {
            writeln!(self.text, "2| {line}").unwrap();
        }
        if ran.code != 0 {
            writeln!(self.text, "exit {}", ran.code).unwrap();
        }
        self
    }
}

/// Replaces generated secrets and current times with placeholders.
fn with_placeholders(line: &str) -> String {
    if line.starts_with("Plan ID: ") {
        return "Plan ID: …".to_owned();
    }
    for (key, name) in [
        ("Shared secret: ", "SECRET"),
        ("last_heartbeat: 2", "TIME"),
        ("Token: ", "TOKEN"),
        ("token ID: ", "ID"),
        ("session expires: ", "TIME"),
        ("The oldest of the clusters' reports was read ", "AGE"),
        ("  \"cluster_deployment_id\": ", "DEPLOYMENT"),
    ] {
        if line.starts_with(key) && !line.contains("given") {
            return format!("{}{name}", key.trim_end_matches('2'));
        }
    }
    line.to_owned()
}
