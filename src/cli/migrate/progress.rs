//! A line on the terminal that shows what a migration is doing.

use std::io::{self, IsTerminal as _, Write as _};

/// Writes nothing unless standard error is a terminal. The line is erased at the drop.
pub(super) struct Progress {
    is_terminal: bool,
}

impl Progress {
    pub(super) fn start(text: &str) -> Progress {
        let progress = Progress { is_terminal: io::stderr().is_terminal() };
        progress.show(text);
        progress
    }

    /// `text` is not escaped, so it must not come from a server. The cursor returns to the start of
    /// the line, where a warning replaces the text.
    pub(super) fn show(&self, text: &str) {
        if self.is_terminal {
            drop(io::stderr().lock().write_all(format!("{text}\x1b[K\r").as_bytes()));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.show("");
    }
}
