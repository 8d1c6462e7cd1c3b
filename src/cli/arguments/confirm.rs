//! Confirmation of destructive commands: typed at a terminal, or given as a flag by a script.

use std::io::{self, BufRead, IsTerminal};

use muster_text::escape::escape;

use crate::output::{self, Exit, Failure};

/// Succeeds only if the user types exactly `wanted`. Without a terminal it fails, and `flag` names
/// the flags that a script has to set.
pub(crate) fn require_typed(question: &str, wanted: &str, flag: &str) -> Result<(), Failure> {
    let prompt = format!("Type {wanted:?} to continue: ");
    require_answer(question, &prompt, flag, |answer| answer == wanted)
}

/// Like [`require_typed`], but `y` or `yes` is sufficient.
pub(crate) fn require_yes(question: &str, flag: &str) -> Result<(), Failure> {
    require_answer(question, "Continue? [y/N] ", flag, |answer| {
        ["y", "yes"].iter().any(|yes| answer.eq_ignore_ascii_case(yes))
    })
}

fn require_answer(
    question: &str,
    prompt: &str,
    flag: &str,
    is_confirmed: impl Fn(&str) -> bool,
) -> Result<(), Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::new("confirmation required, but standard input is not a terminal")
            .cause(question)
            .hint(flag)
            .exit(Exit::Usage));
    }
    output::write_stderr_line(&escape(question));
    output::write_stderr(prompt);
    let mut line = String::new();
    io::stdin()
        .lock()
        .read_line(&mut line)
        .map_err(|error| Failure::new("cannot read the confirmation").caused_by(&error))?;
    if is_confirmed(line.trim()) {
        Ok(())
    } else {
        Err(Failure::new("not confirmed, nothing was changed").exit(Exit::Usage))
    }
}
