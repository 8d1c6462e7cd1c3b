//! Output and exit codes of the command line: data goes to standard output, everything else to
//! standard error.

use std::fmt::{Display, Write as _};
use std::fs::{File, Permissions};
use std::io::{self, IsTerminal, Write};
use std::ops::ControlFlow;
use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::ExitCode;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use muster_text::escape::{escape, escape_controls};
use serde::Serialize;
use serde_json::Value;

/// Limits printing a failure: the process must exit even if nothing reads its standard error.
const PRINT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The command failed, locally or on the server.
    Failed = 1,
    /// The arguments are invalid.
    Usage = 2,
    /// The group has a quorum, but there are problems.
    Degraded = 7,
    /// The group has no quorum, or no replica can be reached.
    Down = 8,
    /// An internal failure, including IO.
    Internal = 70,
    Damaged = 71,
    /// An IO error at startup, such as a port in use.
    Start = 74,
    /// The configuration is invalid, or the data belongs to another replica or group.
    InvalidConfig = 78,
}

impl Exit {
    #[expect(clippy::as_conversions, reason = "converts an enum to its discriminant")]
    pub fn code(self) -> u8 {
        self as u8
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    exit: u8,
    message: String,
    causes: Vec<String>,
    hints: Vec<Hint>,
    is_pachctl_format: bool,
    no_response: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Hint {
    text: String,
    /// It is also printed if standard error is no terminal.
    is_for_scripts: bool,
    /// The role that it recommends.
    role: Option<&'static str>,
}

const READING_ROLES: [&str; 2] = ["fleetViewer", "accessViewer"];

impl Failure {
    /// A failure of one of Muster's own commands; `what` names what failed.
    pub fn new(what: impl Into<String>) -> Self {
        Failure {
            exit: Exit::Failed.code(),
            message: what.into(),
            causes: Vec::new(),
            hints: Vec::new(),
            is_pachctl_format: false,
            no_response: false,
        }
    }

    /// A failure in pachctl's format, which scripts match: the text without a prefix.
    pub fn pachctl(what: impl Into<String>) -> Self {
        Failure { is_pachctl_format: true, ..Failure::new(what) }
    }

    /// Adds an error and its sources as causes.
    #[must_use]
    pub fn caused_by(mut self, cause: &(dyn std::error::Error + '_)) -> Self {
        let mut next = Some(cause);
        while let Some(cause) = next {
            let text = cause.to_string();
            // Many errors include the text of their source.
            if !self.causes.last().is_some_and(|last| last.ends_with(&text)) {
                self.causes.push(text);
            }
            next = cause.source();
        }
        self
    }

    #[must_use]
    pub fn cause(mut self, text: impl Into<String>) -> Self {
        self.causes.push(text.into());
        self
    }

    /// Prepends context in pachctl's format: `outer: inner`.
    #[must_use]
    pub fn context(mut self, outer: &str) -> Self {
        self.message = format!("{outer}: {}", self.message);
        self
    }

    /// Adds advice after the earlier hints. The safest way belongs first.
    #[must_use]
    pub fn hint(self, text: impl Into<String>) -> Self {
        let is_for_scripts = !self.is_pachctl_format;
        self.with_hint(Hint { text: text.into(), is_for_scripts, role: None })
    }

    /// A hint that also follows a failure in pachctl's format if standard error is no terminal.
    #[must_use]
    pub fn next_step(self, text: impl Into<String>) -> Self {
        self.with_hint(Hint { text: text.into(), is_for_scripts: true, role: None })
    }

    /// Recommends a role instead of any that was recommended before.
    #[must_use]
    pub fn ask_for_role(mut self, role: &'static str) -> Self {
        self.hints.retain(|hint| hint.role.is_none());
        let is_for_scripts = !self.is_pachctl_format;
        self.with_hint(Hint {
            text: format!("ask for the role {role}"),
            is_for_scripts,
            role: Some(role),
        })
    }

    /// Whether the caller lacks a role that a hint recommends.
    pub fn needs_role(&self) -> bool {
        self.hints.iter().any(|hint| hint.role.is_some())
    }

    /// For a change that reads first. If that is denied, a role that can only read would not be enough.
    #[must_use]
    pub fn of_change_by(self, role: &'static str) -> Self {
        let mut recommended = self.hints.iter().filter_map(|hint| hint.role);
        if recommended.any(|it| READING_ROLES.contains(&it)) {
            self.ask_for_role(role)
        } else {
            self
        }
    }

    fn with_hint(mut self, hint: Hint) -> Self {
        if !self.hints.contains(&hint) {
            self.hints.push(hint);
        }
        self
    }

    #[must_use]
    pub fn exit(mut self, exit: Exit) -> Self {
        self.exit = exit.code();
        self
    }

    /// Marks that no server responded; some commands have an exit code for that.
    #[must_use]
    pub fn no_response(self) -> Self {
        Failure { no_response: true, ..self }
    }

    pub fn is_no_response(&self) -> bool {
        self.no_response
    }

    #[must_use]
    pub fn exit_if_unreached(self, exit: Exit) -> Self {
        if self.no_response { self.exit(exit) } else { self }
    }

    #[must_use]
    pub fn exit_code(mut self, code: u8) -> Self {
        self.exit = code;
        self
    }

    /// What failed, without causes and hints.
    pub fn text(&self) -> &str {
        self.message.trim()
    }

    /// What failed and why, in one line.
    pub fn summary(&self) -> String {
        let causes = self.causes.iter().map(|cause| cause.trim());
        std::iter::once(self.text()).chain(causes).collect::<Vec<_>>().join(": ")
    }

    /// The text for standard error. In pachctl's format the hints are printed only to a terminal,
    /// because scripts match the text.
    fn render(&self, to_terminal: bool) -> String {
        let mut text = if self.is_pachctl_format {
            self.summary() + "\n"
        } else {
            let mut text = format!("error: {}\n", self.message.trim());
            for cause in &self.causes {
                // Further lines, which may be from a server, cannot pass for messages.
                let cause = cause.trim().replace('\n', "\n         ");
                let _ = writeln!(text, "  cause: {cause}");
            }
            text
        };

        for hint in &self.hints {
            if to_terminal || hint.is_for_scripts {
                let _ = writeln!(text, "  try:   {}", hint.text);
            }
        }
        text
    }
}

/// Prints the failure, if any, and returns the exit code.
pub fn report(result: Result<(), Failure>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            let text = failure.render(io::stderr().is_terminal());
            let (printed, is_printed) = mpsc::sync_channel(1);
            let print = move || {
                write_stderr(&text);
                printed.send(())
            };
            if thread::Builder::new().spawn(print).is_ok() {
                let _is_printed = is_printed.recv_timeout(PRINT_TIMEOUT);
            }
            ExitCode::from(failure.exit)
        }
    }
}

/// Writes a secret to standard output, after `prepare_for_secret`.
pub fn secret(text: &str) -> Result<(), Failure> {
    prepare_for_secret()?;
    data(text)
}

/// If standard output is a file, makes it private. A command calls this before it changes a secret that
/// cannot be requested again.
pub(crate) fn prepare_for_secret() -> Result<(), Failure> {
    let file = io::stdout().as_fd().try_clone_to_owned().map(File::from);
    file.and_then(|file| make_private(&file)).map_err(|error| {
        Failure::new("cannot write a secret to a file that other users can read")
            .caused_by(&error)
            .hint("run chmod 600 on the file first, or redirect the output to a file of your own")
    })
}

/// Removes the access of group and others to a regular file.
pub(crate) fn make_private(file: &File) -> io::Result<()> {
    let found = file.metadata()?;
    let mode = found.permissions().mode();
    if found.is_file() && mode & 0o077 != 0 {
        file.set_permissions(Permissions::from_mode(mode & 0o700))?;
    }
    Ok(())
}

/// Writes data to standard output. A closed pipe is not a failure.
pub fn data(text: &str) -> Result<(), Failure> {
    stream(text).map(drop)
}

/// All JSON and YAML output passes through a [`Value`], which sorts the keys.
pub fn to_json(value: impl Serialize) -> Value {
    // This fails for maps with compound keys, which no output has.
    serde_json::to_value(value).unwrap_or_default()
}

/// Indented JSON with a newline at the end.
pub fn json_text(value: impl Serialize) -> String {
    format!("{:#}\n", to_json(value))
}

/// The values as lines.
pub fn lines<T: Display>(values: impl IntoIterator<Item = T>) -> String {
    let mut text = String::new();
    for value in values {
        let _ = writeln!(text, "{value}");
    }
    text
}

/// Like [`data`], for output without an end: breaks if the pipe is closed.
pub(crate) fn stream(text: &str) -> Result<ControlFlow<()>, Failure> {
    stream_unescaped(&escape_controls(text))
}

/// Like [`stream`], for text with control sequences of this program. All other output is escaped, as
/// it may contain text from a server or another user.
pub(crate) fn stream_unescaped(text: &str) -> Result<ControlFlow<()>, Failure> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Ok(ControlFlow::Continue(())),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(ControlFlow::Break(())),
        Err(error) => Err(Failure::new("cannot write to standard output").caused_by(&error)),
    }
}

pub fn write_stderr_line(line: &str) {
    write_stderr(&format!("{line}\n"));
}

/// Writes text without a newline to standard error. Errors cannot be reported anywhere.
pub fn write_stderr(text: &str) {
    drop(io::stderr().lock().write_all(escape(text).as_bytes()));
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn musters_format_has_causes_and_all_hints() {
        let failure = Failure::new("cannot read the license")
            .caused_by(&io::Error::other("input/output error"))
            .hint("use another disk")
            .hint("read it from standard input");
        expect![[r#"
            error: cannot read the license
              cause: input/output error
              try:   use another disk
              try:   read it from standard input
        "#]]
        .assert_eq(&failure.render(false));
    }

    #[test]
    fn files_become_private_and_pipes_are_accepted() {
        let file = tempfile::tempfile().unwrap();
        for mode in [0o600, 0o644, 0o660] {
            file.set_permissions(Permissions::from_mode(mode)).unwrap();
            make_private(&file).unwrap();
            assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        }
        let (_reader, pipe) = io::pipe().unwrap();
        make_private(&File::from(std::os::fd::OwnedFd::from(pipe))).unwrap();
    }

    #[test]
    fn pachctls_format_is_one_line() {
        let failure = Failure::pachctl("could not connect \n").cause("no").hint("yes");
        assert_eq!(failure.render(false), "could not connect: no\n");
        assert_eq!(failure.render(true), "could not connect: no\n  try:   yes\n");
    }
}
