//! The output of the demo: chapters with timed steps. Without details, it fits on one screen.

use muster_cli::output;
use tokio::time::Instant;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verbosity {
    OneScreen,
    Detailed,
}

/// A heading with the steps below it, whose times count from the heading.
pub(super) struct Chapter {
    verbosity: Verbosity,
    started: Instant,
}

impl Chapter {
    pub(super) fn begin(verbosity: Verbosity, heading: &str) -> Chapter {
        print(&format!("\n{heading}:\n"));
        Chapter { verbosity, started: Instant::now() }
    }

    pub(super) fn step(&self, text: &str) {
        self.step_with(text, []);
    }

    /// The `details` are printed only in the detailed form.
    pub(super) fn step_with<'a>(&self, text: &str, details: impl IntoIterator<Item = &'a str>) {
        let seconds = self.started.elapsed().as_secs_f64();
        let mut lines = format!("{seconds:>5.1} s  {text}\n");
        if self.verbosity == Verbosity::Detailed {
            for line in details {
                lines.extend(["         | ", line, "\n"]);
            }
        }
        print(&lines);
    }

    /// A step that only the detailed form has.
    pub(super) fn detail<'a>(&self, text: &str, output: impl IntoIterator<Item = &'a str>) {
        if self.verbosity == Verbosity::Detailed {
            self.step_with(text, output);
        }
    }
}

fn print(text: &str) {
    // The demo continues without a reader.
    drop(output::data(text));
}
