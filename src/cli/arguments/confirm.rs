//! Confirmation of destructive commands: typed at a terminal, or given as a flag by a script.

use std::io::{self, BufRead, IsTerminal};

use clap::Args;
use muster_text::escape::escape;

use crate::client::remote::{Format, Remote};
use crate::output::{self, Exit, Failure};

// Not a doc comment: clap would print it as the description of the commands. For commands that
// show a plan.
#[derive(Debug, Args)]
pub(crate) struct ConfirmOptions {
    /// Print the plan, without changing anything.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    pub(crate) remote: Remote,
}

impl ConfirmOptions {
    /// With JSON, the text is printed only for the question, and to standard error.
    pub(crate) fn show_plan(&self, text: &str) -> Result<(), Failure> {
        match self.remote.output {
            Format::Table => return output::data(text),
            Format::Json if self.yes || self.dry_run => (),
            Format::Json => output::write_stderr(text),
        }
        Ok(())
    }

    /// See [`require_consent_unless`].
    pub(crate) fn require_consent(&self, doubt: &str) -> Result<(), Failure> {
        require_consent_unless(self.yes || self.dry_run, doubt)
    }

    /// Asks only a person at a terminal, about a plan that is shown already.
    pub(crate) fn ask_person(&self, question: &str) -> Result<(), Failure> {
        if is_interactive() && !self.yes { require_yes(question, "") } else { Ok(()) }
    }

    /// See [`require_yes_to`]. `shown` is the text that [`Self::show_plan`] got. None with `--yes`.
    pub(crate) async fn confirm<P>(
        &self,
        question: &str,
        shown: &str,
        current: impl Future<Output = Result<P, Failure>>,
        is_same: impl FnOnce(&P) -> bool,
    ) -> Result<Option<P>, Failure> {
        if self.yes {
            return Ok(None);
        }
        if self.remote.output == Format::Table {
            repeat_if_redirected(shown);
        }
        require_yes_to(question, current, is_same).await.map(Some)
    }
}

/// Before a question: shows a plan at the terminal, if standard output has taken it elsewhere.
pub fn repeat_if_redirected(plan: &str) {
    if io::stdin().is_terminal() && !io::stdout().is_terminal() {
        output::write_stderr(plan);
    }
}

/// Offers an optional step. Without a terminal, the answer is no.
pub(crate) fn ask(question: &str) -> Result<bool, Failure> {
    Ok(io::stdin().is_terminal() && is_yes(&read_answer(&format!("{question} [y/N] "))?))
}

/// Asks about a plan. The answer may take minutes, so it only counts if the `current` plan, which is
/// made after it, is the same. Returns that one, whose times count from the answer.
pub(crate) async fn require_yes_to<P>(
    question: &str,
    current: impl Future<Output = Result<P, Failure>>,
    is_same: impl FnOnce(&P) -> bool,
) -> Result<P, Failure> {
    require_yes(question, "--yes")?;
    require_same(current, is_same).await
}

/// The check after an answer, see [`require_yes_to`].
pub(crate) async fn require_same<P>(
    current: impl Future<Output = Result<P, Failure>>,
    is_same: impl FnOnce(&P) -> bool,
) -> Result<P, Failure> {
    let current = current.await.map_err(|failure| failure.cause("nothing was changed"))?;
    if !is_same(&current) {
        return Err(Failure::new(
            "nothing was changed, because the plan is no longer the one shown",
        )
        .hint("repeat the command to see the new plan"));
    }
    Ok(current)
}

/// Whether to ask before a change that scripts may make without a flag.
pub(crate) fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal()
}

/// For arguments that are probably a mistake. A person is asked, and a script needs `--yes`.
pub(crate) fn require_consent_unless(is_confirmed: bool, doubt: &str) -> Result<(), Failure> {
    if !is_confirmed {
        return require_yes(doubt, "--yes");
    }
    output::write_stderr_line(&format!("warning: {doubt}"));
    Ok(())
}

/// Succeeds only if the user types exactly `wanted`. Without a terminal it fails, and `flag` names
/// the flags that a script has to set.
pub fn require_typed(question: &str, wanted: &str, flag: &str) -> Result<(), Failure> {
    let prompt = format!("Type {wanted:?} to continue: ");
    require_answer(question, &prompt, flag, |answer| answer == wanted)
}

/// Like [`require_typed`], but `y` or `yes` is sufficient.
pub fn require_yes(question: &str, flag: &str) -> Result<(), Failure> {
    require_answer(question, "Continue? [y/N] ", flag, is_yes)
}

fn is_yes(answer: &str) -> bool {
    ["y", "yes"].iter().any(|yes| answer.eq_ignore_ascii_case(yes))
}

fn read_answer(prompt: &str) -> Result<String, Failure> {
    output::write_stderr(prompt);
    let mut line = String::new();
    io::stdin()
        .lock()
        .read_line(&mut line)
        .map_err(|error| Failure::new("cannot read the confirmation").caused_by(&error))?;
    Ok(line.trim().to_owned())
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
    if is_confirmed(&read_answer(prompt)?) {
        Ok(())
    } else {
        Err(Failure::new("not confirmed, nothing was changed").exit(Exit::Usage))
    }
}
