//! Redraws text on a terminal in place.

use std::io::{self, IsTerminal as _};

use muster_text::escape::escape;
use muster_text::shorten;

/// For terminals that do not report their size.
const ROWS_DEFAULT: u16 = 24;
const COLUMNS_DEFAULT: u16 = 80;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ScreenSize {
    pub(super) rows: usize,
    pub(super) columns: usize,
}

impl ScreenSize {
    /// None if standard output is not a terminal.
    pub(super) fn of_terminal() -> Option<ScreenSize> {
        let out = io::stdout();
        if !out.is_terminal() {
            return None;
        }
        let size = rustix::termios::tcgetwinsize(out).ok();
        let known = |value: Option<u16>, default| value.filter(|it| *it > 0).unwrap_or(default);
        Some(ScreenSize {
            rows: known(size.map(|it| it.ws_row), ROWS_DEFAULT).into(),
            columns: known(size.map(|it| it.ws_col), COLUMNS_DEFAULT).into(),
        })
    }

    /// Lines before the first [`ScreenSize::frame`], so that it does not overwrite earlier output.
    pub(super) fn scroll(self) -> String {
        "\n".repeat(self.rows)
    }

    /// The text with the control sequences that replace the previous one. Longer lines are cut, and
    /// lines that do not fit are left out.
    pub(super) fn frame(self, text: &str) -> String {
        let lines: Vec<String> = text.lines().take(self.rows).map(|line| self.line(line)).collect();
        // To the top left corner, and at last delete the rest.
        format!("\x1b[H{}\x1b[J", lines.join("\r\n"))
    }

    fn line(self, text: &str) -> String {
        format!("{}\x1b[K", shorten::with_ellipsis(&escape(text), self.columns))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_cut_to_the_size_of_the_screen() {
        let size = ScreenSize { rows: 2, columns: 4 };
        assert_eq!(size.frame("abcd\nabcde\nx\n"), "\x1b[Habcd\x1b[K\r\nabc…\x1b[K\x1b[J");
        assert_eq!(size.frame("a\n"), "\x1b[Ha\x1b[K\x1b[J");
    }
}
