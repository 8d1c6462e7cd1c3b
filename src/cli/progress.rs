//! A line on the terminal that shows what a long command is doing.

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of bytes after which a transfer is shown again.
const STEP: u64 = 256 * 1024;

/// Writes nothing unless standard error is a terminal. The line is erased at the drop.
pub struct Progress {
    is_terminal: bool,
}

impl Progress {
    pub fn start(text: &str) -> Progress {
        let progress = Progress { is_terminal: io::stderr().is_terminal() };
        progress.show(text);
        progress
    }

    /// `text` is not escaped, so it must not come from a server. The cursor returns to the start of
    /// the line, where a warning replaces the text.
    pub fn show(&self, text: &str) {
        if self.is_terminal {
            write_line(text);
        }
    }

    /// A function that shows `text` with the transferred and the total bytes; 0 if that is unknown.
    pub fn transfer(&self, text: &str) -> impl Fn(u64, u64) + Send + Sync + use<> {
        let is_terminal = self.is_terminal;
        let text = text.to_owned();
        let shown = AtomicU64::new(0);
        move |done, total| {
            let is_news = || shown.swap(done / STEP, Ordering::Relaxed) != done / STEP;
            if is_terminal && (done == total || is_news()) {
                write_line(&match done.saturating_mul(100).checked_div(total) {
                    Some(percent) => format!("{text}: {percent}% of {}", size(total)),
                    None => format!("{text}: {}", size(done)),
                });
            }
        }
    }
}

fn size(bytes: u64) -> String {
    match bytes.div_ceil(1024) {
        kibibytes @ ..10_240 => format!("{kibibytes} KiB"),
        kibibytes => format!("{} MiB", kibibytes / 1024),
    }
}

fn write_line(text: &str) {
    drop(io::stderr().lock().write_all(format!("{text}\x1b[K\r").as_bytes()));
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.show("");
    }
}
